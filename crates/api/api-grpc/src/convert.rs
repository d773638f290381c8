//! Converts the results of the service layer to tonic's responses.

use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use portcullis_service::{Guarded, Stream};
use portcullis_transport::{grpc_response, grpc_stream};
use tonic::{Response, Status};

use crate::status;

/// The messages of a streamed response.
pub(crate) type Messages<T> = BoxStream<'static, Result<T, Status>>;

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
