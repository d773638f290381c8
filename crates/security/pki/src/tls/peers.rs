//! Mutual TLS between nodes: both ends present a certificate of their cluster, and their node identities are verified.

use std::fmt;
use std::sync::Arc;

use portcullis_model::NodeId;
use rustls::client::danger::{ServerCertVerified, ServerCertVerifier};
use rustls::client::{ResolvesClientCert, Resumption, verify_server_cert_signed_by_trust_anchor};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{NoServerSessionStorage, ParsedCertificate, WebPkiClientVerifier};
use rustls::sign::CertifiedKey;
use rustls::{
    CertificateError, ClientConfig, DistinguishedName, Error, OtherError, RootCertStore, ServerConfig, SignatureScheme,
};

use super::{Credentials, CredentialsError, H2, provider};
use crate::NodeName;

/// The start of the message of [`PeerRefused::OtherCluster`], which reaches the transport only as text.
pub const CLUSTERS_DIFFER: &str = "the cluster identities differ";

/// Returns whether a node is still a member of the cluster.
pub type Members = Arc<dyn Fn(NodeId) -> bool + Send + Sync>;

/// The reason a peer is rejected on the basis of the identity in its certificate.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PeerRefused {
    /// The certificate does not identify a node.
    #[error(transparent)]
    Name(#[from] crate::NodeNameError),
    #[error("{CLUSTERS_DIFFER}: the certificate belongs to `{0}`, which is a node of another cluster")]
    OtherCluster(String),
    #[error("node {0} is not a member: it was removed")]
    NotMember(NodeId),
    #[error("connected to node {found} instead of node {expected}")]
    OtherNode {
        /// The node that responded.
        found: NodeId,
        expected: NodeId,
    },
}

/// The certificates that a peer presented on a connection that is still open.
pub struct PeerChain {
    credentials: Credentials,
    chain: Vec<CertificateDer<'static>>,
    /// The chain is verified as of this time, so that a step of the clock closes no connection.
    presented: UnixTime,
    /// The CAs against which the chain was last verified.
    verified: Option<Arc<RootCertStore>>,
}

impl PeerChain {
    /// Takes the chain of a handshake that has just completed.
    pub fn new(credentials: &Credentials, chain: &[CertificateDer<'static>]) -> Self {
        Self { credentials: credentials.clone(), chain: chain.to_vec(), presented: UnixTime::now(), verified: None }
    }

    /// Fails if the chain leads to no CA that is trusted now. The result is cached until the credentials change.
    pub fn verify(&mut self) -> Result<(), Error> {
        let material = self.credentials.0.load();
        if self.verified.as_ref().is_some_and(|roots| Arc::ptr_eq(roots, &material.roots)) {
            return Ok(());
        }
        let (leaf, intermediates) = self.chain.split_first().ok_or(Error::NoCertificatesPresented)?;
        let leaf = ParsedCertificate::try_from(leaf)?;
        let algorithms = provider().signature_verification_algorithms.all;
        verify_server_cert_signed_by_trust_anchor(&leaf, &material.roots, intermediates, self.presented, algorithms)?;
        self.verified = Some(Arc::clone(&material.roots));
        Ok(())
    }
}

impl From<PeerRefused> for Error {
    fn from(refused: PeerRefused) -> Self {
        Self::InvalidCertificate(CertificateError::Other(OtherError(Arc::new(refused))))
    }
}

pub(super) fn accept(credentials: &Credentials, members: Members) -> Result<ServerConfig, CredentialsError> {
    let verifier = Arc::new(PeerClientVerifier { credentials: credentials.clone(), members });
    let builder = ServerConfig::builder_with_provider(provider()).with_protocol_versions(&[&rustls::version::TLS13])?;
    let mut config = builder.with_client_cert_verifier(verifier).with_cert_resolver(Arc::new(credentials.clone()));
    config.alpn_protocols = vec![H2.to_vec()];
    // A resumed session skips certificate verification, and the node may have been removed since.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(config)
}

pub(super) fn connect(credentials: &Credentials, expected: NodeId) -> Result<ClientConfig, CredentialsError> {
    let verifier = Arc::new(PeerServerVerifier { credentials: credentials.clone(), expected });
    let builder = ClientConfig::builder_with_provider(provider()).with_protocol_versions(&[&rustls::version::TLS13])?;
    let builder = builder.dangerous().with_custom_certificate_verifier(verifier);
    let mut config = builder.with_client_cert_resolver(Arc::new(credentials.clone()));
    config.alpn_protocols = vec![H2.to_vec()];
    config.resumption = Resumption::disabled();
    Ok(config)
}

impl Credentials {
    /// Returns the node that a certificate names, if it belongs to this cluster.
    fn node_of(&self, certificate: &CertificateDer<'_>) -> Result<NodeId, PeerRefused> {
        let name = NodeName::of_certificate(certificate)?;
        if name.cluster != self.material().node_credentials.name.cluster {
            return Err(PeerRefused::OtherCluster(name.to_string()));
        }
        Ok(name.node)
    }
}

impl ResolvesClientCert for Credentials {
    fn resolve(&self, _hints: &[&[u8]], _schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(&self.material().certified))
    }

    fn has_certs(&self) -> bool {
        true
    }
}

/// Verifies the certificates of incoming peer connections.
struct PeerClientVerifier {
    credentials: Credentials,
    members: Members,
}

impl ClientCertVerifier for PeerClientVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let roots = Arc::clone(&self.credentials.material().roots);
        let chain = WebPkiClientVerifier::builder_with_provider(roots, provider()).build();
        let chain = chain.map_err(|error| Error::General(error.to_string()))?;
        let verified = chain.verify_client_cert(end_entity, intermediates, now)?;
        let node = self.credentials.node_of(end_entity)?;
        if (self.members)(node) { Ok(verified) } else { Err(PeerRefused::NotMember(node).into()) }
    }

    signature_verification!();
}

impl fmt::Debug for PeerClientVerifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Callers").finish_non_exhaustive()
    }
}

/// Verifies the server's certificate on outgoing peer connections.
#[derive(Debug)]
struct PeerServerVerifier {
    credentials: Credentials,
    expected: NodeId,
}

impl ServerCertVerifier for PeerServerVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let certificate = ParsedCertificate::try_from(end_entity)?;
        let material = self.credentials.material();
        let provider = provider();
        let algorithms = provider.signature_verification_algorithms.all;
        let found = self.credentials.node_of(end_entity);
        // Another cluster has its own authority, so its name is unverified. It only selects the error.
        if let Err(other @ PeerRefused::OtherCluster(_)) = found {
            return Err(other.into());
        }
        verify_server_cert_signed_by_trust_anchor(&certificate, &material.roots, intermediates, now, algorithms)?;
        let found = found?;
        if found == self.expected {
            Ok(ServerCertVerified::assertion())
        } else {
            Err(PeerRefused::OtherNode { found, expected: self.expected }.into())
        }
    }

    signature_verification!();
}
