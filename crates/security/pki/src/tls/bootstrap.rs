//! Mutual TLS between nodes that share only a bootstrap secret.
//!
//! Every node derives the same CA from the secret, and issues itself a certificate for a fresh key. An ordinary TLS 1.3 handshake
//! then proves knowledge of the secret in both directions without sending it, and cannot be replayed. Anyone who connects sees a
//! signature against which guesses can be tested, so the secret must be long and its derivation is slow.

use std::collections::BTreeSet;
use std::num::NonZeroU32;
use std::sync::Arc;

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, PKCS_ED25519};
use ring::pbkdf2;
use rustls::client::Resumption;
use rustls::pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::version::TLS13;
use rustls::{ClientConfig, RootCertStore, ServerConfig};

use super::provider;

const CHARACTERS_MIN: usize = 32;
/// Refuses placeholders such as `xxxx…`. Random hexadecimal digits practically always have more.
const DISTINCT_CHARACTERS_MIN: usize = 8;
const ITERATIONS: NonZeroU32 = NonZeroU32::new(200_000).unwrap();
const SALT: &[u8] = b"portcullis bootstrap secret 1";
/// The DER that precedes the seed in an Ed25519 private key (RFC 8410).
const PKCS8_PREFIX: [u8; 16] = [0x30, 0x2e, 2, 1, 0, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 4, 0x22, 4, 0x20];

#[derive(Clone)]
pub struct BootstrapTls {
    /// Accepts only clients that know the secret.
    pub server: Arc<ServerConfig>,
    /// Accepts only servers that know the secret, under the name [`BootstrapTls::NAME`].
    pub client: Arc<ClientConfig>,
}

#[derive(Debug, thiserror::Error)]
pub enum BootstrapSecretError {
    /// The secret could be guessed.
    #[error(
        "the bootstrap secret is too easy to guess: use at least {CHARACTERS_MIN} random characters, such as the output of \
         `openssl rand -hex 32`"
    )]
    Weak,
    #[error("cannot derive a certificate from the bootstrap secret")]
    Sign(#[from] rcgen::Error),
    #[error("cannot use the certificate derived from the bootstrap secret")]
    Tls(#[from] rustls::Error),
}

impl BootstrapTls {
    /// The server name in every bootstrap certificate.
    pub const NAME: &str = "bootstrap.portcullis";

    /// Derives the configurations from the secret.
    pub fn derive(secret: &str) -> Result<Self, BootstrapSecretError> {
        if secret.len() < CHARACTERS_MIN || secret.bytes().collect::<BTreeSet<_>>().len() < DISTINCT_CHARACTERS_MIN {
            return Err(BootstrapSecretError::Weak);
        }
        let mut seed = [0; 32];
        pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, ITERATIONS, SALT, secret.as_bytes(), &mut seed);
        let private = PrivatePkcs8KeyDer::from([PKCS8_PREFIX.as_slice(), &seed].concat());
        let signer = KeyPair::from_pkcs8_der_and_sign_algo(&private, &PKCS_ED25519)?;
        // The default validity spans centuries, so a wrong clock does not matter.
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, "Portcullis bootstrap");
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        let mut roots = RootCertStore::empty();
        roots.add(params.self_signed(&signer)?.der().clone())?;
        let roots = Arc::new(roots);

        let keys = KeyPair::generate()?;
        let certificate =
            CertificateParams::new([Self::NAME.to_owned()])?.signed_by(&keys, &Issuer::new(params, signer))?;
        let chain = vec![certificate.der().clone()];
        let key = PrivateKeyDer::from(PrivatePkcs8KeyDer::from(keys.serialize_der()));
        let verifier = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), provider()).build();
        let verifier = verifier.map_err(|error| rustls::Error::General(error.to_string()))?;
        let server = ServerConfig::builder_with_provider(provider()).with_protocol_versions(&[&TLS13])?;
        let mut server = server.with_client_cert_verifier(verifier).with_single_cert(chain.clone(), key.clone_key())?;
        server.send_tls13_tickets = 0;
        let client = ClientConfig::builder_with_provider(provider()).with_protocol_versions(&[&TLS13])?;
        let mut client = client.with_root_certificates(roots).with_client_auth_cert(chain, key)?;
        client.resumption = Resumption::disabled();
        Ok(Self { server: Arc::new(server), client: Arc::new(client) })
    }
}
