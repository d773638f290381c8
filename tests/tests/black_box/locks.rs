//! A lock overrides every grant on every node, from its acknowledgement until it ends.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::Context;
use futures::future::try_join_all;
use futures::{StreamExt, TryStreamExt, stream};
use portcullis_client::{Client, v1};
use portcullis_model::{Timestamp, limit};
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::{Cluster, requests, wait};
use portcullis_wire::timestamp;
use v1::Decision::{Allow, Deny};
use v1::create_lock_request::Until;
use v1::grant::State;

use crate::callers::{key_of, right};
use crate::checks::{VIEWER, assert_allowed, assert_denied, make_viewer, may_view, views};
use crate::revocation::touch;
use crate::shell::run_in;

/// The number of times that each target is locked.
const ROUNDS: usize = 5;

/// Creates a user in a group that can view a folder's contents.
async fn prepare(client: &Client) -> anyhow::Result<()> {
    make_viewer(client).await?;
    client.write_relationships(touch(&["group:eng#member@user:alice", "document:plan#parent@folder:q3"])).await?;
    client.create_grant(requests::grant("g1", "group:eng#member", VIEWER, "folder:q3")).await?;
    Ok(())
}

/// Repeats a check on one node. A check that runs entirely while a lock is in force must be denied. `turns` counts the
/// transitions, and is odd while a lock is in force.
pub(crate) async fn check_continuously(
    client: &Client,
    turns: &AtomicUsize,
    done: &AtomicBool,
) -> anyhow::Result<usize> {
    let mut denied = 0;
    while !done.load(Ordering::SeqCst) {
        let before = turns.load(Ordering::SeqCst);
        let decision = client.check(views("alice", "plan")).await?.decision();
        let was_locked = before % 2 == 1 && turns.load(Ordering::SeqCst) == before;
        assert!(!was_locked || decision == Deny, "a node returned {decision:?} while the lock was in force");
        denied += usize::from(was_locked);
    }
    Ok(denied)
}

#[tokio::test(flavor = "multi_thread")]
async fn no_node_allows_after_a_lock() -> anyhow::Result<()> {
    let cluster = Cluster::start_with_spilling_node(3).await?;
    prepare(cluster.client(1)).await?;
    let question = views("alice", "plan");
    assert_allowed(&cluster, &question).await;
    let (turns, done) = (AtomicUsize::new(0), AtomicBool::new(false));
    let lock = async {
        let mut node = (1..=3).cycle();
        let mut next = || cluster.client(node.next().unwrap_or(1));
        for _ in 0..ROUNDS {
            for target in ["user:alice", "group:eng#member", "document:plan", "folder:q3"] {
                next().create_lock(requests::lock("out", target)).await?;
                turns.fetch_add(1, Ordering::SeqCst);
                assert_denied(&cluster, &question).await;
                turns.fetch_add(1, Ordering::SeqCst);
                next().delete_lock(requests::unlock("out")).await?;
                assert_allowed(&cluster, &question).await;
            }
        }
        done.store(true, Ordering::SeqCst);
        anyhow::Ok(())
    };
    let asked = try_join_all((1..=3).map(|id| check_continuously(cluster.client(id), &turns, &done)));
    let ((), denied) = tokio::try_join!(lock, asked)?;
    assert!(denied.iter().sum::<usize>() > 0, "no check ran while a lock was in force");
    cluster.agreed_hash().await?;
    cluster.finish()
}

/// Locks `count` further usersets of each of three kinds, and returns each node's visits for an allowed check.
async fn visits_beside_locks(cluster: &Cluster, prefix: &str, count: usize) -> anyhow::Result<Vec<u64>> {
    for relation in ["member", "lead", "all"] {
        let lock = |n| requests::lock(&format!("{prefix}{n}-{relation}"), &format!("group:{prefix}{n}#{relation}"));
        try_join_all((0..count).map(|n| cluster.client(1).create_lock(lock(n)))).await?;
    }
    cluster.agreed_hash().await?;
    let mut visits = Vec::new();
    for node in 1..=3 {
        let answer = cluster.client(node).check(views("alice", "plan")).await?;
        assert_eq!(answer.decision(), Allow);
        visits.push(answer.visited);
    }
    Ok(visits)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_check_skips_unrelated_locks_and_obeys_the_others() -> anyhow::Result<()> {
    let cluster = Cluster::start_with_spilling_node(3).await?;
    let client = cluster.client(1);
    let schema = "definition user {} definition folder {}
        definition document { relation parent: folder relation viewer: user permission view = viewer }
        definition group { relation member: user | group#member relation lead: user:* permission all = member + lead }";
    client.write_schema(v1::WriteSchemaRequest { schema: schema.to_owned(), ..Default::default() }).await?;
    prepare(client).await?;
    client.write_relationships(touch(&["group:staff#member@group:eng#member", "group:open#lead@user:*"])).await?;
    let few = visits_beside_locks(&cluster, "a", 20).await?;
    let many = visits_beside_locks(&cluster, "b", 80).await?;
    assert!(few.iter().zip(&many).all(|(few, many)| many * 10 <= few * 13), "{few:?} visits became {many:?}");
    let question = views("alice", "plan");
    for target in ["group:staff#member", "group:staff#all", "group:open#lead", "group:open#all"] {
        for id in ["first", "second"] {
            client.create_lock(requests::lock(id, target)).await?;
        }
        for id in ["first", "second"] {
            assert_denied(&cluster, &question).await;
            client.delete_lock(requests::unlock(id)).await?;
        }
        assert_allowed(&cluster, &question).await;
    }
    cluster.finish()
}

fn now() -> anyhow::Result<Timestamp> {
    Ok(Timestamp(i64::try_from(SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis())?))
}

async fn state(client: &Client, id: &str) -> anyhow::Result<State> {
    let request = v1::GetGrantRequest { id: id.to_owned(), ..v1::GetGrantRequest::default() };
    Ok(client.get_grant(request).await?.grant.unwrap_or_default().state())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lock_ends_by_itself_although_the_leader_dies() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(3).await?;
    prepare(cluster.client(1)).await?;
    let until = Some(Until::Duration(Duration::from_secs(5).try_into()?));
    let leader = cluster.leader().await?;
    let request = v1::CreateLockRequest { until, ..requests::lock("", "group:eng#member") };
    let lock = cluster.client(leader).create_lock(request).await?.lock.unwrap_or_default();
    assert!(lock.id.starts_with("l-"), "{lock:?}");
    let end = timestamp("end", lock.end.as_ref().context("the lock has no end")?)?;
    let other = 1 + leader % 3;
    assert_eq!(state(cluster.client(other), "g1").await?, State::Suspended);
    cluster.kill(leader)?;
    wait::closely_until_true("every node to allow", WAIT_TIMEOUT, async || {
        let answers = cluster.ask(&views("alice", "plan")).await;
        let allowed = answers.iter().filter(|(_, answer)| *answer == Ok(Allow)).count();
        let answered = now()?;
        assert!(allowed == 0 || answered >= end, "at {answered}, before {end}: {answers:?}");
        Ok(allowed == answers.len())
    })
    .await?;
    assert_eq!(state(cluster.client(other), "g1").await?, State::Active);
    let request = v1::GetLockRequest { id: lock.id, ..v1::GetLockRequest::default() };
    assert_eq!(cluster.client(other).get_lock(request).await.unwrap_err().reason(), "LOCK_NOT_FOUND");
    cluster.restart(leader).await?;
    assert_allowed(&cluster, &views("alice", "plan")).await;
    cluster.agreed_hash().await?;
    cluster.finish()
}

async fn resources(client: &Client, subject: &str) -> anyhow::Result<Vec<String>> {
    let request = v1::LookupResourcesRequest {
        subject: subject.to_owned(),
        permission: "view".to_owned(),
        resource_type: "document".to_owned(),
        ..v1::LookupResourcesRequest::default()
    };
    let found: Vec<_> = client.lookup_resources(request).await?.try_collect().await?;
    Ok(found.into_iter().flat_map(|message| message.resources).map(|found| found.resource).collect())
}

/// Returns the subjects, each followed by its exclusions.
async fn subjects(client: &Client, resource: &str) -> anyhow::Result<Vec<String>> {
    let request = v1::LookupSubjectsRequest {
        permission: "view".to_owned(),
        resource: resource.to_owned(),
        subject_type: "user".to_owned(),
        ..v1::LookupSubjectsRequest::default()
    };
    let found: Vec<_> = client.lookup_subjects(request).await?.try_collect().await?;
    let words = |found: v1::FoundSubject| {
        let excluded = found.excluded.iter().map(|excluded| format!(" -{}", excluded.subject));
        format!("{}{}", found.subject, excluded.collect::<String>())
    };
    Ok(found.into_iter().flat_map(|message| message.subjects).map(words).collect())
}

async fn permissions(client: &Client, subject: &str, resource: &str) -> anyhow::Result<Vec<String>> {
    let (subject, resource) = (subject.to_owned(), resource.to_owned());
    let request = v1::LookupPermissionsRequest { subject, resource, ..v1::LookupPermissionsRequest::default() };
    Ok(client.lookup_permissions(request).await?.permissions)
}

#[tokio::test(flavor = "multi_thread")]
async fn lookups_and_batches_leave_out_what_is_locked() -> anyhow::Result<()> {
    let cluster = Cluster::start_with_spilling_node(3).await?;
    let root = cluster.client(1);
    prepare(root).await?;
    root.write_relationships(touch(&["document:memo#parent@folder:q3", "group:eng#member@user:bob"])).await?;
    root.create_grant(requests::grant("all", "user:*", VIEWER, "document:open")).await?;
    assert_eq!(resources(cluster.client(2), "user:alice").await?, ["document:memo", "document:open", "document:plan"]);
    root.create_lock(requests::lock("", "user:bob")).await?;
    root.create_lock(requests::lock("", "document:memo")).await?;
    for id in 1..=3 {
        let client = cluster.client(id);
        assert_eq!(resources(client, "user:alice").await?, ["document:open", "document:plan"], "node {id}");
        assert!(resources(client, "user:bob").await?.is_empty(), "node {id}");
        assert_eq!(subjects(client, "document:plan").await?, ["user:alice"], "node {id}");
        assert!(subjects(client, "document:memo").await?.is_empty(), "node {id}");
        assert_eq!(subjects(client, "document:open").await?, ["user:* -user:bob"], "node {id}");
        assert_eq!(permissions(client, "user:alice", "document:plan").await?, ["view"], "node {id}");
        assert!(permissions(client, "user:alice", "document:memo").await?.is_empty(), "node {id}");
        let asked = [("alice", "plan"), ("alice", "memo"), ("bob", "plan"), ("alice", "open")];
        let items = asked.into_iter().filter_map(|(user, document)| views(user, document).item).collect();
        let batch = client.batch_check(v1::BatchCheckRequest { items, ..v1::BatchCheckRequest::default() }).await?;
        let answers: Vec<_> =
            batch.results.iter().map(|result| (result.decision(), result.grant_id.as_str())).collect();
        assert_eq!(answers, [(Allow, "g1"), (Deny, ""), (Deny, ""), (Allow, "all")], "node {id}");
    }
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_cli_adds_shows_and_removes_locks() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    prepare(cluster.client(1)).await?;
    let environment = [("PORTCULLIS_ENDPOINT", cluster.node(1).client_address.as_str())];
    let run = async |args: &[&str]| run_in(&environment, args).await;
    let add = ["lock", "add", "group:eng#member", "--until", "2100-01-01T00:00:00Z", "--reason", "a leak"];
    let made: serde_json::Value = serde_json::from_str(&run(&[&add[..], &["-o", "json"]].concat()).await?.done())?;
    let (id, revision) = (made["id"].as_str().context("no id")?, made["createdRevision"].to_string());
    assert_eq!(made["target"], "group:eng#member", "{made}");
    assert_eq!(run(&["lock", "add", "user:eve", "--id", "out", "--reason", "theft"]).await?.done(), "out\n");

    let check = ["check", "user:alice", "view", "document:plan"];
    let explained = run(&[&check[..], &["--explain"]].concat()).await?;
    assert_eq!(explained.status, Some(1), "{explained:?}");
    for part in [id, "group:eng#member", "2100-01-01T00:00:00Z", "a leak"] {
        assert!(explained.stdout.contains(part), "{part} in {explained:?}");
    }
    let listed = run(&["lock", "list"]).await?.done();
    assert!(listed.contains("a leak") && listed.contains("theft"), "{listed}");
    assert!(run(&["grants", "list"]).await?.done().contains("SUSPENDED"));
    assert!(run(&["lock", "get", id]).await?.done().contains("group:eng#member is locked until 2100-01-01T00:00:00Z"));

    assert_eq!(run(&["lock", "remove", id, "--reason", "found"]).await?.done(), format!("lock {id} removed\n"));
    assert_eq!(run(&check).await?.status, Some(0));
    assert!(run(&["grants", "list"]).await?.done().contains("ACTIVE"));
    // Historical reads see the lock.
    assert_eq!(run(&[&check[..], &["--at", &revision]].concat()).await?.status, Some(1));
    assert!(run(&["lock", "list", "--at", &revision]).await?.done().contains("a leak"));
    assert!(run(&["grants", "list", "--at", &revision]).await?.done().contains("SUSPENDED"));
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn only_system_is_limited_to_a_thousand_locks() -> anyhow::Result<()> {
    const AT_ONCE: usize = 100;
    let cluster = Cluster::start(1).await?;
    let other = cluster.node(1).client_within(WAIT_TIMEOUT)?;
    let suspend = |nth: usize| other.create_lock(requests::lock("", &format!("group:g{nth}#member")));
    stream::iter(0..=limit::LOCKS_MAX).map(suspend).buffer_unordered(AT_ONCE).try_collect::<Vec<_>>().await?;
    let client = other.for_tenant("system");
    let make = |nth: usize| client.create_lock(requests::lock("", &format!("user:u{nth}")));
    stream::iter(0..limit::LOCKS_MAX).map(make).buffer_unordered(AT_ONCE).try_collect::<Vec<_>>().await?;
    let refused = make(limit::LOCKS_MAX).await.unwrap_err();
    assert_eq!(refused.reason(), "TOO_MANY_LOCKS", "{refused}");
    assert!(refused.to_string().contains("1000"), "{refused}");
    let mut request = v1::ListLocksRequest { page_size: 300, ..v1::ListLocksRequest::default() };
    let mut ids = Vec::new();
    while ids.is_empty() || !request.page_token.is_empty() {
        let page = client.list_locks(request.clone()).await?;
        ids.extend(page.locks.into_iter().map(|lock| lock.id));
        request.page_token = page.next_page_token;
    }
    assert_eq!(ids.len(), limit::LOCKS_MAX);
    client.delete_lock(requests::unlock(&ids[0])).await?;
    make(limit::LOCKS_MAX).await?;
    cluster.finish()
}

/// A lock in tenant `system`.
fn keep_out(id: &str, target: &str) -> v1::CreateLockRequest {
    v1::CreateLockRequest { tenant: "system".to_owned(), ..requests::lock(id, target) }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_caller_that_is_locked_in_system_is_denied() -> anyhow::Result<()> {
    let cluster = Cluster::start_authenticated(3, &[]).await?;
    let root = cluster.client(1);
    make_viewer(root).await?;
    root.create_grant(may_view("alice", "plan")).await?;
    root.create_grant(right("user:eve", "admin", "default")).await?;
    let key = key_of(root, "user:eve").await?.key;
    let calls = async |expected: Option<&str>| {
        for node in 1..=3 {
            let eve = cluster.node(node).client_of(&key)?;
            let checked = eve.check(views("alice", "plan")).await;
            let refused = checked.as_ref().err().map(|refused| refused.reason().to_owned());
            assert_eq!(refused.as_deref(), expected, "node {node}: {checked:?}");
        }
        anyhow::Ok(())
    };
    let unlock = v1::DeleteLockRequest { tenant: "system".to_owned(), ..requests::unlock("out") };
    calls(None).await?;
    for target in ["user:eve", "tenant:default"] {
        cluster.client(2).create_lock(keep_out("out", target)).await?;
        calls(Some("PERMISSION_DENIED")).await?;
        // A locked caller is denied even calls that need no permission.
        let who = cluster.node(1).client_of(&key)?.who_am_i(v1::WhoAmIRequest::default()).await;
        assert_eq!(who.is_err(), target == "user:eve", "{target}: {who:?}");
        cluster.client(3).delete_lock(unlock.clone()).await?;
        calls(None).await?;
    }

    // No lock may lock out the last administrator.
    for target in ["user:root", "tenant:system"] {
        let refused = root.create_lock(keep_out("", target)).await.unwrap_err();
        assert_eq!(refused.reason(), "LAST_ADMINISTRATOR", "{target}: {refused}");
    }
    root.create_grant(right("user:second", "admin", "system")).await?;
    let second = cluster.node(1).client_of(&key_of(root, "user:second").await?.key)?;
    second.create_lock(keep_out("out", "user:root")).await?;
    assert_eq!(root.check(views("alice", "plan")).await.unwrap_err().reason(), "PERMISSION_DENIED");
    second.delete_lock(unlock).await?;
    assert_eq!(root.check(views("alice", "plan")).await?.decision(), Allow);
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lock_on_a_group_suspends_a_granter_who_is_in_it_by_token() -> anyhow::Result<()> {
    let (issuer, folder) = (crate::credentials::Issuer::new(1), tempfile::tempdir()?);
    let callers = crate::credentials::write(folder.path(), "callers.toml", &issuer.trusted(folder.path())?)?;
    let cluster = Cluster::start_authenticated(1, &["--callers-file", &callers]).await?;
    cluster.client(1).create_grant(crate::callers::right("group:eng#member", "granter", "default")).await?;
    let alice =
        cluster.node(1).client_of(&issuer.token(3_600, &serde_json::json!({"sub": "alice", "groups": ["eng"]})))?;
    alice.create_lock(requests::lock("first", "user:bob")).await?;
    cluster.client(1).create_lock(requests::lock("incident", "group:eng#member")).await?;
    let refused = alice.create_lock(requests::lock("second", "user:cy")).await.unwrap_err();
    assert!(refused.to_string().contains("are suspended"), "{refused}");
    cluster.finish()
}
