//! Creates a cluster in steps that a restarted node resumes.
//!
//! The cluster exists once the credentials are stored. A marker, written before them, stays until the cluster also has its CA, its
//! administrator and its first API key. No other node is admitted until then.

use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use anyhow::Context;
use portcullis_consensus::Peer;
use portcullis_identity::api_key::ApiKey;
use portcullis_model::{ClusterId, NodeId};
use portcullis_node::{AdministerError, Node, Recovery};
use portcullis_pki::{ClusterKey, NodeCredentials, authority};
use portcullis_server::renew;
use portcullis_settings::Settings;
use tokio::time::Instant;

use crate::problem::Problem;
use crate::{RETRY_EVERY, options};

/// The file in the data folder that names the incomplete cluster.
const MARKER: &str = "FOUNDING";
const STEP_TIMEOUT: Duration = Duration::from_secs(10);

/// What a new cluster is created from.
pub(super) struct Founding {
    data_dir: PathBuf,
    /// The operator's CA in PEM.
    authority: Option<String>,
    first: Recovery,
}

/// Returns whether this node has created the cluster of its credentials, and has not completed it.
pub(super) fn is_incomplete(data_dir: &Path, credentials: &NodeCredentials) -> anyhow::Result<bool> {
    let path = data_dir.join(MARKER);
    match fs::read(&path) {
        Ok(cluster) => Ok(cluster == credentials.name.cluster.to_string().as_bytes()),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error).with_context(|| format!("cannot read `{}`", path.display())),
    }
}

impl Founding {
    /// Reads and validates the files, so that a bad one stops every node before a cluster exists.
    pub(super) fn read(settings: &Settings, data_dir: &Path) -> anyhow::Result<Self> {
        let path = settings.bootstrap_admin_key_file.value.as_deref();
        let path =
            path.context("this node has begun to create a cluster: give `--bootstrap-admin-key-file` to complete it")?;
        let key = ApiKey::parse(options::read("bootstrap-admin-key-file", path)?.trim()).with_context(|| {
            format!("bootstrap-admin-key-file: `{}` needs a key from `cluster bootstrap-files`", path.display())
        })?;
        let authority = settings.authority_file.value.as_deref().map(|path| options::read("authority-file", path));
        let authority = authority.transpose()?;
        if let Some(pem) = &authority {
            authority::take(pem, ClusterId([0; 16]), &ClusterKey::generate()).context("authority-file")?;
        }
        let first = Recovery { admin: options::admin(settings)?, key: key.object() };
        Ok(Self { data_dir: data_dir.to_owned(), authority, first })
    }

    /// Stores the credentials of node 1 of a new cluster.
    pub(super) fn begin(&self, advertised: &Peer) -> anyhow::Result<NodeCredentials> {
        let cluster = ClusterId(rand::random());
        let hosts = renew::hosts([advertised.peer.as_str(), &advertised.client]);
        let credentials =
            NodeCredentials::found(cluster, NodeId(1), &hosts, self.authority.as_deref(), SystemTime::now());
        let credentials = credentials.context("cannot create the certificate authority")?;
        let path = self.data_dir.join(MARKER);
        let mark = || {
            let mut marker = File::create(&path)?;
            marker.write_all(cluster.to_string().as_bytes())?;
            marker.sync_all()?;
            File::open(&self.data_dir)?.sync_all()
        };
        mark().with_context(|| format!("cannot write `{}`", path.display()))?;
        credentials.write(&self.data_dir)?;
        tracing::info!(%cluster, "all expected nodes are empty, so this node creates the cluster");
        Ok(credentials)
    }

    /// Initialises the cluster. Every step may have been done before.
    pub(super) async fn complete(&self, node: &Node, credentials: &NodeCredentials) -> anyhow::Result<()> {
        let mut problem = Problem::default();
        while let Err(error) = self.initialise(node, credentials).await {
            problem.report(format!("cannot initialise the cluster yet: {error}"));
            tokio::time::sleep(RETRY_EVERY).await;
        }
        let path = self.data_dir.join(MARKER);
        let removed = fs::remove_file(&path).and_then(|()| File::open(&self.data_dir)?.sync_all());
        removed.with_context(|| format!("cannot delete `{}`", path.display()))?;
        tracing::info!(admin = %self.first.admin, "initialised the cluster");
        Ok(())
    }

    async fn initialise(&self, node: &Node, credentials: &NodeCredentials) -> anyhow::Result<()> {
        let deadline = Instant::now() + STEP_TIMEOUT;
        let founded = credentials.founding.clone().map(|authority| (credentials.name.cluster, authority));
        match Box::pin(node.admin().initialise(founded, Some(self.first.admin.clone()), deadline)).await {
            Ok(_) | Err(AdministerError::Initialised) => {}
            Err(error) => return Err(error.into()),
        }
        Box::pin(node.admin().configure_wide_area_leases(deadline)).await?;
        Ok(node.admin().register_first_key(&self.first, deadline).await?)
    }
}
