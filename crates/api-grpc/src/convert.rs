//! Converts tonic's requests to the service layer's, and its results to tonic's responses.

use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use portcullis_service::{Guarded, Request, Stream, Streamed};
use portcullis_transport::{grpc_response, grpc_stream};
use tonic::{Response, Status, Streaming};

use crate::status;

/// The messages of a streamed response.
pub(crate) type Messages<T> = BoxStream<'static, Result<T, Status>>;

/// Moves the parts of a request, without copying any.
pub(crate) fn request<T>(request: tonic::Request<T>) -> Request<T> {
    let (metadata, mut extensions, message) = request.into_parts();
    Request { headers: metadata.into_headers(), connection: extensions.remove(), message }
}

/// Converts the messages of a streamed request.
pub(crate) fn streamed<M: 'static>(request: Request<Streaming<M>>) -> Request<Streamed<M>> {
    let Request { headers, connection, message } = request;
    Request { headers, connection, message: Streamed::new(message.map_err(status::not_received).boxed()) }
}

/// A result of the service layer that becomes a response with the body `T`.
pub(crate) trait Respond<T> {
    fn respond(self) -> Response<T>;
}

impl<T> Respond<T> for T {
    fn respond(self) -> Response<T> {
        Response::new(self)
    }
}

impl<T> Respond<T> for Guarded<T> {
    fn respond(self) -> Response<T> {
        grpc_response(self)
    }
}

impl<T: 'static> Respond<Messages<T>> for Stream<T> {
    fn respond(self) -> Response<Messages<T>> {
        Response::new(self.map_err(status::of).boxed())
    }
}

impl<T: 'static> Respond<Messages<T>> for Stream<Guarded<T>> {
    fn respond(self) -> Response<Messages<T>> {
        grpc_stream(self.map_err(status::of))
    }
}
