//! Name interning. A name's key is its index in a list. The keys of objects are reused; those of types and relations
//! are few, and are never removed.
//!
//! Objects are numerous, and their IDs are only displayed or compared. Sixteen IDs therefore share one allocation,
//! without their types, which are stored elsewhere as keys.

use std::iter;
use std::ops::Range;
use std::sync::Arc;

use portcullis_eval::{Keys, RelationKey, TypeKey};
use portcullis_model::TypeName;

use super::hash_index::{Hash, HashIndex};
use super::prefetch::prefetch;
use super::vector::Vector;

/// The object ID that denotes all objects of a type.
pub(super) const WILDCARD: &str = "*";
/// How many ids share a block.
const IDS: usize = 16;
/// Up to this many names, a linear scan is faster than hashing.
const SCAN_MAX: usize = 8;
/// The overhead of a block beyond its IDs.
const BLOCK_BYTES: usize = 56;

/// The ids of objects by number, and the numbers of objects by type and id.
#[derive(Clone, Debug, Default)]
pub(super) struct Ids {
    /// Each block holds a header with the end offset of each ID, relative to the end of the header, followed by the
    /// IDs.
    blocks: Vector<Arc<[u8]>>,
    by_hash: HashIndex,
    bytes: usize,
}

/// The end offset of an ID.
type Head = [u8; 2];
const HEADS: usize = IDS * size_of::<Head>();

impl Ids {
    pub(super) fn bytes(&self) -> usize {
        self.bytes + self.blocks.len() * BLOCK_BYTES + self.by_hash.bytes()
    }

    /// Returns the key of an object. `is_type` checks whether a candidate key has the requested type.
    pub(super) fn find(&self, object_type: TypeKey, id: &str, is_type: impl Fn(u32) -> bool) -> Option<u32> {
        let is_it = |object| self.has_id(object, id) && is_type(object);
        self.by_hash.find(Hash::of_kind(object_type.0, id), is_it)
    }

    /// Prefetches what [`Ids::find`] reads for each hash, and returns the keys that it probably finds.
    pub(super) fn prefetch(&self, hashes: &[Hash]) -> Vec<u32> {
        let objects = self.by_hash.prefetch(hashes);
        let block = |object: &u32| self.blocks.get(*object as usize / IDS).map_or(&[][..], |block| block);
        prefetch(&objects.iter().map(block).collect::<Vec<_>>());
        objects
    }

    pub(super) fn has_id(&self, object: u32, id: &str) -> bool {
        self.bytes_of(object) == id.as_bytes()
    }

    /// Sets the ID of an object key, which must be vacant or the first unused one.
    pub(super) fn add(&mut self, object: u32, object_type: TypeKey, id: &str) {
        if object as usize == self.blocks.len() * IDS {
            self.blocks.push(Arc::new([0; HEADS]));
            self.bytes += HEADS;
        }
        self.store(object, id.as_bytes());
        self.by_hash.add(Hash::of_kind(object_type.0, id), object);
    }

    /// Removes the ID of an object, leaving its key vacant.
    pub(super) fn remove(&mut self, object: u32, object_type: TypeKey) {
        self.by_hash.remove(Hash::of_kind(object_type.0, self.id(object)), object);
        self.store(object, &[]);
    }

    /// Replaces the bytes of one slot. A vacant slot has none.
    fn store(&mut self, object: u32, id: &[u8]) {
        let block = object as usize / IDS;
        let slot = object as usize % IDS;
        let removed = self.blocks.replace(block, |block| {
            let old = span(block, slot);
            let mut changed: Arc<[u8]> = iter::repeat_n(0, block.len() + id.len() - old.len()).collect();
            let bytes = Arc::get_mut(&mut changed).expect("INVARIANT: a new allocation is not shared");
            bytes[..old.start].copy_from_slice(&block[..old.start]);
            bytes[old.start..][..id.len()].copy_from_slice(id);
            bytes[old.start + id.len()..].copy_from_slice(&block[old.end..]);
            for later in slot..IDS {
                let end = end_of(block, later) + id.len() - old.len() - HEADS;
                let end = u16::try_from(end).expect("INVARIANT: ids have a limit");
                bytes[later * size_of::<Head>()..][..size_of::<Head>()].copy_from_slice(&end.to_le_bytes());
            }
            *block = changed;
            old.len()
        });
        self.bytes = self.bytes + id.len() - removed;
    }

    pub(super) fn id(&self, object: u32) -> &str {
        str::from_utf8(self.bytes_of(object)).expect("INVARIANT: ids were text when they were added")
    }

    #[inline]
    fn bytes_of(&self, object: u32) -> &[u8] {
        let block = object as usize / IDS;
        let slot = object as usize % IDS;
        let block = self.blocks.get(block).expect("INVARIANT: only names of objects that were added are asked for");
        &block[span(block, slot)]
    }
}

/// Returns the position of a slot's ID in its block.
#[inline]
fn span(block: &[u8], slot: usize) -> Range<usize> {
    slot.checked_sub(1).map_or(HEADS, |before| end_of(block, before))..end_of(block, slot)
}

fn end_of(block: &[u8], slot: usize) -> usize {
    let at = slot * size_of::<Head>();
    HEADS + usize::from(u16::from_le_bytes([block[at], block[at + 1]]))
}

/// Names by number, and numbers by name.
#[derive(Clone, Debug, Default)]
pub(super) struct Names {
    names: Vector<Arc<str>>,
    by_hash: HashIndex,
}

impl Names {
    pub(super) fn key(&self, name: &str) -> Option<u32> {
        if self.names.len() <= SCAN_MAX {
            return (0..self.end()).find(|key| **self.name(*key) == *name);
        }
        self.find(Hash::of(name), name)
    }

    pub(super) fn name(&self, key: u32) -> &Arc<str> {
        self.names.get(key as usize).expect("INVARIANT: only interned names have keys")
    }

    /// Returns the first unused key.
    pub(super) fn end(&self) -> u32 {
        u32::try_from(self.names.len()).expect("INVARIANT: fewer than 2^32 names in a tenant")
    }

    pub(super) fn intern(&mut self, name: &str) -> u32 {
        let hash = Hash::of(name);
        if let Some(key) = self.find(hash, name) {
            return key;
        }
        let key = self.end();
        self.names.push(Arc::from(name));
        self.by_hash.add(hash, key);
        key
    }

    fn find(&self, hash: Hash, name: &str) -> Option<u32> {
        self.by_hash.find(hash, |position| **self.name(position) == *name)
    }
}

#[derive(Clone, Debug)]
pub(super) struct SchemaNames {
    types: Names,
    relations: Names,
}

impl Default for SchemaNames {
    fn default() -> Self {
        let mut relations = Names::default();
        for name in iter::once("").chain(RelationKey::FIXED) {
            relations.intern(name);
        }
        Self { types: Names::default(), relations }
    }
}

impl SchemaNames {
    pub(super) fn object_type(&self, name: &str) -> Option<TypeKey> {
        self.types.key(name).map(TypeKey)
    }

    pub(super) fn type_name(&self, object_type: TypeKey) -> &Arc<str> {
        self.types.name(object_type.0)
    }

    pub(super) fn relation(&self, name: &str) -> Option<RelationKey> {
        self.relations.key(name).map(RelationKey)
    }

    pub(super) fn relation_name(&self, relation: RelationKey) -> &Arc<str> {
        self.relations.name(relation.0)
    }

    pub(super) fn types_end(&self) -> u32 {
        self.types.end()
    }

    pub(super) fn relations_end(&self) -> u32 {
        self.relations.end()
    }
}

impl Keys for SchemaNames {
    fn type_key(&mut self, name: &TypeName) -> TypeKey {
        TypeKey(self.types.intern(name.as_str()))
    }

    fn relation_key(&mut self, name: &str) -> RelationKey {
        RelationKey(self.relations.intern(name))
    }
}
