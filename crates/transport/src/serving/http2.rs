//! gRPC over HTTP/2.

use std::convert::Infallible;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::{FutureExt, Stream};
use http::{HeaderMap, Request, Response};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tonic::body::Body;
use tonic::service::Routes;
use tonic::transport::server::Connected;
use tonic::{Code, Status};
use tower::Service;

use super::account::InFlightCall;
use super::answer::{Answer, Protocol};
use super::connection_table::Slot;
use super::guarded_io::GuardedIo;
use super::limits::Limits;
use super::request;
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
    super::serve(name, connections, limits, stopped, move |connection, place, stopped| {
        serve_one(connection, place, services.clone(), stopped)
    })
}

async fn serve_one<I>(connection: I, place: Slot, services: Routes, mut stopped: watch::Receiver<bool>)
where
    I: Connected + AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let (account, arrived) = (Arc::clone(&place.account), connection.connect_info());
    let outlet = TokioIo::new(GuardedIo::new(connection, Arc::clone(&account)));
    let service = service_fn(move |mut request: Request<Incoming>| {
        request.extensions_mut().insert(arrived.clone());
        answer(services.clone(), Arc::new(account.begin_call()), request)
    });
    let mut served = pin!(place.account.limits().http2().serve_connection(outlet, service));
    let mut overdue = pin!(super::overdue(&place));
    tokio::select! {
        served = &mut served => return ended(&place, served),
        () = &mut overdue => {}
        () = super::until_stopped(&mut stopped) => {
            served.as_mut().graceful_shutdown();
            return tokio::select! {
                served = &mut served => ended(&place, served),
                () = &mut overdue => {}
            };
        }
    }
    // Send a best-effort GOAWAY without waiting.
    served.as_mut().graceful_shutdown();
    let _ = served.now_or_never();
}

fn ended(place: &Slot, served: hyper::Result<()>) {
    if let Err(error) = served {
        tracing::debug!(?error, listener = place.listener(), "connection failed");
    }
}

async fn answer(
    mut services: Routes,
    call: Arc<InFlightCall>,
    request: Request<Incoming>,
) -> Result<Response<Answer>, Infallible> {
    let timeout = timeout(request.headers(), call.account.limits().answer_within);
    let request = request.map(|body| request::Request::new(body, Arc::clone(&call)));
    let answered = services.call(request);
    let response = match timeout {
        None => answered.await?,
        Some(timeout) => match tokio::time::timeout(timeout, answered).await {
            Ok(answered) => answered?,
            Err(_) => late(timeout).into_http::<Body>(),
        },
    };
    Ok(Answer::to(call, Protocol::Grpc, response))
}

/// Returns how long a call may take before its response starts.
fn timeout(headers: &HeaderMap, most: Option<Duration>) -> Option<Duration> {
    let asked = headers.get("grpc-timeout").and_then(|value| asked_timeout(value.to_str().ok()?));
    [asked, most].into_iter().flatten().min()
}

fn late(timeout: Duration) -> Status {
    error::status(Code::DeadlineExceeded, "DEADLINE_EXCEEDED", format!("the request timed out after {timeout:?}"))
}
