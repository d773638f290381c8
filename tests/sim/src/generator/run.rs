//! One generated history: on a single node, or on a cluster under faults.

use std::cell::RefCell;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use futures::FutureExt;
use portcullis_lease::Faults;
use portcullis_model::Revision;
use rand::Rng;

use super::coverage::Coverage;
use super::session::{Finding, Mode, Session};
use super::workload::Workload;
use crate::check::check;
use crate::fault::Fault;
use crate::nemesis::Nemesis;
use crate::run::Run;
use crate::world::{Phase, Shape};

/// Each seed's remainder by this decides the kind of its run.
const KINDS: u64 = 6;
/// The remainder of the seeds whose episodes are all about the parties to temporary access.
const ABOUT_PARTIES: u64 = 5;
/// The share of such episodes in other histories.
const PARTIES_SHARE: f64 = 0.08;
/// The number of episodes on a single node.
const EPISODES: usize = 8;
/// How long a cluster is under faults.
const CHAOS: Duration = Duration::from_secs(15);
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
    /// The cluster version at which the nodes stay, although the checks expect the rules of the newest.
    pub version_max: Option<u32>,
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
    let mode = Mode { prints, inverts_metadata: false, has_shards: seed % KINDS == 3 };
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

fn run_once(seed: u64, mode: Mode, Mutant { faults, version_max }: Mutant) -> Result<Session> {
    let is_cluster = seed.is_multiple_of(KINDS);
    let single = Shape { voters: 1, clock_error_ms: EXACT_CLOCK_ERROR_MS, ..Shape::plain() };
    // Most clusters are small, because each node costs as much as a whole run on a single one.
    let cluster =
        Shape { clients: 1, ..if seed.is_multiple_of(4 * KINDS) { Shape::draw(seed) } else { Shape::plain() } };
    let mut run =
        Run::new(seed, Shape { serves_api: true, faults, version_max, ..if is_cluster { cluster } else { single } })?;
    if !is_cluster {
        run.world.hosts[&1].clocks.run_at(0);
    }
    let session = RefCell::new(Session::new(&run.world, mode)?);
    run.form()?;
    let sent = send_history(&mut run, &session);
    let mut session = session.into_inner();
    if let Err(error) = sent.and_then(|()| check_replicas(&mut run, &mut session)) {
        session.found("nodes keep running and agree", "any", format!("{error:#}"));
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
    let (mut nemesis, end) = (Nemesis::new(seed), run.sim.elapsed() + CHAOS);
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
        if std::mem::take(&mut session.is_reconfigured) && session.rng.random_bool(0.7) {
            nemesis.isolate_leader(run);
        }
        if has_random_faults {
            nemesis.act(run);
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
    let (revision, _) = if run.world.hosts.len() > 1 { run.converge()? } else { run.agree()? };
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
