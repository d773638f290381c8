//! The receiver's side of a snapshot transfer.

use std::sync::Arc;

use openraft::alias::SnapshotOf;
use portcullis_fault::Point;
use portcullis_storage::state::{Header, Inbox, Incoming, ReceiveError, Received};
use tokio::sync::{Mutex, OwnedMutexGuard};

use super::{Form, run_blocking};
use crate::convert::{vote, wire_vote};
use crate::error::AnswerError;
use crate::leases::Leases;
use crate::log_store::loaded_id;
use crate::peer::{Response, SnapshotAnswer, SnapshotPart};
use crate::snapshot_data::{SnapshotData, meta};
use crate::state_machine::Raft;
use crate::types::Types;

/// The size to which a chunk may expand. It holds at least one row, such as the change record of a large deletion.
const CHUNK_BYTES_MAX: usize = 1_024 * 1_024 * 1_024;

/// The snapshot being received, with its sender.
type Current = Option<(u64, Header, Incoming)>;

#[derive(Clone)]
pub(crate) struct Receiver {
    inbox: Inbox,
    leases: Arc<Leases>,
    current: Arc<Mutex<Current>>,
}

enum Taken {
    Until(Option<Vec<u8>>),
    All(Received),
}

impl Receiver {
    pub(crate) fn new(inbox: Inbox, leases: Arc<Leases>) -> Self {
        Self { inbox, leases, current: Arc::default() }
    }

    /// Accepts a snapshot part and replies with the position to continue from.
    pub(crate) async fn take(&self, raft: &Raft, part: SnapshotPart, form: Form) -> Result<Response, AnswerError> {
        self.leases.helps();
        // The lock is fair, so parts are handled in the order of their arrival.
        let current = Arc::clone(&self.current).lock_owned().await;
        // The task runs to completion even if the sender stops waiting, so that the target database is never open twice.
        let taken = tokio::spawn(self.clone().take_locked(current, raft.clone(), part, form));
        taken.await.map_err(|_| AnswerError::Stopped)?.map(Response::Snapshot)
    }

    async fn take_locked(
        self,
        mut current: OwnedMutexGuard<Current>,
        raft: Raft,
        part: SnapshotPart,
        form: Form,
    ) -> Result<SnapshotAnswer, AnswerError> {
        let Self { inbox, leases, .. } = self;
        let leader = vote(part.vote);
        let state = raft.with_raft_state(|state| (*state.vote_ref(), state.snapshot_meta.last_log_id));
        let (own, latest) = state.await.map_err(|_| AnswerError::Stopped)?;
        // The answer to the last part is lost if the connection breaks during a long installation.
        let is_installed = leader == own && latest.is_some() && latest == part.header.applied().map(loaded_id);
        if leader < own || is_installed {
            return Ok(SnapshotAnswer::Done { vote: wire_vote(&own) });
        }
        let written = run_blocking(move || (write(&inbox, &mut current, part, form), current));
        let (taken, _current) = written.await.map_err(|_| AnswerError::Stopped)?;
        let received = match taken? {
            Taken::Until(after) => return Ok(SnapshotAnswer::Continue { after }),
            Taken::All(received) => received,
        };
        // Everything in a snapshot is visible. Record that first, because the installation waits for the apply in progress.
        leases.proved_visible(received.header().applied().map_or(0, |id| id.index));
        leases.points.wait(Point::SnapshotInstallBefore).await;
        let snapshot = SnapshotOf::<Types, SnapshotData> {
            meta: meta(received.header())?,
            snapshot: SnapshotData::Received(received),
        };
        let installed = raft.install_full_snapshot(leader, snapshot).await.map_err(|_| AnswerError::Stopped)?;
        Ok(SnapshotAnswer::Done { vote: wire_vote(&installed.vote) })
    }
}

/// Writes the rows of a part. Blocks on disk I/O.
fn write(inbox: &Inbox, current: &mut Current, part: SnapshotPart, form: Form) -> Result<Taken, ReceiveError> {
    let sender = part.vote.node;
    let mut incoming = match current.take().filter(|(from, header, _)| *from == sender && *header == part.header) {
        Some((_, _, incoming)) => incoming,
        None => inbox.receive(sender, &part.header)?,
    };
    // The chunks that follow a lost one are skipped, and the answer tells the sender where to resume.
    if let Some(mut chunk) = part.piece.filter(|chunk| chunk.after.as_deref() == incoming.after()) {
        if form == Form::Compressed {
            chunk.rows = decompress(&chunk.rows).ok_or(ReceiveError::Damaged)?;
        }
        incoming.take(&chunk)?;
        if chunk.last {
            return incoming.finish().map(Taken::All);
        }
    }
    let after = incoming.after().map(<[u8]>::to_vec);
    *current = Some((sender, part.header, incoming));
    Ok(Taken::Until(after))
}

fn decompress(frame: &[u8]) -> Option<Vec<u8>> {
    let size = zstd_safe::get_frame_content_size(frame).ok()??;
    let mut rows = vec![0; usize::try_from(size).ok().filter(|size| *size <= CHUNK_BYTES_MAX)?];
    zstd_safe::decompress(rows.as_mut_slice(), frame).ok()?;
    Some(rows)
}

impl From<ReceiveError> for AnswerError {
    fn from(error: ReceiveError) -> Self {
        tracing::warn!(%error, "a snapshot part was rejected");
        Self::Snapshot(error.to_string())
    }
}
