//! `jepsen mutants`.

use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};
use std::time::{Duration, Instant};

use anyhow::Context;
use clap::Args;
use portcullis_jepsen::cluster::mark::Mark;
use portcullis_jepsen::cluster::network::{Network, NetworkChoice};
use portcullis_jepsen::cluster::{binary, make_folder};
use portcullis_jepsen::mutants::scenario::Scenario;
use portcullis_jepsen::mutants::{ALL, Detection, Mutant, Runs, VARIABLE, noticed};
use portcullis_jepsen::workload::Kind;

use super::child::Child;
use super::output::line;

#[derive(Debug, Args)]
pub(crate) struct Flags {
    /// The mutants to test; defaults to all
    #[arg(long, value_delimiter = ',', value_parser = known)]
    only: Vec<Mutant>,
    /// The maximum number of runs or scenario attempts to detect a mutant
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..=1_000))]
    runs: u64,
    /// The workload, overriding the mutant's default
    #[arg(long, value_parser = super::run::known)]
    workload: Option<Kind>,
    /// The seed of the first run, incremented for each further run
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// The duration of each run's fault phase, in seconds
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u64).range(5..=3_600))]
    time: u64,
    /// The number of nodes
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u64).range(3..=9))]
    nodes: u64,
    /// The output directory; it must be empty
    #[arg(long)]
    dir: PathBuf,
    /// The `portcullis` binary, built with the feature `planted-faults`; defaults to `PORTCULLIS_BIN`
    #[arg(long)]
    binary: Option<PathBuf>,
    /// Enable no mutant: the same runs and scenarios must then detect nothing
    #[arg(long)]
    sound: bool,
    /// Run one scenario in this process
    #[arg(long, hide = true, value_parser = scene)]
    scene: Option<Scenario>,
}

/// How a mutant was detected.
struct Noticed {
    runs: u64,
    took: Duration,
    what: String,
}

/// The prefix with which a scenario reports a violation.
const WRONG: &str = "WRONG: ";
/// The file in a scenario's directory that holds its output.
const SCENE: &str = "scene.txt";

fn known(text: &str) -> Result<Mutant, String> {
    let found = ALL.iter().find(|mutant| mutant.name == text).copied();
    found.ok_or_else(|| "no such mutant: see `jepsen list`".to_owned())
}

fn scene(text: &str) -> Result<Scenario, String> {
    Scenario::ALL.into_iter().find(|scene| scene.name() == text).ok_or_else(|| "no such scenario".to_owned())
}

pub(crate) fn run(flags: &Flags) -> anyhow::Result<ExitCode> {
    let binary = binary::find(flags.binary.as_deref())?;
    make_folder(&flags.dir)?;
    if let Some(scene) = flags.scene {
        return play(flags, &binary, scene);
    }
    let chosen = if flags.only.is_empty() { ALL.to_vec() } else { flags.only.clone() };
    let mut missed = 0_usize;
    line(format_args!("{:<10} {:>4} {:>7}  noticed by", "rule", "runs", "seconds"));
    for mutant in &chosen {
        if let Some(Noticed { runs, took, what }) = hunt(flags, &binary, mutant)? {
            line(format_args!("{:<10} {runs:>4} {:>7.1}  {what}", mutant.name, took.as_secs_f64()));
        } else {
            missed += 1;
            line(format_args!("{:<10} {:>4} {:>7}  NOT DETECTED: {}", mutant.name, flags.runs, "", mutant.what));
        }
    }
    line(format_args!("{} of {} were detected", chosen.len() - missed, chosen.len()));
    let expected = if flags.sound { chosen.len() } else { 0 };
    Ok(if missed == expected { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Repeats runs or scenarios until the mutant is detected or the attempts are used up.
fn hunt(flags: &Flags, binary: &Path, mutant: &Mutant) -> anyhow::Result<Option<Noticed>> {
    let began = Instant::now();
    let setting = (!flags.sound).then(|| mutant.told());
    let found = match mutant.hunt {
        Detection::Runs(runs) => in_runs(flags, binary, (mutant, runs), setting.as_deref())?,
        Detection::Scene(scene) => in_scene(flags, binary, (mutant, scene), setting.as_deref())?,
    };
    Ok(found.map(|(runs, what)| Noticed { runs, took: began.elapsed(), what }))
}

fn in_runs(
    flags: &Flags,
    binary: &Path,
    (mutant, runs): (&Mutant, Runs),
    told: Option<&str>,
) -> anyhow::Result<Option<(u64, String)>> {
    for (run, seed) in (1..=flags.runs).zip(flags.seed..) {
        let folder = flags.dir.join(format!("{}-seed-{seed}", mutant.name));
        let child = Child {
            workload: flags.workload.map_or(runs.workload, |workload| workload.name),
            nodes: flags.nodes,
            nemeses: runs.nemeses,
            seed,
            time: Duration::from_secs(flags.time),
            binary,
            folder: &folder,
            broken: told,
        };
        let assessment = child.run()?;
        if let Some(violation) = noticed(&assessment.violations) {
            return Ok(Some((run, violation.rule.to_string())));
        }
    }
    Ok(None)
}

/// Runs a scenario in child processes, because a process must switch namespaces before it starts threads.
fn in_scene(
    flags: &Flags,
    binary: &Path,
    (mutant, scene): (&Mutant, Scenario),
    setting: Option<&str>,
) -> anyhow::Result<Option<(u64, String)>> {
    for run in 1..=flags.runs {
        let folder = flags.dir.join(format!("{}-{}-{run}", mutant.name, scene.name()));
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["mutants", "--scene", scene.name(), "--binary"]).arg(binary).arg("--dir").arg(&folder);
        command.envs(scene.environment().iter().copied());
        match setting {
            Some(setting) => command.env(VARIABLE, setting),
            None => command.env_remove(VARIABLE),
        };
        let output = command.stdin(Stdio::null()).output()?;
        let (printed, failed) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
        anyhow::ensure!(
            output.status.success(),
            "the scenario for `{}` did not finish: {}",
            mutant.name,
            failed.trim()
        );
        std::fs::write(folder.join(SCENE), &*printed)?;
        if let Some(wrong) = printed.lines().find_map(|line| line.strip_prefix(WRONG)) {
            return Ok(Some((run, wrong.to_owned())));
        }
    }
    Ok(None)
}

/// Runs a scenario in this process and prints any violation as the last line.
fn play(flags: &Flags, binary: &Path, scene: Scenario) -> anyhow::Result<ExitCode> {
    let folder = flags.dir.canonicalize()?;
    let (network, _) = Network::make(NetworkChoice::Namespaces, scene.wires(), scene.nodes(), Mark::own()?)?;
    network.enter()?;
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let wrong = runtime.block_on(scene.play(network, binary, &folder));
    if let Some(wrong) = wrong.with_context(|| format!("the logs of the nodes are in `{}`", folder.display()))? {
        println!("{WRONG}{wrong}");
    }
    Ok(ExitCode::SUCCESS)
}
