//! Locks, deactivations and offboardings of provisioned users that have several names.

use futures::future::try_join_all;
use portcullis_client::v1;
use serde_json::json;

use crate::scim::{Provider, assert_viewers, key_with, with_viewers};
use crate::shell::run_by;

async fn run(idp: &Provider<'_>, line: &str) -> anyhow::Result<String> {
    let output = run_by(idp.cluster, idp.key, &line.split(' ').collect::<Vec<_>>()).await?;
    assert_eq!(output.status, Some(0), "{line}: {output:?}");
    Ok(output.stdout)
}

/// Creates a user under the first name, and renames it to each of the others.
async fn user(idp: &Provider<'_>, names: &[&str]) -> anyhow::Result<String> {
    let path = idp.create("/Users", json!({"userName": names[0]})).await?;
    for name in &names[1..] {
        idp.rename(&path, name).await?;
    }
    Ok(path)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restriction_of_one_name_covers_the_earlier_and_the_later_ones() -> anyhow::Result<()> {
    let (cluster, key) = with_viewers(&["ann", "lee", "bob", "desk", "a", "b", "c", "d"], &[]).await?;
    let idp = Provider { cluster: &cluster, key: &key, tenant: "default" };
    let ann = user(&idp, &["ann", "desk", "lee"]).await?;
    user(&idp, &["bob", "desk"]).await?;
    for (restrict, later, lift) in [
        ("lock add user:ann --reason r --id l.1", "a", "lock remove l.1"),
        ("lock add user:lee --reason r --id l --for 1h", "b", "lock remove l"),
        ("deactivation add user:ann", "c", "deactivation remove user:ann"),
        ("deactivation add user:lee", "d", "deactivation remove user:lee"),
    ] {
        run(&idp, restrict).await?;
        assert_viewers(&cluster, &[later], &["ann", "lee"]).await;
        idp.rename(&ann, later).await?;
        idp.set_active(&ann, false).await?;
        idp.set_active(&ann, true).await?;
        assert_viewers(&cluster, &["bob", "desk"], &["ann", "lee", later]).await;
        run(&idp, lift).await?;
        assert_viewers(&cluster, &["ann", "lee", later], &[]).await;
    }
    let planned = run(&idp, "offboard user:lee --dry-run").await?;
    assert_eq!(planned.matches(" grant ").count(), 6, "{planned}");
    run(&idp, "offboard user:lee").await?;
    for name in ["ann", "lee", "a", "d"] {
        run(&idp, &format!("deactivation remove user:{name}")).await?;
    }
    assert_viewers(&cluster, &["bob", "desk"], &["ann", "lee", "a", "d"]).await;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_name_of_two_users_restricts_neither_and_stays_denied_after_a_deletion() -> anyhow::Result<()> {
    let (cluster, key) = with_viewers(&["ann", "lee", "bob", "desk"], &[]).await?;
    let idp = Provider { cluster: &cluster, key: &key, tenant: "default" };
    user(&idp, &["ann", "desk", "lee"]).await?;
    run(&idp, "lock add user:ann --reason r --id hers").await?;
    let bob = user(&idp, &["bob", "desk"]).await?;
    run(&idp, "lock add user:desk --reason r --id shared").await?;
    run(&idp, "lock remove hers").await?;
    assert_viewers(&cluster, &["ann", "lee", "bob"], &["desk"]).await;
    idp.rename(&bob, "bob").await?;
    run(&idp, "lock remove shared").await?;

    run(&idp, "deactivation add user:ann").await?;
    idp.rename(&bob, "desk").await?;
    idp.delete(&bob).await?;
    run(&idp, "deactivation remove user:ann").await?;
    assert_viewers(&cluster, &["ann", "lee"], &["desk"]).await;
    run(&idp, "offboard user:desk").await?;
    assert_viewers(&cluster, &["ann", "lee"], &["desk"]).await;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_administrator_is_protected_under_every_name_and_the_last_lock_covers_them_all() -> anyhow::Result<()> {
    let (cluster, key) = with_viewers(&["ann", "lee"], &[]).await?;
    let idp = Provider { cluster: &cluster, key: &key, tenant: "default" };
    user(&idp, &["ann", "lee"]).await?;
    run(&idp, "--tenant system role create boss --permission tenant#administer").await?;
    run(&idp, "--tenant system grant user:lee boss tenant:default").await?;
    let revoker = key_with(&cluster, "revoke", "default").await?;
    run_by(&cluster, &revoker, &["deactivation", "add", "user:ann"]).await?.assert_refused(&["an administrator"]);
    assert_viewers(&cluster, &["ann", "lee"], &[]).await;

    let lock = v1::CreateLockRequest { target: "folder:f".to_owned(), ..<_>::default() };
    for _ in 0..111 {
        try_join_all((0..9).map(|_| cluster.client(1).create_lock(lock.clone()))).await?;
    }
    run(&idp, "lock add user:ann --reason r").await?;
    assert_viewers(&cluster, &[], &["ann", "lee"]).await;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restriction_may_precede_the_rename_be_repeated_and_replace_a_copy() -> anyhow::Result<()> {
    let (cluster, key) = with_viewers(&["ann", "lee"], &[]).await?;
    let idp = Provider { cluster: &cluster, key: &key, tenant: "default" };
    let lock = "lock add user:lee --reason r --id early";
    run(&idp, lock).await?;
    user(&idp, &["ann", "lee"]).await?;
    assert_viewers(&cluster, &[], &["ann", "lee"]).await;

    let locks = cluster.client(1).list_locks(v1::ListLocksRequest::default()).await?.locks;
    run(&idp, &format!("lock remove {}", locks[1].id)).await?;
    assert_viewers(&cluster, &["ann"], &["lee"]).await;
    run_by(&cluster, &key, &lock.split(' ').collect::<Vec<_>>()).await?.assert_refused(&["early"]);
    assert_viewers(&cluster, &[], &["ann", "lee"]).await;

    for line in
        ["lock remove early", "deactivation add user:ann", "deactivation add user:lee", "deactivation remove user:ann"]
    {
        run(&idp, line).await?;
    }
    assert_viewers(&cluster, &[], &["lee"]).await;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn no_reason_lets_provisioning_lift_an_administrators_deactivation() -> anyhow::Result<()> {
    let (cluster, key) = with_viewers(&["ann", "lee"], &[]).await?;
    let idp = Provider { cluster: &cluster, key: &key, tenant: "default" };
    let ann = user(&idp, &["ann", "lee"]).await?;
    for reason in ["left", "deprovisioned through SCIM", "copied from another name of this SCIM user"] {
        for is_active in [true, false] {
            idp.set_active(&ann, is_active).await?;
            let output = run_by(&cluster, &key, &["deactivation", "add", "user:ann", "--reason", reason]).await?;
            assert_eq!(output.status, Some(0), "{output:?}");
            idp.set_active(&ann, false).await?;
            idp.set_active(&ann, true).await?;
            assert_viewers(&cluster, &[], &["ann", "lee"]).await;
            run(&idp, "deactivation remove user:ann").await?;
            assert_viewers(&cluster, &["ann", "lee"], &[]).await;
        }
    }
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn no_reason_makes_a_lock_the_copy_of_another() -> anyhow::Result<()> {
    let (cluster, key) = with_viewers(&["ann", "bob"], &[]).await?;
    let idp = Provider { cluster: &cluster, key: &key, tenant: "default" };
    run(&idp, "lock add user:ann --reason r --id a").await?;
    let reason = "copied from another name of this SCIM user";
    run_by(&cluster, &key, &["lock", "add", "user:bob", "--id", "a.b", "--reason", reason]).await?;
    run(&idp, "lock remove a").await?;
    assert_viewers(&cluster, &["ann"], &["bob"]).await;
    cluster.finish()
}
