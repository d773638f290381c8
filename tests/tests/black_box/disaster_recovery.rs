//! `backup restore` and `cluster force-new` create a new cluster that keeps the data and keys of the previous one.

use std::fs;
use std::path::Path;

use anyhow::{Context, ensure};
use portcullis_client::{Client, v1};
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::{Cluster, ports, requests, schedule, wait};
use portcullis_wire::authzed::v1 as authzed;
use serde_json::Value;

use crate::checks::{assert_allowed, assert_denied, make_viewer, may_view, views};
use crate::doc_walkthroughs::{Page, Shell, lines};
use crate::endpoint::Endpoint;
use crate::shell::{CommandOutput, run_by, run_in};

pub(crate) const GUIDE: &str = "docs/operate/recovery.md";
/// The heading at which the guide's second walkthrough starts, in a new folder. `point_in_time` runs that one.
pub(crate) const EARLIER_POINT: &str = "\n## Rehearsing a restore to an earlier point\n";

#[tokio::test(flavor = "multi_thread")]
async fn the_documented_procedures_work() -> anyhow::Result<()> {
    let _machine = schedule::shared().await;
    // A reserved port number makes the loopback network unique.
    let [high, low] = ports::free()?.to_be_bytes();
    let network = format!("127.{high}.{low}.");
    let mut shell = Shell::start(&format!("{network}1:8620"))?;
    shell.expect("trap 'kill -9 $(jobs -p) 2> /dev/null' EXIT", "").await?;
    let guide = Page::read(GUIDE)?.text;
    let (procedures, _) = guide.split_once(EARLIER_POINT).context("the guide lacks the heading")?;
    let lines = lines(procedures);
    ensure!(lines.len() >= 30, "the document has fewer commands than expected");
    for line in lines {
        let command = line.command.replace("127.0.0.", &network);
        let ran = tokio::time::timeout(WAIT_TIMEOUT, shell.expect(&command, &line.prints)).await;
        ran.with_context(|| format!("`{command}` did not end"))??;
    }
    Ok(())
}

fn text(path: &Path) -> String {
    path.display().to_string()
}

fn names(folder: &Path) -> anyhow::Result<Vec<String>> {
    fs::read_dir(folder)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
}

fn at_least(token: &str) -> v1::CheckRequest {
    let mode = Some(v1::consistency::Mode::AtLeastAsFresh(token.to_owned()));
    v1::CheckRequest { consistency: Some(v1::Consistency { mode }), ..views("alice", "plan") }
}

async fn grant(client: &Client, user: &str) -> anyhow::Result<String> {
    let request = v1::CreateGrantRequest { id: user.to_owned(), ..may_view(user, "plan") };
    Ok(client.create_grant(request).await?.position.context("no position")?.token)
}

/// Restores for node 1, after verifying that bad input leaves the target unchanged.
async fn restore_after_mistakes(backup: &Path, identity: &Path, target: &Path) -> anyhow::Result<Value> {
    let restore = async |backup: &Path, more: &[&str]| -> anyhow::Result<CommandOutput> {
        let (backup, target) = (text(backup), text(target));
        run_in(&[], &[&["backup", "restore", &backup, "--data-dir", &target, "--node-id", "1"], more].concat()).await
    };
    let identity = text(identity);
    let (key, cut) = (["--identity-file", &identity, "-o", "json"], backup.with_extension("cut"));
    restore(backup, &key).await?.assert_refused(&["is not empty"]);
    fs::remove_dir_all(target)?;
    restore(backup, &[]).await?.assert_refused(&["--identity-file"]);
    let bytes = fs::read(backup)?;
    fs::write(&cut, &bytes[..bytes.len() - 20])?;
    restore(&cut, &key).await?.assert_refused(&["cannot restore"]);
    assert!(!target.exists());

    // A volume on which an earlier restore was killed.
    fs::create_dir_all(target.join("lost+found"))?;
    fs::create_dir(target.join("rebuild.tmp"))?;
    fs::set_permissions(target, std::os::unix::fs::PermissionsExt::from_mode(0o700))?;
    let any = "127.0.0.1:0";
    let serve = ["serve", "--node-id", "1", "--listen", any, "--peer-listen", any, "--http-listen", any, "--data-dir"];
    run_in(&[], &[&serve[..], &[&text(target)]].concat()).await?.assert_refused(&["was interrupted"]);
    let restored = restore(backup, &key).await?.done();
    assert!(!names(target)?.iter().any(|name| name.starts_with("rebuild")));
    Ok(serde_json::from_str(&restored)?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_secured_cluster_is_restored_with_its_keys_and_without_its_tokens() -> anyhow::Result<()> {
    let mut cluster = Cluster::start_authenticated(1, &["--webhook-allow", "127.0.0.0/8"]).await?;
    let (client, mut endpoint, files) = (cluster.client(1).clone(), Endpoint::open().await?, tempfile::tempdir()?);
    let root = v1::CreateApiKeyRequest {
        subject: "user:root".to_owned(),
        role: "admin".to_owned(),
        ..v1::CreateApiKeyRequest::default()
    };
    let root = client.create_api_key(root).await?.key;
    make_viewer(&client).await?;
    let hook = v1::CreateWebhookRequest { id: "hook".to_owned(), url: endpoint.url(), ..<_>::default() };
    let secret = client.create_webhook(hook).await?.secret;
    endpoint.close().await;
    let kept = grant(&client, "alice").await?;
    run_by(&cluster, &root, &["audit", "rotate-key"]).await?.done();
    let audit_keys = run_by(&cluster, &root, &["audit", "keys", "--all"]).await?.done();
    let unused = client.create_join_token(v1::CreateJoinTokenRequest::default()).await?.token;
    let (backup, identity) = (files.path().join("backup"), files.path().join("identity"));
    let recipient = run_in(&[], &["backup", "keygen", &text(&identity)]).await?.done();
    run_by(&cluster, &root, &["backup", "create", &text(&backup), "--recipient", recipient.trim()]).await?.done();
    let lost = grant(&client, "bob").await?;
    let previous = client.status(v1::StatusRequest {}).await?.cluster_id;
    cluster.kill(1)?;

    let restored = restore_after_mistakes(&backup, &identity, &cluster.node(1).data_dir).await?;
    endpoint.reopen().await?;
    cluster.restart(1).await?;
    let client = cluster.node(1).client_of(&root)?;
    let id = client.status(v1::StatusRequest {}).await?.cluster_id;
    assert!(id != previous && restored["clusterId"] == id && restored["previousClusterId"] == previous, "{restored}");
    assert_eq!(run_by(&cluster, &root, &["audit", "keys", "--all"]).await?.done(), audit_keys);
    run_by(&cluster, &root, &["audit", "export", "--records", "--out", &text(&files.path().join("log"))]).await?.done();
    let event = wait::until("the event from before the backup", WAIT_TIMEOUT, async || Ok(endpoint.taken().pop()));
    let event = event.await?;
    assert!(event.is_signed(&secret) && event.header("webhook-id").starts_with(&previous), "{event:?}");

    cluster.launch_with_token(2, 1, &unused)?;
    assert!(!cluster.until_ended(2).await?.success());
    assert!(cluster.node(2).log().contains("is not valid for this cluster"), "{}", cluster.node(2).log());
    let token = client.create_join_token(v1::CreateJoinTokenRequest::default()).await?.token;
    cluster.launch_with_token(3, 1, &token)?;
    cluster.until_ready(3).await?;
    let fresh = grant(&client, "carol").await?;
    for node in [1, 3] {
        let client = cluster.node(node).client_of(&root)?;
        for token in [&kept, &fresh] {
            assert_eq!(client.check(at_least(token)).await?.decision(), v1::Decision::Allow);
        }
        assert_eq!(client.check(views("bob", "plan")).await?.decision(), v1::Decision::Deny);
        assert_eq!(client.check(at_least(&lost)).await.unwrap_err().reason(), "REVISION_LOST");
    }
    run_by(&cluster, &root, &["watch", "--since", &lost]).await?.assert_refused(&["before this cluster was restored"]);

    let drill =
        ["--data-dir", &text(&files.path().join("drill")), "--node-id", "9", "--without-webhooks", "-o", "json"];
    let source = ["backup", "restore", &text(&backup), "--identity-file", &text(&identity)];
    let drill: Value = serde_json::from_str(&run_in(&[], &[&source[..], &drill].concat()).await?.done())?;
    assert!(restored["webhooks"] == 1 && drill["webhooks"] == 0 && drill["clusterId"] != id, "{drill}");
    cluster.finish_unchecked();
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn force_new_keeps_an_unapplied_revocation_and_shuts_out_the_old_nodes() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let client = cluster.client(1).clone();
    ensure!(cluster.leader().await? == 1, "the first node leads");
    make_viewer(&client).await?;
    grant(&client, "alice").await?;
    grant(&client, "bob").await?;
    let data_dir = text(&cluster.node(1).data_dir);
    let force =
        async |more: &[&str]| run_in(&[], &[&["cluster", "force-new", "--data-dir", &data_dir], more].concat()).await;
    force(&["--confirm-others-stopped"]).await?.assert_refused(&["in use"]);

    // The leader appends the revocation, and cannot commit it.
    cluster.pause(2)?;
    cluster.pause(3)?;
    let impatient = cluster.node(1).client_within(std::time::Duration::from_millis(500))?;
    assert!(impatient.revoke_grants(requests::revoke("bob")).await.is_err());
    (1..=3).try_for_each(|id| cluster.kill(id))?;
    let position: Value = serde_json::from_str(&force(&["--dry-run", "-o", "json"]).await?.done())?;
    assert!(position["revision"].as_u64() > position["committedRevision"].as_u64(), "{position}");
    force(&[]).await?.assert_refused(&["may be lost", "--confirm-others-stopped"]);
    assert_eq!(serde_json::from_str::<Value>(&force(&["--dry-run", "-o", "json"]).await?.done())?, position);
    assert_eq!(force(&["--confirm-others-stopped"]).await?.status, Some(0));

    cluster.restart(1).await?;
    assert_allowed(&cluster, &views("alice", "plan")).await;
    assert_denied(&cluster, &views("bob", "plan")).await;
    let uncertain = format!("0100000001{:016x}", position["revision"].as_u64().context("no revision")?);
    let requirement = authzed::consistency::Requirement::AtLeastAsFresh(authzed::ZedToken { token: uncertain });
    let question = authzed::CheckPermissionRequest {
        consistency: Some(authzed::Consistency { requirement: Some(requirement) }),
        ..crate::authzed::question("user:alice", "view", "document:plan")
    };
    let refused = crate::authzed::services(&cluster, 1).await?.check(question).await.unwrap_err();
    assert_eq!(crate::authzed::told(&refused), (tonic::Code::OutOfRange, "REVISION_LOST".to_owned()));

    cluster.restart_unready(2)?;
    assert!(!cluster.until_ended(2).await?.success());
    assert!(cluster.node(2).log().contains("belongs to cluster"), "{}", cluster.node(2).log());
    cluster.wipe(3)?;
    cluster.restart(3).await?;
    cluster.promote(3).await?;
    assert_denied(&cluster, &views("bob", "plan")).await;
    cluster.agreed_hash().await?;
    cluster.finish_unchecked();
    Ok(())
}
