//! The single checks of every API, as [inline methods](InlineMethod). The generated services still answer the same methods
//! for callers in this process.

use futures::future::BoxFuture;
use portcullis_service::{Guarded, Request, Service};
use portcullis_transport::{Encoded, InlineMethod, InlineRequest};
use portcullis_wire::Message;
use tonic::Status;
use tonic::codegen::http::HeaderMap;

use crate::status;

/// The result of an inline method.
pub(crate) type Answered<'a> = BoxFuture<'a, Result<Guarded<Encoded>, Status>>;

/// `portcullis.v1.Authorization/Check`.
pub(crate) struct Check(pub(crate) Service);

impl InlineMethod for Check {
    fn serves(&self, path: &str, _: &HeaderMap) -> bool {
        path == "/portcullis.v1.Authorization/Check"
    }

    fn call(&self, request: InlineRequest) -> Answered<'_> {
        Box::pin(async move { self.0.check(decoded(request)?).await.map(encoded).map_err(status::of) })
    }
}

/// Decodes a request, and fails as tonic does.
pub(crate) fn decoded<T: Message + Default>(request: InlineRequest) -> Result<Request<T>, Status> {
    let InlineRequest { headers, connection, message } = request;
    let message = T::decode(message).map_err(|problem| Status::internal(problem.to_string()))?;
    Ok(Request { headers, connection, message })
}

pub(crate) fn encoded<T: Message>(response: Guarded<T>) -> Guarded<Encoded> {
    response.map(|message| Encoded::new(&message))
}
