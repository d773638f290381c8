//! What a removal needs before it is proposed, such as its caller's rights, does not wait for a long command.

use anyhow::Result;
use portcullis_client::v1;
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::{requests, wait};
use serde_json::{Value, json};

use super::{Fixture, Layout, SCHEMA, SLOW};
use crate::callers::key_of;
use crate::checks::views;
use crate::credentials::Issuer;
use crate::shared_signals::ISSUER;

impl Fixture {
    /// Runs a call until the log has grown, and abandons it.
    pub(super) async fn until_logged(&self, call: impl Future) -> Result<()> {
        let last = async || {
            let client = self.cluster.client(1);
            let mut last = client
                .status(v1::StatusRequest {})
                .await?
                .nodes
                .iter()
                .map(|node| node.last_log)
                .max()
                .unwrap_or_default();
            if self.layout == Layout::Shard {
                let shard = client.get_shard_status(v1::GetShardStatusRequest { name: "wide".to_owned() }).await?;
                last +=
                    shard.status.unwrap_or_default().nodes.iter().map(|node| node.last_log).max().unwrap_or_default();
            }
            anyhow::Ok(last)
        };
        let before = last().await?;
        tokio::select! {
            logged = wait::until_true("a new entry", WAIT_TIMEOUT, async || Ok(last().await? > before)) => logged,
            _ = call => Ok(()),
        }
    }

    /// Asserts that a call ends credentials that are valid in `acme`, although it may not return.
    async fn assert_ends_credentials(&self, credentials: &[&str], call: impl Future) -> Result<()> {
        let accepted = async || {
            let mut count = 0;
            for credential in credentials {
                let client = self.cluster.node(1).client_of(credential)?.for_tenant("acme");
                count += usize::from(client.check(views("stays", "plan")).await.is_ok());
            }
            anyhow::Ok(count)
        };
        assert_eq!(accepted().await?, credentials.len());
        let calling = async {
            call.await;
            std::future::pending::<Result<()>>().await
        };
        tokio::select! {
            ended = wait::until_true("the credentials to end", WAIT_TIMEOUT, async || Ok(accepted().await? == 0)) => ended,
            never = calling => never,
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn removals_reach_the_log_behind_a_pending_schema() -> Result<()> {
    let Some(fixture) = Fixture::start(Layout::Root, "acme").await? else { return Ok(()) };
    fixture.run_in("system", 1, "grant user:owner admin tenant:acme").await?;
    let owner = key_of(fixture.cluster.client(1), "user:owner").await?.key;
    fixture.hold().await?;
    let client = fixture.cluster.client(1).for_tenant("acme");
    let schema = v1::WriteSchemaRequest { schema: format!("{SCHEMA}\ndefinition team {{}}"), ..<_>::default() };
    fixture.until_logged(client.write_schema(schema)).await?;
    fixture.until_logged(client.revoke_grants(requests::revoke("ann"))).await?;
    let client = fixture.cluster.node(1).client_of(&owner)?.for_tenant("acme");
    fixture.until_logged(client.revoke_grants(requests::revoke("leaver"))).await?;
    fixture.finish(&["ann", "leaver"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lock_in_all_tenants_passes_the_slow_one() -> Result<()> {
    // Tenants are visited in the order of their names.
    let Some(fixture) = Fixture::start(Layout::Root, "zenith").await? else { return Ok(()) };
    fixture.hold().await?;
    let lock = fixture.run_in("default", 1, "lock add user:ann --all-tenants --reason theft");
    fixture.assert_reaches_log("ann", lock).await?;
    fixture.finish(&["ann"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lock_in_all_tenants_does_not_need_a_fresh_list() -> Result<()> {
    let Some(fixture) = Fixture::start(Layout::Root, "acme").await? else { return Ok(()) };
    fixture.hold().await?;
    // Nothing overtakes a change in `system` that concerns the slow tenant.
    let quotas =
        v1::ConfigureTenantRequest { id: SLOW.to_owned(), lifted: vec!["grants".to_owned()], ..<_>::default() };
    fixture.until_logged(fixture.cluster.client(1).configure_tenant(quotas)).await?;
    let lock = fixture.run_in("default", 1, "lock add user:ann --all-tenants --reason theft");
    fixture.assert_reaches_log("ann", lock).await?;
    fixture.finish(&["ann"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_revokes_a_right_over_the_slow_tenant_and_holds_up_no_other() -> Result<()> {
    let Some(fixture) = Fixture::start(Layout::Root, "acme").await? else { return Ok(()) };
    fixture.run_in("system", 1, &format!("grant user:deputy admin tenant:{SLOW}")).await?;
    fixture.hold().await?;
    fixture.run_in("system", 2, &format!("revoke --subject user:deputy --scope tenant:{SLOW}")).await?;
    fixture.assert_ends("ann", fixture.run(1, "revoke ann")).await?;
    fixture.finish(&["ann"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn credentials_end_behind_their_own_tenant() -> Result<()> {
    let Some(fixture) = Fixture::start(Layout::Root, SLOW).await? else { return Ok(()) };
    let keys = fixture.folder.path().join("set.json");
    let trust = format!("--issuer {ISSUER} --audience client/* --jwks-file {}", keys.display());
    fixture.run(1, &format!("transmitter set idp {trust} --on session-revoked=lock,not-before")).await?;
    for user in ["ann", "leaver"] {
        fixture.run_in("system", 1, &format!("grant user:{user} admin tenant:acme")).await?;
    }
    let key = key_of(fixture.cluster.client(1), "user:leaver").await?.key;
    let token = |user| Issuer::new(1).token(3_600, &json!({"sub": user}));
    fixture.hold().await?;
    fixture.assert_ends_credentials(&[&key, &token("leaver")], fixture.run(1, "offboard user:leaver")).await?;
    fixture.assert_ends_credentials(&[&token("ann")], fixture.push_event(2)).await?;
    fixture.release().await?;
    for credential in [key, token("leaver"), token("ann")] {
        let client = fixture.cluster.node(1).client_of(&credential)?.for_tenant("acme");
        assert!(client.check(views("stays", "plan")).await.is_err());
    }
    for user in ["leaver", "ann"] {
        assert_eq!(fixture.decisions(user).await?, [v1::Decision::Deny; 3], "{user}");
    }
    fixture.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_groups_deletion_reaches_the_log_behind_its_own_tenant() -> Result<()> {
    let Some(fixture) = Fixture::start(Layout::Root, SLOW).await? else { return Ok(()) };
    let client = fixture.cluster.client(1).for_tenant(SLOW);
    let schema = format!("{SCHEMA}\ndefinition group {{\n relation member: user | group#member\n}}");
    client.write_schema(v1::WriteSchemaRequest { schema, ..<_>::default() }).await?;
    let provider = fixture.provider();
    let member = provider.create("/Users", json!({"userName": "member"})).await?;
    let members = json!([{"value": member.trim_start_matches("/Users/")}]);
    let group = provider.create("/Groups", json!({"displayName": "ops", "members": members})).await?;
    fixture.run(1, "grant group:ops#member viewer document:plan").await?;
    fixture.hold().await?;
    fixture.assert_reaches_log("member", provider.at(2, &format!("DELETE {group}"), &Value::Null)).await?;
    fixture.finish(&["member"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lock_that_cannot_suspend_an_administrator_does_not_delay_it() -> Result<()> {
    let Some(fixture) = Fixture::start(Layout::Root, SLOW).await? else { return Ok(()) };
    fixture.run_in("system", 1, &format!("grant user:owner admin tenant:{SLOW}")).await?;
    let owner = key_of(fixture.cluster.client(1), "user:owner").await?.key;
    let owner = fixture.cluster.node(1).client_of(&owner)?.for_tenant(SLOW);
    let schema = format!("{SCHEMA}\ndefinition group {{\n relation member: user\n}}");
    owner.write_schema(v1::WriteSchemaRequest { schema, ..<_>::default() }).await?;
    fixture.run(1, "relationship create group:bad#member@user:owner").await?;
    fixture.run(1, "lock add group:bad#member --reason incident").await?;
    fixture.hold().await?;
    fixture.until_logged(owner.create_lock(requests::lock("takeover", "user:root"))).await?;
    fixture.assert_reaches_log("ann", async { Ok(owner.revoke_grants(requests::revoke("ann")).await?) }).await?;
    fixture.assert_reaches_log("leaver", fixture.run(1, "revoke leaver")).await?;
    fixture.finish(&["ann", "leaver"]).await
}
