//! One scenario for each rule of overtaking. Each passes, and fails with the mutant that breaks its rule.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use portcullis_fault::Point;
use portcullis_lease::Faults;
use portcullis_machine::command::{CreateGrant, RevokeGrants, SetNotBefore};
use portcullis_model::{Context, TenantId, Verified};
use portcullis_node::{Credential, Node, Request, Right, WriteError, WriteRequest};
use tokio::time::Instant;

use super::send_long_command;
use crate::check::check;
use crate::client::{grant, grant_id, parsed, write_request};
use crate::failpoints::FailpointAction;
use crate::fault::Fault;
use crate::history::{Key, Operation, Outcome};
use crate::host::Order;
use crate::run::Run;
use crate::world::Shape;

const LEADER: u64 = 1;
const FOLLOWER: u64 = 3;
/// A grant in the default tenant, the caller's right in `system`, and a grant that does not exist at first.
const GRANT: Key = Key(1);
const RIGHT: Key = Key(3);
const NEW: Key = Key(5);
const CALLER: &str = "user:caller";
/// Longer than a write may take, so that only one that overtakes succeeds.
const STALL: Duration = Duration::from_secs(12);
/// Longer than a write takes to reach every node.
const SETTLING: Duration = Duration::from_millis(500);

/// A grant is revoked while a lease holder is cut off.
pub fn holder_cut_off(faults: Faults) -> Result<()> {
    let mut run = start(faults)?;
    stall(&mut run)?;
    run.begin(Fault::Isolate(FOLLOWER));
    revoke(&mut run)
}

/// A node without a lease gets a read index, but not the entries.
pub fn entries_late(faults: Faults) -> Result<()> {
    let mut run = start(faults)?;
    run.begin(Fault::Unroster(FOLLOWER));
    run.pass(STALL)?;
    stall(&mut run)?;
    let answer = run.ask(FOLLOWER, GRANT, Operation::Check)?;
    ensure!(matches!(answer.outcome, Outcome::Allow(_)), "{answer}");
    run.world.hosts[&FOLLOWER].trap.hold_until(Point::TransportAppendReceived, run.world.now() + STALL);
    revoke(&mut run)
}

/// A grant is revoked under a leader that was elected during the long command.
pub fn new_leader() -> Result<()> {
    let mut run = start(Faults::default())?;
    stall(&mut run)?;
    run.world.hosts[&LEADER].order(Order::Transfer(Some(2)));
    run.until("another leader", 4 * SETTLING, |world| crate::nemesis::leader(world) == Some(2))?;
    revoke(&mut run)
}

/// A grant is stamped before the long command and appended after it, so that command's stamp dates the grant.
pub fn stamped_earlier(faults: Faults) -> Result<()> {
    let mut run = start(faults)?;
    run.begin(Fault::At(LEADER, Point::WriteBeforePropose, FailpointAction::Hold(2_000), 0));
    run.world.hosts[&LEADER].order(Order::Ask(NEW, Operation::Grant));
    run.pass(SETTLING)?;
    stall(&mut run)?;
    run.until("an early answer", STALL / 2, |world| {
        world.answer_to(NEW, Operation::Grant).is_some_and(|call| call.outcome == Outcome::Done)
    })?;
    run.pass(STALL)
}

/// A write was authorized before its caller's right was revoked, and is proposed afterwards.
pub fn authorized_earlier(faults: Faults) -> Result<()> {
    let mut run = start(faults)?;
    stall(&mut run)?;
    run.at(LEADER, async |node| {
        let admission = node.auth().admit(request(), deadline()).await?;
        let revoked = write_in_system(&node, RevokeGrants { ids: [grant_id(RIGHT)].into() }).await;
        let preconditions = node.auth().rights_unchanged(&admission).into_iter().collect();
        let written =
            node.writes().write(WriteRequest { preconditions, ..write_request(grant(NEW)) }, deadline()).await;
        ensure!(written.is_err(), "a write succeeded after its caller's right was revoked");
        ensure!(matches!(written, Err(WriteError::Refused { .. })), "the refusal has waited");
        revoked
    })??;
    run.pass(STALL)
}

/// A caller's tokens are invalidated.
pub fn token_invalidated(faults: Faults) -> Result<()> {
    let mut run = start(faults)?;
    stall(&mut run)?;
    let is_admitted = |node: Arc<Node>| async move { node.auth().admit(request(), deadline()).await.is_ok() };
    ensure!(run.at(FOLLOWER, is_admitted)?, "a valid token is refused");
    run.at(LEADER, async |node| write_in_system(&node, SetNotBefore { subject: parsed(CALLER), time: None }).await)??;
    ensure!(!run.at(FOLLOWER, is_admitted)?, "a token is admitted after its invalidation returned");
    run.pass(STALL)
}

fn start(faults: Faults) -> Result<Run> {
    let mut run = Run::new(1, Shape { faults, ..Shape::plain() })?;
    run.form()?;
    ensure!(run.ask(LEADER, GRANT, Operation::Grant)?.outcome == Outcome::Done, "the grant has failed");
    let right = CreateGrant {
        subject: parsed(CALLER),
        role: parsed("reader"),
        scope: parsed("tenant:default"),
        ..*grant(RIGHT)
    };
    run.at(LEADER, move |node| async move { write_in_system(&node, Box::new(right)).await })??;
    // The leader of a new cluster writes entries that nothing overtakes.
    run.pass(10 * SETTLING)?;
    Ok(run)
}

fn stall(run: &mut Run) -> Result<()> {
    for host in run.world.hosts.values() {
        host.trap.hold_until(Point::StateSlowTenantCommand, run.world.now() + STALL);
    }
    run.at(LEADER, async |node| drop(tokio::spawn(send_long_command(node))))?;
    run.pass(SETTLING)?;
    let mut nodes = run.world.hosts.values().filter_map(|host| host.node());
    ensure!(nodes.all(|node| node.visible().0 < node.lease_status().visible), "the long command is not held");
    Ok(())
}

/// Revokes the grant, and checks it at the follower.
fn revoke(run: &mut Run) -> Result<()> {
    ensure!(run.ask(LEADER, GRANT, Operation::Revoke)?.outcome == Outcome::Done, "the revocation has waited");
    run.ask(FOLLOWER, GRANT, Operation::Check)?;
    let wrong = check(&run.world.history()).0;
    ensure!(wrong.is_empty(), "{wrong:#?}");
    run.pass(STALL)
}

async fn write_in_system(node: &Node, command: impl portcullis_machine::Operation) -> Result<()> {
    let request = WriteRequest { tenant: TenantId::system(), ..write_request(command) };
    node.writes().write(request, deadline()).await?;
    Ok(())
}

fn request() -> Request {
    let claim = Credential::Proven {
        subject: parsed(CALLER),
        groups: Vec::new(),
        verified: Verified::Token,
        issued: None,
        expires: None,
        context: Context::default(),
        other_party: None,
        is_agent: false,
    };
    Request { claim, on_behalf_of: None, needs: &[Right::Read], tenant: TenantId::default_tenant() }
}

fn deadline() -> Instant {
    Instant::now() + 2 * SETTLING
}
