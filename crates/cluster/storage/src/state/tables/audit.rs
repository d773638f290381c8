//! The audit log. `batch/audit.rs` builds its leaves.

use portcullis_audit::{Hash, Opening, Salt};
use portcullis_model::{Object, Revision, SigningKeys, WitnessedHead, limit};
use serde_bytes::ByteBuf;

use super::cluster::CLUSTER;
use crate::state::audit_record::Previous;
use crate::state::erasure::rename_value;
use crate::state::latest::LatestReader;
use crate::state::leaf_reasons::{PrunedNames, erase_pruned_names, erase_reason};
use crate::state::reads::StoreError;
use crate::state::source::Source;
use crate::state::table::{Erase, Global, Kind, Single, Table, tables};

tables! {
    /// Leaves by index, as the exact bytes that were hashed.
    #[kept(Forever("the audit log, until `audit prune`"))]
    LEAF: Table<Global, u64, ByteBuf> = Table::opaque(0x0c, Kind::Hashed, Erase::Skip).written_once();
    /// Hashes of complete subtrees, by position.
    #[kept(Forever("the audit log, until `audit prune`"))]
    TREE_HASH: Table<Global, u64, Hash> = Table::opaque(0x0d, Kind::Unhashed, Erase::Skip).written_once();
    /// The salts of name commitments, by name.
    #[kept(Forever("the audit log, until `audit prune`"))]
    SALT: Table<Global, Object, Salt> = Table::opaque(0x80, Kind::Hashed, Erase::Skip).written_once();
    /// Real names by pseudonym.
    #[kept(Forever("the audit log, until `audit prune`"))]
    NAMED: Table<Global, String, String> = Table::opaque(0x81, Kind::Unhashed, Erase::Skip).written_once();
    /// The reasons that leaves commit to, by leaf.
    #[kept(Forever("the audit log, until `audit prune`"))]
    LEAF_REASON: Table<Global, u64, (Salt, String)> =
        Table::opaque(0x82, Kind::Hashed, Erase::With(erase_reason)).written_once();
    /// Salted digests of the names in a pruned record whose leaf has a reason, by revision.
    #[kept(Forever("the audit log, until `audit prune`"))]
    PRUNED_NAMES: Table<Global, Revision, PrunedNames> =
        Table::opaque(0x8b, Kind::Hashed, Erase::With(erase_pruned_names)).written_once();
    /// The values that each change replaced, by revision. A change that replaced none has no row.
    #[kept(Limit("change-retention-s"))]
    PREVIOUS: Table<Global, Revision, Previous> =
        Table::new(0x8a, Kind::Hashed, Erase::With(rename_value::<Previous>)).written_once();
    /// In the root, the audit log's hash at each position that a shard can have, because the leaves may be pruned.
    #[kept(Forever("a shard may be restored to any of its positions"))]
    HISTORY_HASH: Table<Global, Revision, Hash> = Table::opaque(0x8f, Kind::Hashed, Erase::Skip);
    /// The last witnessed head of each external audit log, by log name.
    #[kept(Live)]
    WITNESSED_HEAD: Table<Global, String, WitnessedHead> = Table::new(0x7a, Kind::Hashed, Erase::Skip);
}

/// The number of leaves.
pub(crate) static TREE_SIZE: Single<u64> = CLUSTER.single("tree");
pub(crate) static AUDIT_FLOOR: Single<crate::state::AuditFloor> = CLUSTER.single("audit-floor");
pub(crate) static SIGNING_KEYS: Single<SigningKeys> = CLUSTER.single("signing-keys");

impl LatestReader {
    /// Returns the number of leaves in the audit log.
    pub fn tree_size(&self) -> Result<u64, StoreError> {
        Ok(self.rows.get(&TREE_SIZE, Global, ())?.unwrap_or_default())
    }

    pub fn signing_keys(&self) -> Result<SigningKeys, StoreError> {
        Ok(self.rows.get(&SIGNING_KEYS, Global, ())?.unwrap_or_default())
    }

    /// Returns the last witnessed head of each external audit log, ordered by log name.
    pub fn witnessed_heads(&self) -> Result<Vec<WitnessedHead>, StoreError> {
        Ok(self.rows.page(&WITNESSED_HEAD, Global, None, limit::WITNESSED_LOGS_MAX)?.items)
    }

    /// Returns the hash stored at a position of the audit log's Merkle tree.
    pub fn tree_hash(&self, position: u64) -> Result<Hash, StoreError> {
        self.rows.require(&TREE_HASH, Global, position)
    }

    /// Returns up to `max` audit log leaves starting at `from`, as the exact bytes that were hashed.
    pub fn leaves(&self, from: u64, max: usize) -> Result<Vec<Vec<u8>>, StoreError> {
        let before = from.checked_sub(1).map(u64::to_be_bytes);
        Ok(self
            .rows
            .page(&LEAF, Global, before.as_ref().map(<[u8; 8]>::as_slice), max)?
            .items
            .into_iter()
            .map(ByteBuf::into_vec)
            .collect())
    }

    /// Returns the opening of a commitment in a leaf, unless it was erased.
    pub fn opening(&self, leaf: u64, commitment: &str) -> Result<Option<Opening<'static>>, StoreError> {
        if commitment.starts_with('~') {
            let reason = self.rows.get(&LEAF_REASON, Global, leaf)?;
            return Ok(reason.map(|(salt, reason)| Opening::new(&salt, reason, 0)));
        }
        let Some(name) = self.rows.get(&NAMED, Global, commitment)? else { return Ok(None) };
        let malformed = |_| StoreError::malformed(NAMED.key(self.rows.keys(), Global, commitment).as_bytes());
        let subject: Object = name.parse().map_err(malformed)?;
        let public_bytes = subject.object_type.as_str().len() + 1;
        Ok(self.rows.get(&SALT, Global, &subject)?.map(|salt| Opening::new(&salt, name, public_bytes)))
    }
}
