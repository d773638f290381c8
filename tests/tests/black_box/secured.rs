//! One node that authenticates its callers, driven by command lines and JSON.

use portcullis_client::Client;
use portcullis_tests::Cluster;
use serde_json::Value;

use crate::callers::{key_of, right};
use crate::curl::{JSON, Reply, send};
use crate::shell::{CommandOutput, run_by};

pub(crate) struct Secured {
    pub(crate) cluster: Cluster,
    /// The API key of the cluster's administrator.
    pub(crate) root: String,
}

impl Secured {
    pub(crate) async fn start(flags: &[&str]) -> anyhow::Result<Self> {
        let cluster = Cluster::start_authenticated(1, flags).await?;
        let root = key_of(cluster.client(1), "user:root").await?.key;
        Ok(Self { cluster, root })
    }

    /// Runs a command with a credential. `~` stands for a space inside an argument.
    pub(crate) async fn run(&self, key: &str, line: &str) -> anyhow::Result<CommandOutput> {
        let words: Vec<String> = line.split_whitespace().map(|word| word.replace('~', " ")).collect();
        run_by(&self.cluster, key, &words.iter().map(String::as_str).collect::<Vec<_>>()).await
    }

    /// Runs a command that must succeed, and returns its output.
    pub(crate) async fn by(&self, key: &str, line: &str) -> anyhow::Result<String> {
        let output = self.run(key, line).await?;
        anyhow::ensure!(output.status == Some(0), "`{line}`: {output:?}");
        Ok(output.stdout)
    }

    /// Runs each line as the administrator.
    pub(crate) async fn set_up(&self, lines: &str) -> anyhow::Result<()> {
        for line in lines.lines().filter(|line| !line.trim().is_empty()) {
            self.by(&self.root, line).await?;
        }
        Ok(())
    }

    /// Returns a new key of a subject.
    pub(crate) async fn key(&self, subject: &str) -> anyhow::Result<String> {
        Ok(key_of(self.cluster.client(1), subject).await?.key)
    }

    /// Grants a role over a tenant, and returns a key of its holder.
    pub(crate) async fn holder(&self, subject: &str, role: &str, tenant: &str) -> anyhow::Result<String> {
        self.cluster.client(1).create_grant(right(subject, role, tenant)).await?;
        self.key(subject).await
    }

    pub(crate) fn client(&self, key: &str) -> anyhow::Result<Client> {
        self.cluster.node(1).client_of(key)
    }

    /// Sends JSON to a route of the HTTP API.
    pub(crate) async fn post(&self, key: &str, path: &str, body: &Value) -> anyhow::Result<Reply> {
        let (ca, bearer) = (self.cluster.authorities(1).display().to_string(), format!("Authorization: Bearer {key}"));
        let url = format!("https://{}/{path}", self.cluster.node(1).http_address);
        send(&url, &[&JSON[..], &["--cacert", &ca, "-H", &bearer]].concat(), Some(body.to_string().as_bytes())).await
    }
}
