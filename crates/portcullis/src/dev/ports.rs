//! The ports of a local cluster.

use std::net::{Ipv4Addr, TcpListener};

use anyhow::{Context, bail};

/// The distance between the first ports of two nodes.
const NODE_STRIDE: u16 = 10;
/// The lowest port that is chosen automatically.
const FREE_PORT_MIN: u16 = 10_000;
/// The start of Linux's default range for outgoing connections. A port in that range may be taken while its node is down.
const EPHEMERAL_PORT_MIN: u16 = 32_768;
const ATTEMPTS_MAX: usize = 1_000;

/// Returns the client, peer and HTTP port of each node. A base of 0 chooses free ports.
pub(super) fn assign(base: u16, nodes: u16) -> anyhow::Result<Vec<[u16; 3]>> {
    if base == 0 {
        let mut held = Vec::new();
        return (0..nodes).map(|_| Ok([free(&mut held)?, free(&mut held)?, free(&mut held)?])).collect();
    }
    let consecutive = |index: u16| {
        let http = base.checked_add(index * NODE_STRIDE + 2)?;
        Some([http - 2, http - 1, http])
    };
    let ports: Option<Vec<_>> = (0..nodes).map(consecutive).collect();
    ports.with_context(|| format!("--base-port: `{base}` leaves no room for all nodes: give a lower port"))
}

/// Finds a free port, and adds its listener to `held` so that it is not chosen twice.
fn free(held: &mut Vec<TcpListener>) -> anyhow::Result<u16> {
    for _ in 0..ATTEMPTS_MAX {
        let port = rand::random_range(FREE_PORT_MIN..EPHEMERAL_PORT_MIN);
        if let Ok(listener) = TcpListener::bind((Ipv4Addr::LOCALHOST, port)) {
            held.push(listener);
            return Ok(port);
        }
    }
    bail!("found no free port on 127.0.0.1 between {FREE_PORT_MIN} and {EPHEMERAL_PORT_MIN}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_follow_the_base_port_while_there_is_room() {
        assert_eq!(assign(8620, 2).unwrap(), [[8620, 8621, 8622], [8630, 8631, 8632]]);
        assert_eq!(assign(65_533, 1).unwrap(), [[65_533, 65_534, 65_535]]);
        assert!(assign(65_533, 2).unwrap_err().to_string().contains("`65533` leaves no room"));
    }
}
