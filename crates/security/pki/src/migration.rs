//! The secrets with which the nodes of a cluster without TLS begin to use it.

use std::time::SystemTime;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use portcullis_model::{CertificateAuthority, ClusterId, NodeId};
use serde::{Deserialize, Serialize};

use crate::authority::{self, SignError};
use crate::{ClusterKey, NodeCredentials, NodeCredentialsError, NodeName, PendingKey};

/// A new cluster key and the first CA of an existing cluster.
#[derive(Debug)]
pub struct Migration {
    pub cluster: ClusterId,
    /// The key that encrypts the cluster's secrets from now on.
    pub cluster_key: ClusterKey,
    pub authority: CertificateAuthority,
}

/// The file format.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Written {
    cluster: String,
    cluster_key: String,
    certificate: String,
    sealed_key: String,
}

impl Migration {
    /// Creates the secrets. Uses the CA in `own`, given in PEM, or generates one.
    pub fn new(cluster: ClusterId, own: Option<&str>, now: SystemTime) -> Result<Self, SignError> {
        let cluster_key = ClusterKey::generate();
        let authority = match own {
            Some(pem) => authority::import(pem, cluster, &cluster_key, None, now)?,
            None => authority::found(cluster, &cluster_key, None, now)?,
        };
        Ok(Self { cluster, cluster_key, authority })
    }

    /// Parses the result of [`Migration::reveal`]. Returns `None` if it is damaged.
    pub fn parse(text: &str) -> Option<Self> {
        let written: Written = serde_json::from_str(text).ok()?;
        let bytes = |text: &String| BASE64_STANDARD.decode(text).ok();
        let cluster = written.cluster.parse().ok()?;
        let certificate = bytes(&written.certificate)?;
        let cluster_key = ClusterKey::from_bytes(&bytes(&written.cluster_key)?)?;
        let sealed_key = bytes(&written.sealed_key)?;
        cluster_key.open(cluster, &sealed_key).ok()?;
        let fingerprint = authority::fingerprint(&certificate);
        let authority = CertificateAuthority { fingerprint, certificate, cross_certificate: Vec::new(), sealed_key };
        Some(Self { cluster, cluster_key, authority })
    }

    /// Returns the content of the file that every node is given.
    pub fn reveal(&self) -> String {
        let written = Written {
            cluster: self.cluster.to_string(),
            cluster_key: BASE64_STANDARD.encode(self.cluster_key.reveal()),
            certificate: BASE64_STANDARD.encode(&self.authority.certificate),
            sealed_key: BASE64_STANDARD.encode(&self.authority.sealed_key),
        };
        serde_json::to_string(&written).expect("INVARIANT: texts have a form in JSON")
    }

    /// Creates the credentials of a member. They keep the CA until it is in the replicated state.
    pub fn credentials(
        self,
        node: NodeId,
        hosts: &[String],
        now: SystemTime,
    ) -> Result<NodeCredentials, NodeCredentialsError> {
        let key = PendingKey::new()?;
        let name = NodeName { cluster: self.cluster, node };
        let certificate = authority::issue(&self.authority, &self.cluster_key, name, hosts, &key.request, now)?;
        let mut credentials = key.admitted(name, certificate, std::slice::from_ref(&self.authority), self.cluster_key);
        credentials.founding = Some(self.authority);
        Ok(credentials)
    }
}
