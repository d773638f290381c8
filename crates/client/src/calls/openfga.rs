//! The methods of OpenFGA's API that copying a store needs.

use futures::future::BoxFuture;
use portcullis_model::Ulid;
use portcullis_wire::openfga::{ID_HEADER, v1};
use portcullis_wire::rpc::OpenFGAService;

use crate::client::Client;
use crate::error::Error;
use crate::rpc::Retry;

/// Calls OpenFGA's API with a client's endpoints, credential and failover.
///
/// That API has no idempotency keys, so a write whose response was lost may be refused as a repetition. The creation of a store
/// or a model is repeated only under a [chosen ID](OpenFga::with_id).
pub struct OpenFga<'a> {
    client: &'a Client,
    id: Option<Ulid>,
}

impl Client {
    /// Returns the methods of OpenFGA's API.
    pub fn openfga(&self) -> OpenFga<'_> {
        OpenFga { client: self, id: None }
    }
}

macro_rules! methods {
    ($($name:ident: $request:ident => $response:ident, $retry:ident;)+) => {$(
        /// Calls OpenFGA's method of this name.
        ///
        /// # Errors
        ///
        /// OpenFGA's, and the [common errors](Error#common-errors).
        pub fn $name(&self, message: v1::$request) -> BoxFuture<'a, Result<v1::$response, Error>> {
            let header = self.id.as_ref().and_then(|id| Some((ID_HEADER, id.as_str().parse().ok()?)));
            let retry = if header.is_some() { Retry::Plain } else { Retry::$retry };
            self.client.clone().unary_with(header, OpenFGAService::$name(), message, retry)
        }
    )+};
}

impl<'a> OpenFga<'a> {
    /// Chooses the ID of the store or model that is created.
    #[must_use]
    pub fn with_id(self, id: Ulid) -> Self {
        Self { id: Some(id), ..self }
    }

    methods! {
        create_store: CreateStoreRequest => CreateStoreResponse, Once;
        get_store: GetStoreRequest => GetStoreResponse, Plain;
        write_authorization_model: WriteAuthorizationModelRequest => WriteAuthorizationModelResponse, Once;
        read_authorization_models: ReadAuthorizationModelsRequest => ReadAuthorizationModelsResponse, Plain;
        write_assertions: WriteAssertionsRequest => WriteAssertionsResponse, Plain;
        write: WriteRequest => WriteResponse, Plain;
        read: ReadRequest => ReadResponse, Plain;
        check: CheckRequest => CheckResponse, Plain;
    }
}
