//! What `backup restore` and `cluster force-new` build: a new cluster, the root of a running one, or one of its other shards.
//!
//! INVARIANT: the root is recovered only if the operator has named each formed shard as either running or lost.

use std::collections::BTreeSet;

use anyhow::{Context, bail, ensure};
use clap::Args;
use portcullis_model::NodeId;
use portcullis_node::{Confirmed, Rebuild, ShardPlace};

use super::shard::name;

#[derive(Args, Debug, Default)]
#[command(group = clap::ArgGroup::new("beside").multiple(true))]
pub(crate) struct ShardFlags {
    /// Recover this shard into the running cluster, at the node whose data folder is given.
    #[arg(long, value_name = "NAME", value_parser = other_than_root)]
    pub shard: Option<String>,
    /// Recover only the root shard, and name the shards that still run. The cluster keeps its id.
    #[arg(long, value_name = "NAME,…", value_delimiter = ',', value_parser = other_than_root, conflicts_with = "shard", group = "beside")]
    running_shards: Vec<String>,
    /// The shards that were lost with the root, and that you will recover next.
    #[arg(long, value_name = "NAME,…", value_delimiter = ',', value_parser = other_than_root, conflicts_with = "shard")]
    lost_shards: Vec<String>,
    /// The id and peer address of a running node, if the root's state knows none of them; repeatable.
    #[arg(long, value_name = "ID=HOST:PORT", value_parser = running_node, requires = "beside")]
    running_node: Vec<(NodeId, String)>,
    /// Keep the cluster's id although all shards were lost, so that their surviving nodes can be used.
    #[arg(long, requires = "lost_shards", group = "beside")]
    keep_nodes: bool,
}

pub(super) enum Goal {
    /// A cluster with a new id, and the shards that it waits for.
    Cluster(BTreeSet<String>),
    Root(Confirmed),
    Shard(Box<ShardPlace>),
}

impl ShardFlags {
    /// Returns whether other nodes of the cluster go on running.
    pub(super) fn keeps_cluster(&self) -> bool {
        self.shard.is_some() || !self.running_shards.is_empty() || self.keep_nodes
    }

    /// Returns the goal for a state of the root. A survivor may host shards itself, so it keeps the id of a cluster that has any.
    pub(super) fn root_goal(&self, rebuild: &mut Rebuild, is_survivor: bool) -> anyhow::Result<Goal> {
        let running: BTreeSet<String> = self.running_shards.iter().cloned().collect();
        let lost: BTreeSet<String> = self.lost_shards.iter().cloned().collect();
        if let Some(both) = running.intersection(&lost).next() {
            bail!("shard `{both}` is named as running and as lost: name it once");
        }
        let mut unnamed = rebuild.shards()?;
        unnamed.retain(|shard| !running.contains(shard) && !lost.contains(shard));
        ensure!(
            unnamed.is_empty(),
            "nothing was changed, because you have not named the shards {}: name those that still run with `--running-shards`, and \
             the others with `--lost-shards`, including any that were created later",
            unnamed.into_iter().collect::<Vec<_>>().join(",")
        );
        if !self.keeps_cluster() && (!is_survivor || lost.is_empty()) {
            return Ok(Goal::Cluster(lost));
        }
        Ok(Goal::Root(Confirmed { running, lost, nodes: self.running_node.iter().cloned().collect() }))
    }
}

fn other_than_root(text: &str) -> anyhow::Result<String> {
    ensure!(text != portcullis_machine::shard::ROOT_NAME, "the root is recovered without being named: leave it out");
    name(text)
}

fn running_node(text: &str) -> anyhow::Result<(NodeId, String)> {
    let is_address = |address: &str| address.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
    let parse = |(id, address): (&str, &str)| {
        Some((NodeId(id.parse().ok().filter(|id| *id > 0)?), is_address(address).then(|| address.to_owned())?))
    };
    text.split_once('=').and_then(parse).context("give the node's id and its peer address, such as `4=10.0.0.4:7071`")
}
