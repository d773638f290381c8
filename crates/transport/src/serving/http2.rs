//! gRPC over HTTP/2.

use std::future::{pending, poll_fn};
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::{FutureExt, Stream};
use h2::server::SendResponse;
use h2::{Ping, PingPong, RecvStream};
use http::{HeaderMap, Request, Response};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tonic::body::Body;
use tonic::service::Routes;
use tonic::transport::server::Connected;
use tonic::{Code, Status};
use tower::Service;

use super::account::{Account, InFlightCall};
use super::answer::{Answer, Piece, Protocol};
use super::connection_table::Slot;
use super::guarded_io::GuardedIo;
use super::limits::Limits;
use super::{gzip, request, respond};
use crate::call_meter::MeasuredCall;
use crate::error;
use crate::timeout::asked_timeout;

/// Serves connections as [`serve`](super::serve) does.
pub(crate) fn serve<C, I>(
    name: &'static str,
    connections: C,
    limits: Limits,
    services: Routes,
    stopped: watch::Receiver<bool>,
) -> JoinHandle<()>
where
    C: Stream<Item = io::Result<I>> + Send + 'static,
    I: Connected + AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let services = services.prepare();
    let is_measured = name == "client";
    super::serve(name, connections, limits, stopped, move |connection, place, stopped| {
        serve_one(connection, place, services.clone(), is_measured, stopped)
    })
}

async fn serve_one<I>(
    connection: I,
    place: Slot,
    services: Routes,
    is_measured: bool,
    mut stopped: watch::Receiver<bool>,
) where
    I: Connected + AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let (account, arrived) = (&place.account, connection.connect_info());
    let mut overdue = pin!(super::overdue(&place));
    let mut stop = pin!(super::until_stopped(&mut stopped));
    let handshake = account.limits().http2().handshake::<_, Piece>(GuardedIo::new(connection, Arc::clone(account)));
    let mut connection = tokio::select! {
        connection = handshake => match connection {
            Ok(connection) => connection,
            Err(error) => return failed(&place, &error),
        },
        () = &mut overdue => return,
        () = &mut stop => return,
    };
    let mut dead = pin!(keep_alive(connection.ping_pong(), account));
    let mut is_stopping = false;
    loop {
        let calls = async {
            while let Some(accepted) = connection.accept().await {
                let (mut request, respond) = accepted?;
                request.extensions_mut().insert(arrived.clone());
                tokio::spawn(serve_call(
                    services.clone(),
                    is_measured,
                    Arc::new(account.begin_call()),
                    request,
                    respond,
                ));
            }
            Ok::<(), h2::Error>(())
        };
        tokio::select! {
            served = calls => return served.unwrap_or_else(|error| failed(&place, &error)),
            () = &mut overdue => break,
            () = &mut dead => break,
            () = &mut stop, if !is_stopping => {}
        }
        is_stopping = true;
        connection.graceful_shutdown();
    }
    // Send a best-effort GOAWAY without waiting.
    connection.graceful_shutdown();
    let _ = poll_fn(|context| connection.poll_closed(context)).now_or_never();
}

fn failed(place: &Slot, error: &h2::Error) {
    tracing::debug!(?error, listener = place.listener(), "connection failed");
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
    mut respond: SendResponse<Piece>,
) {
    let measured = if is_measured {
        MeasuredCall::begin(request.uri().path(), request.headers())
    } else {
        MeasuredCall::default()
    };
    let served = async move {
        let response = tokio::select! {
            biased;
            response = answer(services, call, request) => response,
            _ = poll_fn(|context| respond.poll_reset(context)) => return Code::Cancelled,
        };
        // The stream is the only place to report an error to.
        respond::send(response, respond).await.unwrap_or_else(|ended| ended.0)
    };
    measured.run(pin!(served), |code| *code).await;
}

async fn answer(mut services: Routes, call: Arc<InFlightCall>, mut request: Request<RecvStream>) -> Response<Answer> {
    let timeout = timeout(request.headers(), call.account.limits().answer_within);
    let decoder = gzip::Decoder::negotiate(request.headers_mut());
    let request = request.map(|body| request::Request::new(body, decoder, Arc::clone(&call)));
    let answered = services.call(request);
    let Ok(mut response) = match timeout {
        None => answered.await,
        Some(timeout) => {
            tokio::time::timeout(timeout, answered).await.unwrap_or_else(|_| Ok(late(timeout).into_http::<Body>()))
        }
    };
    gzip::advertise(response.headers_mut());
    Answer::to(call, Protocol::Grpc, response)
}

/// Returns how long a call may take before its response starts.
fn timeout(headers: &HeaderMap, max: Option<Duration>) -> Option<Duration> {
    let asked = headers.get("grpc-timeout").and_then(|value| asked_timeout(value.to_str().ok()?));
    [asked, max].into_iter().flatten().min()
}

fn late(timeout: Duration) -> Status {
    error::status(Code::DeadlineExceeded, "DEADLINE_EXCEEDED", format!("the request timed out after {timeout:?}"))
}
