//! `clock-rate`: changes the rate of all of a node's clocks, within the drift bound that leases assume.
//!
//! Bounded drift is the only assumption that leases make about clocks. Any two machines may differ by 1 %, and each
//! node here is off by less than half of that, so every guarantee must hold. `clock-wild` covers larger drift.

use std::sync::Arc;

use rand::RngExt;
use rand::rngs::StdRng;

use super::{Effect, Facility, Fault, Injection, Kind, ResolvedFault, nodes};
use crate::injector::FaultContext;
use crate::schedule::{Chooser, Target};

/// The range of rate changes, in parts per million. Two clocks differ by at most twice this, which is below the default
/// drift bound of 10,000.
const OFF_PPM: (i32, i32) = (1_000, 4_500);

pub(super) struct ClockRate;

/// Speeds up one node's clocks by this many parts per million, and slows another's by as much.
#[derive(Clone, Copy, Debug)]
struct Run(Target, i32);

impl Kind for ClockRate {
    fn name(&self) -> &'static str {
        "clock-rate"
    }

    fn describe(&self) -> &'static str {
        "speeds up or slows down all clocks of the leader, a lease holder or any node, and does the opposite \
         to another node, within the drift bound of leases"
    }

    fn needs(&self) -> &'static [Facility] {
        &[Facility::Clocks]
    }

    fn lasts_ms(&self) -> (u64, u64) {
        (3_000, 12_000)
    }

    fn draw(&self, target: Target, _simple: bool, rng: &mut StdRng) -> Arc<dyn Fault> {
        let sign = if rng.random_bool(0.5) { 1 } else { -1 };
        Arc::new(Run(target, sign * rng.random_range(OFF_PPM.0..=OFF_PPM.1)))
    }
}

impl Fault for Run {
    fn blow(&self, chooser: &mut Chooser<'_>) -> ResolvedFault {
        let Self(target, ppm) = *self;
        let one = chooser.one(target);
        let others: Vec<u64> = chooser.all().into_iter().filter(|node| *node != one).collect();
        let victims: Vec<u64> = [Some(one), chooser.any_of(&others)].into_iter().flatten().collect();
        let what = format!("change the clock rates of {} by {ppm} and {} ppm", nodes(&victims), -ppm);
        ResolvedFault { victims, what, act: Box::new(Running { ppm }) }
    }
}

struct Running {
    ppm: i32,
}

impl Injection for Running {
    fn strike(&mut self, victims: &mut Vec<u64>, field: &mut FaultContext<'_>) -> anyhow::Result<()> {
        for (node, sign) in victims.iter().zip([1.0, -1.0]) {
            field.cluster.rig.clocks()?.run_at(*node, 1.0 + sign * f64::from(self.ppm) / 1e6)?;
        }
        Ok(())
    }

    fn end(&mut self, victims: &[u64], field: &mut FaultContext<'_>) -> anyhow::Result<Effect> {
        // The accumulated offset is kept, because a monotonic clock must not jump.
        victims.iter().try_for_each(|node| field.cluster.rig.clocks()?.run_at(*node, 1.0))?;
        Ok(Effect::Bit)
    }
}
