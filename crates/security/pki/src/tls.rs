//! Authenticated TLS connections. Only TLS 1.3 is supported.
//!
//! A node's credentials can be replaced while connections are open; each new connection uses the current ones.

/// Implements the handshake signature methods that both of rustls's verifier traits require.
macro_rules! signature_verification {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &rustls::pki_types::CertificateDer<'_>,
            signed: &rustls::DigitallySignedStruct,
        ) -> Result<rustls::client::danger::HandshakeSignatureValid, rustls::Error> {
            let algorithms = $crate::tls::provider().signature_verification_algorithms;
            rustls::crypto::verify_tls12_signature(message, certificate, signed, &algorithms)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &rustls::pki_types::CertificateDer<'_>,
            signed: &rustls::DigitallySignedStruct,
        ) -> Result<rustls::client::danger::HandshakeSignatureValid, rustls::Error> {
            let algorithms = $crate::tls::provider().signature_verification_algorithms;
            rustls::crypto::verify_tls13_signature(message, certificate, signed, &algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<rustls::SignatureScheme> {
            $crate::tls::provider().signature_verification_algorithms.supported_schemes()
        }
    };
}

mod bootstrap;
mod peers;
mod serving;

use std::fmt;
use std::sync::Arc;

use arc_swap::{ArcSwap, ArcSwapOption};
use portcullis_model::ClusterId;
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ClientHello, ResolvesServerCert, WebPkiClientVerifier};
use rustls::sign::CertifiedKey;
use rustls::{CertificateError, ClientConfig, RootCertStore, ServerConfig};

use crate::{ClusterKey, NodeCredentials, authority};

pub use bootstrap::{BootstrapSecretError, BootstrapTls};
pub use peers::{CLUSTERS_DIFFER, Members, PeerChain, PeerRefused};
pub use serving::{ServingCertificate, ServingCertificateError};

/// The ALPN protocol for gRPC.
const H2: &[u8] = b"h2";
/// The ALPN protocol for HTTP/1.1.
const HTTP1: &[u8] = b"http/1.1";

/// A node's current TLS credentials.
#[derive(Clone)]
pub struct Credentials(Arc<ArcSwap<TlsMaterial>>, Arc<ArcSwapOption<ServingCertificate>>);

/// Node credentials in the form that rustls uses.
struct TlsMaterial {
    node_credentials: NodeCredentials,
    certified: Arc<CertifiedKey>,
    roots: Arc<RootCertStore>,
}

#[derive(Debug, thiserror::Error)]
#[error("the certificates that this node holds cannot be used: {0}")]
pub struct CredentialsError(#[from] rustls::Error);

impl ClusterKey {
    /// Returns the cluster key from a node's credentials, or the fallback key if it has none.
    pub fn of(credentials: Option<&Credentials>, cluster: ClusterId) -> Self {
        credentials.map_or_else(|| Self::known(cluster), |credentials| credentials.node_credentials().cluster_key)
    }
}

impl Credentials {
    pub fn new(node_credentials: NodeCredentials) -> Result<Self, CredentialsError> {
        Ok(Self(Arc::new(ArcSwap::from_pointee(TlsMaterial::new(node_credentials)?)), Arc::default()))
    }

    /// Replaces the credentials used by new connections.
    pub fn replace(&self, node_credentials: NodeCredentials) -> Result<(), CredentialsError> {
        self.0.store(Arc::new(TlsMaterial::new(node_credentials)?));
        Ok(())
    }

    /// Replaces the certificate that new clients get. With `None`, they get the node certificate.
    pub fn set_serving_certificate(&self, certificate: Option<ServingCertificate>) {
        self.1.store(certificate.map(Arc::new));
    }

    /// Returns the operator's certificate for clients, if any.
    pub fn serving_certificate(&self) -> Option<ServingCertificate> {
        self.1.load().as_deref().cloned()
    }

    pub fn node_credentials(&self) -> NodeCredentials {
        self.0.load().node_credentials.clone()
    }

    /// Returns the server configuration for peers. It accepts only nodes of this cluster that `members` approves.
    pub fn accept_peers(&self, members: Members) -> Result<Arc<ServerConfig>, CredentialsError> {
        peers::accept(self, members).map(Arc::new)
    }

    /// Returns the client configuration for connecting to a peer. The server must be that node.
    pub fn connect_peer(&self, node: portcullis_model::NodeId) -> Result<Arc<ClientConfig>, CredentialsError> {
        peers::connect(self, node).map(Arc::new)
    }

    /// Returns the server configuration for gRPC clients. A client certificate is optional, but must be signed by a CA
    /// in `theirs` if presented.
    pub fn accept_clients(&self, theirs: &[CertificateDer<'static>]) -> Result<Arc<ServerConfig>, CredentialsError> {
        self.accept(&[H2], theirs)
    }

    /// Returns the server configuration for HTTP clients, like [`Credentials::accept_clients`].
    pub fn accept_http(&self, theirs: &[CertificateDer<'static>]) -> Result<Arc<ServerConfig>, CredentialsError> {
        self.accept(&[HTTP1], theirs)
    }

    fn accept(
        &self,
        protocols: &[&[u8]],
        theirs: &[CertificateDer<'static>],
    ) -> Result<Arc<ServerConfig>, CredentialsError> {
        let builder =
            ServerConfig::builder_with_provider(provider()).with_protocol_versions(&[&rustls::version::TLS13])?;
        let builder = if theirs.is_empty() {
            builder.with_no_client_auth()
        } else {
            builder.with_client_cert_verifier(verifier(theirs)?)
        };
        let mut config = builder.with_cert_resolver(Arc::new(serving::Resolver(self.clone())));
        config.alpn_protocols = protocols.iter().map(|protocol| protocol.to_vec()).collect();
        Ok(Arc::new(config))
    }

    fn material(&self) -> Arc<TlsMaterial> {
        self.0.load_full()
    }
}

impl TlsMaterial {
    fn new(node_credentials: NodeCredentials) -> Result<Self, CredentialsError> {
        let provider = provider();
        let private = PrivateKeyDer::from(PrivatePkcs8KeyDer::from(node_credentials.reveal_private().to_vec()));
        // Send the CA twice: cross-signed, for peers that trust only its predecessor, and self-signed, for clients that
        // pin its fingerprint.
        // OpenSSL follows the first issuer that it finds, so a cross-certificate would hide the root of an intermediate CA.
        let is_obsolete = matches!(&node_credentials.authorities[..], [only] if !authority::names_issuer(only, only));
        let cross = if is_obsolete { None } else { Some(&node_credentials.cross_certificate) };
        let chain = std::iter::once(&node_credentials.certificate)
            .chain(cross)
            .chain(node_credentials.authorities.iter().rev());
        let chain = chain.filter(|der| !der.is_empty()).cloned().map(CertificateDer::from).collect();
        let certified = CertifiedKey::new(chain, provider.key_provider.load_private_key(private)?);
        certified.keys_match()?;
        let mut roots = RootCertStore::empty();
        for authority in &node_credentials.authorities {
            roots.add(CertificateDer::from(authority.clone()))?;
        }
        Ok(Self { node_credentials, certified: Arc::new(certified), roots: Arc::new(roots) })
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Credentials({})", self.0.load().node_credentials.name)
    }
}

impl ResolvesServerCert for Credentials {
    fn resolve(&self, _hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(&self.0.load().certified))
    }
}

/// Describes a handshake error.
pub fn explain(error: &rustls::Error) -> String {
    match error {
        rustls::Error::InvalidCertificate(CertificateError::Other(why)) => why.0.to_string(),
        error => error.to_string(),
    }
}

/// Returns whether one of `authorities` signed a client's certificate, and it is valid now.
pub fn is_signed_by(
    authorities: &[CertificateDer<'static>],
    certificate: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
) -> bool {
    verifier(authorities)
        .is_ok_and(|verifier| verifier.verify_client_cert(certificate, intermediates, UnixTime::now()).is_ok())
}

/// Returns a verifier for optional client certificates.
fn verifier(authorities: &[CertificateDer<'static>]) -> Result<Arc<dyn ClientCertVerifier>, CredentialsError> {
    let mut roots = RootCertStore::empty();
    for authority in authorities {
        roots.add(authority.clone())?;
    }
    let builder = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider()).allow_unauthenticated();
    builder.build().map_err(|error| CredentialsError(rustls::Error::General(error.to_string())))
}

/// Returns the cryptography provider used for all connections.
#[expect(deprecated, reason = "ring has no post-quantum key exchange, but it is the one library of cryptography")]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

#[cfg(test)]
mod tests;
