//! Carries the generator's calls into a simulated machine, where an HTTP/2 client sends them to the node's listener.
//!
//! Each credential has its own connection, which lasts as long as the node, so the listener's auth cache is in use. The
//! calls of identity providers go to the HTTP handler without a connection.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use futures::FutureExt;
use futures::channel::mpsc;
use h2::client::SendRequest;
use http::HeaderMap;
use portcullis_node::{Node, ROOT_GROUP};
use portcullis_service::{Callers, Service};
use portcullis_transport::{Connection, Dispatcher, Handlers, HttpHandler, Services, serve_local_clients};
use tokio::sync::watch;
use tokio::time::Instant;
use tonic::{Code, Status};
use tonic_types::StatusExt;

use super::call::Failure;
use super::callers::{self, Caller, ROOT};
use super::forwarding::{self, Receiver};
use super::idp;
use super::replicas::Served;
use super::restore::Image;
use super::webhooks::{self, EventId};
use crate::clocks::Clocks;
use crate::host::Host;
use crate::time::{TICK, pass};
use crate::world::World;

/// The capacity of a connection in each direction.
const BUFFER_BYTES: usize = 256 * 1_024;
/// How long a client reads a watch, which never ends.
const WATCH_TIME: Duration = Duration::from_millis(15);
/// How long, in real time, a node may take to read the issuer's key.
const KEY_LOAD_MAX: Duration = Duration::from_mins(1);

/// The queues between the generator and a machine.
#[derive(Default)]
pub(crate) struct Port(Mutex<Queues>);

#[derive(Default)]
pub(super) struct Queues {
    pub(super) calls: Vec<Outgoing>,
    pub(super) replies: Vec<Incoming>,
    /// The events that the node has delivered.
    pub(super) events: Vec<EventId>,
    pub(super) wants_image: bool,
    pub(super) image: Option<Image>,
    /// Like the image, for a search of the rows of all replicas.
    pub(super) wants_rows: bool,
    pub(super) rows: Option<Result<Vec<Image>>>,
}

/// An encoded call.
pub(super) struct Outgoing {
    pub(super) id: u64,
    pub(super) head: http::Request<()>,
    pub(super) body: Bytes,
    /// The size at which the client stops reading.
    pub(super) read_bytes_max: usize,
}

/// An encoded reply.
#[derive(Default)]
pub(super) struct Incoming {
    pub(super) id: u64,
    pub(super) body: Vec<u8>,
    pub(super) error: Option<Failure>,
    pub(super) is_complete: bool,
    pub(super) is_forwarded: bool,
    /// The node's visible revision when the reply ended.
    pub(super) visible: u64,
}

impl Port {
    /// Serves the public API of a node, and sends it the calls that are queued from now on.
    pub(crate) async fn serve(
        world: &Arc<World>,
        host: &Arc<Host>,
        node: &Arc<Node>,
        key_file: &Path,
        stopped: watch::Receiver<bool>,
    ) -> Result<()> {
        let transport = forwarding::transport(world, host, node);
        let dispatcher = Dispatcher::new(node, transport, tokio::runtime::Handle::current());
        let callers = Callers::authenticated(&callers::trusted(key_file)?)?;
        let served = Served::new(node, Arc::clone(&dispatcher), callers, stopped.clone());
        let (service, handlers) = served.find(ROOT_GROUP).context("the root has no services")?;
        await_issuer_key(&service)?;
        dispatcher.serve(Arc::downgrade(&served) as Weak<_>);
        let inline = portcullis_api_grpc::inline_methods(&service, None);
        let inline = dispatcher.inline(portcullis_api_grpc::INLINE_PATHS.into_iter().zip(inline).collect());
        let (listener, connections) = mpsc::unbounded();
        let (grpc, http) = (dispatcher.grpc(handlers.grpc.clone()), dispatcher.http(Arc::clone(&handlers.http)));
        serve_local_clients(connections, Services::of_clients(node, grpc.clone(), inline), stopped.clone());
        if world.shape.shards.outside > 0 {
            let entry = Handlers { grpc, inline: Vec::new(), http: Arc::clone(&http) };
            Receiver { replicas: Arc::downgrade(&served) as Weak<_>, entry }.serve(host, node, stopped).await?;
            tokio::spawn(webhooks::deliver(Arc::clone(host), Arc::clone(node)));
        }
        host.port.queues().calls.clear();
        tokio::spawn(forward(Arc::clone(host), listener, http).map(move |()| drop(served)));
        Ok(())
    }

    pub(super) fn queues(&self) -> MutexGuard<'_, Queues> {
        self.0.lock().expect("INVARIANT: nothing panics while holding the queues")
    }
}

/// Blocks until a thread of the service has read the issuer's key, so that no run depends on that thread's speed.
fn await_issuer_key(service: &Service) -> Result<()> {
    let bearer = format!("Bearer {}", Caller::with_token(ROOT, Clocks::true_wall(0).0 - 60_000).bearer);
    let headers = HeaderMap::from_iter([(http::header::AUTHORIZATION, bearer.parse()?)]);
    let (request, began) = (
        portcullis_service::Request { headers: headers.into(), connection: None, message: () },
        std::time::Instant::now(),
    );
    loop {
        let Some(Err(error)) = service.authorize_monitoring(&request, Instant::now() + TICK).now_or_never() else {
            return Ok(());
        };
        if error.details().reason.as_deref() != Some("ISSUER_KEYS_UNAVAILABLE") {
            return Ok(());
        }
        ensure!(began.elapsed() < KEY_LOAD_MAX, "the node does not accept the issuer's tokens: {error}");
        std::thread::yield_now();
    }
}

async fn forward(host: Arc<Host>, listener: mpsc::UnboundedSender<Box<dyn Connection>>, http: Arc<dyn HttpHandler>) {
    let mut connections = BTreeMap::new();
    loop {
        pass(TICK).await;
        if std::mem::take(&mut host.port.queues().wants_image) {
            tokio::spawn(take_image(Arc::clone(&host)));
        }
        let wants_rows = std::mem::take(&mut host.port.queues().wants_rows);
        if let Some(node) = wants_rows.then(|| host.node()).flatten() {
            let rows = futures::future::try_join_all(node.process().replicas().iter().map(Image::take)).await;
            host.port.queues().rows = Some(rows);
        }
        let calls = std::mem::take(&mut host.port.queues().calls);
        for call in calls {
            if call.head.uri().path().starts_with(idp::PATH_PREFIX) {
                tokio::spawn(send_http(Arc::clone(&host), Arc::clone(&http), call));
                continue;
            }
            let credential = call.head.headers().get(http::header::AUTHORIZATION).cloned();
            let known: Option<SendRequest<Bytes>> = connections.get(&credential).cloned();
            let connection = if let Some(Ok(open)) = known.and_then(|known| known.ready().now_or_never()) {
                open
            } else {
                // The listener has stopped if this fails, and the call times out.
                let Ok(new) = connect(&listener).await else { continue };
                connections.insert(credential, new.clone());
                new
            };
            tokio::spawn(send(Arc::clone(&host), connection, call));
        }
    }
}

async fn take_image(host: Arc<Host>) {
    let Some(node) = host.node() else { return };
    // Under faults, the node may be unable to prove that it is up to date. Coverage requires that some runs restore.
    if let Ok(image) = Image::take(&node).await {
        host.port.queues().image = Some(image);
    }
}

async fn connect(listener: &mpsc::UnboundedSender<Box<dyn Connection>>) -> Result<SendRequest<Bytes>> {
    let (client, server) = tokio::io::duplex(BUFFER_BYTES);
    ensure!(listener.unbounded_send(Box::new(server)).is_ok(), "the listener has stopped");
    let (sender, connection) = h2::client::handshake(client).await?;
    tokio::spawn(connection);
    Ok(sender)
}

async fn send(host: Arc<Host>, connection: SendRequest<Bytes>, call: Outgoing) {
    let mut reply = Incoming { id: call.id, ..Incoming::default() };
    let patience = if call.head.uri().path().contains("Watch") { WATCH_TIME } else { Duration::from_mins(1) };
    if let Ok(Err(error)) = tokio::time::timeout(patience, exchange(connection, call, &mut reply)).await {
        reply.error = Some(Failure::unanswered(error.to_string()));
    }
    hand_back(&host, reply);
}

async fn send_http(host: Arc<Host>, http: Arc<dyn HttpHandler>, call: Outgoing) {
    let (head, body) = http.call(call.head.map(|()| call.body.into())).await.into_parts();
    let body = axum::body::to_bytes(body, usize::MAX).await.expect("INVARIANT: the response is not a stream");
    let mut reply = Incoming { id: call.id, is_complete: true, ..Incoming::default() };
    let code = match head.status.as_u16() {
        200..300 => Code::Ok,
        401 => Code::Unauthenticated,
        403 => Code::PermissionDenied,
        429 => Code::ResourceExhausted,
        400..499 => Code::InvalidArgument,
        499 | 503 | 504 => Code::Unavailable,
        _ => Code::Internal,
    };
    if code == Code::Ok {
        reply.body = body.into();
    } else {
        let (reason, message) = (format!("HTTP_{}", head.status.as_u16()), String::from_utf8_lossy(&body).into_owned());
        reply.error = Some(Failure { code, reason, message, quota: String::new() });
    }
    hand_back(&host, reply);
}

fn hand_back(host: &Host, mut reply: Incoming) {
    if let Some(node) = host.node()
        && !host.trap.is_dead()
    {
        reply.visible = node.visible().0;
        host.port.queues().replies.push(reply);
    }
}

async fn exchange(connection: SendRequest<Bytes>, call: Outgoing, reply: &mut Incoming) -> Result<(), h2::Error> {
    let (response, mut request) = connection.ready().await?.send_request(call.head, false)?;
    request.send_data(call.body, true)?;
    let (head, mut body) = response.await?.into_parts();
    reply.is_forwarded = head.headers.contains_key(portcullis_wire::FORWARDED_HEADER);
    while let Some(data) = body.data().await.transpose()? {
        reply.body.extend_from_slice(&data);
        if reply.body.len() > call.read_bytes_max {
            return Ok(());
        }
        body.flow_control().release_capacity(data.len())?;
    }
    let mut trailers = body.trailers().await?.unwrap_or(head.headers);
    standardize(&mut trailers);
    let status = Status::from_header_map(&trailers);
    let status = status.unwrap_or_else(|| Status::internal("the response has no status"));
    reply.error = (status.code() != Code::Ok).then(|| failure(&status));
    reply.is_complete = true;
    Ok(())
}

/// Replaces one of OpenFGA's numeric codes with the standard code that it stands for.
fn standardize(trailers: &mut HeaderMap) {
    let Some(status) = trailers.get_mut("grpc-status") else { return };
    let code = match status.to_str().unwrap_or_default().parse() {
        Ok(1_010 | 1_500) => Code::Unauthenticated,
        Ok(1_600) => Code::PermissionDenied,
        Ok(2_000..3_000) => Code::InvalidArgument,
        Ok(5_002) => Code::NotFound,
        _ => return,
    };
    *status = i32::from(code).into();
}

fn failure(status: &Status) -> Failure {
    let (code, message) = (status.code(), status.message().to_owned());
    let Some(mut info) = status.get_details_error_info() else {
        return Failure { code, reason: format!("{code:?}"), message, quota: String::new() };
    };
    Failure { code, reason: info.reason, message, quota: info.metadata.remove("quota").unwrap_or_default() }
}
