//! Accidents around a recovery never bring revoked access back unnoticed.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use portcullis_model::Timestamp;
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::wait;
use serde_json::Value;

use crate::fleet::Fleet;
use crate::shell::assert_refused_in_time;

const FORMED: &str = "--tls --bootstrap-expect 3 --bootstrap-peers NET.1,NET.2,NET.3 --authority-file DIR/secrets/authority.pem \
     --bootstrap-secret-file DIR/secrets/secret --bootstrap-admin-key-file DIR/secrets/admin.key";
pub(crate) const ARCHIVED: &str = "--node-id 1 --backup-to DIR/backups --archive-changes";

/// Runs a command that must succeed, and returns its output.
pub(crate) async fn must(fleet: &Fleet, host: u8, line: &str) -> anyhow::Result<String> {
    let ran = fleet.run(host, line).await?;
    ensure!(ran.status == Some(0), "{line}: {ran:?}");
    Ok(ran.stdout)
}

/// Starts node `a` as a cluster in which each of the users has a grant with its name.
pub(crate) async fn found(fleet: &mut Fleet, flags: &str, users: &[&str]) -> anyhow::Result<()> {
    fleet.start('a', 1, flags)?;
    fleet.until_initialised(1).await?;
    grant(fleet, users).await
}

async fn grant(fleet: &Fleet, users: &[&str]) -> anyhow::Result<()> {
    fleet.until_done(1, "role create editor --permission doc#edit --idempotency-key editor").await?;
    for user in users {
        must(fleet, 1, &format!("grant user:{user} editor doc:plan --id {user}")).await?;
    }
    Ok(())
}

/// Waits until the location is restorable, and has every change.
pub(crate) async fn until_restorable(fleet: &Fleet) -> anyhow::Result<()> {
    let mut last = None;
    let waited = wait::until_true("the location", WAIT_TIMEOUT, async || {
        let status = last.insert(fleet.run(1, "backup status -o json").await?);
        Ok(status.status == Some(0) && serde_json::from_str::<Value>(&status.stdout)?["archiveLag"] == "0s")
    })
    .await;
    waited.with_context(|| format!("the last status was {last:?}"))
}

pub(crate) async fn is_allowed(fleet: &Fleet, host: u8, user: &str) -> anyhow::Result<bool> {
    wait::until("a decision", WAIT_TIMEOUT, async || {
        let status = fleet.run(host, &format!("check user:{user} edit doc:plan")).await?.status;
        Ok(status.filter(|status| *status < 2).map(|status| status == 0))
    })
    .await
}

pub(crate) fn copy(fleet: &Fleet, from: &str, to: &str) -> anyhow::Result<()> {
    let copied = std::process::Command::new("cp").args(["-a", &fleet.expand(from), &fleet.expand(to)]).status()?;
    ensure!(copied.success());
    Ok(())
}

/// Lists the files under a folder, in order.
pub(crate) fn files(folder: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        found.extend(if path.is_dir() { files(&path)? } else { vec![path] });
    }
    found.sort();
    Ok(found)
}

async fn until_split(fleet: &Fleet, name: char, host: u8) -> anyhow::Result<()> {
    fleet.until_logged(name, "CLUSTER_SPLIT").await?;
    for line in ["check user:bob edit doc:plan --consistency minimize-latency", "revoke bob"] {
        assert_refused_in_time(&["another cluster"], async || {
            fleet.run(host, &format!("{line} --timeout 500ms")).await
        })
        .await?;
    }
    assert_eq!(fleet.run(host, &format!("health NET.{host}:8622")).await?.status, Some(1));
    let metrics = must(fleet, host, &format!("node metrics --data-dir DIR/{name}")).await?;
    ensure!(metrics.contains("alarm=\"CLUSTER_SPLIT\"} 1"), "{metrics}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_node_and_its_predecessor_never_both_serve() -> anyhow::Result<()> {
    let mut fleet = Fleet::new().await?;
    must(&fleet, 1, "cluster bootstrap-files DIR/secrets").await?;
    for (name, host) in [('a', 1), ('b', 2), ('c', 3)] {
        fleet.start(name, host, FORMED)?;
    }
    fleet.until_voters(&[1, 2, 3]).await?;
    grant(&fleet, &["bob"]).await?;
    let recipient = must(&fleet, 1, "backup keygen DIR/identity").await?;
    must(&fleet, 1, &format!("backup create DIR/nightly --recipient {recipient}")).await?;
    fleet.wipe('a')?;
    let restore = "backup restore DIR/nightly --identity-file DIR/identity --node-id 1 -o json --data-dir";
    let restored: Value = serde_json::from_str(&must(&fleet, 1, &format!("{restore} DIR/a")).await?)?;

    fleet.start('a', 1, FORMED)?;
    until_split(&fleet, 'a', 1).await?;
    assert!(is_allowed(&fleet, 2, "bob").await?);
    // Silence is no choice.
    fleet.kill('b')?;
    fleet.kill('c')?;
    fleet.start('a', 1, FORMED)?;
    until_split(&fleet, 'a', 1).await?;

    fleet.start('b', 2, FORMED)?;
    fleet.start('a', 1, &format!("{FORMED} --keep-cluster {}", restored["clusterId"].as_str().context("no id")?))?;
    fleet.until_done(1, "revoke bob").await?;
    until_split(&fleet, 'b', 2).await?;
    // The last old node learns it from the other, and a second restore meets the first.
    fleet.kill('a')?;
    fleet.start('c', 3, FORMED)?;
    until_split(&fleet, 'c', 3).await?;
    fleet.start('a', 1, FORMED)?;
    assert!(!is_allowed(&fleet, 1, "bob").await?);
    fleet.wipe('b')?;
    must(&fleet, 1, &format!("{restore} DIR/b")).await?;
    fleet.start('b', 2, FORMED)?;
    until_split(&fleet, 'b', 2).await?;

    for (name, host) in [('b', 2), ('c', 3)] {
        fleet.wipe(name)?;
        fleet.start(name, host, FORMED)?;
    }
    fleet.until_voters(&[1, 2, 3]).await?;
    assert!(!is_allowed(&fleet, 3, "bob").await?);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_folder_that_is_put_back_is_an_alarm_and_force_new_applies_the_archive() -> anyhow::Result<()> {
    let mut fleet = Fleet::new().await?;
    found(&mut fleet, ARCHIVED, &["ann", "bob", "cat"]).await?;
    until_restorable(&fleet).await?;
    fleet.kill('a')?;
    copy(&fleet, "DIR/a", "DIR/b")?;
    copy(&fleet, "DIR/a", "DIR/c")?;
    fleet.start('a', 1, ARCHIVED)?;
    fleet.until_done(1, "revoke ann").await?;
    until_restorable(&fleet).await?;
    fleet.kill('a')?;

    // This copy goes beyond the archive's end before it meets the location, so only the hash tells.
    fleet.start('b', 1, "--node-id 1")?;
    for _ in 0..10 {
        fleet.until_done(1, "revoke bob").await?;
    }
    must(&fleet, 1, "backup create DIR/other.pcb").await?;
    fleet.start('b', 1, ARCHIVED)?;
    fleet.until_logged('b', "cannot be restored from its backup location").await?;
    let status = fleet.run(1, "backup status").await?;
    assert!(status.status == Some(2) && status.stderr.contains("holds changes that this cluster lacks"), "{status:?}");
    fleet.kill('b')?;
    fleet.run(1, "backup verify DIR/backups").await?.assert_refused(&["put back", "--stop-at-damage"]);
    fleet.run(1, "backup verify DIR/other.pcb --archive DIR/backups").await?.assert_refused(&["does not continue"]);
    let force = "cluster force-new --confirm-others-stopped --data-dir";
    fleet.run(1, &format!("{force} DIR/b")).await?.assert_refused(&["backup restore", "--no-archive"]);

    fleet.run(1, &format!("{force} DIR/c --archive DIR/a")).await?.assert_refused(&["is missing"]);
    must(&fleet, 1, &format!("{force} DIR/c")).await?;
    fleet.start('c', 1, ARCHIVED)?;
    assert!(!is_allowed(&fleet, 1, "ann").await? && is_allowed(&fleet, 1, "cat").await?);

    // The location now holds two clusters.
    must(&fleet, 1, "revoke cat").await?;
    until_restorable(&fleet).await?;
    fleet.kill('c')?;
    must(&fleet, 1, "backup restore DIR/backups --data-dir DIR/d --node-id 1").await?;
    fleet.start('d', 1, "--node-id 1")?;
    assert!(!is_allowed(&fleet, 1, "cat").await?);
    let listed = must(&fleet, 1, "backup list DIR/backups -o json").await?;
    let first: Value = serde_json::from_str(listed.lines().next().context("no backup")?)?;
    let earlier =
        fleet.run(1, &format!("backup verify {}", first["location"].as_str().context("no location")?)).await?;
    assert!(earlier.stderr.contains("has a successor"), "{earlier:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_leader_backs_up_when_the_location_is_not_restorable() -> anyhow::Result<()> {
    let mut fleet = Fleet::new().await?;
    let flags = format!("{ARCHIVED} --backup-recipient {}", must(&fleet, 1, "backup keygen DIR/identity").await?);
    found(&mut fleet, &flags, &["bob"]).await?;
    until_restorable(&fleet).await?;
    must(&fleet, 1, "revoke bob").await?;
    until_restorable(&fleet).await?;
    fleet.kill('a')?;
    let all = files(Path::new(&fleet.expand("DIR/backups")))?;
    let last = all.iter().rfind(|path| path.extension().is_some_and(|it| it == "changes")).context("no segment")?;
    let mut bytes = fs::read(last)?;
    *bytes.last_mut().context("it is empty")? ^= 1;
    fs::write(last, bytes)?;
    let verify = "backup verify DIR/backups --identity-file DIR/identity";
    fleet.run(1, verify).await?.assert_refused(&["damaged"]);
    fleet.start('a', 1, &flags)?;
    fleet.until_done(1, verify).await?;

    let authority = must(&fleet, 1, "cluster prepare-tls DIR/migration").await?;
    fs::write(fleet.expand("DIR/ca.crt"), authority)?;
    fleet.start('a', 1, &format!("{flags} --tls --insecure --tls-migration-file DIR/migration"))?;
    wait::until_true("the authority", WAIT_TIMEOUT, async || {
        Ok(fleet.run(1, "cluster authority list --ca-file DIR/ca.crt").await?.stdout.contains("yes"))
    })
    .await?;
    fleet.until_done(1, "backup status --ca-file DIR/ca.crt").await?;
    let verified: Value = serde_json::from_str(&must(&fleet, 1, &format!("{verify} -o json")).await?)?;
    assert_eq!(verified["secured"], true);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_status_fails_once_scheduled_backups_have_stopped() -> anyhow::Result<()> {
    let mut fleet = Fleet::new().await?;
    found(&mut fleet, "--node-id 1", &[]).await?;
    let never = fleet.run(1, "backup status").await?;
    assert!(never.status == Some(0) && never.stderr.contains("warning: the cluster makes no backups"), "{never:?}");
    fleet.start('a', 1, "--node-id 1 --backup-to DIR/backups")?;
    wait::until_true("a backup", WAIT_TIMEOUT, async || {
        Ok(fleet.run(1, "backup list DIR/backups -o json").await?.stdout.contains(r#""shard":"root""#))
    })
    .await?;
    fleet.start('a', 1, "--node-id 1")?;
    fleet.until_done(1, "role list").await?;
    let stopped = fleet.run(1, "backup status").await?;
    assert!(stopped.status == Some(2) && stopped.stderr.contains("have stopped"), "{stopped:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn backups_of_one_revision_that_begin_in_the_same_second_are_all_stored() -> anyhow::Result<()> {
    let mut fleet = Fleet::new().await?;
    found(&mut fleet, "--node-id 1", &[]).await?;
    let create = async || must(&fleet, 1, "backup create DIR/backups/").await;
    // A node streams at most two backups at once.
    for _ in 0..2 {
        tokio::try_join!(create(), create())?;
    }
    assert_eq!(must(&fleet, 1, "backup list DIR/backups -o json").await?.lines().count(), 4);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_schedule_does_not_fail_because_other_backups_have_taken_its_names() -> anyhow::Result<()> {
    let mut fleet = Fleet::new().await?;
    found(&mut fleet, "--node-id 1 --backup-to DIR/backups --backup-every-s 1 --backup-keep 1000", &[]).await?;
    let newest_after = async |time: Timestamp| {
        wait::until("a backup", WAIT_TIMEOUT, async || {
            let listed = fleet.run(1, "backup list DIR/backups -o json").await?.stdout;
            let Some(line) = listed.lines().last() else { return Ok(None) };
            let backup: Value = serde_json::from_str(line)?;
            let created_at: Timestamp = backup["createdAt"].as_str().context("no time")?.parse()?;
            let path = backup["location"].as_str().context("no location")?.to_owned();
            Ok((created_at > time).then_some((created_at, path)))
        })
        .await
    };
    // The first backup may precede the last write.
    let (first, _) = newest_after(Timestamp(0)).await?;
    let (created_at, path) = newest_after(first.plus_ms(1_000)).await?;
    let in_name = |time: Timestamp| time.to_string().replace(['-', ':'], "");
    for seconds in 1..=3 {
        let taken = path.replace(&in_name(created_at), &in_name(created_at.plus_ms(seconds * 1_000)));
        fs::copy(&path, taken)?;
    }
    newest_after(created_at.plus_ms(4_000)).await?;
    let log = fleet.read("DIR/a.log").context("no log")?;
    assert!(!log.contains("already exists"), "{log}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_history_retention_outlives_a_restore() -> anyhow::Result<()> {
    let mut fleet = Fleet::new().await?;
    found(&mut fleet, "--node-id 1 --history-retention-s 1", &[]).await?;
    let has = async |fleet: &Fleet, command: &str| {
        Ok(fleet.run(1, &format!("audit tail --command {command}")).await?.stdout.contains(command))
    };
    wait::until_true("the retention", WAIT_TIMEOUT, async || has(&fleet, "SetHistoryRetention").await).await?;
    must(&fleet, 1, "backup create DIR/nightly").await?;
    fleet.wipe('a')?;
    must(&fleet, 1, "backup restore DIR/nightly --data-dir DIR/a --node-id 1").await?;
    fleet.start('a', 1, "--node-id 1")?;
    fleet.until_done(1, "grant user:bob editor doc:plan --id bob").await?;
    let revoked = must(&fleet, 1, "revoke bob").await?;
    let revision: u64 = revoked.split_whitespace().last().context("no revision")?.parse()?;
    // With the default, that revision would stay readable for a day.
    let past = format!("check user:bob edit doc:plan --at {}", revision - 1);
    wait::until_true("compaction", WAIT_TIMEOUT, async || {
        Ok(fleet.run(1, &past).await?.stderr.contains("no longer kept"))
    })
    .await
}
