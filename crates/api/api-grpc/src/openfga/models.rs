//! The methods on authorization models.

use portcullis_machine::command::{WriteModel, WriteSchema};
use portcullis_model::{TenantId, Ulid, limit};
use portcullis_openfga::{field, model, token};
use portcullis_service::{Call, CallContext, Code, Error, Request, Service};
use portcullis_wire::Message;
use portcullis_wire::openfga::{Name, from_json, to_json, v1};
use tokio::runtime::{Handle, RuntimeFlavor};

use super::{Failure, chosen_id, error, too_many};

const LIST: &str = "models";
/// OpenFGA's default limits, in types and in bytes.
const LIMITS: (usize, usize) = (100, 256 * 1_024);
/// The limits of an import, whose source may have raised its own.
const IMPORT_LIMITS: (usize, usize) = (2_000, 1_024 * 1_024);

pub(super) async fn write(
    service: &Service,
    request: Request<v1::WriteAuthorizationModelRequest>,
) -> Result<v1::WriteAuthorizationModelResponse, Failure> {
    let store = field::store_id(&request.message.store_id)?;
    let chosen = chosen_id(&request)?;
    let (types_max, bytes_max) = if chosen.is_some() { IMPORT_LIMITS } else { LIMITS };
    let (call, message) = Call::new(service, request).await?.split();
    let v1::WriteAuthorizationModelRequest { type_definitions, schema_version, conditions, .. } = message;
    let id = chosen.unwrap_or_else(|| call.new_ulid());
    let model = v1::AuthorizationModel { id: id.to_string(), schema_version, type_definitions, conditions };
    model::check_fields(&model)?;
    too_many("types", model.type_definitions.len(), types_max)?;
    too_many("bytes of a model", model.encoded_len(), bytes_max)?;
    let translate = move || Ok::<_, Failure>((model::translate(&model)?, json(&model)?));
    // The simulation has one thread, and another would make it nondeterministic.
    let translated = match Handle::current().runtime_flavor() {
        RuntimeFlavor::CurrentThread => Ok(translate()),
        _ => tokio::task::spawn_blocking(translate).await,
    };
    // While the translation is held, this node does not compile its text again.
    let (translation, definition) =
        translated.map_err(|_| Error::without_reason(Code::Internal, "the translation failed"))??;
    too_many(
        "bytes of a translated model",
        translation.text.len() + definition.len(),
        limit::MESSAGE_BYTES_MAX * 3 / 4,
    )?;
    call.write_model(store, WriteModel { id: id.clone(), schema: WriteSchema { text: translation.text }, definition })
        .await?;
    Ok(v1::WriteAuthorizationModelResponse { authorization_model_id: id.into() })
}

pub(super) async fn read(
    service: &Service,
    request: Request<v1::ReadAuthorizationModelRequest>,
) -> Result<v1::ReadAuthorizationModelResponse, Failure> {
    let store = field::store_id(&request.message.store_id)?;
    let id = field::ulid("id", &request.message.id)?;
    let call = Call::new(service, request).await?;
    Ok(v1::ReadAuthorizationModelResponse { authorization_model: Some(definition(&call, &store, &id).await?) })
}

pub(super) async fn list(
    service: &Service,
    request: Request<v1::ReadAuthorizationModelsRequest>,
) -> Result<v1::ReadAuthorizationModelsResponse, Failure> {
    let store = field::store_id(&request.message.store_id)?;
    let max = field::page_size(request.message.page_size)?;
    let first: Option<Ulid> = token::parse(LIST, &request.message.continuation_token)?;
    let is_continued = first.is_some();
    let models = Call::new(service, request).await?.models(&store, first, max).await?;
    if is_continued && models.is_empty() {
        return Err(token::invalid().into());
    }
    let next = models.last().and_then(|model| model.previous.as_ref());
    Ok(v1::ReadAuthorizationModelsResponse {
        continuation_token: next.map_or_default(|id| token::encode(LIST, id.as_str().as_bytes())),
        authorization_models: models.iter().map(|model| parsed(&model.definition)).collect::<Result<_, _>>()?,
    })
}

/// Returns a model as it was written.
pub(super) async fn definition(
    call: &CallContext,
    store: &TenantId,
    id: &Ulid,
) -> Result<v1::AuthorizationModel, Failure> {
    let model = call.models(store, Some(id.clone()), 1).await?.pop();
    parsed(&model.ok_or_else(|| error::model_missing(Some(id)))?.definition)
}

/// Returns the form in which a message is stored.
pub(super) fn json<M: Message + Name + Default>(message: &M) -> Result<String, Failure> {
    let problem = "a number is not finite, or the request is nested too deeply";
    let json = to_json(message).filter(|json| from_json::<M>(json).is_ok());
    Ok(json.ok_or_else(|| portcullis_openfga::Code::Validation.error(problem))?)
}

/// Reads a stored message. Only an edited tenant export can make it fail.
pub(super) fn parsed<M: Message + Name + Default>(stored: &str) -> Result<M, Failure> {
    let damaged =
        |problem| Error::without_reason(Code::Internal, format!("the stored definition is damaged: {problem}"));
    Ok(from_json(stored).map_err(damaged)?)
}
