//! Keeps a copy of a member's data folder from acting as that member.
//!
//! Other members call a node only at its registered peer address. A process elsewhere could still call them under the same id, win an
//! election, and never hear from its followers. So a node sends nothing until it knows that the address is its own.

use std::time::Duration;

use portcullis_consensus::Peer;
use portcullis_node::{Config, Node, Occupant};
use portcullis_server::GrpcTransport;

/// Interval at which a node probes its registered address while it gets no response.
const PROBE_EVERY: Duration = Duration::from_secs(1);
/// Number of unanswered probes after which the node reports that it is at the wrong address.
const PROBES_BEFORE_ERROR: u64 = 2;

/// Returns the registered address, for [`verify`]. Unmutes the transport of a node that has none, or no other members.
pub(super) async fn compare(node: &Node, config: &Config, transport: &GrpcTransport) -> Option<Peer> {
    let mut members = node.members().await;
    // A node without other members cannot disrupt any, so it may change its address.
    let registered = members.remove(&config.id).filter(|_| !members.is_empty());
    if registered.is_none() {
        transport.set_muted(false);
    }
    registered
}

/// Unmutes the transport once the registered address turns out to reach this process, as a host name or a forwarded port may.
/// A node that advertises that address is also unmuted if nothing answers there: some networks let no machine call itself.
/// Returns only if another process answers there as this node, with the reason to stop.
pub(super) async fn verify(
    node: &Node,
    config: &Config,
    transport: &GrpcTransport,
    registered: Option<Peer>,
) -> String {
    let Some(registered) = registered else { return std::future::pending().await };
    let (id, own, address) = (config.id, &config.peer, &registered.peer);
    let mut probes = 0;
    loop {
        probes += 1;
        match node.probe_own_address(&registered).await {
            Occupant::ThisProcess => {
                tracing::debug!(registered = address, "the registered peer address reaches this node");
                transport.set_muted(false);
                return std::future::pending().await;
            }
            Occupant::OtherProcess => {
                return format!(
                    "node {id} is already running at its registered address `{address}`, so `{}` is a copy of its data \
                     folder: to add a node, join an empty folder under a new id",
                    config.data_dir.display()
                );
            }
            Occupant::Nobody if own == address => transport.set_muted(false),
            Occupant::Nobody if probes != PROBES_BEFORE_ERROR => {}
            Occupant::Nobody => {
                tracing::error!(
                    "node {id} is registered at `{address}` but runs at `{own}`, so it takes no part in the cluster: start \
                     it at the registered address, or remove it and join an empty folder under a new id"
                );
            }
        }
        tokio::time::sleep(PROBE_EVERY).await;
    }
}
