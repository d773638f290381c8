//! The metrics of the process and of its databases, read at each scrape. A value that cannot be read is left out.

use std::fmt::{Display, Write};
use std::time::{Duration, SystemTime};

use nix::sys::resource::{Resource, UsageWho, getrlimit, getrusage};
use nix::sys::time::TimeValLike;
use portcullis_node::{DatabaseStats, Node};

/// A metric's name, its Prometheus type, and the function that returns its value.
type Metric = (&'static str, &'static str, fn(&DatabaseStats) -> Option<u64>);

const DATABASE: [Metric; 8] = [
    ("portcullis_rocksdb_sst_bytes", "gauge", |stats| stats.sst_bytes),
    ("portcullis_rocksdb_memtable_bytes", "gauge", |stats| stats.memtable_bytes),
    ("portcullis_rocksdb_block_cache_bytes", "gauge", |stats| stats.block_cache_bytes),
    ("portcullis_rocksdb_table_reader_bytes", "gauge", |stats| stats.table_reader_bytes),
    ("portcullis_rocksdb_pending_compaction_bytes", "gauge", |stats| stats.pending_compaction_bytes),
    ("portcullis_rocksdb_running_compactions", "gauge", |stats| stats.running_compactions),
    ("portcullis_rocksdb_write_stalled", "gauge", |stats| stats.write_stalled),
    ("portcullis_rocksdb_background_errors_total", "counter", |stats| stats.background_errors),
];

const INFALLIBLE: &str = "INVARIANT: writing to a string never fails";

pub(crate) fn render_databases(node: &Node, group: &str) -> String {
    let databases = node.database_stats();
    let mut text = String::new();
    for (name, kind, value) in DATABASE {
        writeln!(text, "# TYPE {name} {kind}").expect(INFALLIBLE);
        for (db, value) in databases.iter().filter_map(|(db, stats)| Some((db, value(stats)?))) {
            writeln!(text, "{name}{{group=\"{group}\",db=\"{db}\"}} {value}").expect(INFALLIBLE);
        }
    }
    text
}

/// Renders the metrics of the process, under the names that Prometheus' client libraries use.
pub(crate) fn render_process(started: SystemTime) -> String {
    let mut text = String::new();
    let mut add = |name: &str, kind: &str, value: &dyn Display| {
        writeln!(text, "# TYPE {name} {kind}\n{name} {value}").expect(INFALLIBLE);
    };
    if let Ok(usage) = getrusage(UsageWho::RUSAGE_SELF) {
        let cpu = Duration::from_micros((usage.user_time() + usage.system_time()).num_microseconds().unsigned_abs());
        add("process_cpu_seconds_total", "counter", &cpu.as_secs_f64());
    }
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let field = |name: &str| -> Option<u64> {
        status.lines().find_map(|line| line.strip_prefix(name))?.split_whitespace().next()?.parse().ok()
    };
    for (name, value) in [
        ("process_resident_memory_bytes", field("VmRSS:").map(|kib| kib * 1_024)),
        ("process_virtual_memory_bytes", field("VmSize:").map(|kib| kib * 1_024)),
        ("process_threads", field("Threads:")),
        ("process_open_fds", std::fs::read_dir("/proc/self/fd").ok().map(|files| files.count() as u64)),
        ("process_max_fds", getrlimit(Resource::RLIMIT_NOFILE).ok().map(|(soft, _)| soft)),
        (
            "process_start_time_seconds",
            started.duration_since(SystemTime::UNIX_EPOCH).ok().map(|since| since.as_secs()),
        ),
    ] {
        if let Some(value) = value {
            add(name, "gauge", &value);
        }
    }
    text
}
