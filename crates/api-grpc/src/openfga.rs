//! `openfga.v1`, OpenFGA's API. A store is a tenant, and a model is a schema.
//!
//! Each method checks the form of its fields, authorizes the caller, finds the model, checks the request against it, and calls the
//! service. That order decides which error a request with several mistakes gets. `docs/integrate/openfga.md` lists the differences
//! from OpenFGA.

mod assertions;
mod check;
mod error;
mod expand;
mod lists;
mod models;
mod read;
mod stores;
mod write;

use portcullis_model::{Contextual, TenantId, Ulid, limit};
use portcullis_openfga::{Code, field, tuple};
use portcullis_schema::Schema;
use portcullis_service::{Call, Request, Service};
use portcullis_transport::{InlineMethod, InlineRequest};
use portcullis_wire::openfga::v1::open_fga_service_server::{OpenFgaService, OpenFgaServiceServer};
use portcullis_wire::openfga::{ID_HEADER, MODEL_HEADER, v1};
use tonic::codegen::http::HeaderMap;
use tonic::service::Routes;
use tonic::{Response, Status};

use crate::convert::{self, Messages, Respond};
use crate::inline::{self, Answered};
use error::Failure;

pub(crate) struct Front(pub(crate) Service);

type Reply<T> = Result<Response<T>, Status>;

/// The store and the model that a request names.
struct Target {
    store: TenantId,
    pinned: Option<Ulid>,
}

/// The model that applies to a request.
struct Model {
    id: Ulid,
    schema: Schema,
}

/// A result, and the model that it comes from.
struct Under<R>(Ulid, R);

pub(crate) fn add_to(routes: Routes, service: &Service) -> Routes {
    routes.add_service(
        OpenFgaServiceServer::new(Front(service.clone())).max_decoding_message_size(limit::MESSAGE_BYTES_MAX),
    )
}

/// `Check`. An inline response has no metadata, so it does not name its model.
impl InlineMethod for Front {
    fn serves(&self, path: &str, _: &HeaderMap) -> bool {
        path == crate::INLINE_PATHS[3]
    }

    fn call(&self, request: InlineRequest) -> Answered<'_> {
        Box::pin(async move { Ok(inline::encoded(check::one(&self.0, inline::decoded(request)?).await?.1)) })
    }
}

#[tonic::async_trait]
impl OpenFgaService for Front {
    type StreamedListObjectsStream = Messages<v1::StreamedListObjectsResponse>;

    async fn create_store(&self, request: tonic::Request<v1::CreateStoreRequest>) -> Reply<v1::CreateStoreResponse> {
        reply(stores::create(&self.0, convert::request(request)).await)
    }

    async fn get_store(&self, request: tonic::Request<v1::GetStoreRequest>) -> Reply<v1::GetStoreResponse> {
        reply(stores::get(&self.0, convert::request(request)).await)
    }

    async fn list_stores(&self, request: tonic::Request<v1::ListStoresRequest>) -> Reply<v1::ListStoresResponse> {
        reply(stores::list(&self.0, convert::request(request)).await)
    }

    async fn delete_store(&self, request: tonic::Request<v1::DeleteStoreRequest>) -> Reply<v1::DeleteStoreResponse> {
        reply(stores::delete(&self.0, convert::request(request)).await)
    }

    async fn update_store(&self, request: tonic::Request<v1::UpdateStoreRequest>) -> Reply<v1::UpdateStoreResponse> {
        let v1::UpdateStoreRequest { store_id, name } = request.get_ref();
        field::store_id(store_id).and_then(|_| field::store_name(name)).map_err(Failure::from)?;
        Err(Status::unimplemented("a store cannot be renamed, in OpenFGA either: create another"))
    }

    async fn write_authorization_model(
        &self,
        request: tonic::Request<v1::WriteAuthorizationModelRequest>,
    ) -> Reply<v1::WriteAuthorizationModelResponse> {
        reply(models::write(&self.0, convert::request(request)).await)
    }

    async fn read_authorization_model(
        &self,
        request: tonic::Request<v1::ReadAuthorizationModelRequest>,
    ) -> Reply<v1::ReadAuthorizationModelResponse> {
        reply(models::read(&self.0, convert::request(request)).await)
    }

    async fn read_authorization_models(
        &self,
        request: tonic::Request<v1::ReadAuthorizationModelsRequest>,
    ) -> Reply<v1::ReadAuthorizationModelsResponse> {
        reply(models::list(&self.0, convert::request(request)).await)
    }

    async fn write_assertions(
        &self,
        request: tonic::Request<v1::WriteAssertionsRequest>,
    ) -> Reply<v1::WriteAssertionsResponse> {
        reply_under(assertions::write(&self.0, convert::request(request)).await)
    }

    async fn read_assertions(
        &self,
        request: tonic::Request<v1::ReadAssertionsRequest>,
    ) -> Reply<v1::ReadAssertionsResponse> {
        reply_under(assertions::read(&self.0, convert::request(request)).await)
    }

    async fn write(&self, request: tonic::Request<v1::WriteRequest>) -> Reply<v1::WriteResponse> {
        reply_under(write::tuples(&self.0, convert::request(request)).await)
    }

    async fn read(&self, request: tonic::Request<v1::ReadRequest>) -> Reply<v1::ReadResponse> {
        reply(read::tuples(&self.0, convert::request(request)).await)
    }

    async fn read_changes(&self, request: tonic::Request<v1::ReadChangesRequest>) -> Reply<v1::ReadChangesResponse> {
        reply(read::changes(&self.0, convert::request(request)).await)
    }

    async fn check(&self, request: tonic::Request<v1::CheckRequest>) -> Reply<v1::CheckResponse> {
        reply_under(check::one(&self.0, convert::request(request)).await)
    }

    async fn batch_check(&self, request: tonic::Request<v1::BatchCheckRequest>) -> Reply<v1::BatchCheckResponse> {
        reply_under(check::many(&self.0, convert::request(request)).await)
    }

    async fn expand(&self, request: tonic::Request<v1::ExpandRequest>) -> Reply<v1::ExpandResponse> {
        reply_under(expand::tree(&self.0, convert::request(request)).await)
    }

    async fn list_objects(&self, request: tonic::Request<v1::ListObjectsRequest>) -> Reply<v1::ListObjectsResponse> {
        reply_under(lists::objects(&self.0, convert::request(request)).await)
    }

    async fn streamed_list_objects(
        &self,
        request: tonic::Request<v1::StreamedListObjectsRequest>,
    ) -> Reply<Self::StreamedListObjectsStream> {
        reply_under(lists::streamed_objects(&self.0, convert::request(request)).await)
    }

    async fn list_users(&self, request: tonic::Request<v1::ListUsersRequest>) -> Reply<v1::ListUsersResponse> {
        reply_under(lists::users(&self.0, convert::request(request)).await)
    }
}

impl Target {
    fn of(store_id: &str, model_id: &str) -> Result<Self, Failure> {
        Ok(Self { store: field::store_id(store_id)?, pinned: field::model_id(model_id)? })
    }

    async fn model<T>(&self, call: &Call<T>) -> Result<Model, Failure> {
        let found = call.model_schema(&self.store, self.pinned.as_ref()).await?;
        let (id, schema) = found.ok_or_else(|| error::model_missing(self.pinned.as_ref()))?;
        Ok(Model { id, schema })
    }

    /// Parses contextual tuples. A call that names no model stays unpinned, so that the guard withdraws an allow that a newer
    /// model does not give.
    fn contextual(&self, model: &Model, keys: &[v1::TupleKey]) -> Result<Contextual, portcullis_openfga::Error> {
        let tuples: Result<Vec<_>, _> = keys.iter().map(|key| tuple::allowed(&model.schema, key)).collect();
        Ok(Contextual::in_store(self.pinned.clone(), tuples?))
    }
}

fn reply<T>(result: Result<impl Respond<T>, Failure>) -> Reply<T> {
    Ok(result?.respond())
}

/// Like [`reply`], and names the model in the metadata.
fn reply_under<T>(result: Result<Under<impl Respond<T>>, Failure>) -> Reply<T> {
    let Under(model, result) = result?;
    let mut response = result.respond();
    response.metadata_mut().insert(MODEL_HEADER, model.as_str().parse().expect("INVARIANT: a ULID is printable ASCII"));
    Ok(response)
}

fn keys(contextual: Option<&v1::ContextualTupleKeys>) -> &[v1::TupleKey] {
    contextual.map_or(&[], |contextual| &contextual.tuple_keys)
}

/// Returns the ID that an import has chosen for a new store or model.
fn chosen_id<T>(request: &Request<T>) -> Result<Option<Ulid>, Failure> {
    let id = request.headers.get(ID_HEADER).map(|id| String::from_utf8_lossy(id.as_bytes()));
    Ok(id.map(|id| field::ulid(ID_HEADER, &id)).transpose()?)
}

fn too_many(what: &str, given: usize, max: usize) -> Result<(), Failure> {
    if given <= max {
        return Ok(());
    }
    Err(Code::LimitExceeded.error(format!("{given} {what} exceed the limit of {max}: send fewer")).into())
}
