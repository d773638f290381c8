//! The addresses at which a node tells others to reach it.

use std::fmt;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::num::NonZeroU16;
use std::str::FromStr;

use anyhow::{Context, anyhow, ensure};
use portcullis_consensus::Peer;
use portcullis_server::Listeners;
use portcullis_settings::Settings;

/// A host name or an IP address, with an optional port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Host {
    /// An IPv6 address has no brackets here.
    pub(crate) name: String,
    pub(crate) port: Option<u16>,
}

impl FromStr for Host {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Self> {
        let invalid = || {
            anyhow!(
                "`{text}` is not a host: use one such as `node-1.example.com`, `10.0.0.1:8620`, `::1` or `[::1]:8620`"
            )
        };
        if let Ok(address) = text.parse::<IpAddr>() {
            return Ok(Self { name: address.to_string(), port: None });
        }
        // The colons inside `[::1]` do not introduce a port.
        let with_port = if text.ends_with(']') { None } else { text.rsplit_once(':') };
        let (host, port) = match with_port {
            Some((host, port)) => (host, Some(port.parse::<NonZeroU16>().map_err(|_| invalid())?.get())),
            None => (text, None),
        };
        if let Some(inner) = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
            return Ok(Self { name: inner.parse::<Ipv6Addr>().map_err(|_| invalid())?.to_string(), port });
        }
        let is_name =
            !host.is_empty() && host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte));
        is_name.then(|| Self { name: host.to_owned(), port }).ok_or_else(invalid)
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = &self.name;
        if name.contains(':') { write!(f, "[{name}]") } else { f.write_str(name) }?;
        self.port.map_or(Ok(()), |port| write!(f, ":{port}"))
    }
}

impl Host {
    /// Returns `host:port`, with `port` unless this host has its own.
    pub fn address(&self, port: u16) -> String {
        Self { name: self.name.clone(), port: self.port.or(Some(port)) }.to_string()
    }
}

/// Returns the advertised client and peer hosts, where they are set.
pub fn hosts(settings: &Settings) -> anyhow::Result<(Option<Host>, Option<Host>)> {
    let parse =
        |name: &'static str, text: &Option<String>| text.as_deref().map(Host::from_str).transpose().context(name);
    let both = parse("advertise", &settings.advertise.value)?;
    let client = parse("advertise-client", &settings.advertise_client.value)?.or_else(|| both.clone());
    // One port cannot serve both purposes.
    let both = both.map(|host| Host { port: None, ..host });
    let peer = parse("advertise-peer", &settings.advertise_peer.value)?.or(both);
    if let (Some(client), Some(peer)) = (&client, &peer) {
        let address = client.address(settings.listen.value.port());
        ensure!(
            address != peer.address(settings.peer_listen.value.port()) || address.ends_with(":0"),
            "clients and other nodes would both be sent to `{address}`: a port in `--advertise` is the one for clients; set \
             the other with `--advertise-peer HOST:PORT`"
        );
    }
    Ok((client, peer))
}

/// Returns this node's addresses and region. `found` replaces a listen address such as 0.0.0.0.
pub fn own(settings: &Settings, listeners: &Listeners, found: Option<&Host>) -> anyhow::Result<Peer> {
    let (client, peer) = listeners.addresses()?;
    let (client_host, peer_host) = hosts(settings)?;
    let address = |host: Option<&Host>, bound: SocketAddr| {
        let host = if bound.ip().is_unspecified() { host.or(found) } else { host };
        let address = host.map_or_else(|| bound.to_string(), |host| host.address(bound.port()));
        if address.parse::<SocketAddr>().is_ok_and(|address| address.ip().is_unspecified()) {
            tracing::warn!(
                address,
                "other machines cannot reach the advertised address: set `--advertise` to this host"
            );
        }
        address
    };
    Ok(Peer {
        peer: address(peer_host.as_ref(), peer),
        client: address(client_host.as_ref(), client),
        region: settings.region.value.clone(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_becomes_an_address_or_is_refused() {
        for (text, address) in [
            ("node-1.example.com", "node-1.example.com:1"),
            ("app_db_1:9", "app_db_1:9"),
            ("10.0.0.1", "10.0.0.1:1"),
            ("10.0.0.1:9", "10.0.0.1:9"),
            ("::1", "[::1]:1"),
            ("[0::1]", "[::1]:1"),
            ("[::1]:9", "[::1]:9"),
        ] {
            assert_eq!(text.parse::<Host>().unwrap().address(1), address);
        }
        for text in
            ["", ":9", "a:", "a:0", "a:70000", "a b", "http://a", "http://a:9", "[a]:9", "[::1", "a:1:2", "$(POD)"]
        {
            assert!(text.parse::<Host>().unwrap_err().to_string().contains(&format!("`{text}`")), "{text}");
        }
    }
}
