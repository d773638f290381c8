//! The leader monitors replication and raises alarms; any node can ask it for them.

mod links;
mod monitor;

use std::sync::{Mutex, MutexGuard, Weak};
use std::time::Duration;

use portcullis_consensus::Replication;
use portcullis_model::NodeId;
use portcullis_storage::codec;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::internal::{Answer, Message};
use crate::node::Node;
use links::Links;
pub(crate) use links::monitor_links;
use monitor::Monitor;

const EVALUATE_EVERY: Duration = Duration::from_secs(1);

/// Replication as the leader sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicationReport {
    /// The progress of each member.
    pub progress: Replication,
    pub alarms: Vec<ReplicationAlarm>,
}

/// A replication problem. It is text, so that nodes can pass on alarms that a later version adds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicationAlarm {
    pub node: NodeId,
    /// Such as `COMMITS_STALLED`.
    pub name: String,
    /// What is wrong, and the remedy.
    pub description: String,
}

impl std::fmt::Display for ReplicationAlarm {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{}: {}", self.name, self.description)
    }
}

/// The alarms of the last evaluation.
#[derive(Debug, Default)]
pub(crate) struct RaisedAlarms {
    raised: Mutex<Vec<ReplicationAlarm>>,
    /// The source of the alarms about one-way links.
    pub(crate) links: Links,
}

impl RaisedAlarms {
    /// Replaces the alarms, and logs each that is new or gone.
    fn replace(&self, alarms: Vec<ReplicationAlarm>, leads: bool) {
        let mut raised = self.lock();
        let lacks = |alarms: &[ReplicationAlarm], expected: &ReplicationAlarm| {
            !alarms.iter().any(|alarm| (alarm.node, &alarm.name) == (expected.node, &expected.name))
        };
        for alarm in alarms.iter().filter(|alarm| lacks(&raised, alarm)) {
            tracing::warn!(alarm = alarm.name, member = alarm.node.0, description = alarm.description, "alarm raised");
        }
        for alarm in raised.iter().filter(|alarm| lacks(&alarms, alarm)) {
            tracing::info!(alarm = alarm.name, member = alarm.node.0, still_leader = leads, "alarm cleared");
        }
        *raised = alarms;
    }

    fn lock(&self) -> MutexGuard<'_, Vec<ReplicationAlarm>> {
        self.raised.lock().expect("INVARIANT: nothing panics while holding the alarms")
    }
}

impl crate::facets::Monitor<'_> {
    /// Returns this node's report, or `None` if it is not the leader.
    pub fn own_replication(self) -> Option<ReplicationReport> {
        Some(ReplicationReport {
            progress: self.node.group.replication()?,
            alarms: self.node.replication_alarms.lock().clone(),
        })
    }

    /// Returns the leader's report, or `None` if no leader answers or it is too old to have one.
    pub async fn replication(self) -> Option<ReplicationReport> {
        let (leader, peer) = self.node.group.leader()?;
        if leader == self.node.id() {
            return self.own_replication();
        }
        let message = codec::encode(&Message::Replication);
        let timeout = self.node.process.config.timing.query_timeout();
        if let Answer::Replication(report) =
            codec::decode(&self.node.group.call(leader, &peer, message, timeout).await.ok()?).ok()?
        {
            report
        } else {
            None
        }
    }
}

/// Evaluates the alarms while this node leads. Ends when the node is dropped.
pub(crate) async fn monitor_replication(node: Weak<Node>) {
    let mut ticks = tokio::time::interval(EVALUATE_EVERY);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut monitor = Monitor::default();
    loop {
        ticks.tick().await;
        let Some(node) = node.upgrade() else { return };
        let progress = node.group.replication();
        let alarms =
            progress.as_ref().map(|progress| monitor.evaluate(Instant::now(), node.process.config.timing, progress));
        let alarms = alarms.map(|mut alarms| {
            for outrun in node.group.outrun_members().into_iter().map(outrun_alarm) {
                alarms.retain(|alarm| (alarm.node, &alarm.name) != (outrun.node, &outrun.name));
                alarms.push(outrun);
            }
            let quarantined = node.group.lease_status().quarantined.into_iter().map(quarantine_alarm).collect();
            [alarms, node.replication_alarms.links.alarms(), quarantined].concat()
        });
        node.replication_alarms.replace(alarms.unwrap_or_default(), progress.is_some());
    }
}

fn outrun_alarm(node: NodeId) -> ReplicationAlarm {
    let description = format!(
        "node {node} needs another snapshot, because the log after its last one was too large to keep or named an erased \
         subject, or because the node fell silent: reduce the write rate, pause erasures, free disk space on the leader, or check \
         the node"
    );
    ReplicationAlarm { node, name: "FOLLOWER_LAGGING".to_owned(), description }
}

fn quarantine_alarm((node, healthy_for): (u64, Duration)) -> ReplicationAlarm {
    let description = format!(
        "node {node} has held up writes, and confirms its checks with the leader until it has been healthy for {healthy_for:?}: \
         repair its link, or leave it out of `cluster lease-config set --roster`"
    );
    ReplicationAlarm { node: NodeId(node), name: "HOLDER_QUARANTINED".to_owned(), description }
}
