//! The one path that every RPC takes through tonic. Only [`add_method!`] is compiled for each method.

use std::collections::{BTreeSet, HashMap};
use std::convert::Infallible;
use std::sync::Arc;

use futures::future::BoxFuture;
use futures::{StreamExt, TryStreamExt, stream};
use portcullis_model::limit;
use portcullis_service::{Error, Request, Streamed, error};
use portcullis_transport::{decide_until_current, may_send_response};
use portcullis_wire::Message;
use portcullis_wire::rpc::{self, Bytes, BytesCodec, Layout, Many, Method, One};
use tonic::body::Body;
use tonic::codegen::http;
use tonic::server::Grpc;
use tonic::service::Routes;
use tonic::{Code, Response, Status, Streaming};

use crate::convert::Messages;
use crate::status;

/// The result of a gRPC method.
pub(crate) type Reply<T> = Result<Response<T>, Status>;

/// A call in progress. A unary response is a stream of one message, as it is on the wire.
pub(crate) type Pending<'a> = BoxFuture<'a, Reply<Messages<Bytes>>>;

/// Adds a method to a [`Router`]. The body is asynchronous, and evaluates to the method's [`Reply`].
macro_rules! add_method {
    ($methods:expr, $method:expr, |$state:pat_param, $request:ident| $body:expr) => {
        $methods.unary($method.path, |$state, request| {
            Box::pin(async move {
                let $request = $crate::router::decoded($method, request)?;
                $crate::router::encoded($method, $body)
            })
        })
    };
    ($methods:expr, $method:expr, |$state:pat_param, stream $request:ident| $body:expr) => {
        $methods.streaming($method.path, |$state, request| {
            Box::pin(async move {
                let $request = $crate::router::decoded_stream($method, request);
                $crate::router::encoded($method, $body)
            })
        })
    };
}
pub(crate) use add_method;

/// The methods of an API, and the state that they share.
pub(crate) struct Router<S> {
    state: S,
    handlers: HashMap<&'static str, Handler<S>>,
}

enum Handler<S> {
    Unary(fn(&S, Request<Bytes>) -> Pending<'_>),
    Streaming(fn(&S, Request<Streaming<Bytes>>) -> Pending<'_>),
}

impl<S: Send + Sync + 'static> Router<S> {
    pub(crate) fn new(state: S) -> Self {
        Self { state, handlers: HashMap::new() }
    }

    /// Adds a method whose request is one message.
    pub(crate) fn unary(&mut self, path: &'static str, handler: fn(&S, Request<Bytes>) -> Pending<'_>) {
        self.handlers.insert(path, Handler::Unary(handler));
    }

    /// Adds a method whose request is a stream.
    pub(crate) fn streaming(&mut self, path: &'static str, handler: fn(&S, Request<Streaming<Bytes>>) -> Pending<'_>) {
        self.handlers.insert(path, Handler::Streaming(handler));
    }

    /// Adds the services to `routes`.
    ///
    /// # Panics
    ///
    /// If one of the `declared` paths has no handler.
    pub(crate) fn add_to(self, routes: Routes, declared: &[&'static str]) -> Routes {
        for path in declared {
            assert!(self.handlers.contains_key(path), "INVARIANT: every RPC has a handler, but `{path}` has none");
        }
        let services: BTreeSet<&str> = declared.iter().filter_map(|path| Some(path.rsplit_once('/')?.0)).collect();
        let methods = Arc::new(self);
        let serve = tower::service_fn(move |request: axum::extract::Request| {
            let methods = Arc::clone(&methods);
            async move { Ok::<_, Infallible>(methods.serve(request.map(Body::new)).await) }
        });
        let mut routes = routes.into_axum_router();
        for service in services {
            routes = routes.route_service(&format!("{service}/{{*method}}"), serve.clone());
        }
        routes.into()
    }

    fn serve(&self, request: http::Request<Body>) -> BoxFuture<'_, http::Response<Body>> {
        let state = &self.state;
        let mut grpc = Grpc::new(BytesCodec).max_decoding_message_size(limit::MESSAGE_BYTES_MAX);
        match self.handlers.get(rpc::method_path(request.uri().path())) {
            Some(&Handler::Unary(handler)) => {
                let method = tower::service_fn(move |request| {
                    let request = converted::<Bytes>(request);
                    // Only reads are guarded, so no write is repeated.
                    let decide = move || handler(state, request.clone());
                    decide_until_current(decide, |response: &Response<_>| may_send_response(response.extensions()))
                });
                Box::pin(async move { grpc.server_streaming(method, request).await })
            }
            Some(&Handler::Streaming(handler)) => {
                let method = tower::service_fn(move |request| handler(state, converted(request)));
                Box::pin(async move { grpc.streaming(method, request).await })
            }
            None => Box::pin(std::future::ready(Status::new(Code::Unimplemented, "").into_http())),
        }
    }
}

/// Moves the parts of a request, without copying any.
fn converted<T>(request: tonic::Request<T>) -> Request<T> {
    let (metadata, mut extensions, message) = request.into_parts();
    Request { headers: metadata.into_headers().into(), connection: extensions.remove(), message }
}

pub(crate) fn decoded<T: Message + Default, R>(
    method: Method<One<T>, R>,
    Request { headers, connection, message }: Request<Bytes>,
) -> Result<Request<T>, Status> {
    Ok(Request { headers, connection, message: decode(method.layout, &message).map_err(status::of)? })
}

pub(crate) fn decoded_stream<T: Message + Default + 'static, R>(
    method: Method<Many<T>, R>,
    Request { headers, connection, message }: Request<Streaming<Bytes>>,
) -> Request<Streamed<T>> {
    let messages = message.map_err(status::not_received).boxed();
    let layout = method.layout;
    let messages = rpc::decode_stream(messages, move |message| decode(layout, message));
    Request { headers, connection, message: Streamed::new(messages) }
}

/// Decodes a request message. With a layout, refuses a field that this node does not know, which may narrow or guard the call.
pub(crate) fn decode<T: Message + Default>(layout: Option<&Layout>, message: &[u8]) -> Result<T, Error> {
    let decoded = rpc::decode(message).map_err(status::not_received)?;
    if let Some(layout) = layout {
        layout.refuse_unknown(message).map_err(|unknown| error::invalid(&unknown.field, &unknown.problem))?;
    }
    Ok(decoded)
}

/// Encodes a response. Its extensions, which hold its guards, stay with it.
pub(crate) fn encoded<Q, R: Output>(_: Method<Q, R>, reply: Reply<R::Body>) -> Reply<Messages<Bytes>> {
    let (metadata, body, extensions) = reply?.into_parts();
    Ok(Response::from_parts(metadata, R::encode(body), extensions))
}

/// The response side of a [`Method`].
pub(crate) trait Output {
    type Body;

    fn encode(body: Self::Body) -> Messages<Bytes>;
}

impl<T: Message> Output for One<T> {
    type Body = T;

    fn encode(message: T) -> Messages<Bytes> {
        stream::iter([Ok(rpc::encode(&message))]).boxed()
    }
}

impl<T: Message + 'static> Output for Many<T> {
    type Body = Messages<T>;

    /// INVARIANT: a message is polled only when tonic polls for it, so that its guard joins the frame that carries it.
    fn encode(messages: Messages<T>) -> Messages<Bytes> {
        messages.map(|message| Ok(rpc::encode(&message?))).boxed()
    }
}
