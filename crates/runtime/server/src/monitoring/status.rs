//! What a node knows about its own health, without asking any other node.

use std::collections::BTreeSet;
use std::fmt::Write;

use portcullis_consensus::NodeRole;
use portcullis_machine::shard::Phase;
use portcullis_node::{CallScope, Node, ROOT_GROUP};
use serde_json::json;

const SHARD_READY: &str = "portcullis_shard_ready";

const ALARM: &str = "portcullis_alarm";

/// Returns the status as a line of JSON. It contains no tenant data.
pub(crate) fn json(node: &Node, unready: Option<&str>) -> String {
    let status = node.group_status();
    let role = status.nodes.iter().find(|member| member.id == status.me).map(|member| match member.role {
        NodeRole::Leader => "leader",
        NodeRole::Follower => "follower",
        NodeRole::Learner => "learner",
    });
    let voters: BTreeSet<u64> = status.voters.iter().flatten().map(|id| id.0).collect();
    let document = json!({
        "node": status.me.0,
        "cluster": node.cluster().map(|cluster| cluster.to_string()),
        "version": env!("CARGO_PKG_VERSION"),
        "ready": unready.is_none(),
        "unreadyReason": unready,
        "role": role,
        "leader": status.leader.map(|id| id.0),
        "term": status.term,
        "voters": voters,
        "lastLogIndex": status.last_log,
        "appliedRevision": status.applied,
        "holdsLease": node.holds_lease(),
        "diskFreeBytes": node.monitor().disk_free_bytes(),
        "alarms": if node.is_outside() { Vec::new() } else { alarms(node) },
        "shards": node.process().replicas().iter().map(|replica| shard(replica)).collect::<Vec<_>>(),
    });
    format!("{document}\n")
}

fn shard(replica: &Node) -> serde_json::Value {
    let status = replica.group_status();
    json!({
        "name": replica.shard_name(),
        "group": replica.group_id().0,
        "leader": status.leader.map(|id| id.0),
        "term": status.term,
        "appliedRevision": status.applied,
        "holdsLease": replica.holds_lease(),
        "alarms": alarms(replica),
    })
}

/// Renders the readiness of each hosted shard. A member of the root also reports the others, as not ready here, so that a shard whose
/// nodes are all down still has a series.
pub(crate) fn render_shards(node: &Node) -> String {
    let process = node.process();
    let directory = process.directory();
    let serving = directory.shards().filter(|shard| shard.state != Phase::Forming).map(|shard| shard.id);
    let series = std::iter::once(ROOT_GROUP).chain(serving).filter_map(|group| {
        let replica = process.replica(group);
        let is_ready = replica.as_ref().is_some_and(|it| {
            process.withheld().is_none() && it.shards().is_ready() && it.shards().may_serve(CallScope::Group).is_ok()
        });
        let labels = format!("group=\"{group}\",shard=\"{}\"", directory.name_of(group));
        let series = format!("{SHARD_READY}{{{labels}}} {}\n", u8::from(is_ready));
        (replica.is_some() || process.hosts_root()).then_some(series)
    });
    let series: String = series.collect();
    if series.is_empty() { series } else { format!("# TYPE {SHARD_READY} gauge\n{series}") }
}

/// Renders one series for each name of an active alarm. They bypass the recorder, which would keep those that have cleared.
pub(crate) fn render_alarms(node: &Node, group: &str) -> String {
    let alarms = alarms(node);
    let names: BTreeSet<&str> = alarms.iter().filter_map(|alarm| alarm.split(':').next()).collect();
    let mut text = format!("# TYPE {ALARM} gauge\n");
    for name in names {
        writeln!(text, "{ALARM}{{group=\"{group}\",alarm=\"{name}\"}} 1")
            .expect("INVARIANT: writing to a string never fails");
    }
    text
}

/// Returns the node's alarms and, at the leader, those of replication, each as `NAME: description`.
fn alarms(node: &Node) -> Vec<String> {
    let replication = node.monitor().own_replication().into_iter().flat_map(|report| report.alarms);
    let replication = replication.map(|alarm| format!("{alarm} (node {})", alarm.node));
    node.monitor().alarms().iter().map(ToString::to_string).chain(replication).collect()
}
