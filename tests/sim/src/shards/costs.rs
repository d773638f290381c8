//! Measures what shards cost and gain, in simulated time and in messages.

use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use super::{Home, Layout, formed};
use crate::history::{Operation, Outcome};
use crate::host::{Order, name};
use crate::run::Run;
use crate::world::Shape;

/// The rate of each link while throughput is measured, in Mbit/s.
const LINK_MBIT: u32 = 1;
const GRANTS: u32 = 800;
/// Makes an entry so large that a link carries far fewer than the one a millisecond which a client can send.
const REASON_BYTES: usize = 500;
const REVOCATIONS: usize = 21;
/// The one-way delay between the root's continents.
const OCEAN: Duration = Duration::from_millis(100);
/// How long a new cluster takes until it sends only what it sends for ever.
const SETTLING: Duration = Duration::from_secs(2);
/// A multiple of every period at which an idle node sends.
const IDLE_TIME: Duration = Duration::from_secs(5);

/// Returns a cluster whose root has three nodes, and whose other nodes host its shards in groups of three.
pub fn cluster(outside: u64, shards: u64, idle_tenants: usize) -> Shape {
    let voters = (0..shards).map(|index| (0..3).map(|nth| 4 + (3 * index + nth) % outside).collect()).collect();
    Shape { shards: Layout { outside, voters, idle_tenants, has_moves: false }, ..Shape::plain() }
}

/// Returns the grants per second of shards on separate nodes, over links that are the limit.
pub fn throughput(seed: u64, shards: u64) -> Result<f64> {
    let mut run = formed(seed, Shape { reason_bytes: REASON_BYTES, ..cluster(3 * shards, shards, 0) })?;
    run.world.hosts.values().for_each(|host| host.bandwidth.limit(Some(LINK_MBIT)));
    let (start, first) = (run.sim.elapsed(), run.world.calls());
    for (_, (index, voters)) in (0..GRANTS).zip(run.world.shape.shards.voters.iter().enumerate().cycle()) {
        run.world.hosts[&voters[0]].order(Order::Ask(Home::Shard(index).new_grant(&run.world), Operation::Grant));
    }
    let mut open = first..first + GRANTS as usize;
    run.until("the grants", Duration::from_secs(20), |world| {
        while world.answer(open.start).is_some() && open.next().is_some() {}
        open.is_empty()
    })?;
    // A leader refuses the writes that have queued for too long, and the last ones come close to that.
    let done = u32::try_from(run.world.history().calls.iter().filter(|call| call.outcome == Outcome::Done).count())?;
    ensure!(done >= GRANTS * 9 / 10, "only {done} grants have succeeded");
    Ok(f64::from(done) / run.sim.elapsed().saturating_sub(start).as_secs_f64())
}

/// Returns the median time of a revocation through a node.
pub fn revocation(run: &mut Run, node: u64, home: Home) -> Result<Duration> {
    let mut times = Vec::new();
    for _ in 0..REVOCATIONS {
        let key = home.new_grant(&run.world);
        run.ask(node, key, Operation::Grant)?;
        let revoked = run.ask(node, key, Operation::Revoke)?;
        ensure!(revoked.outcome == Outcome::Done, "{revoked}");
        times.push(revoked.took().context("it has returned")?);
    }
    times.sort();
    Ok(times[REVOCATIONS / 2])
}

/// Returns the median time of a revocation in a one-region cluster, and in a one-region shard of a root on three continents.
pub fn regional_revocations(seed: u64) -> Result<(Duration, Duration)> {
    let alone = revocation(&mut formed(seed, Shape::plain())?, 1, Home::Root)?;
    let mut run = formed(seed, cluster(3, 1, 0))?;
    for near in 1..=3 {
        (near + 1..=6).for_each(|far| run.sim.set_link_latency(name(near), name(far), OCEAN));
    }
    Ok((alone, revocation(&mut run, 4, Home::Shard(0))?))
}

/// Returns the messages that each node sends during `work`, in the order of their IDs.
pub fn messages(run: &mut Run, work: impl FnOnce(&mut Run) -> Result<()>) -> Result<Vec<u64>> {
    let sent = |run: &Run| run.world.hosts.values().map(|host| host.sent.load(Ordering::Relaxed)).collect::<Vec<_>>();
    let before = sent(run);
    work(run)?;
    Ok(sent(run).into_iter().zip(before).map(|(after, before)| after - before).collect())
}

/// Returns the messages that the idle nodes outside the root send in five seconds, for each replica that they host.
pub fn idle_messages(seed: u64, shape: Shape) -> Result<u64> {
    let replicas: usize = shape.shards.voters.iter().map(Vec::len).sum();
    let mut run = formed(seed, shape)?;
    run.pass(SETTLING)?;
    Ok(messages(&mut run, |run| run.pass(IDLE_TIME))?.iter().skip(3).sum::<u64>() / replicas as u64)
}
