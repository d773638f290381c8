//! Revokes grants one at a time and queries every node after each acknowledgement, while nodes fail and recover.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use futures::future::join_all;
use indicatif::{ProgressBar, ProgressStyle};
use portcullis_client::{Client, Kind, v1};
use tokio::time::{MissedTickBehavior, interval};

use super::dataset::{self, Dataset, GrantState};
use super::latencies::Latencies;
use crate::cluster::Cluster;

/// The pace of revocations, which lets checkers observe the time between two of them.
const INTERVAL: Duration = Duration::from_millis(30);
/// How long to try one node before the next.
const NODE_TIMEOUT: Duration = Duration::from_secs(4);
/// How long to wait for a decision from a node that is cut off.
const ISOLATED_NODE_TIMEOUT: Duration = Duration::from_millis(300);
/// How long to try all nodes before the demo fails.
const REVOCATION_TIMEOUT: Duration = Duration::from_mins(1);

/// Each event, and the percentage of the revocations that precede it.
const SCHEDULE: &[(u32, Event)] = &[
    (10, Event::Inject(Failure::KillFollower)),
    (25, Event::Recover),
    (40, Event::Inject(Failure::Partition)),
    (55, Event::Recover),
    (70, Event::Inject(Failure::KillLeader)),
    (85, Event::Recover),
];

#[derive(Clone, Copy)]
enum Event {
    Inject(Failure),
    /// Ends the last fault.
    Recover,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Failure {
    KillFollower,
    /// Cuts a follower off from the other nodes, but not from its clients.
    Partition,
    KillLeader,
}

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
    failure: Failure,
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
    let mut writers = cluster.clients(NODE_TIMEOUT)?;
    let mut readers = writers.clone();
    for grant in 0..count {
        pace.tick().await;
        let mut just_isolated = None;
        for (_, event) in SCHEDULE.iter().filter(|(percent, _)| count * percent / 100 == grant) {
            let message = match *event {
                Event::Inject(failure) => inject(failure, cluster, &mut seen.faults).await?,
                Event::Recover => recover(cluster, &seen.faults).await?,
            };
            bar.suspend(|| say!("{message}"));
            writers = cluster.clients(NODE_TIMEOUT)?;
            readers = writers.clone();
            if let (Event::Inject(Failure::Partition), Some(fault)) = (event, seen.faults.last()) {
                writers.remove(&fault.node);
                readers.insert(fault.node, cluster.client(fault.node, ISOLATED_NODE_TIMEOUT)?);
                just_isolated = Some(fault.node);
            }
        }
        dataset.record(grant, GrantState::Revoking);
        let started = Instant::now();
        revoke(&writers, grant).await?;
        dataset.record(grant, GrantState::Revoked);
        seen.latencies.record(started.elapsed());
        seen.acknowledged += 1;
        if let Some(fault) = seen.faults.last_mut() {
            fault.writes_resumed_after.get_or_insert(fault.injected_at.elapsed());
        }
        let refusals = check_everywhere(&readers, grant, &mut seen).await;
        if let Some(node) = just_isolated.filter(|node| refusals.contains(node)) {
            bar.suspend(|| say!("  Its lease has expired, so node {node} now refuses to answer."));
        }
        bar.inc(1);
    }
    bar.finish_and_clear();
    Ok(seen)
}

/// Injects a fault, and returns its announcement.
async fn inject(failure: Failure, cluster: &mut Cluster, faults: &mut Vec<Fault>) -> anyhow::Result<String> {
    cluster.wait_for_leases().await?;
    let leader = cluster.leader().await?;
    let followers: Vec<u64> = cluster.running().map(|node| node.id).filter(|id| *id != leader).collect();
    let (description, node) = match failure {
        Failure::KillFollower => ("killed a lease holder", followers[0]),
        Failure::Partition => ("cut off a lease holder", followers[followers.len() - 1]),
        Failure::KillLeader => ("killed the leader", leader),
    };
    faults.push(Fault { description, node, failure, injected_at: Instant::now(), writes_resumed_after: None });
    let network = cluster.network().expect("INVARIANT: the demo has regions");
    let region = network.region_of(node);
    match failure {
        Failure::Partition => network.partition([node].into())?,
        Failure::KillFollower | Failure::KillLeader => cluster.kill(node).await?,
    }
    Ok(format!("Fault: {description}, node {node} in {region}."))
}

/// Ends the last fault, and returns the announcement.
async fn recover(cluster: &mut Cluster, faults: &[Fault]) -> anyhow::Result<String> {
    let fault = faults.last().expect("INVARIANT: the schedule has a fault before each recovery");
    match fault.failure {
        Failure::Partition => {
            cluster.network().expect("INVARIANT: the demo has regions").heal();
            cluster.wait_for_reads(fault.node).await?;
        }
        Failure::KillFollower | Failure::KillLeader => cluster.restart(fault.node).await?,
    }
    Ok(format!("  Node {} is back.", fault.node))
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

/// Checks a revoked grant at every node, and returns the nodes that gave no decision.
async fn check_everywhere(clients: &BTreeMap<u64, Client>, grant: u32, seen: &mut Revoked) -> Vec<u64> {
    let mut refusals = Vec::new();
    let responses = join_all(clients.values().map(|client| client.check(dataset::check(grant)))).await;
    for (node, response) in clients.keys().zip(responses) {
        let Ok(response) = response else {
            seen.unanswered += 1;
            refusals.push(*node);
            continue;
        };
        seen.answers += 1;
        if response.decision() == v1::Decision::Allow {
            seen.stale += 1;
            eprintln!("STALE: node {node} allows grant {grant} after its revocation was acknowledged");
        }
    }
    refusals
}
