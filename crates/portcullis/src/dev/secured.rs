//! What a local cluster proves itself with: the first node makes an authority, the others are let in by tokens, and whoever started
//! it administers it by a key.

use std::fs;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use anyhow::Context;
use portcullis_client::{Client, Credential, Options, Trust, v1};

use super::cluster::NodeInfo;

/// Who administers a local cluster.
pub(super) const ADMIN: &str = "user:admin";

/// Where it is.
#[derive(Clone)]
pub(super) struct Secured {
    folder: PathBuf,
    authorities: PathBuf,
    api_key: PathBuf,
}

impl Secured {
    /// In the folder of the cluster.
    pub(super) fn new(folder: &Path) -> Self {
        Self {
            folder: folder.to_owned(),
            authorities: folder.join("node-1/tls/ca.crt"),
            api_key: folder.join("admin.key"),
        }
    }

    /// Whether the first node has made the authority.
    pub(super) fn has_authority(&self) -> bool {
        fs::read_to_string(&self.authorities).is_ok_and(|pem| pem.trim_end().ends_with("-----END CERTIFICATE-----"))
    }

    /// Keeps the key of the administrator, for the next start, too.
    pub(super) fn keep(&self, api_key: &str) -> anyhow::Result<()> {
        write_secret(&self.api_key, api_key)
    }

    /// Options for clients that trust the nodes, and are trusted by them once there is a key.
    pub(super) fn options(&self, options: Options) -> anyhow::Result<Options> {
        let pem = fs::read_to_string(&self.authorities)
            .with_context(|| format!("`{}` cannot be read", self.authorities.display()))?;
        let credential = fs::read_to_string(&self.api_key).ok().map(|key| Credential::new(key.trim()));
        Ok(Options { trust: Some(Trust::Authorities(pem)), credential, ..options })
    }

    /// The flags with which a node is started: one that was never let in gets a token of the `first` node.
    pub(super) async fn flags(&self, node: &NodeInfo, first: Option<&str>) -> anyhow::Result<Vec<String>> {
        let mut flags = vec!["--tls".to_owned()];
        if let Some(first) = first.filter(|_| !node.data_dir.join("tls/papers.json").exists()) {
            let client = Client::new(self.options(Options::new([first]))?)?;
            let token = client.create_join_token(v1::CreateJoinTokenRequest::default()).await?.token;
            let file = self.folder.join(format!("node-{}.token", node.id));
            write_secret(&file, &token)?;
            flags.extend(["--join-token-file".to_owned(), file.display().to_string()]);
        }
        Ok(flags)
    }

    /// Says how to call.
    pub(super) fn announce(&self) {
        println!("Nodes and callers prove who they are. To call as {ADMIN}:");
        println!("  export PORTCULLIS_CA_FILE={}", self.authorities.display());
        println!("  export PORTCULLIS_API_KEY_FILE={}", self.api_key.display());
    }
}

/// Writes a file that only its owner can read.
fn write_secret(path: &Path, text: &str) -> anyhow::Result<()> {
    let mut options = fs::File::options();
    options.write(true).create(true).truncate(true).mode(0o600);
    let written = options.open(path).and_then(|mut file| writeln!(file, "{text}"));
    written.with_context(|| format!("`{}` cannot be written", path.display()))
}
