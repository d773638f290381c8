//! The ports of a local cluster.

use std::net::{Ipv4Addr, TcpListener};
use std::path::Path;

use anyhow::{Context, bail};

/// The distance between the first ports of two nodes.
const NODE_STRIDE: u16 = 10;
const FREE_PORT_MIN: u16 = 10_000;
/// The start of Linux's default range for outgoing connections. A port in that range may be taken while its node is down.
const EPHEMERAL_PORT_MIN: u16 = 32_768;
const ATTEMPTS_MAX: usize = 1_000;
/// Records the ports in the cluster's folder.
const PORTS_FILE: &str = "ports";

/// Returns the ports for the cluster in `folder`. Its membership stores the addresses, so existing nodes keep theirs.
pub(super) fn for_folder(folder: &Path, base: u16, nodes: u16) -> anyhow::Result<Vec<[u16; 3]>> {
    let file = folder.join(PORTS_FILE);
    let mut ports = assign(base, nodes)?;
    // A single node has no peers that must find it, and a start that failed before any node joined has registered nothing.
    let mut recorded: Vec<[u16; 3]> = Vec::new();
    if folder.join("node-2/log").exists() && file.exists() {
        let read = || anyhow::Ok(serde_json::from_slice(&std::fs::read(&file)?)?);
        recorded =
            read().with_context(|| format!("cannot read `{}`: delete it and give --base-port", file.display()))?;
    }
    for (requested, recorded) in ports.iter_mut().zip(&recorded) {
        if base != 0 && requested != recorded {
            bail!(
                "--base-port: the cluster in `{}` was created on other ports than {base} and up: give 0 to use those, or \
                 another --data-dir",
                folder.display()
            );
        }
        *requested = *recorded;
    }
    if ports.len() > recorded.len() {
        let text = serde_json::to_string(&ports)?;
        std::fs::create_dir_all(folder)
            .and_then(|()| std::fs::write(&file, text))
            .with_context(|| format!("cannot write `{}`", file.display()))?;
    }
    Ok(ports)
}

/// Returns the client, peer and HTTP port of each node. A base of 0 chooses free ports.
fn assign(base: u16, nodes: u16) -> anyhow::Result<Vec<[u16; 3]>> {
    if base == 0 {
        let mut reserved = Vec::new();
        return (0..nodes).map(|_| Ok([free(&mut reserved)?, free(&mut reserved)?, free(&mut reserved)?])).collect();
    }
    let consecutive = |index: u16| {
        let http = base.checked_add(index * NODE_STRIDE + 2)?;
        Some([http - 2, http - 1, http])
    };
    let ports: Option<Vec<_>> = (0..nodes).map(consecutive).collect();
    ports.with_context(|| format!("--base-port: `{base}` leaves no room for all nodes: give a lower port"))
}

/// Finds a free port, and adds its listener to `reserved` so that it is not chosen twice.
fn free(reserved: &mut Vec<TcpListener>) -> anyhow::Result<u16> {
    for _ in 0..ATTEMPTS_MAX {
        let port = rand::random_range(FREE_PORT_MIN..EPHEMERAL_PORT_MIN);
        if let Ok(listener) = TcpListener::bind((Ipv4Addr::LOCALHOST, port)) {
            reserved.push(listener);
            return Ok(port);
        }
    }
    bail!("found no free port on 127.0.0.1 between {FREE_PORT_MIN} and {EPHEMERAL_PORT_MIN}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_existing_cluster_keeps_its_ports() {
        let folder = tempfile::tempdir().unwrap();
        let first = for_folder(folder.path(), 0, 2).unwrap();
        std::fs::create_dir_all(folder.path().join("node-2/log")).unwrap();
        assert_eq!(for_folder(folder.path(), 0, 3).unwrap()[..2], first);
        assert!(for_folder(folder.path(), 8620, 2).unwrap_err().to_string().contains("other ports than 8620"));
    }

    #[test]
    fn ports_follow_the_base_port_while_there_is_room() {
        assert_eq!(assign(8620, 2).unwrap(), [[8620, 8621, 8622], [8630, 8631, 8632]]);
        assert_eq!(assign(65_533, 1).unwrap(), [[65_533, 65_534, 65_535]]);
        assert!(assign(65_533, 2).unwrap_err().to_string().contains("`65533` leaves no room"));
    }
}
