//! One scenario for each rule of the copy of `system`. Each passes, and fails with the mutant that breaks its rule.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use portcullis_lease::Faults;
use portcullis_machine::Precondition;
use portcullis_machine::shard::{ChangeShard, CreateShard, ShardChange};
use portcullis_model::NodeId;
use portcullis_node::{Node, WriteRequest};

use super::costs::cluster;
use super::formation::{deadline, write};
use super::{Home, formed, ocean, violations};
use crate::client::{grant, has_key, write_request};
use crate::fault::Fault;
use crate::history::{Key, Operation, Outcome};
use crate::host::{Order, name};
use crate::run::Run;
use crate::world::Shape;

/// The shard's first leader, and another of its nodes.
const LEADER: u64 = 4;
const FOLLOWER: u64 = 5;
/// Longer than a shard takes to copy a change, or to reconnect.
const SETTLING: Duration = Duration::from_secs(4);
/// More changes than the root supplies one by one.
const DUMPED_CHANGES: usize = 1_010;

/// S2: the root's reply reaches a leader after another one has copied a later revocation.
pub fn late_batch(faults: Faults) -> Result<()> {
    let mut run = start(3, faults)?;
    for root in 1..=3 {
        run.sim.set_link_latency(name(root), name(LEADER), Duration::from_millis(100));
    }
    // Some of these pauses end while the leader waits for a reply with the grant.
    for pause_ms in (0..400).step_by(25) {
        // The mutant skips one change of the root after each late batch, which must not be the next grant.
        granted(&mut run)?;
        granted(&mut run)?;
        let right = Home::System.new_grant(&run.world);
        run.ask(1, right, Operation::GrantEarly)?;
        // A write that waits makes the leader ask at once.
        run.world.hosts[&1].order(Order::Ask(Home::System.new_grant(&run.world), Operation::Grant));
        run.pass(Duration::from_millis(20 + pause_ms))?;
        (1..=3).for_each(|root| run.sim.hold(name(root), name(LEADER)));
        // A request that was under way reaches the root before the revocation does.
        run.pass(Duration::from_millis(120))?;
        run.world.hosts[&1].order(Order::Ask(right, Operation::Revoke));
        transfer(&mut run, FOLLOWER)?;
        run.pass(Duration::from_millis(20))?;
        run.at(FOLLOWER, async |root| shard(&root).shards().catch_up(deadline()).await)??;
        transfer(&mut run, LEADER)?;
        (1..=3).for_each(|root| run.sim.release(name(root), name(LEADER)));
        run.pass(Duration::from_millis(700))?;
        judge(&mut run, FOLLOWER, right)?;
    }
    Ok(())
}

/// S3: a right is revoked while the shard is cut off, and the shard catches up by a dump.
pub fn dump(faults: Faults) -> Result<()> {
    let mut run = start(3, faults)?;
    let right = granted(&mut run)?;
    let cuts = ocean(&run.world.shape);
    for cut in &cuts {
        run.begin(*cut);
    }
    run.world.hosts[&1].order(Order::Ask(right, Operation::Revoke));
    for _ in 0..DUMPED_CHANGES {
        run.world.hosts[&1].order(Order::Ask(Home::System.new_grant(&run.world), Operation::GrantEarly));
    }
    run.pass(SETTLING)?;
    for cut in cuts {
        run.end(cut);
    }
    run.pass(SETTLING)?;
    revoke(&mut run, right)?;
    judge(&mut run, FOLLOWER, right)
}

/// S4: a write was authorized before its caller's right was revoked, and is proposed afterwards.
pub fn authorized_earlier(faults: Faults) -> Result<()> {
    let mut run = start(3, faults)?;
    let right = granted(&mut run)?;
    let authorized_at = run.at(LEADER, async |root| shard(&root).visible())?;
    revoke(&mut run, right)?;
    let key = Home::Shard(0).new_grant(&run.world);
    let has_committed = run.at(LEADER, async move |root| {
        let preconditions = vec![Precondition::RightsSince(authorized_at)];
        let request = WriteRequest { tenant: Home::Shard(0).tenant(), preconditions, ..write_request(grant(key)) };
        shard(&root).writes().write(request, deadline()).await.is_ok()
    })?;
    ensure!(!has_committed, "a write committed after the revocation of its caller's right returned");
    Ok(())
}

/// S5: a right is revoked while a new shard, for which no write waits yet, is cut off.
pub fn forming(faults: Faults) -> Result<()> {
    const NEW: u64 = 7;
    let mut run = start(4, faults)?;
    let right = granted(&mut run)?;
    let id = run.at(1, async |root| {
        write(&root, CreateShard { name: "new".to_owned(), regions: [].into(), voters: [NodeId(NEW)].into() }).await;
        root.shards().refresh(deadline()).await?;
        let listed = root.process().directory().named("new").cloned().context("the shard is not listed")?;
        root.shards().form(&listed, deadline()).await?;
        anyhow::Ok(listed.id)
    })??;
    run.pass(SETTLING)?;
    run.begin(Fault::Isolate(NEW));
    revoke(&mut run, right)?;
    run.at(1, async move |root| {
        write(&root, ChangeShard { id, name: "new".to_owned(), change: ShardChange::Formed }).await
    })?;
    if run.at(NEW, async |root| Home::System.replica(&root, 0).is_some())? {
        judge(&mut run, NEW, right)
    } else {
        Ok(())
    }
}

/// S6: a right is revoked twice while the shard is cut off. The second revocation changes nothing.
pub fn cut_off(faults: Faults) -> Result<()> {
    let mut run = start(3, faults)?;
    let right = granted(&mut run)?;
    for cut in ocean(&run.world.shape) {
        run.begin(cut);
    }
    for _ in 0..2 {
        run.ask(1, right, Operation::Revoke)?;
    }
    judge(&mut run, FOLLOWER, right)
}

fn start(outside: u64, faults: Faults) -> Result<Run> {
    formed(1, Shape { faults, ..cluster(outside, 1, 0) })
}

/// Grants a right whose writes have no idempotency key, so that each repetition is a new entry.
fn granted(run: &mut Run) -> Result<Key> {
    let right = std::iter::repeat_with(|| Home::System.new_grant(&run.world)).find(|key| !has_key(*key));
    let right = right.context("the keys never end")?;
    ensure!(run.ask(1, right, Operation::Grant)?.outcome == Outcome::Done, "the grant has failed");
    Ok(right)
}

fn revoke(run: &mut Run, right: Key) -> Result<()> {
    ensure!(run.ask(1, right, Operation::Revoke)?.outcome == Outcome::Done, "the revocation has failed");
    Ok(())
}

fn transfer(run: &mut Run, to: u64) -> Result<()> {
    run.at(to, async move |root| shard(&root).admin().transfer_leader(Some(NodeId(to)), deadline()).await.map(drop))??;
    Ok(())
}

fn shard(root: &Arc<Node>) -> Arc<Node> {
    Home::Shard(0).replica(root, 0).expect("INVARIANT: the node hosts the shard")
}

/// Checks a right at a node, and fails if the history has a violation.
fn judge(run: &mut Run, node: u64, right: Key) -> Result<()> {
    let answer = run.ask(node, right, Operation::Check)?;
    ensure!(matches!(answer.outcome, Outcome::Allow(_) | Outcome::Deny(_)), "{answer}");
    let wrong = violations(&run.world.shape.shards, &run.world.history());
    ensure!(wrong.is_empty(), "{wrong:#?}");
    Ok(())
}
