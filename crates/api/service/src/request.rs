//! A request as an adapter hands it over, before the caller is authenticated.

use std::sync::{Arc, Mutex, PoisonError};

use futures::stream::BoxStream;
use http::HeaderMap;
use portcullis_call::ConnectionInfo;

use crate::Error;

pub type Stream<T> = BoxStream<'static, Result<T, Error>>;

/// A request in any protocol.
#[derive(Clone)]
pub struct Request<T> {
    /// The HTTP headers, which gRPC calls metadata. They are shared, because an adapter keeps them to repeat an outdated check.
    pub headers: Arc<HeaderMap>,
    /// The connection on which the request arrived, if it uses TLS.
    pub connection: Option<ConnectionInfo>,
    pub message: T,
}

/// The messages of a streamed request. The mutex is never locked: it makes the stream `Sync`, so that the request can
/// be borrowed while the caller is authorized.
pub struct Streamed<M>(Mutex<Stream<M>>);

impl<M> Streamed<M> {
    pub fn new(messages: Stream<M>) -> Self {
        Self(Mutex::new(messages))
    }

    pub fn into_stream(self) -> Stream<M> {
        self.0.into_inner().unwrap_or_else(PoisonError::into_inner)
    }
}
