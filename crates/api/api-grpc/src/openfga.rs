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

use portcullis_model::{Contextual, TenantId, Ulid};
use portcullis_openfga::{Code, field, tuple};
use portcullis_schema::Schema;
use portcullis_service::{CallContext, Request, Service};
use portcullis_transport::{InlineMethod, InlineRequest};
use portcullis_wire::openfga::{ID_HEADER, MODEL_HEADER, v1};
use portcullis_wire::rpc::{self, OpenFGAService as Api};
use tonic::Status;
use tonic::codegen::http::HeaderMap;
use tonic::service::Routes;

use crate::convert::Respond;
use crate::inline::{self, Answered};
use crate::router::{Reply, Router, add_method};
use error::Failure;

pub(crate) struct Front(pub(crate) Service);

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
    let mut methods = Router::new(service.clone());
    macro_rules! methods {
        ($($method:ident: $reply:ident($function:path);)+) => {$(
            add_method!(methods, Api::$method(), |service, request| $reply($function(service, request).await));
        )+};
    }
    methods! {
        create_store: reply(stores::create);
        get_store: reply(stores::get);
        list_stores: reply(stores::list);
        delete_store: reply(stores::delete);
        write_authorization_model: reply(models::write);
        read_authorization_model: reply(models::read);
        read_authorization_models: reply(models::list);
        write_assertions: reply_under(assertions::write);
        read_assertions: reply_under(assertions::read);
        write: reply_under(write::tuples);
        read: reply(read::tuples);
        read_changes: reply(read::changes);
        check: reply_under(check::one);
        batch_check: reply_under(check::many);
        expand: reply_under(expand::tree);
        list_objects: reply_under(lists::objects);
        streamed_list_objects: reply_under(lists::streamed_objects);
        list_users: reply_under(lists::users);
    }
    add_method!(methods, Api::update_store(), |_, request| update_store(&request.message));
    methods.add_to(routes, rpc::OPENFGA_V1)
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

fn update_store(v1::UpdateStoreRequest { store_id, name }: &v1::UpdateStoreRequest) -> Reply<v1::UpdateStoreResponse> {
    field::store_id(store_id).and_then(|_| field::store_name(name)).map_err(Failure::from)?;
    Err(Status::unimplemented("a store cannot be renamed, in OpenFGA either: create another"))
}

impl Target {
    fn of(store_id: &str, model_id: &str) -> Result<Self, Failure> {
        Ok(Self { store: field::store_id(store_id)?, pinned: field::model_id(model_id)? })
    }

    async fn model(&self, call: &CallContext) -> Result<Model, Failure> {
        let found = call.model_schema(&self.store, self.pinned.as_ref()).await?;
        let (id, schema) = found.ok_or_else(|| error::model_missing(self.pinned.as_ref()))?;
        Ok(Model { id, schema })
    }

    /// Parses contextual tuples. A call that names no model stays unpinned, so that the guard withdraws an allow that a newer
    /// model does not give.
    fn contextual(&self, model: &Model, keys: &[v1::TupleKey]) -> Result<Contextual, portcullis_openfga::Error> {
        let tuples = keys.iter().map(|key| tuple::allowed(&model.schema, key)).collect::<Result<Vec<_>, _>>()?;
        // An edge has one condition, and dropping either could lift a ban.
        let mut conditions = std::collections::BTreeMap::new();
        for (tuple, v1::TupleKey { user, relation, object, .. }) in tuples.iter().zip(keys) {
            if conditions.insert(&tuple.relationship, &tuple.qualifier).is_some_and(|other| *other != tuple.qualifier) {
                return Err(Code::InvalidTuple.error(format!(
                    "the contextual tuple `{object:.300}#{relation}@{user:.300}` is given twice with different conditions: give it \
                     once, with a list in its context"
                )));
            }
        }
        Ok(Contextual::in_store(self.pinned.clone(), tuples))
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
