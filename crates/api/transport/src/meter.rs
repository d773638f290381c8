//! The metrics of connections and of traffic between nodes.

use std::sync::LazyLock;

use metrics::{Counter, counter, gauge};
use portcullis_node::ROOT_GROUP;

static MESSAGES: LazyLock<Messages> = LazyLock::new(|| {
    let messages = |kind| counter!("portcullis_peer_messages_total", "group" => group(), "kind" => kind);
    Messages { calls: messages("call"), notes: messages("note") }
});

/// Counters of messages sent to peers.
struct Messages {
    calls: Counter,
    notes: Counter,
}

fn group() -> String {
    ROOT_GROUP.to_string()
}

/// Counts a failed TLS handshake.
pub(crate) fn handshake(listener: &'static str, what: &'static str) {
    counter!("portcullis_handshakes_failed_total", "listener" => listener, "why" => what).increment(1);
}

pub(crate) fn connections(listener: &'static str, count: usize) {
    #[expect(clippy::cast_precision_loss, reason = "a gauge is a float, and exact up to 2^53")]
    gauge!("portcullis_connections", "listener" => listener).set(count as f64);
}

/// Counts a connection that this node closed while the remote end was still connected.
pub(crate) fn connection_closed(listener: &'static str, why: &'static str) {
    counter!("portcullis_connections_closed_total", "listener" => listener, "why" => why).increment(1);
}

/// Counts a request to a peer.
pub(crate) fn called() {
    MESSAGES.calls.increment(1);
}

/// Counts a one-way message to a peer.
pub(crate) fn noted() {
    MESSAGES.notes.increment(1);
}
