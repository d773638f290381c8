//! Builds the data folder of a new single-voter cluster from a backup, or from the data of a surviving node.
//!
//! The state is loaded, given a new identity, and committed, in that order. No node can open it before the commit, and
//! dropping a [`Rebuild`] leaves the data folder as it was. Every function blocks on disk I/O.
//!
//! Tokens and cursors name only a revision. So that none of the previous cluster is taken for one of the new, revisions
//! continue at the Unix time in microseconds: no cluster commits a million entries a second.

pub(crate) mod sharded;
pub(crate) mod skip;
mod staging;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::{fs, io};

use portcullis_consensus::clock::{Clock as _, SystemClock};
use portcullis_consensus::{Peer, offline};
use portcullis_lease::Faults;
use portcullis_machine::command::{RaiseVersion, RestoreCluster, Succession};
use portcullis_machine::{Applied, Command, Envelope, Stamp, VERSION_MIN, version_to_stamp};
use portcullis_model::{
    Actor, CertificateAuthority, ClusterId, GroupId, NodeId, Reason, Revision, TenantId, Timestamp, Verified,
};
use portcullis_storage::ROOT_GROUP;
use portcullis_storage::log::{self, Log, LogId};
use portcullis_storage::state::{self, Store};

use crate::entropy::{Entropy, SystemEntropy};
use crate::start::{StartError, inaccessible};
use staging::{Staging, folder_error};

/// Limits the in-memory index, which a rebuild only needs for applying commands.
const MEMORY_BUDGET_BYTES: u64 = 64 * 1_024 * 1_024;
/// The number of revisions that are skipped if the clock cannot be right.
const SKIPPED_WITHOUT_CLOCK: u64 = 1 << 40;
/// The assumed error of this machine's clock, in milliseconds.
const CLOCK_ERROR_MS: u64 = 1_000;

pub struct Rebuild {
    // Field order matters: the databases must be closed before the staging folder is deleted.
    store: Store,
    /// The survivor's log, whose lock keeps its node from starting.
    survivor: Option<Log>,
    staging: Staging,
    group: GroupId,
    node: NodeId,
    /// The revision after which the state may differ from what the previous cluster committed.
    diverges_after: Option<Revision>,
    /// The end of the archive, if the state is of an earlier point.
    reviewed_upto: Revision,
}

/// What a rebuild has loaded.
#[derive(Clone, Debug)]
pub struct Contents {
    /// The cluster that the state belongs to.
    pub cluster: ClusterId,
    /// The id in the names of its backups.
    pub series: ClusterId,
    /// The term of the last entry.
    pub term: u64,
    /// The revision of the last entry.
    pub last: Revision,
    /// The last revision that is known to be committed.
    pub committed: Revision,
    /// The time of the last change.
    pub changed_at: Timestamp,
    pub members: BTreeMap<NodeId, Peer>,
    /// The certificate authorities. Empty without TLS.
    pub authorities: Vec<CertificateAuthority>,
}

#[derive(Debug, thiserror::Error)]
pub enum RebuildError {
    #[error("the data folder `{}` cannot be used", path.display())]
    Folder {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("the data folder `{}` is not empty (it holds `{}`): restore into a new or empty folder", path.display(), found.display())]
    NotEmpty {
        path: PathBuf,
        /// One of its entries.
        found: PathBuf,
    },
    #[error("the data folder `{}` is in use by another process: stop it, or wait until it has finished", .0.display())]
    InUse(PathBuf),
    /// The folder holds only part of a restore.
    #[error("a restore into `{}` was interrupted: run `backup restore` again, or move the folder aside", .0.display())]
    Interrupted(PathBuf),
    #[error("`{}` is not a node's data folder: specify the one that `serve` uses", .0.display())]
    NoNode(PathBuf),
    #[error("there is nothing to recover: this node has not received the state of any cluster")]
    NoCluster,
    #[error(
        "the data in `{}` is from before a recovery or the node's removal, and lacks the revocations since: use another node or a \
         backup, or delete `log/SUPERSEDED` in that folder to lose them",
        .0.display()
    )]
    Superseded(PathBuf),
    /// The state does not fit the cluster, or what the operator said about its shards.
    #[error("{0}")]
    Shard(String),
    #[error(transparent)]
    Open(#[from] StartError),
    #[error("the state cannot be rebuilt")]
    State(#[source] Box<dyn std::error::Error + Send + Sync>),
}

impl Rebuild {
    /// Begins a restore for `node` into a folder that is missing or empty.
    pub fn empty(data_dir: &Path, group: GroupId, node: NodeId) -> Result<Self, RebuildError> {
        let staging = Staging::in_empty(data_dir)?;
        Ok(Self {
            store: open_state(&staging.path(), group, Faults::default())?,
            group,
            survivor: None,
            staging,
            node,
            diverges_after: None,
            reviewed_upto: Revision::default(),
        })
    }

    /// Begins with a copy of a stopped node's state, and applies the rest of its log.
    pub fn of_survivor(data_dir: &Path) -> Result<Self, RebuildError> {
        if crate::shards::superseded_by(data_dir).is_some() {
            return Err(RebuildError::Superseded(data_dir.to_owned()));
        }
        let Stopped { mut store, log, staging, group, node } = Stopped::copy(data_dir, Faults::default())?;
        let applied = store.applied().map_or(0, |applied| applied.index);
        // An entry that is not known to be committed may be a revocation that was acknowledged.
        offline::apply_remaining(&log, &mut store, &mut |_| ()).map_err(failed)?;
        let diverges_after = Some(Revision(applied));
        let reviewed_upto = Revision::default();
        Ok(Self { store, survivor: Some(log), staging, group, node, diverges_after, reviewed_upto })
    }

    /// Completes or discards an interrupted rebuild. A node calls this before it reads its data folder.
    pub fn recover(data_dir: &Path) -> Result<(), RebuildError> {
        staging::recover(data_dir)
    }

    /// Exits the process, after removing the files of its rebuild unless they are committed.
    pub fn abandon(status: u8) -> ! {
        staging::abandon(status.into())
    }

    pub fn node(&self) -> NodeId {
        self.node
    }

    /// Returns the folder whose `tls` and `log` subfolders the commit moves into the data folder.
    pub fn staged_dir(&self) -> PathBuf {
        self.staging.path()
    }

    pub fn store(&mut self) -> &mut Store {
        &mut self.store
    }

    /// Records that the staged state leaves out changes that the previous cluster made after `revision`.
    pub fn diverges_after(&mut self, revision: Revision) {
        self.diverges_after = Some(revision);
    }

    /// Records that the operator has chosen among the changes up to `revision`, so that no shard's copy brings them back.
    pub fn reviewed_upto(&mut self, revision: Revision) {
        self.reviewed_upto = revision;
    }

    pub fn contents(&mut self) -> Result<Contents, RebuildError> {
        self.store.publish().map_err(failed)?;
        let reader = self.store.reader();
        let (applied, cluster) =
            self.store.applied().zip(reader.cluster().map_err(failed)?).ok_or(RebuildError::NoCluster)?;
        let last = Revision(applied.index);
        Ok(Contents {
            cluster,
            series: reader.series().map_err(failed)?.unwrap_or(cluster),
            term: applied.term,
            last,
            committed: self.diverges_after.unwrap_or(last),
            changed_at: reader.last_stamp().map_err(failed)?,
            members: offline::members(&self.store).map_err(failed)?,
            authorities: reader.trust().map_err(failed)?.authorities,
        })
    }

    /// Makes the state that of the new cluster `cluster`, and returns the index of the audit leaf that records this.
    /// `authorities` are the current ones, encrypted for that cluster. `lost` are the shards that will be restored next.
    pub fn take_new_identity(
        &mut self,
        cluster: ClusterId,
        authorities: Vec<CertificateAuthority>,
        lost: &BTreeSet<String>,
        reason: Option<Reason>,
    ) -> Result<u64, RebuildError> {
        let before = self.contents()?;
        let succession = self.succeed(&before, before.last)?;
        self.raise_to_minimum()?;
        self.await_lost(lost, &before)?;
        let leaf = self.next_leaf()?;
        let restore = RestoreCluster { cluster, node: self.node, succession, authorities };
        self.apply(TenantId::system(), Command::RestoreCluster(Box::new(restore)), reason)?.result.map_err(failed)?;
        Ok(leaf)
    }

    /// Makes the node the only voter, at a revision that the previous group cannot have reached.
    fn succeed(&mut self, before: &Contents, above: Revision) -> Result<Succession, RebuildError> {
        let Contents { series: previous, term, last, committed, changed_at, .. } = *before;
        let first = first_revision(last.max(above), changed_at, SystemClock.wall());
        offline::make_sole_voter(&mut self.store, LogId { term: term + 1, index: first.0 }, self.node)
            .map_err(failed)?;
        Ok(Succession { previous, committed, last, first })
    }

    /// A shard gets its version from the root once it runs.
    fn raise_to_minimum(&mut self) -> Result<(), RebuildError> {
        if self.group == ROOT_GROUP && self.store.reader().active_version().map_err(failed)? < VERSION_MIN {
            let raise = Command::RaiseVersion(RaiseVersion { version: VERSION_MIN });
            self.apply(TenantId::system(), raise, None)?.result.map_err(failed)?;
        }
        Ok(())
    }

    fn next_leaf(&self) -> Result<u64, RebuildError> {
        self.store.reader().present().and_then(|present| present.tree_size()).map_err(failed)
    }

    /// Applies a command of the node itself at the next revision. A refusal is part of the result.
    pub fn apply(
        &mut self,
        tenant: TenantId,
        command: Command,
        reason: Option<Reason>,
    ) -> Result<Applied, RebuildError> {
        let caller = format!("node:{}", self.node).parse().expect("INVARIANT: a node id is a subject");
        self.apply_envelope(Envelope {
            version: version_to_stamp(self.store.reader().active_version().map_err(failed)?),
            tenant,
            actor: Actor { caller, on_behalf_of: None, verified: Verified::Internal },
            reason,
            idempotency: None,
            preconditions: Vec::new(),
            stamp: Stamp { reading_ms: SystemClock.wall().0, error_ms: CLOCK_ERROR_MS },
            salt: SystemEntropy.bytes(),
            metadata: None,
            command,
        })
    }

    /// Applies a stamped command at the next revision, and publishes its effects.
    pub fn apply_envelope(&mut self, envelope: Envelope) -> Result<Applied, RebuildError> {
        let last = self.store.applied().ok_or(RebuildError::NoCluster)?;
        let applied = self.store.apply(LogId { index: last.index + 1, ..last }, envelope).map_err(failed)?;
        self.store.publish().map_err(failed)?;
        Ok(applied)
    }

    /// Replaces the contents of the data folder.
    pub fn commit(mut self) -> Result<(), RebuildError> {
        let Contents { cluster, term, last, .. } = self.contents()?;
        self.store.sync().map_err(failed)?;
        let Self { store, survivor, staging, group, node, .. } = self;
        drop(store);
        let folder = staging.path();
        fs::create_dir_all(folder.join("log")).map_err(folder_error(&folder))?;
        let log = open_log(&folder, log::Owner { group: group.0, node: node.0 })?;
        log.adopter().adopt(cluster.0).map_err(folder_error(&folder))?;
        offline::begin_log(&log, LogId { term, index: last.0 }, node).map_err(folder_error(&folder))?;
        drop(log);
        // From here on, the staging folder keeps the node from starting.
        drop(survivor);
        staging.commit()
    }
}

/// A stopped node's log, and a staged copy of its state.
struct Stopped {
    store: Store,
    log: Log,
    staging: Staging,
    group: GroupId,
    node: NodeId,
}

impl Stopped {
    fn copy(data_dir: &Path, faults: Faults) -> Result<Self, RebuildError> {
        let (owner, log) = Self::log(data_dir)?;
        let group = GroupId(owner.group);
        let node = NodeId(owner.node);
        let staging = Staging::in_existing(data_dir)?;
        open_state(data_dir, group, faults)?.copy_to(&staging.path().join("state")).map_err(failed)?;
        let store = open_state(&staging.path(), group, faults)?;
        let applied = store.applied().map_or(0, |applied| applied.index);
        if let Some(purged) = log.bounds().purged.map(|purged| purged.index).filter(|purged| *purged > applied) {
            return Err(StartError::StateLost { path: data_dir.join("state"), applied, purged }.into());
        }
        Ok(Self { store, log, staging, group, node })
    }

    /// Opens the log, whose lock keeps the node from starting.
    fn log(data_dir: &Path) -> Result<(log::Owner, Log), RebuildError> {
        staging::recover(data_dir)?;
        let owner = Log::owner(&data_dir.join("log")).map_err(StartError::from)?;
        let owner = owner.ok_or_else(|| RebuildError::NoNode(data_dir.to_owned()))?;
        Ok((owner, open_log(data_dir, owner)?))
    }
}

/// Returns the first revision of a cluster that succeeds one whose last known change is `last`, made at `changed_at`.
fn first_revision(last: Revision, changed_at: Timestamp, now: Timestamp) -> Revision {
    let micros = u64::try_from(now.0).unwrap_or(0).saturating_mul(1_000);
    Revision(if now >= changed_at && micros > last.0 { micros } else { micros.max(last.0) + SKIPPED_WITHOUT_CLOCK })
}

fn open_log(data_dir: &Path, owner: log::Owner) -> Result<Log, RebuildError> {
    Log::open(&data_dir.join("log"), &log::Options::default(), owner).map_err(|error| {
        let log::OpenError::RocksDb { path, source } = &error else { return StartError::from(error).into() };
        if source.to_string().contains("While lock file") {
            return RebuildError::InUse(data_dir.to_owned());
        }
        inaccessible(path, source.to_string()).unwrap_or_else(|| error.into()).into()
    })
}

fn open_state(data_dir: &Path, group: GroupId, faults: Faults) -> Result<Store, StartError> {
    let options = state::Options { memory_budget_bytes: MEMORY_BUDGET_BYTES, faults, ..state::Options::new(group) };
    Store::open(&data_dir.join("state"), &options, &mut |_| ()).map_err(|error| {
        let state::OpenError::RocksDb { path, source } = &error else { return error.into() };
        inaccessible(path, source.to_string()).unwrap_or_else(|| error.into())
    })
}

fn failed(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> RebuildError {
    RebuildError::State(error.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn revisions_skip_those_of_the_previous_cluster_even_if_the_clock_is_behind() {
        let (changed_at, later) = (Timestamp(1_800_000_000_000), Timestamp(1_800_000_060_000));
        assert_eq!(first_revision(Revision(7), changed_at, later), Revision(1_800_000_060_000_000));
        assert!(first_revision(Revision(7), changed_at, Timestamp(5)).0 > 1 << 40);
        let restored = Revision(1_900_000_000_000_000);
        assert!(first_revision(restored, changed_at, later).0 >= restored.0 + (1 << 40));
    }
}
