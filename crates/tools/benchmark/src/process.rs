//! Reads the CPU time and memory of the local processes that serve the endpoints.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::time::Duration;

use nix::unistd::{SysconfVar, sysconf};

/// The LISTEN state in `/proc/net/tcp`.
const LISTENING: &str = "0A";

/// Returns the total CPU time of the processes that listen at the endpoints, or `None` if one is not found.
pub(super) fn cpu_time(endpoints: &[String]) -> Option<Duration> {
    let mut processes = BTreeSet::new();
    for endpoint in endpoints {
        processes.insert(at(endpoint)?);
    }
    processes.into_iter().map(processor_time).sum()
}

/// Returns the resident memory of the process that listens at an endpoint, in KiB, or `None` if it is not found.
pub(super) fn resident_kib(endpoint: &str) -> Option<u32> {
    resident_kib_of(at(endpoint)?)
}

/// Returns the id of the process that listens at an endpoint. It reads the open files of every process, which is slow.
pub(super) fn at(endpoint: &str) -> Option<u32> {
    listener(endpoint.rsplit_once(':')?.1.parse().ok()?)
}

/// Returns the resident memory of a process, in KiB, or `None` if it has ended.
pub(super) fn resident_kib_of(process: u32) -> Option<u32> {
    let status = fs::read_to_string(format!("/proc/{process}/status")).ok()?;
    status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?.split_whitespace().next()?.parse().ok()
}

/// Returns the id of the local process that listens on a port.
fn listener(port: u16) -> Option<u32> {
    let port_suffix = format!(":{port:04X}");
    let sockets = fs::read_to_string("/proc/net/tcp").ok()?;
    let inode = sockets.lines().skip(1).find_map(|line| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let is_it = fields.get(1)?.ends_with(&port_suffix) && *fields.get(3)? == LISTENING;
        is_it.then(|| fields.get(9).map(|inode| format!("socket:[{inode}]")))?
    })?;
    let processes = fs::read_dir("/proc").ok()?.flatten();
    let ids = processes.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    ids.into_iter().find(|id| holds(*id, &inode))
}

fn holds(process: u32, socket: &str) -> bool {
    let Ok(files) = fs::read_dir(format!("/proc/{process}/fd")) else { return false };
    files.flatten().any(|file| fs::read_link(file.path()).is_ok_and(|target| target == Path::new(socket)))
}

fn processor_time(process: u32) -> Option<Duration> {
    let stat = fs::read_to_string(format!("/proc/{process}/stat")).ok()?;
    // The program name is in parentheses and may contain any character.
    let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_whitespace().collect();
    let ticks = fields.get(11)?.parse::<u64>().ok()? + fields.get(12)?.parse::<u64>().ok()?;
    let per_second = u64::try_from(sysconf(SysconfVar::CLK_TCK).ok()??).ok()?;
    Some(Duration::from_micros(ticks * 1_000_000 / per_second))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listener_is_found_by_its_port() {
        let socket = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let endpoint = socket.local_addr().unwrap().to_string();
        assert_eq!(listener(socket.local_addr().unwrap().port()), Some(std::process::id()));
        assert!(cpu_time(&[endpoint]).is_some());
        assert_eq!(cpu_time(&["127.0.0.1:1".to_owned()]), None);
    }
}
