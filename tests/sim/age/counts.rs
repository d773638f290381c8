//! What is counted, and how much it may grow.

use std::alloc::System;
use std::collections::BTreeMap;
use std::sync::Arc;

use portcullis_node::Node;
use stats_alloc::{INSTRUMENTED_SYSTEM, StatsAlloc};

use crate::workload;

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

/// The name of the counts that describe the whole process.
pub(crate) const PROCESS: &str = "the process";

/// The lowest value of each count in one month. Background work that coincides with a call can only raise a value.
#[derive(Clone, Default)]
pub(crate) struct Counts(BTreeMap<(&'static str, Unit), u64>);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Unit {
    RowsRead,
    TombstonesSkipped,
    Allocations,
    Rows,
    HeapKib,
    Tasks,
    Files,
    MetricSeries,
}

/// The work that has been done so far.
pub(crate) struct Work([(Unit, u64); 3]);

impl Counts {
    pub(crate) fn add(&mut self, name: &'static str, unit: Unit, value: u64) {
        self.0.entry((name, unit)).and_modify(|least| *least = value.min(*least)).or_insert(value);
    }

    pub(crate) fn get(&self, name: &'static str, unit: Unit) -> u64 {
        self.0.get(&(name, unit)).copied().unwrap_or_default()
    }

    pub(crate) fn add_work(&mut self, name: &'static str, before: &Work, after: &Work) {
        for ((unit, before), (_, after)) in before.0.into_iter().zip(after.0) {
            // A node's counters start again when it installs a snapshot.
            if let Some(done) = after.checked_sub(before) {
                self.add(name, unit, done);
            }
        }
    }

    pub(crate) fn summary(&self) -> String {
        let of_process = self.0.iter().filter(|((name, _), _)| *name == PROCESS);
        of_process.map(|((_, unit), value)| format!("{unit:?} {value}")).collect::<Vec<_>>().join(", ")
    }

    /// Prints and returns the counts that have grown by more than half, and are not kept by design.
    pub(crate) fn grown_since(&self, earlier: &Self, prints_all: bool) -> Vec<(&'static str, Unit)> {
        let mut grown = Vec::new();
        for (&(name, unit), &now) in &self.0 {
            let earlier = |unit| earlier.get(name, unit);
            let (before, label) = (earlier(unit), format!("{unit:?} {name}"));
            let is_kept = workload::section("kept").any(|listed| label.starts_with(listed));
            // The records that a write evicts are adjacent, so few runs of tombstones lie between them.
            let runs = if name == workload::EVICTING_CALL { 8 } else { earlier(Unit::RowsRead) };
            let has_grown = !is_kept && now > before + unit.noise(runs).max(before / 2);
            if has_grown {
                grown.push((name, unit));
            }
            if has_grown || prints_all {
                println!("{} {unit:?} from {before} to {now}: {name:.130}", if has_grown { "GROWN" } else { "     " });
            }
        }
        println!("{} of {} counts have grown by more than half", grown.len(), self.0.len());
        grown
    }
}

impl Unit {
    /// Returns the difference that says nothing about growth, however small the count is.
    fn noise(self, runs: u64) -> u64 {
        match self {
            // A scan jumps only over runs of 32 tombstones, so an average run is half as long.
            Self::TombstonesSkipped => 16 * runs,
            // Timers fire during calls.
            Self::Allocations => 500,
            Self::RowsRead => 16,
            Self::Rows | Self::Files => 4,
            Self::HeapKib | Self::Tasks | Self::MetricSeries => 0,
        }
    }
}

impl Work {
    /// Reads the counters of these replicas, and of the allocator.
    pub(crate) fn of(nodes: &[Arc<Node>]) -> Self {
        let (mut rows, mut tombstones) = (0, 0);
        for [_, (_, state)] in nodes.iter().map(|node| node.database_stats()) {
            rows += state.rows_read;
            tombstones += state.tombstones_skipped;
        }
        let allocations = ALLOCATOR.stats().allocations as u64;
        // The noise is that of one node.
        let each = |total| total / nodes.len().max(1) as u64;
        Self([
            (Unit::RowsRead, each(rows)),
            (Unit::TombstonesSkipped, each(tombstones)),
            (Unit::Allocations, each(allocations)),
        ])
    }
}

/// Returns the memory that Rust code holds. RocksDB has its own allocations and limits.
pub(crate) fn heap_kib() -> u64 {
    let stats = ALLOCATOR.stats();
    stats.bytes_allocated.saturating_sub(stats.bytes_deallocated) as u64 / 1_024
}
