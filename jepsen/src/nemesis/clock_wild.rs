//! `clock-wild`: all clocks of a node run further from those of the others than leases reckon with.
//!
//! That is outside of what is promised, so such a run is in a class of its own: an answer that is too old is counted, and is no failure.
//! What has to hold is that nodes live on, that nothing acknowledged is lost, and that all answer rightly again in the end.

use std::sync::Arc;
use std::time::Duration;

use rand::Rng;
use rand::rngs::StdRng;
use tokio::time::Instant;

use super::{Act, Bite, Blow, Facility, Fault, Kind, Progress};
use crate::schedule::{Chooser, Whom};
use crate::torment::Field;

/// How much faster or slower clocks run, in hundredths. Leases reckon with one.
const OFF_PERCENT: (i32, i32) = (3, 30);
/// For how long they do, and then as much the other way round: they must not jump, and are to be about right afterwards.
const STRETCH: Duration = Duration::from_secs(3);

pub(super) struct ClockWild;

#[derive(Clone, Copy, Debug)]
struct Swing(Whom, i32);

impl Kind for ClockWild {
    fn name(&self) -> &'static str {
        "clock-wild"
    }

    fn describe(&self) -> &'static str {
        "all clocks of a node run faster and slower than leases reckon with; answers that are too old are counted then, and no failure"
    }

    fn needs(&self) -> &'static [Facility] {
        &[Facility::Clocks]
    }

    fn lasts_ms(&self) -> (u64, u64) {
        (9_000, 9_500)
    }

    fn draw(&self, whom: Whom, _simple: bool, dice: &mut StdRng) -> Arc<dyn Fault> {
        let sign = if dice.random_bool(0.5) { 1 } else { -1 };
        Arc::new(Swing(whom, sign * dice.random_range(OFF_PERCENT.0..=OFF_PERCENT.1)))
    }
}

impl Fault for Swing {
    fn blow(&self, chooser: &mut Chooser<'_>) -> Blow {
        let Self(whom, percent) = *self;
        let node = chooser.one(whom);
        let what = format!("let the clocks of node {node} run faster by {percent} %, and then by {} %", -percent);
        let act = Swinging { node, percents: [percent, -percent, 0].into_iter(), due: None };
        Blow { victims: vec![node], what, act: Box::new(act) }
    }
}

struct Swinging {
    node: u64,
    /// How much faster they are still to run.
    percents: std::array::IntoIter<i32, 3>,
    due: Option<Instant>,
}

impl Act for Swinging {
    fn strike(&mut self, _victims: &mut Vec<u64>, field: &mut Field<'_>) -> anyhow::Result<()> {
        // It may notice, and say why it gives up its lease, also a moment after they run rightly again.
        field.excuse(self.node)?;
        self.go_on(field).map(drop)
    }

    fn go_on(&mut self, field: &mut Field<'_>) -> anyhow::Result<Progress> {
        if self.due.is_none_or(|due| due <= Instant::now()) {
            let Some(percent) = self.percents.next() else { return Ok(Progress::Over) };
            field.cluster.rig.clocks()?.run_at(self.node, 1.0 + f64::from(percent) / 100.0)?;
            self.due = Some(Instant::now() + STRETCH);
        }
        Ok(Progress::UnderWay)
    }

    fn end(&mut self, _victims: &[u64], field: &mut Field<'_>) -> anyhow::Result<Bite> {
        field.excuse_no_more(self.node).map(|()| Bite::Bit)
    }
}
