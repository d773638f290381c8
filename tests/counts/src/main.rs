//! Runs fixed workloads on one replica, and prints the work of each. `cargo xtask bench counts` runs it under callgrind, which adds
//! the instructions.
//!
//! It links only the state machine, the evaluator and the store, so that it builds in minutes. It has no network, log or client.

mod tenant;

use std::hint::black_box;

use anyhow::{Result, ensure};
use mimalloc::MiMalloc;
use portcullis_eval::{Budget, Query, check};
use portcullis_machine::Command;
use portcullis_machine::command::{DeleteTuples, RevokeGrants, Update};
use portcullis_model::TupleFilter;
use stats_alloc::StatsAlloc;
use tenant::{CLOCK, Tenant};

#[global_allocator]
static ALLOCATOR: StatsAlloc<MiMalloc> = StatsAlloc::new(MiMalloc);

const CHECKS: usize = 10_000;
const SINGLE_WRITES: usize = 1_000;
const LARGE_WRITES: usize = 50;
const IMPORTED_ROWS: usize = 20_000;

fn main() -> Result<()> {
    let mut tenant = Tenant::create()?;
    checks(&mut tenant)?;
    let single = (0..SINGLE_WRITES).map(|_| tenant.shares("document", 1, Update::Touch)).collect::<Result<_>>()?;
    writes(&mut tenant, "a single write", SINGLE_WRITES, single)?;
    let revoke = |id| Command::RevokeGrants(RevokeGrants { ids: [id].into() });
    let revocations = tenant.grants.drain(..SINGLE_WRITES).map(revoke).collect();
    writes(&mut tenant, "a revocation", SINGLE_WRITES, revocations)?;
    let large = (0..LARGE_WRITES).map(|_| tenant.shares("document", 100, Update::Touch)).collect::<Result<_>>()?;
    writes(&mut tenant, "a write of 100", LARGE_WRITES, large)?;
    let create = |relationship| Update::CreateIfAbsent(Box::new(portcullis_model::Tuple::from(relationship)));
    let import = (0..IMPORTED_ROWS / 1_000).map(|_| tenant.shares("report", 1_000, create)).collect::<Result<_>>()?;
    writes(&mut tenant, "an imported row", IMPORTED_ROWS, import)?;
    let filter = TupleFilter { resource_type: Some("report".parse()?), ..TupleFilter::default() };
    let deletion = Command::DeleteTuples(DeleteTuples { filter, max: u64::MAX, partly: false });
    writes(&mut tenant, "a row deleted by filter", IMPORTED_ROWS, vec![deletion])
}

fn checks(tenant: &mut Tenant) -> Result<()> {
    let requests: Vec<_> = (0..CHECKS).map(|_| tenant.question()).collect();
    let permission = "view".parse()?;
    let index = tenant.index()?;
    let mut allowed = 0;
    measure(tenant, "a check", CHECKS, |_| {
        for (subject, resource) in &requests {
            let query = Query { subject, permission: &permission, resource };
            let outcome = check(&*index, query, Some(CLOCK), &Budget::new(&|| false))?;
            allowed += usize::from(outcome.bounds.lower);
        }
        Ok(())
    })?;
    ensure!((CHECKS / 4..CHECKS).contains(&allowed), "{allowed} of {CHECKS} checks allowed");
    Ok(())
}

/// Publishes each command by itself. The flush at the end stands for the background work.
fn writes(tenant: &mut Tenant, name: &str, items: usize, commands: Vec<Command>) -> Result<()> {
    let envelopes = commands.into_iter().map(|command| tenant.envelope(command)).collect::<Result<Vec<_>>>()?;
    measure(tenant, name, items, |tenant| {
        envelopes.into_iter().try_for_each(|envelope| tenant.apply(envelope))?;
        Ok(tenant.store.sync()?)
    })
}

/// Prints the workload's name, its number of items, and its allocations, gets and puts.
fn measure(tenant: &mut Tenant, name: &str, items: usize, work: impl FnOnce(&mut Tenant) -> Result<()>) -> Result<()> {
    // No compaction of earlier rows may fall into the workload.
    tenant.store.merge_tables()?;
    let read = |tenant: &Tenant| {
        let (stored, heap) = (tenant.store.reader().stats(), ALLOCATOR.stats());
        [(heap.allocations + heap.reallocations) as u64, stored.rows_read, stored.rows_written]
    };
    let before = read(tenant);
    boundary();
    work(tenant)?;
    boundary();
    let after = read(tenant);
    let [allocations, gets, puts] = std::array::from_fn(|at| after[at] - before[at]);
    println!("{name}\t{items}\t{allocations}\t{gets}\t{puts}");
    Ok(())
}

/// Callgrind writes its counts, of all threads, at each call.
#[inline(never)]
fn boundary() {
    black_box("the boundary of a workload");
}
