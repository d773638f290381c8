//! Inserts many rows with one copy of each block, where [`Links::insert`] makes one for each row.

use portcullis_eval::{NodeKey, ObjectKey, RelationKey};

use super::{
    APART, INLINE_MAX, LAST, Links, OBJECTS, OWN_SHIFT, RELATIONS, Row, SIDE_SHIFT, Side, WORDS_MAX, end_of, head,
    inline_prefix, locate, packed, type_of, unpacked,
};

/// A packed row and its object.
type NewRow = (ObjectKey, u64);

/// Rows that wait to be inserted.
#[derive(Default)]
pub(in crate::resident) struct NewRows(Vec<NewRow>);

impl NewRows {
    pub(in crate::resident) fn len(&self) -> usize {
        self.0.len()
    }

    /// Like [`Links::insert`], but the row may be missing until [`NewRows::flush`].
    pub(in crate::resident) fn insert(&mut self, links: &mut Links, side: Side, node: NodeKey, row: Row) {
        match inline_prefix(side, node.relation).and_then(|prefix| packed(prefix, row.node, row.qualified)) {
            Some(word) => self.0.push((node.object, word)),
            None => links.insert(side, node, row),
        }
    }

    pub(in crate::resident) fn flush(&mut self, links: &mut Links) {
        self.0.sort_unstable_by_key(|(object, word)| u128::from(object.0) << 64 | u128::from(*word));
        let mut words = Vec::new();
        let mut rest = Vec::new();
        for rows in self.0.chunk_by(|a, b| locate(a.0).0 == locate(b.0).0) {
            links.merge(rows, &mut words, &mut rest);
            for (object, word) in rest.drain(..) {
                let side = if word >> SIDE_SHIFT == 0 { Side::Up } else { Side::Down };
                let relation = RelationKey((word >> OWN_SHIFT) as u32 & RELATIONS);
                links.insert(side, NodeKey { relation, object }, unpacked(word));
            }
        }
        self.0.clear();
    }
}

impl Links {
    /// Merges sorted rows into their common block, which it builds in `words`. The rows of lists that do not stay inline
    /// are added to `rest` instead.
    fn merge(&mut self, rows: &[NewRow], words: &mut Vec<u64>, rest: &mut Vec<NewRow>) {
        let mut lists = rows.chunk_by(|a, b| a.0 == b.0 && a.1 >> OWN_SHIFT == b.1 >> OWN_SHIFT).peekable();
        self.words += self.blocks.replace(locate(rows[0].0).0, |block| {
            words.clear();
            words.extend_from_slice(&block[..OBJECTS]);
            let mut start = OBJECTS;
            let mut added = 0;
            for slot in 0..OBJECTS {
                let known = &block[start..end_of(block[slot])];
                let first = words.len();
                words.extend_from_slice(known);
                while let Some(list) = lists.next_if(|list| locate(list[0].0).1 == slot) {
                    let prefix = list[0].1 & !LAST;
                    let listed = &known[known.partition_point(|word| *word < prefix)..];
                    let listed = &listed[..listed.partition_point(|word| *word <= prefix | LAST)];
                    if listed != [prefix | APART]
                        && listed.len() + list.len() <= INLINE_MAX
                        && block.len() + added + list.len() <= WORDS_MAX
                    {
                        words.extend(list.iter().map(|(_, word)| word));
                        added += list.len();
                    } else {
                        rest.extend_from_slice(list);
                    }
                }
                if !known.is_empty() && words.len() > first + known.len() {
                    words[first..].sort_unstable();
                }
                words[slot] = head(type_of(block[slot]), words.len());
                start = end_of(block[slot]);
            }
            *block = words.as_slice().into();
            added
        });
    }
}
