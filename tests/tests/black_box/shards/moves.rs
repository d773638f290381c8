//! Tenants that move between shards while they are in use.

use std::sync::atomic::{AtomicBool, Ordering};

use portcullis_client::v1;
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::wait;
use portcullis_wire::v1::lookups_client::LookupsClient;
use serde_json::json;

use super::{HOST, ROOT, Sharded, views};
use crate::endpoint::Endpoint;
use crate::revocation::touch;
use crate::scim::Provider;

/// The only node of the shard `other`.
const OTHER: u64 = 3;

async fn two_shards() -> anyhow::Result<Sharded> {
    let sharded = Sharded::start(1, 1, &[]).await?;
    sharded.must(ROOT, "shard create other --nodes 3 --timeout 25s").await?;
    Ok(sharded)
}

impl Sharded {
    pub(super) async fn until_move_says(&self, text: &str) -> anyhow::Result<()> {
        let says = async || {
            let shown = self.run(ROOT, "tenant get acme").await?;
            Ok(shown.stdout.contains(text) || shown.stderr.contains(text))
        };
        wait::until_true(&format!("the move to show `{text}`"), WAIT_TIMEOUT, says).await
    }

    pub(super) async fn start_move(&self, shard: &str) -> anyhow::Result<()> {
        let request = v1::MoveTenantRequest { id: "acme".into(), shard: shard.into(), reason: String::new() };
        Ok(self.cluster.client(ROOT).move_tenant(request).await.map(drop)?)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_call_fails_and_no_event_is_skipped_while_a_tenant_goes_round() -> anyhow::Result<()> {
    let sharded = two_shards().await?;
    let is_done = AtomicBool::new(false);
    let mut watch = sharded.acme(ROOT).watch(v1::WatchRequest::default());
    watch.message().await?;
    let moving = async {
        for shard in ["other", "root", "eu"] {
            let printed = sharded.must(HOST, &format!("tenant move acme --to {shard}")).await?;
            assert!(printed.contains(&format!("to {shard}")), "{printed}");
        }
        is_done.store(true, Ordering::Release);
        anyhow::Ok(())
    };
    let using = async {
        let mut count = 0;
        while !is_done.load(Ordering::Acquire) {
            let (id, at) = (format!("g-{count}"), |nth: u64| sharded.acme(1 + (count + nth) % 3));
            let (subject, role, scope) = ("user:bob".into(), "viewer".into(), "document:plan".into());
            let grant = v1::CreateGrantRequest { id: id.clone(), subject, role, scope, ..<_>::default() };
            let token = at(0).create_grant(grant).await?.position.unwrap_or_default().token;
            let fresh = v1::Consistency { mode: Some(v1::consistency::Mode::AtLeastAsFresh(token)) };
            let check = v1::CheckRequest { consistency: Some(fresh), ..views("bob") };
            assert_eq!(at(1).check(check).await?.decision(), v1::Decision::Allow);
            at(1).revoke_grants(v1::RevokeGrantsRequest { ids: vec![id], ..<_>::default() }).await?;
            assert_eq!(at(2).check(views("bob")).await?.decision(), v1::Decision::Deny);
            for _ in 0..2 {
                let mut message = watch.message().await?;
                while message.is_checkpoint {
                    message = watch.message().await?;
                }
                let Some(v1::change::Change::Grant(grant)) = &message.changes[0].change else { panic!("{message:?}") };
                assert_eq!(grant.id, format!("g-{count}"));
            }
            count += 1;
        }
        anyhow::Ok(count)
    };
    let ((), count) = futures::try_join!(moving, using)?;
    assert_eq!(sharded.must(OTHER, "--tenant acme grants list -o json").await?.lines().count() as u64, count + 1);
    assert!(sharded.must(OTHER, "tenant move acme --to eu").await?.contains("already"));
    sharded.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn what_a_tenant_has_carries_on_and_its_history_names_the_move() -> anyhow::Result<()> {
    let sharded = two_shards().await?;
    let must = async |line: &str| sharded.must(ROOT, &format!("--tenant acme {line}")).await;
    let reader = sharded.holder("service:app", "reader").await?;
    let before = sharded.acme(ROOT).check(views("alice")).await?.evaluation.and_then(|it| it.position);
    must("scim enable").await?;
    let provider = Provider { cluster: &sharded.cluster, key: &sharded.admin, tenant: "acme" };
    let user = provider.create("/Users", json!({"userName": "carol"})).await?;
    for index in 0..8 {
        provider.create("/Users", json!({"userName": format!("u{index}")})).await?;
    }
    let users = provider.get("/Users").await?;
    let once = "grant user:dan viewer document:plan --id once --idempotency-key k";
    must(once).await?;
    must("revoke once").await?;
    must("grant user:eve viewer document:plan --id short --for 5s").await?;

    sharded.must(ROOT, "tenant move acme --to other").await?;
    assert!(sharded.may_view(&reader.key, HOST, "alice").await??);
    must(once).await?;
    assert!(!sharded.may_view(&reader.key, OTHER, "dan").await??, "a retry gives nothing back");
    assert_eq!(provider.get("/Users").await?["Resources"], users["Resources"]);
    provider.delete(&user).await?;
    let has_ended = async || Ok(!must("grants list --active").await?.contains("short"));
    wait::until_true("the grant to expire", WAIT_TIMEOUT, has_ended).await?;

    let token = before.unwrap_or_default().token;
    let exact = v1::Consistency { mode: Some(v1::consistency::Mode::AtExact(token.clone())) };
    let checked =
        sharded.acme(HOST).check(v1::CheckRequest { consistency: Some(exact.clone()), ..views("alice") }).await;
    let listed =
        sharded.acme(HOST).list_grants(v1::ListGrantsRequest { consistency: Some(exact), ..<_>::default() }).await;
    let watched = sharded.acme(HOST).watch(v1::WatchRequest { since: token, ..<_>::default() }).message().await;
    for error in [checked.unwrap_err(), listed.unwrap_err(), watched.unwrap_err()] {
        assert_eq!(error.reason(), "REVISION_NOT_RETAINED");
        assert!(error.to_string().contains("was moved from shard `eu`"), "{error}");
    }
    sharded.must(ROOT, "shard delete eu").await?;
    sharded.must(ROOT, "tenant delete acme").await?;
    sharded.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_waits_for_blocks_can_be_cancelled_and_survives_restarts() -> anyhow::Result<()> {
    let mut sharded = two_shards().await?;
    for (line, refusal) in [
        ("tenant move default --to eu", "always stays"),
        ("tenant move absent --to eu", "does not exist"),
        ("tenant move acme --to absent", "`absent`"),
        ("tenant move acme --cancel", "no move"),
    ] {
        sharded.run(ROOT, line).await?.assert_refused(&[refusal]);
    }
    let leaked = sharded.holder("service:leaked", "reader").await?;
    sharded.must(HOST, "shard block eu service:leaked").await?;
    sharded.start_move("other").await?;
    sharded.until_move_says("blocks a caller").await?;
    for line in ["tenant move acme --to root", "tenant delete acme", "shard delete other", "audit erase user:gone"] {
        sharded.run(ROOT, line).await?.assert_refused(&["being moved"]);
    }
    sharded.run(ROOT, "tenant move acme --to other --timeout 2s").await?.assert_refused(&["`--timeout` has passed"]);
    assert!(sharded.must(OTHER, "tenant move acme --cancel").await?.contains("stays in shard eu"));
    assert!(sharded.may_view(&sharded.admin, OTHER, "alice").await??);

    sharded.start_move("other").await?;
    sharded.until_move_says("blocks a caller").await?;
    for node in [ROOT, HOST, OTHER] {
        sharded.cluster.kill(node)?;
        sharded.cluster.restart(node).await?;
    }
    sharded.must(OTHER, "shard block other service:leaked --timeout 25s").await?;
    sharded.must(ROOT, "tenant move acme --to other --timeout 25s").await?;
    assert_eq!(sharded.refusal(&leaked.key, HOST).await?, "PERMISSION_DENIED");
    assert!(sharded.may_view(&sharded.admin, HOST, "alice").await??);
    sharded.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rebalance_keeps_tenants_in_their_regions() -> anyhow::Result<()> {
    let sharded = two_shards().await?;
    sharded.must(ROOT, "shard create eu2 --regions eu-west --voters 1 --timeout 25s").await?;
    for tenant in ["b", "c", "d"] {
        sharded.must(ROOT, &format!("tenant create {tenant} --shard eu")).await?;
    }
    let plan = sharded.must(ROOT, "shard rebalance -o json").await?;
    assert!(plan.lines().count() == 2 && plan.lines().all(|line| line.contains(r#""destination":"eu2""#)), "{plan}");
    assert_eq!(sharded.must(ROOT, "shard rebalance --apply -o json").await?, plan);
    assert_eq!(sharded.must(ROOT, "shard rebalance").await?, "");
    sharded.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_webhook_keeps_its_secret_its_dead_letters_and_the_ids_of_its_events() -> anyhow::Result<()> {
    let sharded = Sharded::start(1, 0, &["--webhook-allow", "127.0.0.0/8", "--webhook-attempts", "1"]).await?;
    let must = async |line: &str| sharded.must(ROOT, &format!("--tenant acme {line}")).await;
    let endpoint = Endpoint::open().await?;
    let secret = must(&format!("webhook create hook --url {}", endpoint.url())).await?;
    endpoint.answer(500);
    must("revoke g1").await?;
    let has_failed = async || Ok(must("webhook dead-letters hook").await?.contains("grant.revoked"));
    wait::until_true("a dead letter", WAIT_TIMEOUT, has_failed).await?;
    endpoint.answer(204);

    sharded.must(ROOT, "tenant move acme --to root").await?;
    must("webhook redeliver hook").await?;
    must("grant user:bob viewer document:plan").await?;
    wait::until_true("both events", WAIT_TIMEOUT, async || Ok(endpoint.taken().len() >= 3)).await?;
    let taken = endpoint.taken();
    assert!(taken.iter().all(|request| request.is_signed(secret.trim())));
    assert_eq!(taken.iter().filter(|request| request.body == taken[0].body).count(), 2, "{taken:?}");
    sharded.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn large_dead_letters_delay_a_move_before_its_fence() -> anyhow::Result<()> {
    let sharded = Sharded::start(1, 0, &["--webhook-allow", "127.0.0.0/8", "--webhook-attempts", "1"]).await?;
    let mut endpoint = Endpoint::open().await?;
    sharded.must(ROOT, &format!("--tenant acme webhook create hook --url {}", endpoint.url())).await?;
    endpoint.close().await;
    for index in 0..5 {
        let comment = format!("// {index}{}\n", "x".repeat(2_000_000));
        let schema = comment + "use grants\ndefinition user {} definition document { permission view = granted }";
        sharded.acme(HOST).write_schema(v1::WriteSchemaRequest { schema, ..<_>::default() }).await?;
    }
    sharded.start_move("root").await?;
    sharded.until_move_says("over 8 MiB").await?;
    sharded.must(ROOT, "--tenant acme webhook delete hook").await?;
    sharded.must(ROOT, "tenant move acme --to root --timeout 25s").await?;
    assert!(sharded.may_view(&sharded.admin, HOST, "alice").await??);
    sharded.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reader_that_missed_nothing_continues_after_a_move_and_any_other_fails() -> anyhow::Result<()> {
    let sharded = two_shards().await?;
    let (acme, must) =
        (sharded.acme(ROOT), async |line: &str| sharded.must(ROOT, &format!("--tenant acme {line}")).await);
    must("relationship create group:a#member@user:ann group:a#member@user:bob").await?;
    must("grant user:alice viewer document:other").await?;
    let filter = Some(v1::RelationshipFilter { resource_type: "group".into(), ..<_>::default() });
    let mut read = v1::ReadRelationshipsRequest { filter, page_size: 1, ..<_>::default() };
    let first = acme.read_relationships(read.clone()).await?;
    let since = first.position.unwrap_or_default().token;
    read.page_token = first.next_page_token;
    must("role create editor --permission document#edit").await?;
    let watch = |kind: v1::ChangeKind| {
        acme.watch(v1::WatchRequest { since: since.clone(), kinds: vec![kind.into()], ..<_>::default() })
    };

    sharded.must(ROOT, "tenant move acme --to other").await?;
    assert_eq!(acme.read_relationships(read.clone()).await?.relationships, ["group:a#member@user:bob"]);
    assert!(watch(v1::ChangeKind::Relationship).message().await?.is_checkpoint);
    assert_eq!(watch(v1::ChangeKind::Role).message().await.unwrap_err().reason(), "REVISION_NOT_RETAINED");

    // The token is of this shard again, whose rows of that time are gone.
    sharded.must(ROOT, "tenant move acme --to eu").await?;
    assert_eq!(watch(v1::ChangeKind::Relationship).message().await.unwrap_err().reason(), "REVISION_NOT_RETAINED");
    sharded.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn preconditions_and_retries_mean_the_same_after_a_move() -> anyhow::Result<()> {
    let sharded = two_shards().await?;
    let acme = sharded.acme(ROOT);
    let save = async |expected: Option<u64>, permission: &str| {
        let precondition = |revision| v1::Precondition {
            target: Some(v1::precondition::Target::Role("viewer".into())),
            expectation: v1::precondition::Expectation::AtRevision.into(),
            revision,
        };
        let options =
            Some(v1::WriteOptions { preconditions: Vec::from_iter(expected.map(precondition)), ..<_>::default() });
        let update = v1::EditRoleRequest { options, ..portcullis_tests::requests::edit_role("viewer", [permission]) };
        acme.edit_role(update).await.map(|updated| updated.role.unwrap_or_default().modified_revision)
    };
    // The source's log must be longer than the destination's.
    let mut versions = Vec::new();
    for index in 0..40 {
        versions.push(save(None, &format!("document#p{index}")).await?);
    }
    let raise = "tenant quota acme --grants 5000 --idempotency-key raise";
    sharded.must(ROOT, raise).await?;
    sharded.must(ROOT, "tenant quota acme --grants 10").await?;

    sharded.must(ROOT, "tenant move acme --to other").await?;
    for index in 0..3 {
        let current = versions[versions.len() - 1];
        let next = save(Some(current), &format!("document#q{index}")).await?;
        assert!(next > current, "{next} follows {versions:?}");
        assert_eq!(save(Some(current), "document#view").await.unwrap_err().reason(), "PRECONDITION_FAILED");
        versions.push(next);
    }
    sharded.must(ROOT, raise).await?;
    assert!(!sharded.must(ROOT, "tenant get acme -o json").await?.contains("\"5000\""));
    sharded.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recreated_role_has_a_higher_version_after_two_moves() -> anyhow::Result<()> {
    let sharded = two_shards().await?;
    let acme = sharded.acme(ROOT);
    let create = async |id: String| {
        let role = v1::CreateRoleRequest { id, permissions: vec!["document#view".into()], ..<_>::default() };
        acme.create_role(role).await.map(|created| created.role.unwrap_or_default().modified_revision)
    };
    // The first shard's log must be longer than the two others together.
    for index in 0..150 {
        create(format!("r{index}")).await?;
    }
    let mut version = create("again".into()).await?;
    for shards in [&["other", "root"][..], &[], &["eu"]] {
        sharded.must(ROOT, "--tenant acme role delete again").await?;
        for shard in shards {
            sharded.must(ROOT, &format!("tenant move acme --to {shard} --timeout 25s")).await?;
        }
        let next = create("again".into()).await?;
        assert!(next > version, "{next} follows {version}");
        version = next;
    }
    sharded.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_is_cancelled_while_its_destination_is_down() -> anyhow::Result<()> {
    let mut sharded = two_shards().await?;
    sharded.must(HOST, "shard block eu service:leaked").await?;
    sharded.start_move("other").await?;
    sharded.until_move_says("blocks a caller").await?;
    sharded.cluster.kill(OTHER)?;
    assert!(sharded.must(ROOT, "tenant move acme --cancel --timeout 25s").await?.contains("stays in shard eu"));
    sharded.must(HOST, "shard unblock eu service:leaked").await?;
    sharded.must(ROOT, "tenant move acme --to root --timeout 25s").await?;

    // The destination still has a copy, and cannot ask its source about it.
    sharded.cluster.kill(HOST)?;
    sharded.cluster.restart(OTHER).await?;
    sharded.must(ROOT, "tenant move acme --to other --timeout 25s").await?;
    assert!(sharded.may_view(&sharded.admin, OTHER, "alice").await??);
    sharded.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_needs_a_backup_location_and_displaces_no_scheduled_backup() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let [identity, location] = ["identity", "backups"].map(|name| folder.path().join(name).display().to_string());
    let recipient = super::run_in(&[], &["backup", "keygen", &identity]).await?.stdout;
    let flags = ["--backup-to", &location, "--backup-keep", "1", "--backup-recipient", recipient.trim()];
    let sharded = Sharded::start(1, 1, &flags).await?;
    sharded.must(ROOT, "shard create other --nodes 3 --timeout 25s").await?;
    let list = format!("backup list {location}/shards/other -o json");
    let scheduled = wait::until("the first backup", WAIT_TIMEOUT, async || {
        Ok(Some(sharded.run(ROOT, &list).await?.stdout).filter(|listed| listed.contains(r#""shard":"other""#)))
    })
    .await?;
    sharded.must(ROOT, "tenant move acme --to other --timeout 25s").await?;
    let status = sharded.run(ROOT, "backup status").await?;
    assert!(status.status == Some(2) && status.stderr.contains("--shard-backup-to eu="), "{status:?}");
    sharded.run(ROOT, "tenant move acme --to eu").await?.assert_refused(&["was not moved", "--shard-backup-to eu="]);
    sharded.must(ROOT, "tenant move acme --to root --timeout 25s").await?;
    let listed = sharded.must(ROOT, &list).await?;
    assert!(listed.starts_with(&scheduled) && listed != scheduled, "{listed}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shard_does_not_compare_a_revision_of_system_with_its_own() -> anyhow::Result<()> {
    let sharded = Sharded::start(1, 0, &[]).await?;
    let precondition = v1::Precondition {
        target: Some(v1::precondition::Target::Role("reader".into())),
        expectation: v1::precondition::Expectation::AtRevision.into(),
        revision: 1,
    };
    let options = Some(v1::WriteOptions { preconditions: vec![precondition], ..<_>::default() });
    let deletion = v1::DeleteTenantRequest { id: "acme".into(), options };
    let refused = sharded.cluster.client(ROOT).delete_tenant(deletion).await.unwrap_err();
    assert!(refused.to_string().contains("omit `AT_REVISION`"), "{refused}");
    assert!(sharded.may_view(&sharded.admin, HOST, "alice").await??);
    sharded.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn undo_works_in_a_shard_but_not_across_a_move() -> anyhow::Result<()> {
    let sharded = Sharded::start(1, 0, &[]).await?;
    let mistake = async || {
        let printed = sharded.must(HOST, "--tenant acme revoke --subject user:alice").await?;
        anyhow::Ok(format!("--tenant acme undo {}", printed.split_whitespace().last().unwrap_or_default()))
    };
    sharded.must(ROOT, &mistake().await?).await?;
    sharded.must(HOST, "--tenant acme check user:alice view document:plan").await?;
    let undo = mistake().await?;
    for line in ["tenant move acme --to root", "--tenant acme revoke g1", "tenant move acme --to eu"] {
        sharded.must(HOST, line).await?;
    }
    sharded.run(ROOT, &undo).await?.assert_refused(&["moved"]);
    sharded.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_that_detection_reads_after_its_tenant_has_moved_is_reported() -> anyhow::Result<()> {
    reports_a_loss_after_moves_to(&["other"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_that_detection_reads_after_its_tenant_has_left_and_returned_is_reported() -> anyhow::Result<()> {
    reports_a_loss_after_moves_to(&["other", "eu"]).await
}

/// A link may expand its author's access, so `self-expansion` must judge it. Only the schema shows that.
async fn reports_a_loss_after_moves_to(shards: &[&str]) -> anyhow::Result<()> {
    let mut sharded = two_shards().await?;
    sharded.must(ROOT, "tenant create linked --shard eu").await?;
    let schema = "definition user {}
        definition team {
            relation direct: user
            relation part: team
            permission member = direct + part->direct
        }";
    let request = v1::WriteSchemaRequest { schema: schema.into(), ..Default::default() };
    sharded.cluster.client(HOST).for_tenant("linked").write_schema(request).await?;
    sharded.must(HOST, "--tenant linked relationship create team:a#part@team:b").await?;
    for shard in shards {
        sharded.must(ROOT, &format!("tenant move linked --to {shard}")).await?;
    }
    // A new leader reads the last hour again.
    sharded.cluster.kill(HOST)?;
    sharded.cluster.restart(HOST).await?;
    let is_loss = |line: &str| ["detection dropped events", "expired", "linked"].iter().all(|part| line.contains(part));
    let is_logged = async || Ok(sharded.cluster.node(HOST).log().lines().any(is_loss));
    wait::until_true("the log line", WAIT_TIMEOUT, is_logged).await?;
    sharded.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lookup_that_outlasts_a_move_is_not_told_that_its_tenant_is_missing() -> anyhow::Result<()> {
    let sharded = two_shards().await?;
    let acme = sharded.acme(HOST);
    let schema = "definition user {} definition document { relation viewer: user permission view = viewer }".to_owned();
    acme.write_schema(v1::WriteSchemaRequest { schema, ..<_>::default() }).await?;
    // More than the windows of a connection hold, so that the node evaluates the rest after the move.
    for batch in 0..8 {
        let rows: Vec<String> = (0..1_000).map(|nth| format!("document:{batch}{nth:0>900}#viewer@user:ann")).collect();
        acme.write_relationships(touch(&rows.iter().map(String::as_str).collect::<Vec<_>>())).await?;
    }
    let [subject, permission, resource_type, tenant] = ["user:ann", "view", "document", "acme"].map(str::to_owned);
    let mut request =
        tonic::Request::new(v1::ListResourcesRequest { tenant, subject, permission, resource_type, ..<_>::default() });
    request.metadata_mut().insert("authorization", format!("Bearer {}", sharded.admin).parse()?);
    let mut found =
        LookupsClient::new(acme.with_new_connections().channel()).list_resources(request).await?.into_inner();
    found.message().await?;
    sharded.must(ROOT, "tenant move acme --to other --timeout 50s").await?;
    let ended = loop {
        match found.message().await {
            Ok(Some(_)) => {}
            Ok(None) => anyhow::bail!("the lookup has ended before the move"),
            Err(status) => break status,
        }
    };
    assert_eq!(ended.code(), tonic::Code::Unavailable, "{ended}");
    sharded.cluster.finish()
}
