//! Takes a client's call to the replica of its shard, in this process or on another node.
//!
//! A call starts at the root's services, whose handler may [redirect](portcullis_call::routing) it. A cluster without shards
//! pays for one flag. A forwarding node stores and logs nothing of a call, and its response is guarded only until it leaves the
//! hosting node.

pub(crate) mod forward;
mod replay;

use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::middleware::{Next, from_fn};
use axum::response::Response;
use bytes::{BufMut, Bytes};
use futures::FutureExt;
use futures::future::BoxFuture;
use http::header::CONTENT_TYPE;
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method};
use http_body_util::BodyExt;
use portcullis_call::routing::{self, Redirect, Undelivered};
use portcullis_model::{GroupId, limit};
use portcullis_node::{Node, ROOT_GROUP, TypeErased};
use tokio::runtime::Handle;
use tokio::time::Instant;
use tonic::service::Routes;
use tonic::{Code, Status};
use tower::ServiceExt;

use crate::{
    DEADLINE_MAX, Encoded, GrpcTransport, Guarded, HttpHandler, InlineMethod, InlineRequest, error, parse_timeout,
};
use replay::Replay;

/// The most redirects of one call. Nodes whose directories disagree could otherwise pass it around until its deadline.
const HOPS_MAX: u32 = 12;
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// How long a long read waits for a host. Its deadline is that of the whole stream, and its client expects the start much sooner.
const STREAM_HOST_TIMEOUT: Duration = Duration::from_secs(2);
/// The most of a call's time that is kept for reporting a failure.
const REPORT_TIME_MAX: Duration = Duration::from_millis(100);
const TIMEOUT_HEADER: &str = "grpc-timeout";
/// The timeout of the JSON API, in milliseconds. It overrides the other.
const CONNECT_TIMEOUT_HEADER: &str = "connect-timeout-ms";

/// The handlers of one replica.
pub struct Handlers {
    pub grpc: Routes,
    pub inline: Vec<Box<dyn InlineMethod>>,
    pub http: Arc<dyn HttpHandler>,
}

/// Provides the handlers of the replicas of this process. Those of the root always exist.
pub trait Replicas: Send + Sync {
    fn handlers(&self, shard: GroupId) -> Option<Arc<Handlers>>;
}

pub struct Dispatcher {
    root: TypeErased<Arc<Node>>,
    replicas: OnceLock<Weak<dyn Replicas>>,
    transport: Arc<GrpcTransport>,
    /// The runtime that serves clients.
    clients: Handle,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Protocol {
    Grpc,
    Http,
}

/// A call that can be made several times.
struct Call {
    protocol: Protocol,
    head: Parts,
    body: Replay,
    hops: u32,
    /// The timeout, without the time for reporting a failure.
    working_time: Duration,
}

impl Dispatcher {
    pub fn new(root: &Arc<Node>, transport: Arc<GrpcTransport>, clients: Handle) -> Arc<Self> {
        Arc::new(Self { root: Arc::clone(root).into(), replicas: OnceLock::new(), transport, clients })
    }

    /// Sets the source of handlers, which may refer to this dispatcher. Only the first call has an effect.
    pub fn serve(&self, replicas: Weak<dyn Replicas>) {
        self.replicas.get_or_init(|| replicas);
    }

    /// Wraps the root's gRPC services.
    pub fn grpc(self: &Arc<Self>, root: Routes) -> Routes {
        let this = Arc::clone(self);
        let layer = from_fn(move |request: Request, next: Next| {
            let this = Arc::clone(&this);
            async move {
                if this.is_sharded() {
                    this.dispatch(Call::new(Protocol::Grpc, request, 0), None).await
                } else {
                    next.run(request).await
                }
            }
        });
        root.into_axum_router().layer(layer).into()
    }

    /// Wraps the root's inline methods.
    pub fn inline(self: &Arc<Self>, root: Vec<(&'static str, Box<dyn InlineMethod>)>) -> Vec<Box<dyn InlineMethod>> {
        let wrap =
            |(index, (path, root))| Box::new(Inline { dispatcher: Arc::clone(self), root, index, path }) as Box<_>;
        root.into_iter().enumerate().map(wrap).collect()
    }

    /// Wraps the root's HTTP handler.
    pub fn http(self: &Arc<Self>, root: Arc<dyn HttpHandler>) -> Arc<dyn HttpHandler> {
        Arc::new(Http { dispatcher: Arc::clone(self), root })
    }

    /// Makes a unary gRPC call at a shard, and returns the response message with its prefix.
    pub async fn unary(&self, to: Redirect, path: &str, request: InlineRequest) -> Result<Bytes, Status> {
        let InlineRequest { headers, connection, message } = request;
        let mut headers = Arc::unwrap_or_clone(headers);
        let length = u32::try_from(message.len()).map_err(|_| Status::internal("the message is too large"))?;
        let mut frame = vec![0];
        frame.put_u32(length);
        frame.put(message);
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
        let mut request = Request::new(Body::from(frame));
        *request.method_mut() = Method::POST;
        *request.uri_mut() = path.parse().map_err(|_| Status::internal("the method has no valid path"))?;
        *request.headers_mut() = headers;
        if let Some(connection) = connection {
            request.extensions_mut().insert(connection);
        }
        let redirect = Redirect { is_read: true, ..to };
        let (head, body) = self.follow(Call::new(Protocol::Grpc, request, 0), redirect).await.into_parts();
        let body = body.collect().await.map_err(|error| Status::unavailable(error.to_string()))?;
        match Status::from_header_map(body.trailers().unwrap_or(&head.headers)) {
            Some(status) if status.code() == Code::Ok => Ok(body.to_bytes()),
            Some(status) => Err(status),
            None => Err(Status::unavailable("the response has no status")),
        }
    }

    fn is_sharded(&self) -> bool {
        self.root.process().is_sharded()
    }

    fn handlers(&self, shard: GroupId) -> Option<Arc<Handlers>> {
        self.replicas.get()?.upgrade()?.handlers(shard)
    }

    /// Returns a shard's handlers if this node is a member that has received its state.
    fn hosted(&self, shard: GroupId) -> Option<Arc<Handlers>> {
        self.root.process().answering_replica(shard)?;
        self.handlers(shard)
    }

    /// Runs a call at a replica of this process, and wherever that redirects it.
    fn dispatch(&self, call: Call, by: Option<Redirect>) -> BoxFuture<'_, Response> {
        async move {
            let shard = by.map_or(ROOT_GROUP, |by| by.shard);
            let Some(handlers) = self.handlers(shard).or_else(|| self.handlers(ROOT_GROUP)) else {
                return stopping(&call);
            };
            match routing::routed(by, call.at(&handlers)).await {
                Ok(response) => call.finish(response),
                Err(redirect) => self.follow(call, redirect).await,
            }
        }
        .boxed()
    }

    async fn follow(&self, mut call: Call, to: Redirect) -> Response {
        let shard = to.shard;
        let is_read = to.is_read || matches!(call.head.method, Method::GET | Method::HEAD);
        let shards = self.root.shards();
        call.hops += 1;
        let mut may_have_written = false;
        let why = loop {
            if call.hops > HOPS_MAX {
                break "the nodes do not agree yet on the shard of this call: retry it".to_owned();
            }
            if self.hosted(shard).is_some() {
                return self.dispatch(call, Some(to)).await;
            }
            let now = Instant::now();
            let is_long = call.deadline() > now + Duration::from_millis(limit::STREAM_DEADLINE_MS);
            let deadline = if is_read && is_long { now + STREAM_HOST_TIMEOUT } else { call.deadline() };
            let host = match shards.find_host(shard, deadline).await {
                Ok(host) if host == self.root.id() => return self.dispatch(call, Some(to)).await,
                Ok(host) => host,
                Err(error) => break error.to_string(),
            };
            let failure = match forward::send(self, &call, to, host).await {
                Ok(response) => return call.finish(response),
                Err(failure) => failure,
            };
            shards.forget_host(shard);
            may_have_written = failure.was_sent && !is_read;
            if may_have_written || !call.body.is_whole() || Instant::now() + RETRY_PAUSE >= call.deadline() {
                break shards.unreachable(shard, &failure.why).to_string();
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        };
        let Some(handlers) = self.handlers(ROOT_GROUP) else { return stopping(&call) };
        let response = routing::failing(Undelivered { why, may_have_written }, call.at(&handlers)).await;
        call.finish(response)
    }
}

impl Call {
    fn new(protocol: Protocol, request: Request, hops: u32) -> Self {
        let (head, body) = request.into_parts();
        let timeout = requested_timeout(&head.headers).unwrap_or(Duration::from_millis(limit::CHECK_DEADLINE_MS));
        let timeout = timeout.min(DEADLINE_MAX);
        let working_time = timeout.saturating_sub((timeout / 10).min(REPORT_TIME_MAX));
        Self { protocol, head, body: Replay::new(body), hops, working_time }
    }

    /// As in a handler, the time runs once the request has arrived. A slow upload would otherwise leave none for finding a host.
    fn deadline(&self) -> Instant {
        self.body.received_at() + self.working_time
    }

    fn at<'a>(&self, handlers: &'a Handlers) -> BoxFuture<'a, Response> {
        let request = Request::from_parts(self.head.clone(), self.body.reader());
        match self.protocol {
            Protocol::Grpc => {
                let response = handlers.grpc.clone().oneshot(request);
                response.map(|response| response.unwrap_or_else(|never| match never {}).map(Body::new)).boxed()
            }
            Protocol::Http => handlers.http.call(request),
        }
    }

    /// The rest of a streamed request need not be kept.
    fn finish(self, response: Response) -> Response {
        self.body.stop_recording();
        response
    }
}

fn requested_timeout(headers: &HeaderMap) -> Option<Duration> {
    let text = |name| headers.get(name)?.to_str().ok();
    let connect = text(CONNECT_TIMEOUT_HEADER).and_then(|millis| millis.parse().ok()).map(Duration::from_millis);
    connect.or_else(|| parse_timeout(text(TIMEOUT_HEADER)?))
}

fn stopping(call: &Call) -> Response {
    use axum::response::IntoResponse;
    let why = "the node is stopping: try another node";
    match call.protocol {
        Protocol::Grpc => error::status(Code::Unavailable, "NODE_STOPPING", why.to_owned()).into_http(),
        Protocol::Http => (http::StatusCode::SERVICE_UNAVAILABLE, why).into_response(),
    }
}

struct Http {
    dispatcher: Arc<Dispatcher>,
    root: Arc<dyn HttpHandler>,
}

impl HttpHandler for Http {
    fn call(&self, request: Request) -> BoxFuture<'_, Response> {
        if self.dispatcher.is_sharded() {
            self.dispatcher.dispatch(Call::new(Protocol::Http, request, 0), None)
        } else {
            self.root.call(request)
        }
    }
}

/// An inline method, which stays inline for a shard that this node hosts.
struct Inline {
    dispatcher: Arc<Dispatcher>,
    root: Box<dyn InlineMethod>,
    /// Its position in [`Handlers::inline`].
    index: usize,
    path: &'static str,
}

impl InlineMethod for Inline {
    fn serves(&self, path: &str, headers: &HeaderMap) -> bool {
        self.root.serves(path, headers)
    }

    fn call(&self, request: InlineRequest) -> BoxFuture<'_, Result<Guarded<Encoded>, Status>> {
        if !self.dispatcher.is_sharded() {
            return self.root.call(request);
        }
        Box::pin(async move {
            let mut to = match routing::routed(None, self.root.call(request.clone())).await {
                Ok(answer) => return answer,
                Err(redirect) => redirect,
            };
            for _ in 0..HOPS_MAX {
                let Some(handlers) = self.dispatcher.hosted(to.shard) else { break };
                match routing::routed(Some(to), handlers.inline[self.index].call(request.clone())).await {
                    Ok(answer) => return answer,
                    Err(redirect) => to = redirect,
                }
            }
            let frame = Box::pin(self.dispatcher.unary(to, self.path, request)).await?;
            Ok(Guarded::forwarded(Encoded { bytes: frame, is_forwarded: true }))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_slow_upload_takes_none_of_the_time_and_a_redirect_adds_none() {
        let upload = Duration::from_secs(7);
        let body = futures::stream::iter([Ok::<_, Status>("a")]);
        let call = Call::new(Protocol::Http, Request::new(Body::from_stream(body)), 0);
        let expected = call.deadline() + upload;
        for _ in 0..2 {
            tokio::time::advance(upload).await;
            call.body.reader().collect().await.unwrap();
            assert_eq!(call.deadline(), expected);
        }
    }
}
