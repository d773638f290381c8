//! The methods on a model's assertions.

use portcullis_machine::command::WriteAssertions;
use portcullis_machine::openfga::Assertion;
use portcullis_model::Tuple;
use portcullis_openfga::{Code, Error, field, tuple};
use portcullis_schema::Schema;
use portcullis_service::{Call, Request, Service};
use portcullis_wire::openfga::v1;
use portcullis_wire::{Message, authzed};

use super::{Failure, Target, Under, too_many};

const ASSERTIONS_MAX: usize = 100;
const CONTEXTUAL_MAX: usize = 20;
const BYTES_MAX: usize = 64_000;

pub(super) async fn write(
    service: &Service,
    request: Request<v1::WriteAssertionsRequest>,
) -> Result<Under<v1::WriteAssertionsResponse>, Failure> {
    let message = &request.message;
    let target = pinned(&message.store_id, &message.authorization_model_id)?;
    field::count("assertions", message.assertions.len(), 0..=ASSERTIONS_MAX)
        .map_err(|it| it.coded(Code::TooManyAssertions))?;
    for assertion in &message.assertions {
        let key = field::required_key(assertion.tuple_key.as_ref())?;
        field::check_key(&key.user, &key.relation, &key.object)?;
        field::count("contextual_tuples", assertion.contextual_tuples.len(), 0..=CONTEXTUAL_MAX)?;
        field::contextual(&assertion.contextual_tuples)?;
    }
    let (call, v1::WriteAssertionsRequest { assertions, .. }) = Call::new(service, request).await?.split();
    let model = target.model(&call).await?;
    too_many("bytes of assertions", assertions.iter().map(Message::encoded_len).sum(), BYTES_MAX)?;
    let assertions = assertions.iter().map(|assertion| parsed(&model.schema, assertion)).collect::<Result<_, _>>()?;
    call.write_assertions(target.store, WriteAssertions { model: model.id.clone(), assertions }).await?;
    Ok(Under(model.id, v1::WriteAssertionsResponse {}))
}

pub(super) async fn read(
    service: &Service,
    request: Request<v1::ReadAssertionsRequest>,
) -> Result<Under<v1::ReadAssertionsResponse>, Failure> {
    let target = pinned(&request.message.store_id, &request.message.authorization_model_id)?;
    let call = Call::new(service, request).await?;
    let model = target.model(&call).await?;
    let stored = call.assertions(&target.store, &model.id).await?;
    let assertions = stored.into_iter().flat_map(|stored| stored.assertions).map(message).collect();
    Ok(Under(model.id.clone(), v1::ReadAssertionsResponse { authorization_model_id: model.id.into(), assertions }))
}

fn parsed(model: &Schema, assertion: &v1::Assertion) -> Result<Assertion, Error> {
    let key = field::required_key(assertion.tuple_key.as_ref())?;
    let contextual = assertion.contextual_tuples.iter().map(|key| tuple::allowed(model, key));
    let parsed = Assertion {
        check: tuple::known(model, &key.user, &key.relation, &key.object)?,
        is_allowed: assertion.expectation,
        contextual: contextual.collect::<Result<_, _>>().map_err(|error| error.coded(Code::Validation))?,
        context: assertion.context.as_ref().map(|context| tuple::context(Some(context))).transpose()?,
    };
    let conditions = parsed.contextual.iter().flat_map(|tuple| &tuple.qualifier.caveat);
    conditions.map(|caveat| &caveat.context).chain(&parsed.context).try_for_each(tuple::check_stored)?;
    Ok(parsed)
}

fn message(assertion: Assertion) -> v1::Assertion {
    let v1::TupleKey { user, relation, object, .. } = tuple::key(&assertion.check.into());
    v1::Assertion {
        tuple_key: Some(v1::AssertionTupleKey { user, relation, object }),
        expectation: assertion.is_allowed,
        contextual_tuples: assertion.contextual.iter().map(contextual_key).collect(),
        context: assertion.context.as_ref().map(authzed::struct_of),
    }
}

/// Unlike a stored tuple, one in an assertion has no context if it was given none.
fn contextual_key(contextual: &Tuple) -> v1::TupleKey {
    let mut key = tuple::key(contextual);
    if let Some(condition) = &mut key.condition {
        condition.context.take_if(|context| context.fields.is_empty());
    }
    key
}

fn pinned(store_id: &str, model_id: &str) -> Result<Target, Failure> {
    Ok(Target { store: field::store_id(store_id)?, pinned: Some(field::ulid("authorization_model_id", model_id)?) })
}
