//! Sends snapshots to nodes that lag too far, and receives them.
//!
//! The leader asks for the receiver's progress and sends chunks from there, one at a time. After any interruption, the
//! next attempt asks again and resumes. The receiver installs the snapshot once it has verified all of it.

use std::io;
use std::sync::Arc;

use openraft::alias::SnapshotOf;
use openraft::errors::{NetworkError, ReplicationClosed, StreamingError};
use openraft::raft::SnapshotResponse;
use portcullis_fault::Point;
use portcullis_storage::codec;
use portcullis_storage::state::{Chunk, Header, Inbox, Incoming, ReceiveError, Received, Snapshot};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::Mutex;
use tokio::task::JoinError;

use crate::convert::{vote, wire_vote};
use crate::error::AnswerError;
use crate::leases::Leases;
use crate::link::Link;
use crate::peer::{Request, Response, SnapshotAnswer, SnapshotPart, WireVote};
use crate::snapshot_data::{SnapshotData, meta};
use crate::state_machine::Raft;
use crate::transport::TransportError;
use crate::types::{Types, Vote};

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
    tokio::select! {
        closed = cancelled => Err(closed.into()),
        sent = send_chunks(link, wire_vote(&leader), snapshot) => sent,
    }
}

#[expect(clippy::wildcard_enum_match_arm, reason = "any other reply is an error")]
async fn send_chunks(
    link: &Link,
    leader: WireVote,
    snapshot: Snapshot,
) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
    let mut chunk = None;
    loop {
        link.leases.points.wait(Point::SnapshotSendBeforeChunk).await;
        let part = SnapshotPart { vote: leader, header: snapshot.header().clone(), piece: chunk.take() };
        let carries_rows = part.piece.is_some();
        link.leases.points.wait(Point::TransportSnapshotBeforeSend).await;
        let answer = link.enqueue(codec::encode(&Request::Snapshot(Box::new(part)))).await;
        let after = match answer.map_err(|error| interrupted(&error))? {
            Response::Snapshot(SnapshotAnswer::Done { vote: theirs }) => {
                link.leases.points.wait(Point::SnapshotSendDone).await;
                return Ok(SnapshotResponse::new(vote(theirs)));
            }
            Response::Snapshot(SnapshotAnswer::Continue { after }) => after,
            _ => return Err(interrupted(&io::Error::other("unexpected reply type from the peer"))),
        };
        link.follower(leader.term, |follower| follower.snapshot_pieces += u64::from(carries_rows));
        chunk = Some(read_chunk(snapshot.clone(), after).await.map_err(|error| interrupted(&error))?);
    }
}

async fn read_chunk(snapshot: Snapshot, after: Option<Vec<u8>>) -> io::Result<Chunk> {
    let read = run_blocking(move || snapshot.chunk(after)).await;
    read.map_err(io::Error::other)?.map_err(io::Error::other)
}

/// Runs blocking disk work without delaying heartbeats. A single-threaded runtime runs it inline, because a simulation
/// is deterministic only if no other thread is involved.
pub(crate) async fn run_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, JoinError> {
    if let RuntimeFlavor::CurrentThread = Handle::current().runtime_flavor() {
        Ok(work())
    } else {
        tokio::task::spawn_blocking(work).await
    }
}

fn interrupted(error: &(impl std::error::Error + 'static)) -> StreamingError<Types> {
    StreamingError::Network(NetworkError::new(error))
}

pub(crate) struct Receiver {
    inbox: Inbox,
    leases: Arc<Leases>,
    /// The snapshot being received, with its sender.
    current: Mutex<Option<(u64, Header, Incoming)>>,
}

impl Receiver {
    pub(crate) fn new(inbox: Inbox, leases: Arc<Leases>) -> Arc<Self> {
        Arc::new(Self { inbox, leases, current: Mutex::new(None) })
    }

    /// Accepts a snapshot part and replies with the position to continue from. Runs to completion even if the sender
    /// stops waiting, so that the target database is never open twice.
    pub(crate) async fn take(self: &Arc<Self>, raft: &Raft, part: SnapshotPart) -> Result<SnapshotAnswer, AnswerError> {
        let receiver = Arc::clone(self);
        let raft = raft.clone();
        let taken = tokio::spawn(async move { receiver.take_to_the_end(&raft, part).await });
        taken.await.map_err(|_| AnswerError::Stopped)?
    }

    async fn take_to_the_end(&self, raft: &Raft, part: SnapshotPart) -> Result<SnapshotAnswer, AnswerError> {
        let own = raft.with_raft_state(|state| *state.vote_ref()).await.map_err(|_| AnswerError::Stopped)?;
        if vote(part.vote) < own {
            return Ok(SnapshotAnswer::Done { vote: wire_vote(&own) });
        }
        let mut current = self.current.lock().await;
        let sender = part.vote.node;
        let same = current.take().filter(|(from, header, _)| *from == sender && *header == part.header);
        let incoming = match same {
            Some((_, _, incoming)) => incoming,
            None => self.inbox.receive(sender, &part.header)?,
        };
        let Some(chunk) = part.piece else {
            let after = incoming.after().map(<[u8]>::to_vec);
            *current = Some((sender, part.header, incoming));
            return Ok(SnapshotAnswer::Continue { after });
        };
        let taken = run_blocking(move || take_chunk(incoming, &chunk)).await;
        match taken.map_err(|_| AnswerError::Stopped)?? {
            Taken::More(incoming) => {
                let after = incoming.after().map(<[u8]>::to_vec);
                *current = Some((sender, part.header, incoming));
                Ok(SnapshotAnswer::Continue { after })
            }
            Taken::All(received) => {
                // Everything in a snapshot is visible. Record that first, because the installation waits for the apply
                // in progress.
                self.leases.proved_visible(received.header().applied().map_or(0, |id| id.index));
                self.leases.points.wait(Point::SnapshotInstallBefore).await;
                let snapshot = SnapshotOf::<Types, SnapshotData> {
                    meta: meta(received.header())?,
                    snapshot: SnapshotData::Received(received),
                };
                let installed = raft.install_full_snapshot(vote(part.vote), snapshot).await;
                let installed = installed.map_err(|_| AnswerError::Stopped)?;
                Ok(SnapshotAnswer::Done { vote: wire_vote(&installed.vote) })
            }
        }
    }
}

enum Taken {
    More(Incoming),
    All(Received),
}

fn take_chunk(mut incoming: Incoming, chunk: &Chunk) -> Result<Taken, ReceiveError> {
    incoming.take(chunk)?;
    if chunk.last { incoming.finish().map(Taken::All) } else { Ok(Taken::More(incoming)) }
}

impl From<ReceiveError> for AnswerError {
    fn from(error: ReceiveError) -> Self {
        tracing::warn!(%error, "a snapshot part was rejected");
        Self::Snapshot(error.to_string())
    }
}

impl From<TransportError> for StreamingError<Types> {
    fn from(error: TransportError) -> Self {
        interrupted(&error)
    }
}
