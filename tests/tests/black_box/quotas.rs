//! Quotas limit a tenant without affecting other tenants.

use std::time::Duration;

use futures::future::join_all;
use portcullis_client::{Client, Error, Kind, v1};
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::{Cluster, requests, schedule, wait};
use v1::relationship_update::Operation::{self, Delete, Touch};

use crate::checks::{VIEWER, make_viewer, may_view, views};
use crate::credentials::write as write_file;
use crate::folder::Folder;
use crate::secured::Secured;

const TENANT: &str = "acme";

/// Creates a tenant with the viewer role, and returns a client for it on one node.
async fn make_tenant(cluster: &Cluster, node: u64) -> anyhow::Result<Client> {
    let request = v1::CreateTenantRequest { id: TENANT.to_owned(), ..Default::default() };
    cluster.client(node).create_tenant(request).await?;
    let client = cluster.client(node).for_tenant(TENANT);
    make_viewer(&client).await?;
    Ok(client)
}

async fn limit(client: &Client, quotas: v1::Quotas) -> Result<(), Error> {
    let request = v1::ConfigureTenantRequest { id: TENANT.to_owned(), quotas: Some(quotas), ..<_>::default() };
    client.configure_tenant(request).await.map(|_| ())
}

async fn tenant(client: &Client) -> anyhow::Result<v1::Tenant> {
    let request = v1::GetTenantRequest { id: TENANT.to_owned(), consistency: None };
    Ok(client.get_tenant(request).await?.tenant.unwrap_or_default())
}

fn write(updates: &[(Operation, &str)]) -> v1::WriteRelationshipsRequest {
    let update = |(operation, user): &(Operation, &str)| v1::RelationshipUpdate {
        operation: (*operation).into(),
        relationship: format!("group:eng#member@user:{user}"),
    };
    v1::WriteRelationshipsRequest { updates: updates.iter().map(update).collect(), ..<_>::default() }
}

/// Asserts a quota error that names the quota and the remedy.
fn assert_over<T: std::fmt::Debug>(result: Result<T, Error>, says: &str) -> Error {
    let error = result.expect_err("the quota is exceeded");
    assert_eq!((error.kind(), error.reason()), (Kind::TooMuch, "QUOTA_EXCEEDED"), "{error}");
    let message = error.to_string();
    assert!(message.contains(&format!("tenant `acme` would exceed its quota of {says}")), "{message}");
    assert!(message.contains("`tenant quota`"), "{message}");
    error
}

#[tokio::test(flavor = "multi_thread")]
async fn storage_quotas_are_enforced_on_every_node() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let follower = cluster.followers().await?[0];
    let client = make_tenant(&cluster, follower).await?;
    limit(&client, v1::Quotas { grants: Some(2), relationships: Some(3), ..<_>::default() }).await?;

    client.create_grant(may_view("alice", "a")).await?;
    let named = v1::WriteOptions { idempotency_key: "b".to_owned(), ..<_>::default() };
    let last = v1::CreateGrantRequest { options: Some(named), ..may_view("alice", "b") };
    client.create_grant(last.clone()).await?;
    assert_over(client.create_grant(may_view("alice", "c")).await, "2 grants");
    client.create_grant(last).await.expect("an idempotent retry succeeds regardless of the quota");
    client.revoke_grants(requests::revoke("a")).await?;
    client.create_grant(may_view("alice", "c")).await?;

    client.write_relationships(write(&[(Touch, "u1"), (Touch, "u2"), (Touch, "u3")])).await?;
    assert_over(client.write_relationships(write(&[(Touch, "u4")])).await, "3 relationships");
    client.write_relationships(write(&[(Touch, "u1"), (Touch, "u2")])).await.expect("nothing is added");
    client.write_relationships(write(&[(Delete, "u1"), (Touch, "u4")])).await.expect("there are not more than before");
    assert_over(client.write_relationships(write(&[(Delete, "u4"), (Touch, "u5"), (Touch, "u6")])).await, "3 rel");

    // Other tenants are unaffected, and all nodes report the same usage.
    make_viewer(cluster.client(follower)).await?;
    for id in ["a", "b", "c"] {
        cluster.client(follower).create_grant(may_view("alice", id)).await?;
    }
    for node in cluster.up() {
        let usage = tenant(cluster.client(node)).await?.usage.unwrap_or_default();
        assert_eq!((usage.grants, usage.relationships), (2, 3), "node {node}");
    }

    // At the storage quota, existing data is kept and can be deleted.
    let before = tenant(&client).await?.usage.unwrap_or_default().storage_bytes;
    assert!((200..5_000).contains(&before), "{before}");
    limit(&client, v1::Quotas { storage_bytes: Some(before), relationships: Some(9), ..<_>::default() }).await?;
    assert_over(client.write_relationships(write(&[(Touch, "u9")])).await, &format!("{before} bytes of storage"));
    assert_over(client.create_role(requests::role("editor", ["document#edit"])).await, &format!("{before} bytes"));
    client.write_relationships(write(&[(Delete, "u4")])).await?;
    client.write_relationships(write(&[(Touch, "u9")])).await?;

    // A restarted node computes the same usage.
    let expected = tenant(&client).await?;
    cluster.kill(follower)?;
    cluster.set_flags(follower, &["--memory-budget-mib", "0"]);
    cluster.restart(follower).await?;
    let found = tenant(cluster.client(follower)).await?;
    let stored = |tenant: &v1::Tenant| {
        let usage = tenant.usage.unwrap_or_default();
        (tenant.quotas, usage.grants, usage.relationships, usage.storage_bytes)
    };
    assert_eq!(stored(&found), stored(&expected));
    cluster.agreed_hash().await?;
    cluster.finish()
}

const SCHEMA: &str = "use expiration\ndefinition user {}\ndefinition doc {\n relation reader: user | user with expiration\n \
    relation banned: user\n permission read = reader - banned\n}";

/// Starts a node whose default tenant has two grants and one relationship.
async fn start_with_grants() -> anyhow::Result<(Secured, tempfile::TempDir)> {
    let (node, folder) = (Secured::start(&[]).await?, tempfile::tempdir()?);
    node.set_up(&format!(
        "schema write {}
         relationship create doc:a#reader@user:eve
         role create operator --permission doc#restart
         entitlement create now --role operator --scope doc:a --who user:olga user:eve --max 1h --max-total 8h --keep-alive 10m --on-narrow revoke
         entitlement create two --role operator --scope doc:b --who user:olga --max 1h --approve 2~of~user:lena,user:leo
         --tenant system grant user:lena reviewer tenant:default
         --tenant system grant user:leo reviewer tenant:default
         --as user:olga request create now --id olga --for 30m
         --as user:eve request create now --id eve --for 30m",
        write_file(folder.path(), "first.zed", SCHEMA)?
    ))
    .await?;
    Ok((node, folder))
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_new_grant_counts_against_the_quota_of_grants() -> anyhow::Result<()> {
    let (node, _folder) = start_with_grants().await?;
    node.set_up(
        "tenant quota default --grants 2
         --as user:olga keepalive olga
         --as user:olga renew olga
         entitlement create more --role operator --scope doc:c --who user:olga --max 1h",
    )
    .await?;
    // Whoever makes a request for another subject cannot review it, and one caller counts as one reviewer.
    node.by(&node.key("user:olga").await?, "request create two --id pending").await?;
    node.by(&node.key("user:lena").await?, "review approve pending").await?;
    for line in [
        "--as user:leo review approve pending",
        "--as user:olga request create more",
        "grant user:a operator doc:a --tag t",
    ] {
        node.run(&node.root, line).await?.assert_refused(&["quota of 2 grants"]);
    }
    let olga = node.client(&node.key("user:olga").await?)?;
    let request = v1::CreateAccessRequestWithKeepAliveRequest { entitlement: "more".to_owned(), ..<_>::default() };
    assert_eq!(olga.create_access_request_with_keep_alive(request).await.unwrap_err().reason(), "QUOTA_EXCEEDED");
    node.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn no_quota_refuses_a_write_that_only_narrows() -> anyhow::Result<()> {
    for quotas in ["--grants 0 --relationships 0 --storage-mib 0", "--writes-per-s 0"] {
        let (node, folder) = start_with_grants().await?;
        let narrower = SCHEMA.replace("reader - banned", "reader - banned - gone\n relation gone: user");
        let wider = format!("{narrower}\ndefinition page {{}}");
        node.set_up(&format!(
            "tenant quota default {quotas}
             entitlement edit now --who user:olga
             entitlement edit two --role operator --scope doc:b --who user:olga --max 9m --approve 2~of~user:lena,user:leo
             access-review create --all --reviewer user:lea --due 1h --reason quota
             relationship create doc:a#banned@user:eve
             relationship touch doc:a#reader@user:eve[expiration:2090-01-01T00:00:00Z]
             risk set user:eve 90
             schema write {}",
            write_file(folder.path(), "narrower.zed", &narrower)?
        ))
        .await?;
        let write_wider = format!("schema write {}", write_file(folder.path(), "wider.zed", &wider)?);
        for line in [
            "relationship create doc:a#reader@user:bob",
            "relationship create doc:a#banned@user:x doc:b#reader@user:x",
            &write_wider,
        ] {
            node.run(&node.root, line).await?.assert_refused(&["would exceed its quota"]);
        }
        node.cluster.finish()?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn dry_runs_report_quotas() -> anyhow::Result<()> {
    let (node, folder) = start_with_grants().await?;
    node.set_up("revoke eve\ntenant quota default --grants 1 --storage-mib 0").await?;
    let wider = write_file(folder.path(), "wider.zed", &format!("{SCHEMA}\ndefinition page {{}}"))?;
    node.set_up("entitlement create ask --role operator --scope doc:z --who user:zoe --max 1h --approve 1~of~user:leo")
        .await?;
    node.run(&node.root, "--as user:zoe request create ask --for 30m --id asked").await?;
    for line in
        [&format!("schema check {wider}"), "request get asked", "--as user:eve request create now --for 30m --dry-run"]
    {
        let ran = node.run(&node.root, line).await?;
        let said = format!("{}{}", ran.stdout, ran.stderr);
        assert!(said.contains("would exceed its quota"), "{line}: {said}");
    }
    node.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn updates_are_classified_without_being_written() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let client = make_tenant(&cluster, 1).await?;
    client.write_relationships(write(&[(Touch, "ann")])).await?;
    let classify = async || -> anyhow::Result<Vec<v1::Impact>> {
        let updates = write(&[(Touch, "ann"), (Touch, "bob"), (Delete, "ann")]).updates;
        Ok(client.classify_updates(v1::ClassifyUpdatesRequest { updates, ..<_>::default() }).await?.impacts().collect())
    };
    assert_eq!(classify().await?, [v1::Impact::None, v1::Impact::Gives, v1::Impact::Takes]);
    client.create_lock(requests::lock("l", "group:eng#member")).await?;
    assert_eq!(classify().await?, [v1::Impact::None, v1::Impact::Both, v1::Impact::Both]);
    for (operation, text) in [
        (Delete, "group:eng#membr@user:ann"),
        (Touch, "group:eng#membr@user:ann"),
        (Operation::Create, "group:eng#member@user:ann"),
    ] {
        let updates = vec![v1::RelationshipUpdate { operation: operation.into(), relationship: text.to_owned() }];
        let classified =
            client.classify_updates(v1::ClassifyUpdatesRequest { updates: updates.clone(), ..<_>::default() }).await;
        let written = client.write_relationships(v1::WriteRelationshipsRequest { updates, ..<_>::default() }).await;
        assert_eq!(classified.unwrap_err().reason(), written.unwrap_err().reason());
    }
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn no_quota_refuses_a_relationship_that_extends_a_lock() -> anyhow::Result<()> {
    let schema = "definition user {}\ndefinition team {\n relation parent: team\n relation member: user | team#member\n \
        permission all = member\n}";
    let (node, folder) = (Secured::start(&[]).await?, tempfile::tempdir()?);
    node.set_up(&format!(
        "schema write {}
         lock add team:a#all --reason test
         lock add team:top --reason test
         tenant quota default --relationships 0
         relationship create team:a#member@user:eve
         relationship create team:a#member@team:b#member
         relationship create team:b#member@user:bob
         relationship create team:c#parent@team:top",
        write_file(folder.path(), "teams.zed", schema)?
    ))
    .await?;
    for line in ["relationship create team:d#member@user:eve", "relationship create team:d#parent@team:e"] {
        node.run(&node.root, line).await?.assert_refused(&["would exceed its quota"]);
    }
    node.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn rates_and_watchers_have_limits_at_each_node() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let client = make_tenant(&cluster, 1).await?;
    client.create_grant(may_view("alice", "plan")).await?;

    limit(&client, v1::Quotas { checks_per_second: Some(1), ..<_>::default() }).await?;
    let many = join_all((0..100).map(|_| client.check(views("alice", "plan")))).await;
    let (answered, refused): (Vec<_>, Vec<_>) = many.into_iter().partition(Result::is_ok);
    assert!(!answered.is_empty() && refused.len() > answered.len(), "{} answered", answered.len());
    for refused in refused {
        let error = assert_over(refused, "1 checks a second at this node");
        assert!(error.retry_after().is_some_and(|wait| wait <= Duration::from_secs(1)), "{error:?}");
    }
    wait::until_true("the rate to allow another", WAIT_TIMEOUT, async || {
        Ok(client.check(views("alice", "plan")).await.is_ok())
    })
    .await?;
    // A batch may overdraw the rate limit, which delays later checks.
    limit(&client, v1::Quotas { checks_per_second: Some(1_000), ..<_>::default() }).await?;
    let item = views("alice", "plan").item.unwrap_or_default();
    let batch = v1::BatchCheckRequest { items: vec![item; 10_000], ..<_>::default() };
    wait::until_true("a batch", WAIT_TIMEOUT, async || Ok(client.batch_check(batch.clone()).await.is_ok())).await?;
    let error = assert_over(client.batch_check(batch).await, "1000 checks a second");
    assert!(error.retry_after().is_some_and(|wait| wait > Duration::from_secs(1)), "{error:?}");
    make_viewer(cluster.client(1)).await?;
    cluster.client(1).check(views("alice", "plan")).await.expect("another tenant has no limit");

    limit(&client, v1::Quotas { writes_per_second: Some(0), ..<_>::default() }).await?;
    let error = assert_over(client.create_grant(may_view("alice", "other")).await, "0 writes a second");
    assert_eq!(error.retry_after(), None, "waiting does not help");
    client.revoke_grants(requests::revoke("plan")).await.expect("revocations are exempt from the quota");

    limit(&client, v1::Quotas { watchers: Some(1), ..<_>::default() }).await?;
    let mut first = client.watch(v1::WatchRequest::default());
    first.message().await?;
    assert_eq!(tenant(&client).await?.usage.unwrap_or_default().watchers, 1);
    let second = async || client.watch(v1::WatchRequest::default()).message().await;
    assert_over(second().await, "1 watchers at this node");
    drop(first);
    wait::until_true("a place for another watcher", WAIT_TIMEOUT, async || Ok(second().await.is_ok())).await?;

    let (_, metrics) = cluster.node(1).http("/metrics").await?;
    for line in ["portcullis_tenant_grants{group=\"1\",tenant=\"acme\"} 0", "tenant=\"acme\"} 1"] {
        assert!(metrics.contains(line), "{line} in {metrics}");
    }
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_quotas_are_refused_and_change_nothing() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let client = make_tenant(&cluster, 1).await?;
    limit(&client, v1::Quotas { grants: Some(5), ..<_>::default() }).await?;
    let before = tenant(&client).await?.quotas;
    let nothing = || v1::ConfigureTenantRequest { id: TENANT.to_owned(), ..<_>::default() };
    let some = Some(v1::Quotas { grants: Some(1), ..<_>::default() });
    for (request, reason, says) in [
        (nothing(), "INVALID_FIELD", "quotas: no quota is given"),
        (
            v1::ConfigureTenantRequest { lifted: vec!["grant".to_owned()], ..nothing() },
            "INVALID_FIELD",
            "`grant` is not a quota",
        ),
        (
            v1::ConfigureTenantRequest { quotas: some, lifted: vec!["grants".to_owned()], ..nothing() },
            "INVALID_FIELD",
            "lifted[0]: `grants` is named twice",
        ),
        (v1::ConfigureTenantRequest { id: "a!b".to_owned(), quotas: some, ..nothing() }, "INVALID_FIELD", "`a!b`"),
        (
            v1::ConfigureTenantRequest { id: "nobody".to_owned(), quotas: some, ..nothing() },
            "TENANT_NOT_FOUND",
            "`nobody`",
        ),
        (
            v1::ConfigureTenantRequest { id: "system".to_owned(), quotas: some, ..nothing() },
            "QUOTA_OF_SYSTEM",
            "`system`",
        ),
    ] {
        let error = client.configure_tenant(request).await.expect_err("it makes no sense");
        assert_eq!(error.reason(), reason, "{error}");
        assert!(error.to_string().contains(says), "{error}");
    }
    let missing = v1::GetTenantRequest { id: "nobody".to_owned(), consistency: None };
    assert_eq!(client.get_tenant(missing).await.unwrap_err().reason(), "TENANT_NOT_FOUND");
    assert_eq!(tenant(&client).await?.quotas, before);
    let lift = v1::ConfigureTenantRequest { lifted: vec!["grants".to_owned()], ..nothing() };
    client.configure_tenant(lift).await?;
    assert_eq!(tenant(&client).await?.quotas, Some(v1::Quotas::default()));
    cluster.finish()
}

/// The flood loads every core.
#[cfg(test)]
mod slow {
    use super::*;

    /// While one tenant overloads the cluster, another is still served.
    #[tokio::test(flavor = "multi_thread")]
    async fn a_flood_leaves_room_for_others() -> anyhow::Result<()> {
        let _machine = schedule::busy().await;
        let cluster = Cluster::start(3).await?;
        let loud = make_tenant(&cluster, 1).await?;
        // Shorter than the timeout of the flood's calls, so that a call that waits for the whole flood fails.
        let quiet = cluster.node(1).client_within(Duration::from_secs(10))?;
        make_viewer(&quiet).await?;
        quiet.create_grant(may_view("alice", "plan")).await?;
        let item = views("alice", "plan").item.unwrap_or_default();
        let batch = v1::BatchCheckRequest { items: vec![item; 10_000], ..<_>::default() };
        let few = v1::BatchCheckRequest { items: batch.items[..100].to_vec(), ..<_>::default() };
        let flood = async move {
            let batches = join_all((0..100).map(|_| loud.batch_check(batch.clone())));
            let users: Vec<String> = (0..400).map(|nth| format!("user:u{nth}")).collect();
            let writes = users.iter().map(|user| loud.create_grant(requests::grant("", user, VIEWER, "document:plan")));
            futures::join!(batches, join_all(writes))
        };
        // In the task of the flood, these calls would also wait for the client to encode a million checks.
        let calls = tokio::spawn(async move {
            for nth in 0..50 {
                quiet.check(views("alice", "plan")).await?;
                quiet.create_grant(may_view("bob", &format!("d{nth}"))).await?;
                quiet.batch_check(few.clone()).await?;
            }
            Ok::<(), Error>(())
        });
        let (batches, writes) = flood.await;
        calls.await??;
        // The flood's own calls fail only by overload or timeout.
        let is_told = |error: Option<Error>| {
            error.is_none_or(|error| error.reason() == "TENANT_CROWDED" || error.kind() == Kind::Unavailable)
        };
        assert!(batches.into_iter().all(|result| is_told(result.err())));
        assert!(writes.into_iter().all(|result| is_told(result.err())));
        cluster.agreed_hash().await?;
        cluster.finish()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wildcard_is_exempt_only_if_it_may_extend_a_lock() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let folder = Folder::new(Some(&cluster))?;
    let schema = "definition user {}\ndefinition team {\n relation member: user | user:* | team#member\n relation paid: user\n \
        permission staff = member & paid\n}";
    folder.pipe("schema write -", schema.as_bytes()).await?.done();
    folder.run("relationship create team:a#member@team:b#member team:c#paid@user:eve").await?.done();
    folder.run("lock add team:a#member --reason test").await?.done();
    folder.run("tenant quota default --relationships 0").await?.done();
    folder.run("relationship create team:c#member@user:*").await?.assert_refused(&["quota"]);
    folder.run("relationship create team:b#member@user:*").await?.done();
    folder.run("lock add team:c#staff --reason test").await?.done();
    folder.run("relationship create team:c#member@user:*").await?.done();
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_apply_that_widens_an_entitlement_is_not_exempt() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let folder = Folder::new(Some(&cluster))?;
    let apply = async |who: &str, max: &str, approve: &str| {
        let policy = format!("role: r, scope: 'doc:a', who: [{who}], max: {max}, approve: ['{approve}']");
        let file = format!("roles: {{r: {{permissions: [doc#view]}}}}\nentitlements: {{e: {{{policy}}}}}");
        folder.pipe("apply -f -", file.as_bytes()).await
    };
    assert_eq!(apply("user:a", "2h", "1 of user:x").await?.status, Some(0));
    folder.run("tenant quota default --writes-per-s 0").await?.done();
    apply("user:a, user:b", "3h", "1 of user:x").await?.assert_refused(&["quota"]);
    apply("user:a", "3h", "1 of user:x").await?.assert_refused(&["quota"]);
    apply("user:a", "2h", "1 of user:x,user:y").await?.assert_refused(&["quota"]);
    assert_eq!(apply("user:a", "1h", "2 of user:x,user:y").await?.status, Some(0));
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn dry_runs_of_imports_report_quotas() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let folder = Folder::new(Some(&cluster))?;
    folder.run("role create r --permission doc#view").await?.done();
    folder.run("relationship create group:g#member@user:a").await?.done();
    folder.run("tenant quota default --relationships 2 --grants 1").await?.done();
    for (noun, fitting, excess) in [
        ("relationship", "group:g#member@user:a\ngroup:g#member@user:b", "group:g#member@user:c"),
        ("grants", "subject,role,scope\nuser:a,r,doc:a", "user:b,r,doc:a"),
    ] {
        let line = format!("{noun} import - --dry-run");
        assert_eq!(folder.pipe(&line, fitting.as_bytes()).await?.status, Some(0));
        folder.pipe(&line, format!("{fitting}\n{excess}").as_bytes()).await?.assert_refused(&["quota"]);
    }
    cluster.finish()
}
