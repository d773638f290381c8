//! The comparison table of `docs/reference/benchmarks.md`, and its chart.

use std::fmt::{self, Display, Write};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};

use crate::drive::Sample;

const HEADER: &str = "| Measurement | Portcullis | Reference | Result | Target |\n|---|---|---|---|---|\n";
const AT_LEAST: &str = "at least";
const AT_MOST: &str = "at most";
/// The position of the target in the chart, and its distance from the start of the bars, in pixels.
const TARGET_X: f64 = 570.0;
const TARGET_WIDTH: f64 = 200.0;
const ROW_HEIGHT: usize = 22;

/// One line of the table.
pub(crate) struct Row([String; 5]);

impl Row {
    /// A ratio of rates, of which more is better.
    pub(crate) fn rates(name: &str, (ours, theirs): (Sample, Sample), reference: &str, target: f64) -> Self {
        let (own, other) = (format!("{:.0}/s", ours.rate), format!("{reference}: {:.0}/s", theirs.rate));
        Self([name.to_owned(), own, other, format!("{:.2}", ours.rate / theirs.rate), format!("{AT_LEAST} {target}")])
    }

    /// A ratio of times, of which less is better.
    pub(crate) fn times(name: &str, (ours, theirs): (Duration, Duration), reference: &str, target: f64) -> Self {
        let (own, other) = (format!("{ours:.2?}"), format!("{reference}: {theirs:.2?}"));
        Self([
            name.to_owned(),
            own,
            other,
            format!("{:.2}", ours.div_duration_f64(theirs)),
            format!("{AT_MOST} {target}"),
        ])
    }

    /// An amount, of which less is better.
    pub(crate) fn amount(name: &str, (amount, unit): (f64, &str), target: f64) -> Self {
        Self([
            name.to_owned(),
            String::new(),
            String::new(),
            format!("{amount:.1} {unit}"),
            format!("{AT_MOST} {target} {unit}"),
        ])
    }

    pub(crate) fn without_target(mut self) -> Self {
        self.0[4].clear();
        self
    }

    /// Shows a reference that the result does not depend on.
    pub(crate) fn beside(mut self, reference: String) -> Self {
        self.0[2] = reference;
        self
    }

    fn parse(line: &str) -> Option<Self> {
        let cells = line.strip_prefix('|')?.strip_suffix('|')?.split('|').map(|cell| cell.trim().replace("**", ""));
        cells.collect::<Vec<_>>().try_into().ok().map(Self)
    }

    /// Returns how much of the target is reached: 1 or more if it is met.
    fn attainment(&self) -> Option<f64> {
        let number = |cell: &str| cell.split(' ').find_map(|word| word.parse::<f64>().ok());
        let (result, target) = (number(&self.0[3])?, number(&self.0[4])?);
        Some(if self.0[4].starts_with(AT_LEAST) { result / target } else { target / result })
    }
}

impl Display for Row {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [name, ours, reference, result, target] = &self.0;
        let bold = if self.attainment().is_some_and(|attainment| attainment < 1.0) { "**" } else { "" };
        write!(out, "| {name} | {ours} | {reference} | {bold}{result}{bold} | {target} |")
    }
}

/// Replaces or adds rows of the table, and draws the chart again.
pub(crate) fn write(docs: &Path, rows: &[Row]) -> Result<()> {
    let path = docs.join("benchmarks.md");
    let (page, rows) =
        merge(&std::fs::read_to_string(&path)?, rows).context("benchmarks.md has no comparison table")?;
    std::fs::write(path, page)?;
    Ok(std::fs::write(docs.join("benchmarks.svg"), chart(&rows)?)?)
}

fn merge(page: &str, new: &[Row]) -> Option<(String, Vec<Row>)> {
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
    Some(([before, HEADER, &table, &after].concat(), rows))
}

/// Draws each result as a share of its target.
fn chart(rows: &[Row]) -> Result<String, fmt::Error> {
    let bars: Vec<_> = rows.iter().filter_map(|row| Some((row.0[0].replace('`', ""), row.attainment()?))).collect();
    let (height, left) = (ROW_HEIGHT * (bars.len() + 2), TARGET_X - TARGET_WIDTH);
    let mut svg = String::new();
    writeln!(
        svg,
        r#"<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 740 {height}" font-family="sans-serif" font-size="13">"#
    )?;
    writeln!(svg, r#"<rect width="100%" height="100%" fill="white"/>"#)?;
    for (nth, (name, attainment)) in bars.iter().enumerate() {
        let (y, width) = (ROW_HEIGHT * (nth + 2), TARGET_WIDTH * attainment.min(1.5));
        let colour = if *attainment < 1.0 { "#c2410c" } else { "#2563eb" };
        writeln!(svg, r#"<text x="{}" y="{y}" text-anchor="end">{name}</text>"#, left - 8.0)?;
        writeln!(svg, r#"<rect x="{left}" y="{}" width="{width:.0}" height="15" fill="{colour}"/>"#, y - 12)?;
        writeln!(svg, r#"<text x="690" y="{y}">{:.0}%</text>"#, attainment * 100.0)?;
    }
    writeln!(svg, r#"<path d="M{TARGET_X} {ROW_HEIGHT}V{height}" stroke="black"/>"#)?;
    writeln!(svg, r#"<text x="{TARGET_X}" y="16" text-anchor="middle">target</text></svg>"#)?;
    Ok(svg)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_are_replaced_by_name_and_misses_are_bold() {
        let page = format!(
            "before\n{HEADER}| a |  |  | **9.0 ms** | at most 5 ms |\n| b | 1/s | x: 2/s | 0.50 | at least 0.4 |\n\nafter\n"
        );
        let (merged, rows) =
            merge(&page, &[Row::amount("a", (4.0, "ms"), 5.0), Row::amount("c", (8.0, "s"), 4.0)]).unwrap();
        let table = "| a |  |  | 4.0 ms | at most 5 ms |\n| b | 1/s | x: 2/s | 0.50 | at least 0.4 |\n| c |  |  | **8.0 s** | at most 4 s |\n";
        assert_eq!(merged, format!("before\n{HEADER}{table}\nafter\n"));
        assert_eq!(rows.iter().map(Row::attainment).collect::<Vec<_>>(), [Some(1.25), Some(1.25), Some(0.5)]);
        assert!(chart(&rows).unwrap().contains(">50%<"));
    }
}
