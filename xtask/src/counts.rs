//! `bench counts`: counts the work of fixed workloads, and compares it with the record in `tests/counts/counts.tsv`.
//!
//! A time varies by more than most gains, and a count does not. The harnesses for callgrind start a process for each workload and
//! report only its own events, so this calls it directly.

use std::fmt::Write as _;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};

use crate::cargo::Cargo;
use crate::files::{self, Scratch};
use crate::steps::Outcome;
use crate::{toolchain, tools};

const RECORD: &str = "tests/counts/counts.tsv";
const UNITS: [&str; 4] = ["instructions", "allocations", "gets", "puts"];
/// The share by which a count may exceed its record.
const RISE_MAX: f64 = 0.03;
/// A rise below this is noise, however small the record.
const NOISE: f64 = 0.02;

/// A workload, with its counts for one item.
type Row = (String, [f64; UNITS.len()]);

/// Prints the counts beside their record, which `--record` replaces.
pub(crate) fn run(cargo: &Cargo, args: &[&str]) -> Result<()> {
    let records = match args {
        [] => false,
        ["--record"] => true,
        _ => bail!("unknown arguments `{}`; `bench counts` takes only `--record`", args.join(" ")),
    };
    let rows = measure(cargo)?;
    let path = cargo.root().join(RECORD);
    print!("{}", table(&rows, &recorded(&path)?.1));
    if records {
        let mut text = format!("{}\t{}\n", toolchain::target()?, UNITS.join("\t"));
        for (name, counts) in &rows {
            writeln!(text, "{name}\t{}", counts.map(|count| format!("{count:.2}")).join("\t"))?;
        }
        files::write(&path, text)?;
    }
    Ok(())
}

/// Fails if a count has risen without a new record.
pub(crate) fn check(cargo: &Cargo) -> Result<Outcome> {
    let (target, record) = recorded(&cargo.root().join(RECORD))?;
    if !tools::is_on_path("valgrind") || target != toolchain::target()? {
        return Ok(Outcome::Skipped(format!("it needs valgrind, on {target}")));
    }
    let rows = measure(cargo)?;
    print!("{}", table(&rows, &record));
    let risen = rises(&rows, &record);
    ensure!(risen.is_empty(), "{}: remove the work, or run `cargo xtask bench counts --record`", risen.join("; "));
    Ok(Outcome::Passed)
}

fn measure(cargo: &Cargo) -> Result<Vec<Row>> {
    ensure!(tools::is_on_path("valgrind"), "`bench counts` needs valgrind: install that package");
    cargo.run(["build", "--locked", "--profile", "counts", "--package", "portcullis-counts"])?;
    let folder = cargo.target().join("counts");
    let scratch = Scratch::new("counts")?;
    let profiles = folder.join("profiles");
    files::create_empty_dir(&profiles)?;
    let mut callgrind = Command::new("valgrind");
    callgrind.args(["--tool=callgrind", "--quiet", "--dump-before=portcullis_counts::boundary"]);
    callgrind.arg(format!("--callgrind-out-file={}/part", profiles.display()));
    let printed = toolchain::output(callgrind.arg(folder.join("portcullis-counts")).env("TMPDIR", &scratch.0))?;
    eprintln!(
        "xtask: `callgrind_annotate {}/part.N` shows a profile; the first workload has N = 2, the next 4",
        profiles.display()
    );
    let mut rows = Vec::new();
    for (line, part) in printed.lines().zip((2..).step_by(2)) {
        let profile = String::from_utf8(files::read(&profiles.join(format!("part.{part}")))?)?;
        let total = profile.lines().find_map(|line| line.strip_prefix("totals: ")).context("a profile has no total")?;
        let (name, [items, allocations, gets, puts]) = parse(line)?;
        rows.push((name, [total.trim().parse()?, allocations, gets, puts].map(|count| count / items)));
    }
    Ok(rows)
}

/// Returns the target on which the record was made, and its rows.
fn recorded(path: &Path) -> Result<(String, Vec<Row>)> {
    let text = String::from_utf8(files::read(path)?)?;
    let target = text.split('\t').next().unwrap_or_default().to_owned();
    Ok((target, text.lines().skip(1).map(parse).collect::<Result<_>>()?))
}

fn parse(line: &str) -> Result<Row> {
    let mut fields = line.split('\t');
    let name = fields.next().unwrap_or_default().to_owned();
    let numbers: Option<Vec<f64>> = fields.map(|field| field.parse().ok()).collect();
    let counts = numbers.and_then(|numbers| numbers.try_into().ok());
    Ok((name, counts.with_context(|| format!("`{line}` is not a name and four numbers"))?))
}

fn rises(rows: &[Row], record: &[Row]) -> Vec<String> {
    let mut found = Vec::new();
    for (name, counts) in rows {
        let Some((_, earlier)) = record.iter().find(|(recorded, _)| recorded == name) else {
            found.push(format!("{name} has no record"));
            continue;
        };
        for ((unit, now), then) in UNITS.iter().zip(counts).zip(earlier) {
            if now - then > (then * RISE_MAX).max(NOISE) {
                found.push(format!("the {unit} of {name} rose from {then:.2} to {now:.2}"));
            }
        }
    }
    found
}

fn table(rows: &[Row], record: &[Row]) -> String {
    let line = |name: &str, cells: [String; 4]| format!("{name:<24}{}\n", cells.map(|it| format!("{it:>20}")).concat());
    let mut text = line("", UNITS.map(str::to_owned));
    for (name, counts) in rows {
        let earlier = record.iter().find(|(recorded, _)| recorded == name).map_or([0.0; 4], |(_, counts)| *counts);
        let cell = |at: usize| match counts[at] / earlier[at] {
            ratio if ratio.is_finite() => format!("{:.1} ({:+.1}%)", counts[at], (ratio - 1.0) * 100.0),
            _ => format!("{:.1}", counts[at]),
        };
        text += &line(name, std::array::from_fn(cell));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_rise_of_over_three_percent_fails() {
        let record = [parse("a write\t1000\t100\t0\t10").unwrap()];
        let risen = |line| rises(&[parse(line).unwrap()], &record).join("; ");
        assert_eq!(risen("a write\t1029\t50\t0.01\t10"), "");
        assert_eq!(risen("a write\t1031\t100\t0\t10"), "the instructions of a write rose from 1000.00 to 1031.00");
        assert_eq!(risen("a write\t1000\t100\t1\t10"), "the gets of a write rose from 0.00 to 1.00");
        assert_eq!(risen("a check\t1\t1\t1\t1"), "a check has no record");
    }
}
