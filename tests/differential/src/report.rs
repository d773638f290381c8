//! The coverage and findings of a run.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use crate::answer::Answer;
use crate::compare::Compared;
use crate::differences::{DIFFERENCES, Difference};
use crate::fixture::{Fixture, Source};
use crate::queries::Question;

/// Runs with fewer fixtures are exempt from the coverage requirements.
const MEANINGFUL_WORLDS: u64 = 200;
/// The minimum percentage of matching checks with each result for a run to be meaningful.
const LEAST_PERCENT: [(&str, u64); 3] = [("yes", 10), ("no", 10), ("conditional", 1)];

/// The counters of a run.
#[derive(Default)]
pub(crate) struct Report {
    worlds: u64,
    damaged: u64,
    /// Matching results, by kind of query and result.
    agreed: BTreeMap<(&'static str, &'static str), u64>,
    /// Intentional differences by name: the numbers of results and of fixtures.
    differed: BTreeMap<&'static str, (u64, u64)>,
    /// The number of fixtures with an unexplained mismatch.
    pub(crate) disagreed: u64,
}

impl Report {
    pub(crate) fn count_world(&mut self, world: &Fixture) {
        self.worlds += 1;
        self.damaged += u64::from(matches!(world.source, Source::Damaged(_)));
    }

    pub(crate) fn count_agreed(&mut self, compared: &Compared) {
        let answer = match (&compared.question, &compared.ours) {
            (Question::Schema | Question::Relationships, Answer::Yes) => "taken",
            (Question::Schema | Question::Relationships, _) => "refused",
            (_, Answer::Yes) => "yes",
            (_, Answer::No) => "no",
            (_, Answer::Missing(_)) => "conditional",
            (_, Answer::Error(_)) => "error",
        };
        *self.agreed.entry((compared.question.kind(), answer)).or_default() += 1;
    }

    /// Records the results of one fixture that this difference explains.
    pub(crate) fn count_differed(&mut self, difference: &Difference, answers: u64) {
        let (all, worlds) = self.differed.entry(difference.name).or_default();
        *all += answers;
        *worlds += 1;
    }

    /// Returns the coverage requirements that were not met.
    pub(crate) fn missing(&self) -> Vec<String> {
        let of_checks = |answer: &'static str| self.agreed.get(&("check", answer)).copied().unwrap_or_default();
        let all: u64 = LEAST_PERCENT.iter().map(|(answer, _)| of_checks(answer)).sum();
        let thin = LEAST_PERCENT.iter().filter(|(answer, least)| of_checks(answer) * 100 < all * least || all == 0);
        let thin = thin.map(|(answer, least)| format!("less than {least} % of the checks are answered with {answer}"));
        if self.worlds < MEANINGFUL_WORLDS { Vec::new() } else { thin.collect() }
    }

    /// Formats all counters as Markdown tables.
    pub(crate) fn table(&self) -> String {
        let mut table = String::new();
        let mut line = |text: String| writeln!(table, "{text}").expect("INVARIANT: a String grows");
        line(format!(
            "{} fixtures, {} with a corrupted schema, {} with a mismatch",
            self.worlds, self.damaged, self.disagreed
        ));
        line("\n| matching query | result | count |\n|---|---|---:|".to_owned());
        for ((kind, answer), count) in &self.agreed {
            line(format!("| {kind} | {answer} | {count} |"));
        }
        line("\n| intentional difference | fixtures | results |\n|---|---:|---:|".to_owned());
        for Difference { name, reason, .. } in DIFFERENCES {
            let (answers, worlds) = self.differed.get(name).copied().unwrap_or_default();
            line(format!("| {name}: {reason} | {worlds} | {answers} |"));
        }
        table
    }
}
