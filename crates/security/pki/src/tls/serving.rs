//! A certificate that the operator provides for the client and HTTP listeners.

use std::sync::Arc;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;

use super::{Credentials, provider};
use crate::Validity;

/// A certificate chain with its private key.
#[derive(Clone)]
pub struct ServingCertificate {
    certified: Arc<CertifiedKey>,
    validity: Validity,
}

/// The reason a certificate and a key cannot be used. Correct the files.
#[derive(Debug, thiserror::Error)]
pub enum ServingCertificateError {
    /// The chain is missing or malformed.
    #[error("there is no valid certificate: give a chain in PEM format, the server's certificate first")]
    Certificate,
    /// The key is missing, malformed or of an unsupported type.
    #[error(
        "there is no usable private key: give an unencrypted RSA, ECDSA (P-256, P-384) or Ed25519 key in PEM format"
    )]
    Key,
    #[error("the private key does not belong to the first certificate, or that is not of X.509 version 3")]
    Mismatch,
}

impl ServingCertificate {
    /// Parses a chain and a private key from PEM.
    pub fn parse(chain: &str, key: &str) -> Result<Self, ServingCertificateError> {
        let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(chain.as_bytes()).collect();
        let chain = chain.map_err(|_| ServingCertificateError::Certificate)?;
        let validity = chain.first().and_then(|own| Validity::of(own)).ok_or(ServingCertificateError::Certificate)?;
        let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).map_err(|_| ServingCertificateError::Key)?;
        let key = provider().key_provider.load_private_key(key).map_err(|_| ServingCertificateError::Key)?;
        let certified = CertifiedKey::new(chain, key);
        certified.keys_match().map_err(|_| ServingCertificateError::Mismatch)?;
        Ok(Self { certified: Arc::new(certified), validity })
    }

    /// Returns the validity of the server's certificate.
    pub fn validity(&self) -> Validity {
        self.validity
    }
}

impl PartialEq for ServingCertificate {
    fn eq(&self, other: &Self) -> bool {
        self.certified.cert == other.certified.cert
    }
}

/// Chooses the certificate of the client and HTTP listeners.
#[derive(Debug)]
pub(super) struct Resolver(pub(super) Credentials);

impl ResolvesServerCert for Resolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        // A joining node knows only the fingerprint of the cluster's CA.
        let pins_authority =
            hello.alpn().is_some_and(|mut offered| offered.any(|name| name == portcullis_model::NODE_CERTIFICATE_ALPN));
        Some(match self.0.serving_certificate() {
            Some(serving) if !pins_authority => serving.certified,
            _ => Arc::clone(&self.0.material().certified),
        })
    }
}
