//! The one path that API methods take through tonic and the failover. It carries encoded messages, so that it is compiled
//! once.

use futures::future::BoxFuture;
use http::uri::PathAndQuery;
use portcullis_model::limit;
use portcullis_wire::Message;
use portcullis_wire::rpc::{self, Bytes, BytesCodec, Method, One};
use tonic::client::Grpc;
use tonic::metadata::AsciiMetadataValue;
use tonic::transport::Channel;
use tonic::{Request, Response, Status, Streaming};

use crate::client::Client;
use crate::error::Error;

/// How a unary call is retried.
#[derive(Clone, Copy)]
pub(crate) enum Retry {
    /// See [`Client::call`].
    Plain,
    /// See [`Client::decide`].
    Decision,
    /// See [`Client::write`].
    Write,
    /// See [`Client::remove`].
    Removal,
    /// See [`Client::write_once`].
    Once,
}

/// A metadata key and its value.
pub(crate) type Header = (&'static str, AsciiMetadataValue);

impl Client {
    pub(crate) fn unary<M: Message, R: Message + Default + 'static>(
        self,
        method: Method<One<M>, One<R>>,
        message: M,
        retry: Retry,
    ) -> BoxFuture<'static, Result<R, Error>> {
        self.unary_with(None, method, message, retry)
    }

    /// Like [`Client::unary`], with additional metadata.
    #[expect(clippy::needless_pass_by_value, reason = "the API methods own their messages")]
    pub(crate) fn unary_with<M: Message, R: Message + Default + 'static>(
        self,
        header: Option<Header>,
        method: Method<One<M>, One<R>>,
        message: M,
        retry: Retry,
    ) -> BoxFuture<'static, Result<R, Error>> {
        let response = self.unary_encoded(header, method.path, rpc::encode(&message), retry);
        Box::pin(async move {
            match rpc::decode(response.await?) {
                Ok(response) => Ok(response),
                Err(status) => Err(Error::answered(&status)),
            }
        })
    }

    fn unary_encoded(
        self,
        header: Option<Header>,
        path: &'static str,
        message: Bytes,
        retry: Retry,
    ) -> BoxFuture<'static, Result<Bytes, Error>> {
        let send = move |channel, mut request: Request<Bytes>| {
            if let Some((key, value)) = &header {
                request.metadata_mut().insert(*key, value.clone());
            }
            async move { ready(channel).await?.unary(request, PathAndQuery::from_static(path), BytesCodec).await }
        };
        Box::pin(async move {
            match retry {
                Retry::Plain => self.call(message, send).await,
                Retry::Decision => self.decide(message, send).await,
                Retry::Write => self.write(message, send).await,
                Retry::Removal => self.remove(message, send).await,
                Retry::Once => self.write_once(message, send).await,
            }
        })
    }
}

/// Makes one attempt to open a response stream.
pub(crate) async fn open_stream(
    channel: Channel,
    path: &'static str,
    request: Request<Bytes>,
) -> Result<Response<Streaming<Bytes>>, Status> {
    ready(channel).await?.server_streaming(request, PathAndQuery::from_static(path), BytesCodec).await
}

async fn ready(channel: Channel) -> Result<Grpc<Channel>, Status> {
    // A few responses cannot be split into messages of 4 MiB, which is tonic's default limit.
    let mut grpc = Grpc::new(channel).max_decoding_message_size(limit::EVENT_BYTES_MAX);
    grpc.ready().await.map_err(|error| Status::unknown(format!("Service was not ready: {error}")))?;
    Ok(grpc)
}
