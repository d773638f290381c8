//! A list of object IDs in one allocation, which takes less memory than separate ones and is freed at once.

use std::ops::Range;

use portcullis_model::ObjectKey as ObjectId;

/// The IDs of a lookup's candidates.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IdList {
    text: String,
    /// The range of each ID begins where the previous one ends.
    ends: Vec<usize>,
}

impl IdList {
    pub fn len(&self) -> usize {
        self.ends.len()
    }

    pub fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    pub fn bytes(&self) -> usize {
        self.text.capacity() + self.ends.capacity() * size_of::<usize>()
    }

    /// Returns the position of the first ID that sorts after `id`. The list must be sorted.
    pub fn after(&self, id: &ObjectId) -> usize {
        let mut low = 0;
        let mut high = self.len();
        while low < high {
            let middle = low.midpoint(high);
            if self.id(middle) <= id.as_str() {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        low
    }

    /// Returns whether the list, which must be sorted, has an ID.
    pub(super) fn contains(&self, id: &ObjectId) -> bool {
        self.after(id).checked_sub(1).is_some_and(|at| self.id(at) == id.as_str())
    }

    /// Returns the IDs at some positions.
    pub fn slice(&self, range: Range<usize>) -> Vec<ObjectId> {
        range.map(|at| ObjectId::new(self.id(at)).expect("INVARIANT: only IDs are added")).collect()
    }

    pub fn to_vec(&self) -> Vec<ObjectId> {
        self.slice(0..self.len())
    }

    /// Appends a valid ID.
    #[inline]
    pub(super) fn push(&mut self, id: &str) {
        self.text.push_str(id);
        self.ends.push(self.text.len());
    }

    /// Returns the distinct IDs in sorted order, and the position that each has in this list.
    pub(super) fn sorted(&self) -> (Self, impl Iterator<Item = usize> + use<>) {
        // Most comparisons need only the eight bytes after the prefix that all IDs share.
        let all = || (0..self.len()).map(|at| &self.text.as_bytes()[self.span(at)]);
        let shared = all().reduce(|prefix, id| &prefix[..prefix.iter().zip(id).take_while(|(a, b)| a == b).count()]);
        let shared = shared.map_or(0, <[u8]>::len);
        let key = |id: &[u8]| {
            let bytes = id[shared..].iter().zip([56, 48, 40, 32, 24, 16, 8, 0]);
            bytes.fold(0, |key, (byte, shift)| key | u64::from(*byte) << shift)
        };
        let mut order: Vec<(u64, usize)> = all().map(key).zip(0..).collect();
        order.sort_unstable_by_key(|(key, _)| *key);
        for ties in order.chunk_by_mut(|a, b| a.0 == b.0) {
            ties.sort_unstable_by_key(|(_, at)| self.id(*at));
        }
        order.dedup_by(|a, b| a.0 == b.0 && self.id(a.1) == self.id(b.1));
        let mut sorted = Self { text: String::with_capacity(self.text.len()), ends: Vec::with_capacity(order.len()) };
        for (_, at) in &order {
            sorted.push(self.id(*at));
        }
        (sorted, order.into_iter().map(|(_, at)| at))
    }

    #[inline]
    fn id(&self, at: usize) -> &str {
        &self.text[self.span(at)]
    }

    #[inline]
    fn span(&self, at: usize) -> Range<usize> {
        at.checked_sub(1).map_or(0, |before| self.ends[before])..self.ends[at]
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn ids_are_sorted_as_text() {
        let ends = ["b", "", "a", "ab", "a-", "12345678b", "12345678", "12345678a", "1234567", "b", "12345678a"];
        for (prefix, count) in
            ["d", "a/long/shared/prefix/"].into_iter().flat_map(|one| (0..=11).map(move |n| (one, n)))
        {
            let ids: Vec<ObjectId> =
                ends[..count].iter().map(|end| format!("{prefix}{end}").parse().unwrap()).collect();
            let mut list = IdList::default();
            for id in &ids {
                list.push(id.as_str());
            }
            let (sorted, positions) = list.sorted();
            assert_eq!(sorted.to_vec(), positions.map(|at| ids[at].clone()).collect::<Vec<_>>());
            assert_eq!(sorted.to_vec(), Vec::from_iter(BTreeSet::from_iter(ids)));
        }
    }
}
