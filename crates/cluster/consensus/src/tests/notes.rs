//! Sender checks and retransmission of one-way lease messages.

use std::sync::Arc;

use portcullis_lease::Release;
use portcullis_machine::Command;
use portcullis_machine::command::ConfigureLeases;
use portcullis_model::NodeId;
use portcullis_storage::codec;

use super::wires::{Cluster, PATIENCE, until};
use crate::leases::LeaseMessage;

/// The incarnation of a node's first process.
const FIRST_INCARNATION: u64 = 1;

fn release(node: u64) -> Vec<u8> {
    codec::encode(&LeaseMessage::Release(Release { node, incarnation: FIRST_INCARNATION, up_to: u64::MAX }))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_cannot_release_another_nodes_lease() {
    let cluster = Cluster::start().await;
    let leader = Arc::clone(&cluster.nodes[&1]);
    let holds = || leader.lease_status().sessions.iter().any(|(node, _)| *node == 1);
    until("the leader's own lease", holds).await;
    leader.receive(NodeId(3), &release(1)).unwrap();
    assert!(holds(), "node 3 released the lease of node 1");
    leader.receive(NodeId(1), &release(1)).unwrap();
    assert!(!holds(), "a released lease is still live");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_malformed_message_is_rejected() {
    let cluster = Cluster::start().await;
    let refused = cluster.nodes[&1].receive(NodeId(2), b"no note");
    assert!(refused.is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_requests_no_lease_keeps_reporting_that_it_holds_none() {
    let cluster = Cluster::start().await;
    cluster.until_everybody_holds_a_lease().await;
    // The fence would take longer to expire than the test waits.
    let long = ConfigureLeases { length: Some(2 * PATIENCE), ..ConfigureLeases::default() };
    let last = cluster.write(&[1], Command::ConfigureLeases(long)).await;
    let (next, leaving) = (&cluster.nodes[&2], &cluster.nodes[&3]);
    until("the next leader has caught up", || next.status().applied >= Some(last)).await;
    leaving.release_lease();
    cluster.wires.cut(3, 2);
    cluster.nodes[&1].transfer_leader(NodeId(2)).await.unwrap();
    until("its report is lost", || leaving.lease_status().registered > last).await;
    until("there is a fence", || next.lease_status().fenced_for > PATIENCE).await;
    cluster.wires.mend(3, 2);
    until("the fence is lifted", || next.status().has_applied_term).await;
}
