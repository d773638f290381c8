//! What a leader records about its newest backup, so that any node can verify the location without the key.
//!
//! The receipt is the file `clusters/CLUSTER.receipt`. Beside it, `clusters/CLUSTER.forked` says that the cluster has taken
//! another course than the location. `clusters/CLUSTER.behind` says the same where only a revision showed it. The cluster
//! will pass that revision, so only an operator deletes that file.

use std::io::Read;

use portcullis_model::{ClusterId, Revision};
use portcullis_storage::state::AuditMark;
use serde::{Deserialize, Serialize};

use crate::archive::{Archive, Head};
use crate::checksum::{Checksum, sealed, unreadable, unsealed};
use crate::{Identities, Store, StoreError, catalog};

pub(crate) const FOLDER: &str = "clusters/";
const RECEIPT_BYTES_MAX: u64 = 1_024 * 1_024;

/// The newest scheduled backup of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receipt {
    pub cluster: ClusterId,
    /// The clusters whose state it took over, oldest first.
    pub predecessors: Vec<ClusterId>,
    /// The backup's name in the store.
    pub name: String,
    pub bytes: u64,
    /// The CRC-32C of the file.
    pub checksum: u32,
    pub revision: Revision,
    /// The history that it holds.
    pub audit: AuditMark,
    /// A digest of the recipients and of the keys that the backup holds.
    pub keys: [u8; 32],
    /// The end of the archive before the backup began. It is the default without an archive.
    pub archive: Head,
    /// The name of the shard. Receipts from before version 0.4.0 have none.
    pub shard: Option<String>,
}

/// How closely a location is examined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Depth {
    /// The files are listed.
    Names,
    /// The files are also read.
    Contents,
}

impl Receipt {
    /// Reads a cluster's receipt. A damaged one counts as none.
    pub fn read(store: &Store, cluster: ClusterId) -> Result<Option<Self>, StoreError> {
        let name = format!("{FOLDER}{cluster}.receipt");
        let mut bytes = Vec::new();
        match store.get(&name) {
            Ok(file) => file.take(RECEIPT_BYTES_MAX).read_to_end(&mut bytes).map_err(unreadable(store, &name))?,
            Err(StoreError::NotFound(_)) => return Ok(None),
            Err(error) => return Err(error),
        };
        Ok(unsealed::<Self>(&String::from_utf8_lossy(&bytes)).filter(|receipt| receipt.cluster == cluster))
    }

    /// Returns whether a cluster has a receipt, even a damaged one.
    pub fn exists(store: &Store, cluster: ClusterId) -> Result<bool, StoreError> {
        store.exists(&format!("{FOLDER}{cluster}.receipt"))
    }

    /// Replaces the cluster's receipt.
    pub fn write(&self, store: &Store) -> Result<(), StoreError> {
        store.put(&format!("{FOLDER}{}.receipt", self.cluster), sealed(self).as_bytes())
    }

    /// Returns why the backup and its archive cannot be restored. `archived` is the revision that the archive had reached
    /// before this call, if there is an archive.
    pub fn defect(
        &self,
        store: &Store,
        archived: Option<Revision>,
        depth: Depth,
    ) -> Result<Option<String>, StoreError> {
        let backup = store.locate(&self.name);
        let listed = catalog::list_of(store, self.cluster)?;
        if !listed.iter().any(|found| found.name == self.name && found.bytes == self.bytes) {
            return Ok(Some(format!("`{backup}` is missing, or has another size than it was written with")));
        }
        if depth == Depth::Contents && Checksum::default().add_file(store, &self.name)?.0 != self.checksum {
            return Ok(Some(format!("`{backup}` has changed since it was written")));
        }
        let Some(archived) = archived else {
            return Ok(
                (self.archive.revision.0 > 0).then(|| "the last scheduled backup relies on an archive".to_owned())
            );
        };
        let archive = Archive::new(store.clone(), self.cluster);
        let head = archive.head()?.unwrap_or_default();
        let location = archive.location();
        let chain = archive.chain(self.revision, &Identities::default())?;
        if let Some(Err(error)) = chain.as_ref().map(crate::archive::Chain::check_complete) {
            return Ok(Some(error.to_string()));
        }
        Ok(if chain.map_or(self.revision, |chain| chain.end()) < archived {
            Some(format!("the archive `{location}` has lost changes, up to revision {archived}"))
        } else if head.altered > self.revision {
            Some(format!("an erasure rewrote revision {} before it was archived", head.altered))
        } else if depth == Depth::Contents
            && head.audit.is_some()
            && head.revision > self.revision
            && !archive.is_unchanged(&self.archive, &head)?
        {
            Some(format!("a segment of the archive `{location}` has changed since it was written"))
        } else {
            None
        })
    }

    /// Returns whether the cluster's leader has found that the location holds another history than its own.
    pub fn is_forked(store: &Store, cluster: ClusterId) -> Result<bool, StoreError> {
        Ok(store.exists(&format!("{FOLDER}{cluster}.forked"))? || Self::was_behind(store, cluster)?)
    }

    /// Returns whether the cluster's leader has ever found a revision in the location that it had not reached.
    pub fn was_behind(store: &Store, cluster: ClusterId) -> Result<bool, StoreError> {
        store.exists(&format!("{FOLDER}{cluster}.behind"))
    }

    /// Records that the location has a revision that the cluster has not reached.
    pub fn set_behind(store: &Store, cluster: ClusterId) -> Result<(), StoreError> {
        store.put(&format!("{FOLDER}{cluster}.behind"), b"The cluster was behind this location.\n")
    }

    /// Records whether the location holds another history than the cluster's.
    pub fn set_forked(store: &Store, cluster: ClusterId, is_forked: bool) -> Result<(), StoreError> {
        let name = format!("{FOLDER}{cluster}.forked");
        match (store.exists(&name)?, is_forked) {
            (false, true) => store.put(&name, b"The cluster has made changes that this location does not continue.\n"),
            (true, false) => store.delete(&name),
            (false, false) | (true, true) => Ok(()),
        }
    }

    pub(crate) fn clusters(store: &Store) -> Result<Vec<ClusterId>, StoreError> {
        let parse = |name: &str| name.strip_prefix(FOLDER)?.strip_suffix(".receipt")?.parse().ok();
        Ok(store.list(FOLDER)?.iter().filter_map(|entry| parse(&entry.name)).collect())
    }
}
