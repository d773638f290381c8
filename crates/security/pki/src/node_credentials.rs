//! Node credentials, stored in the data directory in one file that only its owner can read.

use std::collections::BTreeSet;
use std::io::Write;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use portcullis_model::{CertificateAuthority, ClusterId, NodeId};
use rcgen::{CertificateParams, KeyPair};
use serde::{Deserialize, Serialize};
use x509_parser::prelude::{FromDer, X509Certificate};

use crate::authority::{self, NODE_VALID, SignError};
use crate::{ClusterKey, NodeName, Validity};

/// The subdirectory of the node's data directory.
const FOLDER: &str = "tls";
/// The file that holds the credentials.
const FILE: &str = "papers.json";
/// The file that holds the private key of a node that has not joined yet.
const APPLICANT_FILE: &str = "applicant.der";
/// The file that holds the CA certificates, for clients of the node.
const AUTHORITIES_FILE: &str = "ca.crt";
/// A certificate is renewed when its remaining validity falls to this duration.
const RENEW_WITHIN: Duration = Duration::from_secs(NODE_VALID.as_secs() / 2);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeCredentials {
    /// The node's identity.
    pub name: NodeName,
    /// The node's private key, as PKCS#8 in DER. It is never printed.
    private: Private,
    /// The node's certificate, in DER.
    pub certificate: Vec<u8>,
    /// The trusted CA certificates, in DER. The last one is the signing CA.
    pub authorities: Vec<Vec<u8>>,
    /// The last CA's certificate cross-signed by its predecessor, or empty if there is none.
    pub cross_certificate: Vec<u8>,
    /// The key that decrypts the cluster's secrets.
    pub cluster_key: ClusterKey,
    /// The CA that this node created for a cluster that is not initialized yet.
    pub founding: Option<CertificateAuthority>,
}

#[derive(Clone, PartialEq, Eq)]
struct Private(Vec<u8>);

impl std::fmt::Debug for Private {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("…")
    }
}

/// The reason node credentials could not be read, written or created.
#[derive(Debug, thiserror::Error)]
pub enum NodeCredentialsError {
    /// The file cannot be read or written.
    #[error("`{}` cannot be used", path.display())]
    File {
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
    #[error("`{}` is damaged: restore it, or move the node's data folder aside and let it join under a new id", path.display())]
    Damaged { path: PathBuf },
    #[error(transparent)]
    Sign(#[from] SignError),
}

/// The on-disk format of the credentials.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Written {
    cluster: String,
    node: u64,
    private_key: String,
    certificate: String,
    authorities: Vec<String>,
    cross_certificate: String,
    cluster_key: String,
    founding: Option<(String, String)>,
}

/// The private key of a node that has no certificate yet.
pub struct PendingKey {
    private: Private,
    /// The certificate signing request, as PKCS#10 in DER.
    pub request: Vec<u8>,
}

impl PendingKey {
    /// Generates a private key.
    pub fn new() -> Result<Self, NodeCredentialsError> {
        Self::with(&KeyPair::generate().map_err(SignError::from)?)
    }

    /// Loads the private key of a node that has no certificate yet from its data directory, or creates and stores one.
    /// A node that crashes while joining therefore retries with the same key.
    pub fn of(data_dir: &Path) -> Result<Self, NodeCredentialsError> {
        let folder = data_dir.join(FOLDER);
        let path = folder.join(APPLICANT_FILE);
        match std::fs::read(&path) {
            Ok(private) => {
                let keys = KeyPair::try_from(private.as_slice()).map_err(|_| NodeCredentialsError::Damaged { path })?;
                Self::with(&keys)
            }
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                let applicant = Self::new()?;
                let written = write_whole(&folder, &path, &applicant.private.0);
                written.map_err(|source| NodeCredentialsError::File { path, source })?;
                Ok(applicant)
            }
            Err(source) => Err(NodeCredentialsError::File { path, source }),
        }
    }

    fn with(keys: &KeyPair) -> Result<Self, NodeCredentialsError> {
        Ok(Self { private: Private(keys.serialize_der()), request: request(keys)? })
    }

    /// Returns the node's credentials after it has joined.
    pub fn admitted(
        self,
        name: NodeName,
        certificate: Vec<u8>,
        authorities: &[CertificateAuthority],
        cluster_key: ClusterKey,
    ) -> NodeCredentials {
        let cross_certificate = authorities.last().map_or_default(|signer| signer.cross_certificate.clone());
        let authorities = authorities.iter().map(|authority| authority.certificate.clone()).collect();
        NodeCredentials {
            name,
            private: self.private,
            certificate,
            authorities,
            cross_certificate,
            cluster_key,
            founding: None,
        }
    }
}

impl NodeCredentials {
    /// Creates the credentials of the first node of a new cluster. Uses the CA in `own`, given in PEM, or generates
    /// one.
    pub fn found(
        cluster: ClusterId,
        node: NodeId,
        hosts: &[String],
        own: Option<&str>,
        now: SystemTime,
    ) -> Result<Self, NodeCredentialsError> {
        let cluster_key = ClusterKey::generate();
        let founding = match own {
            Some(pem) => authority::take(pem, cluster, &cluster_key)?,
            None => authority::found(cluster, &cluster_key, None, now)?,
        };
        let applicant = PendingKey::new()?;
        let name = NodeName { cluster, node };
        let certificate = authority::issue(&founding, &cluster_key, name, hosts, &applicant.request, now)?;
        let node_credentials = applicant.admitted(name, certificate, std::slice::from_ref(&founding), cluster_key);
        Ok(Self { founding: Some(founding), ..node_credentials })
    }

    /// Returns updated credentials with the cluster's current CAs, or `None` if nothing has changed. The node
    /// certificate is reissued if it is about to expire, is not yet valid, was not signed by the last CA, or has other
    /// hosts. Until the cluster has a CA, the one that this node keeps for it signs.
    pub fn renewed(
        &self,
        authorities: &[CertificateAuthority],
        hosts: &[String],
        now: SystemTime,
    ) -> Result<Option<Self>, NodeCredentialsError> {
        let founding = if authorities.is_empty() { self.founding.clone() } else { None };
        let authorities = if authorities.is_empty() { founding.as_slice() } else { authorities };
        let trusted: Vec<Vec<u8>> = authorities.iter().map(|authority| authority.certificate.clone()).collect();
        let Some(signer) = authorities.last() else { return Ok(None) };
        let is_signer_known = self.authorities.last() == Some(&signer.certificate)
            && authority::names_issuer(&self.certificate, &signer.certificate);
        let is_long = self.ends().is_some_and(|end| end > now + RENEW_WITHIN) && self.begins() <= Some(now);
        let is_current = is_signer_known && is_long && self.has_hosts(hosts);
        if self.authorities == trusted && self.founding == founding && is_current {
            return Ok(None);
        }
        let certificate = if is_current {
            self.certificate.clone()
        } else {
            let keys = KeyPair::try_from(self.private.0.as_slice()).map_err(SignError::from)?;
            authority::issue(signer, &self.cluster_key, self.name, hosts, &request(&keys)?, now)?
        };
        let cross_certificate = signer.cross_certificate.clone();
        Ok(Some(Self { certificate, authorities: trusted, cross_certificate, founding, ..self.clone() }))
    }

    /// Returns the node's private key, as PKCS#8 in DER, for use in handshakes.
    pub fn reveal_private(&self) -> &[u8] {
        &self.private.0
    }

    /// Returns when the node's certificate expires, or `None` if it cannot be parsed.
    pub fn ends(&self) -> Option<SystemTime> {
        Some(Validity::of(&self.certificate)?.ends)
    }

    /// Returns when the node's certificate becomes valid, or `None` if it cannot be parsed.
    pub fn begins(&self) -> Option<SystemTime> {
        Some(Validity::of(&self.certificate)?.begins)
    }

    /// Returns whether the certificate names no host, as after a restore.
    pub fn lacks_hosts(&self) -> bool {
        self.has_hosts(&[])
    }

    /// Returns whether the certificate names exactly these hosts.
    fn has_hosts(&self, hosts: &[String]) -> bool {
        use x509_parser::prelude::GeneralName;
        let Ok((_, certificate)) = X509Certificate::from_der(&self.certificate) else { return false };
        let Ok(Some(names)) = certificate.subject_alternative_name() else { return false };
        let address = |bytes: &[u8]| match bytes.len() {
            4 => <[u8; 4]>::try_from(bytes).ok().map(|bytes| IpAddr::from(bytes).to_string()),
            _ => <[u8; 16]>::try_from(bytes).ok().map(|bytes| IpAddr::from(bytes).to_string()),
        };
        let certified = names.value.general_names.iter().filter_map(|name| match name {
            GeneralName::DNSName(dns) => Some((*dns).to_owned()),
            GeneralName::IPAddress(bytes) => address(bytes),
            _ => None,
        });
        let canonical = |host: &String| host.parse::<IpAddr>().map_or_else(|_| host.clone(), |ip| ip.to_string());
        certified.collect::<BTreeSet<_>>() == hosts.iter().map(canonical).collect::<BTreeSet<_>>()
    }

    /// Returns whether a data directory contains credentials.
    pub fn are_in(data_dir: &Path) -> bool {
        data_dir.join(FOLDER).join(FILE).exists()
    }

    /// Reads the credentials from a data directory. Returns `None` if there are none.
    pub fn read(data_dir: &Path) -> Result<Option<Self>, NodeCredentialsError> {
        let path = data_dir.join(FOLDER).join(FILE);
        let text = match std::fs::read_to_string(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(source) => return Err(NodeCredentialsError::File { path, source }),
        };
        let parse = || {
            let written: Written = serde_json::from_str(&text).ok()?;
            let bytes = |text: &String| BASE64_STANDARD.decode(text).ok();
            let founding = match &written.founding {
                Some((certificate, sealed_key)) => {
                    let certificate = bytes(certificate)?;
                    let fingerprint = authority::fingerprint(&certificate);
                    let sealed_key = bytes(sealed_key)?;
                    Some(CertificateAuthority { fingerprint, certificate, cross_certificate: Vec::new(), sealed_key })
                }
                None => None,
            };
            Some(Self {
                name: NodeName { cluster: written.cluster.parse().ok()?, node: NodeId(written.node) },
                private: Private(bytes(&written.private_key)?),
                certificate: bytes(&written.certificate)?,
                authorities: written.authorities.iter().map(bytes).collect::<Option<_>>()?,
                cross_certificate: bytes(&written.cross_certificate)?,
                cluster_key: ClusterKey::from_bytes(&bytes(&written.cluster_key)?)?,
                founding,
            })
        };
        parse().map(Some).ok_or(NodeCredentialsError::Damaged { path })
    }

    /// Writes the credentials to a data directory atomically, readable only by the owner. Also writes the CA
    /// certificates for clients of the node.
    pub fn write(&self, data_dir: &Path) -> Result<(), NodeCredentialsError> {
        let folder = data_dir.join(FOLDER);
        let text = |bytes: &[u8]| BASE64_STANDARD.encode(bytes);
        let founding = self.founding.as_ref();
        let written = Written {
            cluster: self.name.cluster.to_string(),
            node: self.name.node.0,
            private_key: text(&self.private.0),
            certificate: text(&self.certificate),
            authorities: self.authorities.iter().map(|der| text(der)).collect(),
            cross_certificate: text(&self.cross_certificate),
            cluster_key: text(self.cluster_key.reveal()),
            founding: founding.map(|founding| (text(&founding.certificate), text(&founding.sealed_key))),
        };
        let json = serde_json::to_string(&written).expect("INVARIANT: texts and numbers have a form in JSON");
        let write = |name: &str, text: &str| {
            let path = folder.join(name);
            write_whole(&folder, &path, text.as_bytes()).map_err(|source| NodeCredentialsError::File { path, source })
        };
        // Write the credentials last: after a crash in between, the node finds the old ones and writes both files
        // again.
        write(AUTHORITIES_FILE, &self.authorities_pem())?;
        write(FILE, &json)
    }

    /// Returns the CA certificates in PEM.
    pub fn authorities_pem(&self) -> String {
        self.authorities.iter().map(|der| pem(der)).collect()
    }
}

/// Encodes a certificate as PEM.
pub fn pem(certificate: &[u8]) -> String {
    let text = BASE64_STANDARD.encode(certificate);
    let mut pem = String::from("-----BEGIN CERTIFICATE-----\n");
    for line in text.as_bytes().chunks(64) {
        pem.push_str(std::str::from_utf8(line).expect("INVARIANT: base64 is ASCII"));
        pem.push('\n');
    }
    pem + "-----END CERTIFICATE-----\n"
}

fn request(keys: &KeyPair) -> Result<Vec<u8>, SignError> {
    Ok(CertificateParams::default().serialize_request(keys)?.der().to_vec())
}

/// Writes a file atomically. The temporary file is created owner-only and keeps that mode when renamed.
fn write_whole(folder: &Path, path: &Path, bytes: &[u8]) -> std::io::Result<()> {
    use std::os::unix::fs::DirBuilderExt;
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
    let mut file = tempfile::NamedTempFile::new_in(folder)?;
    file.write_all(bytes)?;
    file.as_file().sync_all()?;
    file.persist(path)?;
    std::fs::File::open(folder)?.sync_all()
}
