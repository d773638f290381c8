//! What a removal needs before it is proposed, such as its caller's rights, does not wait for a long command.

use anyhow::Result;
use portcullis_client::v1;
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::{requests, wait};

use super::{Fixture, Layout, SCHEMA, SLOW};
use crate::callers::key_of;

impl Fixture {
    /// Runs a call until the log has grown, and abandons it.
    async fn until_logged(&self, call: impl Future) -> Result<()> {
        let last = async || {
            let nodes = self.cluster.client(1).status(v1::StatusRequest {}).await?.nodes;
            anyhow::Ok(nodes.iter().map(|node| node.last_log).max())
        };
        let before = last().await?;
        tokio::select! {
            logged = wait::until_true("a new entry", WAIT_TIMEOUT, async || Ok(last().await? > before)) => logged,
            _ = call => Ok(()),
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
