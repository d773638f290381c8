//! Adjacency lists for relationships, stored at both endpoints.
//!
//! Objects have dense numbers, which index their lists directly. Sixteen consecutive objects share one flat block, a
//! single allocation that is copied on write. A relationship takes eight bytes at each endpoint. Long lists are stored
//! out of line in separate sets, as are the few lists with keys too large to pack into eight bytes.
//!
//! A block starts with one header word per object, which holds the object's type and the end offset of its rows. The
//! rows follow. Each object's rows are sorted by side, then by the relation at this endpoint, then by the node at the
//! other endpoint.

mod bulk;

use std::sync::Arc;

use portcullis_eval::{NodeKey, ObjectKey, RelationKey, TypeKey};

use super::Map;
use super::prefetch::prefetch;
use super::set::{self, Set};
use super::vector::Vector;

pub(super) use bulk::NewRows;

/// How many objects share a block.
const OBJECTS: usize = 16;
/// The maximum number of inline rows for one side of a node.
const INLINE_MAX: usize = 32;
/// The maximum number of rows that are searched linearly.
const SCAN_MAX: usize = 8;
/// The block size in words beyond which further lists are stored out of line.
const WORDS_MAX: usize = 2_048;

/// The overhead of a block beyond its words, and of an out-of-line list beyond its rows.
const BLOCK_BYTES: usize = 56;
const LARGE_BYTES: usize = 120;
/// The average size of a row in an out-of-line list.
const LARGE_ROW_BYTES: usize = 16;

/// The type in the header of a key that no object has.
const VACANT: TypeKey = TypeKey(u32::MAX);

/// The direction in which a relationship is traversed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Side {
    /// From a subject up to the usersets that it is in.
    Up,
    /// From a userset down to its subjects.
    Down,
}

/// The other end of a relationship.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Row {
    pub(super) node: NodeKey,
    /// Whether the relationship has a qualifier (a caveat or an expiration).
    pub(super) qualified: bool,
}

/// The adjacency lists of all objects.
///
/// INVARIANT: a list has one row for each node, and is stored either in its object's block or out of line, never both.
#[derive(Clone, Debug, Default)]
pub(super) struct Links {
    blocks: Vector<Arc<[u64]>>,
    objects: u32,
    /// The keys below `objects` that no object has.
    vacant: imbl::Vector<ObjectKey>,
    apart: Map<(Side, NodeKey), Set<Row>>,
    /// The total number of words in blocks, and of out-of-line rows.
    words: usize,
    rows_apart: usize,
}

impl Links {
    pub(super) fn bytes(&self) -> usize {
        let blocks = self.words * size_of::<u64>() + self.blocks.len() * BLOCK_BYTES;
        blocks
            + self.vacant.len() * size_of::<ObjectKey>()
            + self.apart.len() * LARGE_BYTES
            + self.rows_apart * LARGE_ROW_BYTES
    }

    /// Returns the first unused object key.
    pub(super) fn end(&self) -> u32 {
        self.objects
    }

    /// Adds an object with no relationships, under a vacant key if there is one.
    pub(super) fn add(&mut self, object_type: TypeKey) -> ObjectKey {
        let object = self.vacant.pop_back().unwrap_or_else(|| {
            let object = ObjectKey(self.objects);
            assert!(object.0 < u32::MAX, "INVARIANT: fewer than 2^32 objects in a tenant");
            if locate(object).1 == 0 {
                self.blocks.push(Arc::new([head(VACANT, OBJECTS); OBJECTS]));
                self.words += OBJECTS;
            }
            self.objects += 1;
            object
        });
        self.set_type(object, object_type);
        object
    }

    /// Makes the key of an object without relationships available for reuse.
    pub(super) fn vacate(&mut self, object: ObjectKey) {
        self.set_type(object, VACANT);
        self.vacant.push_back(object);
    }

    /// Whether an object has no relationships. All relation keys in use are below `relations_end`.
    pub(super) fn is_isolated(&self, object: ObjectKey, relations_end: u32) -> bool {
        // The lists of relations with keys too large to pack leave no marker in the block.
        let mut unpacked = (RELATIONS..relations_end).map(|key| NodeKey { relation: RelationKey(key), object });
        self.rows(object).is_empty()
            && !unpacked.any(|node| [Side::Up, Side::Down].iter().any(|side| self.apart.contains_key(&(*side, node))))
    }

    /// Returns at least the relations in which an object has subjects. All relation keys in use are below `relations_end`.
    pub(super) fn relations_down(&self, object: ObjectKey, relations_end: u32) -> impl Iterator<Item = RelationKey> {
        let lists = self.rows_from(object, 1 << SIDE_SHIFT).chunk_by(|a, b| a >> OWN_SHIFT == b >> OWN_SHIFT);
        let packed = lists.map(|list| (list[0] >> OWN_SHIFT) as u32 & RELATIONS);
        packed.chain(RELATIONS..relations_end).map(RelationKey)
    }

    fn set_type(&mut self, object: ObjectKey, object_type: TypeKey) {
        let (block, slot) = locate(object);
        self.blocks.replace(block, |block| {
            let words = Arc::make_mut(block);
            words[slot] = head(object_type, end_of(words[slot]));
        });
    }

    /// The type of an object that was added.
    #[inline]
    pub(super) fn type_of(&self, object: ObjectKey) -> TypeKey {
        let (block, slot) = locate(object);
        let block = self.blocks.get(block).expect("INVARIANT: only objects that were added are asked about");
        type_of(block[slot])
    }

    /// Prefetches the headers of objects.
    pub(super) fn prefetch(&self, objects: &[u32]) {
        let header = |object: &u32| {
            let (block, slot) = locate(ObjectKey(*object));
            self.blocks.get(block).map_or(&[][..], |block| &block[slot..=slot])
        };
        prefetch(&objects.iter().map(header).collect::<Vec<_>>());
    }

    /// The rows of a node, in order.
    #[inline]
    pub(super) fn list(&self, side: Side, node: NodeKey) -> Iter<'_> {
        self.between(side, node, [NodeKey::FIRST, NodeKey::LAST])
    }

    /// Returns the rows of a node with the other endpoint in `first..=last`, in order.
    #[inline]
    pub(super) fn between(&self, side: Side, node: NodeKey, [first, last]: [NodeKey; 2]) -> Iter<'_> {
        if let Some(prefix) = inline_prefix(side, node.relation) {
            let begin = packed(prefix, first, false).unwrap_or(prefix | APART);
            let rows = self.rows_from(node.object, begin);
            // The out-of-line marker is the only word of its list, and sorts after every possible row.
            if rows.first() != Some(&(prefix | APART)) {
                return Iter::Inline { words: rows.iter(), last: packed(prefix, last, true).unwrap_or(prefix | LAST) };
            }
        }
        self.between_apart(side, node, [first, last])
    }

    fn between_apart(&self, side: Side, node: NodeKey, [first, last]: [NodeKey; 2]) -> Iter<'_> {
        let rows = self.apart.get(&(side, node));
        let ends = (Row { node: first, qualified: false }, Row { node: last, qualified: true });
        rows.map_or(Iter::Inline { words: [].iter(), last: 0 }, |rows| Iter::Apart(rows.range(&ends.0, &ends.1)))
    }

    /// Returns the row of `node` for the endpoint `other`.
    pub(super) fn find(&self, side: Side, node: NodeKey, other: NodeKey) -> Option<Row> {
        let Some((prefix, word)) = inline_prefix(side, node.relation)
            .and_then(|prefix| packed(prefix, other, false).map(|word| (prefix, word)))
        else {
            return self.between(side, node, [other, other]).next();
        };
        let next = *self.rows_from(node.object, word).first()?;
        if next | 1 == word | 1 {
            return Some(unpacked(next));
        }
        // The out-of-line marker is the only word of its list, and sorts after every possible row.
        if next != prefix | APART {
            return None;
        }
        let row = self.apart.get(&(side, node))?.first_from(&Row { node: other, qualified: false })?;
        (row.node == other).then_some(*row)
    }

    /// Adds a row to a node, which must not already have one for the same endpoint.
    pub(super) fn insert(&mut self, side: Side, node: NodeKey, row: Row) {
        if let Some(prefix) = inline_prefix(side, node.relation) {
            let range = self.range(node.object, prefix);
            let listed = self.words_of(node.object, &range);
            if listed != [prefix | APART] {
                if let Some(word) = packed(prefix, row.node, row.qualified)
                    && listed.len() < INLINE_MAX
                    && self.block_words(node.object) < WORDS_MAX
                {
                    let at = range.start + listed.partition_point(|known| *known < word);
                    return self.splice(node.object, at..at, Some(word));
                }
                let rows: Vec<Row> = listed.iter().map(|word| unpacked(*word)).collect();
                self.splice(node.object, range, Some(prefix | APART));
                for row in rows {
                    self.insert_apart(side, node, row);
                }
            }
        }
        self.insert_apart(side, node, row);
    }

    /// Removes a row from a node, which must have it.
    pub(super) fn remove(&mut self, side: Side, node: NodeKey, row: Row) {
        if let Some(prefix) = inline_prefix(side, node.relation) {
            let range = self.range(node.object, prefix);
            let listed = self.words_of(node.object, &range);
            if listed != [prefix | APART] {
                let at = packed(prefix, row.node, row.qualified).and_then(|word| listed.binary_search(&word).ok());
                let at = range.start + at.expect("INVARIANT: a removed row is in the list");
                return self.splice(node.object, at..at + 1, None);
            }
            if self.remove_apart(side, node, row) {
                self.splice(node.object, range, None);
            }
        } else {
            self.remove_apart(side, node, row);
        }
    }

    fn insert_apart(&mut self, side: Side, node: NodeKey, row: Row) {
        let is_new = match self.apart.get_mut(&(side, node)) {
            Some(rows) => rows.insert(row),
            None => self.apart.insert((side, node), Set::One(row)).is_none(),
        };
        assert!(is_new, "INVARIANT: a list has one row for each node");
        self.rows_apart += 1;
    }

    /// Removes a row from an out-of-line list. Returns whether the list became empty and was removed.
    fn remove_apart(&mut self, side: Side, node: NodeKey, row: Row) -> bool {
        let rows = self.apart.get_mut(&(side, node));
        let rows = rows.expect("INVARIANT: the list of a removed row exists");
        assert!(rows.remove(&row), "INVARIANT: a removed row is in the list");
        self.rows_apart -= 1;
        let gone = rows.len() == 0;
        if gone {
            self.apart.remove(&(side, node));
        }
        gone
    }

    /// Returns the inline rows of an object.
    #[inline]
    fn rows(&self, object: ObjectKey) -> &[u64] {
        let (block, slot) = locate(object);
        self.blocks.get(block).map_or(&[], |block| {
            let start = slot.checked_sub(1).map_or(OBJECTS, |before| end_of(block[before]));
            &block[start..end_of(block[slot])]
        })
    }

    /// Returns the inline rows of an object that are at least `least`. A check usually needs one of the first rows upwards
    /// or one of the last downwards, which a scan from that end finds faster than a binary search.
    fn rows_from(&self, object: ObjectKey, least: u64) -> &[u64] {
        let words = self.rows(object);
        let (scanned, begin) = if least >> SIDE_SHIFT == 0 {
            let before = words.iter().take(SCAN_MAX).take_while(|word| **word < least).count();
            (before, before)
        } else {
            let after = words.iter().rev().take(SCAN_MAX).take_while(|word| **word >= least).count();
            (after, words.len() - after)
        };
        &words[if scanned < SCAN_MAX { begin } else { words.partition_point(|word| *word < least) }..]
    }

    /// Returns the range of a node's rows in its object's block. The object must have been added.
    fn range(&self, object: ObjectKey, prefix: u64) -> std::ops::Range<usize> {
        let (block, slot) = locate(object);
        let block = self.blocks.get(block).expect("INVARIANT: only objects that were added have rows");
        let start = slot.checked_sub(1).map_or(OBJECTS, |before| end_of(block[before]));
        let rows = &block[start..end_of(block[slot])];
        let begin = start + rows.partition_point(|word| *word < prefix | FIRST);
        begin..begin + block[begin..end_of(block[slot])].partition_point(|word| *word <= prefix | LAST)
    }

    fn words_of(&self, object: ObjectKey, range: &std::ops::Range<usize>) -> &[u64] {
        &self.blocks.get(locate(object).0).expect("INVARIANT: only objects that were added have rows")[range.clone()]
    }

    fn block_words(&self, object: ObjectKey) -> usize {
        self.blocks.get(locate(object).0).map_or(0, |block| block.len())
    }

    /// Replaces a range of words in a block, all of which belong to one object.
    fn splice(&mut self, object: ObjectKey, range: std::ops::Range<usize>, with: Option<u64>) {
        let (block, slot) = locate(object);
        let added = usize::from(with.is_some());
        let removed = range.len();
        self.blocks.replace(block, |block| {
            // Allocate zeros first: copying slices of known length is a bulk copy, whereas a chained iterator copies
            // word by word.
            let mut spliced: Arc<[u64]> = std::iter::repeat_n(0, block.len() + added - removed).collect();
            let words = Arc::get_mut(&mut spliced).expect("INVARIANT: a new allocation is not shared");
            words[..range.start].copy_from_slice(&block[..range.start]);
            if let Some(word) = with {
                words[range.start] = word;
            }
            words[range.start + added..].copy_from_slice(&block[range.end..]);
            for word in &mut words[slot..OBJECTS] {
                *word = head(type_of(*word), end_of(*word) + added - removed);
            }
            *block = spliced;
        });
        self.words = self.words + added - removed;
    }
}

/// Returns the block of an object and its slot in that block.
fn locate(object: ObjectKey) -> (usize, usize) {
    (object.0 as usize / OBJECTS, object.0 as usize % OBJECTS)
}

/// Packs an object's header word: its type and the end offset of its rows.
fn head(object_type: TypeKey, end: usize) -> u64 {
    u64::from(object_type.0) << 32 | end as u64
}

#[expect(clippy::cast_possible_truncation, reason = "the upper half is cut off on purpose")]
fn end_of(head: u64) -> usize {
    head as u32 as usize
}

fn type_of(head: u64) -> TypeKey {
    TypeKey((head >> 32) as u32)
}

// The layout of a packed row, from the most significant bit: the side, 15 bits for the relation at this endpoint, 15
// for the relation at the other endpoint, 32 for the other object, and the qualified flag.
const OTHER_SHIFT: u32 = 33;
const OWN_SHIFT: u32 = 48;
const SIDE_SHIFT: u32 = 63;
/// The largest relation key at the other endpoint is reserved for the out-of-line marker.
const RELATIONS: u32 = (1 << 15) - 1;
const FIRST: u64 = 0;
const LAST: u64 = (1 << OWN_SHIFT) - 1;
const APART: u64 = LAST;

/// Returns the prefix shared by all rows of a node, or `None` if its relation key is too large to pack.
#[inline]
fn inline_prefix(side: Side, own: RelationKey) -> Option<u64> {
    let side = match side {
        Side::Up => 0,
        Side::Down => 1 << SIDE_SHIFT,
    };
    (own.0 < RELATIONS).then_some(side | u64::from(own.0) << OWN_SHIFT)
}

/// Packs a row into a word, or returns `None` if the other endpoint's relation key is too large.
#[inline]
fn packed(prefix: u64, other: NodeKey, qualified: bool) -> Option<u64> {
    let NodeKey { relation, object } = other;
    let node = u64::from(relation.0) << OTHER_SHIFT | u64::from(object.0) << 1;
    (relation.0 < RELATIONS).then_some(prefix | node | u64::from(qualified))
}

#[expect(clippy::cast_possible_truncation, reason = "the higher bits are truncated on purpose")]
fn unpacked(word: u64) -> Row {
    let relation = RelationKey((word >> OTHER_SHIFT) as u32 & RELATIONS);
    Row { node: NodeKey { relation, object: ObjectKey((word >> 1) as u32) }, qualified: word & 1 == 1 }
}

/// The rows of a node, in order.
pub(super) enum Iter<'a> {
    /// Yields words up to and including `last`.
    Inline {
        words: std::slice::Iter<'a, u64>,
        last: u64,
    },
    Apart(set::Iter<'a, Row>),
}

impl Iterator for Iter<'_> {
    type Item = Row;

    #[inline]
    fn next(&mut self) -> Option<Row> {
        match self {
            Self::Inline { words, last } => {
                let word = words.next().filter(|word| **word <= *last)?;
                Some(unpacked(*word))
            }
            Self::Apart(rows) => rows.next().copied(),
        }
    }
}

#[cfg(test)]
mod tests;
