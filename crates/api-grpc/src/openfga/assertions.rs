//! The methods on a model's assertions.

use portcullis_machine::command::WriteAssertions;
use portcullis_openfga::{Code, field, tuple};
use portcullis_service::{Call, Request, Service};
use portcullis_wire::Message;
use portcullis_wire::openfga::v1;

use super::{Failure, Target, Under, models, too_many};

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
    for assertion in &assertions {
        let key = field::required_key(assertion.tuple_key.as_ref())?;
        tuple::known(&model.schema, &key.user, &key.relation, &key.object)?;
        target.contextual(&model, &assertion.contextual_tuples).map_err(|error| error.coded(Code::Validation))?;
    }
    let definition = models::json(&v1::Assertions { assertions })?;
    call.write_assertions(target.store, WriteAssertions { model: model.id.clone(), definition }).await?;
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
    let stored: Option<v1::Assertions> = stored.map(|stored| models::parsed(&stored.definition)).transpose()?;
    let assertions = stored.unwrap_or_default().assertions;
    Ok(Under(model.id.clone(), v1::ReadAssertionsResponse { authorization_model_id: model.id.into(), assertions }))
}

fn pinned(store_id: &str, model_id: &str) -> Result<Target, Failure> {
    Ok(Target { store: field::store_id(store_id)?, pinned: Some(field::ulid("authorization_model_id", model_id)?) })
}
