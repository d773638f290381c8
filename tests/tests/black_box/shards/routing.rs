//! Any node answers for any tenant, and only its shard stores it.

use portcullis_client::v1;
use portcullis_tests::cluster::{CALL_TIMEOUT, WAIT_TIMEOUT};
use portcullis_tests::{requests, wait};
use serde_json::json;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;

use super::{HOST, ROOT, Sharded, views};
use crate::callers::{assert_not_on_disks, right};
use crate::console::browser::Browser;
use crate::credentials::{authority, certificate, write};
use crate::curl::{JSON, Reply, send};

const IDLE: u64 = 3;
const NODES: [u64; 3] = [ROOT, HOST, IDLE];

impl Sharded {
    pub(super) async fn http(&self, node: u64, path: &str, body: Option<&serde_json::Value>) -> anyhow::Result<Reply> {
        let authorities = self.cluster.authorities(ROOT).display().to_string();
        let bearer = format!("Authorization: Bearer {}", self.admin);
        let url = format!("https://{}/{path}", self.cluster.node(node).http_address);
        let body = body.map(ToString::to_string);
        let args = [&JSON[..], &["--cacert", &authorities, "-H", &bearer]].concat();
        send(&url, &args, body.as_deref().map(str::as_bytes)).await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_node_answers_in_every_protocol_and_sees_each_revocation() -> anyhow::Result<()> {
    let sharded = Sharded::start(1, 1, &[]).await?;
    sharded.must(IDLE, "role create viewer --permission document#view").await?;
    let streams = NODES.map(|node| sharded.cluster.client(node).check_stream());
    let authzen = json!({
        "subject": {"type": "user", "id": "bob"}, "action": {"name": "view"}, "resource": {"type": "document", "id": "plan"}
    });
    let native =
        json!({"tenant": "acme", "item": {"subject": "user:bob", "permission": "view", "resource": "document:plan"}});
    for writer in NODES {
        let id = format!("by-{writer}");
        for is_granted in [true, false] {
            if is_granted {
                sharded.acme(writer).create_grant(requests::grant(&id, "user:bob", "viewer", "document:plan")).await?;
            } else {
                sharded.acme(writer).revoke_grants(requests::revoke(&id)).await?;
            }
            for (node, stream) in NODES.into_iter().zip(&streams) {
                let case = format!("written at {writer}, checked at {node}");
                assert_eq!(sharded.may_view(&sharded.admin, node, "bob").await??, is_granted, "{case}");
                for (tenant, expected) in [("acme", is_granted), ("default", false)] {
                    let streamed = stream.check(v1::CheckRequest { tenant: tenant.to_owned(), ..views("bob") }).await?;
                    assert_eq!(streamed.decision() == v1::Decision::Allow, expected, "{tenant}, {case}");
                }
                let answer = sharded.http(node, "t/acme/access/v1/evaluation", Some(&authzen)).await?.ok();
                assert_eq!(answer["decision"], is_granted, "{case}");
                let answer = sharded.http(node, "portcullis.v1.Authorization/Check", Some(&native)).await?.ok();
                assert_eq!(answer["decision"] == "DECISION_ALLOW", is_granted, "{case}: {answer}");
            }
        }
    }
    for node in NODES {
        assert_eq!(
            sharded.must(node, "--tenant acme lookup resources user:alice view document").await?.trim(),
            "document:plan"
        );
        sharded.run(node, "--tenant absent check user:alice view document:plan").await?.assert_refused(&["`absent`"]);
        assert!(sharded.must(node, "tenant list").await?.contains("acme"));
        assert_eq!(sharded.http(node, "readyz", None).await?.status, 200, "node {node}");
        assert_eq!(sharded.http(node, "readyz/eu", None).await?.status == 200, node == HOST, "node {node}");
        let mut health = HealthClient::new(sharded.cluster.client(node).channel());
        let status = health.check(HealthCheckRequest { service: "shard/eu".to_owned() }).await?.into_inner().status();
        assert_eq!(status == ServingStatus::Serving, node == HOST, "node {node}");
    }
    let metrics = sharded.http(HOST, "metrics", None).await?.body;
    assert!(metrics.contains("portcullis_raft_is_leader{group=\"2\"} 1"), "{metrics}");
    sharded.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn streams_and_tokens_pass_through_a_node_that_stores_nothing_of_them() -> anyhow::Result<()> {
    let sharded = Sharded::start(1, 1, &[]).await?;
    let folder = tempfile::tempdir()?;
    let lines: Vec<String> =
        (0..30_000).map(|number| format!("document:zq-marker-{number}#parent@folder:f\n")).collect();
    let file = write(folder.path(), "relationships", &lines.concat())?;
    sharded.must(IDLE, &format!("--tenant acme relationship import {file}")).await?;
    assert_eq!(sharded.must(ROOT, "--tenant acme relationship export").await?.lines().count(), lines.len());

    let mut changes = sharded.acme(IDLE).watch(v1::WatchRequest::default());
    changes.message().await?;
    sharded.must(ROOT, "--tenant acme grant user:zq-marker viewer document:plan --reason zq-marker").await?;
    while !format!("{:?}", changes.message().await?).contains("user:zq-marker") {}
    assert!(sharded.may_view(&sharded.admin, ROOT, "zq-marker").await??);
    sharded.must(IDLE, "--tenant acme lock add user:zq-marker --reason zq-marker").await?;
    assert!(sharded.must(IDLE, "--tenant acme audit tail").await?.contains("CreateLock"));

    // A token of `system` is older than any linearizable read of the tenant.
    let token = sharded.cluster.client(ROOT).create_grant(right("user:eve", "reader", "acme")).await?;
    let token = token.position.unwrap_or_default().token;
    let with = |mode| v1::CheckRequest { consistency: Some(v1::Consistency { mode: Some(mode) }), ..views("alice") };
    sharded.acme(IDLE).check(with(v1::consistency::Mode::AtLeastAsFresh(token.clone()))).await?;
    let mut foreign = sharded.acme(IDLE).watch(v1::WatchRequest { since: token.clone(), ..Default::default() });
    assert_eq!(foreign.message().await.unwrap_err().reason(), "TOKEN_OF_OTHER_GROUP");
    let exact = sharded.acme(IDLE).check(with(v1::consistency::Mode::AtExact(token))).await;
    assert_eq!(exact.unwrap_err().reason(), "TOKEN_OF_OTHER_GROUP");

    assert_not_on_disks(&sharded.cluster, &[ROOT, IDLE], b"zq-marker")?;
    let control = std::panic::AssertUnwindSafe(|| assert_not_on_disks(&sharded.cluster, &[HOST], b"zq-marker"));
    assert!(std::panic::catch_unwind(control).is_err(), "the search finds the markers where they are");
    drop(changes);
    sharded.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forwarded_call_is_authorized_by_its_own_credential() -> anyhow::Result<()> {
    let signer = authority()?;
    let folder = tempfile::tempdir()?;
    let authorities = write(folder.path(), "clients.pem", &signer.pem())?;
    let callers = format!(
        "client-ca-file = '{authorities}'\n[[certificates]]\nspiffe = 'spiffe://example.org/sa/*'\nsubject = 'service:{{1}}'\n"
    );
    let callers = write(folder.path(), "callers.toml", &callers)?;
    let sharded = Sharded::start(1, 1, &["--callers-file", &callers]).await?;
    sharded.cluster.client(ROOT).create_grant(right("service:web", "reader", "acme")).await?;
    let defaulted = sharded.must(IDLE, "key create service:web --default-tenant acme").await?;
    for node in NODES {
        let at = sharded.cluster.node(node);
        let by =
            |name: &str| at.client_with_certificate(certificate(&signer, &format!("spiffe://example.org/sa/{name}"))?);
        assert_eq!(by("web")?.for_tenant("acme").check(views("alice")).await?.decision(), v1::Decision::Allow);
        let other = by("other")?.for_tenant("acme").check(views("alice")).await;
        assert_eq!(other.unwrap_err().reason(), "PERMISSION_DENIED", "node {node}");
        let anonymous = at.unauthenticated_client()?.for_tenant("acme").check(views("alice")).await;
        assert_eq!(anonymous.unwrap_err().reason(), "UNAUTHENTICATED", "node {node}");
        assert_eq!(at.client_of(defaulted.trim())?.check(views("alice")).await?.decision(), v1::Decision::Allow);
        let misdirected = sharded.acme(node).for_shard("root").check(views("alice")).await;
        assert!(misdirected.unwrap_err().to_string().contains("portcullis-shard"), "node {node}");
    }
    sharded.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_of_all_nodes_learns_which_one_hosts_its_tenant() -> anyhow::Result<()> {
    let mut sharded = Sharded::start(1, 1, &[]).await?;
    let client = sharded.cluster.client_of_all()?.for_tenant("acme");
    for _ in NODES {
        client.list_roles(v1::ListRolesRequest::default()).await?;
    }
    // A read is not hedged, so one that went to a paused node would wait for half of its timeout.
    sharded.cluster.pause(ROOT)?;
    sharded.cluster.pause(IDLE)?;
    for _ in 0..5 {
        tokio::time::timeout(CALL_TIMEOUT / 3, client.list_roles(v1::ListRolesRequest::default())).await??;
    }
    sharded.cluster.resume(ROOT)?;
    sharded.cluster.resume(IDLE)?;
    sharded.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_console_of_a_root_node_shows_the_shards_and_their_tenants() -> anyhow::Result<()> {
    let sharded = Sharded::start(1, 0, &[]).await?;
    let browser = Browser::with_key(&sharded.cluster, &sharded.admin).await?;
    let cluster = browser.get("/ui/cluster?tenant=acme").await?.body;
    assert!(cluster.contains("<td>2</td><td>eu-west</td><td>2</td><td></td><td>1</td>"), "{cluster}");
    assert!(browser.get("/ui/cluster/backup?tenant=acme").await?.body.contains("cover only the root"));
    assert!(browser.get("/ui/tenants?tenant=acme").await?.body.contains("tenant=acme"));
    let grants = browser.get("/ui/access?tenant=acme").await?.body;
    assert!(grants.contains("user:alice"), "{grants}");
    sharded.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forwarded_call_keeps_its_host_name_its_timeout_and_its_kind() -> anyhow::Result<()> {
    let mut sharded = Sharded::start(1, 0, &["--http-api-host", "us.example.com"]).await?;
    sharded.cluster.kill(HOST)?;
    sharded.cluster.set_flags(HOST, &["--tls", "--http-api-host", "eu.example.com"]);
    sharded.cluster.restart(HOST).await?;
    let authorities = sharded.cluster.authorities(ROOT).display().to_string();
    let bearer = format!("Authorization: Bearer {}", sharded.admin);
    let url = format!("https://{}/portcullis.v1.Grants/ListGrants", sharded.cluster.node(ROOT).http_address);
    let list = async |header: &str| {
        let args = [&JSON[..], &["--cacert", &authorities, "-H", &bearer, "-H", header]].concat();
        send(&url, &args, Some(br#"{"tenant": "acme"}"#)).await
    };
    sharded.until_serves(ROOT).await?;
    list("Host: us.example.com").await?.ok();
    list("Host: eu.example.com").await?.assert_refused(403, "HOST_NOT_ALLOWED");

    sharded.cluster.pause(HOST)?;
    list("Connect-Timeout-Ms: 2000").await?.assert_refused(503, "SHARD_UNREACHABLE");
    sharded.cluster.resume(HOST)?;
    sharded.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_without_its_state_forwards_streamed_checks() -> anyhow::Result<()> {
    let mut sharded = Sharded::start(1, 0, &[]).await?;
    sharded.cluster.add_node_without_root(3, "eu-west").await?;
    sharded.cluster.kill(3)?;
    let is_listed = async || {
        sharded.run(ROOT, "shard add-node eu 3 --timeout 3s").await?;
        Ok(sharded.must(ROOT, "shard list").await?.contains("eu (learner)"))
    };
    wait::until_true("the node to be listed", WAIT_TIMEOUT, is_listed).await?;
    sharded.cluster.restart_unready(3)?;
    let has_replica = async || Ok(sharded.cluster.node(3).log().contains("hosting a shard"));
    wait::until_true("the empty replica", WAIT_TIMEOUT, has_replica).await?;

    let stream = sharded.cluster.client(3).check_stream();
    let check = v1::CheckRequest { tenant: "acme".to_owned(), ..views("alice") };
    wait::until_true("a streamed check", WAIT_TIMEOUT, async || Ok(stream.check(check.clone()).await.is_ok())).await?;
    sharded.cluster.finish()
}

#[cfg(test)]
mod slow {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures::{StreamExt, stream};
    use portcullis_wire::v1::relationships_client::RelationshipsClient;

    use super::*;

    /// The number of checks during which the imports must not advance, before they count as stalled.
    const STALLED_FOR: usize = 300;

    #[tokio::test(flavor = "multi_thread")]
    async fn stalled_imports_do_not_block_the_calls_for_another_shard() -> anyhow::Result<()> {
        let mut sharded = Sharded::start(1, 1, &[]).await?;
        sharded.must(ROOT, "shard create other --nodes 2,3 --timeout 25s").await?;
        sharded.must(ROOT, "tenant create stalled --shard other").await?;
        let sent = Arc::new(AtomicUsize::new(0));
        let mut imports = tokio::task::JoinSet::new();
        sharded.cluster.kill(IDLE)?;
        for _ in 0..2 {
            let sent = Arc::clone(&sent);
            let batches = stream::repeat(()).map(move |()| {
                let batch = sent.fetch_add(1, Ordering::Relaxed);
                let relationships =
                    (0..100).map(|row| format!("document:{batch}-{row:0900}#parent@folder:f")).collect();
                v1::LoadRelationshipsRequest { tenant: "stalled".to_owned(), relationships, ..<_>::default() }
            });
            let mut request = tonic::Request::new(batches);
            request.metadata_mut().insert("authorization", format!("Bearer {}", sharded.admin).parse()?);
            let mut client = RelationshipsClient::new(sharded.cluster.node(ROOT).client_of(&sharded.admin)?.channel());
            imports.spawn(async move {
                let mut responses = client.load_relationships(request).await?.into_inner();
                while responses.message().await?.is_some() {}
                anyhow::Ok(())
            });
        }
        let (mut before, mut unchanged) = (0, 0);
        while unchanged < STALLED_FOR {
            assert!(sharded.may_view(&sharded.admin, ROOT, "alice").await??);
            let now = sent.load(Ordering::Relaxed);
            unchanged = if std::mem::replace(&mut before, now) == now { unchanged + 1 } else { 0 };
        }
        sharded.cluster.finish()
    }
}
