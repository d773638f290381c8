//! Credentials for a local TLS cluster. The first node creates the certificate authority, the others join with tokens,
//! and the user who started the cluster administers it with an API key.

use std::fs;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use anyhow::Context;
use portcullis_client::{Client, Credential, Options, TrustBundle, v1};

use super::node::NodeInfo;

/// The administrator of a local cluster.
pub(super) const ADMIN: &str = "user:admin";

#[derive(Clone)]
pub(super) struct Secured {
    folder: PathBuf,
    authorities: PathBuf,
    api_key: PathBuf,
}

impl Secured {
    pub(super) fn new(folder: &Path) -> Self {
        Self {
            folder: folder.to_owned(),
            authorities: folder.join("node-1/tls/ca.crt"),
            api_key: folder.join("admin.key"),
        }
    }

    /// Returns whether the first node has created the certificate authority.
    pub(super) fn has_authority(&self) -> bool {
        fs::read_to_string(&self.authorities).is_ok_and(|pem| pem.trim_end().ends_with("-----END CERTIFICATE-----"))
    }

    /// Stores the administrator's API key, which later runs reuse.
    pub(super) fn keep(&self, api_key: &str) -> anyhow::Result<()> {
        write_secret(&self.api_key, api_key)
    }

    /// Adds the CA certificate and, once it exists, the administrator's key to the client options.
    pub(super) fn options(&self, options: Options) -> anyhow::Result<Options> {
        let pem = fs::read_to_string(&self.authorities)
            .with_context(|| format!("cannot read `{}`", self.authorities.display()))?;
        let credential = fs::read_to_string(&self.api_key).ok().map(|key| Credential::new(key.trim()));
        Ok(Options { trust: Some(TrustBundle::Authorities(pem)), credential, ..options })
    }

    /// Returns a node's TLS flags. A node that has not joined yet gets a join token from the `first` node.
    pub(super) async fn flags(&self, node: &NodeInfo, first: Option<&str>) -> anyhow::Result<Vec<String>> {
        let mut flags = vec!["--tls".to_owned()];
        if let Some(first) = first
            && !node.data_dir.join("tls/papers.json").exists()
        {
            let client = Client::new(self.options(Options::new([first]))?)?;
            let token = client.create_join_token(v1::CreateJoinTokenRequest::default()).await?.token;
            let file = self.folder.join(format!("node-{}.token", node.id));
            write_secret(&file, &token)?;
            flags.push(format!("--join-token-file={}", file.display()));
        }
        Ok(flags)
    }

    /// Adds the files that a caller needs to a JSON object.
    pub(super) fn describe(&self, document: &mut serde_json::Value) {
        document["caFile"] = self.authorities.display().to_string().into();
        document["apiKeyFile"] = self.api_key.display().to_string().into();
    }

    /// Prints how to authenticate.
    pub(super) fn announce(&self) {
        println!("Nodes and callers are authenticated. To call as {ADMIN}:");
        println!("  export PORTCULLIS_CA_FILE={}", self.authorities.display());
        println!("  export PORTCULLIS_API_KEY_FILE={}", self.api_key.display());
    }
}

/// Writes a file that only its owner can read.
fn write_secret(path: &Path, text: &str) -> anyhow::Result<()> {
    let mut options = fs::File::options();
    options.write(true).create(true).truncate(true).mode(0o600);
    let written = options.open(path).and_then(|mut file| writeln!(file, "{text}"));
    written.with_context(|| format!("cannot write `{}`", path.display()))
}
