//! What a restore reports and refuses before it commits.

use anyhow::Context;
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::{Cluster, wait};
use serde_json::json;

use super::{assert_statuses, children, offline, status_of, stopped_after, until_archived};
use crate::callers::key_of;
use crate::scim::Provider;
use crate::shell::{CommandOutput, run_by};

const VIEWER: &str = "role create viewer --permission doc#view";

/// Asserts that the restore succeeds only once `kind` is accepted, and returns its refusal.
async fn refused_until_accepted(restore: &str, kind: &str) -> anyhow::Result<CommandOutput> {
    let flag = format!("--accept-loss {kind}");
    let refused = offline(restore).await?;
    assert!(refused.status == Some(2) && refused.stderr.contains(&flag), "{refused:?}");
    assert_eq!(offline(&format!("{restore} --accept-loss stopped-shards")).await?.status, Some(2));
    let accepted = offline(&format!("{restore} {flag}")).await?;
    assert!(accepted.status == Some(0) && accepted.stderr.contains("accepted loss"), "{accepted:?}");
    Ok(refused)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_temporary_lock_does_not_hide_a_loss() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let before = [VIEWER, "grant user:bob viewer doc:plan --id g", "lock add doc:plan --for 1h --reason leak"];
    let later = ["revoke g", "grant user:bob viewer doc:plan --id h", "revoke h"];
    let (_cluster, restore) = stopped_after(folder.path(), &before, &later, 1).await?;
    let stderr = refused_until_accepted(&restore, "revived-access").await?.stderr;
    assert!(stderr.contains("not compared in full"), "{stderr}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn access_that_was_given_again_and_revoked_is_refused() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let before = [
        VIEWER,
        "grant user:ann viewer doc:plan",
        "grant user:bob viewer doc:plan",
        "grant user:cat viewer doc:plan",
        "grant user:eve viewer doc:plan",
        "grant user:dan viewer doc:plan --from 2090-01-01T00:00:00Z",
    ];
    let later = [
        "revoke --role viewer",
        "grant user:bob viewer doc:plan --id again",
        "grant user:ann viewer doc:memo --id unrelated",
        "grant group:eng#member viewer doc:plan",
        "relationship create group:eng#member@user:cat",
        "grant user:dan viewer doc:plan --from 2090-01-01T00:00:00Z --id future",
        "grant user:eve viewer doc:plan --from 2090-01-01T00:00:00Z --id soon",
        "revoke again unrelated future soon",
        "relationship delete group:eng#member@user:cat",
    ];
    let (mut cluster, restore) = stopped_after(folder.path(), &before, &later, 1).await?;
    let CommandOutput { stdout, stderr, .. } = refused_until_accepted(&restore, "revived-access").await?;
    assert!(stdout.contains("tenant default: user:ann view doc:plan"), "{stdout}");
    assert!(stdout.contains("found nothing to remove in tenant default: grant again"), "{stdout}");
    assert!(stderr.contains("user:bob regains") && stderr.contains("user:cat regains"), "{stderr}");
    assert!(stderr.contains("user:eve regains the grant"), "{stderr}");
    assert!(stderr.contains("user:dan regains the scheduled grant"), "{stderr}");
    assert!(!stderr.contains("user:ann"), "{stderr}");
    cluster.restart(1).await?;
    assert_statuses(&cluster, &["check user:ann view doc:plan"], 0).await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_temporary_grant_does_not_hide_a_loss() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let before = [VIEWER, "grant user:bob viewer doc:plan --id g"];
    let later =
        ["revoke g", "grant user:bob viewer doc:plan --id h", "grant user:bob viewer doc:plan --for 1h", "revoke h"];
    let (_cluster, restore) = stopped_after(folder.path(), &before, &later, 1).await?;
    let stderr = refused_until_accepted(&restore, "revived-access").await?.stderr;
    assert!(stderr.contains("regains the grant g"), "{stderr}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn restrictions_that_skipped_a_deleted_tenant_are_refused() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let before = [
        "tenant create acme",
        "--tenant acme role create viewer --permission doc#view",
        "--tenant acme grant user:ann viewer doc:plan",
        "--tenant acme grant user:bob viewer doc:plan",
        "--tenant acme grant user:eve viewer doc:plan",
    ];
    let later =
        ["tenant delete acme", "offboard user:eve --all-tenants", "lock add user:bob --all-tenants --reason theft"];
    let (_cluster, restore) = stopped_after(folder.path(), &before, &later, 1).await?;
    let stderr = refused_until_accepted(&restore, "revived-access").await?.stderr;
    assert!(stderr.contains("`acme`: user:eve") && stderr.contains("`acme`: user:bob"), "{stderr}");
    assert!(!stderr.contains("user:ann"), "{stderr}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_skipped_offboarding_is_refused_before_the_access_starts() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let before = [
        "tenant create acme",
        "--tenant acme role create viewer --permission doc#view",
        "--tenant acme grant user:bob viewer doc:plan --from 2090-01-01T00:00:00Z",
    ];
    let later = ["tenant delete acme", "offboard user:bob --all-tenants", "offboard user:ann"];
    let (_cluster, restore) = stopped_after(folder.path(), &before, &later, 1).await?;
    let stderr = refused_until_accepted(&restore, "revived-access").await?.stderr;
    assert!(stderr.contains("`acme`: user:bob") && !stderr.contains("user:ann"), "{stderr}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rotation_is_undone_and_never_reported_as_unmatched() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let (_cluster, restore) = stopped_after(folder.path(), &["audit keys"], &["audit rotate-key"; 2], 1).await?;
    let restored = offline(&restore).await?;
    assert!(restored.status == Some(0) && !restored.stdout.contains("found nothing"), "{restored:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_exception_that_undoes_nothing_is_refused() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let later = ["grant user:ann viewer doc:plan --id new", "revoke new"];
    let (_cluster, restore) = stopped_after(folder.path(), &[VIEWER], &later, 1).await?;
    refused_until_accepted(&restore, "undoes-nothing").await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn what_leaves_a_restored_lock_is_reported() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let before = [
        "relationship create doc:plan#parent@folder:held group:suspects#member@user:eve doc:memo#parent@folder:free",
        "lock add folder:held --id hold --reason incident",
        "lock add group:suspects#member --id ban --reason incident",
    ];
    let later = [
        "lock remove hold",
        "lock remove ban",
        "offboard folder:held",
        "relationship delete group:suspects#member@user:eve doc:memo#parent@folder:free",
    ];
    let (_cluster, restore) = stopped_after(folder.path(), &before, &later, 0).await?;
    let stdout = offline(&restore).await?.stdout;
    assert!(stdout.contains("kept doc:plan#parent@folder:held") && !stdout.contains("leaves doc:plan"), "{stdout}");
    assert!(stdout.contains("leaves user:eve outside the restored lock ban"), "{stdout}");
    assert!(!stdout.contains("leaves doc:memo"), "{stdout}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_archived_changes_of_a_successor_are_not_lost_silently() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let before = [VIEWER, "grant user:ann viewer doc:plan --id ann"];
    let (mut cluster, restore) = stopped_after(folder.path(), &before, &["revoke ann"], 1).await?;
    let files = children(&folder.path().join("backups"))?;
    let first = files.iter().find(|path| path.extension().is_some_and(|it| it == "pcb")).context("no backup")?;
    assert_eq!(offline(&restore).await?.status, Some(0));
    cluster.restart(1).await?;
    let has_backup = async || Ok(status_of(&cluster, "backup status").await? == Some(0));
    wait::until_true("the successor's backup", WAIT_TIMEOUT, has_backup).await?;
    assert_statuses(&cluster, &["revoke ann"], 0).await?;
    until_archived(&cluster).await?;
    let again = format!("backup restore {} --node-id 1 --data-dir {}/again", first.display(), folder.path().display());
    refused_until_accepted(&again, "other-history").await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_scim_later_left_out_is_refused() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let dir = folder.path().display();
    let recipient = offline(&format!("backup keygen {dir}/key")).await?.done();
    let backups = format!("{dir}/backups");
    let flags = ["--backup-to", &backups, "--backup-recipient", recipient.trim(), "--archive-changes"];
    let cluster = Cluster::start_authenticated(1, &flags).await?;
    let key = key_of(cluster.client(1), "user:root").await?.key;
    let is_archived = async || {
        let status = run_by(&cluster, &key, &["backup", "status", "-o", "json"]).await?;
        Ok(status.status == Some(0) && status.stdout.contains(r#""archiveLag":"0s""#))
    };
    wait::until_true("the first backup", WAIT_TIMEOUT, is_archived).await?;
    run_by(&cluster, &key, &["scim", "enable"]).await?.done();
    let idp = Provider { cluster: &cluster, key: &key, tenant: "default" };
    let mut members = Vec::new();
    for name in ["ann", "bob"] {
        let path = idp.create("/Users", json!({ "userName": name })).await?;
        members.push(json!({ "value": path.rsplit('/').next() }));
    }
    let group = idp.create("/Groups", json!({ "displayName": "eng", "members": members })).await?;
    let (point, _) = cluster.agreed_hash().await?;
    idp.patch(&group, json!([{ "op": "remove", "path": "members", "value": members }])).await?;
    idp.patch(&group, json!([{ "op": "replace", "path": "members", "value": [members[0]] }])).await?;
    wait::until_true("the archive", WAIT_TIMEOUT, is_archived).await?;
    let restore = format!(
        "backup restore {backups} --identity-file {dir}/key --node-id 1 --data-dir {dir}/restored --to {point} --reapply none"
    );
    let stderr = refused_until_accepted(&restore, "revived-access").await?.stderr;
    assert!(stderr.contains("user:bob is in group:eng again") && !stderr.contains("user:ann"), "{stderr}");
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn verify_says_that_it_reviews_no_earlier_point() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let _stopped = stopped_after(folder.path(), &[VIEWER], &["role delete viewer"], 0).await?;
    for (flag, is_said) in [("", true), (" --no-archive", false)] {
        let verified = offline(&format!("backup verify {}/backups{flag}", folder.path().display())).await?;
        assert_eq!((verified.status, verified.stdout.contains("not checked")), (Some(0), is_said), "{verified:?}");
    }
    Ok(())
}
