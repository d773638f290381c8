//! Nodes of different versions in one cluster.

use anyhow::Context;
use portcullis_client::v1;
use portcullis_storage::{codec, log};
use portcullis_tests::Cluster;

use crate::checks::{assert_allowed, make_viewer, may_view, views};

/// The exit status after a fatal error.
const FAILED: i32 = 2;

#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_too_old_a_version_cannot_join() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let request = v1::JoinRequest {
        id: 2,
        peer: "127.0.0.1:1".to_owned(),
        client: "127.0.0.1:2".to_owned(),
        command_version: 0,
        ..v1::JoinRequest::default()
    };
    let refused = cluster.client(1).join(request).await.unwrap_err();
    assert_eq!(refused.reason(), "CLUSTER_CHANGE_REFUSED", "{refused}");
    let says = "node 2 supports commands up to version 0, and the cluster is at version 14: upgrade the node's binary";
    assert!(refused.to_string().contains(says), "{refused}");
    let status = cluster.client(1).status(v1::StatusRequest {}).await?;
    assert_eq!(status.nodes.len(), 1, "{status:?}");
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_stops_at_a_command_that_it_does_not_know() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(1).await?;
    make_viewer(cluster.client(1)).await?;
    cluster.client(1).create_grant(may_view("alice", "plan")).await?;
    assert_allowed(&cluster, &views("alice", "plan")).await;
    cluster.kill(1)?;
    append_newer(&cluster)?;
    cluster.restart_unready(1)?;
    assert_eq!(cluster.until_ended(1).await?.code(), Some(FAILED));
    let log = cluster.node(1).log();
    let says = "a command of version 15, and this build knows versions up to 14: upgrade this node's binary";
    assert!(log.contains(says), "{log}");
    cluster.finish_unchecked();
    Ok(())
}

/// Appends to a node's log a command from a newer leader, of which this build can read only the version.
fn append_newer(cluster: &Cluster) -> anyhow::Result<()> {
    /// Mirrors an entry's payload, whose second variant is a command.
    #[derive(serde::Serialize)]
    enum Payload {
        #[expect(dead_code, reason = "placeholder for the first variant")]
        Blank,
        Command(Vec<u8>),
    }
    let folder = cluster.node(1).data_dir.join("log");
    let log = log::Log::open(&folder, &log::Options::default(), log::Owner { group: 1, node: 1 })?;
    let last = log.bounds().last.context("the log is empty")?;
    let mut command = codec::encode(&15_u32);
    command.extend([0xff; 40]);
    let payload = codec::encode(&Payload::Command(command)).into();
    let entry = log::Entry { id: log::LogId { index: last.index + 1, ..last }, payload };
    let (sender, written) = std::sync::mpsc::channel();
    log.append(vec![entry], Box::new(move |result| sender.send(result).unwrap_or_default()));
    written.recv()??;
    Ok(())
}
