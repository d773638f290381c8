//! One scenario for each rule of guarded writes. Each passes, and fails with the mutant that breaks its rule.

use std::sync::{Arc, mpsc};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use portcullis_fault::Point;
use portcullis_lease::Faults;
use portcullis_machine::Refusal;
use portcullis_machine::command::{CreateGrant, DeleteObject, End, Update, WriteRelationships, WriteSchema};
use portcullis_node::{Node, WriteError, WriteRequest, Written};
use tokio::time::Instant;

use crate::client::{grant, guarded, parsed, write_request};
use crate::clocks::Clocks;
use crate::failpoints::FailpointAction;
use crate::fault::Fault;
use crate::history::Key;
use crate::host::Order;
use crate::run::Run;
use crate::world::Shape;

/// What a scenario reports if a guard has let a write pass wrongly.
pub const LATE_WRITE: &str = "a guarded write followed its revocation";

const LEADER: u64 = 1;
const FOLLOWER: u64 = 2;
const SCHEMA: &str = "use grants
    definition user {}
    definition group { relation member: user }
    definition document {
        relation editor: user | group#member  relation viewer: user  relation banned: user | group#member
        permission view = (editor + granted) - banned
    }";
const ANN: &str = "document:plan#editor@user:ann";
const BOB: &str = "document:plan#editor@user:bob";
/// Longer than a write takes to reach every node.
const SETTLING: Duration = Duration::from_millis(100);
const HOLD: Duration = Duration::from_millis(300);
const TIMEOUT: Duration = Duration::from_secs(15);

/// A write in progress.
struct Sent(mpsc::Receiver<Result<Written, WriteError>>);

/// Ann is revoked while her guard is held after its evaluation. The revocation does not wait.
pub fn revoked_meanwhile(faults: Faults) -> Result<()> {
    overtaken_by(faults, delete(ANN))
}

/// Likewise, by an addition.
pub fn banned_meanwhile(faults: Faults) -> Result<()> {
    overtaken_by(faults, touch("document:plan#banned@user:ann"))
}

/// Ann's revocation is still on its way to the log, and its caller may have given up.
pub fn revocation_queued(faults: Faults, is_cancelled: bool) -> Result<()> {
    let mut run = start(faults)?;
    hold(&run, Point::LogAppendRegistered, HOLD);
    send(&mut run, LEADER, touch("document:other#viewer@user:cy"))?;
    run.pass(SETTLING / 4)?;
    send_within(&mut run, LEADER, delete(ANN), if is_cancelled { SETTLING / 4 } else { TIMEOUT })?;
    run.pass(SETTLING)?;
    send(&mut run, LEADER, share())?.is_refused(&mut run)
}

/// Two administrators remove each other at once.
pub fn mutual_removal(faults: Faults) -> Result<()> {
    let mut run = start(faults)?;
    write(&mut run, touch(BOB))?;
    let first = send(&mut run, LEADER, only_if("user:ann", delete(BOB)))?;
    let second = send(&mut run, LEADER, only_if("user:bob", delete(ANN)))?;
    first.result(&mut run)??;
    second.is_refused(&mut run)
}

/// Another leader revokes Ann, and the first leads again, while her guard is held.
pub fn leader_returns(faults: Faults) -> Result<()> {
    let mut run = start(faults)?;
    run.begin(Fault::At(LEADER, Point::WriteGuardsEvaluated, FailpointAction::Hold(10_000), 0));
    let shared = send(&mut run, LEADER, share())?;
    transfer(&mut run, LEADER, FOLLOWER)?;
    write(&mut run, delete(ANN))?;
    transfer(&mut run, FOLLOWER, LEADER)?;
    shared.is_refused(&mut run)
}

/// Ann's grant has ended by the time that her guard is released, but its expiry has not been proposed.
pub fn expires_meanwhile(faults: Faults) -> Result<()> {
    let mut run = start(faults)?;
    // Half of it exceeds the clocks' error.
    let ends_in = Duration::from_secs(8);
    let ends_after = |time: Duration| anyhow::Ok(End::At(Clocks::true_wall(u64::try_from(time.as_millis())?)));
    let (earlier, end) = (ends_after(run.world.now() + ends_in / 2)?, ends_after(run.world.now() + ends_in)?);
    let anns = CreateGrant { subject: parsed("user:ann"), scope: parsed("document:plan"), end, ..*grant(Key(1)) };
    write(&mut run, write_request(Box::new(anns)))?;
    write(&mut run, write_request(Box::new(CreateGrant { end: earlier, ..*grant(Key(2)) })))?;
    write(&mut run, delete(ANN))?;
    // The other grant's expiry holds up the scheduler.
    hold(&run, Point::WriteProposed, ends_in + HOLD);
    run.pass(ends_in / 2)?;
    hold(&run, Point::WriteGuardsEvaluated, ends_in / 2);
    send(&mut run, LEADER, share())?.is_refused(&mut run)
}

/// Ann leaves, and repeats that call.
pub fn retried(faults: Faults) -> Result<()> {
    let mut run = start(faults)?;
    let leave = WriteRequest { idempotency_key: Some(parsed("leave")), ..only_if("user:ann", delete(ANN)) };
    let first = send(&mut run, FOLLOWER, leave.clone())?.result(&mut run)??;
    let second = send(&mut run, FOLLOWER, leave)?.result(&mut run)?;
    ensure!(second.is_ok_and(|second| second.revision == first.revision), "the retry has another result");
    Ok(())
}

/// Each evaluation of a guard is overtaken by an unrelated deletion.
pub fn slow_among_deletions() -> Result<()> {
    let mut run = start(Faults::default())?;
    let shared = overtake_plain_rounds(&mut run)?;
    for _ in 0..4 {
        send(&mut run, LEADER, delete("document:other#viewer@user:cy"))?;
        send(&mut run, LEADER, write_request(DeleteObject { object: parsed("user:cy") }))?;
        next_round(&mut run)?;
    }
    shared.0.try_recv().context("the guard has starved")??;
    Ok(())
}

/// A pending write bans a group. Ann joins it once her guard has its dependency set.
pub fn joins_pending_ban(faults: Faults) -> Result<()> {
    let mut run = start(faults)?;
    let shared = overtake_plain_rounds(&mut run)?;
    // Without the followers, the ban stays pending.
    run.begin(Fault::Hold(LEADER));
    send(&mut run, LEADER, touch("document:plan#banned@group:out#member"))?;
    next_round(&mut run)?;
    run.end(Fault::Hold(LEADER));
    send(&mut run, LEADER, touch("group:out#member@user:ann"))?;
    run.pass(SETTLING / 10)?;
    shared.is_refused(&mut run)
}

/// Sends a guarded write, and returns while it is held for the last time before it gets its dependency set.
fn overtake_plain_rounds(run: &mut Run) -> Result<Sent> {
    hold(run, Point::WriteGuardsEvaluated, SETTLING);
    let shared = send(run, LEADER, share())?;
    for _ in 0..2 {
        send(run, LEADER, delete("document:other#viewer@user:cy"))?;
        next_round(run)?;
    }
    Ok(shared)
}

/// Releases a held guard, and holds it again after its next evaluation.
fn next_round(run: &mut Run) -> Result<()> {
    let hold = FailpointAction::Hold(u64::try_from(SETTLING.as_millis())?);
    let trap = Arc::clone(&run.world.hosts[&LEADER].trap);
    let passes = || trap.counts().count(Point::WriteGuardsEvaluated).passed;
    let (earlier, end) = (passes(), run.world.now() + 2 * SETTLING);
    trap.arm(Point::WriteGuardsEvaluated, hold, 0);
    run.until("the next round", TIMEOUT, |world| passes() > earlier || world.now() > end)
}

fn overtaken_by(faults: Faults, revocation: WriteRequest) -> Result<()> {
    let mut run = start(faults)?;
    hold(&run, Point::WriteGuardsEvaluated, HOLD);
    let shared = send(&mut run, FOLLOWER, share())?;
    run.pass(SETTLING)?;
    send_within(&mut run, LEADER, revocation, SETTLING)?.result(&mut run)?.context("the revocation has waited")?;
    shared.is_refused(&mut run)
}

/// Starts a cluster in which Ann can share.
fn start(faults: Faults) -> Result<Run> {
    let mut run = Run::new(1, Shape { faults, ..Shape::plain() })?;
    run.form()?;
    write(&mut run, write_request(WriteSchema { text: SCHEMA.to_owned() }))?;
    write(&mut run, touch(ANN))?;
    write(&mut run, share())?;
    Ok(run)
}

fn hold(run: &Run, point: Point, time: Duration) {
    run.world.hosts[&LEADER].trap.hold_until(point, run.world.now() + time);
}

fn transfer(run: &mut Run, from: u64, to: u64) -> Result<()> {
    run.world.hosts[&from].order(Order::Transfer(Some(to)));
    run.until("another leader", TIMEOUT, |world| crate::nemesis::leader(world) == Some(to))
}

fn touch(relationship: &str) -> WriteRequest {
    write_request(WriteRelationships { updates: vec![Update::Touch(parsed(relationship))] })
}

fn delete(relationship: &str) -> WriteRequest {
    write_request(WriteRelationships { updates: vec![Update::Delete(parsed(relationship))] })
}

fn share() -> WriteRequest {
    only_if("user:ann", touch("document:plan#viewer@user:dee"))
}

fn only_if(user: &str, request: WriteRequest) -> WriteRequest {
    guarded(parsed(&format!("{user} view document:plan")), request)
}

fn write(run: &mut Run, request: WriteRequest) -> Result<()> {
    send(run, LEADER, request)?.result(run)??;
    Ok(())
}

fn send(run: &mut Run, node: u64, request: WriteRequest) -> Result<Sent> {
    send_within(run, node, request, TIMEOUT)
}

fn send_within(run: &mut Run, node: u64, request: WriteRequest, timeout: Duration) -> Result<Sent> {
    let (sender, receiver) = mpsc::channel();
    let write =
        async move |node: Arc<Node>| sender.send(node.writes().write(request, Instant::now() + timeout).await).is_ok();
    run.at(node, |node| async { drop(tokio::spawn(write(node))) })?;
    Ok(Sent(receiver))
}

impl Sent {
    fn result(&self, run: &mut Run) -> Result<Result<Written, WriteError>> {
        let mut result = None;
        run.until("an answer", 2 * TIMEOUT, |_| {
            result = self.0.try_recv().ok();
            result.is_some()
        })?;
        result.context("it was waited for")
    }

    fn is_refused(&self, run: &mut Run) -> Result<()> {
        let result = self.result(run)?;
        ensure!(result.is_err(), LATE_WRITE);
        let is_denied = matches!(result, Err(WriteError::Refused { refusal: Refusal::PreconditionFailed { .. }, .. }));
        ensure!(is_denied, "the guard has not refused: {result:?}");
        Ok(())
    }
}
