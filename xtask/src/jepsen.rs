//! `jepsen`: real nodes under faults, run by the binary `jepsen` of the harness.

use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Command, ExitStatus};

use anyhow::{Context, Result};

use crate::cargo::Cargo;
use crate::{files, setup, subprocess};

/// A line of `jepsen/plans.txt`.
pub(crate) struct Plan {
    /// The name of the step, and of its folder in `target/jepsen`.
    pub(crate) name: String,
    args: Vec<String>,
}

impl Plan {
    /// Whether the plan's last argument expects the binary of the last release.
    pub(crate) fn upgrades(&self) -> bool {
        self.args.last().is_some_and(|flag| flag == "--upgrade-from")
    }
}

/// Reads the plans of a checkout.
pub(crate) fn plans(checkout: &Path) -> Result<Vec<Plan>> {
    let text = String::from_utf8(files::read(&checkout.join("jepsen/plans.txt"))?)?;
    let plan = |line: &str| {
        let mut words = line.split_whitespace().map(str::to_owned);
        Some(Plan { name: words.next()?, args: words.collect() })
    };
    Ok(text.lines().filter(|line| !line.starts_with('#')).filter_map(plan).collect())
}

/// Builds the harness and `portcullis`, runs the harness with these arguments, and returns its exit status.
pub(crate) fn run(cargo: &Cargo, args: &[&str]) -> Result<ExitStatus> {
    cargo.build(&["--bin", "portcullis", "--bin", "jepsen"])?;
    subprocess::status(command(cargo)?.args(args))
}

/// Runs a plan with the binaries that are already built. Returns the faults that this machine cannot inject, with the reasons.
pub(crate) fn run_plan(cargo: &Cargo, plan: &Plan, upgrade_from: Option<&Path>) -> Result<Vec<String>> {
    let folder = cargo.target().join("jepsen").join(&plan.name);
    files::remove_dir(&folder)?;
    let mut command = command(cargo)?;
    command.args(&plan.args).args(upgrade_from).arg("--dir").arg(&folder);
    subprocess::finish(command)
        .with_context(|| format!("see the history, logs and report in `{}`", folder.display()))?;
    if plan.args[0] == "run" {
        return skipped_in(&folder);
    }
    // Other commands make many runs, and fail if they cannot inject a fault. Those that detect a mutant keep gigabytes of node data.
    files::remove_dir(&folder)?;
    Ok(Vec::new())
}

/// Returns the faults that a run skipped. They are listed in the first record of its history, which describes the run.
fn skipped_in(run: &Path) -> Result<Vec<String>> {
    let path = run.join("history.jsonl");
    let history = File::open(&path).with_context(|| format!("cannot open `{}`", path.display()))?;
    let mut record = String::new();
    BufReader::new(history).read_line(&mut record)?;
    skipped(&record).with_context(|| format!("`{}` begins otherwise", path.display()))
}

fn skipped(record: &str) -> Result<Vec<String>> {
    #[derive(serde::Deserialize)]
    struct Run {
        skipped: Vec<String>,
    }
    Ok(serde_json::from_str::<Run>(record)?.skipped)
}

fn command(cargo: &Cargo) -> Result<Command> {
    setup::try_install_fault_tools()?;
    let mut command = Command::new(cargo.binary("jepsen"));
    command.env("PORTCULLIS_BIN", cargo.binary("portcullis"));
    Ok(command)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skipped_faults_are_read_from_the_first_record() {
        let record = |skipped: &str| format!("{{\"record\":\"run\",\"seed\":7,\"skipped\":[{skipped}],\"nodes\":3}}");
        assert_eq!(skipped(&record("\"loss: no nft\"")).unwrap(), ["loss: no nft"]);
        assert!(skipped(&record("")).unwrap().is_empty());
        assert!(skipped("{\"record\":\"phase\"}").is_err());
    }
}
