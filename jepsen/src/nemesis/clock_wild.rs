//! `clock-wild`: makes all of a node's clocks drift beyond the bound that leases assume.
//!
//! The revocation guarantee does not cover this, so stale decisions are counted but do not fail the run. Nodes must
//! still stay up, lose no acknowledged write, and decide correctly again at the end.

use std::sync::Arc;
use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;
use tokio::time::Instant;

use super::{Effect, Facility, Fault, Injection, Kind, Progress, ResolvedFault};
use crate::injector::FaultContext;
use crate::schedule::{Chooser, Target};

/// The range of rate changes, in percent. Leases assume at most 1 %.
const OFF_PERCENT: (i32, i32) = (3, 30);
/// The duration of the drift. An equal opposite drift follows, so that the clocks end up about right without a jump.
const STRETCH: Duration = Duration::from_secs(3);

pub(super) struct ClockWild;

#[derive(Clone, Copy, Debug)]
struct Swing(Target, i32);

impl Kind for ClockWild {
    fn name(&self) -> &'static str {
        "clock-wild"
    }

    fn describe(&self) -> &'static str {
        "speeds up and slows down all clocks of a node beyond the drift bound of leases; stale decisions are \
         counted but do not fail the run"
    }

    fn needs(&self) -> &'static [Facility] {
        &[Facility::Clocks]
    }

    fn lasts_ms(&self) -> (u64, u64) {
        (9_000, 9_500)
    }

    fn draw(&self, target: Target, _simple: bool, rng: &mut StdRng) -> Arc<dyn Fault> {
        let sign = if rng.random_bool(0.5) { 1 } else { -1 };
        Arc::new(Swing(target, sign * rng.random_range(OFF_PERCENT.0..=OFF_PERCENT.1)))
    }
}

impl Fault for Swing {
    fn blow(&self, chooser: &mut Chooser<'_>) -> ResolvedFault {
        let Self(target, percent) = *self;
        let node = chooser.one(target);
        let what = format!("change the clock rates of node {node} by {percent} %, and then by {} %", -percent);
        let act = Swinging { node, percents: [percent, -percent, 0].into_iter(), due: None };
        ResolvedFault { victims: vec![node], what, act: Box::new(act) }
    }
}

struct Swinging {
    node: u64,
    /// The remaining rate changes, in percent.
    percents: std::array::IntoIter<i32, 3>,
    due: Option<Instant>,
}

impl Injection for Swinging {
    fn strike(&mut self, _victims: &mut Vec<u64>, field: &mut FaultContext<'_>) -> anyhow::Result<()> {
        // The node may detect the drift and log why it drops its lease, even shortly after the rate is restored.
        field.excuse(self.node)?;
        self.go_on(field).map(drop)
    }

    fn go_on(&mut self, field: &mut FaultContext<'_>) -> anyhow::Result<Progress> {
        if self.due.is_none_or(|due| due <= Instant::now()) {
            let Some(percent) = self.percents.next() else { return Ok(Progress::Over) };
            field.cluster.rig.clocks()?.run_at(self.node, 1.0 + f64::from(percent) / 100.0)?;
            self.due = Some(Instant::now() + STRETCH);
        }
        Ok(Progress::UnderWay)
    }

    fn end(&mut self, _victims: &[u64], field: &mut FaultContext<'_>) -> anyhow::Result<Effect> {
        field.stop_expecting_errors(self.node).map(|()| Effect::Bit)
    }
}
