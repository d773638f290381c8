//! What a container needs from the binary. `tests/interop/deploy` tests the image and its memory limit.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt};

use nix::unistd::geteuid;
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::dev::Dev;
use portcullis_tests::{Cluster, binary, wait};
use serde_json::{Value, json};
use tokio::process::Command;

use crate::curl;
use crate::shell::run_in;

/// The id of the unprivileged user `nobody` on Linux.
const NOBODY: u32 = 65_534;

/// Waits until `health` exits with this status and prints this text.
async fn until_health(address: &str, status: i32, says: &str) -> anyhow::Result<()> {
    wait::until_true(&format!("`health` to say `{says}`"), WAIT_TIMEOUT, async || {
        let output = run_in(&[], &["health", address]).await?;
        Ok(output.status == Some(status) && output.stdout.contains(says))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn health_succeeds_only_while_the_node_is_ready() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(1).await?;
    let (ready, client) = (cluster.node(1).http_address.clone(), cluster.node(1).client_address.clone());
    until_health(&ready, 0, "is ready").await?;
    let everywhere = ready.replace("127.0.0.1", "0.0.0.0");
    let printed = run_in(&[("PORTCULLIS_HTTP_LISTEN", &everywhere)], &["health", "-o", "json"]).await?.done();
    assert_eq!(
        serde_json::from_str::<Value>(&printed)?,
        json!({"address": ready, "ready": true, "unreadyReason": null})
    );
    assert_eq!(run_in(&[], &["health", &client]).await?.status, Some(1));

    // This node belongs to no cluster.
    cluster.launch_flagged(2, None, &[])?;
    let reason =
        wait::until("node 2 to respond", WAIT_TIMEOUT, async || Ok(cluster.node(2).http("/readyz").await.ok()));
    let (_, reason) = reason.await?;
    until_health(&cluster.node(2).http_address, 1, reason.trim()).await?;

    cluster.pause(1)?;
    let paused = run_in(&[], &["health", &ready, "--timeout", "200ms"]).await?;
    assert!(paused.status == Some(1) && paused.stdout.contains("no response within 200ms"), "{paused:?}");
    cluster.kill(1)?;
    until_health(&ready, 1, "refused").await?;
    run_in(&[], &["health", "http://127.0.0.1:1"]).await?.assert_refused(&["not an address"]);
    run_in(&[], &["health", "--endpoint", &client]).await?.assert_refused(&["--endpoint does not apply"]);
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn health_needs_no_credential_with_tls() -> anyhow::Result<()> {
    let cluster = Cluster::start_authenticated(1, &[]).await?;
    let node = cluster.node(1);
    until_health(&node.http_address, 0, "is ready").await?;
    // While the node started, callers may have given up in the middle of a handshake.
    let failures = || node.log().matches("a handshake failed").count();
    let before = failures();
    run_in(&[], &["health", &node.http_address, "--timeout", "15s"]).await?.done();
    assert_eq!(failures(), before);
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn dev_serves_beyond_loopback_only_when_asked_to() -> anyhow::Result<()> {
    run_in(&[], &["dev", "--bind", "0.0.0.0"]).await?.assert_refused(&["0.0.0.0", "`--secure`", "`--insecure`"]);
    run_in(&[], &["dev", "--bind", "0.0.0.0", "--insecure", "--secure"]).await?.assert_refused(&["cannot be used"]);

    let dev = Dev::start(&["--nodes", "2", "--bind", "0.0.0.0", "--insecure"]).await?;
    // A listener on 127.0.0.1 does not serve this address.
    let [client, http] = [&dev.nodes[1].client, &dev.nodes[1].http].map(|own| own.replace("127.0.0.1", "127.0.0.3"));
    run_in(&[], &["--endpoint", &client, "role", "create", "viewer", "--permission", "document#view"]).await?.done();
    let check = json!({"item": {"subject": "user:alice", "permission": "view", "resource": "document:plan"}});
    curl::post(&format!("http://{http}/portcullis.v1.Authorization/Check"), &check).await?.ok();
    let console = format!("http://{http}/ui/");
    // A published port may differ from the listener's.
    assert!(curl::send(&console, &["-H", "Host: localhost:1"], None).await?.status < 400);
    assert!(curl::send(&console, &["-H", "Host: other.test"], None).await?.status >= 400);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_secure_dev_cluster_authenticates_callers_beyond_loopback() -> anyhow::Result<()> {
    let dev = Dev::start(&["--nodes", "2", "--bind", "0.0.0.0", "--secure"]).await?;
    let http = dev.nodes[1].http.replace("127.0.0.1", "127.0.0.3");
    until_health(&http, 0, "is ready").await?;
    assert_eq!(curl::send(&format!("https://{http}/metrics"), &["--insecure"], None).await?.status, 401);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn dev_warns_of_each_setting_that_it_overrides() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let file = folder.path().join("node.toml").display().to_string();
    fs::write(&file, "node-id = 7\nwatchers-max = 5\n")?;
    let environment =
        [("PORTCULLIS_LISTEN", "127.0.0.1:1"), ("PORTCULLIS_LOG_LEVEL", "warn"), ("PORTCULLIS_CONFIG", &file)];
    let dev = Dev::start_in(&environment, &["--nodes", "1"]).await?;
    let expected = format!(
        "warning: `dev` overrides the setting `listen` from PORTCULLIS_LISTEN: use --bind and --base-port\n\
         warning: `dev` overrides the setting `node-id` from `{file}`\n"
    );
    assert_eq!(fs::read_to_string(dev.folder().join("dev.log"))?, expected);
    let missing = format!("{file}/tmp");
    run_in(&[("TMPDIR", &missing)], &["dev"]).await?.assert_refused(&["temporary folder", "--data-dir"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_folder_without_write_access_is_refused_with_the_user_the_owner_and_the_remedy() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let (program, volume) = (binary::copy_to(folder.path())?, folder.path().join("volume"));
    fs::set_permissions(folder.path(), Permissions::from_mode(0o755))?;
    fs::create_dir(&volume)?;
    fs::set_permissions(&volume, Permissions::from_mode(0o555))?;
    let (user, owner) = (if geteuid().is_root() { NOBODY } else { geteuid().as_raw() }, fs::metadata(&volume)?.uid());
    for arguments in [["serve", "--node-id", "1"], ["dev", "--base-port", "0"]] {
        let mut command = Command::new(&program);
        command.args(arguments).arg("--data-dir").arg(volume.join("data"));
        command.env_clear().env("LD_LIBRARY_PATH", folder.path()).current_dir("/").uid(user).kill_on_drop(true);
        let output = tokio::time::timeout(WAIT_TIMEOUT, command.output()).await??;
        let error = String::from_utf8(output.stderr)?;
        assert_eq!(output.status.code(), Some(2), "{error}");
        for part in [format!("user {user} "), format!("belongs to user {owner} "), format!("chown {user}")] {
            assert!(error.contains(&part), "`{part}` is missing from: {error}");
        }
    }
    Ok(())
}
