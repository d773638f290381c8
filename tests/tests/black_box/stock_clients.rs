//! Results that callers act on without looking twice: filters, empty lists, repeated imports and unknown outcomes.

use std::time::Duration;

use futures::{StreamExt, TryStreamExt, stream};
use portcullis_client::{Client, Error, v1};
use portcullis_tests::cluster::PATIENCE;
use portcullis_tests::{Cluster, requests, schedule, wait};
use portcullis_wire::v1::grants_client::GrantsClient;

use crate::asking::{make_viewer, may_view};

/// The ids of the grants in a session and with a tag, read in pages of two.
async fn listed(client: &Client, session: &str, tag: &str) -> anyhow::Result<Vec<Vec<String>>> {
    let filter = Some(v1::GrantFilter { session: session.to_owned(), tag: tag.to_owned(), ..<_>::default() });
    let (mut pages, mut page_token) = (Vec::new(), String::new());
    loop {
        let request = v1::ListGrantsRequest { filter: filter.clone(), page_size: 2, page_token, ..<_>::default() };
        let page = client.list_grants(request).await?;
        pages.extend((!page.grants.is_empty()).then(|| page.grants.into_iter().map(|grant| grant.id).collect()));
        page_token = page.next_page_token;
        if page_token.is_empty() {
            return Ok(pages);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn grants_are_listed_by_session_and_tag() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let client = cluster.client(1);
    make_viewer(client).await?;
    for (id, session, tag) in
        [("a", "", ""), ("b", "s1", "x"), ("c", "", ""), ("d", "s2", "x"), ("e", "s1", ""), ("f", "s1", "y")]
    {
        let tags = [tag].into_iter().filter(|tag| !tag.is_empty()).map(str::to_owned).collect();
        client
            .create_grant(v1::CreateGrantRequest { session: session.to_owned(), tags, ..may_view("alice", id) })
            .await?;
    }
    assert_eq!(listed(client, "s1", "").await?, [vec!["b", "e"], vec!["f"]]);
    assert_eq!(listed(client, "", "x").await?, [["b", "d"]]);
    assert_eq!(listed(client, "s1", "x").await?, [["b"]]);
    assert!(listed(client, "s3", "").await?.is_empty());
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_and_exports_of_an_unknown_tenant_fail() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let client = cluster.client(1).for_tenant("misspelt");
    let export = async { client.export_relationships(<_>::default()).await?.try_collect::<Vec<_>>().await };
    let errors = [
        client.list_grants(<_>::default()).await.err(),
        client.list_roles(<_>::default()).await.err(),
        client.list_locks(<_>::default()).await.err(),
        client.list_entitlements(<_>::default()).await.err(),
        client.list_external_subjects(<_>::default()).await.err(),
        client.list_separations(<_>::default()).await.err(),
        client.list_access_requests(<_>::default()).await.err(),
        client.list_access_reviews(<_>::default()).await.err(),
        client.list_risk_scores(<_>::default()).await.err(),
        client.list_webhooks(<_>::default()).await.err(),
        client.read_relationships(<_>::default()).await.err(),
        export.await.err(),
    ];
    assert_eq!(errors.each_ref().map(|error| error.as_ref().map(Error::reason)), [Some("TENANT_NOT_FOUND"); 12]);
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_import_with_the_longest_key_changes_nothing() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let (client, membership) = (cluster.client(1), "group:eng#member@user:alice".to_owned());
    let request = v1::ImportRelationshipsRequest {
        relationships: vec![membership.clone()],
        options: requests::under_key(&"k".repeat(128)),
        ..<_>::default()
    };
    let import =
        async || client.import_relationships(stream::iter([request.clone()])).await?.try_collect::<Vec<_>>().await;
    import().await?;
    let delete = v1::RelationshipUpdate {
        operation: v1::relationship_update::Operation::Delete.into(),
        relationship: membership,
    };
    client.write_relationships(v1::WriteRelationshipsRequest { updates: vec![delete], ..<_>::default() }).await?;
    import().await?;
    assert_eq!(client.export_relationships(<_>::default()).await?.count().await, 0);
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unknown_outcome_without_a_key_forbids_automatic_retries() -> anyhow::Result<()> {
    let _machine = schedule::exclusive().await;
    let mut cluster = Cluster::start(3).await?;
    let leader = cluster.leader().await?;
    make_viewer(cluster.client(leader)).await?;
    // Writes now wait for its lease to expire, which outlasts their deadline.
    cluster.pause(cluster.followers().await?[0])?;
    let pushback = async |id: &str, options| {
        let mut request = tonic::Request::new(v1::CreateGrantRequest { options, ..may_view("alice", id) });
        request.set_timeout(Duration::from_millis(800));
        let status = GrantsClient::new(cluster.client(leader).channel()).create_grant(request).await.unwrap_err();
        assert!(status.code() == tonic::Code::Unavailable && status.message().contains("unknown"), "{status}");
        status.metadata().get("grpc-retry-pushback-ms").map(|value| value.to_str().unwrap().to_owned())
    };
    let (without_key, with_key) = tokio::join!(pushback("a", None), pushback("b", requests::under_key("b")));
    assert_eq!((without_key.as_deref(), with_key), (Some("-1"), None));
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_whose_first_attempt_was_cut_off_has_an_unknown_outcome() -> anyhow::Result<()> {
    let _machine = schedule::exclusive().await;
    let mut cluster = Cluster::start(3).await?;
    let leader = cluster.leader().await?;
    make_viewer(cluster.client(leader)).await?;
    let client = cluster.node(leader).client_within(Duration::from_secs(3))?;
    let last_log = async |cluster: &Cluster| cluster.node(leader).gauge("portcullis_raft_last_log_index").await;
    cluster.pause(cluster.followers().await?[0])?;
    let before = last_log(&cluster).await?;
    let write = tokio::spawn({
        let client = client.clone();
        async move { client.create_grant(may_view("alice", "plan")).await }
    });
    wait::until_true("the grant to be in the log", PATIENCE, async || Ok(last_log(&cluster).await? > before)).await?;
    cluster.kill(leader)?;
    assert_eq!(write.await?.unwrap_err().reason(), "OUTCOME_UNKNOWN");

    // No attempt of this one reaches a node.
    let error = client.create_grant(may_view("alice", "draft")).await.unwrap_err();
    assert!(matches!(error, Error::Unreachable { .. }), "{error:?}");
    cluster.finish()
}
