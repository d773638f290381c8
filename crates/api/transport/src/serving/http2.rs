//! gRPC over HTTP/2.

use std::future::{pending, poll_fn};
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use futures::future::{self, BoxFuture};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, Stream, StreamExt};
use h2::server::{Connection, SendResponse};
use h2::{Ping, PingPong, RecvStream};
use http::{Request, Response};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tonic::Code;
use tonic::body::Body;
use tonic::service::Routes;
use tonic::transport::server::Connected;
use tower::Service;

use super::account::{Account, InFlightCall};
use super::answer::{Answer, Chunk, Protocol};
use super::connection_table::Slot;
use super::deadline::{timeout, within};
use super::guarded_io::GuardedIo;
use super::inline::InlineCall;
use super::limits::Limits;
use super::services::Services;
use super::{gzip, request, respond};
use crate::call_meter::MeasuredCall;
use crate::dispatch::forward;
use crate::{ConnectionInfo, meter};

/// The most calls that a connection runs itself before it lets other tasks run. Further ones get tasks of their own, which
/// other threads may take.
const INLINE_CALLS_MAX: usize = 32;
/// The same holds once the calls that arrived together have taken this long. Their responses wait meanwhile, and one that waits
/// for too long is revalidated at the write, where a revocation closes the whole connection.
const INLINE_TIME_MAX: Duration = Duration::from_micros(400);

/// Serves connections as [`serve`](super::serve) does.
pub(crate) fn serve<C, I>(
    name: &'static str,
    connections: C,
    limits: Limits,
    services: Services,
    stopped: watch::Receiver<bool>,
) -> JoinHandle<()>
where
    C: Stream<Item = io::Result<I>> + Send + 'static,
    I: Connected + AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let services = Arc::new(services);
    super::serve(name, connections, limits, stopped, move |connection, slot, stopped| {
        serve_one(connection, slot, Arc::clone(&services), stopped)
    })
}

async fn serve_one<I>(connection: I, slot: Slot, services: Arc<Services>, mut stopped: watch::Receiver<bool>)
where
    I: Connected + AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let account = &slot.account;
    let mut calls =
        Calls { services, account, arrived: super::connection_info(&connection), inline: Vec::new(), forwards: false };
    let mut overdue = pin!(super::overdue(&slot));
    let mut stop = pin!(super::until_stopped(&mut stopped));
    let handshake = account.limits().http2().handshake::<_, Chunk>(GuardedIo::new(connection, Arc::clone(account)));
    let mut connection = tokio::select! {
        connection = handshake => match connection {
            Ok(connection) => connection,
            Err(error) => return failed(&slot, &error),
        },
        () = &mut overdue => return,
        () = &mut stop => return,
    };
    let mut dead = pin!(keep_alive(connection.ping_pong(), account));
    let drained = account.limits().readiness.clone().until_drained(account.opened(), slot.number());
    let drained = drained.map(|()| meter::connection_closed(slot.listener(), "unready"));
    // The set polls its member only when that was woken, and not for every call.
    let mut stop = FuturesUnordered::from_iter([future::select(stop, Box::pin(drained))]);
    let mut is_stopping = false;
    loop {
        tokio::select! {
            served = poll_fn(|context| calls.poll(&mut connection, context)) => {
                return served.unwrap_or_else(|error| failed(&slot, &error));
            }
            () = &mut overdue => break,
            () = &mut dead => break,
            _ = stop.next(), if !is_stopping => {}
        }
        is_stopping = true;
        connection.graceful_shutdown();
    }
    // Send a best-effort GOAWAY without waiting.
    connection.graceful_shutdown();
    let _ = poll_fn(|context| connection.poll_closed(context)).now_or_never();
}

/// Starts the calls of one connection.
struct Calls<'a> {
    services: Arc<Services>,
    account: &'a Arc<Account>,
    arrived: Option<ConnectionInfo>,
    /// The inline calls that have not begun.
    inline: Vec<BoxFuture<'static, ()>>,
    /// Whether the connection has the windows for forwarded calls.
    forwards: bool,
}

impl Calls<'_> {
    /// Drives the connection until it has ended.
    fn poll<I: AsyncRead + AsyncWrite + Unpin>(
        &mut self,
        connection: &mut Connection<I, Chunk>,
        context: &mut Context<'_>,
    ) -> Poll<Result<(), h2::Error>> {
        // A response wakes the connection's last waker. The connection is polled again anyway, so that waker does nothing.
        let mut unwoken = Context::from_waker(Waker::noop());
        let mut room = INLINE_CALLS_MAX;
        let mut will_repeat = !self.services.inline.is_empty();
        loop {
            match if will_repeat { connection.poll_accept(&mut unwoken) } else { connection.poll_accept(context) } {
                Poll::Ready(Some(Ok((request, respond)))) => {
                    if !self.forwards && !self.services.are_measured() && request.uri().path() == forward::PATH {
                        connection.set_target_window_size(forward::WINDOWS.1);
                        // This fails until the peer has acknowledged the first settings, and is then tried at the next call.
                        self.forwards = connection.set_initial_window_size(forward::WINDOWS.0).is_ok();
                    }
                    self.accept(request, respond, &mut room);
                }
                Poll::Ready(Some(Err(error))) => return Poll::Ready(Err(error)),
                Poll::Ready(None) => return Poll::Ready(Ok(())),
                Poll::Pending if self.inline.is_empty() && !will_repeat => return Poll::Pending,
                Poll::Pending => {
                    will_repeat = false;
                    let until = Instant::now() + INLINE_TIME_MAX;
                    for mut call in self.inline.drain(..) {
                        let is_late = Instant::now() > until;
                        room = if is_late { 0 } else { room };
                        // A new task is polled at once, which gives the call a real waker.
                        if is_late || call.as_mut().poll(&mut unwoken).is_pending() {
                            tokio::spawn(call);
                        }
                    }
                }
            }
        }
    }

    fn accept(&mut self, mut request: Request<RecvStream>, respond: SendResponse<Chunk>, room: &mut usize) {
        let call = Arc::new(self.account.begin_call());
        let Some(index) = self.services.find_inline(request.uri().path(), request.headers()) else {
            if let Some(arrived) = &self.arrived {
                request.extensions_mut().insert(arrived.clone());
            }
            let routes = self.services.routes.clone();
            let is_measured = self.services.are_measured();
            tokio::spawn(serve_call(routes, is_measured, call, request, respond));
            return;
        };
        let call = InlineCall { services: Arc::clone(&self.services), index, connection: self.arrived.clone(), call };
        let call = call.serve(request, respond).boxed();
        if *room == 0 {
            tokio::spawn(call);
        } else {
            *room -= 1;
            self.inline.push(call);
        }
    }
}

fn failed(slot: &Slot, error: &h2::Error) {
    tracing::debug!(?error, listener = slot.listener(), "connection failed");
}

/// Pings a silent connection, and returns when a ping stays unanswered.
async fn keep_alive(pings: Option<PingPong>, account: &Account) {
    let mut pings = pings.expect("INVARIANT: the handle is taken once");
    let (interval, timeout) = account.limits().silent;
    loop {
        let due = account.last_read() + interval;
        if Instant::now() < due {
            tokio::time::sleep_until(due).await;
            continue;
        }
        match tokio::time::timeout(timeout, pings.ping(Ping::opaque())).await {
            Ok(Ok(_)) => {}
            // The connection is already closing.
            Ok(Err(_)) => pending::<()>().await,
            Err(_) => return,
        }
    }
}

async fn serve_call(
    services: Routes,
    is_measured: bool,
    call: Arc<InFlightCall>,
    request: Request<RecvStream>,
    mut respond: SendResponse<Chunk>,
) {
    let measured = if is_measured {
        MeasuredCall::begin(request.uri().path(), request.headers())
    } else {
        MeasuredCall::default()
    };
    let trailers = respond::Trailers::of(request.uri().path());
    let served = async move {
        let response = tokio::select! {
            biased;
            response = answer(services, call, request) => response,
            _ = poll_fn(|context| respond.poll_reset(context)) => return Code::Cancelled,
        };
        // The stream is the only place to report an error to.
        respond::send(response, trailers, respond).await.unwrap_or_else(|ended| ended.0)
    };
    measured.run(pin!(served), |code| *code).await;
}

async fn answer(mut services: Routes, call: Arc<InFlightCall>, mut request: Request<RecvStream>) -> Response<Answer> {
    let timeout = timeout(request.headers(), call.account.limits().answer_within);
    let decoder = gzip::Decoder::negotiate(request.headers_mut());
    let request = request.map(|body| request::Request::new(body, decoder, Arc::clone(&call)));
    let answered = within(timeout, pin!(services.call(request))).await;
    let Ok(mut response) = answered.unwrap_or_else(|late| Ok(late.into_http::<Body>()));
    gzip::advertise(response.headers_mut());
    Answer::to(call, Protocol::Grpc, response)
}
