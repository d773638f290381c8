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
/// That API has no idempotency keys, so a write that may have been applied is not repeated, and fails with `OUTCOME_UNKNOWN`. The
/// exception is a model with a [chosen ID](OpenFga::with_id), whose repetition is refused with `MODEL_EXISTS`.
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
    ($($name:ident: $request:ident => $response:ident, $retry:ident $(, with_id $chosen:ident)?;)+) => {$(
        /// Calls OpenFGA's method of this name.
        ///
        /// # Errors
        ///
        /// OpenFGA's, and the [common errors](Error#common-errors).
        pub fn $name(&self, message: v1::$request) -> BoxFuture<'a, Result<v1::$response, Error>> {
            let header = self.id.as_ref().and_then(|id| Some((ID_HEADER, id.as_str().parse().ok()?)));
            let retry = Retry::$retry;
            $(let retry = if header.is_some() { Retry::$chosen } else { retry };)?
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
        write_authorization_model: WriteAuthorizationModelRequest => WriteAuthorizationModelResponse, Once, with_id Plain;
        read_authorization_model: ReadAuthorizationModelRequest => ReadAuthorizationModelResponse, Plain;
        read_authorization_models: ReadAuthorizationModelsRequest => ReadAuthorizationModelsResponse, Plain;
        write_assertions: WriteAssertionsRequest => WriteAssertionsResponse, Once;
        write: WriteRequest => WriteResponse, Once;
        read: ReadRequest => ReadResponse, Plain;
        check: CheckRequest => CheckResponse, Plain;
    }
}
