//! Tests that replies to appends do not confirm a read.
//!
//! Nodes 2 and 3 acknowledge entry A of leader 1, but their replies stall. Node 1 is partitioned; node 2 or 3 is
//! elected and acknowledges a newer write. A read starts on node 1. Then node 3's old reply arrives, so node 1 commits
//! A and notifies node 2, and then node 2's old reply arrives. A reply sent before the read began does not prove that
//! node 1 was still the leader when it began, so node 1 must refuse the read. As a control, nodes that skip the Confirm
//! round must serve it.

use std::sync::Arc;
use std::time::Duration;

use portcullis_lease::{Fault, Faults};
use portcullis_machine::Command;
use portcullis_machine::command::CreateTenant;
use tokio::time::Instant;

use super::wires::{Cluster, PATIENCE, until};
use crate::ReadError;

fn tenant(id: &str) -> Command {
    Command::CreateTenant(CreateTenant { id: id.parse().unwrap() })
}

/// The deadline for a read that is expected to fail.
fn soon() -> Instant {
    Instant::now() + Duration::from_secs(2)
}

/// Returns the result of a read on the old leader, and the index of the write that it must not miss.
async fn read_while_answers_stall(cluster: &Cluster) -> (Result<(), ReadError>, u64) {
    let (wires, old) = (Arc::clone(&cluster.wires), Arc::clone(&cluster.nodes[&1]));
    old.wait_fresh(Instant::now() + PATIENCE).await.unwrap();
    let before = old.status().last_log.unwrap();

    wires.stall(1, 2, before);
    wires.stall(1, 3, before);
    // A is blank, because no request announces the commit of a command.
    let a = tokio::spawn({
        let old = Arc::clone(&old);
        async move { old.raft.write_blank().await }
    });
    for id in [2, 3] {
        let follower = Arc::clone(&cluster.nodes[&id]);
        until("the followers have A", || follower.status().last_log > Some(before)).await;
    }
    wires.part(1, 2);
    wires.part(1, 3);
    let b = cluster.write(&[2, 3], tenant("b")).await;

    // The read begins here, after the newer write was acknowledged.
    let read = tokio::spawn({
        let old = Arc::clone(&old);
        async move { old.wait_fresh(soon()).await.map(drop) }
    });
    // The read has reached the leader once that has sent more than one further heartbeat.
    let sent = wires.heartbeats(1, 2);
    until("heartbeats", || wires.heartbeats(1, 2) > sent + 2).await;
    wires.release(1, 3);
    until("the old leader commits A", || old.status().applied > Some(before)).await;
    until("it notifies the other follower", || wires.is_followed(1, 2)).await;
    wires.release(1, 2);
    let served = read.await.unwrap();
    a.abort();
    (served, b)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replies_from_before_a_read_do_not_confirm_leadership() {
    let cluster = Cluster::start_electing(Faults::default()).await;
    let (refused, b) = read_while_answers_stall(&cluster).await;
    assert!(matches!(refused, Err(ReadError::DeadlineExceeded(_))), "the old leader served a read: {refused:?}");

    // A node in the majority partition serves the read and has seen the write.
    let new = &cluster.nodes[&3];
    new.wait_fresh(Instant::now() + PATIENCE).await.unwrap();
    assert!(new.status().applied >= Some(b));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_read_is_stale_without_a_confirm_round() {
    let cluster = Cluster::start_electing(Faults::plant(Fault::UnconfirmedReadIndex)).await;
    let (served, b) = read_while_answers_stall(&cluster).await;
    assert!(served.is_ok(), "the old leader refused: {served:?}");
    assert!(cluster.nodes[&1].status().applied < Some(b), "the old leader's state is not stale");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_partitioned_node_refuses_reads_within_the_deadline() {
    let cluster = Cluster::start().await;
    cluster.nodes[&3].wait_fresh(Instant::now() + PATIENCE).await.unwrap();
    cluster.wires.part(1, 3);
    cluster.wires.part(2, 3);
    let deadline = soon();
    assert!(matches!(cluster.nodes[&3].wait_fresh(deadline).await, Err(ReadError::DeadlineExceeded(_))));
    assert!(Instant::now() < deadline + Duration::from_secs(2), "the deadline was exceeded");
    cluster.nodes[&2].wait_fresh(Instant::now() + PATIENCE).await.unwrap();
}
