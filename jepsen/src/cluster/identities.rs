//! Whether the cluster authenticates nodes and callers, and the credentials that they use.
//!
//! With authentication, setup follows `docs/operate/security.md`: the first node creates a certificate authority, the cluster is
//! initialized from that node's host, and each other node joins with its own join token. The harness administers the
//! cluster with the API key returned by initialization. A later node would also need a token, and creating one needs a
//! leader, so no fault adds nodes to such a cluster.

use std::path::PathBuf;
use std::process::Stdio;

use anyhow::ensure;
use portcullis_client::{Credential, Options, TrustBundle, v1};
use portcullis_tests::wait;

use super::node::program;
use super::{Cluster, LOOK_TIMEOUT, PATIENCE};

/// The administrator of an authenticated cluster.
const ADMIN: &str = "user:root";
/// The last line of a PEM certificate. A file without it is still being written.
const END: &str = "-----END CERTIFICATE-----\n";

/// Whether the cluster requires authentication.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AuthMode {
    /// No authentication and no encryption.
    Believed,
    /// Callers and nodes authenticate over TLS.
    Proven,
}

/// The credentials of the harness's clients.
#[derive(Debug)]
pub(super) struct Identities {
    pub(super) callers: AuthMode,
    /// The trust bundle, once the certificate authority exists.
    trust: Option<TrustBundle>,
    /// The administrator's credential, once the cluster is initialized.
    credential: Option<Credential>,
}

impl Identities {
    pub(super) fn new(callers: AuthMode) -> Self {
        Self { callers, trust: None, credential: None }
    }

    /// Returns the client options for these nodes.
    pub(super) fn options(&self, addresses: impl IntoIterator<Item = String>) -> Options {
        let (trust, credential) = (self.trust.clone(), self.credential.clone());
        Options { trust, credential, ..Options::new(addresses) }
    }
}

impl Cluster {
    /// Returns the authentication flags for a node.
    pub(super) fn identity_arguments(&self, id: u64) -> Vec<String> {
        match self.identities.callers {
            AuthMode::Believed => vec!["--insecure".to_owned()],
            AuthMode::Proven if id == 1 => vec!["--tls".to_owned()],
            AuthMode::Proven => {
                // A node that has already joined ignores the token.
                let token = self.token_file(id).display().to_string();
                vec!["--tls".to_owned(), "--join-token-file".to_owned(), token]
            }
        }
    }

    /// Returns the addresses through which a node joins.
    pub(super) fn introducers(&self, id: u64) -> String {
        match self.identities.callers {
            AuthMode::Believed => self.addresses_but(id).join(","),
            // The other nodes may not have joined yet.
            AuthMode::Proven => self.node(1).client_address(),
        }
    }

    /// Loads the trust bundle as soon as the first node has created its certificate authority.
    pub(super) async fn trust_first(&mut self) -> anyhow::Result<()> {
        if self.identities.callers == AuthMode::Believed {
            return Ok(());
        }
        let path = self.data_dir(1).join("tls/ca.crt");
        let node = self.node_mut(1);
        let authorities = wait::until("node 1 to create a certificate authority", PATIENCE, async || {
            node.ensure_runs()?;
            Ok(std::fs::read_to_string(&path).ok().filter(|pem| pem.ends_with(END)))
        });
        self.identities.trust = Some(TrustBundle::Authorities(authorities.await?));
        Ok(())
    }

    /// Initializes the cluster on the first node.
    pub(super) async fn initialise(&mut self) -> anyhow::Result<()> {
        if self.identities.callers == AuthMode::Believed {
            self.client(1, PATIENCE)?.init(v1::InitRequest::default()).await?;
            return Ok(());
        }
        // No credentials exist yet, so the node accepts this call only from its own host.
        let mut command = program(self.network.command(1), &self.binary);
        command.args(["--endpoint", &self.node(1).client_address(), "--ca-file"]);
        command.arg(self.data_dir(1).join("tls/ca.crt")).args(["cluster", "init", "--admin", ADMIN]);
        let output = command.stdin(Stdio::null()).output()?;
        let (key, printed) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
        ensure!(output.status.success(), "`cluster init` exited with {}: {}", output.status, printed.trim());
        self.identities.credential = Some(Credential::new(key.trim()));
        Ok(())
    }

    /// Creates a node's join token, if the cluster requires one.
    pub(super) async fn invite(&self, id: u64) -> anyhow::Result<()> {
        if self.identities.callers == AuthMode::Believed {
            return Ok(());
        }
        let made = self.client(1, LOOK_TIMEOUT)?.create_join_token(v1::CreateJoinTokenRequest::default()).await?;
        Ok(std::fs::write(self.token_file(id), made.token)?)
    }

    fn token_file(&self, id: u64) -> PathBuf {
        self.folder.join(format!("token-{id}"))
    }
}
