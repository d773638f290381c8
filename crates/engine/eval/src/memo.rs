//! Memoizes subproblem results within one evaluation.

use std::collections::HashMap;

use foldhash::fast::FixedState;

use crate::program::ItemKey;
use crate::snapshot::ObjectKey;
use crate::value::Value;

/// A relation or permission of an object.
pub(crate) type Subproblem = (ObjectKey, ItemKey);

/// Up to this many entries, a linear scan is faster than a map.
const SCAN_MAX: usize = 32;

/// How far an evaluation has descended, in the units of the two limits on that.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Extent {
    pub(crate) hops: u32,
    pub(crate) frames: u32,
}

/// Results by subproblem, each with how far its evaluation descended below the subproblem.
#[derive(Debug, Default)]
pub(crate) struct Memo {
    questions: Vec<Subproblem>,
    answers: Vec<(Value, Extent)>,
    /// An index into `questions`, built once there are too many to scan.
    indexes: HashMap<Subproblem, usize, FixedState>,
}

impl Extent {
    #[inline]
    pub(crate) fn max(self, other: Self) -> Self {
        Self { hops: self.hops.max(other.hops), frames: self.frames.max(other.frames) }
    }

    #[inline]
    pub(crate) fn plus(self, other: Self) -> Self {
        Self { hops: self.hops.saturating_add(other.hops), frames: self.frames.saturating_add(other.frames) }
    }

    #[inline]
    pub(crate) fn minus(self, other: Self) -> Self {
        Self { hops: self.hops - other.hops, frames: self.frames - other.frames }
    }
}

impl Memo {
    #[inline]
    pub(crate) fn get(&self, question: Subproblem) -> Option<&(Value, Extent)> {
        let index = if self.questions.len() <= SCAN_MAX {
            self.questions.iter().position(|known| *known == question)
        } else {
            self.indexes.get(&question).copied()
        };
        index.map(|index| &self.answers[index])
    }

    /// Adds the result of a subproblem that is not cached yet.
    pub(crate) fn add(&mut self, question: Subproblem, answer: Value, height: Extent) {
        self.questions.push(question);
        self.answers.push((answer, height));
        match self.questions.len() {
            few if few <= SCAN_MAX => {}
            few if few == SCAN_MAX + 1 => self.indexes.extend(self.questions.iter().copied().zip(0..)),
            many => {
                self.indexes.insert(question, many - 1);
            }
        }
    }

    /// Makes room for `count` further results.
    pub(crate) fn reserve(&mut self, count: usize) {
        if count > SCAN_MAX {
            self.indexes.reserve(count);
        }
    }

    #[inline]
    pub(crate) fn clear(&mut self) {
        self.questions.clear();
        self.answers.clear();
        self.indexes.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lookups_work_below_and_above_the_scan_limit() {
        let mut known = Memo::default();
        let question = |n: u32| (ObjectKey(n / 3), ItemKey(n % 3));
        for round in 0..2 {
            for n in 0..200 {
                assert_eq!(known.get(question(n)), None, "{round}");
                known.add(question(n), if n % 2 == 0 { Value::YES } else { Value::NO }, Extent::default());
                assert!(
                    (0..=n).all(|n| known.get(question(n)).is_some_and(|(value, _)| value.is_yes() == (n % 2 == 0)))
                );
            }
            known.clear();
        }
    }
}
