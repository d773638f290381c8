//! One generated history: on a single node, or on a cluster under faults.

use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use futures::FutureExt;
use portcullis_lease::Faults;
use portcullis_machine::shard;
use portcullis_model::Revision;
use portcullis_node::{Node, ROOT_GROUP};
use rand::RngExt;

use super::coverage::Coverage;
use super::session::{Finding, Mode, Session};
use super::workload::Workload;
use crate::check::check;
use crate::fault::Fault;
use crate::nemesis::Nemesis;
use crate::run::Run;
use crate::shards::Layout;
use crate::world::{Phase, Shape, World};

/// Each seed's remainder by this decides the kind of its run.
const KINDS: u64 = 6;
/// The remainder of the seeds whose episodes are all about the parties to temporary access.
const ABOUT_PARTIES: u64 = 5;
/// The remainder of the seeds with shards. Every other one of them runs on a cluster.
const WITH_SHARDS: u64 = 3;
/// The remainder of the seeds that run on a single node beside long commands. Every cluster has those too.
const WITH_STALLS: u64 = 4;
/// How long those take at most.
const STALL_MS_MAX: u64 = 200;
/// The share of episodes about the parties in other histories.
const PARTIES_SHARE: f64 = 0.08;
/// The number of episodes on a single node.
const EPISODES: usize = 8;
/// How long a cluster is under faults.
const CHAOS: Duration = Duration::from_secs(15);
/// How long a cluster with shards has no faults at first, so that its shard and its tenant exist.
const CALM: Duration = Duration::from_secs(3);
/// The clock error bound of a single node, whose clock is exact.
const EXACT_CLOCK_ERROR_MS: u64 = 20;
/// How long a node may take to provide a dump, or to apply its log again.
const RECOVERY_MAX: Duration = Duration::from_secs(30);
/// The probability that a probe is repeated in a step.
const PROBES_PER_STEP: f64 = 0.015;

/// What is wrong with the nodes on purpose. The default is nothing.
#[derive(Clone, Copy, Default)]
pub struct Mutant {
    /// The enabled mutant.
    pub faults: Faults,
}

/// The result of a history.
pub struct Report {
    /// The broken rules.
    pub findings: Vec<Finding>,
    /// What occurred.
    pub coverage: Coverage,
}

impl Mutant {
    /// Returns the seeds whose episodes are all about the parties to temporary access.
    pub fn seeds() -> impl Iterator<Item = u64> {
        (0..u64::MAX / KINDS).map(|nth| nth * KINDS + ABOUT_PARTIES)
    }
}

/// Runs the history of a seed. With `prints`, every call, reply, change and fault goes to standard output.
///
/// # Panics
///
/// If a node does.
pub fn run(seed: u64, prints: bool, mutant: Mutant) -> Result<Report> {
    let mode = Mode { prints, inverts_metadata: false, has_shards: seed % KINDS == WITH_SHARDS };
    let mut session = run_once(seed, mode, mutant)?;
    if seed % KINDS == 1 && session.findings.is_empty() {
        let mut twin = run_once(seed, Mode { inverts_metadata: true, ..mode }, mutant)?;
        // When one change closes several streams, their order varies. Each result names its call or its revision.
        session.results.sort();
        twin.results.sort();
        let differs = session.results.iter().zip(&twin.results).find(|(one, other)| one != other);
        if let Some((one, other)) = differs {
            let detail = format!("`{one}` became `{other}` when each write's metadata was added or removed");
            session.found("metadata changes no result", "any", detail);
        }
    }
    if let Err(error) = session.replay() {
        session.found("a history can be replayed", "any", format!("{error:#}"));
    }
    let Session { findings, coverage, .. } = session;
    Ok(Report { findings, coverage })
}

fn run_once(seed: u64, mode: Mode, Mutant { faults }: Mutant) -> Result<Session> {
    let is_cluster = seed.is_multiple_of(KINDS) || seed % (2 * KINDS) == KINDS + WITH_SHARDS;
    let single = Shape { voters: 1, clock_error_ms: EXACT_CLOCK_ERROR_MS, ..Shape::plain() };
    // Most clusters are small, because each node costs as much as a whole run on a single one.
    let cluster = if mode.has_shards {
        let (voters, outside) = if seed % (4 * KINDS) < 2 * KINDS { (3, 1) } else { (1, 3) };
        Shape { voters, shards: Layout { outside, ..Layout::default() }, ..Shape::plain() }
    } else {
        Shape { clients: 1, ..if seed.is_multiple_of(4 * KINDS) { Shape::draw(seed) } else { Shape::plain() } }
    };
    let stall_ms_max = if is_cluster || seed % KINDS == WITH_STALLS { STALL_MS_MAX } else { 0 };
    let mut run =
        Run::new(seed, Shape { serves_api: true, faults, stall_ms_max, ..if is_cluster { cluster } else { single } })?;
    if !is_cluster {
        run.world.hosts[&1].clocks.run_at(0);
    }
    let session = RefCell::new(Session::new(&run.world, mode)?);
    run.form()?;
    let sent = send_history(&mut run, &session);
    let mut session = session.into_inner();
    if let Err(error) = sent.and_then(|()| check_replicas(&mut run, &mut session)) {
        session.found("nodes keep running and agree", "any", format!("{error:#}"));
        session.note(format_args!("undelivered events: {:?}", session.undelivered.events().collect::<Vec<_>>()));
    }
    for violation in check(&run.world.history()).0 {
        let calls: Vec<String> = violation.calls.iter().map(ToString::to_string).collect();
        session.found("no allow outlives a revocation", &violation.what, format!("{}: {calls:?}", violation.what));
    }
    Ok(session)
}

fn send_history(run: &mut Run, session: &RefCell<Session>) -> Result<()> {
    let (seed, is_cluster) = (run.world.seed, run.world.hosts.len() > 1);
    let parties_share = if seed % KINDS == ABOUT_PARTIES { 1.0 } else { PARTIES_SHARE };
    let workload = Workload { session, is_large: seed % (4 * KINDS) == 2, parties_share };
    let episodes = if is_cluster {
        usize::MAX
    } else if workload.is_large {
        2
    } else {
        EPISODES
    };
    let mut clients = workload.run(episodes).boxed_local();
    let mut operator = workload.operate().boxed_local();
    let (mut nemesis, began) = (Nemesis::new(seed), run.sim.elapsed());
    let (end, has_shards) = (began + CHAOS, session.borrow().mode.has_shards);
    // Without other faults, more calls succeed, and more lease changes meet the loss of their leader.
    let has_random_faults = seed.is_multiple_of(2 * KINDS);
    let dump_at = session.borrow_mut().rng.random_range(10..500);
    let (mut is_dumped, mut events) = (false, 0);
    while (!is_cluster || run.sim.elapsed() < end) && (&mut clients).now_or_never().is_none() {
        if is_cluster {
            (&mut operator).now_or_never();
        }
        run.step()?;
        let session = &mut *session.borrow_mut();
        session.observe()?;
        if !is_dumped && session.revision() >= dump_at {
            (is_dumped, run.world.hosts[&1].port.queues().wants_image) = (true, true);
        }
        if !is_cluster {
            continue;
        }
        if std::mem::take(&mut session.is_reconfigured) && !has_shards && session.rng.random_bool(0.7) {
            nemesis.isolate_leader(run);
        }
        if has_random_faults {
            nemesis.act(run);
        } else if has_shards && run.sim.elapsed() >= began + CALM {
            nemesis.act_with_shards(run);
        } else {
            nemesis.end_expired(run);
        }
        if session.rng.random_bool(PROBES_PER_STEP) {
            session.repeat_probe();
        }
        for event in run.world.events_after(events) {
            events += 1;
            session.note(format_args!("{event}"));
        }
    }
    nemesis.heal(run);
    let mut writes = workload.write_through_every_node().boxed_local();
    while is_cluster && has_shards && (&mut writes).now_or_never().is_none() {
        run.step()?;
        session.borrow_mut().observe()?;
    }
    Ok(())
}

/// Checks that all replicas, a restored dump, and a node that applies its log again have the same state.
fn check_replicas(run: &mut Run, session: &mut Session) -> Result<()> {
    // The changes are still read after each step, before a snapshot or an erasure can replace them.
    let mut until = |run: &mut Run, what: &str, is_so: &dyn Fn(&Run, &Session) -> bool| {
        let deadline = run.sim.elapsed() + RECOVERY_MAX;
        while !is_so(run, session) {
            ensure!(run.sim.elapsed() < deadline, "waited {RECOVERY_MAX:?} for {what}");
            run.step()?;
            session.observe()?;
        }
        Ok(())
    };
    run.world.begin(Phase::Quiet);
    until(run, "the last calls", &|_, session| session.is_idle())?;
    let revision = if run.world.shape.shards.outside > 0 {
        until(run, "the last webhook events", &|_, session| session.undelivered.events().next().is_none())?;
        until(run, "the replicas of each shard to have one state", &|run, _| shards_agree(&run.world))?;
        run.world.hosts[&1].node().context("node 1 is not running")?.visible().0
    } else if run.world.hosts.len() > 1 {
        run.converge()?.0
    } else {
        run.agree()?.0
    };
    until(run, "the last changes", &|_, session| session.revision() >= revision)?;
    let (id, world) = (run.world.members()[0], run.world.clone());
    let hash_at = |revision| world.hosts[&id].node().and_then(|node| node.state_hash(Revision(revision)));
    let hash = hash_at(revision).context("the agreed state hash is not kept")?;
    let image = world.hosts[&1].port.queues().image.take();

    run.begin(Fault::Crash(id));
    run.end(Fault::Crash(id));
    let has_caught_up = |_: &Run, _: &Session| world.hosts[&id].node().is_some_and(|node| node.visible().0 >= revision);
    until(run, "a node to apply its log again", &has_caught_up)?;
    ensure!(hash_at(revision).is_none_or(|again| again == hash), "applying the log again gives another state hash");

    if let Some(image) = image {
        image.check(&session.archive, revision, hash.to_bytes()).map_err(|error| anyhow!("restore: {error:#}"))?;
        session.coverage.count("check", "Restore");
    }
    Ok(())
}

/// Returns whether each shard has a leader, and all its members have that one's state hash. A replica that is no member may remain
/// after an interrupted command, which the operator would repeat.
fn shards_agree(world: &World) -> bool {
    let Some(root) = world.hosts[&1].node() else { return false };
    let directory = root.process().directory();
    let serving = directory.shards().filter(|shard| shard.state == shard::Phase::Serving).map(|shard| shard.id);
    let state = |replica: &Arc<Node>| (replica.visible(), replica.state_hash(replica.visible()));
    serving.chain([ROOT_GROUP]).all(|group| {
        let replica = |id: u64| world.hosts[&id].node()?.process().replica(group);
        let leader = world.shape.nodes().filter_map(replica).find(|replica| replica.group_status().leads);
        leader.is_some_and(|leader| {
            let members = leader.group_status().nodes;
            members.iter().all(|member| replica(member.id.0).is_some_and(|it| state(&it) == state(&leader)))
        })
    })
}
