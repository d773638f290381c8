//! The one path that API methods take through tonic and the failover. It carries encoded messages, so that it is compiled
//! once.

use std::collections::HashMap;

use futures::future::BoxFuture;
use http::uri::PathAndQuery;
use portcullis_model::limit;
use portcullis_wire::Message;
use portcullis_wire::rpc::{self, Bytes, BytesCodec, Layout, Method, NativeRequest, One};
use portcullis_wire::v1::MethodClass;
use tonic::client::Grpc;
use tonic::metadata::AsciiMetadataValue;
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status, Streaming};
use tonic_types::{ErrorDetails, StatusExt};

use crate::client::Client;
use crate::error::Error;

pub(crate) const NODE_TOO_OLD: &str = "NODE_TOO_OLD";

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

impl Retry {
    pub(crate) const fn of<M: NativeRequest>() -> Self {
        match M::CLASS {
            MethodClass::Read if M::IS_DECISION => Self::Decision,
            MethodClass::Read => Self::Plain,
            MethodClass::RepeatableWrite => Self::Write,
            MethodClass::Removal => Self::Removal,
            MethodClass::UnrepeatableWrite | MethodClass::Unspecified => Self::Once,
        }
    }
}

/// Where a request is sent: to its method, or to that method's [strict path](rpc::STRICT_SUFFIX).
#[derive(Clone)]
pub(crate) struct Target {
    path: PathAndQuery,
    /// A field of the request that an older node would ignore.
    recent_field: Option<String>,
}

impl Target {
    pub(crate) fn new(path: &'static str, layout: Option<&Layout>, message: &[u8]) -> Self {
        let recent_field = layout.and_then(|layout| layout.recent_field(message));
        let path = match recent_field {
            Some(_) => {
                [path, rpc::STRICT_SUFFIX].concat().try_into().expect("INVARIANT: the suffix is valid in a path")
            }
            None => PathAndQuery::from_static(path),
        };
        Self { path, recent_field }
    }

    /// Makes one attempt to open a response stream.
    pub(crate) async fn open_stream(
        &self,
        channel: Channel,
        request: Request<Bytes>,
    ) -> Result<Response<Streaming<Bytes>>, Status> {
        let response = ready(channel).await?.server_streaming(request, self.path.clone(), BytesCodec).await;
        response.map_err(|status| self.explain(status))
    }

    async fn call(&self, channel: Channel, request: Request<Bytes>) -> Result<Response<Bytes>, Status> {
        let response = ready(channel).await?.unary(request, self.path.clone(), BytesCodec).await;
        response.map_err(|status| self.explain(status))
    }

    fn explain(&self, status: Status) -> Status {
        let Some(field) = &self.recent_field else { return status };
        if status.code() != Code::Unimplemented {
            return status;
        }
        let message = format!("the node is too old to know the field `{field}`: upgrade all nodes first");
        let details = ErrorDetails::with_error_info(NODE_TOO_OLD, "portcullis", HashMap::new());
        Status::with_error_details_and_metadata(Code::FailedPrecondition, message, details, status.metadata().clone())
    }
}

/// A metadata key and its value.
pub(crate) type Header = (&'static str, AsciiMetadataValue);

impl Client {
    /// Calls a native method. A repeatable write gets an idempotency key if it takes one and has none.
    pub(crate) fn unary<M: Message + NativeRequest, R: Message + Default + 'static>(
        self,
        method: Method<One<M>, One<R>>,
        mut message: M,
        retry: Retry,
    ) -> BoxFuture<'static, Result<R, Error>> {
        if matches!(retry, Retry::Write | Retry::Removal)
            && let Some(options) = message.write_options()
            && options.idempotency_key.is_empty()
        {
            options.idempotency_key = format!("{:032x}", rand::random::<u128>());
        }
        self.unary_with(None, method, message, retry)
    }

    /// Sends a message as it is, with additional metadata.
    #[expect(clippy::needless_pass_by_value, reason = "the API methods own their messages")]
    pub(crate) fn unary_with<M: Message, R: Message + Default + 'static>(
        self,
        header: Option<Header>,
        method: Method<One<M>, One<R>>,
        message: M,
        retry: Retry,
    ) -> BoxFuture<'static, Result<R, Error>> {
        let message = rpc::encode(&message);
        let target = Target::new(method.path, method.layout, &message);
        let response = self.unary_encoded(header, target, message, retry);
        Box::pin(async move {
            match rpc::decode(&response.await?) {
                Ok(response) => Ok(response),
                Err(status) => Err(Error::answered(&status)),
            }
        })
    }

    fn unary_encoded(
        self,
        header: Option<Header>,
        target: Target,
        message: Bytes,
        retry: Retry,
    ) -> BoxFuture<'static, Result<Bytes, Error>> {
        Box::pin(async move {
            let send = |channel, mut request: Request<Bytes>| {
                if let Some((key, value)) = &header {
                    request.metadata_mut().insert(*key, value.clone());
                }
                target.call(channel, request)
            };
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

async fn ready(channel: Channel) -> Result<Grpc<Channel>, Status> {
    // A few responses cannot be split into messages of 4 MiB, which is tonic's default limit.
    let mut grpc = Grpc::new(channel).max_decoding_message_size(limit::EVENT_BYTES_MAX);
    grpc.ready().await.map_err(|error| Status::unknown(format!("Service was not ready: {error}")))?;
    Ok(grpc)
}
