//! A node that joins the root of a cluster that already has shards.

use std::process::Command;

use anyhow::{bail, ensure};
use portcullis_client::v1;
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::{Cluster, requests, wait};
use portcullis_wire::authzed::v1::check_permission_response::Permissionship;
use portcullis_wire::authzed::v1::consistency::Requirement;
use portcullis_wire::authzed::v1::permissions_service_client::PermissionsServiceClient;
use portcullis_wire::authzed::v1::{CheckPermissionRequest, Consistency};
use serde_json::Value;

use crate::authzed::question;
use crate::credentials::write;
use crate::shell::run_in;

/// Returns a change to a node's command that slows it down at a failpoint, if the binary has failpoints.
async fn delay(point: &'static str) -> anyhow::Result<impl FnOnce(&mut Command)> {
    let has_hooks = run_in(&[], &["version"]).await?.done().contains("planted faults");
    Ok(move |command: &mut Command| {
        if has_hooks {
            command.env("PORTCULLIS_FAILPOINTS", format!("{point}=sleep:200ms"));
        }
    })
}

/// Returns the answer to a fully consistent check of Bob's access in `acme`, through SpiceDB's API.
async fn check_bob(cluster: &Cluster, node: u64) -> anyhow::Result<Result<Permissionship, tonic::Status>> {
    let consistency = Some(Consistency { requirement: Some(Requirement::FullyConsistent(true)) });
    let mut request =
        tonic::Request::new(CheckPermissionRequest { consistency, ..question("user:bob", "reader", "doc:a") });
    request.metadata_mut().insert("portcullis-tenant", "acme".parse()?);
    let answer = PermissionsServiceClient::new(cluster.client(node).channel()).check_permission(request).await;
    Ok(answer.map(|answer| answer.into_inner().permissionship()))
}

/// The log has the first shard long before the entry that adds the new node. In between, the node's state does not list the node.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_replays_the_log_stays_in_the_root() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(1).await?;
    let endpoint = cluster.node(1).client_address.clone();
    let environment = [("PORTCULLIS_ENDPOINT", endpoint.as_str())];
    run_in(&environment, &["shard", "create", "eu", "--nodes", "1"]).await?.done();
    // A node publishes its state before it applies a long command.
    let schema = tempfile::NamedTempFile::new()?;
    std::fs::write(
        &schema,
        (0..200).map(|number| format!("definition type{number} {{}}")).collect::<Vec<_>>().join("\n"),
    )?;
    run_in(&environment, &["schema", "write", &schema.path().display().to_string()]).await?.done();
    for number in 0..10 {
        run_in(&environment, &["tenant", "create", &format!("t{number}")]).await?.done();
    }
    // A node that has left the root asks the leader for the directory, and a quick answer would hide that it left.
    cluster.terminate(1).await?;
    cluster.restart_adjusted(1, delay("transport.application.received").await?)?;
    cluster.until_ready(1).await?;
    cluster.launch_adjusted(2, Some(1), &[], delay("state.entry.before-apply").await?)?;

    let node = cluster.node(2);
    wait::until_true("node 2 to catch up", WAIT_TIMEOUT, async || {
        let Ok((_, body)) = node.http("/status").await else { return Ok(false) };
        let status: Value = serde_json::from_str(&body)?;
        ensure!(status["shards"][0]["name"] == "root", "node 2 has left the root: {status}");
        Ok(status["ready"] == true && status["role"] == "learner" && node.data_dir.join("directory").exists())
    })
    .await?;
    cluster.finish()
}

/// The root's backup still has `acme`, which later moved to `eu` and revoked Bob there. Until `eu` is restored, nobody may answer.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_joins_a_restored_root_waits_for_the_lost_shards() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let dir = folder.path().display().to_string();
    let recipient = run_in(&[], &["backup", "keygen", &format!("{dir}/key")]).await?.stdout;
    let mut cluster = Cluster::start_with(1, &["--backup-recipient", recipient.trim()]).await?;
    let endpoint = cluster.node(1).client_address.clone();
    let run = async |line: &str| {
        let line = line.replace("DIR", &dir);
        let output = run_in(&[("PORTCULLIS_ENDPOINT", &endpoint)], &line.split(' ').collect::<Vec<_>>()).await?;
        ensure!(output.status == Some(0), "`{line}`: {output:?}");
        Ok(())
    };
    write(folder.path(), "a.zed", "definition user {}\ndefinition doc {\n relation reader: user\n}")?;
    run("tenant create acme").await?;
    run("shard create eu --nodes 1").await?;
    run("--tenant acme schema write DIR/a.zed").await?;
    run("--tenant acme relationship create doc:a#reader@user:bob").await?;
    assert_eq!(check_bob(&cluster, 1).await??, Permissionship::HasPermission);
    run("backup create DIR/root.pcb").await?;
    run("tenant move acme --to eu").await?;
    run("--tenant acme relationship delete doc:a#reader@user:bob").await?;
    cluster.kill(1)?;

    let target = format!("--data-dir {} --node-id 2", cluster.data_dir(2).display());
    run(&format!(
        "backup restore DIR/root.pcb --identity-file DIR/key {target} --lost-shards eu --confirm-others-stopped"
    ))
    .await?;
    // Node 3 asks to join before node 2 has applied the entry with its own address.
    cluster.launch_adjusted(2, None, &[], delay("state.entry.before-apply").await?)?;
    cluster.launch_adjusted(3, Some(2), &[], delay("state.entry.before-apply").await?)?;
    let refusal = "has yet to hear from these shards: eu";
    let checks =
        wait::until_true("node 3 to refuse checks", WAIT_TIMEOUT, async || match check_bob(&cluster, 3).await? {
            Ok(answer) => bail!("node 3 answered {answer:?}"),
            Err(status) => Ok(status.message().contains(refusal)),
        });
    let writes = wait::until_true("node 3 to refuse writes", WAIT_TIMEOUT, async || {
        let request = v1::CreateRoleRequest { tenant: "acme".to_owned(), ..requests::role("viewer", ["doc#reader"]) };
        match v1::roles_client::RolesClient::new(cluster.client(3).channel()).create_role(request).await {
            Ok(_) => bail!("node 3 acknowledged a write that the restore of `eu` would undo"),
            Err(status) => Ok(status.message().contains(refusal)),
        }
    });
    futures::try_join!(checks, writes)?;
    cluster.finish_unchecked();
    Ok(())
}
