//! Once a change is acknowledged, it is visible on every node.

use portcullis_client::v1;
use portcullis_tests::{Cluster, requests};

use crate::checks::{VIEWER, assert_allowed, assert_denied, make_viewer, may_view, views};

/// The number of grants that are created and revoked.
const ROUNDS: u64 = 50;

#[tokio::test(flavor = "multi_thread")]
async fn no_node_allows_after_a_revocation() -> anyhow::Result<()> {
    let cluster = Cluster::start_with_spilling_node(3).await?;
    make_viewer(cluster.client(2)).await?;
    for round in 0..ROUNDS {
        let document = format!("plan-{round}");
        let question = views("alice", &document);
        assert_denied(&cluster, &question).await;
        cluster.client(1 + round % 3).create_grant(may_view("alice", &document)).await?;
        assert_allowed(&cluster, &question).await;
        let revoked = cluster.client(1 + (round + 1) % 3).revoke_grants(requests::revoke(&document)).await?;
        assert_eq!(revoked.ids, [document]);
        assert_denied(&cluster, &question).await;
    }
    cluster.agreed_hash().await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_way_to_lose_access_is_seen_by_every_node() -> anyhow::Result<()> {
    let cluster = Cluster::start_with_spilling_node(3).await?;
    let [one, two, three] = [1, 2, 3].map(|id| cluster.client(id).clone());
    make_viewer(&one).await?;
    two.write_relationships(touch(&["group:eng#member@user:bob", "document:plan#parent@folder:q3"])).await?;
    let question = views("bob", "plan");

    three.create_grant(requests::grant("", "group:eng#member", VIEWER, "folder:q3")).await?;
    assert_allowed(&cluster, &question).await;
    let filter = |resource_type: &str| v1::DeleteRelationshipsRequest {
        filter: Some(v1::RelationshipFilter { resource_type: resource_type.to_owned(), ..<_>::default() }),
        ..v1::DeleteRelationshipsRequest::default()
    };

    // The user leaves the group.
    assert_eq!(one.delete_relationships(filter("group")).await?.deleted, 1);
    assert_denied(&cluster, &question).await;
    two.write_relationships(touch(&["group:eng#member@user:bob"])).await?;
    assert_allowed(&cluster, &question).await;

    // One of the nodes that answered reads relationships from the disk.
    assert_eq!(cluster.node(3).gauge("portcullis_spilled_tenants").await?, 1);

    // The document leaves the folder.
    assert_eq!(three.delete_relationships(filter("document")).await?.deleted, 1);
    assert_denied(&cluster, &question).await;
    one.write_relationships(touch(&["document:plan#parent@folder:q3"])).await?;
    assert_allowed(&cluster, &question).await;

    // The role loses the permission.
    two.edit_role(requests::edit_role(VIEWER, ["document#list"])).await?;
    assert_denied(&cluster, &question).await;
    three.edit_role(requests::edit_role(VIEWER, ["document#*"])).await?;
    assert_allowed(&cluster, &question).await;

    // Every grant on the folder is revoked.
    let folder = v1::GrantFilter { scope: "folder:q3".to_owned(), ..v1::GrantFilter::default() };
    let all = v1::RevokeGrantsByFilterRequest { filter: Some(folder), ..v1::RevokeGrantsByFilterRequest::default() };
    assert_eq!(one.revoke_grants_by_filter(all).await?.ids.len(), 1);
    assert_denied(&cluster, &question).await;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn tenants_are_isolated() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let client = cluster.client(1);
    let other = client.for_tenant("other");
    client.create_tenant(v1::CreateTenantRequest { id: "other".to_owned(), ..Default::default() }).await?;
    make_viewer(client).await?;
    client.create_grant(may_view("alice", "plan")).await?;
    assert_eq!(other.check(views("alice", "plan")).await?.decision(), v1::Decision::Deny);
    assert!(other.list_roles(v1::ListRolesRequest::default()).await?.roles.is_empty());
    let missing = other.create_grant(may_view("alice", "plan")).await.unwrap_err();
    assert_eq!(missing.reason(), "ROLE_NOT_FOUND");
    cluster.finish()
}

pub(crate) fn touch(relationships: &[&str]) -> v1::WriteRelationshipsRequest {
    let update = |relationship: &&str| v1::RelationshipUpdate {
        operation: v1::relationship_update::Operation::Touch.into(),
        relationship: (*relationship).to_owned(),
    };
    let updates = relationships.iter().map(update).collect();
    v1::WriteRelationshipsRequest { updates, ..v1::WriteRelationshipsRequest::default() }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_one_line_calls_grant_check_and_revoke() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let client = cluster.client(1);
    make_viewer(client).await?;
    let grant = client.grant("user:alice", "viewer", "document:plan", Some(std::time::Duration::from_hours(1))).await?;
    assert!(client.is_allowed("user:alice", "view", "document:plan").await?);
    client.revoke(&grant).await?;
    assert!(!client.is_allowed("user:alice", "view", "document:plan").await?);
    let endless = client.grant("user:alice", "viewer", "document:plan", Some(std::time::Duration::MAX)).await;
    assert_eq!(endless.unwrap_err().kind(), portcullis_client::Kind::Invalid);
    cluster.finish()
}
