//! Keeps the members of a group's earlier incarnation from the recovered one, and stops them.
//!
//! Every message between nodes names the incarnation of its group. A replica that learns of a later one than its own is *superseded*:
//! it stops, and a file keeps it from starting again.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;

use portcullis_model::{GroupId, Revision};
use portcullis_storage::ROOT_GROUP;

use crate::node::Node;
use crate::process::Process;

/// Supersedes the replica of a removed node, which no later incarnation takes back.
const EVERY_INCARNATION: Revision = Revision(u64::MAX);

/// Returns the incarnation that has superseded the replica in a folder, if any has.
pub(crate) fn superseded_by(folder: &Path) -> Option<Revision> {
    match std::fs::read_to_string(file(folder)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        read => Some(Revision(read.ok()?.trim().parse().unwrap_or_default())),
    }
}

fn mark(folder: &Path, by: Revision) {
    let written = std::fs::write(file(folder), by.to_string());
    if let Err(error) = written.and_then(|()| std::fs::File::open(folder.join("log"))?.sync_all()) {
        tracing::warn!(%error, "cannot record that a replica is superseded");
    }
}

/// It is beside the log, so that a recovery from this folder removes it.
fn file(folder: &Path) -> PathBuf {
    folder.join("log/SUPERSEDED")
}

impl Process {
    /// Returns the incarnation that this node's messages for a group name.
    pub fn incarnation(&self, group: GroupId) -> Revision {
        let own = self.replica(group).and_then(|replica| replica.incarnation());
        own.unwrap_or_else(|| self.directory().incarnation(group))
    }

    /// Takes note that a group has this incarnation, and returns the latest that is known.
    pub fn learn_incarnation(&self, group: GroupId, heard: Revision) -> Revision {
        let latest = if self.is_sharded() { heard.max(self.directory().incarnation(group)) } else { heard };
        let replica = if group == ROOT_GROUP { self.root() } else { self.replica(group) };
        replica.map_or(latest, |replica| replica.learn_incarnation(latest))
    }
}

impl Node {
    /// Stops a node that was removed from the cluster. With shards it may be a majority of one, which would serve after each start
    /// until it is told again.
    pub fn stop_as_removed(&self, why: String) {
        if self.process.is_sharded() {
            mark(&self.process.folder_of(ROOT_GROUP), EVERY_INCARNATION);
        }
        self.fail_permanently(why);
    }

    pub fn is_superseded(&self) -> bool {
        self.is_superseded.load(Ordering::Acquire)
    }

    /// Returns `None` until it has a state. The members of a later incarnation get theirs from a snapshot of that one.
    pub(crate) fn incarnation(&self) -> Option<Revision> {
        if let Some(number) = self.incarnation.get() {
            return Some(*number);
        }
        // The replica of the root on another node never has a state, and is asked for every message.
        let has_state = self.visible() > Revision::default();
        let number = has_state.then(|| self.reader.incarnation().ok()?)??;
        Some(*self.incarnation.get_or_init(|| number))
    }

    pub(crate) fn learn_incarnation(&self, latest: Revision) -> Revision {
        let Some(own) = self.incarnation() else { return latest };
        if own >= latest {
            return own;
        }
        if !self.is_superseded.swap(true, Ordering::AcqRel) {
            // The lease goes first, so that no local read is answered while the replica stops (V1).
            self.group.release_lease();
            let folder = self.process.folder_of(self.group_id);
            mark(&folder, latest);
            if self.is_root() {
                self.fail_permanently(crate::StartError::Superseded(folder).to_string());
            } else {
                tracing::warn!(shard = self.shard_name(), folder = %folder.display(), "the shard was recovered without this node, whose replica stops");
                drop(self.shards().reconcile());
            }
        }
        latest
    }
}
