//! Schedules faults at random from the seed, biased towards the nodes and moments that matter.

use std::sync::Arc;
use std::time::Duration;

use portcullis_fault::{Kind, Point, Points};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use crate::clocks::{ClockKind, PPM_MAX, PauseKind};
use crate::failpoints::FailpointAction;
use crate::fault::Fault;
use crate::host::Order;
use crate::run::Run;
use crate::watcher::WATCHERS;
use crate::world::World;

/// The maximum number of concurrent faults.
const FAULTS_MAX: usize = 2;

/// The share of faults that are injected at failpoints.
const AT_POINTS: f64 = 0.3;
/// The share of those that use a failpoint from `AIMED_AT`.
const AIMED: f64 = 0.4;

/// The probability of injecting a fault into a node that is catching up after an outage.
const MET_AGAIN: f64 = 0.5;
/// A failpoint that a node has passed more often than this is expected to be passed again soon.
const PASSED_OFTEN: u64 = 200;

/// The failpoints that a node passes when it returns from an outage.
const WHEN_BACK: &[Point] = &[
    Point::LogOpenRead,
    Point::LogOpenAcked,
    Point::LogOpenNumbered,
    Point::LogTruncateBatched,
    Point::LogAckedLowered,
    Point::LogTruncateBefore,
    Point::LogTruncateDone,
    Point::SnapshotReceiveBegun,
    Point::SnapshotReceiveBeforeChunk,
    Point::SnapshotReceiveChunk,
    Point::SnapshotReceiveChecked,
    Point::SnapshotReceiveFinished,
    Point::SnapshotInstallBefore,
    Point::SnapshotInstallRenamed,
    Point::SnapshotInstallLoaded,
    Point::SnapshotGenerationWritten,
    Point::SnapshotInstallSwitched,
    Point::SnapshotInstallShown,
];

/// The role of the node that must pass a failpoint.
#[derive(Clone, Copy)]
enum Who {
    Leads,
    Follows,
}

/// The failpoints at the most critical moments.
const AIMED_AT: &[(Who, Point)] = &[
    // Between registration and acknowledgement.
    (Who::Follows, Point::LogAppendRegistered),
    (Who::Follows, Point::LogBatchSynced),
    (Who::Follows, Point::LogAckedWritten),
    (Who::Follows, Point::LogAppendBeforeCallback),
    (Who::Follows, Point::LeaseRegistrationBeforeSend),
    // Between commit and visibility.
    (Who::Leads, Point::LeaseCommitNoted),
    (Who::Leads, Point::LeaseVisibleDeclared),
    (Who::Leads, Point::StateEntryBeforeApply),
    (Who::Leads, Point::WriteProposed),
    // Right after an election.
    (Who::Follows, Point::LeaseLeadBegun),
    (Who::Follows, Point::LeasePromiseReceived),
    // While a grant is in flight.
    (Who::Leads, Point::LeaseGrantSent),
    (Who::Follows, Point::LeaseGrantReceived),
];

/// Injects faults.
pub struct Nemesis {
    rng: StdRng,
    next: Duration,
    /// When a watcher next moves to another node.
    next_move: Duration,
    /// The active faults and their end times.
    lasting: Vec<(Duration, Fault)>,
    /// The faults injected so far, with whether each hit the leader and whether it hit a lease holder.
    pub met: Vec<(Fault, bool, bool)>,
}

impl Nemesis {
    /// Creates a nemesis from a seed.
    pub fn new(seed: u64) -> Self {
        let rng = StdRng::seed_from_u64(seed ^ 0x00BA_DBAD);
        Self { rng, next: Duration::ZERO, next_move: Duration::ZERO, lasting: Vec::new(), met: Vec::new() }
    }

    /// Ends the faults that have expired and starts those that are due.
    pub fn act(&mut self, run: &mut Run) {
        let now = run.world.now();
        self.end_expired(run);
        if now >= self.next_move {
            self.next_move = now + self.ms(100, 1_500);
            let nth = self.rng.random_range(0..WATCHERS);
            self.move_watcher(nth, &run.world);
        }
        if now < self.next {
            return;
        }
        self.next = now + self.ms(200, 1_800);
        if self.lasting.len() < FAULTS_MAX
            && let Some(fault) = self.draw(&run.world)
        {
            self.begin(fault, run);
        }
    }

    /// Like [`Self::act`] for a cluster with shards. Calls need several groups there, so the faults leave pauses.
    pub(crate) fn act_with_shards(&mut self, run: &mut Run) {
        self.end_expired(run);
        if run.world.now() >= self.next && self.lasting.is_empty() {
            let lasts = self.ms(100, 3_000);
            self.next = run.world.now() + lasts + self.ms(1_500, 4_000);
            for fault in crate::shards::draw_faults(&mut self.rng, &run.world.shape) {
                self.begin_for(fault, lasts, run);
            }
        }
    }

    /// Ends the faults that have expired.
    pub(crate) fn end_expired(&mut self, run: &mut Run) {
        let now = run.world.now();
        let (over, lasting) = self.lasting.drain(..).partition(|(end, _)| *end <= now);
        self.lasting = lasting;
        for (_, fault) in over {
            run.end(fault);
            self.meet_again(fault, run);
        }
    }

    /// Cuts off the leader, so that its messages in flight are lost, unless another fault is active.
    pub(crate) fn isolate_leader(&mut self, run: &mut Run) {
        if let Some(leader) = leader(&run.world)
            && self.lasting.is_empty()
        {
            // Long enough for an election, and for writes under the next leader.
            let lasts = self.ms(3_000, 5_000);
            self.begin_for(Fault::Isolate(leader), lasts, run);
        }
    }

    /// Starts a fault with a random duration.
    fn begin(&mut self, fault: Fault, run: &mut Run) {
        let lasts = match fault {
            // Usually long enough for leases to expire.
            Fault::Suspend(..) | Fault::Isolate(_) | Fault::Deafen(_) | Fault::Mute(_) => self.ms(300, 5_000),
            Fault::Split(..) | Fault::Hold(_) | Fault::SlowDisk(..) | Fault::Steer(..) => self.ms(200, 3_000),
            Fault::Crash(_) | Fault::Unroster(_) => self.ms(10, 3_000),
            // The node must reach the failpoint first.
            Fault::At(..) => self.ms(800, 5_000),
            // A graceful shutdown takes time.
            Fault::Stop(_) => self.ms(6_000, 7_000),
            Fault::Jump(..)
            | Fault::SetWall(..)
            | Fault::JumpBack(..)
            | Fault::Rate(..)
            | Fault::Transfer(_)
            | Fault::Promote(_)
            | Fault::Remove(_)
            | Fault::Length(..) => self.ms(0, 500),
        };
        self.begin_for(fault, lasts, run);
    }

    fn begin_for(&mut self, fault: Fault, lasts: Duration, run: &mut Run) {
        let leads = leader(&run.world) == Some(fault.node());
        let holds = run.world.hosts[&fault.node()].node().is_some_and(|node| node.lease().epoch.is_some());
        self.met.push((fault, leads, holds));
        run.world.event(format!("for {lasts:?}{}{}", word(leads, ", at the leader"), word(holds, ", at a holder")));
        run.begin(fault);
        if let Fault::At(node, Point::LeaseLeadBegun | Point::LeasePromiseReceived, ..) = fault {
            run.world.hosts[&node].order(Order::Transfer(Some(node)));
        }
        self.lasting.push((run.world.now() + lasts, fault));
    }

    /// Sometimes injects a fault into a node that is catching up after an outage.
    fn meet_again(&mut self, over: Fault, run: &mut Run) {
        let was_away = match over {
            Fault::Isolate(node) | Fault::Deafen(node) | Fault::Crash(node) | Fault::Suspend(node, _) => Some(node),
            Fault::Mute(_)
            | Fault::Split(..)
            | Fault::Hold(_)
            | Fault::At(..)
            | Fault::Stop(_)
            | Fault::Jump(..)
            | Fault::SetWall(..)
            | Fault::JumpBack(..)
            | Fault::Rate(..)
            | Fault::Steer(..)
            | Fault::SlowDisk(..)
            | Fault::Transfer(_)
            | Fault::Promote(_)
            | Fault::Remove(_)
            | Fault::Length(..)
            | Fault::Unroster(_) => None,
        };
        let Some(node) = was_away else { return };
        if !(Points::HAS_HOOKS && self.rng.random_bool(MET_AGAIN)) {
            return;
        }
        let point = *WHEN_BACK.choose(&mut self.rng).expect("INVARIANT: it is not empty");
        let deed = self.draw_deed(point);
        self.begin(Fault::At(node, point, deed, 0), run);
    }

    /// Moves a watcher to a random node.
    fn move_watcher(&mut self, nth: usize, world: &World) {
        let node = *world.members().choose(&mut self.rng).expect("INVARIANT: somebody stays");
        world.watchers.send(nth, node);
    }

    /// Ends all active faults.
    pub fn heal(&mut self, run: &mut Run) {
        for (_, fault) in std::mem::take(&mut self.lasting) {
            run.end(fault);
        }
        // The watchers' current nodes may no longer be able to serve them.
        for nth in 0..WATCHERS {
            self.move_watcher(nth, &run.world);
        }
    }

    fn draw(&mut self, world: &Arc<World>) -> Option<Fault> {
        // Skip nodes that already have an active fault.
        let busy: Vec<u64> = self.lasting.iter().map(|(_, fault)| fault.node()).collect();
        let free: Vec<u64> = world.shape.nodes().filter(|node| !busy.contains(node)).collect();
        let any = *free.choose(&mut self.rng)?;
        let leader = leader(world).filter(|leader| free.contains(leader));
        let node = match leader {
            Some(leader) if self.rng.random_bool(0.4) => leader,
            _ => any,
        };
        let other = *free.iter().filter(|other| **other != node).collect::<Vec<_>>().choose(&mut self.rng)?;
        let ms = self.rng.random_range(50..6_000_i64);
        let signed = if self.rng.random_bool(0.5) { ms } else { -ms };
        if Points::HAS_HOOKS && self.rng.random_bool(AT_POINTS) {
            return Some(self.draw_point(world, node, leader, any));
        }
        Some(match self.rng.random_range(0..24) {
            0 | 1 => Fault::Isolate(node),
            2 => Fault::Deafen(node),
            3 => Fault::Mute(node),
            4 => Fault::Split(node, *other),
            5 | 6 => Fault::Hold(node),
            7 | 8 => Fault::Crash(node),
            9 => Fault::Stop(node),
            10 | 11 => Fault::Suspend(node, PauseKind::Process),
            12 => Fault::Suspend(node, PauseKind::Machine),
            13 => {
                let hands = [ClockKind::Boot, ClockKind::Raw, ClockKind::Monotonic];
                match hands.get(self.rng.random_range(0..4)) {
                    Some(hand) => Fault::Jump(node, *hand, signed),
                    None => Fault::SetWall(node, signed / 10),
                }
            }
            14 => Fault::JumpBack(node, 2_500 + ms),
            15 => Fault::Rate(node, self.rng.random_range(-PPM_MAX..=PPM_MAX)),
            16 => Fault::Steer(node, self.rng.random_range(-80_000..=80_000)),
            17 => Fault::SlowDisk(node, 50 + ms.unsigned_abs() / 10),
            18 => Fault::Length(node, self.rng.random_range(500..=5_000)),
            19 => Fault::Unroster(node),
            20 => Fault::Promote(any),
            21 if Self::may_remove(world) => Fault::Remove(any),
            _ => Fault::Transfer(node),
        })
    }

    /// Whether a node can be removed: at most one per run, and only from more than three nodes.
    fn may_remove(world: &World) -> bool {
        world.removed().is_none() && world.shape.nodes().count() > 3
    }

    /// Draws a fault at a failpoint.
    fn draw_point(&mut self, world: &World, node: u64, leader: Option<u64>, any: u64) -> Fault {
        let (node, point) = if self.rng.random_bool(AIMED) {
            let (at, point) = *AIMED_AT.choose(&mut self.rng).expect("INVARIANT: it is not empty");
            let node = match at {
                Who::Leads => leader.unwrap_or(any),
                Who::Follows => any,
            };
            (node, point)
        } else {
            (node, *Point::ALL.choose(&mut self.rng).expect("INVARIANT: there are points"))
        };
        let deed = self.draw_deed(point);
        // Some failpoints are passed many times a second, others once per run.
        let often = world.hosts[&node].trap.counts().count(point).passed > PASSED_OFTEN;
        let skips = match [0, 1, 7, 40].choose(&mut self.rng).copied() {
            Some(skips) if often => skips,
            _ => 0,
        };
        Fault::At(node, point, deed, skips)
    }

    fn draw_deed(&mut self, point: Point) -> FailpointAction {
        match self.rng.random_range(0..10) {
            0..6 => FailpointAction::Die,
            6 | 7 if point.kind() == Kind::Fails => FailpointAction::Fail,
            _ => FailpointAction::Hold(self.rng.random_range(1..=1_500)),
        }
    }

    fn ms(&mut self, least: u64, max: u64) -> Duration {
        Duration::from_millis(self.rng.random_range(least..=max))
    }
}

/// Returns the most recently elected leader.
pub fn leader(world: &World) -> Option<u64> {
    let nodes = world.hosts.values().filter_map(|host| host.node());
    let leading = nodes.map(|node| node.group_status()).filter(|status| status.leads);
    leading.max_by_key(|status| status.term).map(|status| status.me.0)
}

fn word(is_so: bool, word: &str) -> &str {
    if is_so { word } else { "" }
}
