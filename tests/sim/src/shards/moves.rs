//! Moves tenants between shards: at random under faults, and in one scenario for each rule of a move. Each scenario passes, and fails
//! with the mutant that breaks its rule.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use portcullis_lease::Faults;
use portcullis_machine::Operation as Command;
use portcullis_machine::command::CreateWebhook;
use portcullis_machine::event::events;
use portcullis_machine::shard::ROOT_NAME;
use portcullis_machine::shard::moves::{AdvanceMove, MovePhase, MoveStep, StartMove, StepMove};
use portcullis_model::{EventKind, TenantId};
use portcullis_node::{Node, ROOT_GROUP, WriteRequest};
use rand::RngExt;
use rand::rngs::StdRng;

use super::costs::cluster;
use super::formation::deadline;
use super::{Home, formed, name, violations};
use crate::client::{has_key, parsed, write_request};
use crate::fault::Fault;
use crate::history::{Key, Operation, Outcome};
use crate::host::{self, Order};
use crate::run::Run;
use crate::time::pass;
use crate::world::{Phase, Shape, World};

/// The moving tenant of the scenarios. It goes from nodes 4, 5 and 6 to nodes 7, 8 and 9, of which the first leads.
const HOME: Home = Home::Shard(0);
const SOURCE: u64 = 4;
const DESTINATION: u64 = 7;
const MOVE_MAX: Duration = Duration::from_mins(1);

/// Runs at each member of the root, and starts and cancels moves while clients ask.
pub(crate) async fn keep_moving(world: Arc<World>, root: Arc<Node>, mut rng: StdRng) {
    let count = world.shape.shards.voters.len();
    loop {
        pass(Duration::from_millis(rng.random_range(200..2_500))).await;
        if world.phase() != Phase::Asking || root.is_outside() {
            continue;
        }
        let tenant = Home::Shard(rng.random_range(0..count)).tenant();
        let to = Some(rng.random_range(0..=count)).filter(|index| *index < count).map_or(ROOT_NAME.to_owned(), name);
        submit(&root, StartMove { tenant: tenant.clone(), to }).await;
        if rng.random_bool(0.3) {
            pass(Duration::from_millis(rng.random_range(0..900))).await;
            cancel(&root, tenant).await;
        }
    }
}

/// Returns whether every move has finished, and each tenant is stored in exactly the shard that the root names.
pub(super) fn are_finished(world: &World) -> bool {
    let nodes: Vec<Arc<Node>> = world.hosts.values().filter_map(|host| host.node()).collect();
    let Some(directory) = nodes.first().map(|node| node.process().directory()) else { return false };
    let is_right = |replica: &Arc<Node>, tenant: TenantId| {
        let is_owner = directory.tenants.get(&tenant).copied().unwrap_or(ROOT_GROUP) == replica.group_id();
        replica.reads().tenant_created(&tenant).is_some() == is_owner
    };
    let tenants = || (0..world.shape.shards.voters.len()).map(|index| Home::Shard(index).tenant());
    let mut replicas = nodes.iter().flat_map(|node| node.process().replicas());
    directory.moves.is_empty() && replicas.all(|replica| tenants().all(|tenant| is_right(&replica, tenant)))
}

/// M1 and M2: revocations reach the source throughout the handover, and each that returns must hold in the destination.
pub fn revocations(faults: Faults) -> Result<()> {
    let mut run = start(faults)?;
    let keys = (0..120).map(|_| granted(&mut run, HOME)).collect::<Result<Vec<_>>>()?;
    // A write from this node is under way for so long that it follows the fence.
    run.sim.set_link_latency(host::name(6), host::name(SOURCE), Duration::from_millis(30));
    begin(&mut run)?;
    for key in &keys {
        run.world.hosts[&6].order(Order::Ask(*key, Operation::Revoke));
        run.pass(Duration::from_millis(15))?;
    }
    finish(&mut run)?;
    keys.into_iter().try_for_each(|key| run.ask(DESTINATION, key, Operation::Check).map(drop))?;
    judge(&run)
}

/// M1: a distant lease holder of the source has the fence in its log, and has not heard that it is visible.
pub fn distant_holder(faults: Faults) -> Result<()> {
    const HOLDER: u64 = 6;
    let mut run = start(faults)?;
    let key = granted(&mut run, HOME)?;
    // The destination must not read through the holder, or the takeover would outlast its lease.
    for other in [SOURCE, DESTINATION] {
        run.sim.set_link_latency(host::name(HOLDER), host::name(other), Duration::from_millis(60));
    }
    run.pass(Duration::from_secs(2))?;
    begin(&mut run)?;
    run.until("the fence", MOVE_MAX, |world| !owns(world, SOURCE))?;
    run.sim.hold(host::name(SOURCE), host::name(HOLDER));
    run.until("the takeover", MOVE_MAX, |world| owns(world, DESTINATION))?;
    ensure!(run.ask(DESTINATION, key, Operation::Revoke)?.outcome == Outcome::Done, "the revocation has failed");
    run.ask(HOLDER, key, Operation::Check)?;
    judge(&run)
}

/// M2: the source has copied a revocation of a right, and the destination loses the root before it has.
pub fn older_rights(faults: Faults) -> Result<()> {
    let mut run = start(faults)?;
    let right = granted(&mut run, Home::System)?;
    // The request for the fence is under way while the right is revoked.
    let links = || (4..=6).flat_map(|near| (7..=9).map(move |far| (host::name(near), host::name(far))));
    links().for_each(|(near, far)| run.sim.set_link_latency(near, far, Duration::from_millis(100)));
    begin(&mut run)?;
    let tenant = HOME.tenant();
    let has_rows = |replica: Arc<Node>| replica.metering().measured(&tenant).is_some_and(|it| it.stored.bytes > 0);
    run.until("the first batch", MOVE_MAX, |world| replica(world, DESTINATION).is_some_and(has_rows))?;
    run.pass(Duration::from_millis(100))?;
    (1..=3).flat_map(|root| (7..=9).map(move |node| Fault::Split(root, node))).for_each(|cut| run.begin(cut));
    run.world.hosts[&1].order(Order::Ask(right, Operation::Revoke));
    run.pass(Duration::from_secs(5))?;
    ensure!(matches!(run.ask(SOURCE, right, Operation::Check)?.outcome, Outcome::Deny(_)), "the source lacks it");
    ensure!(!owns(&run.world, SOURCE), "the source has not fenced the tenant");
    let is_allowed = matches!(run.ask(DESTINATION, right, Operation::Check)?.outcome, Outcome::Allow(_));
    ensure!(!(is_allowed && owns(&run.world, DESTINATION)), "a caller that the tenant refused is accepted again");
    Ok(())
}

/// M3: a cancellation arrives between the fence and the takeover.
pub fn late_cancellation(faults: Faults) -> Result<()> {
    let mut run = start(faults)?;
    let key = granted(&mut run, HOME)?;
    begin(&mut run)?;
    run.until("the fence", MOVE_MAX, |world| !owns(world, SOURCE))?;
    let cuts: Vec<Fault> = (4..=6).flat_map(|near| (7..=9).map(move |far| Fault::Split(near, far))).collect();
    for cut in &cuts {
        run.begin(*cut);
    }
    run.at(1, async |root| cancel(&root, HOME.tenant()).await)?;
    run.pass(Duration::from_secs(3))?;
    for cut in cuts {
        run.end(cut);
    }
    finish(&mut run).context("the tenant has no owner")?;
    ensure!(matches!(run.ask(DESTINATION, key, Operation::Check)?.outcome, Outcome::Allow(_)), "the grant is lost");
    Ok(())
}

/// Simulated nodes deliver no events, so all of them move.
pub fn undelivered_events(faults: Faults) -> Result<()> {
    let mut run = start(faults)?;
    create_webhook(&mut run)?;
    for _ in 0..3 {
        let key = granted(&mut run, HOME)?;
        run.ask(SOURCE, key, Operation::Revoke)?;
    }
    begin(&mut run)?;
    finish(&mut run)?;
    let kinds = run.at(DESTINATION, async |root| {
        let (node, tenant) = (HOME.replica(&root, 0).context("no replica")?, HOME.tenant());
        let status = node.events().webhook_now(&tenant, &parsed("hook")).await?.context("the webhook is lost")?;
        let change = node.events().change(status.progress.upto.revision).await?.context("the record is missing")?;
        let pending = events(&change, &tenant).filter(|(effect, _)| *effect > status.progress.upto.effect);
        anyhow::Ok(pending.map(|(_, event)| event.kind).collect::<Vec<_>>())
    })??;
    ensure!(kinds == [EventKind::GrantRevoked; 3], "events were skipped: {kinds:?}");
    Ok(())
}

/// A fenced source delivers no events, and delivers again once a recovery has ended the move.
pub fn resumed_source() -> Result<()> {
    let mut run = start(Faults::default())?;
    create_webhook(&mut run)?;
    let delivers =
        |world: &World| replica(world, SOURCE).is_some_and(|it| !it.events().webhooks_to_deliver().is_empty());
    begin(&mut run)?;
    run.until("the fence", MOVE_MAX, |world| !owns(world, SOURCE))?;
    ensure!(!delivers(&run.world), "a fenced source delivers events");
    (7..=9).for_each(|node| run.begin(Fault::Crash(node)));
    let listed = run.at(1, async |root| root.shards().listed_move(&HOME.tenant()))??.context("no move is listed")?;
    run.at(SOURCE, async move |root| {
        let resume = StepMove { step: MoveStep::Resume(listed.tenant_move.id), tenant_move: listed.tenant_move };
        submit(&*root.process().replicas().pop().context("no replica")?, resume).await;
        anyhow::Ok(())
    })??;
    run.until("the source to deliver", MOVE_MAX, |world| delivers(world))
}

fn create_webhook(run: &mut Run) -> Result<()> {
    run.at(SOURCE, async |root| {
        let (url, events) = (parsed("https://example.com/events"), [EventKind::GrantRevoked].into());
        let create = CreateWebhook { id: parsed("hook"), url, events, confirms: false, sealed_secret: Vec::new() };
        let request = WriteRequest { tenant: HOME.tenant(), ..write_request(Box::new(create)) };
        HOME.replica(&root, 0).context("no replica")?.writes().write(request, deadline()).await?;
        anyhow::Ok(())
    })?
}

fn start(faults: Faults) -> Result<Run> {
    formed(1, Shape { faults, ..cluster(6, 2, 0) })
}

fn begin(run: &mut Run) -> Result<()> {
    run.at(1, async |root| submit(&root, StartMove { tenant: HOME.tenant(), to: name(1) }).await)
}

fn finish(run: &mut Run) -> Result<()> {
    run.until("the move to finish", MOVE_MAX, |world| owns(world, DESTINATION) && are_finished(world))
}

/// A refusal or an unknown outcome is ignored.
async fn submit(root: &Node, command: impl Command) {
    let request = WriteRequest { tenant: TenantId::system(), ..write_request(command) };
    let _ = root.writes().write(request, deadline()).await;
}

async fn cancel(root: &Node, tenant: TenantId) {
    if let Ok(Some(listed)) = root.shards().listed_move(&tenant) {
        submit(root, AdvanceMove { tenant, id: listed.tenant_move.id, phase: MovePhase::Cancelling }).await;
    }
}

fn replica(world: &World, node: u64) -> Option<Arc<Node>> {
    world.hosts[&node].node()?.process().replicas().pop()
}

fn owns(world: &World, node: u64) -> bool {
    replica(world, node).is_some_and(|replica| replica.shards().residence(&HOME.tenant()).is_some())
}

/// Returns a new grant whose writes have no idempotency key.
fn granted(run: &mut Run, home: Home) -> Result<Key> {
    let key = std::iter::repeat_with(|| home.new_grant(&run.world)).find(|key| !has_key(*key));
    let key = key.context("the keys never end")?;
    ensure!(run.ask(SOURCE, key, Operation::Grant)?.outcome == Outcome::Done, "the grant has failed");
    Ok(key)
}

fn judge(run: &Run) -> Result<()> {
    let wrong = violations(&run.world.shape.shards, &run.world.history());
    ensure!(wrong.is_empty(), "{wrong:#?}");
    Ok(())
}
