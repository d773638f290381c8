//! Creating, changing and deleting shards and their tenants.

use portcullis_client::v1;
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::wait;

use super::{HOST, ROOT, Sharded};
use crate::endpoint::Endpoint;

impl Sharded {
    async fn until_folder_is_gone(&self, node: u64) -> anyhow::Result<()> {
        let folder = self.cluster.node(node).data_dir.join("shards/2");
        wait::until_true("the shard's folder to be deleted", WAIT_TIMEOUT, async || Ok(!folder.exists())).await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn wrong_input_is_refused_with_its_remedy() -> anyhow::Result<()> {
    let sharded = Sharded::start(1, 1, &[]).await?;
    sharded.must(ROOT, "shard create unrestricted --nodes 3").await?;
    assert!(sharded.must(ROOT, "shard status eu").await?.contains("tenants: acme\n"));
    let before = sharded.must(ROOT, "shard list -o json").await?;
    let unused = std::net::TcpListener::bind("127.0.0.1:0")?.local_addr()?;
    for (line, says) in [
        ("shard create eu --nodes 3", "already exists"),
        ("shard create Europe --nodes 2", "`Europe` is not a valid shard name"),
        ("shard create root --nodes 2", "`root` is not a valid shard name"),
        ("shard create other --nodes 9", "node 9 does not belong"),
        ("shard create other --nodes 2,2", "twice"),
        ("shard create other --regions mars", "no node is in `mars`"),
        ("shard create other --regions eu-west", "3 are needed"),
        ("shard add-node eu 3", "not in the shard's regions"),
        ("shard add-node absent 3", "`absent` does not exist"),
        ("shard remove-node eu 2", "at least one voter"),
        ("shard remove-node eu 3", "does not host"),
        ("shard delete eu", "`acme`"),
        ("shard delete root", "`cluster` commands"),
        ("shard status absent", "`absent` does not exist"),
        ("shard block root user:eve", "no blocks"),
        ("shard block eu user:root", "lock out every"),
        ("cluster remove-node 2", "shard remove-node eu 2"),
        (&format!("cluster add-node 2 --peer {unused} --client {unused}"), "outside the root"),
        ("cluster promote 2", "outside the root"),
        ("cluster update-node 2 --region us-east", "shard remove-node eu 2"),
        (&format!("cluster update-node 2 --peer {unused}"), "is running"),
        ("cluster transfer-leader --shard absent", "`absent` does not exist"),
        ("tenant create acme", "exists"),
        ("tenant create default --shard eu", "exists"),
        ("tenant create other --shard absent", "`absent` does not exist"),
        ("tenant create other --region us-east", "no shard is restricted to `us-east`"),
    ] {
        let refused = sharded.run(3, line).await?;
        assert!(refused.status == Some(2) && refused.stderr.contains(says), "{line}: {refused:?}");
    }
    assert_eq!(sharded.must(ROOT, "shard list -o json").await?, before);
    sharded.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shard_moves_to_another_node_and_leaves_nothing_behind() -> anyhow::Result<()> {
    let mut sharded = Sharded::start(1, 0, &[]).await?;
    sharded.cluster.add_node_without_root(3, "eu-west").await?;
    sharded.must(ROOT, "shard add-node eu 3 --learner").await?;
    sharded.must(HOST, "shard add-node eu 3").await?;
    sharded.must(ROOT, "cluster lease-config set --shard eu --length 3s").await?;
    let length = async |client: portcullis_client::Client| {
        client.get_lease_config(v1::GetLeaseConfigRequest::default()).await.map(|found| found.config)
    };
    let client = sharded.cluster.client(3).clone();
    assert_ne!(length(client.for_shard("eu")).await?, length(client).await?);

    sharded.must(ROOT, "shard remove-node eu 2 --timeout 25s").await?;
    sharded.until_folder_is_gone(HOST).await?;
    for node in [ROOT, HOST, 3] {
        assert!(sharded.may_view(&sharded.admin, node, "alice").await??, "node {node}");
    }
    sharded.holder("service:web", "reader").await?;
    sharded.run(ROOT, "shard add-node eu 2").await?.assert_refused(&["was removed"]);

    sharded.must(3, "cluster remove-node 2").await?;
    assert!(!sharded.cluster.until_ended(HOST).await?.success());
    assert!(sharded.cluster.node(HOST).log().contains("retired"));
    sharded.cluster.finish_unchecked();
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_tenant_leaves_no_rights_and_its_name_is_free_in_any_shard() -> anyhow::Result<()> {
    let sharded = Sharded::start(1, 0, &[]).await?;
    let key = sharded.holder("service:web", "reader").await?;
    let folder = tempfile::tempdir()?;
    let file = folder.path().join("export").display().to_string();
    sharded.must(ROOT, "tenant quota acme --grants 1").await?;
    sharded.run(ROOT, "--tenant acme grant user:bob viewer document:plan").await?.assert_refused(&["quota"]);
    sharded.must(ROOT, &format!("tenant export acme {file}")).await?;
    for place in ["", "--region eu-west"] {
        sharded.must(ROOT, "tenant delete acme").await?;
        assert!(!sharded.must(HOST, "tenant list").await?.contains("acme"));
        sharded.run(HOST, &format!("tenant import {file}")).await?.assert_refused(&["tenant create acme --shard"]);
        sharded.must(HOST, &format!("tenant create acme {place}")).await?;
        for node in [ROOT, HOST] {
            assert!(!sharded.must(node, "--tenant acme role list").await?.contains("viewer"), "{place}");
            assert_eq!(sharded.refusal(&key.key, node).await?, "PERMISSION_DENIED", "{place}");
        }
        sharded.must(HOST, &format!("tenant import {file}")).await?;
        assert!(sharded.may_view(&sharded.admin, ROOT, "alice").await??, "{place}");
    }

    // Each shard signs a log of its own.
    let head = async |client: portcullis_client::Client| client.get_tree_head(v1::GetTreeHeadRequest::default()).await;
    let client = sharded.cluster.client(ROOT).clone();
    let [own, root] = [head(client.for_shard("eu")).await?, head(client).await?].map(|it| it.head.unwrap_or_default());
    assert_ne!(own.key_id, root.key_id);
    sharded.must(ROOT, &format!("audit export --shard eu --out {file}.audit")).await?;
    sharded.must(ROOT, &format!("audit verify {file}.audit --key {}", own.public_key)).await?;
    assert_ne!(
        sharded.run(ROOT, &format!("audit verify {file}.audit --key {}", root.public_key)).await?.status,
        Some(0)
    );

    sharded.must(HOST, "tenant delete acme").await?;
    sharded.must(HOST, "shard delete eu").await?;
    sharded.until_folder_is_gone(HOST).await?;
    sharded.must(HOST, "shard create eu --nodes 1,2 --timeout 25s").await?;
    sharded.must(HOST, "tenant create acme --shard eu").await?;
    sharded.must(ROOT, &format!("tenant import {file}")).await?;
    assert!(sharded.may_view(&sharded.admin, ROOT, "alice").await??);
    sharded.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_outside_the_root_follow_its_authorities_and_a_recovery_must_name_their_shards() -> anyhow::Result<()> {
    let mut sharded = Sharded::start(1, 1, &[]).await?;
    let authorities = sharded.cluster.client(ROOT).list_authorities(v1::ListAuthoritiesRequest::default()).await?;
    let old = std::fs::read_to_string(sharded.cluster.authorities(ROOT))?;
    sharded.must(HOST, "cluster authority rotate").await?;
    for node in [ROOT, HOST, 3] {
        let path = sharded.cluster.authorities(node);
        wait::until_true("the new authority", WAIT_TIMEOUT, async || Ok(std::fs::read_to_string(&path)? != old))
            .await?;
    }
    let drop = format!("cluster authority drop {} --timeout 3s", authorities.authorities[0].fingerprint);
    sharded.cluster.kill(3)?;
    sharded.run(ROOT, &drop).await?.assert_refused(&["node 3"]);
    sharded.cluster.restart(3).await?;
    sharded.must(ROOT, &drop).await?;
    for node in [ROOT, HOST, 3] {
        sharded.cluster.reload_trust_bundle(node)?;
        sharded.until_serves(node).await?;
    }

    sharded.cluster.terminate(ROOT).await?;
    let folder = sharded.cluster.node(ROOT).data_dir.display().to_string();
    let forced =
        crate::shell::run_in(&[], &["cluster", "force-new", "--data-dir", &folder, "--confirm-others-stopped"]).await?;
    assert!(forced.status == Some(2) && forced.stderr.contains("not named the shards eu"), "{forced:?}");
    sharded.cluster.restart(ROOT).await?;
    sharded.until_serves(ROOT).await?;
    sharded.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn each_shard_signs_its_own_audit_log() -> anyhow::Result<()> {
    let sharded = Sharded::start(1, 0, &[]).await?;
    let first = sharded.must(ROOT, "audit keys --shard eu").await?;
    assert!(first.contains("/shard-2") && !sharded.must(HOST, "audit keys").await?.contains("/shard-"), "{first}");
    sharded.must(ROOT, "audit rotate-key --shard eu").await?;
    assert_eq!(sharded.must(ROOT, "audit keys --all --shard eu").await?.matches("/shard-2").count(), 2);
    assert!(sharded.must(ROOT, "audit head --shard eu").await?.contains("/shard-2"));
    sharded.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_deletion_spares_a_later_tenant_in_another_shard() -> anyhow::Result<()> {
    let sharded = Sharded::start(1, 0, &[]).await?;
    for line in [
        "tenant create moved",
        "tenant delete moved --idempotency-key once",
        "tenant create moved --shard eu",
        "--tenant moved role create viewer --permission document#view",
        "tenant delete moved --idempotency-key once",
    ] {
        sharded.must(ROOT, line).await?;
    }
    assert!(sharded.must(ROOT, "--tenant moved role list").await?.contains("viewer"));
    sharded.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_auditor_of_a_tenant_reads_who_changed_the_rights_over_it() -> anyhow::Result<()> {
    let sharded = Sharded::start(1, 0, &[]).await?;
    let auditor = sharded.holder("user:auditor", "auditor").await?.key;
    sharded.must(ROOT, "--tenant system grant user:new admin tenant:acme --reason TICKET-7").await?;
    sharded.must(ROOT, "--tenant system grant user:new admin tenant:default --reason TICKET-8").await?;
    let own = sharded.run_by(&auditor, HOST, "--tenant acme audit tail").await?;
    assert!(own.stderr.contains("add --shard root"), "{own:?}");
    let rights = sharded.run_by(&auditor, HOST, "--tenant acme audit tail --shard root").await?;
    assert!(rights.stdout.contains("TICKET-7") && !rights.stdout.contains("TICKET-8"), "{rights:?}");
    sharded.run_by(&auditor, HOST, "--tenant default audit tail --shard root").await?.assert_refused(&["audit"]);
    let key = sharded.must(ROOT, "--tenant acme audit keys").await?;
    assert_eq!(key, sharded.must(ROOT, "audit keys --shard eu").await?);
    sharded.run(ROOT, "--tenant absent audit keys").await?.assert_refused(&["does not exist"]);
    sharded.must(ROOT, "--tenant system role create only-audit --permission tenant#audit").await?;
    sharded.must(ROOT, "--tenant system grant user:auditor only-audit tenant:system").await?;
    sharded.run_by(&auditor, HOST, "--tenant acme audit keys").await?.assert_refused(&["give --shard"]);
    sharded.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shard_is_deleted_only_after_the_last_events_of_its_tenants() -> anyhow::Result<()> {
    let sharded = Sharded::start(1, 0, &["--webhook-allow", "127.0.0.0/8"]).await?;
    let endpoint = Endpoint::open().await?;
    endpoint.answer(503);
    sharded
        .must(ROOT, &format!("--tenant acme webhook create w --url {} --event grant.revoked", endpoint.url()))
        .await?;
    sharded.must(ROOT, "tenant delete acme").await?;
    sharded.run(ROOT, "shard delete eu --timeout 6s").await?.assert_refused(&["last events"]);

    let has_metrics = async || anyhow::Ok(sharded.http(HOST, "metrics", None).await?.body.contains("group=\"2\""));
    assert!(has_metrics().await?);
    endpoint.answer(204);
    let is_deleted = async || Ok(sharded.run(ROOT, "shard delete eu").await?.status == Some(0));
    wait::until_true("the shard to be deleted", WAIT_TIMEOUT, is_deleted).await?;
    sharded.until_folder_is_gone(HOST).await?;
    assert!(!has_metrics().await?);
    sharded.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_missed_the_deletion_of_its_shard_admits_no_caller() -> anyhow::Result<()> {
    let mut sharded = Sharded::start(1, 0, &[]).await?;
    sharded.must(ROOT, "tenant delete acme").await?;
    sharded.must(HOST, "audit head --shard eu").await?;
    sharded.cluster.kill(HOST)?;
    let deleted = sharded.run(ROOT, "shard delete eu --timeout 8s").await?;
    assert!(deleted.status == Some(0) && deleted.stderr.contains("keep the shard's data"), "{deleted:?}");

    sharded.cluster.kill(ROOT)?;
    sharded.cluster.restart_unready(HOST)?;
    wait::until_true("the shard to miss the root", WAIT_TIMEOUT, async || {
        let read = sharded.run(HOST, "audit head --shard eu --timeout 2s").await?;
        assert_eq!(read.status, Some(2), "{read:?}");
        Ok(read.stderr.contains("shard `root` cannot be reached"))
    })
    .await?;
    sharded.cluster.restart(ROOT).await?;
    sharded.until_folder_is_gone(HOST).await?;
    sharded.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_starts_in_another_region_does_not_host_a_restricted_shard() -> anyhow::Result<()> {
    let mut sharded = Sharded::start(1, 0, &[]).await?;
    sharded.cluster.kill(HOST)?;
    sharded.cluster.set_flags(HOST, &["--tls", "--region", "us-east"]);
    sharded.cluster.restart_unready(HOST)?;
    let has_refused = async || Ok(sharded.cluster.node(HOST).log().contains("outside the regions"));
    wait::until_true("the node to refuse the shard", WAIT_TIMEOUT, has_refused).await?;
    assert!(sharded.must(ROOT, "shard list").await?.contains("unavailable"));

    sharded.cluster.kill(HOST)?;
    sharded.cluster.set_flags(HOST, &["--tls", "--region", "eu-west"]);
    sharded.cluster.restart(HOST).await?;
    sharded.until_serves(HOST).await?;
    sharded.cluster.finish()
}
