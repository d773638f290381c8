//! What those who connect may take of a node. Every limit stands here once, with its reason; `docs/limits.md` repeats them.

use std::time::Duration;

use hyper::server::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use nix::sys::resource::{Resource, getrlimit};
use portcullis_model::limit;

use crate::call::DEADLINE_MAX;
use crate::transport::PEER_MESSAGE_BYTES_MAX;

const KIB: u32 = 1_024;
const MIB: usize = 1_024 * 1_024;

/// Connections of clients at a time, if the system allows for so many files.
const CLIENTS_MAX: usize = 10_000;
/// Which share of the files that the node may open clients may have. The others are for its peers, its databases and handshakes.
const CLIENTS_SHARE: usize = 2;
/// Connections of other nodes: each has up to four, and opens another when one breaks.
const PEERS_MAX: usize = 1_024;
/// Connections over HTTP: probes, and whoever collects metrics.
const HTTP_MAX: usize = 256;

/// Headers of one call, in bytes: room for a signed token. What does not fit is refused before it is kept.
const HEADERS_BYTES_MAX: u32 = 16 * KIB;
/// What the headers of earlier calls are remembered by, in bytes. The default of HTTP/2.
const HEADER_TABLE_BYTES: u32 = 4 * KIB;
/// The largest frame, in bytes. The least that HTTP/2 allows for: larger ones would let one call hold up the others.
const FRAME_BYTES_MAX: u32 = 16 * KIB;
/// How many calls a caller may break off by breaking the rules of HTTP/2. No sound one does.
const ERRORS_MAX: usize = 100;

/// Headers of one request over HTTP/1, and all of them in bytes.
const HTTP_HEADERS_MAX: usize = 64;
const HTTP_HEAD_BYTES_MAX: usize = 16 * 1_024;
/// How long the next request over HTTP/1 may take to arrive, its headers included.
const HTTP_HEAD_TIMEOUT: Duration = Duration::from_secs(30);

/// What the connections of one listener may take.
#[derive(Clone, Debug)]
pub(crate) struct Limits {
    /// Connections at a time.
    pub(crate) connections: usize,
    /// Connections at a time from one address, or one network of IPv6.
    pub(crate) of_source: usize,
    /// Calls of one connection that are under way.
    pub(crate) calls: u32,
    /// What a caller may send before the node takes it, in bytes: of one call, and of all calls of a connection.
    pub(crate) windows: (u32, u32),
    /// How much of an answer may wait behind what the caller has made room for, in bytes.
    pub(crate) send_buffer_bytes: usize,
    /// The largest message, in bytes.
    pub(crate) message_bytes: usize,
    /// Messages of calls that are under way on one connection, in bytes.
    pub(crate) asked_bytes: usize,
    /// Answers that the other end of a connection has not taken, in bytes.
    pub(crate) untaken_bytes: usize,
    /// How long a message may take to arrive, from its beginning to its end.
    pub(crate) message_within: Duration,
    /// How long a call may take until its answer begins, whatever its caller says.
    pub(crate) answer_within: Option<Duration>,
    /// How long a connection may be open before its first call.
    pub(crate) first_call_within: Duration,
    /// How long a connection may be without a call afterwards.
    pub(crate) idle: Duration,
    /// How long the other end may take nothing of what waits for it. No call lasts longer, but for watches, which have less patience.
    pub(crate) untaken_for: Duration,
    /// How long a connection may be silent before it is asked whether it lives, and how long it may take to say so.
    pub(crate) silent: (Duration, Duration),
}

impl Limits {
    /// Those of clients: strangers, perhaps.
    pub(crate) fn of_clients() -> Self {
        Self {
            connections: clients_max(files()),
            of_source: limit::SOURCE_CONNECTIONS.get(),
            calls: 1_000,
            // One call cannot use up what its connection has.
            windows: (256 * KIB, 1_024 * KIB),
            send_buffer_bytes: 256 * 1_024,
            message_bytes: limit::MESSAGE_BYTES_MAX,
            asked_bytes: 64 * MIB,
            untaken_bytes: 64 * MIB,
            message_within: Duration::from_secs(30),
            // The longest deadline that is honoured, and a little for the node to say so itself.
            answer_within: Some(DEADLINE_MAX + Duration::from_secs(1)),
            first_call_within: Duration::from_mins(1),
            idle: Duration::from_hours(1),
            untaken_for: DEADLINE_MAX,
            silent: (Duration::from_secs(20), Duration::from_secs(10)),
        }
    }

    /// Those of other nodes, which send more at a time and over long ways, and watch their calls themselves.
    pub(crate) fn of_peers() -> Self {
        Self {
            connections: PEERS_MAX,
            // All of a cluster may run on one machine.
            of_source: usize::MAX,
            // Senders pace themselves, up to 16 MiB in flight. Credit is returned when half of a window is used.
            windows: (32 * 1_024 * KIB, 32 * 1_024 * KIB),
            send_buffer_bytes: MIB,
            message_bytes: PEER_MESSAGE_BYTES_MAX,
            asked_bytes: 4 * PEER_MESSAGE_BYTES_MAX,
            untaken_bytes: 4 * PEER_MESSAGE_BYTES_MAX,
            message_within: DEADLINE_MAX,
            // Notes come in one call that lasts as long as its connection.
            answer_within: None,
            silent: (Duration::from_secs(10), Duration::from_secs(10)),
            ..Self::of_clients()
        }
    }

    /// Those of whoever watches the node over HTTP/1.
    pub(crate) fn of_http() -> Self {
        Self {
            connections: HTTP_MAX,
            // There are few, and where all are taken new ones replace those that do nothing.
            of_source: usize::MAX,
            // Requests have no bodies, and all that is asked for is here already.
            answer_within: Some(Duration::from_secs(10)),
            idle: HTTP_HEAD_TIMEOUT,
            untaken_for: Duration::from_secs(30),
            ..Self::of_clients()
        }
    }

    /// How HTTP/2 is spoken.
    pub(crate) fn http2(&self) -> http2::Builder<TokioExecutor> {
        let mut builder = http2::Builder::new(TokioExecutor::new());
        builder
            .timer(TokioTimer::new())
            .max_concurrent_streams(self.calls)
            // Calls that were given up before the node took them. A client whose calls all run out at once gives up all that it
            // may have; one that goes on and on (rapid reset) is disconnected.
            .max_pending_accept_reset_streams(self.calls as usize)
            .max_local_error_reset_streams(ERRORS_MAX)
            .max_header_list_size(HEADERS_BYTES_MAX)
            .header_table_size(HEADER_TABLE_BYTES)
            .max_frame_size(FRAME_BYTES_MAX)
            .initial_stream_window_size(self.windows.0)
            .initial_connection_window_size(self.windows.1)
            .adaptive_window(false)
            .max_send_buf_size(self.send_buffer_bytes)
            .keep_alive_interval(self.silent.0)
            .keep_alive_timeout(self.silent.1);
        builder
    }

    /// How HTTP/1 is spoken.
    pub(crate) fn http1() -> http1::Builder {
        let mut builder = http1::Builder::new();
        builder
            .timer(TokioTimer::new())
            .header_read_timeout(HTTP_HEAD_TIMEOUT)
            .max_headers(HTTP_HEADERS_MAX)
            .max_buf_size(HTTP_HEAD_BYTES_MAX);
        builder
    }
}

/// How many files the node may open.
fn files() -> usize {
    // One that the system does not tell of is none.
    getrlimit(Resource::RLIMIT_NOFILE).map_or(usize::MAX, |(soft, _)| usize::try_from(soft).unwrap_or(usize::MAX))
}

/// How many clients may be connected where the node may open so many files.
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
