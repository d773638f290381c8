//! Whether nodes and callers of a cluster have to prove who they are, and what they do it with.
//!
//! Where they have to, everything is as `docs/secured.md` has it: the first node makes an authority, the cluster is made on its
//! machine, and every other node is let in by a token of its own. The harness administers the cluster by the key that it is given
//! then. A node that comes later would need a token, too, and making one takes a leader, so no fault adds nodes to such a cluster.

use std::path::PathBuf;
use std::process::Stdio;

use anyhow::ensure;
use portcullis_client::{Credential, Options, Trust, v1};

use super::node::program;
use super::{Cluster, LOOK_TIMEOUT, PATIENCE, wait};

/// Who administers a cluster whose callers have to prove who they are.
const ADMIN: &str = "user:root";
/// How the certificates of authorities end, in PEM. A file without that is still being written.
const END: &str = "-----END CERTIFICATE-----\n";

/// Whether anybody has to prove who it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Callers {
    /// Callers and nodes are believed, and nothing is encrypted.
    Believed,
    /// They prove it, over TLS.
    Proven,
}

/// What the clients of the harness connect with.
#[derive(Debug)]
pub(super) struct Identities {
    pub(super) callers: Callers,
    /// Whom they take for a node, once there is an authority.
    trust: Option<Trust>,
    /// By what they administer the cluster, once there is one.
    credential: Option<Credential>,
}

impl Identities {
    pub(super) fn new(callers: Callers) -> Self {
        Self { callers, trust: None, credential: None }
    }

    /// Options of a client of these nodes.
    pub(super) fn options(&self, addresses: impl IntoIterator<Item = String>) -> Options {
        let (trust, credential) = (self.trust.clone(), self.credential.clone());
        Options { trust, credential, ..Options::new(addresses) }
    }
}

impl Cluster {
    /// What a node is told that is about to start.
    pub(super) fn identity_arguments(&self, id: u64) -> Vec<String> {
        match self.identities.callers {
            Callers::Believed => vec!["--insecure".to_owned()],
            Callers::Proven if id == 1 => vec!["--tls".to_owned()],
            Callers::Proven => {
                // One that was let in already does not look at it.
                let token = self.token_file(id).display().to_string();
                vec!["--tls".to_owned(), "--join-token-file".to_owned(), token]
            }
        }
    }

    /// Whom a node asks to let it in.
    pub(super) fn introducers(&self, id: u64) -> String {
        match self.identities.callers {
            Callers::Believed => self.addresses_but(id).join(","),
            // The others may still be asking themselves.
            Callers::Proven => self.node(1).client_address(),
        }
    }

    /// Learns whom to take for a node, as soon as the first one has made an authority.
    pub(super) async fn trust_first(&mut self) -> anyhow::Result<()> {
        if self.identities.callers == Callers::Believed {
            return Ok(());
        }
        let path = self.data_dir(1).join("tls/ca.crt");
        let node = self.node_mut(1);
        let authorities = wait::until("node 1 to make an authority", PATIENCE, async || {
            node.ensure_runs()?;
            Ok(std::fs::read_to_string(&path).ok().filter(|pem| pem.ends_with(END)))
        });
        self.identities.trust = Some(Trust::Authorities(authorities.await?));
        Ok(())
    }

    /// Makes a cluster of the first node.
    pub(super) async fn initialise(&mut self) -> anyhow::Result<()> {
        if self.identities.callers == Callers::Believed {
            self.client(1, PATIENCE)?.init(v1::InitRequest::default()).await?;
            return Ok(());
        }
        // Nobody can prove anything yet, so a node listens only to who is on its own machine.
        let mut command = program(self.network.command(1), &self.binary);
        command.args(["--endpoint", &self.node(1).client_address(), "--ca-file"]);
        command.arg(self.data_dir(1).join("tls/ca.crt")).args(["cluster", "init", "--admin", ADMIN]);
        let output = command.stdin(Stdio::null()).output()?;
        let (key, said) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
        ensure!(output.status.success(), "`cluster init` ended with {}: {}", output.status, said.trim());
        self.identities.credential = Some(Credential::new(key.trim()));
        Ok(())
    }

    /// Makes the token that lets a node in, if it takes one.
    pub(super) async fn invite(&self, id: u64) -> anyhow::Result<()> {
        if self.identities.callers == Callers::Believed {
            return Ok(());
        }
        let made = self.client(1, LOOK_TIMEOUT)?.create_join_token(v1::CreateJoinTokenRequest::default()).await?;
        Ok(std::fs::write(self.token_file(id), made.token)?)
    }

    fn token_file(&self, id: u64) -> PathBuf {
        self.folder.join(format!("token-{id}"))
    }
}
