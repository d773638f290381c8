//! TLS connections that verify that a node belongs to the cluster. Only TLS 1.3 is supported.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use http::Uri;
use hyper_util::rt::TokioIo;
use portcullis_model::{Fingerprint, NODE_CERTIFICATE_ALPN};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, verify_server_cert_signed_by_trust_anchor};
use rustls::crypto::{CryptoProvider, ring, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{
    CertificateError, CipherSuite, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
};
use sha2::{Digest, Sha256};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tonic::transport::{Channel, Endpoint};
use tower::service_fn;

use crate::credential::Certificate;
use crate::diagnosis::{ConnectionProblem, LastProblem};
use crate::plain;

/// The timeout for opening a connection, including the handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// How a client verifies a node's certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TrustBundle {
    /// Trusts a certificate that is valid for the host and signed by one of these certificate authorities, given in
    /// PEM.
    Authorities(String),
    /// Trusts a certificate signed by the certificate authority with this fingerprint. The host name is not verified.
    Fingerprint(Fingerprint),
}

/// The reason a TLS configuration is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TlsError {
    /// The trust bundle contains no certificate.
    #[error(
        "invalid trust bundle: there is no certificate in PEM format, which begins with `-----BEGIN \
     CERTIFICATE-----`"
    )]
    NoCertificate,
    /// A certificate in the trust bundle is invalid.
    #[error("invalid trust bundle: {0}")]
    Unusable(String),
    /// The client certificate or its private key is invalid.
    #[error("invalid client certificate or private key: {0}")]
    Own(String),
}

/// Opens TLS connections.
#[derive(Clone)]
pub(crate) struct Connector {
    tls: TlsConnector,
    /// The name to verify instead of the endpoint's host.
    pub(crate) server_name: Option<ServerName<'static>>,
}

impl Certificate {
    fn parsed(&self) -> Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>), TlsError> {
        let unusable = |error: pem::Error| TlsError::Own(error.to_string());
        let chain = CertificateDer::pem_slice_iter(self.chain.as_bytes()).collect::<Result<Vec<_>, _>>();
        let private_key = PrivateKeyDer::from_pem_slice(self.private_key.as_bytes()).map_err(unusable)?;
        match chain.map_err(unusable)? {
            chain if chain.is_empty() => Err(TlsError::Own("there is no certificate in PEM format".to_owned())),
            chain => Ok((chain, private_key)),
        }
    }
}

impl TrustBundle {
    pub(crate) fn connector(&self, own: Option<&Certificate>) -> Result<Connector, TlsError> {
        let unusable = |error: Error| TlsError::Unusable(error.to_string());
        let builder =
            ClientConfig::builder_with_provider(provider()).with_protocol_versions(&[&rustls::version::TLS13]);
        let builder = builder.map_err(unusable)?;
        let builder = match self {
            Self::Authorities(pem) => {
                let mut roots = RootCertStore::empty();
                for certificate in CertificateDer::pem_slice_iter(pem.as_bytes()) {
                    let certificate = certificate.map_err(|error| TlsError::Unusable(error.to_string()))?;
                    roots.add(certificate).map_err(unusable)?;
                }
                if roots.is_empty() {
                    return Err(TlsError::NoCertificate);
                }
                builder.with_root_certificates(roots)
            }
            Self::Fingerprint(fingerprint) => {
                let pinned = Arc::new(Pinned(*fingerprint));
                builder.dangerous().with_custom_certificate_verifier(pinned)
            }
        };
        let mut config = match own {
            None => builder.with_no_client_auth(),
            Some(own) => {
                let (chain, private_key) = own.parsed()?;
                builder.with_client_auth_cert(chain, private_key).map_err(|error| TlsError::Own(error.to_string()))?
            }
        };
        config.alpn_protocols = vec![b"h2".to_vec()];
        if matches!(self, Self::Fingerprint(_)) {
            config.alpn_protocols.push(NODE_CERTIFICATE_ALPN.to_vec());
        }
        Ok(Connector { tls: Arc::new(config).into(), server_name: None })
    }
}

/// Returns a copy of a connector with session resumption disabled.
pub(crate) fn without_sessions(connector: &Connector) -> Connector {
    let mut config = ClientConfig::clone(connector.tls.config());
    config.resumption = Resumption::disabled();
    Connector { tls: Arc::new(config).into(), server_name: connector.server_name.clone() }
}

/// Returns a channel that connects through `connector`. It verifies the server name or the endpoint's host, whatever the address.
pub(crate) fn channel(
    endpoint: &Endpoint,
    address: Option<SocketAddr>,
    connector: Connector,
    troubles: &Arc<LastProblem>,
) -> Channel {
    let troubles = Arc::clone(troubles);
    endpoint.connect_with_connector_lazy(service_fn(move |uri: Uri| {
        let connector = connector.clone();
        let troubles = Arc::clone(&troubles);
        async move {
            let connected = tokio::time::timeout(CONNECT_TIMEOUT, connect(&connector, &uri, address)).await;
            let connected = connected.map_err(io::Error::from)?;
            troubles.note(connected.as_ref().err().and_then(ConnectionProblem::of_handshake));
            connected.map(TokioIo::new)
        }
    }))
}

async fn connect(connector: &Connector, uri: &Uri, address: Option<SocketAddr>) -> io::Result<TlsStream<TcpStream>> {
    let stream = plain::connect(uri, address).await?;
    let host = uri.host().unwrap_or_default().trim_start_matches('[').trim_end_matches(']').to_owned();
    let name =
        connector.server_name.clone().map_or_else(|| ServerName::try_from(host), Ok).map_err(io::Error::other)?;
    connector.tls.connect(name, stream).await
}

/// A certificate authority pinned by fingerprint. The node sends the authority's certificate in its chain.
#[derive(Debug)]
struct Pinned(Fingerprint);

impl ServerCertVerifier for Pinned {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let is_pinned = |presented: &&CertificateDer<'_>| Sha256::digest(presented)[..] == self.0.0;
        let authority = intermediates.iter().find(is_pinned);
        let authority = authority.ok_or(Error::InvalidCertificate(CertificateError::UnknownIssuer))?;
        let mut roots = RootCertStore::empty();
        roots.add(authority.clone().into_owned())?;
        let certificate = ParsedCertificate::try_from(end_entity)?;
        let algorithms = provider().signature_verification_algorithms.all;
        verify_server_cert_signed_by_trust_anchor(&certificate, &roots, intermediates, now, algorithms)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signed, &provider().signature_verification_algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signed, &provider().signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        provider().signature_verification_algorithms.supported_schemes()
    }
}

/// Returns the cryptography provider used for all connections.
#[expect(deprecated, reason = "ring has no post-quantum key exchange, but it is the one library of cryptography")]
fn provider() -> Arc<CryptoProvider> {
    let mut provider = ring::default_provider();
    // This suite is as strong as the handshake's curves, and CPUs accelerate SHA-256 but not SHA-384.
    provider.cipher_suites.sort_by_key(|suite| suite.suite() != CipherSuite::TLS13_AES_128_GCM_SHA256);
    Arc::new(provider)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_trust_bundle_is_rejected_with_a_reason() {
        let refused =
            |pem: &str| TrustBundle::Authorities(pem.to_owned()).connector(None).err().map(|error| error.to_string());
        assert!(refused("").unwrap().contains("there is no certificate"));
        assert!(refused("hunter2").unwrap().contains("there is no certificate"));
        let broken = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
        assert!(refused(broken).unwrap().starts_with("invalid trust bundle: "));
        assert!(TrustBundle::Fingerprint(Fingerprint([0; 32])).connector(None).is_ok());
    }
}
