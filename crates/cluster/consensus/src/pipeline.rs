//! Pipelined appends to one follower: a request is sent without waiting for the replies to earlier ones.
//!
//! Requests have no deadline. The transport fails them when the link stops making progress, so an entry of any size gets through.
//!
//! Replies are never proof of leadership at a point in time; see [`crate::confirm`] for what is.

use std::sync::Arc;

use futures::future::{self, BoxFuture};
use futures::stream::{self, BoxStream, Fuse, FuturesOrdered};
use futures::{FutureExt, Stream, StreamExt};
use openraft::errors::RPCError;
use openraft::raft::{AppendEntriesRequest, AppendResult};
use openraft::{EntryPayload, RPCTypes};
use portcullis_fault::Point;
use portcullis_storage::codec;

use crate::convert;
use crate::link::Link;
use crate::log_store::{LogStore, READ_BYTES_MAX};
use crate::peer::{Append, AppendAnswer, Request, Response};
use crate::types::{LogId, Types, Vote};

/// Bounds on the requests in flight. Between them, one is allowed for each millisecond of the round trip: enough that a write need
/// not wait on a long link, and few enough on a short one that concurrent writes share a request. After a
/// full request there is nothing to gain by waiting, so the upper bound applies.
const DEPTH_MIN: usize = 4;
const DEPTH_MAX: usize = 512;
/// Bounds the memory of the requests in flight. The transport decides how much of it is on the wire.
const IN_FLIGHT_BYTES_MAX: usize = 32 * 1_024 * 1_024;
/// How far before the end of its own log a new leader looks for the end of a follower's.
const PROBE_DISTANCES: [u64; 10] = [1, 2, 4, 16, 64, 256, 1_024, 4_096, 16_384, 65_536];
/// openraft resends a log that is shorter than this instead of searching it.
const SEARCHED_ENTRIES_MIN: u64 = 16;

type AppendRequest = AppendEntriesRequest<Types>;
type Reply = Result<AppendResult<Types>, RPCError<Types>>;

/// A follower's replies, in the order of the requests.
pub(crate) type Replies = BoxStream<'static, Reply>;

struct Pipeline {
    link: Arc<Link>,
    requests: Fuse<BoxStream<'static, Result<AppendRequest, RPCError<Types>>>>,
    /// Each reply comes with the size of its request.
    in_flight: FuturesOrdered<BoxFuture<'static, (usize, Reply)>>,
    in_flight_bytes: usize,
    depth: usize,
    /// The last entry sent, if the follower can infer its commit from a `Visible` message.
    inferable: Option<LogId>,
}

/// Sends the requests. The replies end with the requests, or after the first that is not a success.
pub(crate) fn send(
    link: Arc<Link>,
    log: LogStore,
    requests: impl Stream<Item = AppendRequest> + Send + 'static,
) -> Replies {
    let located = Arc::clone(&link);
    let requests = requests.then(move |request| {
        let link = Arc::clone(&located);
        let log = log.clone();
        async move {
            locate(&link, &log, request.vote).await?;
            link.leases.points.wait(Point::TransportAppendBeforeSend).await;
            Ok(request)
        }
    });
    let requests = requests.boxed().fuse();
    let pipeline = Pipeline {
        link,
        requests,
        in_flight: FuturesOrdered::new(),
        in_flight_bytes: 0,
        depth: DEPTH_MIN,
        inferable: None,
    };
    let replies = stream::unfold(Some(pipeline), async |pipeline| {
        let mut pipeline = pipeline?;
        let reply = pipeline.next_reply().await?;
        let rest = matches!(reply, Ok(Ok(_))).then_some(pipeline);
        Some((reply, rest))
    });
    replies.boxed()
}

impl Pipeline {
    async fn next_reply(&mut self) -> Option<Reply> {
        loop {
            let has_room = self.in_flight.len() < self.depth && self.in_flight_bytes < IN_FLIGHT_BYTES_MAX;
            tokio::select! {
                biased;
                Some((bytes, reply)) = self.in_flight.next() => {
                    self.in_flight_bytes -= bytes;
                    return Some(reply);
                }
                Some(request) = self.requests.next(), if has_room => {
                    // It gets no reply, so it cannot count as an acknowledgement. openraft matches replies to requests by log ID.
                    if request.as_ref().is_ok_and(|request| self.is_redundant(request)) {
                        continue;
                    }
                    let (bytes, reply) = request.map_or_else(|error| (0, ready(Err(error))), |request| self.start(&request));
                    self.in_flight_bytes += bytes;
                    self.in_flight.push_back(reply.map(move |reply| (bytes, reply)).boxed());
                }
                else => return None,
            }
        }
    }

    /// Whether a request only carries a commit that the follower will infer. A probe, which needs a reply, never follows entries.
    fn is_redundant(&self, request: &AppendRequest) -> bool {
        request.entries.is_empty()
            && self.inferable.is_some_and(|last| request.prev_log_id == Some(last))
            && self.link.leases.declares_to(self.link.to)
    }

    /// Sends a request. Returns its size and its reply.
    fn start(&mut self, request: &AppendRequest) -> (usize, BoxFuture<'static, Reply>) {
        let link = Arc::clone(&self.link);
        let term = request.vote.leader_id.term;
        let previous = request.prev_log_id;
        let last = convert::last_id(request);
        let (acknowledged, round_trip) = link.follower(term, |follower| (follower.acknowledged, follower.round_trip()));
        let round_trip_ms = round_trip.map_or(0, |time| usize::try_from(time.as_millis()).unwrap_or(DEPTH_MAX));
        self.depth = round_trip_ms.clamp(DEPTH_MIN, DEPTH_MAX);
        if let Some(first) = request.entries.first() {
            let is_purged = Some(first.log_id.index) <= link.follower(term, |follower| follower.purged);
            if is_purged || first.log_id.index != previous.map_or(0, |id| id.index + 1) {
                return (0, ready(Err(link.unusable("was about to be sent entries that have been purged"))));
            }
            // By the log matching property the follower has these entries. That answers most of openraft's binary search.
            if last.map(|id| id.index) <= acknowledged {
                return (0, ready(Ok(Ok(last))));
            }
        }
        let last_command = request.entries.last().filter(|entry| matches!(entry.payload, EntryPayload::Normal(_)));
        self.inferable = last_command.map(|entry| entry.log_id);
        let is_first = self.in_flight.is_empty();
        let message = codec::encode(&Request::Append(convert::wire_append(request)));
        let bytes = message.len();
        let sent = append(&link, message);
        if bytes > READ_BYTES_MAX / 2 {
            self.depth = DEPTH_MAX;
        }
        let reply = async move {
            match sent.await? {
                AppendAnswer::Conflict if previous.map(|id| id.index) <= acknowledged => {
                    link.follower(term, |follower| follower.is_reverted = true);
                    Err(link.reverted())
                }
                // The previous request succeeded, or this reply would not be read. openraft would treat the conflict as
                // a reverted log.
                AppendAnswer::Conflict if !is_first => Err(link.unusable("received entries out of order")),
                AppendAnswer::Success => {
                    link.follower(term, |follower| {
                        follower.acknowledged = follower.acknowledged.max(last.map(|id| id.index));
                    });
                    Ok(Ok(last))
                }
                refused @ (AppendAnswer::Conflict | AppendAnswer::HigherVote(_) | AppendAnswer::Partial(_)) => {
                    convert::append_result(&refused, previous, last).ok_or_else(|| link.unexpected_reply())
                }
            }
        };
        (bytes, reply.boxed())
    }
}

/// Finds, once in a term and in one round trip, a recent entry that the follower has.
///
/// If the follower lacks the last entry, openraft's binary search takes a round trip for each step, during which a new leader
/// commits nothing and the follower cannot use a lease.
async fn locate(link: &Arc<Link>, log: &LogStore, vote: Vote) -> Result<(), RPCError<Types>> {
    let term = vote.leader_id.term;
    let vote = convert::wire_vote(&vote);
    if link.follower(term, |follower| follower.is_located) {
        return Ok(());
    }
    let last = log.last_index().filter(|last| *last >= SEARCHED_ENTRIES_MIN);
    let indexes = PROBE_DISTANCES.iter().filter_map(|distance| last?.checked_sub(*distance));
    let positions =
        log.positions(vote, indexes).map_err(|error| link.unusable(&format!("cannot be probed: {error}")))?;
    let probe = |position| {
        let probe = Append { vote, previous: Some(position), entries: Vec::new(), committed: None };
        (position, append(link, codec::encode(&Request::Append(probe))))
    };
    let probes: Vec<_> = positions.into_iter().map(probe).collect();
    let mut found = None;
    for (position, reply) in probes {
        if matches!(reply.await?, AppendAnswer::Success) {
            found = Some(position.index);
            break;
        }
    }
    link.follower(term, |follower| {
        follower.acknowledged = follower.acknowledged.max(found);
        follower.is_located = true;
    });
    Ok(())
}

/// Queues an encoded append at once, so that requests reach the follower in the order of the calls.
fn append(
    link: &Arc<Link>,
    message: Vec<u8>,
) -> impl Future<Output = Result<AppendAnswer, RPCError<Types>>> + Send + use<> {
    let sent = link.enqueue(message);
    let link = Arc::clone(link);
    async move {
        if let Response::Append(answer) = sent.await.map_err(|error| link.failed(RPCTypes::AppendEntries, &error))? {
            Ok(answer)
        } else {
            Err(link.unexpected_reply())
        }
    }
}

fn ready(reply: Reply) -> BoxFuture<'static, Reply> {
    future::ready(reply).boxed()
}
