//! Failpoint coverage: which failpoints nodes passed, and at which a fault was injected. A sweep proves nothing about a
//! failpoint that none of its seeds reached.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::ops::AddAssign;

use portcullis_fault::Point;

/// The failpoints that no run reaches, with the reason.
const NEVER: &[(Point, &str)] = &[];

/// The counters for one failpoint.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Count {
    /// How often it was passed.
    pub passed: u64,
    /// How often a fault was injected there.
    pub struck: u64,
}

/// The failpoints that were passed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Passed(BTreeMap<Point, Count>);

impl Passed {
    /// Returns a failpoint's counters, creating them if needed.
    pub fn count(&mut self, point: Point) -> &mut Count {
        self.0.entry(point).or_default()
    }

    /// Formats the counters as one line for [`Passed::parse`].
    pub fn line(&self) -> String {
        let mut line = String::new();
        for (point, Count { passed, struck }) in &self.0 {
            // INVARIANT: writing to a String succeeds.
            write!(line, "{point}={passed}/{struck} ").expect("a String grows");
        }
        line
    }

    /// Parses the output of [`Passed::line`]; `None` if it is malformed.
    pub fn parse(line: &str) -> Option<Self> {
        let words = line.split(' ').filter(|word| !word.is_empty()).map(|word| {
            let (point, counts) = word.split_once('=')?;
            let (passed, struck) = counts.split_once('/')?;
            let count = Count { passed: passed.parse().ok()?, struck: struck.parse().ok()? };
            Some((point.parse().ok()?, count))
        });
        words.collect::<Option<_>>().map(Self)
    }

    /// Returns the failpoints that should have been passed but were not.
    pub fn missing(&self) -> Vec<Point> {
        let is_expected = |point: &&Point| !NEVER.iter().any(|(never, _)| never == *point);
        let missing = Point::ALL.iter().filter(is_expected).filter(|point| !self.0.contains_key(point));
        missing.copied().collect()
    }

    /// Returns the number of failpoints passed, and the number at which a fault was injected.
    pub fn numbers(&self) -> (usize, usize) {
        (self.0.len(), self.0.values().filter(|count| count.struck > 0).count())
    }
}

impl AddAssign for Passed {
    fn add_assign(&mut self, other: Self) {
        for (point, Count { passed, struck }) in other.0 {
            let count = self.count(point);
            count.passed += passed;
            count.struck += struck;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_round_trips() {
        let mut passed = Passed::default();
        *passed.count(Point::VoteSaved) = Count { passed: 3, struck: 1 };
        *passed.count(Point::LogOpenRead) = Count { passed: 7, struck: 0 };
        assert_eq!(Passed::parse(&passed.line()), Some(passed.clone()));
        let mut twice = passed.clone();
        twice += passed;
        assert_eq!(twice.line(), "log.open.read=14/0 vote.saved=6/2 ");
        assert_eq!(twice.numbers(), (2, 1));
        assert_eq!(Passed::parse("vote=1/1"), None);
    }
}
