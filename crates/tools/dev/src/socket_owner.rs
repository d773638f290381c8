//! Finds the node that opened a TCP connection, through `/proc`. All nodes connect from the same address.

use std::collections::HashMap;
use std::path::Path;

/// The kernel's table can omit a socket while others are opened or closed.
const ATTEMPTS: usize = 3;

/// Returns the node whose process owns the socket with these ports. `pids` maps node ids to process ids.
pub(super) fn find(pids: &HashMap<u64, u32>, local_port: u16, remote_port: u16) -> std::io::Result<Option<u64>> {
    for _ in 0..ATTEMPTS {
        if let Some(inode) = inode(&std::fs::read_to_string("/proc/net/tcp")?, local_port, remote_port) {
            return Ok(pids.iter().find(|(_, pid)| has_socket(**pid, inode)).map(|(node, _)| *node));
        }
    }
    Ok(None)
}

fn inode(table: &str, local_port: u16, remote_port: u16) -> Option<u64> {
    let local = format!(":{local_port:04X}");
    let remote = format!(":{remote_port:04X}");
    table.lines().find_map(|line| {
        let mut columns = line.split_whitespace().skip(1);
        let matches = columns.next()?.ends_with(&local) && columns.next()?.ends_with(&remote);
        if !matches {
            return None;
        }
        // A closed connection with the same ports has inode 0.
        columns.nth(6)?.parse().ok().filter(|inode| *inode != 0)
    })
}

fn has_socket(pid: u32, inode: u64) -> bool {
    let socket = format!("socket:[{inode}]");
    let Ok(descriptors) = std::fs::read_dir(format!("/proc/{pid}/fd")) else { return false };
    descriptors.flatten().any(|entry| std::fs::read_link(entry.path()).is_ok_and(|target| target == Path::new(&socket)))
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn a_connection_belongs_to_the_process_that_opened_it() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (local, remote) = (stream.local_addr().unwrap().port(), stream.peer_addr().unwrap().port());
        let ended_process = (1, u32::MAX);
        assert_eq!(find(&[ended_process, (2, std::process::id())].into(), local, remote).unwrap(), Some(2));
        assert_eq!(find(&[ended_process].into(), local, remote).unwrap(), None);
    }
}
