//! The comparison table of `docs/reference/benchmarks.md`.

use std::fmt::{self, Display};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};

use crate::cluster::Cost;
use crate::compare::{Estimate, Rounds};

const HEADER: &str = "| Measurement | Portcullis | Reference | Ratio |\n|---|---|---|---|\n";
const DIGITS: usize = 3;
/// For ratios whose error is unknown.
const RATIO_DIGITS: usize = 2;

/// The rows of one group.
#[derive(Default)]
pub(crate) struct Report(Vec<Row>);

/// One line of the table.
pub(crate) struct Row([String; 4]);

impl Report {
    /// Prints the row at once, so that a later failure does not lose it.
    pub(crate) fn add(&mut self, row: Row) {
        println!("{row}");
        self.0.push(row);
    }

    pub(crate) fn add_all(&mut self, rows: Vec<Row>) {
        for row in rows {
            self.add(row);
        }
    }

    /// Replaces or adds rows of the table.
    pub(crate) fn write(&self, docs: &Path) -> Result<()> {
        let path = docs.join("benchmarks.md");
        let page = merge(&std::fs::read_to_string(&path)?, &self.0).context("benchmarks.md has no comparison table")?;
        Ok(std::fs::write(path, page)?)
    }
}

impl Row {
    /// A ratio of rates, of which more is better.
    pub(crate) fn rates(name: &str, rounds: Rounds, reference: &str) -> Self {
        let rates = rounds.estimate(|sample| sample.rate);
        let own = format!("{}/s", rounded(rates.ours, DIGITS));
        let other = format!("{reference}: {}/s", rounded(rates.theirs, DIGITS));
        Self([name.to_owned(), own, other, ratio(&rates)])
    }

    /// A ratio of median latencies, of which less is better.
    pub(crate) fn latencies(name: &str, rounds: Rounds, reference: &str) -> Self {
        Self::seconds(name, &rounds.estimate(|sample| sample.median.as_secs_f64()), reference)
    }

    /// A ratio of CPU times for each call, of which less is better.
    pub(crate) fn cpu_times(name: &str, rounds: &[(Cost, Cost)], reference: &str) -> Self {
        let seconds = |cost: &Cost| cost.cpu_per_call.as_secs_f64();
        let rounds: Vec<_> = rounds.iter().map(|(ours, theirs)| (seconds(ours), seconds(theirs))).collect();
        Self::seconds(name, &Estimate::of_costs(&rounds), reference)
    }

    fn seconds(name: &str, seconds: &Estimate, reference: &str) -> Self {
        let mut row = Self::times(name, [seconds.ours, seconds.theirs].map(Duration::from_secs_f64).into(), reference);
        row.0[3] = ratio(seconds);
        row
    }

    /// A ratio of times, of which less is better.
    pub(crate) fn times(name: &str, (ours, theirs): (Duration, Duration), reference: &str) -> Self {
        let (own, other) = (format!("{ours:.1?}"), format!("{reference}: {theirs:.1?}"));
        Self([name.to_owned(), own, other, rounded(ours.div_duration_f64(theirs), RATIO_DIGITS).to_string()])
    }

    /// An amount, of which less is better.
    pub(crate) fn amount(name: &str, (amount, unit): (f64, &str)) -> Self {
        Self([name.to_owned(), format!("{} {unit}", rounded(amount, DIGITS)), String::new(), String::new()])
    }

    /// Shows a reference without a ratio.
    pub(crate) fn beside(mut self, reference: String) -> Self {
        self.0[2] = reference;
        self
    }

    fn parse(line: &str) -> Option<Self> {
        let cells = line.strip_prefix('|')?.strip_suffix('|')?.split('|').map(|cell| cell.trim().to_owned());
        cells.collect::<Vec<_>>().try_into().ok().map(Self)
    }
}

impl Display for Row {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "| {} |", self.0.join(" | "))
    }
}

fn ratio(estimate: &Estimate) -> String {
    format!("{} ± {}%", rounded(estimate.ours / estimate.theirs, DIGITS), (estimate.error * 100.0).ceil())
}

/// Rounds to a number of significant digits.
fn rounded(value: f64, digits: usize) -> f64 {
    let decimals = digits - 1;
    format!("{value:.decimals$e}").parse().unwrap_or(value)
}

fn merge(page: &str, new: &[Row]) -> Option<String> {
    let (before, rest) = page.split_once(HEADER)?;
    let mut rows: Vec<_> = rest.lines().map_while(Row::parse).collect();
    let after: String = rest.split_inclusive('\n').skip(rows.len()).collect();
    for Row(cells) in new {
        match rows.iter_mut().find(|row| row.0[0] == cells[0]) {
            Some(row) => row.0.clone_from(cells),
            None => rows.push(Row(cells.clone())),
        }
    }
    let table: String = rows.iter().map(|row| row.to_string() + "\n").collect();
    Some([before, HEADER, &table, &after].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_are_replaced_by_name_or_added() {
        let page = format!("before\n{HEADER}| a | 9.0 ms |  |  |\n| b | 1/s | x: 2/s | 0.50 |\n\nafter\n");
        let merged = merge(&page, &[Row::amount("a", (4.567, "ms")), Row::amount("c", (8_765.4, "s"))]).unwrap();
        let table = "| a | 4.57 ms |  |  |\n| b | 1/s | x: 2/s | 0.50 |\n| c | 8770 s |  |  |\n";
        assert_eq!(merged, format!("before\n{HEADER}{table}\nafter\n"));
    }
}
