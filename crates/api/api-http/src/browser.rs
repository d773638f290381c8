//! Keeps web pages, and networks that could reach only the monitoring routes, from calling the APIs.
//!
//! A page of another origin is refused by its `Origin` header, and cannot send an accepted content type without a
//! preflight, which is never answered. A page that points its own DNS name at the node is refused by its `Host` header.

use std::net::{IpAddr, SocketAddr};

use axum::http::HeaderMap;
use axum::http::header::{HOST, ORIGIN};
use axum::http::uri::Authority;
use portcullis_service::{error, reason};

use crate::failure::Failure;

/// The values of the `Host` header under which the APIs are served.
#[derive(Clone, Debug)]
pub struct Hosts(Rule);

#[derive(Clone, Debug)]
enum Rule {
    Any,
    /// IP addresses, `localhost` and these names.
    Listed(Vec<String>),
    Disabled,
}

impl Hosts {
    /// Returns the rule for a listener. Without authentication, one that is not on loopback serves the APIs only if
    /// `names` is not empty, because its port may have been opened for monitoring alone.
    pub fn new(listener: SocketAddr, is_authenticated: bool, names: &[String]) -> Self {
        Self(match names {
            [] if is_authenticated => Rule::Any,
            [] if !listener.ip().is_loopback() => Rule::Disabled,
            names => Rule::Listed(names.to_vec()),
        })
    }

    /// Returns why a request with these headers may not be served, if it may not.
    pub fn refusal(&self, headers: &HeaderMap) -> Option<String> {
        self.admit(headers).err().map(|failure| failure.message().to_owned())
    }

    /// Returns the request's host, if the request may be served.
    pub(crate) fn admit(&self, headers: &HeaderMap) -> Result<Authority, Failure> {
        let host = self.admit_host(headers)?;
        for origin in headers.get_all(ORIGIN) {
            let origin = String::from_utf8_lossy(origin.as_bytes());
            if origin.split_once("://").is_none_or(|(_, authority)| host != authority) {
                let message = format!("pages from `{origin:.200}` may not call this API: call it from a server");
                return Err(Failure::new(reason::ORIGIN_NOT_ALLOWED, message));
            }
        }
        Ok(host)
    }

    /// Like [`Hosts::admit`], for any origin.
    pub(crate) fn admit_host(&self, headers: &HeaderMap) -> Result<Authority, Failure> {
        let host = headers.get(HOST).and_then(|host| Authority::try_from(host.as_bytes()).ok());
        let Some(host) = host.filter(|host| !host.as_str().contains('@')) else {
            return Err(error::invalid("Host", "the header is missing or malformed: send HOST or HOST:PORT").into());
        };
        let name = host.host();
        let refusal = match &self.0 {
            // The name is that of the node which accepted the call, and has passed that node's rule.
            _ if portcullis_transport::redirected_by().is_some() => None,
            Rule::Disabled => Some(format!(
                "this node does not authenticate callers and its HTTP listener is not on loopback, so it serves no API \
                 there: start it with `--tls`, or with `--http-api-host {name}`"
            )),
            Rule::Listed(names) if !is_listed(name, names) => {
                Some(format!("this node serves no API under the name `{name}`: start it with `--http-api-host {name}`"))
            }
            Rule::Listed(_) | Rule::Any => None,
        };
        if let Some(message) = refusal {
            return Err(Failure::new(reason::HOST_NOT_ALLOWED, message));
        }
        Ok(host)
    }
}

fn is_listed(host: &str, names: &[String]) -> bool {
    let matches = |name: &String| match (name.strip_prefix("*."), host.split_once('.')) {
        (Some(domain), Some((_, parent))) => domain.eq_ignore_ascii_case(parent),
        _ => name.eq_ignore_ascii_case(host),
    };
    host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
        || host.eq_ignore_ascii_case("localhost")
        || names.iter().any(matches)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn admits(hosts: &Hosts, host: &str, origin: Option<&str>) -> bool {
        let mut headers = HeaderMap::from_iter([(HOST, host.parse().unwrap())]);
        headers.extend(origin.map(|origin| (ORIGIN, origin.parse().unwrap())));
        hosts.admit(&headers).is_ok()
    }

    #[test]
    fn an_unauthenticated_node_serves_only_known_names() {
        let (loopback, all) = ("127.0.0.1:1".parse().unwrap(), "0.0.0.0:1".parse().unwrap());
        let hosts = ["127.0.0.1:1", "[::1]:1", "LocalHost", "authz.test:1", "localhost.other.test", "a@localhost"];
        for (rule, expected) in [
            (Hosts::new(loopback, false, &[]), [true, true, true, false, false, false]),
            (Hosts::new(all, false, &[]), [false; 6]),
            (Hosts::new(all, false, &["authz.test".to_owned()]), [true, true, true, true, false, false]),
            (Hosts::new(all, false, &["*.test".to_owned()]), [true, true, true, true, false, false]),
            (Hosts::new(all, true, &[]), [true, true, true, true, true, false]),
        ] {
            assert_eq!(hosts.map(|host| admits(&rule, host, None)), expected, "{rule:?}");
        }
    }

    #[test]
    fn other_origins_are_refused() {
        let origins = ["http://localhost:1", "http://localhost:2", "https://other.test", "null"];
        let admitted = origins.map(|origin| admits(&Hosts(Rule::Any), "localhost:1", Some(origin)));
        assert_eq!(admitted, [true, false, false, false]);
    }
}
