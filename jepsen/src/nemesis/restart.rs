//! `restart`: shuts nodes down gracefully and restarts them.

use std::sync::Arc;
use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;

use super::{Effect, Facility, Fault, Injection, Kind, Progress, ResolvedFault, nodes};
use crate::injector::{FaultContext, RestartSequence, Then, Turn};
use crate::schedule::{Chooser, Target};

/// The range of the number of restarts in a restart storm.
const STORM_STOPS: (usize, usize) = (3, 5);
/// The range of the pause between a start and the next shutdown in a storm, in milliseconds.
const STORM_MOMENT_MS: (u64, u64) = (50, 1_500);

pub(super) struct Restarter;

/// The pattern of graceful restarts.
#[derive(Clone, Copy, Debug)]
enum Orderly {
    /// One node.
    Once(Target),
    /// Each node in turn, once the previous one is ready.
    Rolling,
    /// One node several times in a row, ready or not.
    Storm(Target),
}

#[derive(Clone, Copy, Debug)]
struct Restart(Orderly);

impl Kind for Restarter {
    fn name(&self) -> &'static str {
        "restart"
    }

    fn describe(&self) -> &'static str {
        "SIGTERM and restart of the leader, a lease holder or any node; of each node in turn; or of one node \
         repeatedly"
    }

    fn needs(&self) -> &'static [Facility] {
        &[]
    }

    fn lasts_ms(&self) -> (u64, u64) {
        // The time allotted in the schedule. The fault ends when all nodes have restarted.
        (1_000, 5_000)
    }

    fn draw(&self, target: Target, simple: bool, rng: &mut StdRng) -> Arc<dyn Fault> {
        if simple {
            return Arc::new(Restart(Orderly::Once(target)));
        }
        Arc::new(Restart(match rng.random_range(0..6) {
            0 | 1 => Orderly::Once(target),
            2 | 3 => Orderly::Rolling,
            _ => Orderly::Storm(target),
        }))
    }
}

impl Fault for Restart {
    fn blow(&self, chooser: &mut Chooser<'_>) -> ResolvedFault {
        let (what, turns) = aim(self.0, chooser);
        let mut victims: Vec<u64> = turns.iter().map(|turn| turn.node).collect();
        victims.dedup();
        ResolvedFault {
            victims,
            act: Box::new(Restarting { turns: RestartSequence::new(&turns), whole: what.clone() }),
            what,
        }
    }
}

struct Restarting {
    turns: RestartSequence,
    whole: String,
}

impl Injection for Restarting {
    fn strike(&mut self, _victims: &mut Vec<u64>, _field: &mut FaultContext<'_>) -> anyhow::Result<()> {
        Ok(())
    }

    fn strikes_at_once(&self) -> bool {
        // Each shutdown is recorded as a separate fault, since roles change between them.
        false
    }

    fn allows_overlap(&self) -> bool {
        true
    }

    fn go_on(&mut self, field: &mut FaultContext<'_>) -> anyhow::Result<Progress> {
        if let Some(node) = self.turns.go_on(field)? {
            return Ok(Progress::Struck { node, what: format!("stop node {node}: {}", self.whole) });
        }
        Ok(if self.turns.are_over() { Progress::Over } else { Progress::UnderWay })
    }

    fn finish(&mut self) {
        self.turns.finish();
    }

    fn end(&mut self, _victims: &[u64], _field: &mut FaultContext<'_>) -> anyhow::Result<Effect> {
        Ok(Effect::Bit)
    }
}

fn aim(orderly: Orderly, chooser: &mut Chooser<'_>) -> (String, Vec<Turn>) {
    let ready = |node: u64| Turn { node, then: Then::Ready };
    match orderly {
        Orderly::Once(target) => {
            let node = chooser.one(target);
            (format!("restart node {node}"), vec![ready(node)])
        }
        Orderly::Rolling => {
            let mut row = chooser.all();
            row.shuffle(&mut chooser.rng);
            (format!("restart {} in turn", nodes(&row)), row.iter().copied().map(ready).collect())
        }
        Orderly::Storm(target) => {
            let node = chooser.one(target);
            let stops = chooser.rng.random_range(STORM_STOPS.0..=STORM_STOPS.1);
            let mut turns = vec![ready(node)];
            while turns.len() < stops {
                let ms = chooser.rng.random_range(STORM_MOMENT_MS.0..=STORM_MOMENT_MS.1);
                turns.insert(0, Turn { node, then: Then::Pause(Duration::from_millis(ms)) });
            }
            (format!("restart node {node} {stops} times in a row"), turns)
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::schedule::samples::five;

    #[test]
    fn a_rolling_restart_hits_each_node_once_and_a_storm_hits_one() {
        let turns = |orderly| aim(orderly, &mut Chooser::new(&five(), 11)).1;
        assert_eq!(turns(Orderly::Once(Target::Leader)), [Turn { node: 3, then: Then::Ready }]);
        let rolling = turns(Orderly::Rolling);
        assert!(rolling.iter().all(|turn| turn.then == Then::Ready));
        assert_eq!(rolling.iter().map(|turn| turn.node).collect::<BTreeSet<_>>(), BTreeSet::from([1, 2, 3, 4, 5]));
        assert_eq!(rolling, turns(Orderly::Rolling), "the same seed gives the same order");
        let storm = turns(Orderly::Storm(Target::Holder));
        assert!(storm.len() >= STORM_STOPS.0 && storm.iter().all(|turn| turn.node == 2), "{storm:?}");
        assert_eq!(storm.iter().filter(|turn| turn.then == Then::Ready).count(), 1);
        assert_eq!(storm.last().map(|turn| turn.then), Some(Then::Ready));
    }
}
