//! Wall clocks that step, or are wrong from the start.

use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, SystemTime};

use anyhow::{Context, ensure};
use portcullis_client::v1;
use portcullis_model::Timestamp;
use portcullis_tests::{Cluster, wait};
use tempfile::TempDir;

use crate::checks::{assert_allowed, assert_denied, make_viewer, may_view, views};
use crate::curl::send;
use crate::shared_signals::{ACCOUNT_DISABLED, ISSUER, key_set, signed};
use crate::shell::{CommandOutput, assert_refused_in_time, run_in};

const TIMEOUT: Duration = Duration::from_mins(1);
const DAY_S: i64 = 86_400;

/// The wall clock of a node.
struct WallClock {
    folder: TempDir,
}

impl WallClock {
    /// Restarts a node with a wall clock that is off by `offset_s`, and waits until it is ready.
    async fn attach(cluster: &mut Cluster, node: u64, offset_s: i64) -> anyhow::Result<Self> {
        let clock = Self::restart(cluster, node, offset_s).await?;
        cluster.until_ready(node).await?;
        Ok(clock)
    }

    async fn restart(cluster: &mut Cluster, node: u64, offset_s: i64) -> anyhow::Result<Self> {
        let clock = Self { folder: tempfile::tempdir()? };
        let (source, library) = (clock.file("offset.c"), clock.file("offset.so"));
        std::fs::write(&source, include_str!("clocks/offset.c"))?;
        let compiled = Command::new("cc").args(["-shared", "-fPIC", "-o"]).arg(&library).arg(&source).status();
        ensure!(compiled.context("there is no `cc`: install a C compiler")?.success(), "`cc` failed");
        clock.set(offset_s)?;
        cluster.terminate(node).await?;
        cluster.restart_adjusted(node, |command| {
            command.env("LD_PRELOAD", &library).env("CLOCK_OFFSET_FILE", clock.file("offset"));
        })?;
        Ok(clock)
    }

    fn set(&self, offset_s: i64) -> anyhow::Result<()> {
        std::fs::write(self.file("next"), offset_s.to_string())?;
        Ok(std::fs::rename(self.file("next"), self.file("offset"))?)
    }

    fn file(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }
}

async fn run(cluster: &Cluster, line: &str) -> anyhow::Result<CommandOutput> {
    let endpoint = ["--endpoint", &cluster.node(1).client_address];
    run_in(&[], &endpoint.into_iter().chain(line.split(' ')).collect::<Vec<_>>()).await
}

fn in_days(days: i64) -> anyhow::Result<Timestamp> {
    let now_ms = i64::try_from(SystemTime::now().duration_since(SystemTime::UNIX_EPOCH)?.as_millis())?;
    Ok(Timestamp(now_ms + days * DAY_S * 1_000))
}

/// Creates a lock and a grant that expire in a week, and a grant that starts in ten days.
async fn schedule(cluster: &Cluster) -> anyhow::Result<()> {
    make_viewer(cluster.client(1)).await?;
    run(cluster, "grant user:locked viewer document:plan").await?.done();
    run(cluster, "lock add user:locked --reason stolen --for 7d").await?.done();
    run(cluster, "grant user:weekly viewer document:plan --id weekly --for 7d").await?.done();
    run(cluster, &format!("grant user:later viewer document:plan --id later --from {}", in_days(10)?)).await?.done();
    Ok(())
}

async fn assert_unharmed(cluster: &Cluster) -> anyhow::Result<()> {
    assert_denied(cluster, &views("locked", "plan")).await;
    assert_denied(cluster, &views("later", "plan")).await;
    assert_allowed(cluster, &views("weekly", "plan")).await;
    assert_brief_grant_ends(cluster).await
}

async fn assert_brief_grant_ends(cluster: &Cluster) -> anyhow::Result<()> {
    let granted = run(cluster, "grant user:brief viewer document:plan --for 2s").await?;
    assert_eq!(granted.status, Some(0), "{granted:?}");
    wait::until("a grant of 2 s to end", TIMEOUT, async || {
        let answers = cluster.ask(&views("brief", "plan")).await;
        Ok(answers.iter().all(|(_, answer)| matches!(answer, Ok(v1::Decision::Deny))).then_some(()))
    })
    .await
}

async fn until_alarm(cluster: &Cluster, alarm: &str, is_raised: bool) -> anyhow::Result<()> {
    wait::until(&format!("the alarm {alarm} to be raised: {is_raised}"), TIMEOUT, async || {
        let status = run(cluster, "cluster status").await?;
        Ok((status.status == Some(0) && status.stdout.contains(alarm) == is_raised).then_some(()))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_step_of_the_leaders_clock_has_no_lasting_effect() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let clock = WallClock::attach(&mut cluster, 1, 0).await?;
    schedule(&cluster).await?;
    for (user, offset_s) in [("ahead", 30 * DAY_S), ("behind", -30 * DAY_S)] {
        run(&cluster, &format!("grant user:{user} viewer document:plan --id {user}")).await?;
        wait::until("node 1 to lead", TIMEOUT, async || {
            Ok((run(&cluster, "cluster transfer-leader --to 1").await?.status == Some(0)).then_some(()))
        })
        .await?;
        assert_allowed(&cluster, &views(user, "plan")).await;
        clock.set(offset_s)?;
        run(&cluster, &format!("revoke {user}")).await?.done();
        assert_denied(&cluster, &views(user, "plan")).await;
        until_alarm(&cluster, "CLOCK_DEVIATES", true).await?;
        assert_unharmed(&cluster).await?;
        clock.set(0)?;
        until_alarm(&cluster, "CLOCK_DEVIATES", false).await?;
    }
    assert_unharmed(&cluster).await?;
    cluster.agreed_hash().await?;
    // A leader with a wrong clock logs an error.
    cluster.finish_unchecked();
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_node_denies_until_its_clock_is_confirmed() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(1).await?;
    let clock = WallClock::attach(&mut cluster, 1, 0).await?;
    schedule(&cluster).await?;
    run(&cluster, "grant user:gone viewer document:plan --id gone").await?;
    assert_allowed(&cluster, &views("gone", "plan")).await;

    clock.set(30 * DAY_S)?;
    until_alarm(&cluster, "TIME_UNCONFIRMED", true).await?;
    run(&cluster, "revoke gone").await?.done();
    run(&cluster, "lock add user:thief --reason stolen --for 1h").await?.done();
    for user in ["gone", "locked", "later"] {
        assert_denied(&cluster, &views(user, "plan")).await;
    }
    let unsure = run(&cluster, "--timeout 1s check user:weekly view document:plan").await?;
    assert!(unsure.status != Some(0) && !unsure.stdout.contains("ALLOW"), "{unsure:?}");
    assert_refused_in_time(&["ms apart"], async || {
        run(&cluster, "--timeout 1s grant user:brief viewer document:plan --for 2s").await
    })
    .await?;

    clock.set(0)?;
    until_alarm(&cluster, "TIME_", false).await?;
    assert_unharmed(&cluster).await?;

    run(&cluster, "grant user:early viewer document:plan --for 3s").await?.done();
    clock.set(-DAY_S)?;
    wait::until("a grant to end although the clock went back", TIMEOUT / 2, async || {
        Ok((run(&cluster, "check user:early view document:plan").await?.status == Some(1)).then_some(()))
    })
    .await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_certificate_that_a_wrong_clock_issued_is_replaced() -> anyhow::Result<()> {
    let mut cluster = Cluster::start_authenticated(1, &[]).await?;
    let file = cluster.node(1).data_dir.join("tls/papers.json");
    let certificate =
        || anyhow::Ok(serde_json::from_slice::<serde_json::Value>(&std::fs::read(&file)?)?["certificate"].clone());
    let issued = certificate()?;
    let _clock = WallClock::restart(&mut cluster, 1, 20 * DAY_S).await?;
    wait::until("the certificate to be renewed", TIMEOUT, async || Ok((certificate()? != issued).then_some(())))
        .await?;
    cluster.terminate(1).await?;
    cluster.restart(1).await?;
    make_viewer(cluster.client(1)).await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_log_whose_time_is_ahead_is_reset() -> anyhow::Result<()> {
    // A restart looks like a long stop, so the wrong time is accepted.
    let mut cluster = Cluster::start(1).await?;
    schedule(&cluster).await?;
    assert!(run(&cluster, "cluster reset-time").await?.stderr.contains("is not ahead"));
    let _clock = WallClock::attach(&mut cluster, 1, 30 * DAY_S).await?;
    wait::until("the lock to end", TIMEOUT, async || {
        Ok((run(&cluster, "check user:locked view document:plan").await?.status == Some(0)).then_some(()))
    })
    .await?;
    cluster.terminate(1).await?;
    cluster.set_flags(1, &[]);
    cluster.restart(1).await?;

    until_alarm(&cluster, "TIME_AHEAD", true).await?;
    assert_refused_in_time(&["reset-time"], async || {
        run(&cluster, "--timeout 1s grant user:brief viewer document:plan --for 2s").await
    })
    .await?;
    let dry = run(&cluster, "cluster reset-time --dry-run").await?;
    assert!(dry.stderr.contains("would be reset"), "{dry:?}");
    let reset = run(&cluster, "cluster reset-time").await?;
    assert!(reset.stderr.contains("was reset"), "{reset:?}");
    for (kind, name) in
        [("LOCK_ENDED_EARLY", "user:locked"), ("GRANT_BEGAN_EARLY", "later"), ("GRANT_ENDED_EARLY", "weekly")]
    {
        assert!(reset.stdout.lines().any(|line| line.contains(kind) && line.contains(name)), "{kind}: {reset:?}");
    }

    until_alarm(&cluster, "TIME_AHEAD", false).await?;
    assert_brief_grant_ends(&cluster).await?;
    cluster.client(1).create_grant(may_view("newcomer", "plan")).await?;
    let past =
        run(&cluster, &format!("check user:newcomer view document:plan --at {}", in_days(0)?.plus_ms(5))).await?;
    assert_eq!(past.status, Some(0), "history is found by time again: {past:?}");
    let exported = tempfile::tempdir()?;
    let file = exported.path().join("audit").display().to_string();
    let key = run(&cluster, "audit keys").await?.done();
    for line in [format!("audit export --out {file}"), format!("audit verify {file} --key {}", key.trim())] {
        let ran = run(&cluster, &line).await?;
        assert_eq!(ran.status, Some(0), "{ran:?}");
    }
    cluster.finish()
}

/// Leaves the log of a single node 30 days ahead of its clock.
async fn put_log_ahead(cluster: &mut Cluster) -> anyhow::Result<()> {
    let _clock = WallClock::attach(cluster, 1, 30 * DAY_S).await?;
    // A timed grant is refused unless it is stamped with the confirmed time.
    wait::until_true("a write at the wrong time", TIMEOUT, async || {
        Ok(run(cluster, "grant user:brief viewer document:plan --for 1h").await?.status == Some(0))
    })
    .await?;
    cluster.terminate(1).await?;
    cluster.restart(1).await?;
    until_alarm(cluster, "TIME_AHEAD", true).await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_entitlement_can_be_narrowed_while_the_log_is_ahead() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(1).await?;
    make_viewer(cluster.client(1)).await?;
    let terms = "prod --role viewer --scope document:plan --max 60d --on-narrow revoke --who user:ann";
    run(&cluster, &format!("entitlement create {terms} --who user:bob --who user:eve")).await?.done();
    for user in ["ann", "bob", "eve"] {
        run(&cluster, &format!("--as user:{user} request create prod --for 60d")).await?.done();
    }
    put_log_ahead(&mut cluster).await?;
    for (line, user) in
        [("entitlement edit prod --who user:ann user:bob", "eve"), ("entitlement edit prod --who user:ann", "bob")]
    {
        assert_allowed(&cluster, &views(user, "plan")).await;
        let narrowed = run(&cluster, line).await?;
        assert_eq!(narrowed.status, Some(0), "{narrowed:?}");
        assert_denied(&cluster, &views(user, "plan")).await;
    }
    assert_allowed(&cluster, &views("ann", "plan")).await;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_relationship_that_has_expired_only_by_the_log_is_refused() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(1).await?;
    make_viewer(cluster.client(1)).await?;
    put_log_ahead(&mut cluster).await?;
    let folder = tempfile::tempdir()?;
    let schema = "use expiration\ndefinition user {}\n\
                  definition document { relation viewer: user\n relation banned: user with expiration\n\
                  permission view = viewer - banned }";
    let schema = crate::credentials::write(folder.path(), "schema.zed", schema)?;
    let ban = |until: Timestamp| format!("relationship touch document:plan#banned@user:eve[expiration:{until}]");
    assert_eq!(run(&cluster, &format!("schema write {schema}")).await?.status, Some(0));
    run(&cluster, "relationship create document:plan#viewer@user:eve").await?.done();
    assert_allowed(&cluster, &views("eve", "plan")).await;
    run(&cluster, &ban(in_days(365)?)).await?.done();
    assert_refused_in_time(&["reset-time"], async || {
        run(&cluster, &format!("--timeout 1s {}", ban(in_days(7)?))).await
    })
    .await?;
    assert_denied(&cluster, &views("eve", "plan")).await;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_imported_grant_that_has_expired_only_by_the_log_is_refused() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(1).await?;
    make_viewer(cluster.client(1)).await?;
    run(&cluster, "grant user:eve viewer document:plan --for 7d").await?.done();
    let exported = run(&cluster, "tenant export default -").await?;
    assert_eq!(exported.status, Some(0), "{exported:?}");
    let folder = tempfile::tempdir()?;
    let file = crate::credentials::write(folder.path(), "tenant.jsonl", &exported.stdout)?;
    put_log_ahead(&mut cluster).await?;
    let import = format!("tenant import {file} --name copy");
    let refused = run(&cluster, &format!("--timeout 2s {import}")).await?;
    assert!(refused.status == Some(2) && refused.stderr.contains("reset-time"), "{refused:?}");
    for line in ["cluster reset-time", import.as_str(), "--tenant copy check user:eve view document:plan"] {
        let output = run(&cluster, line).await?;
        assert_eq!(output.status, Some(0), "{output:?}");
    }
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_security_event_that_is_too_old_only_by_the_log_can_be_repeated() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(1).await?;
    make_viewer(cluster.client(1)).await?;
    run(&cluster, "grant user:ann viewer document:plan").await?.done();
    let folder = tempfile::tempdir()?;
    let keys = crate::credentials::write(folder.path(), "set.json", &key_set())?;
    let set =
        run(&cluster, &format!("transmitter set idp --issuer {ISSUER} --audience client/* --jwks-file {keys}")).await?;
    assert_eq!(set.status, Some(0), "{set:?}");
    put_log_ahead(&mut cluster).await?;
    let claims = serde_json::json!({"iat": in_days(-1)?.0 / 1_000, "events": {ACCOUNT_DISABLED: {}}});
    let (url, token) = (format!("http://{}/t/default/ssf/idp", cluster.node(1).http_address), signed(1, "1", &claims));
    let args = ["-H", "Content-Type: application/secevent+jwt"];
    send(&url, &args, Some(token.as_bytes())).await?.assert_refused(503, "reset-time");
    assert_allowed(&cluster, &views("ann", "plan")).await;
    let reset = run(&cluster, "cluster reset-time").await?;
    assert_eq!(reset.status, Some(0), "{reset:?}");
    let repeated = send(&url, &args, Some(token.as_bytes())).await?;
    assert_eq!(repeated.status, 202, "{repeated:?}");
    assert_denied(&cluster, &views("ann", "plan")).await;
    cluster.finish()
}

/// No setting shortens the minute after which a node accepts a step.
#[cfg(test)]
mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_first_synchronisation_backwards_needs_no_operator() -> anyhow::Result<()> {
        let mut cluster = Cluster::start(1).await?;
        let clock = WallClock::attach(&mut cluster, 1, 7_200).await?;
        make_viewer(cluster.client(1)).await?;
        clock.set(0)?;
        until_alarm(&cluster, "TIME_UNCONFIRMED", true).await?;
        // The step is accepted after a minute.
        wait::until_true("a grant with an end to be accepted", TIMEOUT * 2, async || {
            Ok(run(&cluster, "--timeout 1s grant user:first viewer document:plan --for 1h").await?.status == Some(0))
        })
        .await?;
        until_alarm(&cluster, "TIME_", false).await?;
        assert_brief_grant_ends(&cluster).await?;
        cluster.finish()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expired_idempotency_key_does_not_pass_a_quota() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(1).await?;
    make_viewer(cluster.client(1)).await?;
    run(&cluster, "tenant quota default --grants 1").await?.done();
    let grant = "grant user:alice viewer document:plan --idempotency-key first";
    run(&cluster, grant).await?.done();
    // A retry is answered although the quota is exhausted.
    run(&cluster, grant).await?.done();
    let _clock = WallClock::attach(&mut cluster, 1, DAY_S + 60).await?;
    run(&cluster, grant).await?.assert_refused(&["quota"]);
    cluster.finish()
}
