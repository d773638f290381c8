//! Revokes grants one at a time and queries every node after each acknowledgement, while nodes fail and recover.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use futures::future::join_all;
use indicatif::{ProgressBar, ProgressStyle};
use portcullis_client::{Client, Kind, v1};
use tokio::time::{MissedTickBehavior, interval};

use super::dataset::{self, Dataset, GrantState};
use super::summary::Latencies;
use crate::dev::cluster::Cluster;

/// The pace of revocations, which lets checkers observe the time between two of them.
const INTERVAL: Duration = Duration::from_millis(30);
/// How long to try one node before the next.
const NODE_TIMEOUT: Duration = Duration::from_secs(4);
/// How long to try all nodes before the demo fails.
const REVOCATION_TIMEOUT: Duration = Duration::from_mins(1);

/// Each event, and the percentage of the revocations that precede it.
const SCHEDULE: &[(u32, Event)] =
    &[(12, Event::KillFollower), (37, Event::Restart), (50, Event::KillLeader), (75, Event::Restart)];

#[derive(Clone, Copy)]
enum Event {
    KillFollower,
    KillLeader,
    /// Restarts the node of the last fault.
    Restart,
}

/// The results of the revocations.
#[derive(Default)]
pub(super) struct Revoked {
    pub acknowledged: u64,
    /// Decisions of nodes that were queried right after an acknowledgement.
    pub answers: u64,
    /// ALLOW decisions among them.
    pub stale: u64,
    /// Those queries that failed or timed out.
    pub unanswered: u64,
    /// From the first attempt to the acknowledgement.
    pub latencies: Latencies,
    pub faults: Vec<Fault>,
}

/// A fault that the demo injected.
pub(super) struct Fault {
    pub description: &'static str,
    pub node: u64,
    injected_at: Instant,
    /// From the fault to the next acknowledged revocation.
    pub writes_resumed_after: Option<Duration>,
}

/// Revokes the first `count` grants.
pub(super) async fn run(dataset: &Dataset, cluster: &mut Cluster, count: u32) -> anyhow::Result<Revoked> {
    let mut seen = Revoked::default();
    let style = ProgressStyle::with_template("  {bar:40} {pos} of {len} revoked")?;
    let bar = ProgressBar::new(count.into()).with_style(style);
    let mut pace = interval(INTERVAL);
    pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut clients = cluster.clients(NODE_TIMEOUT)?;
    for grant in 0..count {
        pace.tick().await;
        for (_, event) in SCHEDULE.iter().filter(|(percent, _)| count * percent / 100 == grant) {
            let message = inject(*event, cluster, &mut seen.faults).await?;
            bar.suspend(|| say!("{message}"));
            clients = cluster.clients(NODE_TIMEOUT)?;
        }
        dataset.record(grant, GrantState::Revoking);
        let started = Instant::now();
        revoke(&clients, grant).await?;
        dataset.record(grant, GrantState::Revoked);
        seen.latencies.record(started.elapsed());
        seen.acknowledged += 1;
        if let Some(fault) = seen.faults.last_mut() {
            fault.writes_resumed_after.get_or_insert(fault.injected_at.elapsed());
        }
        check_everywhere(&clients, grant, &mut seen).await;
        bar.inc(1);
    }
    bar.finish_and_clear();
    Ok(seen)
}

/// Makes an event happen, and returns its announcement.
async fn inject(event: Event, cluster: &mut Cluster, faults: &mut Vec<Fault>) -> anyhow::Result<String> {
    let leader = cluster.leader().await?;
    let follower = cluster.running().map(|node| node.id).find(|id| *id != leader).context("no follower is running")?;
    let (description, node) = match event {
        Event::KillFollower => ("killed a lease holder", follower),
        Event::KillLeader => ("killed the leader", leader),
        Event::Restart => {
            let node = faults.last().expect("INVARIANT: the schedule has a fault before each recovery").node;
            cluster.restart(node).await?;
            return Ok(format!("Node {node} is back."));
        }
    };
    faults.push(Fault { description, node, injected_at: Instant::now(), writes_resumed_after: None });
    cluster.kill(node).await?;
    Ok(format!("Fault: {description}, node {node}, with SIGKILL."))
}

/// Tries the nodes in turn until one acknowledges the revocation. Each grant starts at a different node.
async fn revoke(clients: &BTreeMap<u64, Client>, grant: u32) -> anyhow::Result<()> {
    let options = Some(v1::WriteOptions { idempotency_key: format!("revoke-{grant}"), ..Default::default() });
    let request = v1::RevokeGrantsRequest { ids: vec![dataset::grant_id(grant)], options, ..Default::default() };
    let started = Instant::now();
    for client in clients.values().cycle().skip(grant as usize) {
        match client.revoke_grants(request.clone()).await {
            Ok(_) => return Ok(()),
            Err(error) if error.kind() == Kind::Unavailable && started.elapsed() < REVOCATION_TIMEOUT => {}
            Err(error) => return Err(error).with_context(|| format!("cannot revoke grant {grant}")),
        }
    }
    bail!("no node is running")
}

async fn check_everywhere(clients: &BTreeMap<u64, Client>, grant: u32, seen: &mut Revoked) {
    let responses = join_all(clients.values().map(|client| client.check(dataset::check(grant)))).await;
    for (node, response) in clients.keys().zip(responses) {
        let Ok(response) = response else {
            seen.unanswered += 1;
            continue;
        };
        seen.answers += 1;
        if response.decision() == v1::Decision::Allow {
            seen.stale += 1;
            eprintln!("STALE: node {node} allows grant {grant} after its revocation was acknowledged");
        }
    }
}
