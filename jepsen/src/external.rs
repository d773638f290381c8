//! A run against an existing external system: the `revocation` workload without faults, with the same checkers.
//!
//! The harness does not control the system's processes, so it starts nothing, injects no faults and compares no state.
//! It checks only the responses and their timing.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;

use crate::history::{FORMAT, Phase, Run};
use crate::recorder::Recorder;
use crate::run::{HISTORY, conclude};
use crate::system::System;
use crate::traffic::{SharedState, Traffic};
use crate::verdict::Assessment;
use crate::workload::Workload;
use crate::workload::revocation::{NAME, Revocation};

/// The parameters of the run.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The name of the system and the consistency requested from it.
    pub system: String,
    /// The seed of the workload.
    pub seed: u64,
    /// The number of clients.
    pub clients: u32,
    /// The percentage of calls that write, if specified.
    pub writes: Option<u8>,
    /// The duration of the workload.
    pub time: Duration,
    /// The minimum number of acknowledged revocations for the run to be conclusive.
    pub revokes_min: u64,
    /// The run's output directory, which is empty.
    pub folder: PathBuf,
}

/// Executes the run and returns the verdict.
pub async fn run(plan: &Plan, system: &dyn System) -> anyhow::Result<Assessment> {
    let nodes = system.nodes();
    let recorder = Recorder::create(&plan.folder.join(HISTORY), described(plan, nodes.len() as u64))?;
    let desk = SharedState::new(Arc::clone(&recorder), Vec::new(), plan.writes);
    let revocation = Arc::new(Revocation::on(system, Arc::clone(&desk))?);
    revocation.set_up().await?;
    recorder.phase(Phase::Traffic);
    let workload: Arc<dyn Workload> = Arc::<Revocation>::clone(&revocation);
    let traffic = Traffic::start(&workload, &desk, plan.clients, plan.seed);
    tokio::time::sleep(plan.time).await;
    recorder.phase(Phase::Healed);
    traffic.stop().await?;
    recorder.phase(Phase::FinalReads);
    join_all(nodes.into_iter().map(|node| revocation.read_all(node))).await;
    recorder.phase(Phase::End);
    recorder.flush()?;
    conclude(&plan.folder)
}

fn described(plan: &Plan, nodes: u64) -> Run {
    Run {
        format: FORMAT,
        seed: plan.seed,
        workload: NAME.to_owned(),
        system: Some(plan.system.clone()),
        nemeses: Vec::new(),
        skipped: Vec::new(),
        nodes,
        learners: 0,
        clients: plan.clients,
        writes: plan.writes,
        time_s: plan.time.as_secs(),
        network: "as it is".to_owned(),
        version: plan.system.clone(),
        revokes_min: plan.revokes_min,
        upgrade_from: None,
        planted: None,
    }
}
