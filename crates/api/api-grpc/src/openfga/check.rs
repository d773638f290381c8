//! `Check` and `BatchCheck`.

use std::collections::{BTreeMap, BTreeSet};

use portcullis_model::Relationship;
use portcullis_openfga::{Code, Error, field, tuple};
use portcullis_service::{
    self as service, Answer, Call, CallContext, CheckQuery, Decision, Freshness, Guarded, Request, Service,
};
use portcullis_wire::openfga::v1::batch_check_single_result::CheckResult;
use portcullis_wire::openfga::{Struct, v1};

use super::{Failure, Model, Target, Under, error, keys};

const BATCH_MAX: usize = 50;
const CORRELATION_ID_BYTES_MAX: usize = 36;

/// The parts of one check.
struct Item<'a> {
    key: &'a v1::CheckRequestTupleKey,
    contextual: &'a [v1::TupleKey],
    context: Option<&'a Struct>,
}

pub(super) async fn one(
    service: &Service,
    request: Request<v1::CheckRequest>,
) -> Result<Under<Guarded<v1::CheckResponse>>, Failure> {
    let target = Target::of(&request.message.store_id, &request.message.authorization_model_id)?;
    Item::of_check(&request.message)?.check_fields()?;
    field::consistency(request.message.consistency)?;
    let call = Call::new(service, request).await?;
    let model = target.model(&call).await?;
    let query = Item::of_check(&call.message)?.query(&target, &model)?;
    let mut failure = None;
    let respond = |_: service::Basis<'_>, answer: &Answer| {
        let allowed = is_allowed(answer).map_err(|error| failure = Some(error)).unwrap_or(false);
        v1::CheckResponse { allowed, resolution: String::new() }
    };
    let response = service.decide(&call, target.store, query, Freshness::Linearizable, respond).await?;
    failure.map_or(Ok(Under(model.id, response)), |error| Err(error.into()))
}

pub(super) async fn many(
    service: &Service,
    request: Request<v1::BatchCheckRequest>,
) -> Result<Under<Guarded<v1::BatchCheckResponse>>, Failure> {
    let message = &request.message;
    let target = Target::of(&message.store_id, &message.authorization_model_id)?;
    field::count("checks", message.checks.len(), 1..=usize::MAX)?;
    for item in &message.checks {
        Item::of_batch(item)?.check_fields()?;
        let id = &item.correlation_id;
        let is_word = id.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte));
        let problem = || format!("`{id:.80}`: give 1 to {CORRELATION_ID_BYTES_MAX} letters, digits, `_` and `-`");
        field::require(is_word && (1..=CORRELATION_ID_BYTES_MAX).contains(&id.len()), "correlation_id", problem)?;
    }
    field::consistency(message.consistency)?;
    let (call, message) = Call::new(service, request).await?.split();
    let model = target.model(&call).await?;
    if message.checks.len() > BATCH_MAX {
        return Err(Code::Validation
            .error(format!("{} checks exceed the limit of {BATCH_MAX}: send fewer", message.checks.len()))
            .into());
    }
    let mut seen = BTreeSet::new();
    if let Some(repeated) = message.checks.iter().map(|item| &item.correlation_id).find(|id| !seen.insert(*id)) {
        return Err(Code::Validation
            .error(format!("the `correlation_id` `{repeated}` is used twice: give each check its own"))
            .into());
    }
    let mut result = BTreeMap::new();
    let mut ids = Vec::new();
    let mut queries = Vec::new();
    for item in &message.checks {
        match Item::of_batch(item)?.query(&target, &model) {
            Ok(query) => {
                ids.push(item.correlation_id.clone());
                queries.push(query);
            }
            Err(error) => drop(result.insert(item.correlation_id.clone(), failed(Some(error.code), error.message))),
        }
    }
    let count = queries.len();
    let batch = move |call: CallContext, store| async move {
        call.decide_all((store, queries, Freshness::Linearizable), move |basis, _, answers| {
            for (id, answer) in ids.into_iter().zip(answers) {
                let one = match answer.as_ref().map_err(|error| basis.error(error)).and_then(is_allowed) {
                    Ok(allowed) => v1::BatchCheckSingleResult { check_result: Some(CheckResult::Allowed(allowed)) },
                    Err(error) => failed(error::code_of(&error), error.to_string()),
                };
                result.insert(id, one);
            }
            v1::BatchCheckResponse { result }
        })
        .await
    };
    Ok(Under(model.id, service.run_batch(call, target.store, count, batch).await?))
}

impl<'a> Item<'a> {
    fn of_check(message: &'a v1::CheckRequest) -> Result<Self, Error> {
        let key = field::required_key(message.tuple_key.as_ref())?;
        Ok(Self { key, contextual: keys(message.contextual_tuples.as_ref()), context: message.context.as_ref() })
    }

    fn of_batch(item: &'a v1::BatchCheckItem) -> Result<Self, Error> {
        let key = field::required_key(item.tuple_key.as_ref())?;
        Ok(Self { key, contextual: keys(item.contextual_tuples.as_ref()), context: item.context.as_ref() })
    }

    fn check_fields(&self) -> Result<(), Error> {
        field::check_key(&self.key.user, &self.key.relation, &self.key.object)?;
        field::contextual(self.contextual)
    }

    fn query(&self, target: &Target, model: &Model) -> Result<CheckQuery, Error> {
        let v1::CheckRequestTupleKey { user, relation, object } = self.key;
        let Relationship { resource, relation, subject } = tuple::known(&model.schema, user, relation, object)?;
        let context = tuple::plain_context(self.context)?;
        let contextual = target.contextual(model, self.contextual).map_err(|error| error.coded(Code::InvalidTuple))?;
        Ok(CheckQuery { subject, permission: super::lists::permission(&relation), resource, context, contextual })
    }
}

fn is_allowed(answer: &Answer) -> Result<bool, service::Error> {
    match &answer.decision {
        Decision::Allow => Ok(true),
        Decision::Deny => Ok(false),
        Decision::Conditional(missing) => Err(service::context_missing(missing)),
    }
}

/// Returns the result of a check of a batch that failed.
fn failed(code: Option<Code>, message: String) -> v1::BatchCheckSingleResult {
    let code = match code.and_then(|code| v1::ErrorCode::try_from(code as i32).ok()) {
        Some(code) => v1::check_error::Code::InputError(code.into()),
        None => v1::check_error::Code::InternalError(v1::InternalErrorCode::InternalError.into()),
    };
    v1::BatchCheckSingleResult { check_result: Some(CheckResult::Error(v1::CheckError { code: Some(code), message })) }
}
