//! `portcullis shard`.

mod rebalance;
mod selection;

use std::time::Duration;

use clap::{Args, Subcommand};
use portcullis_cli::{Output, output};
use portcullis_client::{Client, v1};
use portcullis_machine::shard::ROOT_NAME;
use portcullis_model::Region;
use portcullis_wire::json::to_json;

pub(crate) use selection::{Selection, name};

use super::grants::time;
use super::{all_tenants, cluster, coverage, write_options};
use crate::args::Write;

/// The default timeout of a change that takes several commits in two Raft groups, which may span continents.
pub(crate) const CHANGE_TIMEOUT: Duration = Duration::from_mins(1);

/// `portcullis shard`.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create a shard, and wait until it can take tenants; by default for up to one minute. Safe to repeat.
    Create(Create),
    /// List the shards with their health, and the nodes with their regions and shards.
    List,
    /// Show a shard's status as seen by one of its nodes; works while the root is unreachable.
    Status {
        /// Shard name.
        #[arg(value_parser = name)]
        name: String,
    },
    /// Delete a shard that has no tenants, including its audit log.
    Delete {
        /// Shard name.
        #[arg(value_parser = name)]
        name: String,
        #[command(flatten)]
        reason: Reason,
    },
    /// Add a node of the cluster to a shard, or promote a learner; waits by default for up to one minute. Safe to repeat.
    AddNode {
        /// Shard name.
        #[arg(value_parser = name)]
        name: String,
        /// Node id.
        id: u64,
        /// Add the node as a learner, which has the data but no vote.
        #[arg(long)]
        learner: bool,
        #[command(flatten)]
        reason: Reason,
    },
    /// Remove a node from a shard permanently; waits by default for up to one minute. The node deletes the shard's data.
    RemoveNode {
        /// Shard name.
        #[arg(value_parser = name)]
        name: String,
        /// Node id.
        id: u64,
        #[command(flatten)]
        reason: Reason,
    },
    /// Refuse all calls of a subject or an API key in one shard; works while the root is unreachable.
    Block(Block),
    /// Remove a block; the caller's rights apply in the shard again.
    Unblock(Block),
    /// Suggest tenant moves that balance the data among shards with the same regions.
    Rebalance {
        /// Also make the moves, one at a time.
        #[arg(long)]
        apply: bool,
        /// Reason for the moves, stored in their change records.
        #[arg(long, value_name = "TEXT", requires = "apply")]
        reason: Option<String>,
    },
}

/// `portcullis shard create`.
#[derive(Args, Debug)]
#[command(group = clap::ArgGroup::new("placement").required(true).multiple(true))]
pub(crate) struct Create {
    /// Shard name: lower-case letters, digits and hyphens.
    #[arg(value_parser = name)]
    name: String,
    /// Ids of the voters; by default the nodes in `--regions` that host the fewest shards.
    #[arg(long, value_name = "ID,…", value_delimiter = ',', group = "placement")]
    nodes: Vec<u64>,
    /// Regions to which the shard's nodes must belong, now and later.
    #[arg(long, value_name = "REGION,…", value_delimiter = ',', group = "placement")]
    regions: Vec<Region>,
    /// Number of voters to choose from `--regions`; by default 3.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..), conflicts_with = "nodes")]
    voters: Option<u32>,
    #[command(flatten)]
    reason: Reason,
}

/// `portcullis shard block` and `unblock`.
#[derive(Args, Debug)]
pub(crate) struct Block {
    /// Shard name.
    #[arg(value_parser = name)]
    name: String,
    /// Subject, such as `service:billing`, or the id of an API key as `key list` prints it.
    #[arg(value_name = "SUBJECT|KEY")]
    caller: String,
    #[command(flatten)]
    write: Write,
}

/// The only write option of a change that takes several commits.
#[derive(Args, Debug)]
pub(crate) struct Reason {
    /// Reason for the change, stored in the change record.
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
}

impl Command {
    /// Returns whether its default timeout is [`CHANGE_TIMEOUT`].
    pub(crate) fn is_slow(&self) -> bool {
        match self {
            Self::Create(_) | Self::Delete { .. } | Self::AddNode { .. } | Self::RemoveNode { .. } => true,
            Self::List | Self::Status { .. } | Self::Block(_) | Self::Unblock(_) | Self::Rebalance { .. } => false,
        }
    }
}

pub(crate) async fn run(client: &Client, output: Output, command: Command) -> anyhow::Result<()> {
    match command {
        Command::Create(Create { name, nodes, regions, voters, reason }) => {
            let request = v1::CreateShardRequest {
                name,
                nodes,
                regions: regions.iter().map(ToString::to_string).collect(),
                voters: voters.unwrap_or_default(),
                reason: reason.reason.unwrap_or_default(),
            };
            let shard = client.create_shard(request).await?.shard.unwrap_or_default();
            output::one(output, &shard, |shard| {
                format!("shard {} created on nodes {}", shard.name, cell(&shard.voters))
            });
        }
        Command::List => list(output, &client.list_shards(v1::ListShardsRequest { with_health: true }).await?),
        Command::Rebalance { apply, reason } => {
            rebalance::run(client, output, apply, reason.unwrap_or_default()).await?;
        }
        Command::Status { name } => status(client, output, name).await?,
        Command::Delete { name, reason } => {
            let request = v1::DeleteShardRequest { name: name.clone(), reason: reason.reason.unwrap_or_default() };
            // A caller may delete a shard without the right to list it.
            let listed = client.list_shards(v1::ListShardsRequest { with_health: true }).await.unwrap_or_default();
            output::one(output, &client.delete_shard(request).await?, |_| format!("shard {name} deleted"));
            warn_of_leftovers(listed.shards.into_iter().find(|shard| shard.name == name).and_then(|it| it.health));
        }
        Command::AddNode { name, id, learner, reason } => {
            let request =
                v1::AddShardNodeRequest { name, node: id, learner, reason: reason.reason.unwrap_or_default() };
            let shard = client.add_shard_node(request).await?.shard.unwrap_or_default();
            let role = if learner { "is a learner" } else { "votes" };
            output::one(output, &shard, |shard| format!("node {id} {role} in shard {}", shard.name));
        }
        Command::RemoveNode { name, id, reason } => {
            let request = v1::RemoveShardNodeRequest { name, node: id, reason: reason.reason.unwrap_or_default() };
            let shard = client.remove_shard_node(request).await?.shard.unwrap_or_default();
            output::one(output, &shard, |shard| format!("node {id} is removed from shard {}", shard.name));
        }
        Command::Block(Block { name, caller, write }) => {
            let done = format!("{} is blocked in shard {name}", output::inline(&caller));
            let target = if caller.contains(':') { caller.clone() } else { format!("api_key:{caller}") };
            let covered = v1::GetCoverageRequest {
                tenant: all_tenants::SYSTEM.to_owned(),
                shard: name.clone(),
                // A block is about the rights to call, which only `system` holds.
                skip_other_tenants: true,
                ..coverage::of_subject(&target)
            };
            let request = v1::BlockCallerRequest { name, caller, options: Some(write_options(write)) };
            output::one(output, &client.block_caller(request).await?, |_| done);
            coverage::report(client, covered).await;
        }
        Command::Unblock(Block { name, caller, write }) => {
            let done = format!("{} is no longer blocked in shard {name}", output::inline(&caller));
            let request = v1::UnblockCallerRequest { name, caller, options: Some(write_options(write)) };
            output::one(output, &client.unblock_caller(request).await?, |_| done);
        }
    }
    Ok(())
}

/// Says what a deletion could not do, given the shard's health before it.
fn warn_of_leftovers(health: Option<v1::ShardHealth>) {
    let Some(health) = health else { return };
    if health.leader == 0 {
        eprintln!("warning: the shard had no leader, so any webhook events that it had not delivered are lost");
    }
    if !health.unreachable.is_empty() {
        let nodes = cell(&health.unreachable);
        eprintln!("warning: these nodes did not answer, and keep the shard's data until they reach the root: {nodes}");
    }
}

/// Prints a table of shards and one of nodes. A CSV file holds one table, so it has only the first.
fn list(output: Output, listed: &v1::ListShardsResponse) {
    if output == Output::Json {
        return output::one(output, listed, |_| String::new());
    }
    let header = ["name", "id", "state", "leader", "regions", "voters", "learners", "tenants"];
    output::many(output, &listed.shards, &header, |shard| {
        vec![
            shard.name.clone(),
            shard.id.to_string(),
            state(shard).to_owned(),
            cell(shard.health.as_ref().map(|health| health.leader).filter(|id| *id != 0).as_slice()),
            cell(&shard.regions),
            cell(&shard.voters),
            cell(&shard.learners),
            shard.tenants.to_string(),
        ]
    });
    if output == Output::Table {
        output::line("");
        output::many(output, &listed.nodes, &["node", "region", "client", "shards"], |node| {
            let region = if node.region.is_empty() { "-" } else { &node.region };
            vec![node.id.to_string(), region.to_owned(), node.client.clone(), cell(&hosted(&listed.shards, node.id))]
        });
    }
}

fn state(shard: &v1::Shard) -> &'static str {
    match &shard.health {
        _ if shard.recovering => "recovering",
        None => "forming",
        Some(health) if health.leader == 0 => "unavailable",
        Some(health) if health.unreachable.is_empty() && health.alarms.is_empty() => "healthy",
        Some(_) => "degraded",
    }
}

/// Returns the names of the shards that a node hosts.
fn hosted(shards: &[v1::Shard], node: u64) -> Vec<String> {
    let name = |shard: &v1::Shard| {
        let as_learner = || shard.learners.contains(&node).then(|| format!("{} (learner)", shard.name));
        shard.voters.contains(&node).then(|| shard.name.clone()).or_else(as_learner)
    };
    shards.iter().filter_map(name).collect()
}

async fn status(client: &Client, output: Output, name: String) -> anyhow::Result<()> {
    let answer = client.get_shard_status(v1::GetShardStatusRequest { name }).await?;
    if output == Output::Json {
        let mut document = to_json(&answer)?;
        for part in ["replication", "loading"] {
            document[part] = document["status"][part].clone();
        }
        output::line(document);
        return Ok(());
    }
    let shard = answer.shard.unwrap_or_default();
    let regions = if shard.regions.is_empty() { "any".to_owned() } else { cell(&shard.regions) };
    output::line(format!("shard {}, id {}, tenants {}, regions {regions}", shard.name, shard.id, shard.tenants));
    output::line(cluster::describe(&answer.status.unwrap_or_default()));
    if shard.name == ROOT_NAME {
        return Ok(());
    }
    output::line(format!("tenants: {}", cell(&answer.tenants)));
    output::line(format!("`system` is copied up to revision {} of the root", answer.system_revision));
    if answer.blocks.is_empty() {
        output::line("no caller is blocked");
        return Ok(());
    }
    output::many(Output::Table, &answer.blocks, &["blocked", "since", "by", "reason"], |block| {
        let lock = block.lock.clone().unwrap_or_default();
        let since = lock.locked_at.as_ref().map_or_else(|| "-".to_owned(), time);
        vec![block.caller.clone(), since, lock.locked_by.unwrap_or_default().caller, lock.reason]
    });
    Ok(())
}

/// Formats a list as the flags take it.
fn cell(items: &[impl ToString]) -> String {
    if items.is_empty() { "-".to_owned() } else { items.iter().map(ToString::to_string).collect::<Vec<_>>().join(",") }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use crate::command::Cli;

    #[test]
    fn a_shard_needs_nodes_or_regions_and_only_chosen_voters_are_counted() {
        for (line, parses) in [
            ("shard create eu --nodes 4,5,6", true),
            ("shard create eu --regions eu-west --voters 5", true),
            ("shard create eu --regions eu-west --nodes 4", true),
            ("shard create eu", false),
            ("shard create eu --voters 3", false),
            ("shard create eu --nodes 4 --voters 1", false),
            ("shard create eu --regions eu-west --voters 0", false),
            ("tenant create acme --shard eu --region eu-west", false),
            ("cluster lease-config set --length 2s --shard eu", true),
            ("cluster lease-config set --shard eu", false),
            ("cluster leader-preference --shard eu get", true),
            ("cluster promote 4 --shard eu", false),
            ("audit erase user:eve --shard eu", false),
        ] {
            let parsed = Cli::try_parse_from(std::iter::once("portcullis").chain(line.split(' ')));
            assert_eq!(parsed.is_ok(), parses, "{line}");
        }
    }
}
