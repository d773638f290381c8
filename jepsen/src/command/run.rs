//! `jepsen run`.

use std::path::PathBuf;
use std::process::ExitCode;
use std::str::FromStr;
use std::time::Duration;

use anyhow::Context;
use clap::{Args, ValueEnum};
use portcullis_jepsen::cluster::facility::{Facility, Prober};
use portcullis_jepsen::cluster::mark::Mark;
use portcullis_jepsen::cluster::network::{LinkKind, Network, NetworkChoice};
use portcullis_jepsen::cluster::{binary, leftovers, make_folder};
use portcullis_jepsen::run::{Plan, REPORT, run as run_plan};
use portcullis_jepsen::schedule::Nemesis;
use portcullis_jepsen::workload::{self, Kind, revocation};
use tokio::signal::unix::{SignalKind, signal};

use super::{external, output, tell};

/// The exit status after Ctrl-C.
const INTERRUPTED: u8 = 130;

#[derive(Debug, Args)]
pub(crate) struct Flags {
    /// The workload: see `jepsen list`
    #[arg(long, default_value = revocation::NAME, value_parser = known)]
    workload: Kind,
    /// The nemeses, as named by `jepsen list`, or `none`
    #[arg(long, default_value = "partition,kill", value_delimiter = ',')]
    nemesis: Vec<Asked>,
    /// The number of nodes
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..=9))]
    nodes: u64,
    /// How many of the nodes stay learners, which hold leases and serve clients but do not vote
    #[arg(long, default_value_t = 0, conflicts_with = "address")]
    learners: u64,
    /// The duration of the fault phase, in seconds
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    time: u64,
    /// The seed of the fault schedule
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// The number of clients
    #[arg(long, default_value_t = 24, value_parser = clap::value_parser!(u32).range(3..=1_000))]
    clients: u32,
    /// The percentage of calls that write; the default depends on the workload
    #[arg(long, value_parser = clap::value_parser!(u8).range(1..=90))]
    writes: Option<u8>,
    /// The minimum number of acknowledged revocations, or other writes, for the run to be conclusive
    #[arg(long, default_value_t = 30)]
    revokes_min: u64,
    /// The output directory for the history, logs and report; it must be empty
    #[arg(long)]
    dir: PathBuf,
    /// The `portcullis` binary; defaults to `PORTCULLIS_BIN`, then to the one next to this program
    #[arg(long)]
    binary: Option<PathBuf>,
    /// An older binary to start the nodes with; each node is upgraded when it restarts, and the rest one by one at the
    /// end
    #[arg(long, value_name = "BINARY", value_parser = older, conflicts_with = "address")]
    upgrade_from: Option<PathBuf>,
    /// The network between nodes
    #[arg(long, value_enum, default_value = "any")]
    network: Joined,
    #[command(flatten)]
    elsewhere: external::Flags,
}

pub(super) fn known(name: &str) -> Result<Kind, String> {
    workload::find(name).copied().ok_or_else(|| "no such workload: see `jepsen list`".to_owned())
}

fn older(path: &str) -> Result<PathBuf, &'static str> {
    let found = std::fs::canonicalize(path).ok().filter(|path| path.is_file());
    found.ok_or("there is no such file: name an older build of `portcullis`")
}

/// A nemesis, or none.
#[derive(Clone, Copy, Debug)]
enum Asked {
    Nobody,
    Somebody(Nemesis),
}

impl Asked {
    fn needs_switch(self) -> bool {
        match self {
            Self::Nobody => false,
            Self::Somebody(nemesis) => nemesis.needs().contains(&Facility::Switch),
        }
    }
}

impl FromStr for Asked {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let found = Nemesis::named(text).map(Self::Somebody);
        let nobody = (text == "none").then_some(Self::Nobody);
        found.or(nobody).ok_or_else(|| "no such nemesis: see `jepsen list`".to_owned())
    }
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Joined {
    /// Namespaces if they work, else loopback
    Any,
    /// Namespaces, with no fallback
    Namespaces,
    /// Loopback, which supports no network faults
    Loopback,
}

pub(crate) fn run(flags: &Flags) -> anyhow::Result<ExitCode> {
    if flags.elsewhere.is_asked_for() {
        return run_external(flags);
    }
    check_learners(flags)?;
    let removed = leftovers::remove()?;
    if removed != leftovers::Removed::default() {
        eprintln!("removed the leftovers of a dead harness: {removed}");
    }
    let binary = binary::find(flags.binary.as_deref())?;
    anyhow::ensure!(
        flags.upgrade_from.as_ref() != Some(&binary),
        "`{}` is the upgrade target: name an older build with --upgrade-from",
        binary.display()
    );
    make_folder(&flags.dir)?;
    let folder = flags.dir.canonicalize()?;
    let wanted = match flags.network {
        Joined::Any => NetworkChoice::Any,
        Joined::Namespaces => NetworkChoice::Namespaces,
        Joined::Loopback => NetworkChoice::Loopback,
    };
    let mark = Mark::own()?;
    let wires =
        if flags.nemesis.iter().copied().any(Asked::needs_switch) { LinkKind::Switch } else { LinkKind::Kernel };
    let joined = Network::make(wanted, wires, flags.nodes, mark);
    // Everything else works without the switch. Nemeses that need it are skipped.
    let (network, lesser) = joined.or_else(|error| match wires {
        LinkKind::Switch => Network::make(wanted, LinkKind::Kernel, flags.nodes, mark),
        LinkKind::Kernel => Err(error),
    })?;
    let (nemeses, skipped) =
        choose(flags.workload, &flags.nemesis, &Prober::new(&network, lesser.as_deref(), mark, &folder, Some(&binary)));
    for skipped in &skipped {
        eprintln!("SKIPPED: {skipped}");
    }
    let plan = Plan {
        workload: flags.workload,
        writes: flags.writes,
        seed: flags.seed,
        needs: nemeses.iter().flat_map(|nemesis| nemesis.needs()).copied().collect(),
        nemeses,
        skipped,
        nodes: flags.nodes,
        learners: flags.learners,
        clients: flags.clients,
        time: Duration::from_secs(flags.time),
        revokes_min: flags.revokes_min,
        binary,
        upgrade_from: flags.upgrade_from.clone(),
        folder,
    };
    // This must happen before any other thread starts, because a thread inherits its parent's namespace.
    network.enter()?;
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    runtime.block_on(until_stopped(&plan, network))
}

fn run_external(flags: &Flags) -> anyhow::Result<ExitCode> {
    anyhow::ensure!(
        flags.workload.name == revocation::NAME,
        "an external system is supported by the workload `{}` only",
        revocation::NAME
    );
    make_folder(&flags.dir)?;
    let (system, name) = flags.elsewhere.system();
    let plan = portcullis_jepsen::external::Plan {
        system: name,
        seed: flags.seed,
        clients: flags.clients,
        writes: flags.writes,
        time: Duration::from_secs(flags.time),
        revokes_min: flags.revokes_min,
        folder: flags.dir.canonicalize()?,
    };
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let assessment = runtime.block_on(portcullis_jepsen::external::run(&plan, &system))?;
    output::line(plan.folder.join(REPORT).display());
    Ok(tell(&assessment))
}

fn check_learners(flags: &Flags) -> anyhow::Result<()> {
    let Flags { nodes, learners, .. } = flags;
    anyhow::ensure!(learners < nodes, "--learners {learners} leaves no voter among {nodes} nodes: give more --nodes");
    anyhow::ensure!(
        !flags.workload.has_shard() || (*nodes > 1 && *learners == 0),
        "`{}` needs a node for the root and voters for the shard: give --nodes 4, and no --learners",
        flags.workload.name
    );
    let replaces_voters = |asked: &Asked| matches!(asked, Asked::Somebody(Nemesis::Operator | Nemesis::Corrupt));
    let needs_voters = flags.workload.name == workload::backup::KIND.name || flags.nemesis.iter().any(replaces_voters);
    anyhow::ensure!(
        *learners == 0 || !needs_voters,
        "`backup`, `operator` and `corrupt` take every node for a voter: leave out --learners {learners}"
    );
    Ok(())
}

/// Runs to completion or until interrupted. Either way the cluster is dropped, which removes its processes and
/// namespaces.
async fn until_stopped(plan: &Plan, network: Network) -> anyhow::Result<ExitCode> {
    let mut terminate = signal(SignalKind::terminate())?;
    tokio::select! {
        ended = run_plan(plan, network) => {
            let assessment = ended.with_context(|| format!("the logs of the nodes are in `{}`", plan.folder.display()))?;
            output::line(plan.folder.join(REPORT).display());
            Ok(tell(&assessment))
        }
        interrupted = tokio::signal::ctrl_c() => {
            interrupted?;
            Ok(interrupted_run())
        }
        _ = terminate.recv() => Ok(interrupted_run()),
    }
}

fn interrupted_run() -> ExitCode {
    eprintln!("interrupted: removing the nodes and their namespaces, keeping the partial history");
    ExitCode::from(INTERRUPTED)
}

/// Returns the nemeses that can run, and the skipped ones with their reasons.
fn choose(workload: Kind, asked: &[Asked], lab: &Prober<'_>) -> (Vec<Nemesis>, Vec<String>) {
    let (mut acting, mut skipped) = (Vec::new(), Vec::new());
    for asked in asked {
        match asked {
            Asked::Nobody => {}
            Asked::Somebody(nemesis) if acting.contains(nemesis) => {}
            Asked::Somebody(nemesis) => {
                match obstacle(workload, *nemesis, &acting).or_else(|| lab.obstacle(nemesis.needs())) {
                    Some(why) => skipped.push(format!("{}: {why}", nemesis.name())),
                    None => acting.push(*nemesis),
                }
            }
        }
    }
    (acting, skipped)
}

fn obstacle(workload: Kind, nemesis: Nemesis, acting: &[Nemesis]) -> Option<String> {
    workload.obstacle(nemesis).map(str::to_owned).or_else(|| conflict(nemesis, acting))
}

/// Returns the reason why a nemesis conflicts with those already selected, if it does.
fn conflict(nemesis: Nemesis, acting: &[Nemesis]) -> Option<String> {
    let exclusive: [&[Nemesis]; 2] =
        [&[Nemesis::Wan, Nemesis::Slow, Nemesis::Lag], &[Nemesis::Wan, Nemesis::Bandwidth]];
    let clashes = |other: &&Nemesis| exclusive.iter().any(|group| group.contains(&nemesis) && group.contains(other));
    if let Some(first) = acting.iter().find(clashes) {
        return Some(format!("it would undo the link settings of `{}`, which is part of this run", first.name()));
    }
    let [wall, all] = [Facility::WallClocks, Facility::Clocks];
    let other = if nemesis.needs().contains(&wall) { all } else { wall };
    let moves = |nemesis: &Nemesis| nemesis.needs().iter().any(|need| [wall, all].contains(need));
    let first = acting.iter().find(|acting| moves(&nemesis) && acting.needs().contains(&other))?;
    Some(format!("a run shifts either wall clocks or all clocks, and `{}` is part of this run", first.name()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn network_faults_are_skipped_on_loopback() {
        let (network, lesser) =
            Network::make(NetworkChoice::Loopback, LinkKind::Kernel, 3, Mark::own().unwrap()).unwrap();
        let folder = tempfile::tempdir().unwrap();
        let lab = Prober::new(&network, lesser.as_deref(), Mark::own().unwrap(), folder.path(), None);
        let asked = [Nemesis::Partition, Nemesis::Kill, Nemesis::Pause, Nemesis::Restart, Nemesis::Loss];
        let (acting, skipped) = choose(revocation::KIND, &asked.map(Asked::Somebody), &lab);
        assert_eq!(acting, [Nemesis::Kill, Nemesis::Pause, Nemesis::Restart]);
        assert_eq!(skipped, ["partition: loopback was requested", "loss: loopback was requested"]);
    }

    #[test]
    fn a_nemesis_that_the_workload_cannot_check_is_skipped() {
        let obstacle = |workload, nemesis| obstacle(workload, nemesis, &[]).is_some();
        assert!(obstacle(workload::expiry::KIND, Nemesis::ClockRate));
        assert!(!obstacle(workload::expiry::KIND, Nemesis::Clock) && !obstacle(revocation::KIND, Nemesis::ClockRate));
        assert!(
            obstacle(workload::keys::KIND, Nemesis::Membership) && !obstacle(revocation::KIND, Nemesis::Membership)
        );
    }
}
