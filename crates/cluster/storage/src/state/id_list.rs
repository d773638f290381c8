//! Unions and intersections of indexes whose keys end with an ID, in ID order.
//!
//! An intersection lets each index skip to the next ID of the others, so it costs no more than its smallest index.

use std::collections::BTreeSet;
use std::str::FromStr;

use super::cursor::{Cursor, Seekable, after_all, resume_after};
use super::keys::{Key, texts};
use super::reads::StoreError;
use super::source::Page;

/// The number of IDs that a [`BatchedUnion`] reads at a time.
const BATCH_IDS: usize = 1_024;

/// A sorted set of IDs.
pub(super) enum IdList<'a> {
    /// The suffixes of an index.
    Index(Box<Cursor<'a>>),
    Any(Vec<Self>),
    Batched(BatchedUnion<'a>),
    /// The IDs that are in all of the lists, of which there is at least one.
    All(Vec<Self>),
}

impl<'a> IdList<'a> {
    pub(super) fn of(index: Cursor<'a>) -> Self {
        Self::Index(Box::new(index))
    }

    /// Returns a page of the items that `find` returns for the IDs after the cursor `after`.
    pub(super) fn page<I: FromStr, T>(
        mut self,
        after: Option<&[u8]>,
        max: usize,
        find: &dyn Fn(&I) -> Result<Option<T>, StoreError>,
    ) -> Result<Page<T>, StoreError> {
        let mut items = Vec::new();
        let mut last = None;
        let mut target = resume_after(after);
        while let Some(suffix) = self.first_from(&target)? {
            target = after_all(&suffix);
            let id: Option<I> = texts(&suffix, 0).first().and_then(|id| id.parse().ok());
            let Some(item) = find(&id.ok_or_else(|| StoreError::malformed(&suffix))?)? else { continue };
            if items.len() == max {
                return Ok(Page { items, next: last });
            }
            items.push(item);
            last = Some(suffix);
        }
        Ok(Page { items, next: None })
    }

    /// Returns the first suffix that is not less than `target`. Targets must not decrease.
    fn first_from(&mut self, target: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        match self {
            Self::Index(cursor) => {
                let mut next = cursor.advance(target)?.map(<[u8]>::to_vec);
                while let Some(suffix) = &next
                    && cursor.value()?.is_none()
                {
                    next = cursor.advance(&after_all(suffix))?.map(<[u8]>::to_vec);
                }
                Ok(next)
            }
            Self::Batched(union) => union.first_from(target),
            Self::Any(lists) => {
                let mut first = None;
                for list in lists {
                    first = list.first_from(target)?.into_iter().chain(first).min();
                }
                Ok(first)
            }
            Self::All(lists) => {
                let mut candidate = target.to_vec();
                let mut agreeing = 0;
                let mut current = 0;
                while agreeing < lists.len() {
                    let Some(found) = lists[current].first_from(&candidate)? else { return Ok(None) };
                    agreeing = if found == candidate { agreeing + 1 } else { 1 };
                    candidate = found;
                    current = (current + 1) % lists.len();
                }
                Ok(Some(candidate))
            }
        }
    }
}

/// A union of too many indexes to keep a cursor open for each.
pub(super) struct BatchedUnion<'a> {
    rows: &'a dyn Seekable,
    indexes: Vec<Key>,
    next: BTreeSet<Vec<u8>>,
    has_more: bool,
}

impl<'a> BatchedUnion<'a> {
    pub(super) fn new(rows: &'a dyn Seekable, indexes: Vec<Key>) -> Self {
        Self { rows, indexes, next: BTreeSet::new(), has_more: true }
    }

    fn first_from(&mut self, target: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        while self.next.first().is_some_and(|first| **first < *target) {
            self.next.pop_first();
        }
        if self.next.is_empty() && self.has_more {
            self.next = first_of_union(self.rows, &self.indexes, target, BATCH_IDS)?;
            self.has_more = self.next.len() == BATCH_IDS;
        }
        Ok(self.next.first().cloned())
    }
}

/// Returns the first `max` suffixes that are not less than `from`, across several indexes.
pub(super) fn first_of_union(
    rows: &dyn Seekable,
    indexes: &[Key],
    from: &[u8],
    max: usize,
) -> Result<BTreeSet<Vec<u8>>, StoreError> {
    let mut first = BTreeSet::new();
    for index in indexes {
        let mut index = IdList::of(rows.cursor(index, None));
        let mut target = from.to_vec();
        while let Some(suffix) = index.first_from(&target)? {
            if first.len() == max && first.last().is_some_and(|last| suffix >= *last) {
                break;
            }
            target = after_all(&suffix);
            first.insert(suffix);
            if first.len() > max {
                first.pop_last();
            }
        }
    }
    Ok(first)
}
