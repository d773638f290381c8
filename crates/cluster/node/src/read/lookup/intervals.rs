//! Turns successive lookup results into access intervals.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use portcullis_eval::{ExplainedStep, paths};
use portcullis_model::{Revision, Subject, Timestamp};

/// A point in history: a change, or an expiry after that change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Point {
    /// The last change included.
    pub revision: Revision,
    /// The evaluation time.
    pub time: Timestamp,
}

/// How a subject had access.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Access {
    /// The missing caveat parameters; empty if access was unconditional.
    pub missing: BTreeSet<Arc<str>>,
    /// For a wildcard, the excluded subjects with their missing parameters, sorted.
    pub excluded: Vec<(Subject, BTreeSet<Arc<str>>)>,
    /// The paths, as explanation steps.
    pub steps: Vec<ExplainedStep>,
    pub truncated: bool,
}

impl Access {
    /// Returns whether both have the same conditions and paths. The other steps change with the access of other subjects.
    fn continues(&self, earlier: &Self) -> bool {
        self.missing == earlier.missing
            && self.excluded == earlier.excluded
            && paths(&self.steps).eq(paths(&earlier.steps))
    }
}

/// A continuous interval in which a subject had access by the same paths.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccessInterval {
    pub subject: Subject,
    /// Its path and conditions.
    pub access: Access,
    /// The start; `None` if access already existed at the start of the query.
    pub since: Option<Point>,
    /// The exclusive end; `None` if access still existed at the end of the query.
    pub until: Option<Point>,
}

/// The access intervals that are still open.
#[derive(Debug, Default)]
pub(super) struct OpenIntervals {
    open: BTreeMap<Subject, (Option<Point>, Access)>,
}

impl OpenIntervals {
    /// Records the subjects with access from `at` (`None` for the start), and returns the intervals that ended there.
    pub(super) fn advance(&mut self, at: Option<Point>, mut now: BTreeMap<Subject, Access>) -> Vec<AccessInterval> {
        let mut ended = Vec::new();
        for (subject, (since, access)) in std::mem::take(&mut self.open) {
            if now.get(&subject).is_some_and(|later| later.continues(&access)) {
                now.remove(&subject);
                self.open.insert(subject, (since, access));
            } else {
                ended.push(AccessInterval { subject, access, since, until: at });
            }
        }
        self.open.extend(now.into_iter().map(|(subject, access)| (subject, (at, access))));
        ended
    }

    /// Returns the intervals that are still open at the end.
    pub(super) fn finish(&mut self) -> Vec<AccessInterval> {
        let open = std::mem::take(&mut self.open);
        open.into_iter()
            .map(|(subject, (since, access))| AccessInterval { subject, access, since, until: None })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use portcullis_eval::{Statement, Truth};

    use super::*;

    /// Maps the holders at each point, as `user:alice=path`, to intervals, as `user:alice 1-3 path`.
    fn intervals(moments: &[&str]) -> Vec<String> {
        let at = |nth: usize| {
            let nth = u64::try_from(nth).unwrap();
            (nth > 0).then_some(Point { revision: Revision(nth), time: Timestamp(0) })
        };
        let holders = |text: &str| {
            let one = |word: &str| {
                let (subject, step) = word.split_once('=').unwrap();
                let step = ExplainedStep { depth: 0, statement: Statement::Itself(step.into()) };
                (subject.parse().unwrap(), Access { steps: vec![step], ..Access::default() })
            };
            text.split_whitespace().map(one).collect()
        };
        let mut intervals = OpenIntervals::default();
        let ended = moments.iter().enumerate().flat_map(|(nth, text)| intervals.advance(at(nth), holders(text)));
        let mut all: Vec<AccessInterval> = ended.collect();
        all.extend(intervals.finish());
        let point = |point: Option<Point>| point.map_or_default(|point| point.revision.to_string());
        let render = |interval: AccessInterval| {
            format!(
                "{} {}-{} {}",
                interval.subject,
                point(interval.since),
                point(interval.until),
                interval.access.steps[0].to_string().trim_start_matches("self is ")
            )
        };
        all.into_iter().map(render).collect()
    }

    #[test]
    fn an_interval_lasts_while_subject_and_path_are_unchanged() {
        let found = intervals(&["user:a=x user:b=x", "user:a=x", "user:a=x user:b=y", "user:a=y user:b=y", "user:b=y"]);
        assert_eq!(found, ["user:b -1 x", "user:a -3 x", "user:a 3-4 y", "user:b 2- y"]);
        assert_eq!(intervals(&["", "user:a=x", ""]), ["user:a 1-2 x"]);
        assert_eq!(intervals(&["user:a=x"]), ["user:a - x"]);
        assert!(intervals(&["", ""]).is_empty());
    }

    #[test]
    fn what_does_not_lead_to_the_subject_ends_no_interval() {
        let member = |userset: &str, truth| Statement::Member { userset: userset.into(), truth };
        let arrow =
            |to: &str| Statement::Arrow { from: "doc:a#parent".into(), to: to.into(), qualifier: String::new() };
        let access = |more: Vec<(usize, Statement)>| {
            let own = [
                (0, member("doc:a#view", Truth::Holds)),
                (1, arrow("folder:f")),
                (2, member("folder:f#view", Truth::Holds)),
            ];
            let steps = own.into_iter().chain(more).map(|(depth, statement)| ExplainedStep { depth, statement });
            Access { steps: steps.collect(), ..Access::default() }
        };
        let second = |truth| access(vec![(1, arrow("folder:g")), (2, member("folder:g#view", truth))]);
        let plain = access(Vec::new());
        assert!(access(vec![(1, Statement::Excluding), (2, Statement::NoSubjects)]).continues(&plain));
        assert!(second(Truth::Fails).continues(&plain));
        assert!(!second(Truth::Holds).continues(&plain));
    }
}
