//! A node that does not know yet whether its cluster has shards.

use std::process::Command;

use anyhow::{bail, ensure};
use futures::stream;
use portcullis_client::{Client, Options, TrustBundle, v1};
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::{Cluster, requests, wait};
use portcullis_wire::authzed::v1::check_permission_response::Permissionship;
use portcullis_wire::authzed::v1::consistency::Requirement;
use portcullis_wire::authzed::v1::permissions_service_client::PermissionsServiceClient;
use portcullis_wire::authzed::v1::{CheckPermissionRequest, Consistency};
use portcullis_wire::v1::credentials_client::CredentialsClient;
use serde_json::Value;
use tonic::transport::Channel;
use tonic_types::StatusExt;

use crate::authzed::question;
use crate::checks::views;
use crate::credentials::write;
use crate::fleet::Fleet;
use crate::recovery::must;
use crate::shell::run_in;

/// Returns a change to a node's command that slows it down at a failpoint, if the binary has failpoints.
pub(super) async fn delay(point: &'static str) -> anyhow::Result<impl FnOnce(&mut Command)> {
    let has_hooks = run_in(&[], &["version"]).await?.done().contains("test build");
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

/// A secured node that is about to join a restored root, while `eu` is down.
struct Joining {
    _fleet: Fleet,
    channel: Channel,
    /// The administrator's key.
    admin: String,
    /// A key that was revoked after the backup.
    revoked: String,
    /// A key that was created after the backup.
    newer: String,
}

impl Joining {
    /// A restore voids join tokens, so this cluster forms itself. `shards` is the restore's flag for `eu`.
    async fn start(shards: &str) -> anyhow::Result<Self> {
        const FORMED: &str = "--tls --bootstrap-expect 1 --bootstrap-peers NET.1 --authority-file DIR/secrets/authority.pem \
             --bootstrap-secret-file DIR/secrets/secret --bootstrap-admin-key-file DIR/secrets/admin.key";
        let mut fleet = Fleet::new().await?;
        must(&fleet, 1, "cluster bootstrap-files DIR/secrets").await?;
        fleet.start('a', 1, FORMED)?;
        fleet.until_voters(&[1]).await?;
        must(&fleet, 1, "tenant create acme").await?;
        std::fs::write(fleet.expand("DIR/token"), must(&fleet, 1, "cluster join-token create").await?)?;
        fleet.start('b', 2, "--tls --node-id 20 --join NET.1:8620 --join-token-file DIR/token --without-root")?;
        fleet.until_done(2, "tenant list").await?;
        must(&fleet, 1, "shard create eu --nodes 20 --timeout 25s").await?;
        let revoked = must(&fleet, 1, "key create user:root").await?;
        let recipient = must(&fleet, 1, "backup keygen DIR/identity").await?;
        must(&fleet, 1, &format!("backup create DIR/root.pcb --recipient {recipient}")).await?;
        must(&fleet, 1, &format!("key revoke {}", revoked.split('_').nth(1).unwrap_or_default())).await?;
        let newer = must(&fleet, 1, "key create user:root").await?;
        fleet.kill('b')?;
        fleet.wipe('a')?;
        let target = format!("--data-dir DIR/a --node-id 10 {shards} eu --confirm-others-stopped");
        must(&fleet, 1, &format!("backup restore DIR/root.pcb --identity-file DIR/identity {target}")).await?;

        fleet.start_adjusted('a', 1, FORMED, delay("state.entry.before-apply").await?)?;
        fleet.start_adjusted('c', 3, FORMED, delay("state.entry.before-apply").await?)?;
        let trust = fleet.read("DIR/secrets/ca.crt").map(TrustBundle::Authorities);
        let channel = Client::new(Options { trust, ..Options::new([fleet.expand("NET.3:8620")]) })?.channel();
        let admin = fleet.read("DIR/secrets/admin.key").unwrap_or_default();
        Ok(Self { _fleet: fleet, channel, admin, revoked, newer })
    }
}

pub(super) fn with_key<T>(message: T, key: &str) -> anyhow::Result<tonic::Request<T>> {
    let mut request = tonic::Request::new(message);
    request.metadata_mut().insert("authorization", format!("Bearer {}", key.trim()).parse()?);
    request.set_timeout(WAIT_TIMEOUT);
    Ok(request)
}

/// Repeats a call until the node says that it waits for `eu`. Fails if the node answers from the backup before that.
async fn until_refused<T>(
    what: &str,
    call: impl AsyncFn() -> anyhow::Result<Result<T, tonic::Status>>,
) -> anyhow::Result<()> {
    wait::until_true(&format!("the new node to refuse {what}"), WAIT_TIMEOUT, async || match call().await? {
        Ok(_) => bail!("the new node accepts {what}"),
        Err(status) if status.code() == tonic::Code::Unauthenticated => {
            bail!("the new node has judged {what}: {status}")
        }
        Err(status) => Ok(status.message().contains("has yet to hear from these shards: eu")),
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_joins_a_restored_root_judges_no_key_before_the_running_shards_report() -> anyhow::Result<()> {
    let node = Joining::start("--running-shards").await?;
    let create_key = async |key| {
        let request = with_key(v1::CreateApiKeyRequest { subject: "user:root".to_owned(), ..<_>::default() }, key)?;
        Ok(CredentialsClient::new(node.channel.clone()).create_api_key(request).await)
    };
    futures::try_join!(
        until_refused("a revoked key", async || create_key(&node.revoked).await),
        until_refused("a newer key", async || create_key(&node.newer).await),
        until_refused("a revoked key in a call for the root", async || {
            let mut request = with_key(v1::StatusRequest {}, &node.revoked)?;
            request.metadata_mut().insert("portcullis-shard", "root".parse()?);
            Ok(v1::cluster_client::ClusterClient::new(node.channel.clone()).status(request).await)
        }),
    )
    .map(drop)
}

/// The tenant may have moved to the lost shard, and locked the caller there.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_joins_a_restored_root_lists_no_rights_before_the_lost_shards_are_back() -> anyhow::Result<()> {
    let node = Joining::start("--lost-shards").await?;
    until_refused("a question about rights", async || {
        let request = with_key(v1::WhoAmIRequest { tenant: "acme".to_owned() }, &node.admin)?;
        Ok(CredentialsClient::new(node.channel.clone()).who_am_i(request).await)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_a_state_answers_like_one_without_a_leader() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(1).await?;
    cluster.kill(1)?;
    cluster.launch_flagged(2, Some(1), &[])?;
    let channel = cluster.client(2).channel();
    let mut checks = v1::authorization_client::AuthorizationClient::new(channel.clone());
    wait::until_true("node 2 to refuse checks", WAIT_TIMEOUT, async || {
        let answer = checks.clone().check(views("ann", "plan")).await;
        Ok(answer.is_err_and(|status| status.message().contains("belongs to no cluster")))
    })
    .await?;
    cluster.client(2).who_am_i(v1::WhoAmIRequest::default()).await?;
    let streamed = v1::StreamCheckRequest { id: 1, item: views("ann", "plan").item, ..<_>::default() };
    let reason = match checks.stream_check(stream::iter([streamed])).await?.into_inner().message().await {
        Ok(answer) => answer.unwrap_or_default().error_reason,
        // A node that has been unready for a while ends the stream instead.
        Err(status) => status.get_details_error_info().map_or_default(|info| info.reason),
    };
    assert_eq!(reason, "NOT_FRESH");

    // This client does not retry, so the node must keep the write until it has joined.
    let mut request = tonic::Request::new(requests::role("viewer", ["doc#reader"]));
    request.set_timeout(WAIT_TIMEOUT);
    let mut roles = v1::roles_client::RolesClient::new(channel);
    let (written, restarted) = tokio::join!(roles.create_role(request), cluster.restart(1));
    restarted?;
    written?;
    cluster.until_ready(2).await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_a_state_asks_for_a_credential_first() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(1).await?;
    cluster.launch_flagged(2, None, &["--tls"])?;
    wait::until_true("node 2 to create a certificate authority", WAIT_TIMEOUT, async || {
        let pem = std::fs::read_to_string(cluster.authorities(2));
        Ok(pem.is_ok_and(|pem| pem.ends_with("-----END CERTIFICATE-----\n")))
    })
    .await?;
    let authorities = cluster.authorities(2).display().to_string();
    let environment =
        [("PORTCULLIS_ENDPOINT", cluster.node(2).client_address.as_str()), ("PORTCULLIS_CA_FILE", &authorities)];
    let folder = tempfile::tempdir()?;
    write(folder.path(), "a.txt", "doc:a#reader@user:bob")?;
    let import = format!("relationship import {}/a.txt", folder.path().display());
    for line in ["check user:bob reader doc:a", "role create viewer --permission doc#reader", &import] {
        run_in(&environment, &line.split(' ').collect::<Vec<_>>()).await?.assert_refused(&["no credential"]);
    }
    cluster.finish_unchecked();
    Ok(())
}
