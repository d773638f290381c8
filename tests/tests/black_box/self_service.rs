//! A caller with limited permissions cannot bypass a lock, an approval or the expiry of its own access.

use std::time::Duration;

use portcullis_client::{Client, v1};
use portcullis_tests::{Cluster, requests};
use v1::create_grant_request::Until;

use crate::callers::{key_of, right};
use crate::checks::{make_viewer, may_view};
use crate::revocation::touch;
use crate::shell::run_by;

/// Returns a client of a subject that holds a role over a tenant.
async fn holder(cluster: &Cluster, subject: &str, role: &str, tenant: &str) -> anyhow::Result<Client> {
    cluster.client(1).create_grant(right(subject, role, tenant)).await?;
    cluster.node(1).client_of(&key_of(cluster.client(1), subject).await?.key)
}

/// Returns a grant on one document, with a generated id.
fn views_plan(user: &str) -> v1::CreateGrantRequest {
    v1::CreateGrantRequest { id: String::new(), ..may_view(user, "plan") }
}

fn lasting(seconds: u64, grant: v1::CreateGrantRequest) -> anyhow::Result<v1::CreateGrantRequest> {
    Ok(v1::CreateGrantRequest { until: Some(Until::Duration(Duration::from_secs(seconds).try_into()?)), ..grant })
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lock_suspends_rights_over_its_tenant_and_is_no_takeover() -> anyhow::Result<()> {
    let cluster = Cluster::start_authenticated(1, &[]).await?;
    let root = cluster.client(1);
    make_viewer(root).await?;
    let gina = holder(&cluster, "user:gina", "granter", "default").await?;
    let sam = holder(&cluster, "user:sam", "granter", "system").await?;
    let ada = holder(&cluster, "user:ada", "admin", "default").await?;
    for id in ["a", "b", "c", "d"] {
        root.create_grant(v1::CreateGrantRequest { id: id.to_owned(), ..may_view("bob", id) }).await?;
    }
    gina.revoke_grants(requests::revoke("a")).await?;

    root.create_lock(requests::lock("gina", "user:gina")).await?;
    let refused = gina.revoke_grants(requests::revoke("b")).await.unwrap_err();
    assert!(refused.to_string().contains("suspended"), "{refused}");
    assert_eq!(gina.delete_lock(requests::unlock("gina")).await.unwrap_err().reason(), "PERMISSION_DENIED");
    root.delete_lock(requests::unlock("gina")).await?;
    gina.revoke_grants(requests::revoke("b")).await?;

    // Permissions on `tenant:system` remain, but their holder cannot delete its own lock.
    gina.create_lock(requests::lock("sam", "user:sam")).await?;
    sam.revoke_grants(requests::revoke("c")).await?;
    assert_eq!(sam.delete_lock(requests::unlock("sam")).await.unwrap_err().reason(), "OWN_RESTRICTION");

    // A granter cannot suspend an administrator, either directly or through a group.
    assert_eq!(gina.create_lock(requests::lock("ada", "user:ada")).await.unwrap_err().reason(), "PERMISSION_DENIED");
    root.write_relationships(touch(&["group:ops#member@user:ada"])).await?;
    gina.create_lock(requests::lock("ops", "group:ops#member")).await?;
    ada.revoke_grants(requests::revoke("d")).await?;
    root.create_lock(requests::lock("ada", "user:ada")).await?;
    assert_eq!(ada.create_grant(may_view("bob", "e")).await.unwrap_err().reason(), "PERMISSION_DENIED");
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_grant_does_not_outlast_the_access_that_permits_it() -> anyhow::Result<()> {
    let cluster = Cluster::start_authenticated(1, &[]).await?;
    let root = cluster.client(1);
    make_viewer(root).await?;
    // Gina holds the role for ten minutes, and Tom holds the permission to grant for ten minutes.
    let gina = holder(&cluster, "user:gina", "granter", "default").await?;
    root.create_grant(lasting(600, views_plan("gina"))?).await?;
    root.create_grant(lasting(600, right("user:tom", "granter", "default"))?).await?;
    root.create_grant(views_plan("tom")).await?;
    let tom = cluster.node(1).client_of(&key_of(root, "user:tom").await?.key)?;
    for granter in [&gina, &tom] {
        for grant in [views_plan("gina"), lasting(601, views_plan("bob"))?] {
            let refused = granter.create_grant(grant).await.unwrap_err();
            assert_eq!(refused.reason(), "PERMISSION_DENIED");
            assert!(refused.to_string().contains("would outlast"), "{refused}");
        }
        granter.create_grant(lasting(300, views_plan("bob"))?).await?;
    }
    root.create_grant(right("user:gina", "escalate", "default")).await?;
    gina.create_grant(views_plan("bob")).await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unanswered_review_leaves_the_administrator_its_key() -> anyhow::Result<()> {
    let cluster = Cluster::start_authenticated(1, &[]).await?;
    let root = cluster.client(1);
    let bob = holder(&cluster, "user:bob", "reader", "default").await?;
    let key = key_of(root, "user:root").await?.key;
    let create =
        "--tenant system access-review create r --all --reviewer user:lena --due 1h --unanswered revoke --reason q";
    for command in [create, "--tenant system access-review complete r"] {
        run_by(&cluster, &key, &command.split(' ').collect::<Vec<_>>()).await?.done();
    }
    assert_eq!(bob.list_roles(v1::ListRolesRequest::default()).await.unwrap_err().reason(), "UNAUTHENTICATED");
    make_viewer(root).await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn reviewing_a_request_that_the_caller_may_not_read_answers_as_for_a_missing_one() -> anyhow::Result<()> {
    let cluster = Cluster::start_authenticated(1, &[]).await?;
    let root = cluster.client(1);
    make_viewer(root).await?;
    root.for_tenant("system").create_role(requests::role("approver", ["tenant#review"])).await?;
    let admin = key_of(root, "user:root").await?.key;
    let terms = [
        "--role",
        "viewer",
        "--scope",
        "document:plan",
        "--who",
        "user:sam",
        "--max",
        "1h",
        "--approve",
        "1 of user:lena",
    ];
    assert_eq!(
        run_by(&cluster, &admin, &[&["entitlement", "create", "e"], &terms[..]].concat()).await?.status,
        Some(0)
    );
    let sam = key_of(root, "user:sam").await?.key;
    assert_eq!(
        run_by(&cluster, &sam, &["request", "create", "e", "--id", "real", "--reason", "x"]).await?.status,
        Some(0)
    );
    let lena = holder(&cluster, "user:lena", "approver", "default").await?;
    let otto = holder(&cluster, "user:otto", "approver", "default").await?;
    let review = |id: &str, verdict: v1::Verdict| v1::ReviewAccessRequestRequest {
        id: id.into(),
        verdict: verdict.into(),
        ..<_>::default()
    };
    let refusals = async |id: &str| {
        let shown =
            v1::ApproveAccessRequestRequest { id: id.into(), permissions_digest: "0".repeat(32), ..<_>::default() };
        let errors = [
            otto.review_access_request(review(id, v1::Verdict::Approve)).await.err(),
            otto.review_access_request(review(id, v1::Verdict::Deny)).await.err(),
            otto.approve_access_request(shown).await.err(),
            otto.retract_review(v1::RetractReviewRequest { id: id.into(), ..<_>::default() }).await.err(),
        ];
        errors.map(|error| format!("{error:?}").replace(id, "ID"))
    };
    let missing = refusals("unknown").await;
    assert!(missing.iter().all(|error| error.contains("REQUEST_NOT_FOUND")), "{missing:?}");
    assert_eq!(refusals("real").await, missing);
    lena.review_access_request(review("real", v1::Verdict::Approve)).await?;
    assert_eq!(refusals("real").await, missing);
    let again = lena.review_access_request(review("real", v1::Verdict::Deny)).await.unwrap_err();
    assert_ne!(again.reason(), "REQUEST_NOT_FOUND", "a party still learns why");
    cluster.finish()
}
