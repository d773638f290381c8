//! The leader's side of a snapshot transfer.

use std::io;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::FuturesOrdered;
use futures::{FutureExt, StreamExt};
use openraft::alias::SnapshotOf;
use openraft::errors::{NetworkError, ReplicationClosed, StreamingError};
use openraft::raft::SnapshotResponse;
use portcullis_fault::Point;
use portcullis_storage::codec;
use portcullis_storage::state::{Chunk, Snapshot};
use tokio::time::Instant;

use super::run_blocking;
use crate::convert::{vote, wire_vote};
use crate::link::Link;
use crate::peer::{Request, Response, SnapshotAnswer, SnapshotPart, WireVote};
use crate::retention::SILENCE_MAX;
use crate::snapshot_data::SnapshotData;
use crate::types::{Types, Vote};
use crate::window::{TargetDelay, Window};

/// How long after its last progress an interrupted transfer is resumed. openraft would start over with its latest snapshot.
const RESUME_FOR: Duration = Duration::from_secs(30);
const RESUME_PAUSE: Duration = Duration::from_millis(100);
/// Higher levels would make the leader's CPU the limit.
const ZSTD_LEVEL: i32 = 1;

/// Sends a snapshot to the peer, and returns the peer's vote.
pub(crate) async fn send(
    link: &Link,
    leader: Vote,
    snapshot: SnapshotOf<Types, SnapshotData>,
    cancelled: impl Future<Output = ReplicationClosed>,
) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
    let SnapshotData::Built(snapshot) = snapshot.snapshot else {
        unreachable!("INVARIANT: the state machine hands out snapshots that this node made")
    };
    let transfer = Transfer { link, leader: wire_vote(&leader), snapshot, furthest: None, resume_until: None };
    let sent = tokio::select! {
        closed = cancelled => return Err(closed.into()),
        sent = transfer.run() => sent,
    };
    let theirs = sent.map_err(|error| StreamingError::Network(NetworkError::new(&error)))?;
    link.leases.points.wait(Point::SnapshotSendDone).await;
    Ok(SnapshotResponse::new(vote(theirs)))
}

struct Transfer<'a> {
    link: &'a Link,
    leader: WireVote,
    snapshot: Snapshot,
    /// The last key that the transfer has ever reached. Rows that are sent again are no progress.
    furthest: Option<Vec<u8>>,
    resume_until: Option<Instant>,
}

impl Transfer<'_> {
    async fn run(mut self) -> io::Result<WireVote> {
        loop {
            match self.resume().await {
                Err(_) if Some(Instant::now()) < self.resume_until && !self.is_outdated() => {
                    tokio::time::sleep(RESUME_PAUSE).await;
                }
                ended => return ended,
            }
        }
    }

    async fn resume(&mut self) -> io::Result<WireVote> {
        let after = match self.enqueue(None).await? {
            SnapshotAnswer::Done { vote } => return Ok(vote),
            SnapshotAnswer::Continue { after } => after,
        };
        self.note_answer(0);
        tracing::info!(to = self.link.to, resumed = after.is_some(), "sending a snapshot");
        let vote = self.send_chunks(after).await?;
        tracing::info!(to = self.link.to, "finished sending a snapshot");
        Ok(vote)
    }

    async fn send_chunks(&mut self, mut after: Option<Vec<u8>>) -> io::Result<WireVote> {
        // The transport would queue any amount, but the entries of other shards wait in the same queue.
        let mut window = Window::new(TargetDelay::RoundTrip);
        let mut in_flight = FuturesOrdered::new();
        let mut has_more = true;
        loop {
            if self.is_outdated() {
                return Err(io::Error::other("the log after the snapshot has been purged"));
            }
            let has_room = in_flight.is_empty() || window.has_room(Instant::now());
            tokio::select! {
                biased;
                Some((answer, sent, end)) = in_flight.next() => {
                    window.delivered(Instant::now(), sent);
                    if let Some(vote) = self.answered(answer, end)? {
                        return Ok(vote);
                    }
                }
                () = std::future::ready(()), if has_more && has_room => {
                    self.link.leases.points.wait(Point::SnapshotSendBeforeChunk).await;
                    let snapshot = self.snapshot.clone();
                    let (chunk, end) = run_blocking(move || read_chunk(&snapshot, after)).await??;
                    after = end.clone();
                    has_more = !chunk.last;
                    if chunk.last && end > self.furthest {
                        // It is answered only once the snapshot is installed.
                        self.resume_until = Some(Instant::now() + SILENCE_MAX);
                        self.furthest.clone_from(&end);
                    }
                    self.link.leases.points.wait(Point::TransportSnapshotBeforeSend).await;
                    let sent = window.send(Instant::now(), chunk.rows.len());
                    in_flight.push_back(self.enqueue(Some(chunk)).map(|answer| (answer, sent, end)));
                }
                // An outdated snapshot is released even if the peer is slow to answer.
                () = tokio::time::sleep(RESUME_PAUSE), if !in_flight.is_empty() => {}
                else => return Err(io::Error::other("the peer expects rows after the last chunk")),
            }
        }
    }

    /// Handles the answer to the chunk that ends at a key. Returns the peer's vote if the transfer is over.
    fn answered(&mut self, answer: io::Result<SnapshotAnswer>, end: Option<Vec<u8>>) -> io::Result<Option<WireVote>> {
        match answer? {
            SnapshotAnswer::Done { vote } => return Ok(Some(vote)),
            SnapshotAnswer::Continue { after } if after == end => self.note_answer(1),
            SnapshotAnswer::Continue { .. } => return Err(io::Error::other("the peer has missed a chunk")),
        }
        if end > self.furthest {
            self.furthest = end;
            self.resume_until = self.resume_until.max(Some(Instant::now() + RESUME_FOR));
        }
        Ok(None)
    }

    /// Whether the peer would need another snapshot after this one, which may also name an erased subject.
    fn is_outdated(&self) -> bool {
        self.link.follower(self.leader.term, |follower| follower.purged)
            > self.snapshot.header().applied().map(|id| id.index)
    }

    fn note_answer(&self, chunks: u64) {
        let index = self.snapshot.header().applied().map_or(0, |id| id.index);
        self.link.follower(self.leader.term, |follower| {
            follower.snapshot_pieces += chunks;
            follower.receives_snapshot(index, Instant::now());
        });
    }

    /// Queues a part at once, so that parts arrive in the order of the calls.
    fn enqueue(&self, piece: Option<Chunk>) -> BoxFuture<'static, io::Result<SnapshotAnswer>> {
        let part = Box::new(SnapshotPart { vote: self.leader, header: self.snapshot.header().clone(), piece });
        let reply = self.link.enqueue(codec::encode(&Request::CompressedSnapshot(part)));
        async move {
            let Response::Snapshot(answer) = reply.await.map_err(io::Error::other)? else {
                return Err(io::Error::other("unexpected reply type from the peer"));
            };
            Ok(answer)
        }
        .boxed()
    }
}

/// Returns the chunk after a key as it is sent, and its last key. Its checksum is that of the uncompressed rows.
fn read_chunk(snapshot: &Snapshot, after: Option<Vec<u8>>) -> io::Result<(Chunk, Option<Vec<u8>>)> {
    let (mut chunk, end) = snapshot.chunk_and_end(after).map_err(io::Error::other)?;
    let mut frame = vec![0; zstd_safe::compress_bound(chunk.rows.len())];
    let written = zstd_safe::compress(frame.as_mut_slice(), &chunk.rows, ZSTD_LEVEL);
    frame.truncate(written.map_err(|code| io::Error::other(zstd_safe::get_error_name(code)))?);
    chunk.rows = frame;
    Ok((chunk, end))
}
