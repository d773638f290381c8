//! Calls move to another node when one fails, and a node says when it cannot answer.

use std::time::Duration;

use futures::{TryStreamExt, stream};
use portcullis_client::{Client, Options, TrustBundle, v1};
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::{Cluster, wait};
use portcullis_wire::v1::authorization_client::AuthorizationClient;
use portcullis_wire::v1::grants_client::GrantsClient;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;

use crate::checks::{make_viewer, may_view, views};
use crate::shell::run_in;

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_is_cut_off_refuses_reads_before_their_deadline_and_recovers() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(3).await?;
    make_viewer(cluster.client(1)).await?;
    let (channel, others) = (cluster.client(1).channel(), [2, 3]);
    let mut health = HealthClient::new(channel.clone()).watch(HealthCheckRequest::default()).await?.into_inner();
    let mut until_health = async |status: ServingStatus| {
        while health.message().await?.is_some_and(|health| health.status() != status) {}
        anyhow::Ok(())
    };
    tokio::time::timeout(WAIT_TIMEOUT, until_health(ServingStatus::Serving)).await??;
    for id in others {
        cluster.pause(id)?;
    }
    tokio::time::timeout(WAIT_TIMEOUT, until_health(ServingStatus::NotServing)).await??;
    // A read that waited for its deadline would say so instead.
    let check = AuthorizationClient::new(channel.clone()).check(views("alice", "plan")).await.unwrap_err();
    let list = GrantsClient::new(channel.clone()).list_grants(v1::ListGrantsRequest::default()).await.unwrap_err();
    for status in [check, list] {
        assert_eq!(status.code(), tonic::Code::Unavailable, "{status}");
        assert!(status.message().contains("has not reached a leader with a majority"), "{status}");
    }
    for id in others {
        cluster.resume(id)?;
    }
    tokio::time::timeout(WAIT_TIMEOUT, until_health(ServingStatus::Serving)).await??;
    cluster.client(1).check(views("alice", "plan")).await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_a_cluster_never_reports_that_it_serves() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(1).await?;
    cluster.launch_flagged(2, None, &[])?;
    let channel = cluster.client(2).channel();
    let watch = async || Ok(HealthClient::new(channel.clone()).watch(HealthCheckRequest::default()).await.ok());
    let health = wait::until("the node to listen", WAIT_TIMEOUT, watch).await?.into_inner();
    cluster.terminate(2).await?;
    let statuses: Vec<ServingStatus> = health.map_ok(|health| health.status()).try_collect().await?;
    assert_eq!(statuses, [ServingStatus::NotServing]);
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_kind_of_call_passes_over_a_hung_node() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let (leader, hung) = (cluster.leader().await?, cluster.followers().await?[0]);
    make_viewer(cluster.client(leader)).await?;
    cluster.pause(hung)?;
    cluster.client_of_all()?.create_grant(may_view("alice", "plan")).await?;
    // Each call gets a new client, which begins with the hung node.
    let endpoints = [hung, leader].map(|id| cluster.node(id).client_address.clone());
    let new = || Client::new(Options { timeout: Duration::from_secs(6), ..Options::new(endpoints.clone()) });
    let (checker, writer, reader, watcher, importer) = (new()?, new()?, new()?, new()?, new()?);
    let lookup = v1::LookupResourcesRequest {
        subject: "user:alice".to_owned(),
        permission: "view".to_owned(),
        resource_type: "document".to_owned(),
        ..Default::default()
    };
    let relationships = vec!["group:staff#member@user:carol".to_owned()];
    let import = stream::iter([v1::ImportRelationshipsRequest { relationships, ..Default::default() }]);
    let mut watch = watcher.watch(v1::WatchRequest::default());
    let (answer, _, found, first, progress) = tokio::try_join!(
        checker.check(views("alice", "plan")),
        writer.create_grant(may_view("bob", "draft")),
        reader.lookup_resources(lookup),
        watch.message(),
        importer.import_relationships(import),
    )?;
    assert_eq!(answer.decision(), v1::Decision::Allow);
    assert!(first.is_checkpoint);
    let found: Vec<_> = found.try_collect().await?;
    assert_eq!(found.iter().map(|page| page.resources.len()).sum::<usize>(), 1);
    assert!(!progress.try_collect::<Vec<_>>().await?.is_empty());
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_node_is_verified_under_a_shared_tls_name() -> anyhow::Result<()> {
    let cluster = Cluster::start_with_tls_and_flags(2, &["--tls-name", "localhost"]).await?;
    let trust = Some(TrustBundle::Authorities(std::fs::read_to_string(cluster.authorities(1))?));
    for id in [1, 2] {
        let endpoint = cluster.node(id).client_address.replace("127.0.0.1", "localhost");
        let client = Client::new(Options { trust: trust.clone(), timeout: WAIT_TIMEOUT, ..Options::new([endpoint]) })?;
        assert_eq!(client.status(v1::StatusRequest {}).await?.answered_by, id);
    }
    run_in(&[], &["serve", "--tls", "--tls-name", "a.example:8620"])
        .await?
        .assert_refused(&["`a.example:8620`", "DNS name"]);
    cluster.finish()
}
