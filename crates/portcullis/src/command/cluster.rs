//! `portcullis cluster`.

use clap::Subcommand;
use portcullis_cli::{Output, output};
use portcullis_client::{Client, v1};
use portcullis_model::Object;
use portcullis_wire::json::to_json;

use super::shard::Selection;
use super::{authority, force_new, join_token, leader_preference, lease_config, prepare_tls, recover, reset_time};

/// `portcullis cluster`.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Initialise a cluster on the called node, which becomes the first voter.
    Init {
        /// Cluster administrator; required if callers are authenticated. Its API key is printed once.
        #[arg(long, value_name = "SUBJECT")]
        admin: Option<Object>,
    },
    /// Create the secret, the first API key and the certificate authority for a cluster that forms itself. Calls no node.
    BootstrapFiles {
        /// Folder for the files `secret`, `admin.key`, `authority.pem` and `ca.crt`.
        #[arg(value_name = "DIR")]
        folder: std::path::PathBuf,
    },
    /// Restore administrator access to a cluster. Run it on every voter's machine while the nodes are stopped.
    Recover(recover::Recover),
    /// Make a stopped node the only voter of a new cluster, after a majority was lost for good.
    ForceNew(force_new::Flags),
    /// Show or skip a log entry that stops a node at every start.
    SkipEntry(super::skip_entry::Flags),
    /// Show the cluster status as seen by the called node.
    Status {
        #[command(flatten)]
        shard: Selection,
    },
    /// Add a node as a learner before it joins.
    AddNode {
        /// Node id, which must never have been used.
        id: u64,
        /// Address of the node's peer listener.
        #[arg(long, value_name = "HOST:PORT")]
        peer: String,
        /// Address of the node's client listener.
        #[arg(long, value_name = "HOST:PORT")]
        client: String,
        /// Region of the node.
        #[arg(long, default_value = "")]
        region: String,
    },
    /// Promote a learner to voter; refused while it is unreachable or lags too far.
    Promote {
        /// Node id.
        id: u64,
    },
    /// Change the addresses or the region of a member.
    #[command(group = clap::ArgGroup::new("change").required(true).multiple(true))]
    UpdateNode {
        /// Node id.
        id: u64,
        /// Address of the node's peer listener.
        #[arg(long, value_name = "HOST:PORT", group = "change")]
        peer: Option<String>,
        /// Address of the node's client listener.
        #[arg(long, value_name = "HOST:PORT", group = "change")]
        client: Option<String>,
        /// Region of the node.
        #[arg(long, group = "change")]
        region: Option<String>,
    },
    /// Remove a node permanently, after replacing it in each of its shards; waits by default for up to one minute. Its id cannot be
    /// reused.
    RemoveNode {
        /// Node id.
        id: u64,
    },
    /// Manage the join tokens that admit nodes to a TLS cluster.
    #[command(subcommand)]
    JoinToken(join_token::Command),
    /// Manage the certificate authorities that sign node certificates.
    #[command(subcommand)]
    Authority(authority::Command),
    /// Create the secrets with which a cluster without TLS migrates to it, and print the CA certificate for its clients.
    PrepareTls(prepare_tls::PrepareTls),
    /// Show or change the read lease configuration.
    LeaseConfig {
        #[command(subcommand)]
        command: lease_config::Command,
        #[command(flatten)]
        shard: Selection,
    },
    /// Show or change the preferred regions for the leader.
    LeaderPreference {
        #[command(subcommand)]
        command: leader_preference::Command,
        #[command(flatten)]
        shard: Selection,
    },
    /// Reset the log's time after clocks ran ahead, and list everything that started or ended early.
    ResetTime(reset_time::ResetTime),
    /// Transfer leadership to another voter.
    TransferLeader {
        /// Id of the new leader; by default the most up-to-date voter.
        #[arg(long, value_name = "ID", default_value_t = 0)]
        to: u64,
        #[command(flatten)]
        shard: Selection,
    },
}

pub(crate) async fn run(client: &Client, output: Output, command: Command) -> anyhow::Result<()> {
    match command {
        Command::Init { admin } => {
            let admin = admin.as_ref().map_or_default(ToString::to_string);
            let answer = client.init(v1::InitRequest { admin: admin.clone() }).await?;
            output::one(output, &answer, |answer| match answer.api_key.as_str() {
                "" => format!("cluster {} initialised", answer.cluster_id),
                // Only the key goes to stdout, so that it can be redirected to a file.
                key => {
                    eprintln!("cluster {} initialised; this is the API key of {admin}, shown once:", answer.cluster_id);
                    key.to_owned()
                }
            });
        }
        Command::Recover(_) | Command::ForceNew(_) | Command::SkipEntry(_) => {
            unreachable!("INVARIANT: these commands call no node")
        }
        Command::BootstrapFiles { .. } => unreachable!("INVARIANT: `bootstrap-files` calls no node"),
        Command::Status { shard } => status(&shard.client(client).await?, output).await?,
        Command::AddNode { id, peer, client: address, region } => {
            let answer = client.add_node(v1::AddNodeRequest { id, peer, client: address, region }).await?;
            output::one(output, &answer, |_| format!("node {id} is a learner"));
        }
        Command::Promote { id } => {
            let answer = client.promote_node(v1::PromoteNodeRequest { id }).await?;
            output::one(output, &answer, |_| format!("node {id} votes"));
        }
        Command::UpdateNode { id, peer, client: address, region } => {
            let [peer, address, region] = [peer, address, region].map(Option::unwrap_or_default);
            let answer = client.update_node(v1::UpdateNodeRequest { id, peer, client: address, region }).await?;
            output::one(output, &answer, |_| format!("node {id} is updated"));
        }
        Command::RemoveNode { id } => {
            let answer = client.remove_node(v1::RemoveNodeRequest { id }).await?;
            output::one(output, &answer, |_| format!("node {id} is removed"));
        }
        Command::JoinToken(command) => join_token::run(client, output, command).await?,
        Command::Authority(command) => authority::run(client, output, command).await?,
        Command::PrepareTls(flags) => prepare_tls::run(client, output, &flags).await?,
        Command::LeaseConfig { command, shard } => {
            lease_config::run(&shard.client(client).await?, output, command).await?;
        }
        Command::ResetTime(command) => reset_time::run(client, output, command).await?,
        Command::LeaderPreference { command, shard } => {
            leader_preference::run(&shard.client(client).await?, output, command).await?;
        }
        Command::TransferLeader { to, shard } => {
            let answer = shard.client(client).await?.transfer_leader(v1::TransferLeaderRequest { to }).await?;
            output::one(output, &answer, |answer| format!("node {} is the leader", answer.leader));
        }
    }
    Ok(())
}

async fn status(client: &Client, output: Output) -> anyhow::Result<()> {
    let status = client.status(v1::StatusRequest {}).await?;
    match output {
        Output::Json => output::line(to_json(&status)?),
        Output::Table | Output::Csv => output::line(describe(&status)),
    }
    Ok(())
}

pub(super) fn describe(status: &v1::StatusResponse) -> String {
    let leader = if status.leader == 0 { "none".to_owned() } else { format!("node {}", status.leader) };
    let cluster = if status.cluster_id.is_empty() { "not initialised" } else { &status.cluster_id };
    let mut table = comfy_table::Table::new();
    table.load_style(comfy_table::presets::NOTHING);
    table.set_header([
        "ID",
        "REGION",
        "ROLE",
        "CLIENT",
        "LAST LOG",
        "APPLIED",
        "BEHIND",
        "LEASE",
        "DISK FREE",
        "CERTIFICATE ENDS",
        "VERSION",
    ]);
    let newest = status.nodes.iter().map(|node| node.applied).max().unwrap_or(0);
    for node in &status.nodes {
        let known = |value: u64| if node.reachable { value.to_string() } else { "-".to_owned() };
        table.add_row([
            node.id.to_string(),
            node.region.clone(),
            node.role().as_str_name().to_owned(),
            node.client.clone(),
            if node.last_log > 0 { node.last_log.to_string() } else { known(0) },
            known(node.applied),
            known(newest.saturating_sub(node.applied)),
            node.lease.as_ref().map_or_else(|| "-".to_owned(), lease),
            if node.disk_free_bytes > 0 { gibibytes(node.disk_free_bytes) } else { "-".to_owned() },
            node.certificate_ends.as_ref().map_or_else(|| "-".to_owned(), super::grants::time),
            if node.reachable { node.version.clone() } else { "unreachable".to_owned() },
        ]);
    }
    let alarms = status.nodes.iter().flat_map(|node| node.alarms.iter().map(move |alarm| (node.id, alarm)));
    let alarms: Vec<String> = alarms.map(|(id, alarm)| format!("\nALARM at node {id}: {alarm}")).collect();
    let loads = status.loading.iter().flat_map(|loading| &loading.nodes).map(|v1::LoadingNode { id, tenants, relationships, .. }| {
        format!("\nnode {id} answers from disk while it loads (tenants left: {tenants}, relationships left: {relationships})")
    });
    format!(
        "cluster {cluster}, leader {leader}, term {}, version {}, as node {} sees it\n{}{}{}{}",
        status.term,
        status.active_version,
        status.answered_by,
        table.trim_fmt(),
        status.replication.as_ref().map_or_default(describe_replication),
        loads.collect::<Vec<_>>().concat(),
        alarms.concat()
    )
}

/// A table of the leader's followers; empty if there are none.
fn describe_replication(replication: &v1::ReplicationStatus) -> String {
    let v1::ReplicationStatus { leader, last_log, committed, peers } = replication;
    if *leader == 0 {
        return "\nno replication status or replication alarms: this node reaches no leader".to_owned();
    }
    if peers.is_empty() {
        return String::new();
    }
    let mut table = comfy_table::Table::new();
    table.load_style(comfy_table::presets::NOTHING);
    table.set_header(["PEER", "ROUND TRIP", "ACKNOWLEDGED", "ENTRIES BEHIND", "BYTES BEHIND"]);
    for peer in peers {
        let round_trip = peer.round_trip.and_then(|time| std::time::Duration::try_from(time).ok());
        // A new leader knows nothing about a peer until it replies.
        let has_replied = round_trip.is_some() || peer.acknowledged > 0;
        let known = |value: u64| if has_replied { value.to_string() } else { "-".to_owned() };
        table.add_row([
            peer.id.to_string(),
            round_trip.map_or_else(|| "-".to_owned(), |time| format!("{:.1} ms", time.as_secs_f64() * 1_000.0)),
            known(peer.acknowledged),
            known(peer.behind_entries),
            known(peer.behind_bytes),
        ]);
    }
    format!("\nreplication from node {leader}: last log {last_log}, committed {committed}\n{}", table.trim_fmt())
}

/// Formats the remaining lease time, or the reason why the node has no lease.
fn lease(lease: &v1::Lease) -> String {
    match lease.reason.as_str() {
        _ if lease.held => format!("{:.1} s", lease.seconds_left),
        "" => "none".to_owned(),
        why => format!("none: {why}"),
    }
}

fn gibibytes(bytes: u64) -> String {
    let tenths = bytes / (1_024 * 1_024 * 1_024 / 10);
    format!("{}.{} GiB", tenths / 10, tenths % 10)
}
