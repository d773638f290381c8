//! Plain HTTP.

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::http::StatusCode;
use axum::response::IntoResponse;
use futures::Stream;
use http::Request;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tower::ServiceExt;

use super::connection_table::Slot;
use super::limits::Limits;

/// Maximum lifetime of a connection. One with an unread response is closed soon afterwards.
const CONNECTION_MAX: Duration = Duration::from_mins(5);

/// Serves connections as [`serve`](super::serve) does.
pub(crate) fn serve<C, I>(
    name: &'static str,
    connections: C,
    router: Router,
    stopped: watch::Receiver<bool>,
) -> JoinHandle<()>
where
    C: Stream<Item = io::Result<I>> + Send + 'static,
    I: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    super::serve(name, connections, Limits::of_http(), stopped, move |connection, place, stopped| {
        serve_one(connection, place, router.clone(), stopped)
    })
}

async fn serve_one<I>(connection: I, place: Slot, router: Router, mut stopped: watch::Receiver<bool>)
where
    I: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let account = Arc::clone(&place.account);
    let service = service_fn(move |request: Request<Incoming>| {
        let (router, call) = (router.clone(), account.begin_call());
        async move {
            let answered = router.oneshot(request.map(axum::body::Body::new));
            let within = call.account.limits().answer_within.unwrap_or(CONNECTION_MAX);
            match tokio::time::timeout(within, answered).await {
                Ok(answered) => answered,
                Err(_) => Ok(StatusCode::SERVICE_UNAVAILABLE.into_response()),
            }
        }
    });
    let mut served = pin!(Limits::http1().serve_connection(TokioIo::new(connection), service));
    tokio::select! {
        served = &mut served => return ended(&place, served),
        () = super::overdue(&place) => return,
        () = tokio::time::sleep(CONNECTION_MAX) => {}
        () = super::until_stopped(&mut stopped) => {}
    }
    served.as_mut().graceful_shutdown();
    if let Ok(served) = tokio::time::timeout(place.account.limits().untaken_for, served).await {
        ended(&place, served);
    }
}

fn ended(place: &Slot, served: hyper::Result<()>) {
    if let Err(error) = served {
        tracing::debug!(?error, listener = place.listener(), "connection failed");
    }
}
