//! Fits the memory budget, the caches and the write buffers to the limit of the node's control group, beyond which the
//! kernel kills it.

use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use portcullis_node::{Databases, Pool, PoolLimits};

use crate::Setting;

/// Bytes in a mebibyte.
pub const MIB: u64 = 1_024 * 1_024;
/// Memory left for caches, write buffers and connections under a small limit.
const OVERHEAD_BYTES: u64 = 512 * MIB;
/// The smallest limit under which a node keeps serving while it imports relationships.
const LIMIT_BYTES_MIN: u64 = 256 * MIB;
/// Under this limit even an empty node does not fit. Between the two, one with little data works, and so is only warned.
const START_BYTES_MIN: u64 = 64 * MIB;
/// Under a lower limit than this, caches and write buffers shrink in proportion.
const FULL_SIZE_LIMIT_MIB: usize = 1_024;

/// The number of nodes that `dev` or `demo` runs in the node's control group.
pub const SHARED_BY_VARIABLE: &str = "PORTCULLIS_DEV_NODES";

/// How a node uses its memory.
pub struct Plan {
    /// The memory for the data that checks read.
    pub budget_bytes: u64,
    /// The sizes of the caches and write buffers.
    pub databases: Databases,
}

/// The part of a memory limit that one node may use.
#[derive(Debug)]
pub struct Share {
    bytes: u64,
    /// Set if the share is below the minimum.
    pub warning: Option<String>,
}

/// Divides this node's memory. Fails if the limit is too low for any node.
pub fn plan(budget_mib: &Setting<u64>) -> anyhow::Result<Plan> {
    let nodes = std::env::var(SHARED_BY_VARIABLE).ok().and_then(|nodes| nodes.parse().ok());
    let share = own_share(nodes.unwrap_or(1))?;
    if let Some(problem) = share.as_ref().and_then(|share| share.warning.as_deref()) {
        tracing::warn!(problem, "this node may hang or be killed under load");
    }
    let limit = share.map(|share| share.bytes);
    let of_machine = machine_bytes().map(|bytes| bytes / u64::from(nodes.unwrap_or(1).max(1)));
    let memory_mib = limit.into_iter().chain(of_machine).min().map_or(0, |bytes| bytes / MIB);
    let memory_mib = usize::try_from(memory_mib).ok().filter(|mib| *mib > 0).unwrap_or(FULL_SIZE_LIMIT_MIB);
    let limits = pool_limits(memory_mib, std::thread::available_parallelism().map_or(1, usize::from));
    tracing::info!(
        cache_mib = limits.cache_bytes >> 20,
        buffers_max_mib = limits.buffer_bytes >> 20,
        compaction_threads = limits.background_jobs,
        "RocksDB is sized to the node's memory and cores"
    );
    let pool = Pool::start(limits).context("cannot start a thread")?;
    let databases = Databases { pool, ..limit.map_or_else(Databases::default, databases) };
    Ok(Plan { budget_bytes: budget_bytes(budget_mib, limit), databases })
}

fn machine_bytes() -> Option<u64> {
    let text = std::fs::read_to_string("/proc/meminfo").ok()?;
    let kib = text.lines().find_map(|line| line.strip_prefix("MemTotal:"))?.split_whitespace().next()?;
    kib.parse::<u64>().ok()?.checked_mul(1_024)
}

/// Buffers get a sixteenth of a large memory, and the cache an eighth of that.
fn pool_limits(memory_mib: usize, cores: usize) -> PoolLimits {
    const MIB: usize = 1_024 * 1_024;
    let least = PoolLimits::default();
    let scaled = |bytes: usize| bytes / FULL_SIZE_LIMIT_MIB * memory_mib.min(FULL_SIZE_LIMIT_MIB);
    PoolLimits {
        cache_bytes: scaled(least.cache_bytes).max((memory_mib / 128).min(1_024) * MIB),
        buffer_bytes: scaled(least.buffer_bytes).max(memory_mib / 16 * MIB),
        background_jobs: u16::try_from(cores / 2).unwrap_or(u16::MAX).clamp(least.background_jobs, 8),
    }
}

/// Returns the part of this process's memory limit that each of `nodes` may use. Fails if no node can start with it.
pub fn own_share(nodes: u16) -> anyhow::Result<Option<Share>> {
    limit_bytes(&|path| std::fs::read_to_string(path).ok()).map(|limit| share(limit, nodes.max(1).into())).transpose()
}

fn share(limit_bytes: u64, nodes: u64) -> anyhow::Result<Share> {
    let bytes = limit_bytes / nodes;
    let limit_mib = limit_bytes / MIB;
    let needed_mib = nodes * LIMIT_BYTES_MIN / MIB;
    let who = if nodes == 1 { "a node needs".to_owned() } else { format!("{nodes} nodes need") };
    let problem = format!(
        "the memory limit is {limit_mib} MiB, and {who} at least {needed_mib} MiB: raise the limit of the container or \
         the service"
    );
    ensure!(bytes > START_BYTES_MIN, problem);
    Ok(Share { bytes, warning: (bytes < LIMIT_BYTES_MIN).then_some(problem) })
}

fn databases(limit_bytes: u64) -> Databases {
    let full = Databases::default();
    let Some(limit_mib) = usize::try_from(limit_bytes / MIB).ok().filter(|mib| *mib < FULL_SIZE_LIMIT_MIB) else {
        return full;
    };
    let percent = 100 * limit_mib / FULL_SIZE_LIMIT_MIB;
    tracing::info!(limit_mib, percent, "caches and write buffers follow the cgroup's memory limit");
    let scaled = |bytes: usize| bytes / FULL_SIZE_LIMIT_MIB * limit_mib;
    Databases {
        log_buffer_bytes: scaled(full.log_buffer_bytes),
        state_buffer_bytes: scaled(full.state_buffer_bytes),
        log_tail_bytes: scaled(full.log_tail_bytes),
        lookup_cache_bytes: scaled(full.lookup_cache_bytes),
        ..full
    }
}

/// Returns the memory budget in bytes. The default shrinks to fit the limit; an operator's value stands.
fn budget_bytes(budget_mib: &Setting<u64>, limit: Option<u64>) -> u64 {
    let requested_bytes = budget_mib.value.saturating_mul(MIB);
    let Some(limit) = limit.filter(|limit| fitting_bytes(*limit) < requested_bytes) else { return requested_bytes };
    let limit_mib = limit / MIB;
    let fitting_mib = fitting_bytes(limit) / MIB;
    if budget_mib.is_default() {
        tracing::info!(limit_mib, budget_mib = fitting_mib, "the memory budget follows the cgroup's memory limit");
        return fitting_bytes(limit);
    }
    tracing::warn!(
        limit_mib,
        fitting_mib,
        "`memory-budget-mib` leaves little of the cgroup's memory limit, so the kernel may kill the node: remove the \
         setting, or raise the limit"
    );
    requested_bytes
}

/// At most half of the limit, because the index has several versions while it changes.
fn fitting_bytes(limit_bytes: u64) -> u64 {
    limit_bytes.saturating_sub(OVERHEAD_BYTES).clamp(limit_bytes / 8, limit_bytes / 2)
}

/// Returns the lowest memory limit of this process's control group and its ancestors, in version 1 or 2.
fn limit_bytes(read: &dyn Fn(&Path) -> Option<String>) -> Option<u64> {
    let groups = read(Path::new("/proc/self/cgroup"))?;
    let mounts = read(Path::new("/proc/self/mountinfo"))?;
    let mut limits: Vec<u64> = Vec::new();
    for (mount_point, own) in mounts.lines().filter_map(|mount| locate(mount, &groups)) {
        for folder in own.ancestors().take_while(|folder| folder.starts_with(&mount_point)) {
            for file in ["memory.max", "memory.high", "memory.limit_in_bytes"] {
                limits.extend(read(&folder.join(file)).and_then(|text| text.trim().parse::<u64>().ok()));
            }
        }
        // Version 1 also reports the limits of ancestors that a container cannot see.
        let statistics = read(&own.join("memory.stat")).unwrap_or_default();
        let inherited = statistics.lines().find_map(|line| line.strip_prefix("hierarchical_memory_limit "));
        limits.extend(inherited.and_then(|text| text.parse::<u64>().ok()));
    }
    // Version 1 shows "no limit" as the largest number of whole pages.
    limits.into_iter().min().filter(|bytes| *bytes < 1 << 62)
}

/// Returns the mount point and the folder of this process's group, if a line of `mountinfo` shows that group's memory
/// controller.
fn locate(mount: &str, groups: &str) -> Option<(PathBuf, PathBuf)> {
    let (mount_fields, source) = mount.split_once(" - ")?;
    let controller = match source.split(' ').collect::<Vec<_>>()[..] {
        ["cgroup2", ..] => "",
        ["cgroup", _, options] if options.split(',').any(|option| option == "memory") => "memory",
        _ => return None,
    };
    let group = groups.lines().find_map(|line| {
        let (controllers, group) = line.split_once(':')?.1.split_once(':')?;
        controllers.split(',').any(|name| name == controller).then_some(group)
    })?;
    let mut paths = mount_fields.split(' ').skip(3).map(|path| path.replace(r"\040", " ").replace(r"\134", r"\"));
    let root = paths.next()?;
    let mount_point = PathBuf::from(paths.next()?);
    let own = mount_point.join(Path::new(group).strip_prefix(root).ok()?);
    Some((mount_point, own))
}

#[cfg(test)]
mod tests {
    use super::*;

    const V1: &str = "cgroup cgroup rw,memory";
    const V2: &str = "cgroup2 cgroup2 rw,nsdelegate";

    fn limit(groups: &str, root: &str, source: &str, files: &[(&str, &str)]) -> Option<u64> {
        let mounts = format!("1 0 8:1 / / rw - ext4 /dev/sda rw\n2 1 0:9 {root} /cg rw shared:4 - {source}\n");
        let process = [("/proc/self/cgroup", groups), ("/proc/self/mountinfo", mounts.as_str())];
        limit_bytes(&|path| {
            process.iter().chain(files).find(|(name, _)| Path::new(name) == path).map(|(_, text)| format!("{text}\n"))
        })
    }

    #[test]
    fn the_lowest_limit_of_the_group_and_its_ancestors_applies() {
        let nested = [("/cg/a/b/memory.max", "max"), ("/cg/a/memory.max", "700"), ("/cg/c/memory.max", "1")];
        assert_eq!(limit("0::/a/b", "/", V2, &nested), Some(700));
        assert_eq!(limit("0::/d", "/", V2, &nested), None);
        assert_eq!(limit("0::/", "/", V2, &[("/cg/memory.max", "700"), ("/cg/memory.high", "600")]), Some(600));

        let groups = "5:cpu,cpuacct:/c\n4:memory:/a\\x2d1/b\n0::/";
        let host = [(r"/cg/a\x2d1/memory.limit_in_bytes", "700"), ("/cg/c/memory.limit_in_bytes", "1")];
        assert_eq!(limit(groups, "/", V1, &host), Some(700));
        let container =
            [("/cg/memory.limit_in_bytes", "900"), ("/cg/memory.stat", "rss 1\nhierarchical_memory_limit 800")];
        assert_eq!(limit(groups, r"/a\134x2d1/b", V1, &container), Some(800));
        assert_eq!(limit(groups, "/other", V1, &container), None);
    }

    #[test]
    fn caches_and_write_buffers_shrink_under_a_small_limit() {
        let sizes = |limit| {
            let Databases { log_buffer_bytes, state_buffer_bytes, log_tail_bytes, lookup_cache_bytes, .. } =
                databases(limit);
            [log_buffer_bytes, state_buffer_bytes, log_tail_bytes, lookup_cache_bytes].map(|bytes| bytes >> 20)
        };
        assert_eq!(sizes(256 * MIB), [4, 8, 16, 32]);
        assert_eq!([1_024 * MIB, u64::MAX].map(sizes), [[16, 32, 64, 128]; 2]);
    }

    #[test]
    fn the_pool_follows_the_memory_and_the_cores() {
        let limits = [(256, 1), (1_024, 2), (8_192, 8), (262_144, 64)].map(|(mib, cores)| pool_limits(mib, cores));
        let sizes = limits.map(|it| (it.cache_bytes >> 20, it.buffer_bytes >> 20, it.background_jobs));
        assert_eq!(sizes, [(8, 24, 1), (32, 96, 1), (64, 512, 4), (1_024, 16_384, 8)]);
    }

    #[test]
    fn a_limit_that_is_too_low_is_reported_with_the_minimum() {
        let enough = share(768 * MIB, 3).unwrap();
        assert_eq!((enough.bytes, enough.warning), (256 * MIB, None));
        assert!(share(512 * MIB, 3).unwrap().warning.unwrap().contains("3 nodes need at least 768 MiB"));
        assert!(share(64 * MIB, 1).unwrap_err().to_string().contains("64 MiB, and a node needs at least 256 MiB"));
    }

    #[test]
    fn the_budget_leaves_room_for_the_rest_of_the_node() {
        let budgets = [256, 512, 768, 1_024, 4_096].map(|limit_mib| fitting_bytes(limit_mib * MIB) / MIB);
        assert_eq!(budgets, [32, 64, 256, 512, 2_048]);
    }
}
