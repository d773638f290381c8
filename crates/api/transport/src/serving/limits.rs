//! Resource limits for connections. Each is defined here once, with its rationale; `docs/reference/limits.md` repeats them.

use std::time::Duration;

use hyper::server::conn::http1;
use nix::sys::resource::{Resource, getrlimit};
use portcullis_call::Readiness;
use portcullis_model::limit;

use crate::DEADLINE_MAX;

const KIB: u32 = 1_024;
const MIB: usize = 1_024 * 1_024;

/// Size of the gRPC message prefix: the compression flag and the length.
pub(super) const PREFIX_BYTES: usize = 5;

/// Messages between nodes may be larger than those of clients: a batch of entries is one message.
pub(crate) const PEER_MESSAGE_BYTES_MAX: usize = 64 * limit::MESSAGE_BYTES_MAX;

/// Maximum number of client connections, if the open-file limit allows it.
const CLIENTS_MAX: usize = 10_000;
/// Clients may use one in this many file descriptors. The rest are for peers, databases and handshakes.
const CLIENTS_SHARE: usize = 2;
/// Maximum number of peer connections. Each peer has up to four, and reconnects when one fails.
const PEERS_MAX: usize = 1_024;
/// Maximum number of HTTP connections, if the open-file limit allows it. Each carries one call at a time.
const HTTP_MAX: usize = 4_096;
/// HTTP clients may use one in this many file descriptors.
const HTTP_SHARE: usize = 4;

/// Maximum header size of one call, in bytes: enough for a signed token. Larger headers are rejected before they are
/// buffered.
const HEADERS_BYTES_MAX: u32 = 16 * KIB;
/// Size of the HPACK header table, in bytes. This is the HTTP/2 default.
const HEADER_TABLE_BYTES: u32 = 4 * KIB;
/// Maximum frame size, in bytes. This is the HTTP/2 minimum; larger frames would let one call block the others.
const FRAME_BYTES_MAX: u32 = 16 * KIB;
/// Maximum number of streams that may be reset because the client violated HTTP/2. Correct clients cause none.
const ERRORS_MAX: usize = 100;

/// Maximum number of headers in an HTTP/1 request, and their total size in bytes.
const HTTP_HEADERS_MAX: usize = 64;
const HTTP_HEAD_BYTES_MAX: usize = 16 * 1_024;
/// Timeout for receiving the next HTTP/1 request, including its headers.
const HTTP_HEAD_TIMEOUT: Duration = Duration::from_secs(30);

/// The resource limits of one listener's connections.
#[derive(Clone, Debug)]
pub(crate) struct Limits {
    pub(crate) connections: usize,
    /// Maximum number of open connections per IPv4 address or IPv6 network.
    pub(crate) of_source: usize,
    /// Maximum number of in-flight calls per connection.
    pub(crate) calls: u32,
    /// Flow-control windows in bytes: per call and per connection.
    pub(crate) windows: (u32, u32),
    /// Bytes of a response that may be buffered beyond the caller's flow-control window.
    pub(crate) send_buffer_bytes: usize,
    pub(crate) message_bytes: usize,
    /// Maximum total size of in-flight request messages per connection, in bytes.
    pub(crate) request_bytes: usize,
    /// Maximum unread response bytes per connection.
    pub(crate) unread_bytes: usize,
    /// Timeout for receiving one message, from its first byte to its last.
    pub(crate) message_within: Duration,
    /// Maximum time until a response starts, regardless of the caller's deadline.
    pub(crate) answer_within: Option<Duration>,
    /// How long a connection may be open before its first call.
    pub(crate) first_call_within: Duration,
    /// Idle timeout after the first call.
    pub(crate) idle: Duration,
    /// How long the remote end may leave pending responses unread. Only watches outlast this, and they have a shorter
    /// timeout of their own.
    pub(crate) unread_timeout: Duration,
    /// Keepalive ping interval and ping timeout.
    pub(crate) silent: (Duration, Duration),
    /// Limits the life of a connection while the node is unready.
    pub(crate) readiness: Readiness,
}

impl Limits {
    /// Returns the limits for clients, which may be untrusted.
    pub(crate) fn of_clients() -> Self {
        Self {
            connections: clients_max(files()),
            of_source: limit::SOURCE_CONNECTIONS.get(),
            calls: 1_000,
            // One call cannot exhaust the connection's window.
            windows: (256 * KIB, 1_024 * KIB),
            send_buffer_bytes: 256 * 1_024,
            message_bytes: limit::MESSAGE_BYTES_MAX,
            request_bytes: 64 * MIB,
            unread_bytes: 64 * MIB,
            message_within: Duration::from_secs(30),
            // The maximum deadline, plus time for the node to report the timeout itself.
            answer_within: Some(DEADLINE_MAX + Duration::from_secs(1)),
            first_call_within: Duration::from_mins(1),
            idle: Duration::from_hours(1),
            unread_timeout: DEADLINE_MAX,
            silent: (Duration::from_secs(20), Duration::from_secs(10)),
            readiness: Readiness::default(),
        }
    }

    /// Returns the limits for peers, which send more data over longer distances and enforce their own timeouts.
    pub(crate) fn of_peers() -> Self {
        Self {
            connections: PEERS_MAX,
            // A whole cluster may run on one machine.
            of_source: usize::MAX,
            // One connection carries the forwarded calls of many clients.
            calls: 100_000,
            // Senders pace themselves, up to 16 MiB in flight. Credit is returned when half of a window is used.
            windows: (32 * 1_024 * KIB, 32 * 1_024 * KIB),
            send_buffer_bytes: MIB,
            message_bytes: PEER_MESSAGE_BYTES_MAX,
            request_bytes: 4 * PEER_MESSAGE_BYTES_MAX,
            unread_bytes: 4 * PEER_MESSAGE_BYTES_MAX,
            message_within: DEADLINE_MAX,
            // One-way messages use a single call that lasts as long as its connection.
            answer_within: None,
            silent: (Duration::from_secs(10), Duration::from_secs(10)),
            ..Self::of_clients()
        }
    }

    pub(crate) fn of_http() -> Self {
        let connections = HTTP_MAX.min(files() / HTTP_SHARE);
        Self {
            connections,
            // One busy client leaves room for probes and other clients.
            of_source: connections / 2,
            first_call_within: HTTP_HEAD_TIMEOUT,
            idle: HTTP_HEAD_TIMEOUT,
            unread_timeout: Duration::from_secs(30),
            ..Self::of_clients()
        }
    }

    pub(crate) fn http2(&self) -> h2::server::Builder {
        let mut builder = h2::server::Builder::new();
        builder
            .max_concurrent_streams(self.calls)
            // Streams reset before the node accepted them. A client whose calls all time out at once resets every
            // stream that it may have open; one that keeps resetting (rapid reset) is disconnected.
            .max_pending_accept_reset_streams(self.calls as usize)
            .max_local_error_reset_streams(Some(ERRORS_MAX))
            .max_header_list_size(HEADERS_BYTES_MAX)
            .header_table_size(HEADER_TABLE_BYTES)
            .max_frame_size(FRAME_BYTES_MAX)
            .initial_window_size(self.windows.0)
            .initial_connection_window_size(self.windows.1)
            .max_send_buffer_size(self.send_buffer_bytes);
        builder
    }

    pub(crate) fn http1() -> http1::Builder {
        let mut builder = http1::Builder::new();
        builder
            // A connection counts as idle until the headers are complete, so it needs no timer for each request.
            .header_read_timeout(None)
            .max_headers(HTTP_HEADERS_MAX)
            .max_buf_size(HTTP_HEAD_BYTES_MAX);
        builder
    }
}

/// Returns the process's open-file limit.
fn files() -> usize {
    // Treat an unknown limit as unlimited.
    getrlimit(Resource::RLIMIT_NOFILE).map_or(usize::MAX, |(soft, _)| usize::try_from(soft).unwrap_or(usize::MAX))
}

fn clients_max(files: usize) -> usize {
    CLIENTS_MAX.min(files / CLIENTS_SHARE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_leave_files_for_the_node() {
        assert_eq!([1_024, 20_000, 1_048_576].map(clients_max), [512, 10_000, 10_000]);
    }
}
