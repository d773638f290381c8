//! Plain HTTP.

use std::convert::Infallible;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::http::StatusCode;
use axum::response::IntoResponse;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, Stream, StreamExt, TryFutureExt};
use http::header::CONNECTION;
use http::{HeaderValue, Request, Response};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tonic::body::Body;
use tonic::transport::server::Connected;
use tower::ServiceExt;

use super::account::InFlightCall;
use super::answer::{Answer, Protocol};
use super::connection_table::Slot;
use super::guarded_io::GuardedIo;
use super::hold;
use super::limits::Limits;
use crate::response_guard::{self, Replacement, ResponseGuard};
use crate::{DEADLINE_MAX, meter};

/// A busy connection is drained by the header of a response, which fails no request that is on its way. Others are closed this much later.
const IDLE_DRAIN_DELAY: Duration = Duration::from_secs(1);

pub trait HttpHandler: Send + Sync {
    fn call(&self, request: axum::extract::Request) -> BoxFuture<'_, axum::response::Response>;
}

impl HttpHandler for Router {
    fn call(&self, request: axum::extract::Request) -> BoxFuture<'_, axum::response::Response> {
        self.clone().oneshot(request).unwrap_or_else(|never| match never {}).boxed()
    }
}

/// Serves connections as [`serve`](super::serve) does.
pub(crate) fn serve<C, I>(
    name: &'static str,
    connections: C,
    limits: Limits,
    handler: Arc<dyn HttpHandler>,
    stopped: watch::Receiver<bool>,
) -> JoinHandle<()>
where
    C: Stream<Item = io::Result<I>> + Send + 'static,
    I: Connected + AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    super::serve(name, connections, limits, stopped, move |connection, slot, stopped| {
        serve_one(connection, slot, Arc::clone(&handler), stopped)
    })
}

async fn serve_one<I>(connection: I, slot: Slot, handler: Arc<dyn HttpHandler>, mut stopped: watch::Receiver<bool>)
where
    I: Connected + AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let account = Arc::clone(&slot.account);
    let arrived = super::connection_info(&connection);
    let connection = TokioIo::new(GuardedIo::new(connection, Arc::clone(&account)));
    let (listener, number) = (slot.listener(), slot.number());
    let service = service_fn(move |mut request: Request<Incoming>| {
        if let Some(arrived) = &arrived {
            request.extensions_mut().insert(arrived.clone());
        }
        answer(Arc::clone(&handler), Arc::new(account.begin_call()), request, listener, number)
    });
    let mut served = pin!(Limits::http1().serve_connection(connection, service));
    let idle_drained = async {
        let readiness = &slot.account.limits().readiness;
        readiness.clone().until_drained(slot.account.opened(), number).await;
        tokio::time::sleep(IDLE_DRAIN_DELAY).await;
        meter::connection_closed(listener, "unready");
    };
    let is_overdue = async {
        tokio::select! {
            () = idle_drained => false,
            () = super::overdue(&slot) => true,
            () = super::until_stopped(&mut stopped) => false,
        }
    };
    // The set polls its member only when that was woken, and not for every request.
    let mut is_overdue = FuturesUnordered::from_iter([is_overdue]);
    tokio::select! {
        served = &mut served => return ended(&slot, served),
        is_overdue = is_overdue.next() => if is_overdue == Some(true) { return },
    }
    served.as_mut().graceful_shutdown();
    if let Ok(served) = tokio::time::timeout(slot.account.limits().unread_timeout, served).await {
        ended(&slot, served);
    }
}

async fn answer(
    handler: Arc<dyn HttpHandler>,
    call: Arc<InFlightCall>,
    request: Request<Incoming>,
    listener: &'static str,
    number: u64,
) -> Result<Response<Answer>, Infallible> {
    let answered = pin!(handler.call(request.map(axum::body::Body::new)));
    let within = call.account.limits().answer_within.unwrap_or(DEADLINE_MAX);
    let answered = super::deadline::within(Some(within), answered).await;
    let mut response = answered.unwrap_or_else(|_| StatusCode::SERVICE_UNAVAILABLE.into_response());
    // The status line alone may allow access, so the guard covers the head as well as the body.
    if let Some(guard) = response.extensions().get::<ResponseGuard>() {
        if hold::revalidate(guard).await {
            call.account.write(guard);
        } else {
            let changed = response_guard::changed();
            response = match response.extensions().get::<Replacement>() {
                Some(Replacement(replace)) => replace(changed),
                None => (StatusCode::SERVICE_UNAVAILABLE, format!("{}\n", changed.message())).into_response(),
            };
        }
    }
    if call
        .account
        .limits()
        .readiness
        .drain_time(call.account.opened(), number)
        .is_some_and(|time| time <= Instant::now())
    {
        meter::connection_closed(listener, "unready");
        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    }
    Ok(Answer::to(call, Protocol::Http1, response.map(Body::new)))
}

fn ended(slot: &Slot, served: hyper::Result<()>) {
    if let Err(error) = served {
        tracing::debug!(?error, listener = slot.listener(), "connection failed");
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use axum::routing::get;
    use bytes::Bytes;
    use futures::stream;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;
    use crate::{Guarded, http_stream};

    /// When access is revoked.
    #[derive(Clone, Copy, PartialEq)]
    enum Revoked {
        Never,
        BeforeTheResponse,
        AfterTheFirstByte,
    }

    /// Requests `path` over a connection that buffers one byte, and returns all that the client receives.
    async fn received(path: &str, revoked: Revoked) -> String {
        let holds = Arc::new(AtomicBool::new(revoked != Revoked::BeforeTheResponse));
        let allow = {
            let holds = Arc::clone(&holds);
            move || Guarded::new(Bytes::from("allow"), move || holds.load(Ordering::Relaxed))
        };
        let (whole, head) = (allow.clone(), allow.clone());
        let router = Router::new()
            .route("/whole", get(|| async move { whole() }))
            .route("/head", get(|| async move { head().map(|_| [("decision", "allow")]) }))
            .route("/stream", get(|| async move { http_stream(stream::iter([Ok::<_, Infallible>(allow())])) }));
        let ((near, mut client), (_stop, stopped)) = (tokio::io::duplex(1), watch::channel(false));
        serve("test", stream::iter([Ok(near)]), Limits::of_http(), Arc::new(router), stopped);
        let request = format!("GET {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n");
        client.write_all(request.as_bytes()).await.unwrap();
        let mut received = String::from(char::from(client.read_u8().await.unwrap()));
        holds.fetch_and(revoked != Revoked::AfterTheFirstByte, Ordering::Relaxed);
        client.read_to_string(&mut received).await.unwrap();
        received
    }

    #[tokio::test]
    async fn an_allow_revoked_before_the_response_is_sent_as_an_error() {
        let received = received("/whole", Revoked::BeforeTheResponse).await;
        assert!(received.starts_with("HTTP/1.1 503") && !received.contains("allow"), "{received}");
    }

    #[tokio::test]
    async fn an_allow_revoked_while_waiting_for_the_reader_is_not_sent() {
        for path in ["/whole", "/head", "/stream"] {
            let kept = received(path, Revoked::Never).await;
            assert!(kept.starts_with("HTTP/1.1 200") && kept.contains("allow"), "{path}: {kept}");
            let revoked = received(path, Revoked::AfterTheFirstByte).await;
            assert!(!revoked.contains("allow"), "{path}: {revoked}");
        }
    }
}
