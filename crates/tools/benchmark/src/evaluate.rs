//! Benchmarks the evaluator and a local replica of a dataset, in-process and without a network.

use std::fs;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use hdrhistogram::Histogram;
use portcullis_eval::{Bounds, Budget, Query, Scratch, Snapshot, check_with};
use portcullis_model::{Object, PermissionName, Relationship, Subject, TenantId};
use portcullis_storage::resident::Resident;
use portcullis_storage::state::Stored;
use serde::Serialize;

use super::dataset::{self, Dataset, Parts};
use super::replica::{self, BuiltReplica};

/// Bytes overwritten between checks, so that each finds the CPU caches as cold as on a server.
const OTHER_WORK_BYTES: usize = 2 * 1_024 * 1_024;
/// Higher latencies are clamped to this value.
const LATENCY_NS_MAX: u64 = 1_000_000_000;

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Evaluated {
    /// The object counts of the dataset.
    #[serde(rename = "world")]
    pub(super) dataset: Parts,
    pub(super) relationships: u64,
    /// Checks per second on one dedicated thread.
    pub(super) rate: f64,
    /// Check latency with cold caches.
    pub(super) p50_ns: u64,
    pub(super) p99_ns: u64,
    pub(super) p999_ns: u64,
    /// Mean and median latency of back-to-back checks.
    pub(super) mean_ns: f64,
    #[serde(rename = "inTurnP50Ns")]
    pub(super) sequential_p50_ns: u64,
    /// Mean tuples visited per check.
    pub(super) visited: f64,
    pub(super) bytes_per_relationship_memory: f64,
    /// The node's own estimate, which it uses for its memory budget.
    pub(super) bytes_per_relationship_estimate: f64,
    pub(super) bytes_per_relationship_disk: f64,
    /// Relationships per second: loaded into memory, applied to a replica in commands of 1,000, and loaded from the
    /// replica at startup.
    pub(super) loaded_rate: f64,
    pub(super) applied_rate: f64,
    pub(super) started_rate: f64,
    /// The results for a spilled tenant.
    pub(super) disk: FromDisk,
}

/// Checks in a spilled tenant whose files are in the page cache.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct FromDisk {
    /// Checks per second on one dedicated thread.
    pub(super) rate: f64,
    pub(super) p50_ns: u64,
    pub(super) p99_ns: u64,
}

/// A parsed check request and its expected result.
struct ParsedCheck {
    subject: Subject,
    resource: Object,
    expected: Bounds,
}

/// Evaluates one check, and returns the number of tuples visited.
type Check<'a> = &'a mut dyn FnMut(&ParsedCheck) -> anyhow::Result<u64>;

/// Measures for about `period`.
#[expect(clippy::cast_precision_loss, reason = "counts are far below 2^53")]
pub(super) fn run(dataset: &Dataset, period: Duration) -> anyhow::Result<Evaluated> {
    if !dataset.has_schema() {
        bail!("--world: `evaluate` needs a dataset with a schema");
    }
    let tenant = TenantId::default_tenant();
    let before = resident_bytes()?;
    let (resident, loading) = load(dataset, &tenant)?;
    let bytes = resident_bytes()?.saturating_sub(before);
    let index = resident.tenant(&tenant).context("the tenant is missing from the index")?;
    let relationships = index.relationships();
    let estimate = resident.bytes_estimate();
    let parsed_checks = parsed_checks(dataset)?;
    let mut scratch = Scratch::default();
    let mut check = |one: &ParsedCheck| decide(&mut scratch, &**index, one);
    let (rate, visited) = run_sequentially(&mut check, &parsed_checks, period / 2)?;
    let latencies = one_by_one(&mut check, &parsed_checks, period / 2, OTHER_WORK_BYTES)?;
    let sequential = one_by_one(&mut check, &parsed_checks, period / 4, 0)?;
    drop(resident);
    let copied = replica::make(dataset, &tenant)?;
    let disk = from_disk(&copied, &tenant, &parsed_checks, period)?;
    let count = relationships as f64;
    let at = |quantile| latencies.value_at_quantile(quantile);
    Ok(Evaluated {
        dataset: dataset.parts(),
        relationships,
        rate,
        p50_ns: at(0.5),
        p99_ns: at(0.99),
        p999_ns: at(0.999),
        mean_ns: 1e9 / rate,
        sequential_p50_ns: sequential.value_at_quantile(0.5),
        visited,
        bytes_per_relationship_memory: bytes as f64 / count,
        bytes_per_relationship_estimate: estimate as f64 / count,
        bytes_per_relationship_disk: copied.disk_bytes as f64 / count,
        loaded_rate: count / loading.as_secs_f64(),
        applied_rate: count / copied.applying.as_secs_f64(),
        started_rate: count / copied.starting.as_secs_f64(),
        disk,
    })
}

fn from_disk(
    copied: &BuiltReplica,
    tenant: &TenantId,
    parsed_checks: &[ParsedCheck],
    period: Duration,
) -> anyhow::Result<FromDisk> {
    let store = copied.open_spilled()?;
    let view = Arc::clone(&store.reader().view());
    let Some(Stored::Spilled(spilled)) = view.tenant(tenant) else { bail!("the tenant is not on disk") };
    let mut scratch = Scratch::default();
    let mut check = |one: &ParsedCheck| {
        let reading = spilled.read(None);
        let visited = decide(&mut scratch, &reading, one)?;
        reading.failure().map_or(Ok(visited), |error| Err(error.into()))
    };
    let (rate, _) = run_sequentially(&mut check, parsed_checks, period / 2)?;
    let latencies = one_by_one(&mut check, parsed_checks, period / 2, OTHER_WORK_BYTES)?;
    Ok(FromDisk { rate, p50_ns: latencies.value_at_quantile(0.5), p99_ns: latencies.value_at_quantile(0.99) })
}

/// Loads a dataset into memory. Also returns the time taken, excluding generation and parsing.
fn load(dataset: &Dataset, tenant: &TenantId) -> anyhow::Result<(Resident, Duration)> {
    let schema = portcullis_schema::compile(dataset::SCHEMA).expect("INVARIANT: the benchmark schema is valid");
    let mut resident = Resident::default();
    resident.put_tenant(tenant);
    resident.put_schema(tenant, &schema);
    let mut took = Duration::ZERO;
    let mut tuples = Vec::new();
    let mut all = dataset.relationships().peekable();
    while all.peek().is_some() {
        tuples.clear();
        for text in all.by_ref().take(1_000) {
            tuples.push(text.parse::<Relationship>()?.into());
        }
        let begun = Instant::now();
        for tuple in &tuples {
            resident.put_tuple(tenant, tuple);
        }
        took += begun.elapsed();
    }
    Ok((resident, took))
}

fn parsed_checks(dataset: &Dataset) -> anyhow::Result<Vec<ParsedCheck>> {
    let parsed_checks = dataset.asks().map(|ask| {
        let expected = if ask.allowed { Bounds::YES } else { Bounds::NO };
        Ok(ParsedCheck { subject: ask.subject.parse()?, resource: ask.resource.parse()?, expected })
    });
    parsed_checks.collect()
}

/// Runs checks back to back. Returns checks per second and the mean number of tuples visited.
#[expect(clippy::cast_precision_loss, reason = "counts are far below 2^53")]
fn run_sequentially(check: Check<'_>, parsed_checks: &[ParsedCheck], period: Duration) -> anyhow::Result<(f64, f64)> {
    let mut count = 0_u64;
    let mut visited = 0;
    let begun = Instant::now();
    while begun.elapsed() < period {
        for one in parsed_checks {
            visited += check(one)?;
            count += 1;
        }
    }
    Ok((count as f64 / begun.elapsed().as_secs_f64(), visited as f64 / count as f64))
}

/// Times each check separately, after overwriting `other_bytes` of memory.
fn one_by_one(
    check: Check<'_>,
    parsed_checks: &[ParsedCheck],
    period: Duration,
    other_bytes: usize,
) -> anyhow::Result<Histogram<u64>> {
    let mut latencies = Histogram::new_with_max(LATENCY_NS_MAX, 3).context("three digits are possible")?;
    let mut other = vec![1_u64; other_bytes / size_of::<u64>()];
    let started = Instant::now();
    for one in parsed_checks.iter().cycle() {
        for word in &mut other {
            *word = std::hint::black_box(word.wrapping_mul(3));
        }
        let begun = Instant::now();
        check(one)?;
        latencies.saturating_record(u64::try_from(begun.elapsed().as_nanos()).unwrap_or(u64::MAX));
        if started.elapsed() > period {
            break;
        }
    }
    Ok(latencies)
}

fn decide(scratch: &mut Scratch, index: &impl Snapshot, parsed: &ParsedCheck) -> anyhow::Result<u64> {
    thread_local! {
        static VIEW: PermissionName = "view".parse().expect("INVARIANT: it is a name");
    }
    VIEW.with(|permission| {
        let ParsedCheck { subject, resource, expected } = parsed;
        let query = Query { subject, permission, resource };
        let outcome = check_with(scratch, index, query, None, &Budget::new(&|| false))?;
        if outcome.bounds != *expected {
            bail!("{subject} and {resource}: wrong result {:?}", outcome.bounds);
        }
        Ok(outcome.visited)
    })
}

/// Returns this process's resident set size.
fn resident_bytes() -> anyhow::Result<u64> {
    let status = fs::read_to_string("/proc/self/status")?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).context("no VmRSS in /proc/self/status")?;
    let kib: u64 = line.trim().trim_end_matches("kB").trim().parse()?;
    Ok(kib * 1_024)
}
