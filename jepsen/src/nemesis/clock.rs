//! `clock` and `clock-far`: step wall clocks or change their rate. Monotonic clocks are not affected.
//!
//! `clock` keeps each wall clock within the configured error bound, so every guarantee must hold. `clock-far` exceeds
//! the bound. The other voters correct such a clock, so every guarantee holds there too.

use std::sync::Arc;

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

use super::{Effect, Facility, Fault, Injection, Kind, ResolvedFault, nodes};
use crate::injector::FaultContext;
use crate::schedule::{Chooser, Target};

/// The range of steps within the default error bound of 250 ms.
const NEAR_MS: (i64, i64) = (20, 220);
/// The range of rate changes within the bound, in thousandths. The longest fault accumulates 200 ms.
const NEAR_PER_MILLE: (i64, i64) = (2, 20);
/// The steps beyond the bound, from just enough for the leader to detect up to a day.
const FAR_MS: [i64; 5] = [1_000, 5_000, 60_000, 3_600_000, 86_400_000];
/// The rate changes beyond the bound, in thousandths.
const FAR_PER_MILLE: [i64; 4] = [-900, -500, 1_000, 9_000];

/// Stays within the clock error bound.
pub(super) struct Near;
/// Exceeds the clock error bound.
pub(super) struct Far;

/// The change to a wall clock.
#[derive(Clone, Copy, Debug)]
enum Moves {
    /// A step by this many milliseconds, which is later reverted.
    Jump(i64),
    /// A rate increase, in thousandths.
    Run(i64),
}

/// The resulting clock error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Error {
    /// The clock is within the error bound.
    Within,
    /// The clock is outside the bound. A leader that detects this must log it and transfer leadership.
    Beyond,
}

#[derive(Clone, Copy, Debug)]
struct Wall(Target, Moves, Error);

impl Kind for Near {
    fn name(&self) -> &'static str {
        "clock"
    }

    fn describe(&self) -> &'static str {
        "steps or skews the wall clock of the leader, a lease holder or any node, within the clock error \
         bound"
    }

    fn needs(&self) -> &'static [Facility] {
        &[Facility::WallClocks]
    }

    fn lasts_ms(&self) -> (u64, u64) {
        (1_000, 10_000)
    }

    fn draw(&self, target: Target, _simple: bool, rng: &mut StdRng) -> Arc<dyn Fault> {
        let sign = if rng.random_bool(0.5) { 1 } else { -1 };
        let moves = if rng.random_bool(0.5) {
            Moves::Jump(sign * rng.random_range(NEAR_MS.0..=NEAR_MS.1))
        } else {
            Moves::Run(sign * rng.random_range(NEAR_PER_MILLE.0..=NEAR_PER_MILLE.1))
        };
        Arc::new(Wall(target, moves, Error::Within))
    }
}

impl Kind for Far {
    fn name(&self) -> &'static str {
        "clock-far"
    }

    fn describe(&self) -> &'static str {
        "like `clock`, with steps from a second to a day and rates from a tenth to ten times"
    }

    fn needs(&self) -> &'static [Facility] {
        &[Facility::WallClocks]
    }

    fn lasts_ms(&self) -> (u64, u64) {
        (1_000, 10_000)
    }

    fn draw(&self, target: Target, _simple: bool, rng: &mut StdRng) -> Arc<dyn Fault> {
        let sign = if rng.random_bool(0.5) { 1 } else { -1 };
        let choice = "INVARIANT: there is a choice";
        let moves = match rng.random_range(0..3) {
            0 => Moves::Run(*FAR_PER_MILLE.choose(rng).expect(choice)),
            _ => Moves::Jump(sign * FAR_MS.choose(rng).expect(choice)),
        };
        Arc::new(Wall(target, moves, Error::Beyond))
    }
}

impl Fault for Wall {
    fn blow(&self, chooser: &mut Chooser<'_>) -> ResolvedFault {
        let Self(target, moves, error) = *self;
        let victims = chooser.choose(target);
        let what = match moves {
            Moves::Jump(ms) => format!("step the wall clock of {} by {ms} ms", nodes(&victims)),
            Moves::Run(per_mille) => {
                let percent = seconds(per_mille) * 100.0;
                format!("change the wall clock rate of {} by {percent:.1} %", nodes(&victims))
            }
        };
        ResolvedFault { victims, what, act: Box::new(Moving { moves, error }) }
    }
}

struct Moving {
    moves: Moves,
    error: Error,
}

impl Injection for Moving {
    fn strike(&mut self, victims: &mut Vec<u64>, field: &mut FaultContext<'_>) -> anyhow::Result<()> {
        victims.retain(|node| field.cluster.runs(*node));
        for node in &*victims {
            if self.error == Error::Beyond {
                field.excuse(*node)?;
            }
            match self.moves {
                Moves::Jump(ms) => field.cluster.rig.clocks()?.jump(*node, seconds(ms))?,
                Moves::Run(per_mille) => field.cluster.rig.clocks()?.run_at(*node, 1.0 + seconds(per_mille))?,
            }
        }
        Ok(())
    }

    fn end(&mut self, victims: &[u64], field: &mut FaultContext<'_>) -> anyhow::Result<Effect> {
        for node in victims {
            field.cluster.rig.clocks()?.reset(*node)?;
            if self.error == Error::Beyond {
                field.stop_expecting_errors(*node)?;
                field.revive(*node)?;
            }
        }
        // Each node's clock was probed before the node became a voter.
        Ok(if victims.is_empty() { Effect::Nothing("no target node was running".to_owned()) } else { Effect::Bit })
    }
}

/// Converts thousandths to a fraction.
fn seconds(thousandths: i64) -> f64 {
    f64::from(i32::try_from(thousandths).unwrap_or(i32::MAX)) / 1_000.0
}
