//! `election`: takes down the leader, and then its successor as soon as that is seen to lead.
//!
//! This hits the new leader while it waits for the previous leader's leases to expire.

use std::sync::Arc;
use std::time::Duration;

use rand::rngs::StdRng;
use tokio::time::Instant;

use super::outage::Outage;
use super::{Effect, Facility, Fault, Injection, Kind, Progress, ResolvedFault};
use crate::injector::FaultContext;
use crate::schedule::{Chooser, Target};

/// The timeout for an election.
const ELECTION_PATIENCE: Duration = Duration::from_secs(12);
/// The duration of the new leader's outage.
const FAILS: Duration = Duration::from_secs(3);

pub(super) struct Election;

/// The outage of the leader and that of its successor.
#[derive(Clone, Copy, Debug)]
struct Again(Outage, Outage);

impl Kind for Election {
    fn name(&self) -> &'static str {
        "election"
    }

    fn describe(&self) -> &'static str {
        "kills, freezes or isolates the leader, then restores it and takes down its successor as soon as that \
         leads"
    }

    fn needs(&self) -> &'static [Facility] {
        &[Facility::Namespaces]
    }

    fn lasts_ms(&self) -> (u64, u64) {
        // An estimate: the fault ends when the second leader is restored.
        (5_000, 8_000)
    }

    fn draw(&self, _whom: Target, _simple: bool, rng: &mut StdRng) -> Arc<dyn Fault> {
        Arc::new(Again(Outage::draw(rng), Outage::draw(rng)))
    }
}

impl Fault for Again {
    fn blow(&self, chooser: &mut Chooser<'_>) -> ResolvedFault {
        let Self(first, next) = *self;
        let node = chooser.one(Target::Leader);
        let what = format!("{} node {node}, and then the next leader", first.verb());
        let act = Failing { node, first, next, stage: Stage::Over(None) };
        ResolvedFault { victims: vec![node], what, act: Box::new(act) }
    }
}

struct Failing {
    node: u64,
    first: Outage,
    next: Outage,
    stage: Stage,
}

enum Stage {
    /// The first leader is down.
    Electing { term: u64, since: Instant },
    /// The second leader is down.
    Again { node: u64, since: Instant },
    /// The fault is over. Holds the reason if there was no second leader.
    Over(Option<String>),
}

impl Injection for Failing {
    fn strike(&mut self, victims: &mut Vec<u64>, field: &mut FaultContext<'_>) -> anyhow::Result<()> {
        if !field.cluster.runs(self.node) {
            victims.clear();
            self.stage = Stage::Over(Some("the node was not running".to_owned()));
            return Ok(());
        }
        self.stage = Stage::Electing { term: field.observer.term(), since: Instant::now() };
        self.first.begin(&[self.node], field)
    }

    fn go_on(&mut self, field: &mut FaultContext<'_>) -> anyhow::Result<Progress> {
        match self.stage {
            Stage::Electing { term, since } => {
                let leader = field.observer.situation().leader.filter(|leader| *leader != self.node);
                if let Some(node) = leader.filter(|node| field.observer.term() > term && field.cluster.runs(*node)) {
                    // Only one node is down at a time, to keep a majority.
                    self.first.end(&[self.node], field)?;
                    self.next.begin(&[node], field)?;
                    self.stage = Stage::Again { node, since: Instant::now() };
                    return Ok(Progress::Struck {
                        node,
                        what: format!("{} node {node}, which was elected", self.next.verb()),
                    });
                }
                if since.elapsed() >= ELECTION_PATIENCE {
                    self.first.end(&[self.node], field)?;
                    self.stage = Stage::Over(Some(format!("no new leader was seen within {ELECTION_PATIENCE:?}")));
                }
            }
            Stage::Again { node, since } => {
                if since.elapsed() >= FAILS {
                    self.next.end(&[node], field)?;
                    self.stage = Stage::Over(None);
                }
            }
            Stage::Over(_) => return Ok(Progress::Over),
        }
        Ok(Progress::UnderWay)
    }

    fn end(&mut self, _victims: &[u64], _field: &mut FaultContext<'_>) -> anyhow::Result<Effect> {
        match &self.stage {
            Stage::Over(Some(why)) => Ok(Effect::Nothing(why.clone())),
            Stage::Over(None) | Stage::Electing { .. } | Stage::Again { .. } => Ok(Effect::Bit),
        }
    }
}
