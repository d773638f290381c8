//! The order in which an erasure visits the shards. Its cursor names the shard, so each step is routed like any other call.
//!
//! Every shard is first searched for live references, so that a refusal changes nothing. Each later pass begins with
//! the root, whose steps wait for the copies of `system`. A shard that was erased earlier could copy the name again.

use portcullis_machine::shard::{Phase, Refusal};
use portcullis_model::{GroupId, Revision};
use portcullis_node::{Directory, ROOT_GROUP};

use crate::call::CallContext;
use crate::{Error, error};

/// Begins the cursor of a cluster with shards. That of one replica begins with the version of its encoding.
const MARK: &[u8] = b"shard";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Stage {
    pub(super) shard: GroupId,
    pub(super) pass: Pass,
    /// The latest move when the erasure began. A later one may take the name to a shard that has been visited.
    last_move: Revision,
}

/// What a visit to a shard does. Cursors hold the numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pass {
    /// Looks for live references.
    Search = 0,
    /// Does the work of the next two, in a cluster that has no shards.
    Erase = 1,
    /// Replaces the name. The root's erasure stays unfinished meanwhile, so that its leader can resume in every shard.
    Rename = 2,
    /// Completes the erasure.
    Finish = 3,
}

impl Stage {
    /// Splits a cursor into its stage, if the cluster has shards, and the position within that shard.
    pub(super) fn of(cursor: &[u8]) -> Option<(Option<Self>, &[u8])> {
        let Some(rest) = cursor.strip_prefix(MARK) else { return Some((None, cursor)) };
        let (&[pass, ref shard @ ..], within) = rest.split_first_chunk::<5>()?;
        let (last_move, within) = within.split_first_chunk()?;
        let last_move = Revision(u64::from_be_bytes(*last_move));
        let pass = [Pass::Search, Pass::Rename, Pass::Finish].into_iter().find(|it| *it as u8 == pass)?;
        Some((Some(Self { shard: GroupId(u32::from_be_bytes(*shard)), pass, last_move }), within))
    }

    pub(super) async fn first(root: &CallContext) -> Result<Self, Error> {
        root.node.shards().refresh(root.deadline).await?;
        Self::beginning(&root.node.process().directory())
    }

    fn beginning(directory: &Directory) -> Result<Self, Error> {
        if let Some(tenant) = directory.moves.keys().next() {
            return Err(error::refused(&Refusal::MoveUnfinished(tenant.clone()).into()));
        }
        let search = Self { shard: ROOT_GROUP, pass: Pass::Search, last_move: directory.last_move };
        Ok(search.following(directory).expect("INVARIANT: a pass follows the search"))
    }

    pub(super) fn cursor(self, within: &[u8]) -> Vec<u8> {
        [MARK, &[self.pass as u8], &self.shard.0.to_be_bytes(), &self.last_move.0.to_be_bytes(), within].concat()
    }

    pub(super) async fn next(self, call: &CallContext) -> Result<Option<Self>, Error> {
        // A stale directory would skip a new shard.
        call.node.shards().refresh(call.deadline).await?;
        let directory = call.node.process().directory();
        if directory.last_move == self.last_move {
            Ok(self.following(&directory))
        } else {
            Self::beginning(&directory).map(Some)
        }
    }

    fn following(self, directory: &Directory) -> Option<Self> {
        let later = directory.shards().find(|shard| shard.id > self.shard && shard.state != Phase::Forming);
        if let Some(shard) = later {
            return Some(Self { shard: shard.id, ..self });
        }
        let pass = match self.pass {
            Pass::Search => Pass::Rename,
            Pass::Rename => Pass::Finish,
            Pass::Erase | Pass::Finish => return None,
        };
        Some(Self { shard: ROOT_GROUP, pass, ..self })
    }
}
