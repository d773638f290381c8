//! The set-up that all blocking HTTP clients share. Timeouts and proxies are left to each caller.

pub mod aws;
pub mod retry;

use std::env;
use std::net::IpAddr;
use std::sync::Arc;

use rustls::crypto::{CryptoProvider, ring};
use ureq::config::ConfigBuilder;
use ureq::tls::{Certificate, ClientCert, RootCerts, TlsConfig};
use ureq::typestate::AgentScope;
use ureq::{Proxy, ProxyProtocol};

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
        .proxy(environment_proxy())
}

/// Returns the environment's proxy, with two rules that deployments rely on and ureq's defaults lack. Plain HTTP is tunnelled too, and
/// an entry of `NO_PROXY` such as `192.168.` is a prefix.
fn environment_proxy() -> Option<Proxy> {
    let proxy = Proxy::try_from_env()?;
    // ureq is built without SOCKS. It ignores such a proxy of the environment, but would panic at one that is built here.
    if !matches!(proxy.protocol(), ProxyProtocol::Http | ProxyProtocol::Https) {
        return Some(proxy);
    }
    let mut builder = Proxy::builder(proxy.protocol()).host(proxy.host()).port(proxy.port()).force_tunnel(true);
    if let Some(username) = proxy.username() {
        builder = builder.username(username);
    }
    if let Some(password) = proxy.password() {
        builder = builder.password(password);
    }
    let exceptions = env::var("NO_PROXY").or_else(|_| env::var("no_proxy")).unwrap_or_default();
    for entry in exceptions.split(',').map(str::trim) {
        let is_prefix = entry.ends_with('.') && !entry.starts_with(['.', '*']);
        builder = if is_prefix { builder.no_proxy(&format!("{entry}*")) } else { builder.no_proxy(entry) };
    }
    Some(builder.build().unwrap_or(proxy))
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
