//! Responses that would exceed 4 MiB. The generated clients used here refuse such messages, as every stock client does.

use anyhow::Context as _;
use futures::TryStreamExt;
use portcullis_client::{Client, v1};
use portcullis_tests::{Cluster, requests};
use portcullis_wire::FieldMask;
use portcullis_wire::authzed::v1 as authzed;
use portcullis_wire::v1::audit_client::AuditClient;
use portcullis_wire::v1::authorization_client::AuthorizationClient;
use portcullis_wire::v1::entitlements_client::EntitlementsClient;
use portcullis_wire::v1::grants_client::GrantsClient;
use portcullis_wire::v1::relationships_client::RelationshipsClient;
use portcullis_wire::v1::watch_client::WatchClient;

use crate::authzed_tools::item;

const GRANTS: usize = 4_300;

/// Returns an id of 1,000 bytes.
fn long_id(nth: usize) -> String {
    format!("{nth:01000}")
}

fn unhurried<T>(message: T) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    request.set_timeout(std::time::Duration::from_mins(2));
    request
}

/// Writes 3,000 relationships of 2 KB, and returns the token of the last write.
async fn write_long_relationships(client: &Client) -> anyhow::Result<String> {
    let update = |nth| v1::RelationshipUpdate {
        operation: v1::relationship_update::Operation::Create.into(),
        relationship: format!("group:{0}#member@user:{0}", long_id(nth)),
    };
    let mut token = String::new();
    for first in (0..3_000).step_by(8) {
        let write =
            v1::WriteRelationshipsRequest { updates: (first..first + 8).map(update).collect(), ..<_>::default() };
        let written = RelationshipsClient::new(client.channel()).write_relationships(unhurried(write)).await?;
        token = written.into_inner().position.unwrap_or_default().token;
    }
    Ok(token)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_commit_is_watched_in_parts() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let client = cluster.client(1);
    let since = write_long_relationships(client).await?;
    let filter = Some(v1::RelationshipFilter { resource_type: "group".to_owned(), ..<_>::default() });
    let delete = unhurried(v1::DeleteRelationshipsRequest { filter, ..<_>::default() });
    let deleted = RelationshipsClient::new(client.channel()).delete_relationships(delete).await?.into_inner();
    let deleted = deleted.position.unwrap_or_default().token;

    // The second round resumes from the token of an unfinished commit, and must get all of it again.
    let mut resume = since.clone();
    for _ in 0..2 {
        let watch = v1::WatchRequest { since: resume.clone(), ..<_>::default() };
        let mut parts = WatchClient::new(client.channel()).watch_in_parts(watch).await?.into_inner();
        let mut changes = 0;
        while changes < 3_000 {
            let v1::WatchPart { response, more } = parts.message().await?.context("the watch ended")?;
            let response = response.unwrap_or_default();
            changes += response.changes.len();
            let token = response.position.unwrap_or_default().token;
            assert_eq!((more, token == deleted), (changes > 0 && changes < 3_000, changes == 3_000));
            if more {
                resume = token;
            }
        }
    }

    let mut watch = client.watch(v1::WatchRequest { since: since.clone(), ..<_>::default() });
    assert!(watch.message().await?.is_checkpoint);
    assert_eq!(watch.message().await?.changes.len(), 3_000);

    let watching =
        authzed::WatchRequest { optional_start_cursor: Some(authzed::ZedToken { token: since }), ..<_>::default() };
    let mut events =
        authzed::watch_service_client::WatchServiceClient::new(client.channel()).watch(watching).await?.into_inner();
    let mut updates = 0;
    while updates < 3_000 {
        let event = events.message().await?.context("the watch ended")?;
        updates += event.updates.len();
        assert_eq!(event.changes_through.unwrap_or_default().token == deleted, updates == 3_000);
    }
    drop((watch, events));

    let leaves = AuditClient::new(client.channel()).read_leaves(v1::ReadLeavesRequest::default()).await?;
    let leaves: Vec<v1::ReadLeavesResponse> = leaves.into_inner().try_collect().await?;
    let size = leaves.last().and_then(|last| last.head.as_ref()).context("no tree head")?.tree_size;
    assert_eq!(leaves.iter().map(|part| part.leaves.len() as u64).sum::<u64>(), size);
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_bulk_check_does_not_repeat_its_request() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let mut services = crate::authzed::services(&cluster, 1).await?;
    let items = (0..3_900).map(|nth| item("user:ann", "view", &format!("nosuch:{}", long_id(nth)))).collect();
    let bulk = unhurried(authzed::CheckBulkPermissionsRequest { items, ..<_>::default() });
    let pairs = services.permissions.check_bulk_permissions(bulk).await?.into_inner().pairs;
    assert_eq!(pairs.iter().filter(|pair| pair.request.is_none() && pair.response.is_some()).count(), 3_900);
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lookup_with_many_missing_parameters_is_split() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let mut services = crate::authzed::services(&cluster, 1).await?;
    // Each result lacks 128 parameters of 128 bytes, so a full batch of 256 results exceeds 4 MiB.
    let names: Vec<String> = (0..128).map(|nth| format!("p{nth:0127}")).collect();
    let (parameters, expression) = (names.join(" bool, "), names.join(" && "));
    let definitions = "definition user {}\ndefinition doc { relation reader: user with wide }";
    services.write_schema(&format!("caveat wide({parameters} bool) {{ {expression} }}\n{definitions}")).await?;
    let resources: Vec<String> = (0..600).map(|nth| format!("doc:{nth:03}")).collect();
    let written: Vec<String> = resources.iter().map(|resource| format!("{resource}#reader@user:ann[wide]")).collect();
    let create = authzed::relationship_update::Operation::Create;
    services.write(&written.iter().map(|text| (create, text.as_str())).collect::<Vec<_>>()).await?;

    let lookup = unhurried(v1::LookupResourcesRequest {
        subject: "user:ann".to_owned(),
        permission: "reader".to_owned(),
        resource_type: "doc".to_owned(),
        ..<_>::default()
    });
    let parts = AuthorizationClient::new(cluster.client(1).channel()).lookup_resources(lookup).await?.into_inner();
    let found: Vec<v1::FoundResource> = parts.map_ok(|part| part.resources).try_concat().await?;
    assert!(found.iter().map(|found| &found.resource).eq(&resources));
    assert!(found.iter().all(|found| found.missing == names));
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wildcard_with_many_exclusions_is_sent_whole_and_alone() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let mut services = crate::authzed::services(&cluster, 1).await?;
    let members = "relation reader: user | user:*\nrelation banned: user\npermission read = reader - banned";
    services.write_schema(&format!("definition user {{}}\ndefinition doc {{\n{members}\n}}")).await?;
    let create = authzed::relationship_update::Operation::Create;
    services.write(&[(create, "doc:a#reader@user:*"), (create, "doc:a#reader@user:ann")]).await?;
    let banned: Vec<String> = (0..1_100).map(|nth| format!("doc:a#banned@user:{}", long_id(nth))).collect();
    for some in banned.chunks(100) {
        services.write(&some.iter().map(|text| (create, text.as_str())).collect::<Vec<_>>()).await?;
    }

    let lookup = unhurried(v1::LookupSubjectsRequest {
        resource: "doc:a".to_owned(),
        permission: "read".to_owned(),
        subject_type: "user".to_owned(),
        ..<_>::default()
    });
    let parts = AuthorizationClient::new(cluster.client(1).channel()).lookup_subjects(lookup).await?.into_inner();
    let mut parts: Vec<Vec<v1::FoundSubject>> = parts.map_ok(|part| part.subjects).try_collect().await?;
    parts.retain(|part| !part.is_empty());
    let last = parts.pop().context("no results")?;
    assert_eq!(
        last.iter().map(|found| (&*found.subject, found.excluded.len())).collect::<Vec<_>>(),
        [("user:*", 1_100)]
    );
    assert_eq!(parts.iter().flatten().map(|found| &*found.subject).collect::<Vec<_>>(), ["user:ann"]);
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_explanation_is_truncated() -> anyhow::Result<()> {
    // Fewer than the 200 steps at which the evaluator stops, but each has 6 KB.
    const LOCKS: usize = 190;
    let cluster = Cluster::start(1).await?;
    let client = cluster.client(1);
    client.create_role(requests::role("r", ["document#view"])).await?;
    let subject = format!("user:{}", long_id(0));
    client.create_grant(requests::grant("g", &subject, "r", "document:plan")).await?;
    for nth in 0..LOCKS {
        let options = Some(v1::WriteOptions { reason: format!("{nth:04000}"), ..<_>::default() });
        client.create_lock(v1::CreateLockRequest { options, ..requests::lock(&long_id(nth), &subject) }).await?;
    }
    let item = requests::question(&subject, "view", "document:plan").item;
    let explain = unhurried(v1::ExplainRequest { item, ..<_>::default() });
    let explained = AuthorizationClient::new(client.channel()).explain(explain).await?.into_inner();
    assert_eq!((explained.decision(), explained.truncated), (v1::Decision::Deny, true));
    assert!((100..LOCKS).contains(&explained.steps.len()), "{} steps", explained.steps.len());
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_edit_cannot_grow_an_entitlement_beyond_a_message() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let client = cluster.client(1);
    client.create_role(requests::role("r", ["document#view"])).await?;
    let users = |first: usize| (first..first + 100).map(|nth| format!("user:{}", long_id(nth))).collect::<Vec<_>>();
    // 41 rules of 100 KB leave room for less than another 100 KB.
    let rule = |nth: usize| v1::ReviewAlternative { approvals: 1, denials: 1, reviewers: users(nth) };
    let entitlement = Some(v1::Entitlement {
        id: "e".to_owned(),
        role: "r".to_owned(),
        scope: "document:plan".to_owned(),
        who: vec!["user:ann".to_owned()],
        steps: vec![v1::ReviewStep { alternatives: (0..41).map(rule).collect() }],
        ..<_>::default()
    });
    let mut entitlements = EntitlementsClient::new(client.channel());
    entitlements.create_entitlement(unhurried(v1::CreateEntitlementRequest { entitlement, ..<_>::default() })).await?;
    let edit = |who: Vec<String>| {
        unhurried(v1::EditEntitlementRequest {
            entitlement: Some(v1::Entitlement { id: "e".to_owned(), who, ..<_>::default() }),
            update_mask: Some(FieldMask { paths: vec!["who".to_owned()] }),
            ..<_>::default()
        })
    };
    let refused = entitlements.edit_entitlement(edit(users(1_000))).await.err().context("the edit was accepted")?;
    assert_eq!(refused.code(), tonic::Code::InvalidArgument, "{refused}");
    assert!(refused.message().contains("name groups instead"), "{refused}");
    let edited = entitlements.edit_entitlement(edit(vec!["user:bob".to_owned()])).await?.into_inner();
    assert_eq!(edited.entitlement.unwrap_or_default().who, ["user:bob"]);
    cluster.finish()
}

/// Reaching the limits takes thousands of grants of 6 KB.
#[cfg(test)]
mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn many_large_grants_are_listed_checked_and_revoked() -> anyhow::Result<()> {
        let cluster = Cluster::start(1).await?;
        let client = cluster.client(1);
        client.create_role(requests::role("r", ["document#view"])).await?;
        let create = |nth: usize| {
            let options = Some(v1::WriteOptions { reason: format!("{nth:04000}"), ..<_>::default() });
            let grant = requests::grant(&long_id(nth), "user:ann", "r", &format!("document:{}", long_id(nth)));
            client.create_grant(v1::CreateGrantRequest { options, ..grant })
        };
        for first in (0..GRANTS).step_by(20) {
            futures::future::try_join_all((first..first + 20).map(create)).await?;
        }

        let mut grants = GrantsClient::new(client.channel());
        let (mut request, mut ids) = (v1::ListGrantsRequest::default(), Vec::new());
        while ids.is_empty() || !request.page_token.is_empty() {
            let page = grants.list_grants(unhurried(request.clone())).await?.into_inner();
            ids.extend(page.grants.into_iter().map(|grant| grant.id));
            request.page_token = page.next_page_token;
        }
        assert!(ids.into_iter().eq((0..GRANTS).map(long_id)));

        // Each result names a grant of 1,000 bytes.
        client.create_grant(requests::grant(&long_id(GRANTS), "user:bob", "r", "document:plan")).await?;
        let items =
            requests::question("user:bob", "view", "document:plan").item.into_iter().cycle().take(GRANTS).collect();
        let batch = unhurried(v1::BatchCheckRequest { items, ..<_>::default() });
        let results = AuthorizationClient::new(client.channel()).batch_check(batch).await?.into_inner().results;
        assert_eq!(results.iter().filter(|result| result.decision() == v1::Decision::Allow).count(), GRANTS);

        let filter = Some(v1::GrantFilter { subject: "user:ann".to_owned(), ..<_>::default() });
        let revoke = unhurried(v1::RevokeGrantsByFilterRequest { filter, ..<_>::default() });
        let revoked = grants.revoke_grants_by_filter(revoke).await?.into_inner();
        assert!(revoked.ids_omitted > 0);
        assert_eq!(revoked.ids.len() + usize::try_from(revoked.ids_omitted)?, GRANTS);
        cluster.finish()
    }
}
