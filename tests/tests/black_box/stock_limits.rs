//! Health and message sizes as a stock gRPC client sees them.

use std::time::Duration;

use futures::TryStreamExt;
use portcullis_client::v1;
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::{Cluster, wait};
use portcullis_wire::v1::relationships_client::RelationshipsClient;
use portcullis_wire::v1::schemas_client::SchemasClient;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;

use crate::checks::{make_viewer, may_view};

async fn is_serving(cluster: &Cluster, id: u64) -> anyhow::Result<bool> {
    let health = HealthClient::new(cluster.client(id).channel()).check(HealthCheckRequest::default()).await?;
    Ok(health.into_inner().status() == ServingStatus::Serving)
}

/// Returns the statuses that a node reports, from a time at which it is serving.
async fn watch(
    cluster: &Cluster,
    id: u64,
) -> anyhow::Result<impl futures::Stream<Item = Result<ServingStatus, tonic::Status>> + use<>> {
    wait::until_true("the node to serve", WAIT_TIMEOUT, async || is_serving(cluster, id).await).await?;
    let watch = HealthClient::new(cluster.client(id).channel()).watch(HealthCheckRequest::default()).await?;
    Ok(watch.into_inner().map_ok(|health| health.status()))
}

#[tokio::test(flavor = "multi_thread")]
async fn health_changes_only_when_the_node_stops() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let client = cluster.client_of_all()?;
    make_viewer(&client).await?;
    let (leader, followers) = (cluster.leader().await?, cluster.followers().await?);
    let statuses = watch(&cluster, leader).await?;
    // The write waits for the dead follower's lease.
    cluster.kill(followers[0])?;
    cluster.client(leader).create_grant(may_view("alice", "plan")).await?;
    cluster.terminate(leader).await?;
    let statuses: Vec<ServingStatus> = tokio::time::timeout(Duration::from_secs(30), statuses.try_collect()).await??;
    assert_eq!(statuses, [ServingStatus::Serving, ServingStatus::NotServing]);
    cluster.finish_unchecked();
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn large_relationships_and_long_errors_fit_a_stock_client() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let client = cluster.client(1);
    let schema = "caveat noted(note string) { note != \"\" } definition user {} definition doc { relation reader: user with noted }";
    client.write_schema(v1::WriteSchemaRequest { schema: schema.to_owned(), ..Default::default() }).await?;
    for nth in 0..100 {
        let relationship = format!("doc:{nth}#reader@user:ann[noted:{{\"note\":\"{}\"}}]", "x".repeat(50_000));
        let updates =
            vec![v1::RelationshipUpdate { operation: v1::relationship_update::Operation::Create.into(), relationship }];
        client.write_relationships(v1::WriteRelationshipsRequest { updates, ..Default::default() }).await?;
    }
    // Generated clients accept 4 MiB.
    let mut stock = RelationshipsClient::new(client.channel());
    let (mut request, mut read) = (v1::ReadRelationshipsRequest::default(), 0);
    while read == 0 || !request.page_token.is_empty() {
        let page = stock.read_relationships(request.clone()).await?.into_inner();
        (read, request.page_token) = (read + page.relationships.len(), page.next_page_token);
    }
    let exported = stock.export_relationships(v1::ExportRelationshipsRequest::default()).await?.into_inner();
    assert_eq!((read, exported.map_ok(|page| page.relationships).try_concat().await?.len()), (100, 100));

    let schema =
        (0..40).map(|nth| format!("definition doc{nth} {{ relation reader: usr }}")).collect::<Vec<_>>().join("\n");
    let refused = SchemasClient::new(client.channel())
        .write_schema(v1::WriteSchemaRequest { schema, ..Default::default() })
        .await;
    let refused = refused.unwrap_err();
    assert!(refused.message().contains("usr"), "{refused}");
    let headers = refused.into_http::<()>().into_parts().0.headers;
    assert!(headers.values().map(tonic::codegen::http::HeaderValue::len).sum::<usize>() < 7_500, "{headers:?}");
    cluster.finish()
}
