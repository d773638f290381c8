//! Operator mistakes with membership and node identity are refused or tolerated.

use std::time::Duration;

use portcullis_client::{Client, Options, v1};
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::{Cluster, ports, requests, wait};

use crate::checks::{assert_denied, make_viewer, may_view, views};
use crate::serving::copy_folder;
use crate::shell::run_in;

/// The exit status after a fatal error.
const FAILED: i32 = 2;

async fn status(cluster: &Cluster, id: u64) -> anyhow::Result<v1::StatusResponse> {
    Ok(cluster.client(id).status(v1::StatusRequest {}).await?)
}

async fn until_logged(cluster: &Cluster, id: u64, text: &str) -> anyhow::Result<()> {
    wait::until_true(&format!("node {id} to log `{text}`"), WAIT_TIMEOUT, async || {
        Ok(cluster.node(id).log().contains(text))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removal_that_would_lose_the_majority_is_refused() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(3).await?;
    make_viewer(cluster.client(1)).await?;
    let (leader, followers) = (cluster.leader().await?, cluster.followers().await?);
    let (live, dead) = (followers[0], followers[1]);
    cluster.kill(dead)?;
    let client = cluster.client_of_all()?;
    client.create_grant(may_view("alice", "plan")).await?;
    for id in [live, leader] {
        let refused = client.remove_node(v1::RemoveNodeRequest { id }).await.unwrap_err();
        assert_eq!(refused.reason(), "CLUSTER_CHANGE_REFUSED", "{refused}");
        assert!(refused.to_string().contains(&format!("`cluster remove-node {dead}`")), "{refused}");
    }
    client.revoke_grants(requests::revoke("plan")).await?;
    assert_denied(&cluster, &views("alice", "plan")).await;

    // The refusal retired no id, and its advice works.
    cluster.client(live).transfer_leader(v1::TransferLeaderRequest { to: live }).await?;
    client.remove_node(v1::RemoveNodeRequest { id: dead }).await?;
    client.remove_node(v1::RemoveNodeRequest { id: leader }).await?;
    assert_eq!(status(&cluster, live).await?.nodes.len(), 1);
    cluster.finish_unchecked();
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copied_folder_does_not_campaign_and_stops_once_the_original_runs() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(2).await?;
    cluster.agreed_hash().await?;
    cluster.kill(2)?;
    cluster.kill(1)?;
    let folder = tempfile::tempdir()?;
    copy_folder(&cluster.node(2).data_dir, folder.path())?;
    cluster.restart_unready(1)?;
    let term = wait::until("node 1 to answer", WAIT_TIMEOUT, async || {
        Ok(status(&cluster, 1).await.ok().map(|status| status.term).filter(|term| *term > 0))
    })
    .await?;

    let (data_dir, listen) = (folder.path().display().to_string(), format!("127.0.0.1:{}", ports::free()?));
    let others = ["--peer-listen", "127.0.0.1:0", "--http-listen", "127.0.0.1:0"];
    let args = [&["serve", "--node-id", "2", "--data-dir", &data_dir, "--listen", &listen], &others[..]].concat();
    let original = async {
        let copy = Client::new(Options { timeout: Duration::from_secs(4), ..Options::new([&listen]) })?;
        wait::until_true("the copy to answer", WAIT_TIMEOUT, async || {
            Ok(copy.status(v1::StatusRequest {}).await.is_ok())
        })
        .await?;
        // The call waits for a leader for several election timeouts, and node 1 would vote for the copy.
        assert!(copy.list_tenants(v1::ListTenantsRequest::default()).await.is_err(), "the copy was elected");
        assert_eq!(status(&cluster, 1).await?.term, term);
        cluster.restart(2).await
    };
    let (copy, original) = tokio::join!(run_in(&[], &args), original);
    original?;
    copy?.assert_refused(&["takes no part in the cluster", "is a copy", &cluster.node(2).peer_address]);
    make_viewer(cluster.client(2)).await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_that_advertise_another_name_for_their_address_still_elect() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(2).await?;
    for id in [1, 2] {
        cluster.kill(id)?;
    }
    for id in [1, 2] {
        cluster.set_flags(id, &["--advertise", "localhost"]);
        cluster.restart_unready(id)?;
    }
    cluster.until_ready(1).await?;
    make_viewer(cluster.client(2)).await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_join_resumes_under_another_leader() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let (leader, followers) = (cluster.leader().await?, cluster.followers().await?);
    let length = Some(portcullis_wire::Duration { seconds: 20, nanos: 0 });
    cluster.client(leader).set_lease_config(v1::SetLeaseConfigRequest { length, ..<_>::default() }).await?;
    wait::until_true("long leases", WAIT_TIMEOUT, async || {
        let nodes = status(&cluster, leader).await?.nodes;
        Ok(nodes.iter().all(|node| node.lease.as_ref().is_some_and(|lease| lease.seconds_left > 10.0)))
    })
    .await?;
    // The paused lease holder keeps the admission from being answered.
    cluster.pause(followers[0])?;
    let last_log = async |cluster: &Cluster| cluster.node(leader).gauge("portcullis_raft_last_log_index").await;
    let before = last_log(&cluster).await?;
    cluster.launch_flagged(4, Some(leader), &[])?;
    wait::until_true("the admission", WAIT_TIMEOUT, async || Ok(last_log(&cluster).await? > before)).await?;
    cluster.kill(4)?;
    cluster.resume(followers[0])?;
    let client = cluster.client_of_all()?;
    client.transfer_leader(v1::TransferLeaderRequest { to: followers[1] }).await?;

    cluster.restart(4).await?;
    assert!(!cluster.node(4).data_dir.join("log/JOIN").exists(), "the join could be repeated");
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn flags_and_commands_that_contradict_a_join_are_refused() -> anyhow::Result<()> {
    let mut cluster = Cluster::start_with_tls(1).await?;
    let join = cluster.node(1).client_address.clone();
    cluster.launch_flagged(2, None, &["--tls"])?;
    until_logged(&cluster, 2, "serving").await?;
    cluster.terminate(2).await?;
    cluster.set_flags(2, &["--tls", "--join", &join]);
    cluster.restart_unready(2)?;
    assert_eq!(cluster.until_ended(2).await?.code(), Some(FAILED));
    until_logged(&cluster, 2, "first started without `--join`").await?;

    cluster.launch_flagged(3, None, &["--tls", "--join-token-file", "token"])?;
    assert_eq!(cluster.until_ended(3).await?.code(), Some(FAILED));
    until_logged(&cluster, 3, "is given without `--join`").await?;
    cluster.finish_unchecked();
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_waits_to_join_says_so_and_creates_no_cluster() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(1).await?;
    cluster.kill(1)?;
    cluster.launch_flagged(2, Some(1), &[])?;
    until_logged(&cluster, 2, "serving").await?;
    let client = cluster.client(2);
    let (read, write) = tokio::join!(client.check(views("alice", "plan")), make_viewer(client));
    let (_, ready) = cluster.node(2).http("/readyz").await?;
    for text in [read.unwrap_err().to_string(), write.unwrap_err().to_string(), ready] {
        assert!(text.contains("belongs to no cluster"), "{text}");
    }
    let refused = client.init(v1::InitRequest::default()).await.unwrap_err();
    assert!(refused.to_string().contains("was started with `--join`"), "{refused}");

    cluster.restart(1).await?;
    cluster.until_ready(2).await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_has_joined_creates_no_cluster_before_the_leader_reaches_it() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(1).await?;
    let silent = std::net::TcpListener::bind("127.0.0.1:0")?;
    cluster.launch_flagged(2, Some(1), &["--advertise-peer", &silent.local_addr()?.to_string()])?;
    until_logged(&cluster, 2, "\"joined\"").await?;
    let refused = cluster.client(2).init(v1::InitRequest::default()).await.unwrap_err();
    assert!(refused.to_string().contains("has not received its log yet"), "{refused}");
    cluster.finish_unchecked();
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_status_names_a_member_address_that_belongs_to_another_cluster() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let other = cluster.start_beside(1).await?;
    let (peer, client) = (other.node(1).peer_address.clone(), other.node(1).client_address.clone());
    cluster.client(1).add_node(v1::AddNodeRequest { id: 2, peer, client, ..<_>::default() }).await?;
    let theirs = status(&other, 1).await?.cluster_id;
    wait::until_true("the status to name the other cluster", WAIT_TIMEOUT, async || {
        let mut alarms = status(&cluster, 1).await?.nodes.into_iter().flat_map(|node| node.alarms);
        Ok(alarms.any(|alarm| alarm.contains("the cluster identities differ") && alarm.contains(&theirs)))
    })
    .await?;
    other.finish()?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_that_advertises_the_address_of_the_original_stops() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(2).await?;
    cluster.agreed_hash().await?;
    cluster.kill(2)?;
    let folder = tempfile::tempdir()?;
    copy_folder(&cluster.node(2).data_dir, folder.path())?;
    cluster.restart(2).await?;

    // Another loopback address stands for another machine.
    let (data_dir, peer) =
        (folder.path().display().to_string(), cluster.node(2).peer_address.replace("127.0.0.1", "127.0.0.2"));
    let listeners = ["--listen", "127.0.0.2:0", "--peer-listen", &peer, "--http-listen", "127.0.0.2:0"];
    let args =
        [&["serve", "--node-id", "2", "--data-dir", &data_dir, "--advertise", "127.0.0.1"], &listeners[..]].concat();
    run_in(&[], &args).await?.assert_refused(&["is a copy", &cluster.node(2).peer_address]);
    make_viewer(cluster.client(2)).await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_do_not_mix_the_endpoints_of_two_clusters() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(1).await?;
    let other = cluster.start_beside(1).await?;
    let endpoints = [cluster.node(1).client_address.clone(), other.node(1).client_address.clone()];
    let output = run_in(&[], &["--endpoint", &endpoints.join(","), "tenant", "list"]).await?;
    output.assert_refused(&["the cluster identities differ", &endpoints[0], &endpoints[1]]);

    let both = endpoints.join(",");
    // The second call goes to the endpoint whose distance is not known yet, and the third has no other left.
    let client = Client::new(Options { timeout: Duration::from_secs(2), ..Options::new(endpoints) })?;
    make_viewer(&client).await?;
    client.create_grant(may_view("alice", "plan")).await?;
    cluster.kill(1)?;
    let error = client.check(views("alice", "plan")).await.unwrap_err();
    assert!(error.to_string().contains("the cluster identities differ"), "{error}");
    let output = run_in(&[], &["--endpoint", &both, "role", "list"]).await?;
    assert!(output.status == Some(0) && output.stderr.contains("did not report its cluster"), "{output:?}");
    let output = run_in(&[], &["--endpoint", &other.node(1).peer_address, "role", "list"]).await?;
    output.assert_refused(&["not its peer address"]);
    other.finish()?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn with_tls_the_status_names_a_member_address_that_belongs_to_another_cluster() -> anyhow::Result<()> {
    let mut cluster = Cluster::start_with_tls(1).await?;
    // Without `--join`, the node creates the authority of a new cluster.
    cluster.launch_flagged(2, None, &["--tls"])?;
    until_logged(&cluster, 2, "serving").await?;
    let (peer, client) = (cluster.node(2).peer_address.clone(), cluster.node(2).client_address.clone());
    cluster.client(1).add_node(v1::AddNodeRequest { id: 2, peer, client, ..<_>::default() }).await?;
    wait::until_true("the status to name the other cluster", WAIT_TIMEOUT, async || {
        let mut alarms = status(&cluster, 1).await?.nodes.into_iter().flat_map(|node| node.alarms);
        Ok(alarms.any(|alarm| alarm.contains("the cluster identities differ")))
    })
    .await?;
    cluster.finish_unchecked();
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_promotion_without_an_available_majority_is_refused() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(2).await?;
    let (leader, follower) = (cluster.leader().await?, cluster.followers().await?[0]);
    cluster.add_node(3, leader).await?;
    cluster.agreed_hash().await?;
    cluster.kill(follower)?;
    let refused = cluster.client(leader).promote_node(v1::PromoteNodeRequest { id: 3 }).await.unwrap_err();
    assert_eq!(refused.reason(), "CLUSTER_CHANGE_REFUSED", "{refused}");
    assert!(
        refused.to_string().contains(&format!("no available majority (unavailable: node {follower})")),
        "{refused}"
    );
    cluster.restart(follower).await?;
    cluster.promote(3).await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn init_creates_no_second_cluster_beside_an_endpoint_that_has_one() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(1).await?;
    cluster.launch_flagged(2, None, &[])?;
    until_logged(&cluster, 2, "serving").await?;
    let (empty, id) = (cluster.node(2).client_address.clone(), status(&cluster, 1).await?.cluster_id);
    let both = format!("{empty},{}", cluster.node(1).client_address);
    run_in(&[], &["--endpoint", &both, "cluster", "init"]).await?.assert_refused(&["already"]);
    let output = run_in(&[], &["--endpoint", &both, "cluster", "status"]).await?;
    assert!(output.stdout.contains(&id) && output.stderr.contains(&empty), "{output:?}");
    assert_eq!(status(&cluster, 2).await?.cluster_id, "");
    cluster.finish_unchecked();
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_join_that_forgot_tls_succeeds_once_the_flags_are_added() -> anyhow::Result<()> {
    let mut cluster = Cluster::start_with_tls(1).await?;
    cluster.launch_flagged(2, Some(1), &[])?;
    until_logged(&cluster, 2, "--join-token-file").await?;
    cluster.kill(2)?;
    let token = cluster.client(1).create_join_token(v1::CreateJoinTokenRequest::default()).await?.token;
    let file = tempfile::NamedTempFile::new()?;
    std::fs::write(&file, token)?;
    cluster.set_flags(2, &["--tls", "--insecure", "--join-token-file", &file.path().display().to_string()]);
    cluster.restart_unready(2)?;
    wait::until_true("node 2 to be a reachable member", WAIT_TIMEOUT, async || {
        Ok(status(&cluster, 1).await?.nodes.iter().any(|node| node.id == 2 && node.reachable))
    })
    .await?;
    cluster.finish_unchecked();
    Ok(())
}
