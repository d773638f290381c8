//! Connections that are encrypted, to nodes that prove that they belong to the cluster. TLS 1.3 only.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use http::Uri;
use hyper_util::rt::TokioIo;
use portcullis_model::Fingerprint;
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
use crate::plain;
use crate::trouble::{Trouble, Troubles};

/// How long a connection may take to be made, its handshake included.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Whom a client takes for a node of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Trust {
    /// Who shows a certificate for the host that is connected to, signed by one of these authorities: certificates in PEM.
    Authorities(String),
    /// Who shows a certificate that an authority with this fingerprint has signed, whatever host it is for.
    Fingerprint(Fingerprint),
}

/// Why no connections can be made so.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TlsError {
    /// There is no certificate in the text.
    #[error("the authorities: there is no certificate in PEM, which begins with `-----BEGIN CERTIFICATE-----`")]
    NoCertificate,
    /// One of them is of no use.
    #[error("the authorities: {0}")]
    Unusable(String),
    /// The client's own certificate is of no use.
    #[error("the client's certificate and private key: {0}")]
    Own(String),
}

impl Certificate {
    fn parsed(&self) -> Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>), TlsError> {
        let unusable = |error: pem::Error| TlsError::Own(error.to_string());
        let chain = CertificateDer::pem_slice_iter(self.chain.as_bytes()).collect::<Result<Vec<_>, _>>();
        let private_key = PrivateKeyDer::from_pem_slice(self.private_key.as_bytes()).map_err(unusable)?;
        match chain.map_err(unusable)? {
            chain if chain.is_empty() => Err(TlsError::Own("there is no certificate in PEM".to_owned())),
            chain => Ok((chain, private_key)),
        }
    }
}

impl Trust {
    pub(crate) fn connector(&self, own: Option<&Certificate>) -> Result<TlsConnector, TlsError> {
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
        Ok(TlsConnector::from(Arc::new(config)))
    }
}

/// A connector that trusts and shows the same, and resumes no session.
pub(crate) fn without_sessions(connector: &TlsConnector) -> TlsConnector {
    let mut config = ClientConfig::clone(connector.config());
    config.resumption = Resumption::disabled();
    Arc::new(config).into()
}

/// A channel whose connections are made by a connector.
pub(crate) fn channel(endpoint: &Endpoint, connector: TlsConnector, troubles: &Arc<Troubles>) -> Channel {
    let troubles = Arc::clone(troubles);
    endpoint.connect_with_connector_lazy(service_fn(move |uri: Uri| {
        let (connector, troubles) = (connector.clone(), Arc::clone(&troubles));
        async move {
            let connected = tokio::time::timeout(CONNECT_TIMEOUT, connect(&connector, &uri)).await;
            let connected = connected.map_err(io::Error::from)?;
            troubles.note(connected.as_ref().err().and_then(Trouble::of_handshake));
            connected.map(TokioIo::new)
        }
    }))
}

async fn connect(connector: &TlsConnector, uri: &Uri) -> io::Result<TlsStream<TcpStream>> {
    let stream = plain::connect(uri).await?;
    let host = uri.host().unwrap_or_default().trim_start_matches('[').trim_end_matches(']').to_owned();
    let name = ServerName::try_from(host).map_err(io::Error::other)?;
    connector.connect(name, stream).await
}

/// An authority that is known by its fingerprint, and comes along with the certificate that it has signed.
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
        let is_pinned = |shown: &&CertificateDer<'_>| Sha256::digest(shown)[..] == self.0.0;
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

/// The one implementation of cryptography.
fn provider() -> Arc<CryptoProvider> {
    let mut provider = ring::default_provider();
    // As strong as the curves of the handshake, and processors have instructions for its hash, which they lack for SHA-384.
    provider.cipher_suites.sort_by_key(|suite| suite.suite() != CipherSuite::TLS13_AES_128_GCM_SHA256);
    Arc::new(provider)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_no_certificate_is_refused_by_name() {
        let refused =
            |pem: &str| Trust::Authorities(pem.to_owned()).connector(None).err().map(|error| error.to_string());
        assert!(refused("").unwrap().contains("there is no certificate"));
        assert!(refused("hunter2").unwrap().contains("there is no certificate"));
        let broken = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
        assert!(refused(broken).unwrap().starts_with("the authorities: "));
        assert!(Trust::Fingerprint(Fingerprint([0; 32])).connector(None).is_ok());
    }
}
