//! `jepsen`: real nodes under faults, run by the binary `jepsen` of the harness.

use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Command, ExitStatus};

use anyhow::{Context, Result};

use crate::cargo::Cargo;
use crate::{files, setup, subprocess};

/// A harness run that is part of `test`.
pub(crate) struct Plan {
    /// The run's folder in `target/jepsen`.
    name: &'static str,
    args: &'static str,
}

pub(crate) const DEFAULT: Plan =
    Plan { name: "3-nodes", args: "--nodes 3 --nemesis partition,pause,kill --seed 7 --time 20" };
pub(crate) const FIVE_NODES: Plan =
    Plan { name: "5-nodes", args: "--nodes 5 --nemesis partition,kill --seed 8 --time 20" };
pub(crate) const JSON: Plan = Plan {
    name: "json",
    args: "--nodes 3 --workload revocation-json --nemesis partition,pause,kill --seed 7 --time 40",
};
pub(crate) const AUTHZEN: Plan = Plan {
    name: "authzen",
    args: "--nodes 3 --workload revocation-authzen --nemesis partition,pause,kill --seed 7 --time 40",
};
pub(crate) const OPENFGA: Plan = Plan {
    name: "openfga",
    args: "--nodes 3 --workload revocation-openfga --nemesis partition,pause,kill --seed 7 --time 40",
};
pub(crate) const BULK: Plan = Plan { name: "bulk", args: "--nodes 3 --workload bulk --nemesis wan --seed 1 --time 36" };
pub(crate) const BACKUP: Plan = Plan {
    name: "backup",
    args: "--nodes 3 --workload backup --nemesis partition,pause,kill --seed 7 --time 40 --clients 12",
};
pub(crate) const LINKS: Plan = Plan {
    name: "links",
    args: "--nodes 4 --learners 1 --workload revocation-stream --nemesis mtu,flap --seed 1 --time 35 --clients 12",
};
pub(crate) const SHARD: Plan = Plan {
    name: "shard",
    args: "--nodes 4 --workload revocation-shard --nemesis partition,pause,kill --seed 7 --time 40 --clients 12",
};
pub(crate) const OCEAN: Plan = Plan {
    name: "ocean",
    args: "--nodes 4 --workload revocation-shard --nemesis ocean,pause --seed 7 --time 40 --clients 12",
};
pub(crate) const SHARD_KEYS: Plan = Plan {
    name: "shard-keys",
    args: "--nodes 4 --workload keys-shard --nemesis partition,pause,kill --seed 7 --time 40 --clients 12",
};
/// A move needs majorities in up to three shards, and this seed leaves time for that between the faults.
pub(crate) const MOVES: Plan = Plan {
    name: "moves",
    args: "--nodes 4 --workload revocation-shard --nemesis move,partition,pause,kill --seed 2 --time 60 --clients 12",
};
pub(crate) const REGIONS: Plan =
    Plan { name: "regions", args: "--nodes 3 --workload locks --nemesis region --seed 1 --time 35 --clients 12" };
/// With this seed, each operator mistake is injected once.
pub(crate) const OPERATOR: Plan = Plan { name: "operator", args: "--nodes 3 --nemesis operator --seed 103 --time 58" };
/// The seed aims half of the faults at the leader.
pub(crate) const CLOCKS: Plan =
    Plan { name: "clocks", args: "--nodes 3 --workload expiry --nemesis clock-far --seed 1012 --time 40 --clients 8" };
pub(crate) const UPGRADE: Plan =
    Plan { name: "upgrade", args: "--nodes 3 --nemesis restart,partition --seed 9 --time 40" };

/// Builds the harness and `portcullis`, runs the harness with these arguments, and returns its exit status.
pub(crate) fn run(cargo: &Cargo, args: &[&str]) -> Result<ExitStatus> {
    cargo.build(&["--bin", "portcullis", "--bin", "jepsen"])?;
    subprocess::status(command(cargo)?.args(args))
}

/// Runs a plan with the binaries that are already built. Returns the faults that this machine cannot inject, with the reasons.
pub(crate) fn run_plan(cargo: &Cargo, plan: &Plan, upgrade_from: Option<&Path>) -> Result<Vec<String>> {
    let folder = cargo.target().join("jepsen").join(plan.name);
    files::remove_dir(&folder)?;
    let mut command = command(cargo)?;
    command.arg("run").args(plan.args.split(' ')).arg("--dir").arg(&folder);
    if let Some(binary) = upgrade_from {
        command.arg("--upgrade-from").arg(binary);
    }
    subprocess::finish(command)
        .with_context(|| format!("see the history, logs and report in `{}`", folder.display()))?;
    skipped_in(&folder)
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
