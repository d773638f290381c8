//! Chooses the backup that a recovery starts from.
//!
//! A location may hold the backups of a cluster and of those that were restored from it. The choice is the newest backup of the
//! last cluster in that line. Where the files allow another reading, the operator must name one.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use portcullis_machine::command::Succession;
use portcullis_model::{ClusterId, Revision, Timestamp};
use portcullis_storage::state::Lineage;

use crate::archive::Archive;
use crate::catalog::{self, Listed};
use crate::{BackupReader, Identities, Manifest, ReadError, Receipt, Store, StoreError};

/// Every restored cluster begins above this revision, and no other reaches it.
const RESTORED_REVISION_MIN: Revision = Revision(1 << 40);

/// The backups that a path or URL stands for.
pub enum Source {
    /// One file, by its name in the store.
    File(Store, String),
    /// The backups of one cluster, by revision. There is at least one.
    Location(Store, Vec<Listed>),
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The store cannot be read, or has no backup of a single line of clusters.
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("cannot tell which cluster is the newest, because `{location}` cannot be read")]
    Unreadable {
        location: String,
        #[source]
        source: ReadError,
    },
    /// A cluster has left other files, but no backup.
    #[error(
        "`{location}` has files of cluster {cluster}, which may be the newest, but no backup of it: choose a file from \
         `portcullis backup list` and repeat the later revocations, or delete `archive/{cluster}/` and `clusters/{cluster}.*` if \
         that cluster was a rehearsal"
    )]
    BackupLost {
        /// The store.
        location: String,
        cluster: ClusterId,
    },
    /// A cluster went on beside the one that was restored from it.
    #[error(
        "cluster {successor} was restored from cluster {predecessor}, which still wrote to `{location}` afterwards, at {at}: \
         choose a file of the right cluster from `portcullis backup list`"
    )]
    BothRan {
        /// The store.
        location: String,
        /// The earlier cluster.
        predecessor: ClusterId,
        successor: ClusterId,
        /// The time of the earlier cluster's last change or backup.
        at: Timestamp,
    },
    /// An object has the name of a prefix, and may be newer than the backups under it.
    #[error(
        "`{0}` is both an object and a prefix with backups: add `/` to use the prefix, or copy the object to a name that ends \
         with `.pcb`"
    )]
    Shadowed(String),
}

/// The clusters that have files in a store, each with its predecessors.
#[derive(Default)]
struct Clusters {
    backups: Vec<Listed>,
    predecessors: BTreeMap<ClusterId, Vec<ClusterId>>,
    /// The last succession of each cluster whose backup could be read.
    successions: BTreeMap<ClusterId, Succession>,
    /// The first backup that could not be read, of a cluster without a receipt.
    unreadable: Option<Error>,
}

impl Source {
    /// Resolves a file, a folder or a prefix.
    pub fn resolve(location: &str, identities: &Identities) -> Result<Self, Error> {
        if catalog::is_container(location) {
            return Self::newest(Store::open(location)?, identities);
        }
        let (parent, name) = Store::of_object(location)?;
        let is_prefix = match catalog::is_prefix_in_use(location) {
            // Credentials that may read only this object cannot list, and could not read the prefix either.
            Err(StoreError::Refused { status: 403, .. }) => false,
            found => found?,
        };
        if !is_prefix {
            return Ok(Self::File(parent, name));
        }
        let newest = Self::newest(Store::open(location)?, identities)?;
        if parent.exists(&name)? {
            let object = BackupReader::new(parent.get(&name)?, identities);
            if !object.map_or(Ok(false), |object| newest.includes(object.manifest()))? {
                return Err(Error::Shadowed(location.to_owned()));
            }
        }
        Ok(newest)
    }

    pub fn store(&self) -> &Store {
        match self {
            Self::File(store, _) | Self::Location(store, _) => store,
        }
    }

    fn newest(store: Store, identities: &Identities) -> Result<Self, Error> {
        let clusters = Clusters::read(&store, identities)?;
        let location = store.to_string();
        if clusters.backups.is_empty() {
            return Err(StoreError::NoBackup(location).into());
        }
        let earlier: BTreeSet<&ClusterId> = clusters.predecessors.values().flatten().collect();
        let last: Vec<ClusterId> = clusters.predecessors.keys().filter(|id| !earlier.contains(id)).copied().collect();
        let of = |cluster: ClusterId| clusters.backups.iter().filter(move |backup| backup.cluster == cluster);
        if let Some(cluster) = last.iter().copied().find(|cluster| of(*cluster).next().is_none()) {
            return Err(clusters.unreadable.unwrap_or(Error::BackupLost { location, cluster }));
        }
        let [successor] = last[..] else {
            return Err(clusters.unreadable.unwrap_or(StoreError::SeveralClusters(location).into()));
        };
        if let Some(succession) = clusters.successions.get(&successor) {
            let restored_at = restored_at(succession);
            let began = of(successor).map(|backup| backup.created_at).min().unwrap_or(restored_at).max(restored_at);
            for &predecessor in &clusters.predecessors[&successor] {
                let changed_at = Archive::new(store.clone(), predecessor).changed_at()?;
                let wrote_at = of(predecessor).map(|backup| backup.created_at).chain(changed_at).max();
                if let Some(at) = wrote_at.filter(|at| *at > began) {
                    return Err(Error::BothRan { location, predecessor, successor, at });
                }
            }
        }
        let mut backups: Vec<Listed> = of(successor).cloned().collect();
        backups.sort_by_key(|backup| backup.revision);
        Ok(Self::Location(store, backups))
    }

    /// Whether a location has everything that a backup has.
    fn includes(&self, other: &Manifest) -> Result<bool, StoreError> {
        let Self::Location(store, backups) = self else { return Ok(false) };
        let Some(newest) = backups.last() else { return Ok(false) };
        if newest.cluster != other.cluster {
            return Ok(Receipt::read(store, newest.cluster)?.is_some_and(|it| it.predecessors.contains(&other.cluster)));
        }
        let archived = Archive::new(store.clone(), newest.cluster).head()?.unwrap_or_default();
        Ok(other.revision <= newest.revision.max(archived.revision)
            || archived.audit.is_some_and(|audit| other.audit_size <= audit.size))
    }
}

/// Returns the clusters in a store that were restored from `cluster`.
pub fn successors(store: &Store, cluster: ClusterId, identities: &Identities) -> Result<Vec<ClusterId>, StoreError> {
    let clusters = Clusters::read(store, identities)?.predecessors.into_iter();
    Ok(clusters.filter(|(_, earlier)| earlier.contains(&cluster)).map(|(successor, _)| successor).collect())
}

/// Returns when a cluster was restored. Its revisions continue at that time, in microseconds.
pub fn restored_at(succession: &Succession) -> Timestamp {
    Timestamp(i64::try_from(succession.first.0 / 1_000).unwrap_or(i64::MAX))
}

/// Whether a changed or missing byte of a file can cause this error.
pub fn may_be_damage(error: &ReadError) -> bool {
    match error {
        ReadError::Truncated | ReadError::Damaged(_) | ReadError::Foreign(_) | ReadError::WrongIdentity => true,
        // No checksum has been read by then.
        ReadError::Newer { what, .. } => *what == "format version",
        ReadError::Io(_) | ReadError::NeedsIdentity => false,
    }
}

impl Clusters {
    fn read(store: &Store, identities: &Identities) -> Result<Self, StoreError> {
        let mut clusters = Self { backups: catalog::list(store)?, ..Self::default() };
        let by_revision: BTreeSet<_> =
            clusters.backups.iter().map(|backup| (backup.revision, backup.cluster)).collect();
        let mut ids: BTreeSet<ClusterId> = by_revision.iter().map(|(_, cluster)| *cluster).collect();
        let newest = by_revision.last().map_or_default(|(revision, _)| *revision);
        for cluster in Receipt::clusters(store)?.into_iter().chain(Archive::clusters(store)?) {
            if !ids.contains(&cluster) {
                // What is left of another cluster matters only if it may be a successor.
                let backed_up = match Receipt::read(store, cluster) {
                    Err(StoreError::Offline(_)) if clusters.is_named_by_receipt(store, cluster)? => continue,
                    receipt => receipt?.map_or_default(|receipt| receipt.revision),
                };
                let reached = backed_up.max(Archive::new(store.clone(), cluster).end()?);
                if reached > newest && reached >= RESTORED_REVISION_MIN {
                    ids.insert(cluster);
                }
            }
        }
        // A successor has higher revisions and names its predecessors, whose files then need not be readable.
        for cluster in by_revision.iter().rev().map(|(_, cluster)| *cluster).chain(ids.iter().copied()) {
            if clusters.predecessors.contains_key(&cluster) {
                continue;
            }
            let before = |line: &Vec<ClusterId>| Some(line[..line.iter().position(|id| *id == cluster)?].to_vec());
            let known = clusters.predecessors.values().find_map(before);
            let earlier = match known {
                Some(earlier) => earlier,
                None if ids.len() == 1 => Vec::new(),
                None => clusters.read_predecessors(store, cluster, identities)?,
            };
            clusters.predecessors.insert(cluster, earlier);
        }
        Ok(clusters)
    }

    /// Whether the receipt of the newest backup's cluster names `cluster` as a predecessor.
    fn is_named_by_receipt(&self, store: &Store, cluster: ClusterId) -> Result<bool, StoreError> {
        let Some(newest) = self.backups.iter().max_by_key(|backup| backup.revision) else { return Ok(false) };
        Ok(Receipt::read(store, newest.cluster)?.is_some_and(|receipt| receipt.predecessors.contains(&cluster)))
    }

    /// Reads a cluster's predecessors from its newest readable backup, or else from its receipt.
    fn read_predecessors(
        &mut self,
        store: &Store,
        cluster: ClusterId,
        identities: &Identities,
    ) -> Result<Vec<ClusterId>, StoreError> {
        let mut failure = None;
        for backup in self.backups.iter().rev().filter(|backup| backup.cluster == cluster) {
            let location = store.locate(&backup.name);
            let file = match store.get(&backup.name) {
                Err(offline @ StoreError::Offline(_)) => {
                    failure = Some(Error::Store(offline));
                    continue;
                }
                file => file?,
            };
            match lineage(file, identities) {
                Ok(lineage) => {
                    self.successions.extend(lineage.successions().last().map(|last| (cluster, *last)));
                    return Ok(lineage.predecessors());
                }
                // The restore could read the file after the outage, without having tested whether both clusters ran.
                Err(ReadError::Io(cause)) if cause.kind() == io::ErrorKind::Other => {
                    return Err(StoreError::Io { action: "read", location, cause });
                }
                Err(source) => failure = Some(Error::Unreadable { location, source }),
            }
        }
        if let Some(receipt) = Receipt::read(store, cluster)? {
            return Ok(receipt.predecessors);
        }
        self.unreadable = self.unreadable.take().or(failure);
        Ok(Vec::new())
    }
}

/// Reads a backup as far as its lineage.
fn lineage(file: Box<dyn io::Read + Send>, identities: &Identities) -> Result<Lineage, ReadError> {
    let mut backup = BackupReader::new(file, identities)?;
    while let Some(chunk) = backup.next_chunk()? {
        if let Some(lineage) = Lineage::in_chunk(backup.manifest().group(), &chunk)
            .map_err(|_| ReadError::Damaged("its lineage is malformed"))?
        {
            return Ok(lineage);
        }
    }
    Ok(Lineage::default())
}
