//! Calls beside a long command. A failpoint holds it inside `apply` at every node until the test ends, so no test measures time.

use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use portcullis_client::v1;
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::{Cluster, requests, wait};
use serde_json::json;
use tempfile::TempDir;

use crate::callers::key_of;
use crate::checks::{make_viewer, may_view, views};
use crate::credentials::{Issuer, write};
use crate::curl::send;
use crate::scim::Provider;
use crate::shared_signals::{ISSUER, key_set, signed};
use crate::shell::run_in;

mod archive;
mod bans;
mod every_method;
mod isolation;
mod prerequisites;

const NODES: [u64; 3] = [1, 2, 3];
/// The failpoint, and the tenant whose commands it holds.
const POINT: &str = "state.slow-tenant-command";
const SLOW: &str = "slow";
const SCHEMA: &str = "use grants\ndefinition user {}\n\
    definition document {\n relation banned: user\n permission view = granted - banned\n}";
/// Commands that each end the access of `user:NAME`.
const REMOVALS: [&str; 6] = [
    "revoke NAME",
    "revoke --subject user:NAME",
    "relationship create document:plan#banned@user:NAME",
    "lock add user:NAME --reason incident",
    "deactivation add user:NAME",
    "offboard user:NAME --keep-credentials",
];

struct Fixture {
    cluster: Cluster,
    layout: Layout,
    /// An administrator's key that expires.
    key: String,
    /// The tenant that is called.
    tenant: &'static str,
    /// The SCIM path of `user:provisioned`.
    provisioned: String,
    folder: TempDir,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Layout {
    /// Three voters, of which the last has no lease.
    Root,
    /// A shard whose nodes are in different regions, so that followers acknowledge writes themselves.
    Shard,
}

impl Fixture {
    /// Returns `None` for a binary without failpoints.
    async fn start(layout: Layout, tenant: &'static str) -> Result<Option<Self>> {
        if !has_failpoints().await? {
            return Ok(None);
        }
        let folder = tempfile::tempdir()?;
        let callers = write(folder.path(), "callers.toml", &Issuer::new(1).trusted(folder.path())?)?;
        let voters = if layout == Layout::Root { 3 } else { 1 };
        let mut cluster = Cluster::start_authenticated(voters, &["--callers-file", &callers]).await?;
        if layout == Layout::Shard {
            cluster.add_node_without_root(2, "eu-west").await?;
            cluster.add_node_without_root(3, "us-east").await?;
        }
        for node in NODES {
            let tripwires = folder.path().join(node.to_string());
            fs::create_dir(&tripwires)?;
            cluster.terminate(node).await?;
            cluster.restart_adjusted(node, |command| {
                command.env("PORTCULLIS_FAILPOINTS", &tripwires);
            })?;
            cluster.until_ready(node).await?;
        }
        let key = key_of(cluster.client(1), "user:root").await?.key;
        let mut fixture = Self { cluster, layout, key, tenant, provisioned: String::new(), folder };
        fixture.place(layout).await?;
        fixture.furnish().await?;
        Ok(Some(fixture))
    }

    async fn place(&self, layout: Layout) -> Result<()> {
        let (line, place) = match layout {
            Layout::Root => ("cluster lease-config set --roster 1,2", ""),
            Layout::Shard => ("shard create wide --nodes 1,2,3", "--shard wide"),
        };
        self.run_in("default", 1, line).await?;
        for tenant in [SLOW, "acme", "zenith"] {
            self.run_in("default", 1, &format!("tenant create {tenant} {place}")).await?;
        }
        if layout == Layout::Shard {
            return Ok(());
        }
        wait::until_true("only node 3 to have no lease", WAIT_TIMEOUT, async || {
            let nodes = self.cluster.client(1).status(v1::StatusRequest {}).await?.nodes;
            Ok(nodes.iter().all(|node| node.lease.as_ref().is_some_and(|lease| lease.held) == (node.id != 3)))
        })
        .await
    }

    async fn furnish(&mut self) -> Result<()> {
        self.key = self.run_in("default", 1, "key create user:root --for 90d").await?;
        let client = self.cluster.client(1).for_tenant(self.tenant);
        client.write_schema(v1::WriteSchemaRequest { schema: SCHEMA.to_owned(), ..<_>::default() }).await?;
        make_viewer(&client).await?;
        let keys = write(self.folder.path(), "set.json", &key_set())?;
        let trust = format!("--issuer {ISSUER} --audience client/* --jwks-file {keys}");
        self.run(1, &format!("transmitter set idp {trust} --on session-revoked=lock")).await?;
        self.run(1, "scim enable --user user:{userName}").await?;
        self.provisioned = self.provider().create("/Users", json!({"userName": "provisioned"})).await?;
        for user in ["ann", "provisioned", "leaver", "stays"] {
            self.grant(user).await?;
        }
        Ok(())
    }

    async fn grant(&self, user: &str) -> Result<()> {
        let grant = v1::CreateGrantRequest { id: user.to_owned(), ..may_view(user, "plan") };
        self.cluster.client(1).for_tenant(self.tenant).create_grant(grant).await?;
        Ok(())
    }

    async fn run(&self, node: u64, line: &str) -> Result<String> {
        self.run_in(self.tenant, node, line).await
    }

    async fn run_in(&self, tenant: &str, node: u64, line: &str) -> Result<String> {
        let authorities = self.cluster.authorities(1).display().to_string();
        let environment = [
            ("PORTCULLIS_API_KEY", self.key.as_str()),
            ("PORTCULLIS_CA_FILE", authorities.as_str()),
            ("PORTCULLIS_ENDPOINT", self.cluster.node(node).client_address.as_str()),
            ("PORTCULLIS_TENANT", tenant),
        ];
        let words: Vec<&str> = ["--timeout", "25s"].into_iter().chain(line.split_whitespace()).collect();
        let output = run_in(&environment, &words).await?;
        ensure!(output.status == Some(0), "`{line}` at node {node}: {output:?}");
        Ok(output.stdout.trim().to_owned())
    }

    fn provider(&self) -> Provider<'_> {
        Provider { cluster: &self.cluster, key: &self.key, tenant: self.tenant }
    }

    async fn deactivate_by_scim(&self, node: u64) -> Result<()> {
        let operations = json!([{"op": "replace", "value": {"active": false}}]);
        let body = json!({"schemas": ["urn:ietf:params:scim:api:messages:2.0:PatchOp"], "Operations": operations});
        let reply = self.provider().at(node, &format!("PATCH {}", self.provisioned), &body).await?;
        ensure!(reply.status == 200, "SCIM: {reply:?}");
        Ok(())
    }

    /// Pushes a security event that locks `user:ann`.
    async fn push_event(&self, node: u64) -> Result<()> {
        let url = format!("https://{}/t/{}/ssf/idp", self.cluster.node(node).http_address, self.tenant);
        let authorities = self.cluster.authorities(1).display().to_string();
        let bearer = format!("Authorization: Bearer {}", self.key);
        let args = ["--cacert", &authorities, "-H", &bearer, "-H", "Content-Type: application/secevent+jwt"];
        let reply = send(&url, &args, Some(signed(1, "event", &json!({})).as_bytes())).await?;
        ensure!(reply.status == 202, "the event: {reply:?}");
        Ok(())
    }

    /// Returns each node's decision of a fail-closed check. A plain one would wait for a removal that is not applied.
    async fn decisions(&self, user: &str) -> Result<Vec<v1::Decision>> {
        let consistency = Some(v1::Consistency { mode: Some(v1::consistency::Mode::FailClosed(true)) });
        let check = v1::CheckRequest { tenant: self.tenant.to_owned(), consistency, ..views(user, "plan") };
        let answers = self.cluster.ask(&check).await.into_iter();
        answers.map(|(node, answer)| answer.with_context(|| format!("checking {user} at node {node}"))).collect()
    }

    /// Asserts that a call returns, and has by then ended a user's access at every node.
    async fn assert_ends<T>(&self, user: &str, call: impl Future<Output = Result<T>>) -> Result<()> {
        assert_eq!(self.decisions(user).await?, [v1::Decision::Allow; 3], "{user}");
        call.await?;
        assert_eq!(self.decisions(user).await?, [v1::Decision::Deny; 3], "{user}");
        Ok(())
    }

    /// Asserts that a call ends a user's access at every node, although it may not return.
    async fn assert_reaches_log<T>(&self, user: &str, call: impl Future<Output = Result<T>>) -> Result<()> {
        assert_eq!(self.decisions(user).await?, [v1::Decision::Allow; 3], "{user}");
        let what = format!("{user} to be denied");
        let is_denied = async || Ok(self.decisions(user).await? == [v1::Decision::Deny; 3]);
        let calling = async {
            eprintln!("the removal of {user} has ended with {:?}", call.await.err());
            std::future::pending::<Result<()>>().await
        };
        tokio::select! {
            denied = wait::until_true(&what, WAIT_TIMEOUT, is_denied) => denied,
            never = calling => never,
        }
    }

    fn tripwires(&self) -> [PathBuf; 3] {
        NODES.map(|node| self.folder.path().join(node.to_string()).join(POINT))
    }

    async fn hold(&self) -> Result<()> {
        self.hold_at(NODES.len()).await
    }

    /// Starts a long command, and waits until the first nodes hold it.
    async fn hold_at(&self, nodes: usize) -> Result<()> {
        self.until_applied().await?;
        for path in self.tripwires() {
            fs::write(path, "hold")?;
        }
        let client = self.cluster.client(1).for_tenant(SLOW);
        tokio::spawn(async move { client.create_lock(requests::lock("long", "user:nobody")).await.is_ok() });
        let is_held = |path: &PathBuf| fs::read_to_string(path).is_ok_and(|text| text == "held");
        wait::until_true("the command to be held", WAIT_TIMEOUT, async || {
            Ok(self.tripwires().iter().take(nodes).all(is_held))
        })
        .await
    }

    async fn release(&self) -> Result<()> {
        for path in self.tripwires() {
            fs::remove_file(path)?;
        }
        self.until_applied().await
    }

    async fn until_applied(&self) -> Result<()> {
        for node in NODES {
            self.run_in(SLOW, node, "role list").await?;
        }
        Ok(())
    }

    /// Releases the command. A leader whose early answer was wrong then logs an error, which fails the test.
    async fn finish(self, denied: &[&str]) -> Result<()> {
        self.release().await?;
        for user in denied {
            assert_eq!(self.decisions(user).await?, [v1::Decision::Deny; 3], "{user}");
        }
        assert_eq!(self.decisions("stays").await?, [v1::Decision::Allow; 3]);
        self.cluster.finish()
    }
}

async fn has_failpoints() -> Result<bool> {
    Ok(run_in(&[], &["version"]).await?.done().contains("test build"))
}

async fn removals_return(layout: Layout) -> Result<()> {
    let Some(fixture) = Fixture::start(layout, "acme").await? else { return Ok(()) };
    let mut cases = Vec::new();
    for (nth, line) in REMOVALS.iter().enumerate() {
        for node in NODES {
            let user = format!("u{nth}-{node}");
            fixture.grant(&user).await?;
            cases.push((node, line.replace("NAME", &user), user));
        }
    }
    fixture.hold().await?;
    for (node, line, user) in &cases {
        fixture.assert_ends(user, fixture.run(*node, line)).await?;
    }
    fixture.finish(&cases.iter().map(|(_, _, user)| user.as_str()).collect::<Vec<_>>()).await
}

async fn providers_are_answered(layout: Layout) -> Result<()> {
    let Some(fixture) = Fixture::start(layout, "acme").await? else { return Ok(()) };
    fixture.hold().await?;
    fixture.assert_ends("provisioned", fixture.deactivate_by_scim(3)).await?;
    fixture.assert_ends("ann", fixture.push_event(2)).await?;
    let offboarding = fixture.run(3, "offboard user:leaver");
    match layout {
        Layout::Root => fixture.assert_ends("leaver", offboarding).await?,
        // Ending credentials waits for every shard.
        Layout::Shard => fixture.assert_reaches_log("leaver", offboarding).await?,
    }
    fixture.finish(&["provisioned", "ann", "leaver"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn removals_return_and_are_in_force_everywhere() -> Result<()> {
    Box::pin(removals_return(Layout::Root)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn removals_return_in_a_shard_across_regions() -> Result<()> {
    Box::pin(removals_return(Layout::Shard)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn scim_events_and_offboarding_end_access() -> Result<()> {
    Box::pin(providers_are_answered(Layout::Root)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn scim_events_and_offboarding_end_access_in_a_shard() -> Result<()> {
    Box::pin(providers_are_answered(Layout::Shard)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn removals_reach_the_log_behind_their_own_tenant() -> Result<()> {
    let Some(fixture) = Fixture::start(Layout::Root, SLOW).await? else { return Ok(()) };
    fixture.hold().await?;
    fixture.assert_reaches_log("provisioned", fixture.deactivate_by_scim(3)).await?;
    fixture.assert_reaches_log("ann", fixture.push_event(2)).await?;
    fixture.assert_reaches_log("leaver", fixture.run(1, "offboard user:leaver")).await?;
    fixture.finish(&["provisioned", "ann", "leaver"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_are_revoked_in_a_row_and_later_writes_return() -> Result<()> {
    let Some(fixture) = Fixture::start(Layout::Root, "acme").await? else { return Ok(()) };
    let mut keys = Vec::new();
    for node in NODES {
        keys.push((node, key_of(fixture.cluster.client(1), "user:root").await?));
    }
    let accepted = async |key: &str| {
        let calls = NODES.map(async |node| {
            let client = fixture.cluster.node(node).client_of(key)?.for_tenant("acme");
            anyhow::Ok(client.check(views("stays", "plan")).await.is_ok())
        });
        futures::future::try_join_all(calls).await
    };
    fixture.hold().await?;
    for (node, key) in &keys {
        assert_eq!(accepted(&key.key).await?, [true; 3]);
        let id = &key.api_key.as_ref().context("the key has no description")?.id;
        fixture.run_in("default", *node, &format!("key revoke {id}")).await?;
    }
    let afterwards = futures::future::try_join_all(keys.iter().map(|(_, key)| accepted(&key.key))).await?;
    assert_eq!(afterwards.concat(), [false; 9]);
    let users = ["ann", "provisioned", "leaver"];
    for (node, user) in NODES.into_iter().zip(users) {
        fixture.assert_ends(user, fixture.run(node, &format!("revoke {user}"))).await?;
        fixture.run(node, &format!("grant user:new{node} viewer document:plan")).await?;
    }
    fixture.finish(&users).await
}

#[tokio::test(flavor = "multi_thread")]
async fn checks_lookups_and_keep_alives_are_answered() -> Result<()> {
    let Some(fixture) = Fixture::start(Layout::Root, "acme").await? else { return Ok(()) };
    fixture
        .run(1, "entitlement create job --role viewer --scope document:job --who user:root --max 1h --keep-alive 10m")
        .await?;
    fixture.run(1, "request create job --id job --for 1h --reason release").await?;
    fixture.hold().await?;
    for node in NODES {
        let found = fixture.run(node, "lookup resources user:stays view document").await?;
        assert!(found.contains("plan"), "{found}");
        let found = fixture.run(node, "lookup subjects view document:plan user").await?;
        assert!(found.contains("stays"), "{found}");
    }
    let revoked = fixture.cluster.client(1).for_tenant("acme").revoke_grants(requests::revoke("ann")).await?;
    let token = revoked.position.context("the write has no position")?.token;
    let bearer = Issuer::new(1).token(3_600, &json!({"sub": "root"}));
    for node in NODES {
        let check = "check user:stays view document:plan";
        fixture.run(node, check).await?;
        fixture.run(node, &format!("{check} --consistency at-least-as-fresh --token {token}")).await?;
        let client = fixture.cluster.node(node).client_of(&bearer)?.for_tenant("acme");
        assert_eq!(client.check(views("stays", "plan")).await?.decision(), v1::Decision::Allow);
    }
    for node in NODES {
        fixture.run(node, "keepalive job").await?;
    }
    fixture.finish(&["ann"]).await
}
