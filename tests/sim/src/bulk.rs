//! Bulk writes over slow links, and the liveness check: while they last, every revocation is acknowledged within
//! [`REVOCATION_MAX`].

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::{Result, ensure};
use futures::{StreamExt, stream};
use portcullis_consensus::Timing;
use portcullis_machine::command::{CreateTenant, Update, WriteRelationships};
use portcullis_model::{TenantId, Tuple};
use portcullis_node::{Node, WriteRequest};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::Instant;

use crate::client::{parsed, write_request};
use crate::fault::Fault;
use crate::history::{Key, Operation, Outcome};
use crate::host::{Host, Order, name};
use crate::nemesis::leader;
use crate::run::Run;
use crate::time::pass;
use crate::world::Phase;

/// The longest that a connected majority may take to acknowledge a revocation. It covers the loss of a lease holder and the
/// transmission of an entry that is already being sent.
pub const REVOCATION_MAX: Duration = Duration::from_secs(7);
/// The size of one imported relationship in the log, to within 3 %.
pub const RELATIONSHIP_BYTES: usize = 2_000;

/// How many writes of an import are in progress at a time, as in the server.
const CONCURRENCY: usize = 32;
/// The deadline of one attempt at a write, and the pause before the next.
const ATTEMPT_TIMEOUT: Duration = Duration::from_mins(1);
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// Time for a snapshot that is in progress, and for one more.
const CATCH_UP_MAX: Duration = Duration::from_mins(2);
/// The pause between two revocations of the liveness check.
const PROBE_PAUSE: Duration = Duration::from_millis(500);

/// The links between all nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Link {
    /// The rate in each direction, in Mbit/s.
    pub mbit: u32,
    /// The round trip.
    pub round_trip: Duration,
}

/// Relationships that are written to a tenant of their own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Import {
    /// Distinguishes this import from the others in the run.
    pub number: u64,
    /// The number of writes.
    pub writes: u64,
    /// The number of relationships in each write.
    pub relationships: usize,
}

impl Import {
    /// Returns the import's size in the log.
    pub fn bytes(self) -> usize {
        usize::try_from(self.writes).expect("INVARIANT: an import fits in memory")
            * self.relationships
            * RELATIONSHIP_BYTES
    }

    /// Runs the import in the background. [`Host::imported`] counts the writes that succeed.
    pub(crate) fn start(self, host: &Arc<Host>, node: &Arc<Node>) {
        let (host, node) = (Arc::clone(host), Arc::clone(node));
        let tenant: TenantId = parsed(&format!("bulk-{}", self.number));
        tokio::spawn(async move {
            let create =
                WriteRequest { tenant: TenantId::system(), ..write_request(CreateTenant { id: tenant.clone() }) };
            write(&node, create, &format!("bulk-{}", self.number)).await;
            let writes = stream::iter(0..self.writes).for_each_concurrent(CONCURRENCY, |nth| {
                let (host, node, tenant) = (&host, &node, tenant.clone());
                async move {
                    let updates = (0..self.relationships).map(|row| Update::touch(relationship(nth, row))).collect();
                    write(
                        node,
                        WriteRequest { tenant, ..write_request(WriteRelationships { updates }) },
                        &format!("write-{nth}"),
                    )
                    .await;
                    host.imported.fetch_add(1, Ordering::Relaxed);
                }
            });
            writes.await;
        });
    }
}

fn relationship(write: u64, row: usize) -> Tuple {
    // Random digits keep a snapshot large although it is compressed.
    let mut digits = String::new();
    while digits.len() < RELATIONSHIP_BYTES / 2 {
        digits += &BuildHasherDefault::<DefaultHasher>::default().hash_one((write, row, digits.len())).to_string();
    }
    let id = format!("{write:08}-{row:04}-{}", &digits[..RELATIONSHIP_BYTES / 2 - 28]);
    parsed(&format!("document:{id}#parent@folder:{id}"))
}

async fn write(node: &Node, write_request: WriteRequest, key: &str) {
    let write_request = WriteRequest { idempotency_key: Some(parsed(key)), ..write_request };
    while node.writes().write(write_request.clone(), Instant::now() + ATTEMPT_TIMEOUT).await.is_err() {
        pass(RETRY_PAUSE).await;
    }
}

/// Gives all links this delay and rate.
pub fn slow_down(run: &mut Run, link: Link) {
    run.world.event(format!("{link:?}"));
    for (id, host) in &run.world.hosts {
        host.bandwidth.limit(Some(link.mbit));
        for other in run.world.shape.nodes().filter(|other| other > id) {
            run.sim.set_link_latency(name(*id), name(other), link.round_trip / 2);
        }
    }
}

/// Creates grants that no other client revokes.
pub fn grants(run: &mut Run, count: usize) -> Result<Vec<Key>> {
    let keys: Vec<Key> = (0..count).map(|_| run.world.new_grant()).collect();
    for key in &keys {
        run.world.hosts[&1].order(Order::Ask(*key, Operation::Grant));
        run.until("a grant", REVOCATION_MAX, |world| world.answer_to(*key, Operation::Grant).is_some())?;
    }
    Ok(keys)
}

/// Revokes a grant and returns how long that took. Fails unless it is acknowledged within [`REVOCATION_MAX`].
pub fn revoke(run: &mut Run, node: u64, key: Key) -> Result<Duration> {
    run.world.hosts[&node].order(Order::Ask(key, Operation::Revoke));
    let mut call = None;
    run.until("a connected majority to acknowledge a revocation", REVOCATION_MAX, |world| {
        call = world.answer_to(key, Operation::Revoke);
        call.is_some()
    })?;
    let took = call.filter(|call| call.outcome == Outcome::Done).and_then(|call| call.took());
    ensure!(took.is_some(), "a connected majority did not acknowledge a revocation: {call:?}");
    Ok(took.unwrap_or_default())
}

/// Whether a seed runs [`drive`] in place of the nemesis: one in ten does.
pub(crate) fn is_drawn(seed: u64) -> bool {
    seed % 10 == 9
}

/// For `time`, imports small and large entries over slow links, cuts a follower off for a while, and checks liveness. The links stay
/// slow afterwards, so the follower must catch up over them.
pub(crate) fn drive(run: &mut Run, time: Duration) -> Result<()> {
    let mut rng = StdRng::seed_from_u64(run.world.seed ^ 0xB01C);
    let keys = grants(run, usize::try_from(time.as_millis() / PROBE_PAUSE.as_millis())?)?;
    let round_trip_ms_max = if run.world.shape.timing == Timing::WAN { 400 } else { 140 };
    let round_trip = Duration::from_millis(rng.random_range(4..=round_trip_ms_max));
    let link = Link { mbit: rng.random_range(2..=8), round_trip };
    slow_down(run, link);

    let nodes: Vec<u64> = run.world.shape.nodes().filter(|node| Some(*node) != leader(&run.world)).collect();
    let absent = nodes[rng.random_range(0..nodes.len())];
    let present: Vec<u64> = run.world.shape.nodes().filter(|node| *node != absent).collect();
    // Six seconds of the link in batches of 32 kB, and two entries of a second each.
    let rows_in_a_second = link.mbit as usize * 125_000 / RELATIONSHIP_BYTES;
    let imports = [(6 * rows_in_a_second as u64 / 16, 16), (2, rows_in_a_second)];
    for (number, (writes, relationships)) in (1..).zip(imports) {
        let node = present[rng.random_range(0..present.len())];
        run.world.hosts[&node].order(Order::Import(Import { number, writes, relationships }));
    }

    let (start, mut is_cut) = (run.sim.elapsed(), false);
    let cut = time / 8..time / 2;
    for key in keys {
        let elapsed = run.sim.elapsed().saturating_sub(start);
        if elapsed >= time {
            break;
        }
        match (is_cut, cut.contains(&elapsed)) {
            (false, true) => run.begin(Fault::Isolate(absent)),
            (true, false) => run.end(Fault::Isolate(absent)),
            (false, false) | (true, true) => {}
        }
        is_cut = cut.contains(&elapsed);
        revoke(run, present[rng.random_range(0..present.len())], key)?;
        run.pass(PROBE_PAUSE)?;
    }
    if is_cut {
        run.end(Fault::Isolate(absent));
    }
    let writes: u64 = imports.iter().map(|(writes, _)| writes).sum();
    run.until("the imports to finish", ATTEMPT_TIMEOUT, |world| {
        world.hosts.values().map(|host| host.imported.load(Ordering::Relaxed)).sum::<u64>() == writes
    })?;
    // Some runs keep only 20 entries after a snapshot, fewer than clients write while one is sent.
    run.world.begin(Phase::Quiet);
    let written = run.world.written().into_iter().max();
    run.until("the follower to catch up", CATCH_UP_MAX, |world| {
        world.hosts[&absent].node().map(|node| node.visible().0) >= written
    })
}
