//! Unions and intersections of indexes whose keys end with an ID, in ID order.
//!
//! An intersection lets each index skip to the next ID of the others, so it costs no more than its smallest index.

use std::str::FromStr;

use super::cursor::{Cursor, after_all, resume_after};
use super::keys::texts;
use super::reads::StoreError;
use super::source::Page;

/// A sorted set of IDs.
pub(super) enum IdList<'a> {
    /// The suffixes of an index.
    Index(Box<Cursor<'a>>),
    Any(Vec<Self>),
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
