//! Simulated wide-area links between the nodes of a local cluster.
//!
//! Each node listens on 127.0.0.1 and advertises [`RELAY_HOST`], where this process relays the same ports. The relay delays and
//! paces the bytes between nodes, and holds them during a partition. The nodes are unmodified and no privileges are needed.
//!
//! Deliberately absent: jitter, packet loss and TCP congestion control. Clients reach every node without delay.

use std::collections::{BTreeSet, HashMap};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, ensure};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::regions::Region;
use super::socket_owner;

pub(super) const RELAY_HOST: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);

/// How far a connection may run ahead of its link, like the queue of a router.
const QUEUE_TIME: Duration = Duration::from_millis(10);
/// The most bytes that one connection puts on a link at once. With limited bandwidth a chunk takes about 2 ms, so that small
/// messages of other connections pass between chunks.
const CHUNK_BYTES_MAX: usize = 64 * 1_024;
const CHUNK_BYTES_MIN: usize = 1_500;
const CHUNK_BYTES_PER_MBIT: usize = 250;
/// Chunks in flight in one direction of one connection.
const CHUNKS_IN_FLIGHT_MAX: usize = 4_096;
/// Keeps the kernel from buffering megabytes in front of a slow link.
const RECEIVE_BUFFER_BYTES: u32 = 128 * 1_024;
const LISTEN_BACKLOG: u32 = 128;
/// The pause after a failed `accept`, which may fail until a file descriptor is free.
pub(super) const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// The state of all links.
pub(crate) struct Network {
    /// The region of node `id` is at index `id - 1`.
    regions: Vec<Region>,
    /// The bandwidth of each direction between two nodes in different regions.
    mbit: Option<u32>,
    /// The nodes on one side of the partition. Empty if there is none.
    isolated: watch::Sender<BTreeSet<u64>>,
    /// When each link has sent all bytes that were given to it.
    busy_until: Mutex<HashMap<Link, Instant>>,
    /// The process of each node, which identifies the source of a connection.
    pids: Mutex<HashMap<u64, u32>>,
}

/// One direction between two nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Link {
    from: u64,
    to: u64,
}

impl Network {
    pub(super) fn new(regions: Vec<Region>, mbit: Option<u32>) -> Arc<Self> {
        let isolated = watch::Sender::default();
        Arc::new(Self { regions, mbit, isolated, busy_until: Mutex::default(), pids: Mutex::default() })
    }

    /// Returns the region of each node, in the order of their ids.
    pub(crate) fn regions(&self) -> &[Region] {
        &self.regions
    }

    pub(crate) fn region_of(&self, node: u64) -> Region {
        self.regions[super::node::index(node)]
    }

    /// Cuts the links between these nodes and all others, replacing any earlier partition.
    pub(crate) fn partition(&self, nodes: BTreeSet<u64>) -> anyhow::Result<()> {
        let count = self.regions.len();
        for node in &nodes {
            ensure!((1..=count as u64).contains(node), "there is no node `{node}`: give ids from 1 to {count}");
        }
        ensure!(
            nodes.len() < count,
            "these are all nodes of the cluster: name only those on one side of the partition"
        );
        self.isolated.send_replace(nodes);
        Ok(())
    }

    pub(crate) fn heal(&self) {
        self.isolated.send_replace(BTreeSet::new());
    }

    pub(super) fn register(&self, node: u64, pid: u32) {
        self.pids.lock().expect("INVARIANT: nothing panics while holding the lock").insert(node, pid);
    }

    /// Starts relaying the two ports that a node advertises.
    pub(super) fn relay(
        self: &Arc<Self>,
        node: u64,
        [client_port, peer_port]: [u16; 2],
        tasks: &mut JoinSet<()>,
    ) -> anyhow::Result<()> {
        // Clients follow leader hints to the advertised address.
        tasks.spawn(accept(listen(client_port)?, move |mut inbound| async move {
            tokio::io::copy_bidirectional(&mut inbound, &mut connect(client_port).await?).await.map(drop)
        }));
        let network = Arc::clone(self);
        tasks.spawn(accept(listen(peer_port)?, move |inbound| {
            Arc::clone(&network).relay_peer(inbound, node, peer_port)
        }));
        Ok(())
    }

    async fn relay_peer(self: Arc<Self>, mut inbound: TcpStream, to: u64, port: u16) -> std::io::Result<()> {
        let accepted = Instant::now();
        let pids = self.pids.lock().expect("INVARIANT: nothing panics while holding the lock").clone();
        let source_port = inbound.peer_addr()?.port();
        let owner = tokio::task::spawn_blocking(move || socket_owner::find(&pids, source_port, port)).await?;
        // Either the node has already closed the connection, or another program opened it.
        let Some(from) = owner? else { return Ok(()) };
        let forward = Link { from, to };
        let backward = Link { from: to, to: from };
        // The TCP handshake takes one round trip.
        wait_until(accepted + 2 * self.delay(forward)).await;
        let mut outbound = connect(port).await?;
        let (inbound_reader, inbound_writer) = inbound.split();
        let (outbound_reader, outbound_writer) = outbound.split();
        tokio::select! {
            ended = self.carry(forward, inbound_reader, outbound_writer) => ended,
            ended = self.carry(backward, outbound_reader, inbound_writer) => ended,
        }
    }

    /// Copies bytes over a link until the source closes or the destination fails.
    async fn carry(
        &self,
        link: Link,
        mut source: impl AsyncRead + Unpin,
        mut destination: impl AsyncWrite + Unpin,
    ) -> std::io::Result<()> {
        let (sender, mut in_flight) = mpsc::channel::<(Instant, Vec<u8>)>(CHUNKS_IN_FLIGHT_MAX);
        let send = async move {
            let mut buffer = vec![0; self.chunk_bytes(link)];
            while let Ok(length @ 1..) = source.read(&mut buffer).await {
                let sent = self.reserve(link, length);
                if sender.send((sent + self.delay(link), buffer[..length].to_vec())).await.is_err() {
                    break;
                }
                wait_until(sent - QUEUE_TIME).await;
            }
        };
        let mut deliver = std::pin::pin!(async {
            while let Some((arrival, bytes)) = in_flight.recv().await {
                wait_until(arrival).await;
                self.wait_until_cut_is(link, false).await;
                destination.write_all(&bytes).await?;
            }
            Ok(())
        });
        tokio::select! {
            () = send => {}
            ended = &mut deliver => return ended,
        }
        // Abandoned connections must not accumulate during a long partition.
        tokio::select! {
            ended = deliver => ended,
            () = self.wait_until_cut_is(link, true) => Ok(()),
        }
    }

    /// Queues bytes on a link, and returns when the last of them will have been sent.
    fn reserve(&self, link: Link, bytes: usize) -> Instant {
        let now = Instant::now();
        let Some(mbit) = self.bandwidth(link) else { return now };
        let mut links = self.busy_until.lock().expect("INVARIANT: nothing panics while holding the lock");
        let busy_until = links.entry(link).or_insert(now);
        *busy_until = now.max(*busy_until) + Duration::from_micros(8 * bytes as u64) / mbit;
        *busy_until
    }

    async fn wait_until_cut_is(&self, link: Link, cut: bool) {
        let is_cut = |isolated: &BTreeSet<u64>| isolated.contains(&link.from) != isolated.contains(&link.to);
        let mut changes = self.isolated.subscribe();
        changes.wait_for(|isolated| is_cut(isolated) == cut).await.expect("INVARIANT: the network owns the sender");
    }

    fn delay(&self, link: Link) -> Duration {
        self.region_of(link.from).one_way_to(self.region_of(link.to))
    }

    fn bandwidth(&self, link: Link) -> Option<u32> {
        let mbit = self.mbit?;
        if self.region_of(link.from) == self.region_of(link.to) { None } else { Some(mbit) }
    }

    fn chunk_bytes(&self, link: Link) -> usize {
        let for_bandwidth = |mbit| (mbit as usize * CHUNK_BYTES_PER_MBIT).clamp(CHUNK_BYTES_MIN, CHUNK_BYTES_MAX);
        self.bandwidth(link).map_or(CHUNK_BYTES_MAX, for_bandwidth)
    }
}

fn listen(port: u16) -> anyhow::Result<TcpListener> {
    let address = SocketAddr::from((RELAY_HOST, port));
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    socket.set_recv_buffer_size(RECEIVE_BUFFER_BYTES)?;
    let listener = socket.bind(address).and_then(|()| socket.listen(LISTEN_BACKLOG));
    listener
        .with_context(|| format!("cannot listen on `{address}`: stop the other cluster, or give another --base-port"))
}

async fn connect(port: u16) -> std::io::Result<TcpStream> {
    let socket = TcpSocket::new_v4()?;
    socket.set_recv_buffer_size(RECEIVE_BUFFER_BYTES)?;
    let stream = socket.connect((Ipv4Addr::LOCALHOST, port).into()).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Serves every connection. One that fails is closed, which its ends notice as they would on a real network.
async fn accept<F>(listener: TcpListener, serve: impl Fn(TcpStream) -> F)
where
    F: Future<Output = std::io::Result<()>> + Send + 'static,
{
    let mut connections = JoinSet::new();
    loop {
        match listener.accept().await.and_then(|(stream, _)| stream.set_nodelay(true).map(|()| stream)) {
            Ok(stream) => drop(connections.spawn(serve(stream))),
            Err(error) => {
                eprintln!("the simulated network cannot accept a connection: {error}");
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
            }
        }
        while connections.try_join_next().is_some() {}
    }
}

/// Tokio's timer would round even a past deadline up to its next millisecond.
async fn wait_until(deadline: Instant) {
    if deadline > Instant::now() {
        tokio::time::sleep_until(deadline).await;
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::DuplexStream;

    use super::*;

    fn network(mbit: Option<u32>) -> Arc<Network> {
        Network::new(vec![Region::UsEast, Region::ApSoutheast, Region::UsEast], mbit)
    }

    /// Returns the two ends of a connection over a link.
    fn connection(network: &Arc<Network>, from: u64, to: u64) -> (DuplexStream, DuplexStream) {
        let ((writer, source), (destination, reader)) = (tokio::io::duplex(1 << 21), tokio::io::duplex(1 << 21));
        let network = Arc::clone(network);
        tokio::spawn(async move { network.carry(Link { from, to }, source, destination).await });
        (writer, reader)
    }

    /// Returns the milliseconds until all bytes have arrived.
    async fn transfer(network: &Arc<Network>, from: u64, to: u64, bytes: usize) -> u128 {
        let (mut writer, mut reader) = connection(network, from, to);
        let (started, sent) = (Instant::now(), (0..=250).cycle().take(bytes).collect::<Vec<u8>>());
        writer.write_all(&sent).await.unwrap();
        drop(writer);
        let mut received = Vec::new();
        reader.read_to_end(&mut received).await.unwrap();
        assert!(received == sent, "the bytes changed");
        started.elapsed().as_millis()
    }

    #[tokio::test(start_paused = true)]
    async fn only_links_between_regions_have_delay_and_limited_bandwidth() {
        assert_eq!(transfer(&network(None), 1, 2, 1_000_000).await, 108);
        assert_eq!(transfer(&network(Some(8)), 1, 2, 1_000_000).await, 1_108);
        assert_eq!(transfer(&network(Some(8)), 1, 3, 1_000_000).await, 0);
    }

    #[tokio::test(start_paused = true)]
    async fn connections_share_the_bandwidth_of_one_direction() {
        let network = network(Some(8));
        let bulk = |from, to| transfer(&network, from, to, 1_000_000);
        let (first, second, back, small) =
            tokio::join!(bulk(1, 2), bulk(1, 2), bulk(2, 1), transfer(&network, 1, 2, 100));
        assert!((2_108..2_111).contains(&first.max(second)), "{first} and {second}");
        assert_eq!(back, 1_108);
        assert!(small < 108 + 20, "{small}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_partition_holds_bytes_between_its_sides_until_it_is_healed() {
        let network = network(None);
        network.partition([1, 2].into()).unwrap();
        assert_eq!(transfer(&network, 1, 2, 1).await, 108);
        let (mut writer, mut reader) = connection(&network, 3, 1);
        writer.write_u8(7).await.unwrap();
        assert!(tokio::time::timeout(Duration::from_mins(1), reader.read_u8()).await.is_err());
        network.heal();
        assert_eq!(reader.read_u8().await.unwrap(), 7);
    }
}
