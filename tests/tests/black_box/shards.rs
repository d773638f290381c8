//! Tenants in shards other than the root, on a secured cluster.

mod callers;
mod joining;
mod lifecycle;
mod moves;
mod outages;
mod recovery;
mod replacement;
mod routing;
mod sweep;

use std::time::Duration;

use anyhow::ensure;
use portcullis_client::{Client, Error, v1};
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::{Cluster, requests, wait};

use crate::callers::{key_of, right};
use crate::shell::{CommandOutput, run_in};

/// The only member of the root.
const ROOT: u64 = 1;
/// A node of the shard `eu`.
const HOST: u64 = 2;

/// A cluster whose tenant `acme` is in the shard `eu`, where `user:alice` may view `document:plan` by the grant `g1`.
struct Sharded {
    cluster: Cluster,
    /// The API key of the cluster's administrator.
    admin: String,
}

impl Sharded {
    /// Starts `hosts` nodes for the shard, and after them `idle` nodes that host nothing.
    async fn start(hosts: u64, idle: u64, flags: &[&str]) -> anyhow::Result<Self> {
        let mut cluster = Cluster::start_authenticated(1, flags).await?;
        for id in HOST..HOST + hosts + idle {
            cluster.add_node_without_root(id, if id < HOST + hosts { "eu-west" } else { "us-east" }).await?;
        }
        let admin = key_of(cluster.client(ROOT), "user:root").await?.key;
        let sharded = Self { cluster, admin };
        sharded.must(ROOT, &format!("shard create eu --regions eu-west --voters {hosts} --timeout 25s")).await?;
        sharded.must(ROOT, "tenant create acme --shard eu").await?;
        sharded.must(ROOT, "--tenant acme role create viewer --permission document#view").await?;
        sharded.must(HOST, "--tenant acme grant user:alice viewer document:plan --id g1").await?;
        Ok(sharded)
    }

    async fn run_by(&self, key: &str, node: u64, line: &str) -> anyhow::Result<CommandOutput> {
        let authorities = self.cluster.authorities(ROOT).display().to_string();
        let endpoint = self.cluster.node(node).client_address.as_str();
        let environment =
            [("PORTCULLIS_API_KEY", key), ("PORTCULLIS_CA_FILE", &authorities), ("PORTCULLIS_ENDPOINT", endpoint)];
        run_in(&environment, &line.split_whitespace().collect::<Vec<_>>()).await
    }

    async fn run(&self, node: u64, line: &str) -> anyhow::Result<CommandOutput> {
        self.run_by(&self.admin, node, line).await
    }

    async fn must(&self, node: u64, line: &str) -> anyhow::Result<String> {
        let output = self.run(node, line).await?;
        ensure!(output.status == Some(0), "`{line}` at node {node}: {output:?}");
        Ok(output.stdout)
    }

    /// Gives a subject a role over `acme`, and returns a key of it.
    async fn holder(&self, subject: &str, role: &str) -> anyhow::Result<v1::CreateApiKeyResponse> {
        self.cluster.client(ROOT).create_grant(right(subject, role, "acme")).await?;
        Ok(key_of(self.cluster.client(ROOT), subject).await?)
    }

    fn acme(&self, node: u64) -> Client {
        self.cluster.client(node).for_tenant("acme")
    }

    async fn may_view(&self, key: &str, node: u64, user: &str) -> anyhow::Result<Result<bool, Error>> {
        let client = self.cluster.node(node).client_of(key)?.for_tenant("acme");
        Ok(client.check(views(user)).await.map(|answer| answer.decision() == v1::Decision::Allow))
    }

    /// Returns the reason for which a node refuses a key's checks in `acme`, or an empty string.
    async fn refusal(&self, key: &str, node: u64) -> anyhow::Result<String> {
        Ok(self.may_view(key, node, "alice").await?.err().map_or_default(|error| error.reason().to_owned()))
    }

    async fn until_serves(&self, node: u64) -> anyhow::Result<()> {
        let client = self.cluster.node(node).client_within(Duration::from_secs(1))?.for_tenant("acme");
        let serves = async || Ok(client.check(views("alice")).await.is_ok());
        wait::until_true(&format!("node {node} to answer for `acme`"), WAIT_TIMEOUT, serves).await
    }
}

fn views(user: &str) -> v1::CheckRequest {
    requests::question(&format!("user:{user}"), "view", "document:plan")
}

fn id_of(key: &v1::CreateApiKeyResponse) -> &str {
    key.api_key.as_ref().map_or("", |key| &key.id)
}
