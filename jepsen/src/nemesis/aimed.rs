//! `aimed`: takes a node down in the middle of a lease protocol step.
//!
//! These windows last microseconds, so the node cooperates by freezing itself at a
//! [tripwire](crate::cluster::tripwires). It is then killed, left frozen until leases have expired, or partitioned and
//! resumed with its message still unsent.

use std::sync::Arc;
use std::time::Duration;

use portcullis_fault::Point;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use tokio::time::Instant;

use super::outage::Outage;
use super::{Effect, Facility, Fault, Injection, Kind, Progress, ResolvedFault};
use crate::injector::FaultContext;
use crate::schedule::{Chooser, Target};

/// The leader's failpoints: between a commit and declaring it visible, and while sending a lease grant.
const OF_LEADER: &[Point] =
    &[Point::LeaseCommitNoted, Point::LeaseVisibleDeclared, Point::LeaseGrantBuilt, Point::LeaseGrantSent];
/// A holder's failpoints: between registering an entry and acknowledging it, and while receiving a lease grant or a
/// visibility declaration.
const OF_HOLDER: &[Point] = &[
    Point::LogAppendRegistered,
    Point::LeaseRegistrationBeforeSend,
    Point::LeaseGrantReceived,
    Point::LeaseVisibleReceived,
];
/// The timeout for a node to reach the failpoint.
const PATIENCE: Duration = Duration::from_secs(3);
/// The duration of the outage, which is longer than a lease and an election.
const GONE: Duration = Duration::from_millis(3_500);

pub(super) struct Aimed;

#[derive(Clone, Copy, Debug)]
struct At(Target, Point, Outage);

impl Kind for Aimed {
    fn name(&self) -> &'static str {
        "aimed"
    }

    fn describe(&self) -> &'static str {
        "kills, freezes or isolates a node between registration and acknowledgement, between commit and \
         declaration, or while a lease grant is in flight"
    }

    fn needs(&self) -> &'static [Facility] {
        &[Facility::Namespaces, Facility::Tripwires]
    }

    fn lasts_ms(&self) -> (u64, u64) {
        (4_000, 5_000)
    }

    fn draw(&self, target: Target, _simple: bool, rng: &mut StdRng) -> Arc<dyn Fault> {
        let (target, points) = if target == Target::Leader { (target, OF_LEADER) } else { (Target::Holder, OF_HOLDER) };
        let point = *points.choose(rng).expect("INVARIANT: there are points");
        Arc::new(At(target, point, Outage::draw(rng)))
    }
}

impl Fault for At {
    fn blow(&self, chooser: &mut Chooser<'_>) -> ResolvedFault {
        let Self(target, point, outage) = *self;
        let act = Ambush { node: chooser.one(target), point, outage, stage: Stage::Missed };
        ResolvedFault { victims: vec![act.node], what: act.what(), act: Box::new(act) }
    }
}

struct Ambush {
    node: u64,
    point: Point,
    outage: Outage,
    stage: Stage,
}

#[derive(Clone, Copy)]
enum Stage {
    Waiting { since: Instant },
    Struck { since: Instant },
    Missed,
}

impl Injection for Ambush {
    fn strike(&mut self, _victims: &mut Vec<u64>, field: &mut FaultContext<'_>) -> anyhow::Result<()> {
        self.stage = Stage::Waiting { since: Instant::now() };
        field.cluster.rig.tripwires()?.lay(self.node, self.point)
    }

    fn strikes_at_once(&self) -> bool {
        false
    }

    fn go_on(&mut self, field: &mut FaultContext<'_>) -> anyhow::Result<Progress> {
        let Self { node, point, outage, stage } = *self;
        let wires = field.cluster.rig.tripwires()?;
        match stage {
            Stage::Waiting { since } if since.elapsed() < PATIENCE && wires.lies(node, point) => Ok(Progress::UnderWay),
            Stage::Waiting { .. } => {
                if wires.disarm(node, point)? || !field.cluster.runs(node) {
                    self.stage = Stage::Missed;
                    return Ok(Progress::Over);
                }
                outage.begin(&[node], field)?;
                if outage == Outage::CutOff {
                    field.thaw(node)?;
                }
                self.stage = Stage::Struck { since: Instant::now() };
                Ok(Progress::Struck { node, what: self.what() })
            }
            Stage::Struck { since } if since.elapsed() < GONE => Ok(Progress::UnderWay),
            Stage::Struck { .. } | Stage::Missed => Ok(Progress::Over),
        }
    }

    fn end(&mut self, victims: &[u64], field: &mut FaultContext<'_>) -> anyhow::Result<Effect> {
        match self.stage {
            Stage::Struck { .. } => {
                // A node that was resumed immediately may have frozen itself only afterwards.
                field.thaw(self.node)?;
                self.outage.end(victims, field).map(|()| Effect::Bit)
            }
            Stage::Waiting { .. } | Stage::Missed => {
                Ok(Effect::Nothing("the node did not reach the failpoint".to_owned()))
            }
        }
    }
}

impl Ambush {
    fn what(&self) -> String {
        format!("{} node {} at `{}`", self.outage.verb(), self.node, self.point)
    }
}
