//! Memoizes subproblem results within one evaluation.

use std::collections::HashMap;

use foldhash::fast::FixedState;

use crate::program::ItemKey;
use crate::snapshot::ObjectKey;
use crate::value::Value;

/// A relation or permission of an object.
type Subproblem = (ObjectKey, ItemKey);

/// Up to this many entries, a linear scan is faster than a map.
const SCAN_MAX: usize = 32;

/// Results by subproblem.
#[derive(Debug, Default)]
pub(crate) struct Memo {
    questions: Vec<Subproblem>,
    answers: Vec<Value>,
    /// An index into `questions`, built once there are too many to scan.
    indexes: HashMap<Subproblem, usize, FixedState>,
}

impl Memo {
    #[inline]
    pub(crate) fn get(&self, question: Subproblem) -> Option<&Value> {
        let index = if self.questions.len() <= SCAN_MAX {
            self.questions.iter().position(|known| *known == question)
        } else {
            self.indexes.get(&question).copied()
        };
        index.map(|index| &self.answers[index])
    }

    /// Adds the result of a subproblem that is not cached yet.
    pub(crate) fn add(&mut self, question: Subproblem, answer: Value) {
        self.questions.push(question);
        self.answers.push(answer);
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
                known.add(question(n), if n % 2 == 0 { Value::YES } else { Value::NO });
                assert!((0..=n).all(|n| known.get(question(n)).is_some_and(|value| value.is_yes() == (n % 2 == 0))));
            }
            known.clear();
        }
    }
}
