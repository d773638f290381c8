//! The set-up that all blocking HTTP clients share. Timeouts and proxies are left to each caller.

pub mod aws;
pub mod retry;

use std::net::IpAddr;
use std::sync::Arc;

use rustls::crypto::{CryptoProvider, ring};
use ureq::config::ConfigBuilder;
use ureq::tls::{Certificate, ClientCert, RootCerts, TlsConfig};
use ureq::typestate::AgentScope;

/// Configures a client that trusts only `roots` and returns every status as a response. It uses the environment's proxy
/// unless the caller sets another, or `None`.
pub fn config(roots: Vec<Certificate<'static>>, certificate: Option<ClientCert>) -> ConfigBuilder<AgentScope> {
    let tls = TlsConfig::builder()
        .unversioned_rustls_crypto_provider(tls_provider())
        .root_certs(RootCerts::Specific(roots.into()))
        .client_cert(certificate)
        .build();
    ureq::Agent::config_builder()
        // A redirect would lead to a URL that the caller has not checked.
        .max_redirects(0)
        .max_redirects_will_error(false)
        .http_status_as_error(false)
        .user_agent("portcullis")
        .tls_config(tls)
}

/// Returns the cryptography for connections to other programs.
#[expect(deprecated, reason = "ring has no post-quantum key exchange, but it is the one library of cryptography")]
pub fn tls_provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

/// Returns whether a URL's host is `localhost` or a loopback address. Names are not resolved.
pub fn is_loopback(host: &str) -> bool {
    host == "localhost" || host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}
