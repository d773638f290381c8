//! Replication problems show in the status, the metrics and the log.

use std::path::Path;
use std::process::Command;

use portcullis_client::v1;
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::{Cluster, requests, wait};

use crate::checks::{assert_denied, make_viewer, may_view, views};

/// Waits until the alarms that node `asked` reports are exactly these, by member and name.
async fn until_alarms(cluster: &Cluster, asked: u64, expected: &[(u64, &str)]) -> anyhow::Result<()> {
    wait::until_true(&format!("the alarms {expected:?}"), WAIT_TIMEOUT, async || {
        let status = cluster.client(asked).status(v1::StatusRequest {}).await?;
        let alarms = status.nodes.iter().flat_map(|node| node.alarms.iter().map(|alarm| (node.id, alarm)));
        let mut alarms: Vec<(u64, &str)> =
            alarms.filter_map(|(id, alarm)| Some((id, alarm.split_once(':')?.0))).collect();
        let mut expected = expected.to_vec();
        alarms.sort_unstable();
        expected.sort_unstable();
        Ok(alarms == expected)
    })
    .await
}

/// Counts the lines of a node's log with this message about this alarm and member.
fn logged(cluster: &Cluster, node: u64, message: &str, (member, alarm): (u64, &str)) -> usize {
    let member = format!("\"member\":{member}");
    cluster
        .node(node)
        .log()
        .lines()
        .filter(|line| [message, alarm, &member].iter().all(|part| line.contains(part)))
        .count()
}

fn copy_folder(from: &Path, to: &Path) -> anyhow::Result<()> {
    anyhow::ensure!(
        Command::new("cp").arg("-a").arg(from).arg(to).status()?.success(),
        "cannot copy {}",
        from.display()
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_member_and_a_lost_majority_raise_alarms_once() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let (leader, followers) = (cluster.leader().await?, cluster.followers().await?);
    let (lost, other) = (followers[0], followers[1]);
    cluster.kill(lost)?;
    make_viewer(cluster.client(leader)).await?;
    cluster.client(leader).create_grant(may_view("alice", "plan")).await?;
    let unreachable = (lost, "MEMBER_UNREACHABLE");
    until_alarms(&cluster, other, &[unreachable]).await?;

    let progress = cluster.client(other).status(v1::StatusRequest {}).await?.replication.unwrap_or_default();
    let peer = |id| progress.peers.iter().find(|peer| peer.id == id).copied().unwrap_or_default();
    assert_eq!((progress.leader, progress.peers.len()), (leader, 2));
    assert!(peer(lost).behind_entries >= 2 && peer(lost).behind_bytes > 100, "{progress:?}");
    assert!(peer(other).round_trip.is_some() && peer(other).acknowledged > peer(lost).acknowledged, "{progress:?}");
    let (_, metrics) = cluster.node(leader).http("/metrics").await?;
    for series in [
        format!("portcullis_peer_round_trip_seconds{{group=\"1\",peer=\"{other}\"}} 0."),
        format!("portcullis_peer_acknowledged_index{{group=\"1\",peer=\"{lost}\"}} {}\n", peer(lost).acknowledged),
        format!("portcullis_peer_behind_bytes{{group=\"1\",peer=\"{lost}\"}} "),
        format!("portcullis_replication_alarm{{group=\"1\",alarm=\"MEMBER_UNREACHABLE\",node=\"{lost}\"}} 1\n"),
        "portcullis_alarms{group=\"1\"} 1\n".to_owned(),
    ] {
        assert!(metrics.contains(&series), "{series} in {metrics}");
    }

    cluster.kill(other)?;
    let stalled = (leader, "COMMITS_STALLED");
    until_alarms(&cluster, leader, &[unreachable, (other, "MEMBER_UNREACHABLE"), stalled]).await?;
    cluster.restart(lost).await?;
    cluster.restart(other).await?;
    until_alarms(&cluster, leader, &[]).await?;
    for (message, alarm) in
        ["alarm raised", "alarm cleared"].into_iter().flat_map(|message| [(message, unreachable), (message, stalled)])
    {
        assert_eq!(logged(&cluster, leader, message, alarm), 1, "{message}: {alarm:?}");
    }
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_copy_of_a_data_folder_is_reported_and_revocations_go_on() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let (leader, restored) = (cluster.leader().await?, cluster.followers().await?[0]);
    let (folder, backup) = (cluster.node(restored).data_dir.clone(), tempfile::tempdir()?);
    cluster.terminate(restored).await?;
    copy_folder(&folder, &backup.path().join("copy"))?;
    cluster.restart(restored).await?;
    make_viewer(cluster.client(leader)).await?;
    cluster.client(leader).create_grant(may_view("alice", "plan")).await?;
    cluster.agreed_hash().await?;

    cluster.terminate(restored).await?;
    cluster.wipe(restored)?;
    copy_folder(&backup.path().join("copy"), &folder)?;
    cluster.restart_unready(restored)?;
    until_alarms(&cluster, leader, &[(restored, "LOG_REVERTED")]).await?;
    cluster.client(leader).revoke_grants(requests::revoke("plan")).await?;

    // Apply the remedy that the alarm names.
    cluster.kill(restored)?;
    cluster.client_of_all()?.remove_node(v1::RemoveNodeRequest { id: restored }).await?;
    until_alarms(&cluster, leader, &[]).await?;
    assert_denied(&cluster, &views("alice", "plan")).await;
    cluster.finish()
}
