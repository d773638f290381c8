//! The change archive, and restores that replay it.

mod losses;

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, ensure};
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::{Cluster, ports, schedule, wait};

use crate::disaster_recovery::{EARLIER_POINT, GUIDE};
use crate::doc_walkthroughs::{Page, Shell, lines};
use crate::shell::{CommandOutput, run_in};

#[tokio::test(flavor = "multi_thread")]
async fn the_documented_procedure_works() -> anyhow::Result<()> {
    let _machine = schedule::shared().await;
    // A reserved port number makes the loopback network unique.
    let [high, low] = ports::free()?.to_be_bytes();
    let network = format!("127.{high}.{low}.");
    let mut shell = Shell::start(&format!("{network}1:8620"))?;
    shell.expect("trap 'kill -9 $(jobs -p) 2> /dev/null' EXIT", "").await?;
    let guide = Page::read(GUIDE)?.text;
    let (_, procedure) = guide.split_once(EARLIER_POINT).context("the guide lacks the heading")?;
    let lines = lines(procedure);
    ensure!(lines.len() >= 19, "the document has fewer commands than expected");
    for line in lines {
        let command = line.command.replace("127.0.0.", &network);
        let ran = tokio::time::timeout(WAIT_TIMEOUT, shell.expect(&command, &line.prints)).await;
        ran.with_context(|| format!("`{command}` did not end"))??;
    }
    Ok(())
}

async fn run(endpoint: &str, line: &str) -> anyhow::Result<CommandOutput> {
    run_in(&[("PORTCULLIS_ENDPOINT", endpoint)], &line.split_whitespace().collect::<Vec<_>>()).await
}

async fn offline(line: &str) -> anyhow::Result<CommandOutput> {
    run("127.0.0.1:1", line).await
}

fn children(folder: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let mut paths = fs::read_dir(folder)?.map(|entry| Ok(entry?.path())).collect::<anyhow::Result<Vec<_>>>()?;
    paths.sort();
    Ok(paths)
}

pub(crate) async fn until_archived(cluster: &Cluster) -> anyhow::Result<()> {
    let (leader, (revision, _)) = (cluster.node(cluster.leader().await?), cluster.agreed_hash().await?);
    let is_archived = async || Ok(leader.gauge("portcullis_archive_revision").await.is_ok_and(|upto| upto >= revision));
    wait::until_true("the archive", WAIT_TIMEOUT, is_archived).await
}

/// Removes or damages the last segment, which holds a revocation, and puts it back.
async fn damage_is_refused(archive: &Path, source: &str, target: &Path) -> anyhow::Result<()> {
    let restore = format!("backup restore {source} --node-id 1 --data-dir {}", target.display());
    let last = children(archive)?.into_iter().rfind(|path| path.extension().is_some()).context("no segment")?;
    let bytes = fs::read(&last)?;
    ensure!(bytes.starts_with(b"age-encryption.org"));
    fs::write(&last, &bytes[..bytes.len() - 1])?;
    offline(&restore).await?.assert_refused(&["segment", "--stop-at-damage"]);
    fs::remove_file(&last)?;
    offline(&restore).await?.assert_refused(&["has a gap"]);
    offline(&format!("backup verify {source}")).await?.assert_refused(&["has a gap"]);
    ensure!(!target.exists());
    let partial = offline(&format!("{restore} --stop-at-damage")).await?;
    ensure!(partial.status == Some(0) && partial.stderr.contains("are lost"), "{partial:?}");
    fs::remove_dir_all(target)?;
    fs::write(&last, bytes)?;
    let head = fs::read(archive.join("head"))?;
    fs::write(archive.join("head"), "")?;
    offline(&restore).await?.assert_refused(&["`head`"]);
    fs::write(archive.join("head"), head)?;
    offline(&format!("{restore} --to 1")).await?.assert_refused(&["before this backup"]);
    offline(&format!("{restore} --to 99999")).await?.assert_refused(&["after the archive"]);
    offline(&format!("{restore} --archive {}", archive.display())).await?.assert_refused(&["does not exist"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_is_cut_off_does_not_know_the_lag() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let backups = folder.path().display().to_string();
    let mut cluster = Cluster::start_with(2, &["--backup-to", &backups, "--archive-changes"]).await?;
    let client = cluster.node(2).client_within(Duration::from_secs(4))?;
    let status = async || client.get_backup_status(<_>::default()).await.ok();
    let is_complete =
        async || Ok(status().await.is_some_and(|it| it.problems.is_empty() && it.archive_lag == Some(<_>::default())));
    wait::until_true("a complete archive", WAIT_TIMEOUT, is_complete).await?;

    // Node 2 cannot tell this from a partition behind which revocations go on.
    cluster.kill(1)?;
    let unknown = wait::until("the lease to end", WAIT_TIMEOUT, async || {
        Ok(status().await.filter(|status| status.archive_lag != Some(<_>::default())))
    })
    .await?;
    assert_eq!(unknown.archive_lag, None);
    assert!(unknown.archived_revision > 0, "{unknown:?}");
    assert!(unknown.problems.iter().any(|it| it.contains("lag of the change archive is unknown")), "{unknown:?}");
    cluster.restart(1).await?;
    wait::until_true("a complete archive again", WAIT_TIMEOUT, is_complete).await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_archive_survives_an_outage_with_an_erasure_and_a_leader_change() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let [key, backups, away] = ["key", "backups", "away"].map(|name| folder.path().join(name).display().to_string());
    let recipient = offline(&format!("backup keygen {key}")).await?.done();
    let flags = ["--backup-to", &backups, "--backup-recipient", recipient.trim(), "--archive-changes"];
    let mut cluster = Cluster::start_with(3, &flags).await?;
    let (leader, follower) = (cluster.leader().await?, cluster.followers().await?[0]);
    let endpoint = cluster.node(follower).client_address.clone();
    let has_backup = async || Ok(run(&endpoint, "backup status").await?.status == Some(0));
    wait::until_true("the first backup", WAIT_TIMEOUT, has_backup).await?;
    run(&endpoint, "role create viewer --permission document#view").await?.done();
    run(&endpoint, "grant group:eng#member viewer document:plan").await?.done();
    run(&endpoint, "relationship create group:eng#member@user:eve").await?.done();
    run(&endpoint, "relationship create group:eng#member@user:bob").await?.done();
    until_archived(&cluster).await?;
    let status = run(&endpoint, "backup status").await?.done();
    assert!(status.contains("up to revision") && status.contains("lag "), "{status}");

    // A file in place of the folder makes every access fail.
    let archives = Path::new(&backups).join("archive");
    fs::rename(&archives, &away)?;
    fs::write(&archives, "")?;
    run(&endpoint, "offboard user:eve").await?.done();
    run(&endpoint, "audit erase user:eve").await?.done();
    let is_reported =
        async || Ok(cluster.node(leader).http("/metrics").await?.1.contains("alarm=\"ARCHIVE_FAILED\"} 1"));
    wait::until_true("the alarm", WAIT_TIMEOUT, is_reported).await?;
    let status = run(&endpoint, "backup status").await?;
    assert!(status.status == Some(2) && status.stderr.contains("ARCHIVE_FAILED"), "{status:?}");
    cluster.kill(leader)?;
    fs::remove_file(&archives)?;
    fs::rename(&away, &archives)?;
    let delete = async || Ok(run(&endpoint, "relationship delete group:eng#member@user:bob").await?.status == Some(0));
    wait::until_true("a new leader", WAIT_TIMEOUT, delete).await?;
    until_archived(&cluster).await?;
    let audit = run(&endpoint, "audit tail -n 1000 -o json").await?.done();
    for id in cluster.up() {
        cluster.kill(id)?;
    }

    let (source, target) = (format!("{backups} --identity-file {key}"), cluster.node(1).data_dir.clone());
    cluster.wipe(1)?;
    damage_is_refused(&children(&archives)?[0], &source, &folder.path().join("partial")).await?;
    offline(&format!("backup restore {source} --node-id 1 --data-dir {}", target.display())).await?.done();
    cluster.restart(1).await?;
    let endpoint = cluster.node(1).client_address.clone();
    assert!(run(&endpoint, "audit tail -n 1000 -o json").await?.done().starts_with(&audit));
    for user in ["eve", "bob"] {
        assert_eq!(run(&endpoint, &format!("check user:{user} view document:plan")).await?.status, Some(1));
    }
    wait::until_true("a second archive", WAIT_TIMEOUT, async || Ok(children(&archives)?.len() == 2)).await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn reapplied_removals_keep_no_access_that_rests_on_later_additions() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let backups = folder.path().join("backups").display().to_string();
    let mut cluster = Cluster::start_with(1, &["--backup-to", &backups, "--archive-changes"]).await?;
    let endpoint = cluster.node(1).client_address.clone();
    let has_backup = async || Ok(run(&endpoint, "backup status").await?.status == Some(0));
    wait::until_true("the first backup", WAIT_TIMEOUT, has_backup).await?;
    let schema = "use expiration\ndefinition user {}\n\
                  definition group { relation member: user | user with expiration | group#member }\n\
                  definition server { relation admin: user\n permission restart = admin }";
    let schema = crate::credentials::write(folder.path(), "schema.zed", schema)?;
    for line in [
        &format!("schema write {schema}"),
        "role create ops --permission server#restart",
        "relationship create group:oncall#member@user:ann group:oncall#member@group:b#member group:x#member@user:bob",
        "entitlement create prod --role ops --scope server:db --who group:oncall#member --max 1h --strict",
        "--as user:ann request create prod --for 1h",
    ] {
        run(&endpoint, line).await?.done();
    }
    let (point, _) = cluster.agreed_hash().await?;
    for line in [
        "relationship create group:b#member@user:ann",
        "relationship delete group:oncall#member@user:ann",
        "relationship delete group:x#member@user:bob",
        "relationship create group:x#member@user:bob[expiration:2090-01-01T00:00:00Z]",
    ] {
        run(&endpoint, line).await?.done();
    }
    // This backup is too new for the restore, which must choose the first.
    assert_eq!(run(&endpoint, &format!("backup create {backups}")).await?.status, Some(0));
    let checks = ["check user:ann restart server:db", "check user:bob member group:x"];
    for check in checks {
        let allows = async || Ok(run(&endpoint, check).await?.status == Some(0));
        wait::until_true(check, WAIT_TIMEOUT, allows).await?;
    }
    until_archived(&cluster).await?;
    cluster.kill(1)?;
    cluster.wipe(1)?;
    let target = cluster.node(1).data_dir.display().to_string();
    let restore = format!("backup restore {backups} --node-id 1 --data-dir {target} --to {point} --reapply all");
    let restored = offline(&restore).await?;
    assert_eq!(restored.status, Some(0), "{restored:?}");
    cluster.restart(1).await?;
    for check in checks {
        assert_eq!(run(&endpoint, check).await?.status, Some(1), "{check}");
    }
    cluster.finish()
}

/// Runs the commands `before` and `later`, and restores to the point between them. All later removals are reapplied, except the first
/// `skipped`. A later command that begins with `!` must be refused. Returns the restored cluster.
async fn rewound(folder: &Path, before: &[&str], later: &[&str], skipped: usize) -> anyhow::Result<Cluster> {
    let (mut cluster, restore) = stopped_after(folder, before, later, skipped).await?;
    let restored = offline(&restore).await?;
    assert_eq!(restored.status, Some(0), "{restored:?}");
    cluster.restart(1).await?;
    Ok(cluster)
}

/// Like [`rewound`], but returns the stopped cluster and the command that restores it.
async fn stopped_after(
    folder: &Path,
    before: &[&str],
    later: &[&str],
    skipped: usize,
) -> anyhow::Result<(Cluster, String)> {
    let backups = folder.join("backups").display().to_string();
    let mut cluster = Cluster::start_with(1, &["--backup-to", &backups, "--archive-changes"]).await?;
    let has_backup = async || Ok(status_of(&cluster, "backup status").await? == Some(0));
    wait::until_true("the first backup", WAIT_TIMEOUT, has_backup).await?;
    assert_statuses(&cluster, before, 0).await?;
    let (point, _) = cluster.agreed_hash().await?;
    for line in later {
        let (line, status) = line.strip_prefix('!').map_or((*line, 0), |refused| (refused, 2));
        assert_statuses(&cluster, &[line], status).await?;
    }
    until_archived(&cluster).await?;
    cluster.kill(1)?;
    cluster.wipe(1)?;
    let target = cluster.node(1).data_dir.display().to_string();
    let restore = format!("backup restore {backups} --node-id 1 --data-dir {target} --to {point}");
    let mut words = vec![format!("{restore} --reapply all")];
    for line in offline(&format!("{restore} -o json")).await?.stdout.lines().take(skipped) {
        let listed: serde_json::Value = serde_json::from_str(line)?;
        words.push(format!("--except {}", listed["laterChange"]["revision"]));
    }
    Ok((cluster, words.join(" ")))
}

async fn status_of(cluster: &Cluster, line: &str) -> anyhow::Result<Option<i32>> {
    Ok(run(&cluster.node(1).client_address, line).await?.status)
}

async fn assert_statuses(cluster: &Cluster, lines: &[&str], status: i32) -> anyhow::Result<()> {
    for line in lines {
        assert_eq!(status_of(cluster, line).await?, Some(status), "{line}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reapplied_relationship_has_its_last_conditions() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let schema =
        "caveat gate(open bool) { open }\ndefinition user {}\ndefinition doc { relation viewer: user with gate }";
    let write = format!("schema write {}", crate::credentials::write(folder.path(), "schema.zed", schema)?);
    let before: [&str; 4] = [
        &write,
        r#"relationship touch doc:a#viewer@user:ann[gate:{"open":false}]"#,
        r#"relationship touch doc:a#viewer@user:bob[gate:{"open":true}]"#,
        r#"relationship touch doc:a#viewer@user:cat[gate:{"open":true}]"#,
    ];
    let later = [
        "relationship delete doc:a#viewer@user:bob doc:a#viewer@user:cat",
        r#"relationship touch doc:a#viewer@user:bob[gate:{"open":true}]"#,
        r#"relationship touch doc:a#viewer@user:bob[gate:{"open":false}]"#,
        r#"relationship touch doc:a#viewer@user:ann[gate:{"open":true}]"#,
        r#"relationship touch doc:a#viewer@user:ann[gate:{"open":false}]"#,
    ];
    let cluster = rewound(folder.path(), &before, &later, 1).await?;
    assert_statuses(&cluster, &["check user:cat viewer doc:a"], 0).await?;
    assert_statuses(&cluster, &["check user:ann viewer doc:a", "check user:bob viewer doc:a"], 1).await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn additions_that_come_under_a_lock_afterwards_are_reapplied() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let before = [
        "role create viewer --permission doc#view",
        "grant user:eve viewer doc:plan",
        "grant user:ann viewer doc:plan",
        "grant user:ann viewer doc:memo",
        "lock add group:suspects#member --reason incident",
        "lock add folder:held --reason incident",
    ];
    let later = [
        "relationship create group:a#member@user:eve",
        "relationship create group:suspects#member@group:a#member",
        "relationship create doc:memo#parent@folder:inner",
        "relationship create folder:inner#parent@folder:held",
    ];
    let cluster = rewound(folder.path(), &before, &later, 0).await?;
    assert_statuses(&cluster, &["check user:ann view doc:plan"], 0).await?;
    assert_statuses(&cluster, &["check user:eve view doc:plan", "check user:ann view doc:memo"], 1).await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reapplied_restriction_does_not_replace_one_with_its_id() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let before = [
        "role create viewer --permission doc#view",
        "role create editor --permission doc#edit",
        "role create owner --permission doc#own",
        "grant user:* viewer doc:public",
        "grant user:ann editor doc:plan",
        "lock add user:eve --id incident --reason first",
        "role create payer --permission doc#pay",
        "sod create duty --roles editor,owner --static",
    ];
    let later = [
        "lock remove incident",
        "lock add user:bob --id incident --reason second",
        "sod delete duty",
        "sod create duty --roles editor,payer --static",
    ];
    let cluster = rewound(folder.path(), &before, &later, 0).await?;
    assert_statuses(&cluster, &["check user:ann view doc:public", "grant user:cat owner doc:plan"], 0).await?;
    assert_statuses(&cluster, &["check user:eve view doc:public", "check user:bob view doc:public"], 1).await?;
    assert_statuses(&cluster, &["grant user:ann owner doc:plan", "grant user:ann payer doc:plan"], 2).await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revocation_in_an_imported_copy_of_a_tenant_is_reapplied() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let file = folder.path().join("acme.jsonl").display().to_string();
    let (export, import) = (format!("tenant export acme {file}"), format!("tenant import {file}"));
    let before: [&str; 5] = [
        "tenant create acme",
        "--tenant acme role create viewer --permission doc#view",
        "--tenant acme grant user:ann viewer doc:plan",
        "--tenant acme grant user:bob viewer doc:plan --id bob",
        &export,
    ];
    let later: [&str; 3] = ["tenant delete acme", &import, "--tenant acme revoke bob"];
    let cluster = rewound(folder.path(), &before, &later, 1).await?;
    assert_statuses(&cluster, &["--tenant acme check user:ann view doc:plan"], 0).await?;
    assert_statuses(&cluster, &["--tenant acme check user:bob view doc:plan"], 1).await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn removals_that_found_nothing_after_an_accident_are_reapplied() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let before = [
        "role create viewer --permission doc#view",
        "role create owner --permission doc#own",
        "role create sharer --permission doc#share --permission doc#copy",
        "grant user:hal sharer doc:plan",
        "role create signer --permission doc#share --permission doc#copy",
        "grant user:ida signer doc:plan",
        "grant group:eng#member viewer doc:plan",
        "relationship create group:eng#member@user:ann group:eng#member@user:bob group:eng#member@user:cat",
        "grant user:dan viewer doc:plan --id dan",
        "grant user:eve viewer doc:plan --id eve",
        "grant user:fay viewer doc:plan --id fay",
        "grant user:gus owner doc:plan --id gus",
    ];
    let later = [
        "relationship delete group:eng#member@user:ann group:eng#member@user:bob group:eng#member@user:cat",
        "revoke dan eve fay gus",
        "role update sharer --permission doc#print",
        "role edit signer --permission doc#print",
        "role edit signer --permission doc#print --permission doc#copy",
        "role update sharer --permission doc#print --permission doc#copy",
        "relationship delete group:eng#member@user:bob",
        "offboard user:cat",
        "revoke dan",
        "revoke --subject user:eve",
        "role update owner --permission doc#own --elevated-only",
    ];
    let cluster = rewound(folder.path(), &before, &later, 4).await?;
    assert_statuses(
        &cluster,
        &[
            "check user:ann view doc:plan",
            "check user:ida copy doc:plan",
            "check user:fay view doc:plan",
            "check user:hal copy doc:plan",
            "deactivation remove user:cat",
        ],
        0,
    )
    .await?;
    let denied = ["bob view", "cat view", "dan view", "eve view", "gus own", "hal share", "ida share"]
        .map(|what| format!("check user:{what} doc:plan"));
    assert_statuses(&cluster, &denied.each_ref().map(String::as_str), 1).await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn removals_that_were_refused_after_an_accident_are_reapplied() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let before = [
        "tenant create acme",
        "--tenant acme role create editor --permission doc#edit --permission doc#share",
        "--tenant acme grant user:ann editor doc:plan",
        "--tenant acme grant user:bob editor doc:plan --id bob",
    ];
    let later = [
        "tenant delete acme",
        "!--tenant acme role update editor --permission doc#edit --permission doc#own",
        "!--tenant acme revoke bob",
    ];
    let cluster = rewound(folder.path(), &before, &later, 1).await?;
    assert_statuses(&cluster, &["--tenant acme check user:ann edit doc:plan"], 0).await?;
    let denied = ["ann share", "ann own", "bob edit"].map(|what| format!("--tenant acme check user:{what} doc:plan"));
    assert_statuses(&cluster, &denied.each_ref().map(String::as_str), 1).await?;
    cluster.finish()
}
