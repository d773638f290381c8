//! Attaches the guards of results to gRPC and HTTP responses, where the connection finds them.

use axum::response::IntoResponse;
use bytes::Bytes;
use futures::Stream;
use futures::stream::BoxStream;
pub(crate) use portcullis_call::ResponseGuard;
pub use portcullis_call::{Guarded, StreamGuards};
use tonic::{Code, Status};

use crate::error;

/// Builds a gRPC response. If the revalidation fails, the caller receives `ANSWER_CHANGING` instead.
pub fn grpc_response<T>(guarded: Guarded<T>) -> tonic::Response<T> {
    let (value, guard) = guarded.into_parts();
    let mut response = tonic::Response::new(value);
    if let Some(guard) = guard {
        response.extensions_mut().insert(guard);
    }
    response
}

/// An extension of an HTTP response that builds the error to send if the revalidation fails.
#[derive(Clone, Copy)]
pub struct Replacement(pub fn(Status) -> axum::response::Response);

/// Builds a streamed gRPC response. A message that a slow reader delays is revalidated before it is written.
pub fn grpc_stream<T: 'static>(
    messages: impl Stream<Item = Result<Guarded<T>, Status>> + Send + 'static,
) -> tonic::Response<BoxStream<'static, Result<T, Status>>> {
    let guards = StreamGuards::default();
    let mut response = tonic::Response::new(guards.open(messages));
    response.extensions_mut().insert(guards);
    response
}

/// Like [`grpc_stream`], for the chunks of an HTTP body.
pub fn http_stream<E: Into<axum::BoxError> + 'static>(
    chunks: impl Stream<Item = Result<Guarded<Bytes>, E>> + Send + 'static,
) -> axum::response::Response {
    let guards = StreamGuards::default();
    let mut response = axum::body::Body::from_stream(guards.open(chunks)).into_response();
    response.extensions_mut().insert(guards);
    response
}

/// Returns the error that replaces an allow that failed revalidation.
pub fn changed() -> Status {
    let why = "access was revoked or the node's read lease expired before the response was sent: retry the request";
    error::status(Code::Unavailable, "ANSWER_CHANGING", why.to_owned())
}
