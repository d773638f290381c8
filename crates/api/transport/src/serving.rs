//! Serves connections of any protocol, bounded in number and each within its [limits](limits), until the listener
//! stops.
//!
//! tonic and axum are not used for this because they do not stop untrusted clients from taking every connection slot,
//! leaving responses unread, or sending a message that never ends. In addition, an allow must be revalidated when it is
//! written (`response_guard.rs`), however long its reader delays it.

mod account;
mod answer;
mod connection_table;
mod deadline;
mod guarded_io;
mod gzip;
mod hold;
mod http1;
mod http2;
mod inline;
mod limits;
mod request;
mod respond;
mod services;
mod sources;
#[cfg(test)]
mod tests;

use std::any::Any;
use std::convert::Infallible;
use std::future::Future;
use std::io;
use std::sync::Arc;

use futures::{Stream, StreamExt, stream};
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tonic::transport::server::Connected;

use account::{Account, Overdue, Progress};
use connection_table::{ConnectionTable, Slot};

use crate::{ConnectionInfo, meter};

pub use http1::HttpHandler;
pub(crate) use http1::serve as serve_http;
pub(crate) use http2::serve as serve_grpc;
pub(crate) use limits::{Limits, PEER_MESSAGE_BYTES_MAX};
pub use services::{Encoded, InlineMethod, InlineRequest, Services};
pub(crate) use sources::{Arrival, Counted, Sources};

/// Returns the endless stream of a listener's accepted connections.
pub(crate) fn accept(
    listener: TcpListener,
    sources: Sources,
) -> impl Stream<Item = io::Result<Counted>> + Send + 'static {
    stream::unfold((listener, sources), |(listener, sources)| async move {
        let arrival = sources.next(&listener).await;
        Some((Ok(arrival.stream), (listener, sources)))
    })
}

/// Serves each connection with `one` until `stopped` or the end of the stream, then waits for open connections to end.
fn serve<C, I, F>(
    name: &'static str,
    connections: C,
    limits: Limits,
    mut stopped: watch::Receiver<bool>,
    one: impl Fn(I, Slot, watch::Receiver<bool>) -> F + Send + 'static,
) -> JoinHandle<()>
where
    C: Stream<Item = io::Result<I>> + Send + 'static,
    I: Send + 'static,
    F: Future<Output = ()> + Send + 'static,
{
    tokio::spawn(async move {
        let table = ConnectionTable::new(name, limits.connections);
        let limits = Arc::new(limits);
        let (alive, mut all_ended) = mpsc::channel::<Infallible>(1);
        let mut connections = Box::pin(connections);
        loop {
            let connection = tokio::select! {
                connection = connections.next() => connection,
                () = until_stopped(&mut stopped) => break,
            };
            let Some(connection) = connection else { break };
            // Skip connections that failed before they were served.
            let Ok(connection) = connection else { continue };
            let Some(slot) = table.admit(Account::open(Arc::clone(&limits))) else { continue };
            let served = one(connection, slot, stopped.clone());
            let alive = alive.clone();
            tokio::spawn(async move {
                served.await;
                drop(alive);
            });
        }
        drop((connections, alive));
        all_ended.recv().await;
    })
}

/// Returns what the calls of a connection may know about it, if it uses TLS.
fn connection_info(connection: &impl Connected) -> Option<ConnectionInfo> {
    (&connection.connect_info() as &dyn Any).downcast_ref().cloned()
}

async fn until_stopped(stopped: &mut watch::Receiver<bool>) {
    // An error means that the sender is gone, which stops the listener as well.
    let _ = stopped.wait_for(|stopped| *stopped).await;
}

/// Waits until a connection must be closed, even if calls are in flight.
async fn overdue(slot: &Slot) {
    let mut progress = Progress::begin();
    let expired = async {
        loop {
            match slot.account.check_timeouts(tokio::time::Instant::now(), &mut progress) {
                Ok(next) => tokio::time::sleep_until(next).await,
                Err(Overdue::Idle) => return "idle",
                Err(Overdue::Unread) => return "untaken",
            }
        }
    };
    let why = tokio::select! {
        why = expired => why,
        () = slot.account.close_requested() => "crowded_out",
    };
    meter::connection_closed(slot.listener(), why);
}
