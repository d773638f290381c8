//! The copy of `system`: what a shard does with and without the root.

use std::time::Duration;

use portcullis_client::v1;
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::{requests, wait};

use super::{HOST, ROOT, Sharded, id_of};
use crate::callers::{assert_not_on_disks, right};
use crate::console::browser::Browser;
use crate::shell::assert_refused_in_time;

const HOSTS: [u64; 3] = [2, 3, 4];

#[tokio::test(flavor = "multi_thread")]
async fn no_node_accepts_a_caller_once_its_revocation_has_returned() -> anyhow::Result<()> {
    let sharded = Sharded::start(3, 0, &[]).await?;
    let system = sharded.cluster.client(HOST).for_tenant("system");
    for way in ["key", "right", "lock", "deactivation", "offboarding"] {
        let subject = format!("service:{way}");
        let granted = system.create_grant(right(&subject, "reader", "acme")).await?.grant.unwrap_or_default();
        let key = crate::callers::key_of(&system, &subject).await?;
        let clients = HOSTS.map(|node| sharded.cluster.node(node).client_of(&key.key).map(|it| it.for_tenant("acme")));
        let clients = clients.into_iter().collect::<Result<Vec<_>, _>>()?;
        for client in &clients {
            client.check(super::views("alice")).await?;
        }
        match way {
            "right" => drop(system.revoke_grants(requests::revoke(&granted.id)).await?),
            "lock" => drop(system.create_lock(requests::lock("", &subject)).await?),
            "key" => drop(sharded.must(ROOT, &format!("key revoke {}", id_of(&key))).await?),
            "deactivation" => {
                drop(sharded.must(ROOT, &format!("--tenant system deactivation add {subject} --reason left")).await?);
            }
            _ => drop(sharded.must(ROOT, &format!("--tenant acme offboard {subject} --reason left")).await?),
        }
        for client in &clients {
            let refused = client.check(super::views("alice")).await.expect_err(way);
            assert!(["UNAUTHENTICATED", "PERMISSION_DENIED"].contains(&refused.reason()), "{way}: {refused}");
        }
        if way == "offboarding" {
            let whoami = sharded.run_by(&key.key, ROOT, "whoami").await?;
            whoami.assert_refused(&["was revoked"]);
        }
    }
    sharded.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_end_of_a_contract_ends_the_rights_that_a_group_gives_in_a_shard() -> anyhow::Result<()> {
    let sharded = Sharded::start(1, 0, &[]).await?;
    sharded.cluster.client(ROOT).create_grant(right("group:ops#member", "reader", "acme")).await?;
    sharded.must(ROOT, "--tenant system relationship create group:ops#member@user:con").await?;
    let key = crate::callers::key_of(sharded.cluster.client(ROOT), "user:con").await?.key;
    assert_eq!(sharded.refusal(&key, HOST).await?, "");

    sharded.must(ROOT, "--tenant system external add user:con --sponsor user:root --until 3s").await?;
    let is_refused = async || Ok(!sharded.refusal(&key, HOST).await?.is_empty());
    wait::until_true("the shard to refuse the contractor", WAIT_TIMEOUT, is_refused).await?;
    sharded.must(ROOT, "--tenant system external remove user:con").await?;
    let key = crate::callers::key_of(sharded.cluster.client(ROOT), "user:con").await?.key;
    assert_eq!(sharded.refusal(&key, HOST).await?, "");
    sharded.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_quorum_write_of_a_right_does_not_claim_to_have_reached_the_shards() -> anyhow::Result<()> {
    let mut sharded = Sharded::start(1, 0, &[]).await?;
    sharded.cluster.kill(HOST)?;
    // The root has one member, so most of these are visible there before they are answered.
    for number in 0..20 {
        let options = Some(v1::WriteOptions { ack: v1::Ack::Quorum.into(), ..<_>::default() });
        let grant = v1::CreateGrantRequest { options, ..right(&format!("service:{number}"), "reader", "acme") };
        let position = sharded.cluster.client(ROOT).create_grant(grant).await?.position.unwrap_or_default();
        assert_eq!(position.acked(), v1::Ack::Quorum);
    }
    sharded.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shard_works_without_the_root_and_across_its_own_restart() -> anyhow::Result<()> {
    let mut sharded = Sharded::start(3, 0, &[]).await?;
    let leaked = sharded.holder("service:web", "reader").await?;
    let other = crate::callers::key_of(sharded.cluster.client(ROOT), "service:web").await?;
    sharded.cluster.kill(ROOT)?;
    for node in HOSTS {
        sharded.cluster.kill(node)?;
    }
    for node in HOSTS {
        sharded.cluster.restart_unready(node)?;
    }
    for node in HOSTS {
        sharded.until_serves(node).await?;
    }
    sharded.acme(3).create_grant(requests::grant("g2", "user:bob", "viewer", "document:plan")).await?;
    sharded.acme(4).revoke_grants(requests::revoke("g1")).await?;
    for node in HOSTS {
        assert!(sharded.may_view(&leaked.key, node, "bob").await??);
        assert!(!sharded.may_view(&leaked.key, node, "alice").await??);
    }
    assert_refused_in_time(&["shard `root` cannot be reached"], async || {
        sharded.run(HOST, "tenant list --timeout 1s").await
    })
    .await?;

    sharded.run(HOST, "shard block eu 0123456789ab").await?.assert_refused(&["key list"]);
    sharded.must(HOST, &format!("shard block eu {} --reason leaked", id_of(&leaked))).await?;
    for node in HOSTS {
        assert_eq!(sharded.refusal(&leaked.key, node).await?, "PERMISSION_DENIED");
        assert_eq!(sharded.refusal(&other.key, node).await?, "");
    }
    sharded.must(3, "shard block eu service:web --reason leaked").await?;
    assert_eq!(sharded.refusal(&other.key, 4).await?, "PERMISSION_DENIED");
    wait::until_true("the alarm", WAIT_TIMEOUT, async || {
        let status = sharded.run(HOST, "shard status eu").await?;
        Ok(format!("{status:?}").contains("SYSTEM_COPY_STALE"))
    })
    .await?;

    // The step in the tenant does not wait for the root.
    let offboard = "--tenant acme offboard user:bob --reason left --timeout 2s";
    assert_refused_in_time(&["`root`"], async || sharded.run(HOST, offboard).await).await?;
    assert!(!sharded.may_view(&sharded.admin, 3, "bob").await??);

    sharded.cluster.restart(ROOT).await?;
    sharded.holder("service:new", "reader").await?;
    assert_eq!(sharded.refusal(&other.key, ROOT).await?, "PERMISSION_DENIED", "a block outlasts the next copy");
    sharded.must(ROOT, "shard unblock eu service:web").await?;
    assert_eq!(sharded.refusal(&other.key, HOST).await?, "");
    assert_eq!(sharded.refusal(&leaked.key, HOST).await?, "PERMISSION_DENIED");
    sharded.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revocation_names_the_shard_that_it_has_not_reached() -> anyhow::Result<()> {
    let mut sharded = Sharded::start(1, 0, &[]).await?;
    let key = sharded.holder("service:web", "reader").await?;
    let filter = v1::GrantFilter { subject: "service:web".to_owned(), ..Default::default() };
    let revoke =
        v1::RevokeGrantsByFilterRequest { tenant: "system".to_owned(), filter: Some(filter), ..Default::default() };
    sharded.cluster.pause(HOST)?;
    let impatient = sharded.cluster.node(ROOT).client_within(Duration::from_secs(2))?;
    // The second call changes nothing, and must wait all the same.
    for _ in 0..2 {
        let unconfirmed = impatient.revoke_grants_by_filter(revoke.clone()).await.unwrap_err();
        assert_eq!(unconfirmed.reason(), "SHARD_UNCONFIRMED", "{unconfirmed}");
        assert!(unconfirmed.to_string().contains(": eu;"), "{unconfirmed}");
    }
    let unreachable = impatient.for_tenant("acme").check(super::views("alice")).await.unwrap_err();
    assert_eq!(unreachable.reason(), "SHARD_UNREACHABLE", "{unreachable}");
    // The root's own tenants and its membership do not depend on the shard.
    sharded.must(ROOT, "role create viewer --permission document#view").await?;
    sharded.must(ROOT, "cluster join-token create").await?;

    sharded.cluster.resume(HOST)?;
    sharded.cluster.client(ROOT).revoke_grants_by_filter(revoke).await?;
    assert_eq!(sharded.refusal(&key.key, HOST).await?, "PERMISSION_DENIED");
    sharded.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lock_in_a_tenant_suspends_the_rights_that_the_root_stores() -> anyhow::Result<()> {
    let sharded = Sharded::start(1, 0, &[]).await?;
    let key = sharded.holder("user:owner", "admin").await?.key;
    let delegate = |friend: &str| format!("--tenant system grant user:{friend} reader tenant:acme");
    sharded.run_by(&key, HOST, &delegate("first")).await?.done();
    sharded.must(ROOT, "--tenant acme lock add user:owner --reason stolen").await?;
    for node in [ROOT, HOST] {
        sharded.run_by(&key, node, &delegate("second")).await?.assert_refused(&["suspended"]);
    }
    sharded.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_abandoned_erasure_ends_in_every_shard_and_leaves_no_hash_of_the_name() -> anyhow::Result<()> {
    let sharded = Sharded::start(1, 0, &[]).await?;
    let subject = "user:alice";
    sharded.must(ROOT, &format!("--tenant system grant {subject} reader tenant:acme")).await?;
    let blocked = sharded.run(HOST, &format!("shard block eu {subject}")).await?;
    let mistyped = sharded.run(HOST, "shard block eu user:ALICE2").await?;
    sharded.must(HOST, &format!("shard unblock eu {subject}")).await?;
    // It leaves deactivations and a not-before time.
    sharded.must(ROOT, &format!("offboard {subject} --all-tenants")).await?;
    crate::erasures::begin_erasure(sharded.cluster.client(ROOT), subject).await?;
    let log = async |shard: &str| sharded.must(ROOT, &format!("audit tail --shard {shard} -n 1000")).await;
    portcullis_tests::wait::until_true("the erasure to be complete", crate::erasures::RESUME_TIMEOUT, async || {
        Ok(!log("eu").await?.contains(subject))
    })
    .await?;
    assert!(!log("root").await?.contains(subject));
    assert!(!sharded.must(ROOT, "--tenant acme grants get g1").await?.contains(subject));
    // The start of the name's SHA-256.
    assert!(!log("eu").await?.contains("dabd1db8d35ab131"));
    assert!(blocked.stderr.starts_with("it covers `user:alice`"), "{blocked:?}");
    assert!(mistyped.stderr.starts_with("warning: nothing in tenant `system`"), "{mistyped:?}");
    sharded.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erasure_searches_every_shard_before_it_changes_any() -> anyhow::Result<()> {
    let sharded = Sharded::start(1, 0, &[]).await?;
    let subject = "user:zq-marker";
    sharded.must(ROOT, &format!("--tenant system grant {subject} reader tenant:acme --id right")).await?;
    sharded.must(ROOT, &format!("--tenant acme grant {subject} viewer document:plan --id live")).await?;
    sharded.must(ROOT, "--tenant system revoke right").await?;
    sharded.run(ROOT, &format!("audit erase {subject}")).await?.assert_refused(&["`live`", "`acme`"]);
    assert!(sharded.must(ROOT, "--tenant system grants get right").await?.contains(subject));

    sharded.must(ROOT, "--tenant acme revoke live").await?;
    sharded.must(HOST, &format!("audit erase {subject}")).await?;
    for line in ["--tenant system grants get right", "--tenant acme grants get live", "audit tail --shard eu -o json"] {
        assert!(!sharded.must(ROOT, line).await?.contains(subject), "{line}");
    }
    // The copy goes on after the dump that an erasure causes.
    let key = sharded.holder("service:web", "reader").await?;
    assert_eq!(sharded.refusal(&key.key, HOST).await?, "");
    assert_not_on_disks(&sharded.cluster, &[ROOT], b"document:plan")?;
    sharded.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_administrator_of_a_tenant_lists_the_rights_over_it() -> anyhow::Result<()> {
    let sharded = Sharded::start(1, 0, &[]).await?;
    let boss = sharded.holder("user:boss", "admin").await?;
    sharded.holder("service:web", "reader").await?;
    let listed = sharded.run_by(&boss.key, HOST, "--tenant system grants list --scope tenant:acme").await?;
    assert!(listed.stdout.contains("service:web"), "{listed:?}");
    sharded.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn rights_over_all_tenants_do_not_reach_those_of_a_shard_that_blocks_their_holder() -> anyhow::Result<()> {
    let mut sharded = Sharded::start(1, 0, &[]).await?;
    let root = sharded.cluster.client(ROOT);
    root.create_grant(right("service:sync", "granter", "system")).await?;
    let key = crate::callers::key_of(root, "service:sync").await?.key;
    sharded.must(ROOT, "--tenant system grant user:owner admin tenant:acme --id owner").await?;
    sharded.must(ROOT, "shard block eu service:sync").await?;
    for line in [
        "grant user:friend granter tenant:acme",
        "grant user:friend granter tenant:system",
        "revoke owner",
        "revoke --subject user:owner",
        "revoke --subject user:owner --scope tenant:acme",
        "lock add user:friend --reason none",
    ] {
        sharded
            .run_by(&key, ROOT, &format!("--tenant system {line}"))
            .await?
            .assert_refused(&["blocked in shard `eu`"]);
    }
    sharded.run_by(&key, ROOT, "--tenant system grant user:friend granter tenant:default --id own").await?.done();
    sharded.run_by(&key, ROOT, "--tenant system revoke own").await?.done();

    // A revocation does not depend on the shard.
    sharded.must(ROOT, "shard unblock eu service:sync").await?;
    sharded.cluster.kill(HOST)?;
    let revoke = async || sharded.run_by(&key, ROOT, "--tenant system revoke owner --timeout 3s").await;
    assert_refused_in_time(&["not yet in force"], revoke).await?;
    assert!(sharded.must(ROOT, "--tenant system grants list --subject user:owner").await?.contains("REVOKED"));
    sharded.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sign_out_leaves_no_name_in_the_root() -> anyhow::Result<()> {
    let sharded = Sharded::start(1, 0, &[]).await?;
    let key = sharded.holder("user:owner", "admin").await?.key;
    Browser::with_key(&sharded.cluster, &key).await?.submit("/ui/sign-out", &[]).await?;
    let log = sharded.must(ROOT, "audit tail --shard root").await?;
    let record = log.lines().find(|line| line.contains("Signed out"));
    assert!(record.is_some_and(|record| !record.contains("user:owner")), "{log}");
    sharded.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_blocked_caller_cannot_pass_on_its_rights_through_the_root() -> anyhow::Result<()> {
    let sharded = Sharded::start(1, 0, &[]).await?;
    let key = sharded.holder("user:owner", "admin").await?;
    let delegate = "--tenant system grant user:friend admin tenant:acme";
    for blocked in ["user:owner", id_of(&key)] {
        sharded.must(ROOT, &format!("shard block eu {blocked}")).await?;
        sharded.run_by(&key.key, ROOT, delegate).await?.assert_refused(&["suspended"]);
        sharded.must(ROOT, &format!("shard unblock eu {blocked}")).await?;
    }
    sharded.run_by(&key.key, ROOT, delegate).await?.done();
    sharded.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_block_also_stops_the_writes_that_need_no_right() -> anyhow::Result<()> {
    let sharded = Sharded::start(1, 0, &[]).await?;
    let leaked = sharded.holder("user:eve", "admin").await?;
    let other = crate::callers::key_of(sharded.cluster.client(ROOT), "user:eve").await?;
    for user in ["eve", "bob"] {
        sharded.must(ROOT, &format!("--tenant system relationship create group:ops#member@user:{user}")).await?;
    }
    let policy = "--role admin --scope tenant:acme --who group:ops#member --max 1h --auto-approve-if true";
    sharded.must(ROOT, &format!("--tenant system entitlement create admin {policy}")).await?;
    let request = "--tenant system request create admin --beneficiary user:bob --reason work";
    let lines = [request.to_owned(), format!("key rotate {}", id_of(&other)), format!("key revoke {}", id_of(&other))];

    sharded.must(ROOT, &format!("shard block eu {}", id_of(&leaked))).await?;
    for line in &lines {
        sharded.run_by(&leaked.key, ROOT, line).await?.assert_refused(&["blocked in shard `eu`"]);
    }
    sharded.run_by(&leaked.key, ROOT, &format!("key rotate {}", id_of(&leaked))).await?.done();
    sharded.must(ROOT, &format!("shard unblock eu {}", id_of(&leaked))).await?;
    for line in &lines {
        sharded.run_by(&leaked.key, ROOT, line).await?.done();
    }
    sharded.cluster.finish()
}

#[cfg(test)]
mod slow {
    use futures::{StreamExt, TryStreamExt, stream};
    use portcullis_model::limit;

    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_caller_can_be_blocked_when_system_has_no_lock_left() -> anyhow::Result<()> {
        let sharded = Sharded::start(1, 0, &[]).await?;
        let key = sharded.holder("service:web", "reader").await?;
        let system = sharded.cluster.node(ROOT).client_within(WAIT_TIMEOUT)?.for_tenant("system");
        let lock = async |nth| system.create_lock(requests::lock("", &format!("user:u{nth}"))).await;
        stream::iter(0..limit::LOCKS_MAX).map(lock).buffer_unordered(4).try_collect::<Vec<_>>().await?;
        assert_eq!(sharded.refusal(&key.key, HOST).await?, "");
        sharded.must(HOST, "shard block eu service:web").await?;
        assert_eq!(sharded.refusal(&key.key, HOST).await?, "PERMISSION_DENIED");
        sharded.cluster.finish()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_block_holds_for_a_narrow_key_and_for_a_role_edit_while_its_shard_is_down() -> anyhow::Result<()> {
    let mut sharded = Sharded::start(1, 0, &[]).await?;
    let narrow = sharded.must(ROOT, "key create user:root --role granter").await?;
    let narrow = narrow.trim();
    let delegate = |user: &str| format!("--tenant system grant user:{user} granter tenant:acme");
    sharded.run_by(narrow, ROOT, &delegate("first")).await?.done();
    sharded.must(ROOT, &format!("shard block eu {}", narrow.split('_').nth(1).unwrap_or_default())).await?;
    sharded.run_by(narrow, ROOT, &delegate("second")).await?.assert_refused(&["is blocked in shard `eu`"]);

    let permissions = ["define", "escalate", "read"].map(|right| format!("--permission tenant#{right}")).join(" ");
    sharded.must(ROOT, &format!("--tenant system role create definer {permissions}")).await?;
    sharded.must(ROOT, "--tenant system role create small --permission tenant#read").await?;
    sharded.must(ROOT, "--tenant system grant service:definer definer tenant:system").await?;
    let key = sharded.must(ROOT, "key create service:definer").await?;
    sharded.must(ROOT, "shard block eu service:definer").await?;
    sharded.cluster.kill(HOST)?;
    let edit = "--tenant system role edit small --add-permission tenant#check --timeout 3s";
    assert_eq!(sharded.run_by(key.trim(), ROOT, edit).await?.status, Some(2));
    assert!(!sharded.must(ROOT, "--tenant system role get small").await?.contains("tenant#check"));
    sharded.cluster.finish()
}
