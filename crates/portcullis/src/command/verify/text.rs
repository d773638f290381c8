//! The tables and lines of a result, which the terminal and the report share.

use portcullis_cli::{Output, output};

use super::summary::{Calls, Summary, time};

/// A header and its rows.
pub(super) type Table = (&'static [&'static str], Vec<Vec<String>>);

/// Prints a result, with the verdict as the last line.
pub(super) fn print(summary: &Summary) {
    for (header, rows) in tables(summary) {
        output::rows(Output::Table, header, &rows);
        output::line("");
    }
    findings(summary).iter().for_each(output::line);
    output::line(summary.verdict.sentence());
}

/// Prints the table of endpoints as CSV, and the findings and the verdict to standard error.
pub(super) fn print_csv(summary: &Summary) {
    let [(header, rows), _] = tables(summary);
    output::rows(Output::Csv, header, &rows);
    eprintln!("{}\n{}", findings(summary).join("\n"), summary.verdict.sentence());
}

pub(super) fn tables(summary: &Summary) -> [Table; 2] {
    let endpoints = summary.endpoints.iter().map(|endpoint| {
        let [ok, failed, gap, p50, p99, _] = cells(&endpoint.checks);
        let stale = endpoint.stale_answers.to_string();
        let revocations = endpoint.revocations.ok.to_string();
        vec![endpoint.endpoint.clone(), ok, failed, stale, gap, p50, p99, revocations]
    });
    let calls = [("check", &summary.checks), ("grant", &summary.grants), ("revoke", &summary.revocations)];
    let calls = calls.map(|(name, calls)| std::iter::once(name.to_owned()).chain(cells(calls)).collect());
    [
        (&["endpoint", "checks", "failed", "stale", "longest gap", "p50", "p99", "revocations"], endpoints.collect()),
        (&["call", "ok", "failed", "longest gap", "p50", "p99", "max"], calls.into()),
    ]
}

pub(super) fn findings(summary: &Summary) -> Vec<String> {
    let mut lines = Vec::new();
    for endpoint in &summary.endpoints {
        lines.extend(endpoint.last_error.iter().map(|error| format!("last error at {}: {error}", endpoint.endpoint)));
    }
    lines.extend(summary.not_observed.iter().map(|missing| format!("not observed: {missing}")));
    lines.push(format!("longest gap without a revocation: {}", time(summary.revocations.longest_gap_us)));
    let Summary { stale_answers, checks, consistency, duration_us, .. } = summary;
    lines.push(format!(
        "stale answers: {stale_answers} of {} {consistency} checks in {}",
        checks.ok,
        time(*duration_us)
    ));
    lines.extend(summary.stale_examples.iter().map(|example| format!("  {example}")));
    lines
}

fn cells(calls: &Calls) -> [String; 6] {
    let [p50, p99, max] = [calls.p50_us, calls.p99_us, calls.max_us].map(|us| us.map_or_else(|| "-".to_owned(), time));
    [calls.ok.to_string(), calls.failed.to_string(), time(calls.longest_gap_us), p50, p99, max]
}
