//! Reads of the audit log.

use portcullis_audit::{Hash, Opening, Salt};
use portcullis_model::{Object, SigningKeys, WitnessedHead, limit};

use super::keys::Table;
use super::latest::LatestReader;
use super::reads::StoreError;
use crate::codec::DecodeError;

impl LatestReader {
    /// Returns the number of leaves in the audit log.
    pub fn tree_size(&self) -> Result<u64, StoreError> {
        Ok(self.get(&self.keys().tree_size())?.unwrap_or_default())
    }

    /// Returns the keys that sign audit log heads.
    pub fn signing_keys(&self) -> Result<SigningKeys, StoreError> {
        Ok(self.get(&self.keys().signing_keys())?.unwrap_or_default())
    }

    /// Returns the last witnessed head of each external audit log, ordered by log name.
    pub fn witnessed_heads(&self) -> Result<Vec<WitnessedHead>, StoreError> {
        let prefix = self.keys().global(Table::WitnessedHead);
        let heads = self
            .page(&prefix, None, limit::WITNESSED_LOGS_MAX, |key, row| super::historical::decode(key, row).map(Some));
        Ok(heads?.items)
    }

    /// Returns the hash stored at a position of the audit log's Merkle tree.
    pub fn tree_hash(&self, place: u64) -> Result<Hash, StoreError> {
        let key = self.keys().tree_hash(place);
        self.get(&key)?.ok_or_else(|| StoreError::damaged(&key, DecodeError::Empty))
    }

    /// Returns up to `most` audit log leaves starting at `from`, as the exact bytes that were hashed.
    pub fn leaves(&self, from: u64, most: usize) -> Result<Vec<Vec<u8>>, StoreError> {
        let before = from.checked_sub(1).map(u64::to_be_bytes);
        let after = before.as_ref().map(<[u8; 8]>::as_slice);
        let prefix = self.keys().global(Table::Leaf);
        Ok(self.page(&prefix, after, most, |key, row| super::historical::decode(key, row).map(Some))?.items)
    }

    /// Returns the opening of a commitment in a leaf, unless it was erased.
    pub fn opening(&self, leaf: u64, stands: &str) -> Result<Option<Opening<'static>>, StoreError> {
        if stands.starts_with('~') {
            let reason: Option<(Salt, String)> = self.get(&self.keys().leaf_reason(leaf))?;
            return Ok(reason.map(|(salt, reason)| Opening::new(&salt, reason, 0)));
        }
        let Some(name) = self.get::<String>(&self.keys().named(stands))? else { return Ok(None) };
        let key = self.keys().named(stands);
        let somebody: Object = name.parse().map_err(|_| StoreError::damaged(&key, DecodeError::Empty))?;
        let salt: Option<Salt> = self.get(&self.keys().salt_of(&somebody))?;
        let told = somebody.object_type.as_str().len() + 1;
        Ok(salt.map(|salt| Opening::new(&salt, name, told)))
    }
}
