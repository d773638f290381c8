//! The network between nodes: the server's own transport over turmoil's sockets, with a count of the messages sent. A
//! crashed machine neither sends nor receives.

use std::io::{self, Read as _};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{FutureExt, Stream, stream};
use portcullis_consensus::{Traffic, Transport, TransportError};
use portcullis_model::{GroupId, NodeId};
use portcullis_server::{Connection, Dial};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use turmoil::net::{TcpListener, TcpStream};

use crate::bandwidth::Bandwidth;
use crate::failpoints::FailpointHook;
use crate::host::Host;
use crate::impairment::{Impairments, InTransit};
use crate::late::LateDataFilter;
use crate::time::pass;
use crate::world::World;

/// The port of a node's peer listener.
pub(crate) const PEER_PORT: u16 = 7_001;

/// The server's transport, with a message counter.
pub(crate) struct Counted {
    pub(crate) transport: Arc<dyn Transport>,
    pub(crate) host: Arc<Host>,
}

impl Transport for Counted {
    fn call(
        &self,
        to: NodeId,
        address: &str,
        message: Vec<u8>,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Vec<u8>, TransportError>> {
        self.host.sent.fetch_add(1, Ordering::Relaxed);
        self.transport.call(to, address, message, timeout)
    }

    fn enqueue(
        &self,
        to: NodeId,
        address: &str,
        traffic: Traffic,
        message: Vec<u8>,
    ) -> BoxFuture<'static, Result<Vec<u8>, TransportError>> {
        self.host.sent.fetch_add(1, Ordering::Relaxed);
        self.transport.enqueue(to, address, traffic, message)
    }

    fn chunks_delivered(&self, to: NodeId, address: &str) -> u64 {
        self.transport.chunks_delivered(to, address)
    }

    fn for_group(&self, group: GroupId) -> Option<Arc<dyn Transport>> {
        Some(Arc::new(Self { transport: self.transport.for_group(group)?, host: Arc::clone(&self.host) }))
    }

    fn connect(&self, to: NodeId, address: &str) {
        self.transport.connect(to, address);
    }

    fn send(&self, to: NodeId, address: &str, note: Vec<u8>) {
        self.host.sent.fetch_add(1, Ordering::Relaxed);
        self.transport.send(to, address, note);
    }
}

/// Returns a dialer that resolves `host:port` within the simulation.
pub(crate) fn dial(host: &Arc<Host>, world: &Arc<World>) -> Dial {
    let (host, world) = (Arc::clone(host), Arc::clone(world));
    Arc::new(move |address: String| {
        let (from, world) = (Arc::clone(&host), Arc::clone(&world));
        async move {
            let place = address.rsplit_once(':').and_then(|(host, port)| Some((host.to_owned(), port.parse().ok()?)));
            let place: (String, u16) = place.ok_or_else(|| io::Error::other("the address is not `host:port`"))?;
            let to = world.hosts.values().find(|host| host.name() == place.0).map(|host| &host.impairments);
            let (here, there) = (turmoil::lookup(from.name()), turmoil::lookup(&*place.0));
            if !(from.impairments.carries(there, 0) && to.is_none_or(|to| to.carries(here, 0))) {
                // The handshake is lost, and the attempt times out.
                std::future::pending::<()>().await;
            }
            let stream = TcpStream::connect(place).await?;
            Ok(Box::new(Wire::new(stream, &from, None)) as Box<dyn Connection>)
        }
        .boxed()
    })
}

/// Returns the incoming connections on a port of the calling host.
pub(crate) async fn listen(
    port: u16,
    host: &Arc<Host>,
) -> io::Result<impl Stream<Item = io::Result<Wire>> + Send + use<>> {
    let listener = TcpListener::bind(("0.0.0.0", port)).await?;
    Ok(stream::unfold((listener, Arc::clone(host)), async |(listener, host)| {
        let serving = |(stream, _)| Wire::new(stream, &host, Some(LateDataFilter::new()));
        let accepted = listener.accept().await.map(serving);
        Some((accepted, (listener, host)))
    }))
}

/// A connection that works until the machine crashes.
pub(crate) struct Wire {
    stream: TcpStream,
    trap: Arc<FailpointHook>,
    /// Set at the server end.
    sieve: Option<LateDataFilter>,
    bandwidth: Arc<Bandwidth>,
    /// Lasts until the link has carried the last write.
    transmitting: Option<BoxFuture<'static, ()>>,
    impairments: Arc<Impairments>,
    in_transit: InTransit,
}

impl Wire {
    fn new(stream: TcpStream, host: &Host, sieve: Option<LateDataFilter>) -> Self {
        let (trap, bandwidth) = (Arc::clone(&host.trap), Arc::clone(&host.bandwidth));
        let (impairments, in_transit) = (Arc::clone(&host.impairments), InTransit::default());
        Self { stream, trap, sieve, bandwidth, transmitting: None, impairments, in_transit }
    }

    /// Returns the connection, or `Pending` once the machine has crashed. No waker is needed, because the waiting task
    /// is about to be dropped.
    fn alive(self: Pin<&mut Self>) -> Poll<Pin<&mut TcpStream>> {
        let wire = self.get_mut();
        if wire.trap.is_dead() { Poll::Pending } else { Poll::Ready(Pin::new(&mut wire.stream)) }
    }
}

impl AsyncRead for Wire {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        ready!(self.as_mut().alive());
        let Self { stream, sieve, impairments, in_transit, .. } = self.get_mut();
        let Some(sieve) = sieve else { return in_transit.poll_read(stream, impairments, context, bytes) };
        while sieve.sifted.is_empty() {
            let mut arrived = bytes.take(bytes.remaining());
            ready!(in_transit.poll_read(stream, impairments, context, &mut arrived))?;
            if arrived.filled().is_empty() {
                break;
            }
            sieve.arrived(arrived.filled());
        }
        let read = sieve.sifted.len().min(bytes.remaining());
        sieve.sifted.read_exact(bytes.initialize_unfilled_to(read))?;
        bytes.advance(read);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Wire {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        if let Some(transmitting) = &mut self.transmitting {
            ready!(transmitting.poll_unpin(context));
            self.transmitting = None;
        }
        let bytes = &bytes[..self.bandwidth.segment(bytes.len())];
        let written = ready!(ready!(self.as_mut().alive()).poll_write(context, bytes))?;
        self.transmitting = self.bandwidth.sent(self.stream.peer_addr()?.ip(), written).map(|time| pass(time).boxed());
        if let Some(sieve) = &mut self.sieve {
            sieve.sent(&bytes[..written]);
        }
        Poll::Ready(Ok(written))
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.alive()).poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.alive()).poll_shutdown(context)
    }
}
