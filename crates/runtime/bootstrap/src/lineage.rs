//! Asks a node's peers which clusters they belong to, and keeps the node from serving beside another of its lineage.

use std::convert::Infallible;
use std::path::Path;
use std::time::Duration;

use anyhow::anyhow;
use portcullis_model::ClusterId;
use portcullis_node::{Node, Withheld};
use portcullis_settings::Settings;
use tokio::time::{Instant, sleep};

use crate::Bootstrap;
use crate::serving_state::{Report, ServingState, Situation};

const ASK_EVERY: Duration = Duration::from_secs(2);
/// The pause while the node does not serve yet.
const ASK_AGAIN: Duration = Duration::from_millis(300);
/// How long a restored node waits for silent peers, which may be its predecessor's nodes starting beside it.
const SILENCE_MAX: Duration = Duration::from_secs(10);
/// How long a cluster that begins to serve waits for the nodes of others to notice that.
const NOTICE_TIMEOUT: Duration = Duration::from_secs(6);

/// The state of the task that maintains a node's serving state.
pub struct Guard<'a> {
    node: &'a Node,
    data_dir: &'a Path,
    bootstrap: Option<&'a Bootstrap>,
    cluster: String,
    is_chosen: bool,
    serving_state: ServingState,
}

/// Parses `keep-cluster`.
pub fn chosen(settings: &Settings) -> anyhow::Result<Option<ClusterId>> {
    let parse = |text: &String| {
        text.parse()
            .map_err(|_| anyhow!("keep-cluster: `{text}` is not a cluster id: copy it from the alarm `CLUSTER_SPLIT`"))
    };
    settings.keep_cluster.value.as_ref().map(parse).transpose()
}

impl<'a> Guard<'a> {
    /// Must be called before the node serves. Without peers to ask, it decides at once.
    pub fn new(
        node: &'a Node,
        data_dir: &'a Path,
        settings: &Settings,
        bootstrap: Option<&'a Bootstrap>,
    ) -> anyhow::Result<Self> {
        let cluster = bootstrap.map(|bootstrap| bootstrap.cluster).or(node.cluster());
        let chosen = chosen(settings)?;
        let is_chosen = chosen.is_some() && chosen == cluster;
        if !is_chosen && let Some(chosen) = chosen {
            tracing::warn!(%chosen, "`keep-cluster` has no effect on this node, which does not belong to that cluster");
        }
        let cluster = cluster.map_or_default(|id| id.to_string());
        let serving_state = ServingState::read(data_dir)?;
        let mut guard = Self { node, data_dir, bootstrap, cluster, is_chosen, serving_state };
        node.process().withhold(Some(Withheld::Asking));
        if bootstrap.is_none() {
            let alone = Situation {
                cluster: &guard.cluster,
                predecessors: &[],
                is_chosen,
                members: &[],
                expected: 1,
                is_complete: false,
            };
            guard.enter(guard.serving_state.after(&alone))?;
            guard.act();
        }
        Ok(guard)
    }

    /// Returns only if the serving state cannot be stored, and the node must stop.
    pub async fn maintain(mut self) -> anyhow::Result<Infallible> {
        let Some(bootstrap) = self.bootstrap else { return std::future::pending().await };
        let began = Instant::now();
        let mut noticed_by = Instant::now();
        loop {
            // Of two nodes that start at once, at least one sees the other, because each reports before it asks.
            let predecessors = self.report(bootstrap);
            let (members, is_complete) = bootstrap.members().await;
            let cluster = self.cluster.clone();
            let is_chosen = self.is_chosen;
            let situation = Situation {
                cluster: &cluster,
                predecessors: &predecessors,
                is_chosen,
                members: &members,
                expected: bootstrap.expected(),
                is_complete,
            };
            let next = self.serving_state.after(&situation);
            let begins = next == ServingState::Serving && self.serving_state != next;
            if begins && !is_complete && !is_chosen && began.elapsed() < SILENCE_MAX {
                sleep(ASK_AGAIN).await;
                continue;
            }
            if begins {
                noticed_by = Instant::now() + NOTICE_TIMEOUT;
                self.node.process().withhold(Some(Withheld::Asking));
            }
            self.enter(next)?;
            self.report(bootstrap);
            let waits = situation.is_undecided() || (situation.is_contested() && Instant::now() < noticed_by);
            if waits && self.serving_state == ServingState::Serving && self.node.process().withheld().is_some() {
                sleep(ASK_AGAIN).await;
                continue;
            }
            self.act();
            sleep(ASK_EVERY).await;
        }
    }

    /// Tells the peers the node's serving state, and returns its cluster's predecessors.
    fn report(&self, bootstrap: &Bootstrap) -> Vec<String> {
        let mut predecessors: Vec<String> =
            self.node.history().predecessors().iter().map(ToString::to_string).collect();
        // A root that was recovered beside its shards has kept its cluster id.
        predecessors.retain(|earlier| *earlier != self.cluster);
        let voters =
            self.node.group_status().voters.last().map(std::collections::BTreeSet::len).filter(|count| *count > 0);
        bootstrap.report(Report {
            serving_state: Some(self.serving_state.clone()),
            predecessors: predecessors.clone(),
            voters,
            is_chosen: self.is_chosen,
        });
        predecessors
    }

    fn enter(&mut self, serving_state: ServingState) -> anyhow::Result<()> {
        if serving_state != self.serving_state {
            serving_state.write(self.data_dir)?;
            self.serving_state = serving_state;
        }
        Ok(())
    }

    /// Makes the node serve or refuse, according to its serving state.
    fn act(&self) {
        let refusal = self.serving_state.refusal(&self.cluster).map(Withheld::Split);
        if let Some(alarm) = &refusal
            && self.node.process().withheld() != refusal
        {
            tracing::error!(%alarm, "this node refuses checks and writes");
        }
        self.node.process().withhold(refusal);
    }
}
