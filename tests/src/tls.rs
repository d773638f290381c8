//! Clusters whose nodes authenticate each other with TLS.

use std::path::PathBuf;

use anyhow::Context;
use portcullis_client::{Credential, TrustBundle, v1};

use crate::cluster::{Cluster, WAIT_TIMEOUT};
use crate::wait;

impl Cluster {
    /// Like [`Cluster::start`], but with TLS. Callers are not authenticated.
    pub async fn start_with_tls(count: u64) -> anyhow::Result<Self> {
        Self::start_with_tls_and_flags(count, &[]).await
    }

    /// Like [`Cluster::start_with_tls`], with additional flags for `portcullis serve`.
    pub async fn start_with_tls_and_flags(count: u64, flags: &[&str]) -> anyhow::Result<Self> {
        Self::start_secured(count, &[&["--tls", "--insecure"], flags].concat()).await
    }

    /// Starts a cluster with TLS that also authenticates callers. Its clients act as the administrator `user:root`.
    pub async fn start_authenticated(count: u64, flags: &[&str]) -> anyhow::Result<Self> {
        let flags: Vec<&str> = ["--tls"].iter().chain(flags).copied().collect();
        Self::start_secured(count, &flags).await
    }

    async fn start_secured(count: u64, flags: &[&str]) -> anyhow::Result<Self> {
        let mut cluster = Self::empty(flags).await?;
        cluster.launch(1, None)?;
        let authorities = cluster.authorities(1);
        let pem = wait::until("node 1 to create a certificate authority", WAIT_TIMEOUT, async || {
            Ok(std::fs::read_to_string(&authorities).ok().filter(|pem| pem.ends_with("-----END CERTIFICATE-----\n")))
        })
        .await?;
        cluster.node_mut(1).set_trust(TrustBundle::Authorities(pem))?;
        cluster.until_answers(1).await?;
        let admin = if flags.contains(&"--insecure") { String::new() } else { "user:root".to_owned() };
        let api_key = cluster.client(1).init(v1::InitRequest { admin }).await?.api_key;
        let credential = (!api_key.is_empty()).then(|| Credential::new(api_key));
        cluster.node_mut(1).set_credential(credential)?;
        for id in 2..=count {
            let token = cluster.client(1).create_join_token(v1::CreateJoinTokenRequest::default()).await?.token;
            cluster.launch_with_token(id, 1, &token)?;
            cluster.promote(id).await?;
        }
        for id in 1..=count {
            cluster.until_ready(id).await?;
        }
        cluster.until_leased().await?;
        Ok(cluster)
    }

    /// Starts a node that joins through node `join` with a join token.
    pub fn launch_with_token(&mut self, id: u64, join: u64, token: &str) -> anyhow::Result<()> {
        self.launch_with_token_and(id, join, token, &[])
    }

    /// Adds a node that is no member of the root shard to a TLS cluster, and waits until it forwards reads.
    pub async fn add_node_without_root(&mut self, id: u64, region: &str) -> anyhow::Result<()> {
        self.add_node_without_root_at(id, 1, region).await
    }

    /// Like [`Self::add_node_without_root`], through the node `join`.
    pub async fn add_node_without_root_at(&mut self, id: u64, join: u64, region: &str) -> anyhow::Result<()> {
        let token = self.client(join).create_join_token(v1::CreateJoinTokenRequest::default()).await?.token;
        self.launch_with_token_and(id, join, &token, &["--without-root", "--region", region])?;
        self.until_ready(id).await
    }

    /// Returns the data folder that a node with this id has, or will have.
    pub fn data_dir(&self, id: u64) -> PathBuf {
        self.folder().join(format!("node-{id}"))
    }

    /// Starts a node on a data folder that a restore has built. Its clients have the credential of the node `like`.
    pub fn launch_restored(&mut self, id: u64, like: u64) -> anyhow::Result<()> {
        self.launch(id, None)?;
        self.reload_trust_bundle(id)?;
        let credential = self.node(like).credential();
        self.node_mut(id).set_credential(credential)
    }

    fn launch_with_token_and(&mut self, id: u64, join: u64, token: &str, more: &[&str]) -> anyhow::Result<()> {
        let file = self.folder().join(format!("token-{id}"));
        std::fs::write(&file, token).with_context(|| format!("`{}` cannot be written", file.display()))?;
        let (trust, credential) =
            (self.node(join).trust().context("the cluster has no TLS")?, self.node(join).credential());
        let path = file.display().to_string();
        let flags: Vec<String> = self.flags().iter().cloned().chain(["--join-token-file".to_owned(), path]).collect();
        let flags: Vec<&str> = flags.iter().map(String::as_str).chain(more.iter().copied()).collect();
        self.launch_flagged(id, Some(join), &flags)?;
        self.node_mut(id).set_trust(trust)?;
        self.node_mut(id).set_credential(credential)
    }

    /// Makes a node's clients trust the certificate authorities that the node currently trusts.
    pub fn reload_trust_bundle(&mut self, id: u64) -> anyhow::Result<()> {
        let pem = std::fs::read_to_string(self.authorities(id))?;
        self.node_mut(id).set_trust(TrustBundle::Authorities(pem))
    }

    /// Returns the path of the CA certificates that a node publishes for its clients.
    pub fn authorities(&self, id: u64) -> PathBuf {
        self.node(id).data_dir.join("tls/ca.crt")
    }
}
