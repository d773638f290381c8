//! What other tenants keep while a long command runs: their queue, their quotas, their checks and the revocation of keys.

use anyhow::Result;
use portcullis_client::v1;
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::wait;

use super::{Fixture, Layout, NODES, SLOW};
use crate::callers::key_of;
use crate::checks::{may_view, views};

impl Fixture {
    /// Asserts that every node allows a user in a linearizable check.
    async fn assert_allowed(&self, user: &str) -> Result<()> {
        for node in NODES {
            self.run(node, &format!("check user:{user} view document:plan")).await?;
        }
        Ok(())
    }

    async fn move_slow_tenant_to_root(&self) -> Result<()> {
        self.run_in("default", 1, &format!("tenant delete {SLOW}")).await?;
        self.run_in("default", 1, &format!("tenant create {SLOW} --shard root")).await.map(drop)
    }

    /// Revokes a key, whose answer waits, and waits until the shard refuses it.
    async fn assert_key_ends(&self, key: &v1::CreateApiKeyResponse) -> Result<()> {
        let client = self.cluster.node(2).client_of(&key.key)?.for_tenant(self.tenant);
        let works = async || {
            let answer = tokio::time::timeout(WAIT_TIMEOUT / 10, client.check(views("stays", "plan"))).await;
            matches!(answer, Ok(Ok(_)))
        };
        wait::until_true("the key to work", WAIT_TIMEOUT, async || Ok(works().await)).await?;
        let id = key.api_key.clone().unwrap_or_default().id;
        let revoking = async {
            drop(self.run(1, &format!("key revoke {id}")).await);
            std::future::pending().await
        };
        tokio::select! {
            ended = wait::until_true("the key to stop working", WAIT_TIMEOUT, async || Ok(!works().await)) => ended,
            never = revoking => never,
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn early_answers_free_the_queue_and_count_towards_quotas() -> Result<()> {
    let Some(fixture) = Fixture::start(Layout::Root, "acme").await? else { return Ok(()) };
    fixture.run(1, "tenant quota acme --grants 304").await?;
    fixture.hold().await?;
    for number in 0..300 {
        fixture.grant(&format!("u{number}")).await?;
    }
    let refused = fixture.grant("over").await.unwrap_err().to_string();
    assert!(refused.contains("quota of 304 grants"), "{refused}");
    fixture.run(1, "revoke ann").await?;
    fixture.grant("over").await?;
    fixture.finish(&["ann"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removal_by_label_holds_up_no_other_check() -> Result<()> {
    let Some(fixture) = Fixture::start(Layout::Root, "acme").await? else { return Ok(()) };
    let job = v1::CreateGrantRequest { session: "run".to_owned(), ..may_view("job", "plan") };
    fixture.cluster.client(1).for_tenant("acme").create_grant(job).await?;
    fixture.run_in("system", 1, "grant service:job reader tenant:acme --session run").await?;
    fixture.hold().await?;
    fixture.assert_ends("job", fixture.run(2, "revoke --session run")).await?;
    fixture.assert_allowed("stays").await?;
    fixture.run_in("system", 2, "revoke --session run").await?;
    fixture.assert_allowed("stays").await?;
    fixture.finish(&["job"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn neither_its_administrator_nor_a_change_of_the_cluster_holds_up_other_tenants() -> Result<()> {
    let Some(mut fixture) = Fixture::start(Layout::Root, "acme").await? else { return Ok(()) };
    fixture.run_in("system", 1, "grant user:boss admin tenant:slow").await?;
    fixture.run_in("system", 1, "grant user:clerk reader tenant:slow --id clerk").await?;
    let mut key = fixture.run_in("default", 1, "key create user:boss").await?;
    fixture.hold().await?;
    std::mem::swap(&mut fixture.key, &mut key);
    fixture.run_in("system", 1, "revoke clerk").await?;
    fixture.key = key;
    fixture.until_logged(fixture.run(1, "cluster lease-config set --lag 500ms")).await?;
    fixture.assert_ends("ann", fixture.run(2, "revoke ann")).await?;
    fixture.finish(&["ann"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revoked_key_stops_working_whichever_shard_is_slow() -> Result<()> {
    let Some(fixture) = Fixture::start(Layout::Shard, "acme").await? else { return Ok(()) };
    for is_in_root in [false, true] {
        if is_in_root {
            fixture.move_slow_tenant_to_root().await?;
        }
        let client = fixture.cluster.client(1);
        let keys = [key_of(client, "user:root").await?, key_of(client, "user:root").await?];
        fixture.hold_at(if is_in_root { 1 } else { NODES.len() }).await?;
        for key in &keys {
            fixture.assert_key_ends(key).await?;
        }
        fixture.assert_allowed("stays").await?;
        fixture.release().await?;
    }
    fixture.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_is_revoked_behind_a_new_tenant_or_a_barrier_in_a_slow_root() -> Result<()> {
    let Some(fixture) = Fixture::start(Layout::Shard, "acme").await? else { return Ok(()) };
    fixture.move_slow_tenant_to_root().await?;
    let client = fixture.cluster.client(1);
    let keys = [key_of(client, "user:root").await?, key_of(client, "user:root").await?];
    fixture.hold_at(1).await?;
    fixture.until_logged(fixture.run(1, "tenant create newer --shard wide")).await?;
    fixture.assert_key_ends(&keys[0]).await?;
    fixture.until_logged(fixture.run(1, "tenant quota slow --grants 99")).await?;
    let id = keys[1].api_key.clone().unwrap_or_default().id;
    fixture.until_logged(fixture.run(1, &format!("key revoke {id}"))).await?;
    fixture.release().await?;
    let revoked = fixture.cluster.node(1).client_of(&keys[1].key)?;
    assert!(revoked.who_am_i(v1::WhoAmIRequest::default()).await.is_err());
    fixture.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shard_does_not_let_a_caller_leave_a_locked_group_early() -> Result<()> {
    let Some(fixture) = Fixture::start(Layout::Shard, "acme").await? else { return Ok(()) };
    fixture.move_slow_tenant_to_root().await?;
    let eve = fixture.run(1, "key create user:eve").await?;
    for line in [
        "grant user:eve reader tenant:acme",
        "relationship create group:a#member@user:eve",
        "lock add group:a#member --reason test",
        "lock add group:b#member --reason test",
    ] {
        fixture.run_in("system", 1, line).await?;
    }
    let later = key_of(fixture.cluster.client(1), "user:root").await?;
    fixture.hold_at(1).await?;
    for line in ["relationship create group:b#member@user:eve", "relationship delete group:a#member@user:eve"] {
        fixture.until_logged(fixture.run_in("system", 1, line)).await?;
    }
    // The shard has then copied whatever it copies of those two.
    fixture.assert_key_ends(&later).await?;
    let eve = fixture.cluster.node(2).client_of(&eve)?.for_tenant("acme");
    assert!(eve.check(views("stays", "plan")).await.is_err());
    fixture.finish(&[]).await
}
