//! Verifies the server's certificate.
//!
//! The usual self-signed certificate of a database is marked as a CA, or has its name only in the subject. `psql` accepts both and
//! rustls neither, so a certificate that is itself in `ca-file` is trusted until it expires.

use std::path::Path;
use std::sync::Arc;

use anyhow::Context;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};

use crate::https;

/// For whom the server's certificate must be issued.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Identity {
    Host,
    /// As with `sslmode=verify-ca` in libpq.
    AnyHost,
}

#[derive(Debug)]
struct Verifier {
    identity: Identity,
    pinned: Vec<CertificateDer<'static>>,
    chains: Arc<WebPkiServerVerifier>,
}

pub fn config(uses_tls: bool, ca_file: Option<&Path>, identity: Identity) -> anyhow::Result<ClientConfig> {
    let provider = portcullis_http_client::tls_provider();
    let builder = ClientConfig::builder_with_provider(Arc::clone(&provider));
    let builder = builder.with_safe_default_protocol_versions().context("cannot configure TLS")?;
    let mut roots = RootCertStore::empty();
    if !uses_tls {
        return Ok(builder.with_root_certificates(roots).with_no_client_auth());
    }
    let trusted = https::authorities(ca_file)?;
    roots.add_parsable_certificates(trusted.iter().cloned());
    let chains = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider).build();
    let chains = chains.context("none of the trusted certificates is usable: check `ca-file`")?;
    let verifier = Verifier { identity, pinned: if ca_file.is_some() { trusted } else { Vec::new() }, chains };
    Ok(builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier)).with_no_client_auth())
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let is_pinned = self.pinned.iter().any(|pinned| pinned[..] == certificate[..]);
        match self.chains.verify_server_cert(certificate, intermediates, name, ocsp, now) {
            // The dates are the first thing that is verified, so no other error hides theirs.
            Err(error) if is_pinned && !is_outdated(&error) => Ok(ServerCertVerified::assertion()),
            // The name is the last thing that is verified.
            Err(Error::InvalidCertificate(
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
            )) if self.identity == Identity::AnyHost => Ok(ServerCertVerified::assertion()),
            result => result.map_err(|error| with_remedy(&error)),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chains.verify_tls12_signature(message, certificate, signature).map_err(|error| with_remedy(&error))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chains.verify_tls13_signature(message, certificate, signature).map_err(|error| with_remedy(&error))
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.chains.supported_verify_schemes()
    }
}

/// The remedy comes first, because a reported error is cut off.
fn with_remedy(error: &Error) -> Error {
    let remedy = if error.to_string().contains("UnsupportedCertVersion") {
        "the server's certificate is not X.509 version 3: issue one with a `subjectAltName`"
    } else if is_outdated(error) {
        "the server's certificate is not valid at this time: renew it"
    } else {
        "put the server's own certificate in `ca-file`, or its CA if `host` is in its `subjectAltName`"
    };
    Error::General(format!("{remedy} ({error})"))
}

fn is_outdated(error: &Error) -> bool {
    use CertificateError::{Expired, ExpiredContext, NotValidYet, NotValidYetContext};
    matches!(
        error,
        Error::InvalidCertificate(Expired | ExpiredContext { .. } | NotValidYet | NotValidYetContext { .. })
    )
}
