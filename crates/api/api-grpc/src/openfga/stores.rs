//! The methods on stores.

use portcullis_model::TenantId;
use portcullis_openfga::{Code, field, token};
use portcullis_service::{Call, ListedStore, Request, Service};
use portcullis_wire::openfga::v1;
use portcullis_wire::wire_timestamp;

use super::{Failure, chosen_id};

const LIST: &str = "stores";

pub(super) async fn create(
    service: &Service,
    request: Request<v1::CreateStoreRequest>,
) -> Result<v1::CreateStoreResponse, Failure> {
    field::store_name(&request.message.name)?;
    let chosen = chosen_id(&request)?;
    let (call, v1::CreateStoreRequest { name }) = Call::new(service, request).await?.split();
    let id = field::store_id(chosen.unwrap_or_else(|| call.new_ulid()).as_str())?;
    let store = call.create_store(id.clone(), name.clone()).await?;
    let created_at = Some(wire_timestamp(store.map_or_else(|| call.now(), |store| store.created_at)));
    Ok(v1::CreateStoreResponse { id: id.into(), name, created_at, updated_at: created_at })
}

pub(super) async fn get(
    service: &Service,
    request: Request<v1::GetStoreRequest>,
) -> Result<v1::GetStoreResponse, Failure> {
    let id = field::store_id(&request.message.store_id)?;
    let store = Call::new(service, request).await?.store(&id).await?;
    let store =
        store.ok_or_else(|| Code::StoreNotFound.error(format!("the store `{id}` does not exist: list the stores")))?;
    let created_at = Some(wire_timestamp(store.created_at));
    Ok(v1::GetStoreResponse { id: id.into(), name: store.name, created_at, updated_at: created_at, deleted_at: None })
}

pub(super) async fn list(
    service: &Service,
    request: Request<v1::ListStoresRequest>,
) -> Result<v1::ListStoresResponse, Failure> {
    let v1::ListStoresRequest { page_size, continuation_token, name } = request.message.clone();
    let max = field::page_size(page_size)?;
    let name = Some(name.as_str()).filter(|name| !name.is_empty());
    name.map(field::store_name).transpose()?;
    let after: Option<TenantId> = token::parse(LIST, &continuation_token)?;
    let mut stores = Call::new(service, request).await?.list_stores(name, after.as_ref(), max + 1).await?;
    let last = (stores.len() > max).then(|| token::encode(LIST, stores[max - 1].id.as_str().as_bytes()));
    stores.truncate(max);
    let store = |ListedStore { id, name, created_at }| {
        let created_at = Some(wire_timestamp(created_at));
        v1::Store { id: id.into(), name, created_at, updated_at: created_at, deleted_at: None }
    };
    Ok(v1::ListStoresResponse {
        stores: stores.into_iter().map(store).collect(),
        continuation_token: last.unwrap_or_default(),
    })
}

pub(super) async fn delete(
    service: &Service,
    request: Request<v1::DeleteStoreRequest>,
) -> Result<v1::DeleteStoreResponse, Failure> {
    let id = field::store_id(&request.message.store_id)?;
    Call::new(service, request).await?.delete_store(&id).await?;
    Ok(v1::DeleteStoreResponse {})
}
