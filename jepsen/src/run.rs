//! One run: start a fresh cluster, run traffic and faults, heal, wait for readiness, do final reads on every node,
//! compare states and check the history.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::BufReader;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use futures::future::join_all;

use crate::cluster::Cluster;
use crate::cluster::facility::Facility;
use crate::cluster::mark::Mark;
use crate::cluster::network::Network;
use crate::cluster::rig::Rig;
use crate::hashes;
use crate::history::{self, FORMAT, History, Phase, Record, Run};
use crate::injector::Injector;
use crate::mutants;
use crate::observer::{self, Observer};
use crate::recorder::Recorder;
use crate::report;
use crate::schedule::{self, Nemesis, ScheduledFault};
use crate::traffic::{CHECK_TIMEOUT, Connections, FINAL_TIMEOUT, SHORT_TIMEOUT, SharedState, Traffic, WRITE_TIMEOUT};
use crate::verdict::{Assessment, Verdict, analyse};
use crate::workload::backup::{self, Backups};
use crate::workload::{Kind, Workload};

/// The file name of the history in a run's directory.
pub const HISTORY: &str = "history.jsonl";
/// The file name of the fault schedule.
pub const SCHEDULE: &str = "schedule.json";
/// The file name of the verdict and its evidence.
pub const VERDICT: &str = "verdict.json";
/// The file name of the HTML report.
pub const REPORT: &str = "report.html";
/// How long clients continue after all faults are healed.
const AFTERMATH: Duration = Duration::from_secs(2);

/// The parameters of a run.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The workload.
    pub workload: Kind,
    /// The seed of the faults.
    pub seed: u64,
    /// The nemeses to run.
    pub nemeses: Vec<Nemesis>,
    /// The facilities that they need.
    pub needs: BTreeSet<Facility>,
    /// The requested nemeses that cannot run, with the reasons.
    pub skipped: Vec<String>,
    /// The number of nodes.
    pub nodes: u64,
    /// How many of them, from the last, stay learners.
    pub learners: u64,
    /// The number of clients.
    pub clients: u32,
    /// The percentage of calls that write, if specified.
    pub writes: Option<u8>,
    /// The duration of the fault phase.
    pub time: Duration,
    /// The minimum number of acknowledged revocations, or other writes, for the run to be conclusive.
    pub revokes_min: u64,
    /// The binary of the nodes.
    pub binary: PathBuf,
    /// The older binary that nodes start with in a rolling upgrade.
    pub upgrade_from: Option<PathBuf>,
    /// The run's output directory, which is empty.
    pub folder: PathBuf,
}

/// Executes the run, writes all results to its directory and returns the verdict.
pub async fn run(plan: &Plan, network: Network) -> anyhow::Result<Assessment> {
    let schedule = schedule::plan(plan.seed, plan.time, &plan.nemeses);
    write_json(&plan.folder.join(SCHEDULE), &schedule)?;
    eprintln!("starting {} nodes, connected by {}", plan.nodes, network.name());
    let mut rig = Rig::make(&plan.needs, Mark::own()?, &plan.folder)?;
    rig.serves_http = plan.workload.uses_http();
    rig.learners = plan.learners;
    rig.has_shard = plan.workload.has_shard();
    let callers = plan.workload.callers();
    let first = plan.upgrade_from.as_ref().unwrap_or(&plan.binary);
    let mut cluster = Cluster::start(network, rig, callers, plan.nodes, first, &plan.folder).await?;
    if plan.nemeses.contains(&Nemesis::Move) {
        cluster.create_spare_shard().await?;
    }
    let recorder = Recorder::create(&plan.folder.join(HISTORY), described(plan, &cluster).await?)?;
    let desk = SharedState::new(Arc::clone(&recorder), connections(&cluster)?, plan.writes);
    let workload = (plan.workload.make)(Arc::clone(&desk));
    workload.set_up().await?;
    let before = cluster.active_version().await?;
    cluster.begin_upgrade(&plan.binary);
    torment(plan, schedule, &mut cluster, (&workload, &desk)).await?;
    if plan.upgrade_from.is_some() {
        eprintln!("all nodes are upgraded; the active version was {before} and is {}", cluster.active_version().await?);
    }
    for alarm in cluster.alarms()? {
        recorder.record(&Record::Alarm(alarm));
    }
    recorder.phase(Phase::End);
    recorder.flush()?;
    let data = cluster.stop()?;
    let assessment = conclude(&plan.folder)?;
    if assessment.verdict == Verdict::Pass {
        // The history is all that is worth keeping from a passing run.
        data.iter().try_for_each(remove)?;
    }
    Ok(assessment)
}

/// Runs traffic and faults on a ready cluster, heals it and does the final reads.
async fn torment(
    plan: &Plan,
    schedule: Vec<ScheduledFault>,
    cluster: &mut Cluster,
    (workload, desk): (&Arc<dyn Workload>, &Arc<SharedState>),
) -> anyhow::Result<()> {
    let recorder = &desk.recorder;
    let mut looks = BTreeMap::new();
    for node in cluster.ids() {
        looks.insert(node, cluster.group_client(node, observer::TIMEOUT)?);
    }
    let comparison = hashes::Comparison::start(recorder, looks.clone());
    let observer = Observer::start(recorder, looks);
    recorder.phase(Phase::Traffic);
    let traffic = Traffic::start(workload, desk, plan.clients, plan.seed);
    let backups =
        (plan.workload.name == backup::KIND.name).then(|| Backups::start(cluster, desk, &plan.binary, &plan.folder));
    Injector::new(cluster, recorder, &observer).run(schedule, plan.time).await?;
    if let Some(backups) = &backups {
        backups.stop();
    }
    cluster.finish_upgrade().await?;
    recorder.phase(Phase::Healed);
    tokio::time::sleep(AFTERMATH).await;
    traffic.stop().await?;
    drop(comparison);
    eprintln!("all faults are healed; waiting for all nodes to be ready");
    cluster.until_all_ready().await?;
    recorder.phase(Phase::FinalReads);
    let running = desk.nodes.iter().filter(|at| cluster.runs(at.node));
    join_all(running.map(|at| workload.last_reads(at))).await;
    for hash in cluster.state_hashes().await? {
        recorder.record(&Record::StateHash(hash));
    }
    if let Some(backups) = backups {
        eprintln!("destroying the cluster, and restoring its backups");
        drop(observer);
        backups.restore(cluster).await?;
        join_all(desk.nodes.iter().map(|at| workload.last_reads(at))).await;
    }
    Ok(())
}

/// Returns connections to every node.
fn connections(cluster: &Cluster) -> anyhow::Result<Vec<Connections>> {
    let of = |node| {
        let client = |timeout| cluster.tenant_client(node, timeout);
        let (check, last) = (client(CHECK_TIMEOUT)?, client(FINAL_TIMEOUT)?);
        let (write, impatient) = (client(WRITE_TIMEOUT)?, client(SHORT_TIMEOUT)?);
        Ok(Connections {
            node,
            check,
            write,
            impatient,
            last,
            http_address: cluster.http_address(node),
            retired: cluster.retirement(node),
        })
    };
    cluster.ids().map(of).collect()
}

async fn described(plan: &Plan, cluster: &Cluster) -> anyhow::Result<Run> {
    Ok(Run {
        format: FORMAT,
        seed: plan.seed,
        workload: plan.workload.name.to_owned(),
        system: None,
        nemeses: plan.nemeses.iter().map(|nemesis| nemesis.name().to_owned()).collect(),
        skipped: plan.skipped.clone(),
        nodes: plan.nodes,
        learners: plan.learners,
        clients: plan.clients,
        writes: plan.writes,
        time_s: plan.time.as_secs(),
        network: cluster.network().name().to_owned(),
        version: cluster.version().await?,
        revokes_min: plan.revokes_min,
        upgrade_from: plan.upgrade_from.as_ref().map(|binary| binary.display().to_string()),
        planted: std::env::var(mutants::VARIABLE).ok(),
    })
}

/// Checks the history in a directory and writes the verdict and the report next to it.
pub fn conclude(folder: &Path) -> anyhow::Result<Assessment> {
    let history = read(&folder.join(HISTORY))?;
    let assessment = analyse(&history);
    write_json(&folder.join(VERDICT), &assessment)?;
    std::fs::write(folder.join(REPORT), report::page(&history, &assessment))?;
    Ok(assessment)
}

/// Reads a history.
pub fn read(path: &Path) -> anyhow::Result<History> {
    let file = File::open(path).with_context(|| format!("there is no history at `{}`", path.display()))?;
    history::read(BufReader::new(file)).with_context(|| format!("`{}`", path.display()))
}

fn remove(data: &PathBuf) -> std::io::Result<()> {
    if data.is_dir() { std::fs::remove_dir_all(data) } else { std::fs::remove_file(data) }
}

fn write_json(path: &Path, value: &impl serde::Serialize) -> anyhow::Result<()> {
    Ok(std::fs::write(path, serde_json::to_string_pretty(value)? + "\n")?)
}
