//! Ports that stay free while a node is down.
//!
//! The system assigns ports from the ephemeral range, which outgoing connections also use. While a node is down, any
//! connection on the machine could take its port, even a connection to that node. Ports are therefore chosen below that
//! range.

use std::collections::HashSet;
use std::net::Ipv4Addr;
use std::sync::{LazyLock, Mutex};

use anyhow::bail;
use tokio::net::TcpSocket;

/// The lowest port that is tried.
const LOWEST: u16 = 10_000;
/// The start of the ephemeral range if the system does not report it.
const EPHEMERAL: u16 = 32_768;
/// The maximum number of attempts to find a free port.
const ATTEMPTS_MAX: usize = 1_000;

static TAKEN: LazyLock<Mutex<HashSet<u16>>> = LazyLock::new(Mutex::default);

/// Returns a free port that has not been returned before.
pub fn free() -> anyhow::Result<u16> {
    let end = ephemeral().max(LOWEST + 1);
    let mut taken = TAKEN.lock().expect("INVARIANT: nothing panics while holding the ports");
    for _ in 0..ATTEMPTS_MAX {
        let port = rand::random_range(LOWEST..end);
        if !taken.contains(&port) && probe(port).is_ok() {
            taken.insert(port);
            return Ok(port);
        }
    }
    bail!("no port between {LOWEST} and {end} is free")
}

/// Binds a port without listening. A process that another thread is starting inherits the socket for a moment, and a listening
/// one would keep the port from its user.
fn probe(port: u16) -> std::io::Result<TcpSocket> {
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    socket.bind((Ipv4Addr::LOCALHOST, port).into())?;
    Ok(socket)
}

fn ephemeral() -> u16 {
    let range = std::fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range").unwrap_or_default();
    range.split_whitespace().next().and_then(|port| port.parse().ok()).unwrap_or(EPHEMERAL)
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn ports_are_new_and_free() {
        let (one, other) = (free().unwrap(), free().unwrap());
        assert_ne!(one, other);
        assert!(one < ephemeral() && TcpListener::bind(("127.0.0.1", one)).is_ok());
    }

    #[test]
    fn a_probe_notices_a_listener_and_does_not_hinder_one() {
        let port = free().unwrap();
        let _inherited = probe(port).unwrap();
        let _listener = TcpListener::bind(("127.0.0.1", port)).unwrap();
        assert!(probe(port).is_err());
    }
}
