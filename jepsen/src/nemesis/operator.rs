//! `operator`: plausible mistakes with one node. Each must be refused or survived, and the liveness bound holds throughout.

use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{bail, ensure};
use portcullis_client::{Client, v1};
use rand::RngExt;
use rand::rngs::StdRng;
use tokio::sync::oneshot::{self, error::TryRecvError};

use super::{Effect, Facility, Fault, Injection, Kind, Progress, ResolvedFault};
use crate::cluster::duplicate::Duplicate;
use crate::injector::FaultContext;
use crate::schedule::{Chooser, Target};

pub(super) struct Operator;

#[derive(Clone, Copy, Debug)]
enum Mistake {
    Firewall(Target),
    RemoveLiveVoter,
    StartTwice(Target),
    StartCopy(Target),
    MoveLog(Target),
}

impl Kind for Operator {
    fn name(&self) -> &'static str {
        "operator"
    }

    fn describe(&self) -> &'static str {
        "a blocked peer port, the removal of a needed voter, a second process on a data directory or its \
         copy, a moved log"
    }

    fn needs(&self) -> &'static [Facility] {
        &[Facility::Namespaces]
    }

    /// Longer than the liveness bound, so that a stall which lasts as long as the mistake fails the run.
    fn lasts_ms(&self) -> (u64, u64) {
        (9_000, 10_000)
    }

    fn draw(&self, target: Target, simple: bool, rng: &mut StdRng) -> Arc<dyn Fault> {
        Arc::new(match (rng.random_range(0..5), target) {
            (_, Target::Leader) if simple => Mistake::Firewall(target),
            (_, _) if simple => Mistake::RemoveLiveVoter,
            (0, _) => Mistake::Firewall(target),
            (1, _) => Mistake::RemoveLiveVoter,
            (2, _) => Mistake::StartTwice(target),
            (3, _) => Mistake::StartCopy(target),
            (_, _) => Mistake::MoveLog(target),
        })
    }
}

impl Fault for Mistake {
    fn blow(&self, chooser: &mut Chooser<'_>) -> ResolvedFault {
        let node = chooser.one(match *self {
            Self::Firewall(target) | Self::StartTwice(target) | Self::StartCopy(target) | Self::MoveLog(target) => {
                target
            }
            Self::RemoveLiveVoter => Target::Holder,
        });
        let (what, act): (String, Box<dyn Injection>) = match self {
            Self::Firewall(_) => (format!("block connections to the peer port of node {node}"), Box::new(Firewall)),
            Self::RemoveLiveVoter => (format!("kill node {node} and remove a live voter"), Box::new(Removal(None))),
            Self::StartTwice(_) => {
                (format!("start node {node} twice"), Box::new(SecondStart { on_copy: false, process: None }))
            }
            Self::StartCopy(_) => {
                (format!("start a copy of node {node}"), Box::new(SecondStart { on_copy: true, process: None }))
            }
            Self::MoveLog(_) => (format!("move the log of node {node} away"), Box::new(MovedLog(None))),
        };
        ResolvedFault { victims: vec![node], what, act }
    }
}

/// Returns the victim, unless another fault has stopped it.
fn running(victims: &mut Vec<u64>, field: &FaultContext<'_>) -> Option<u64> {
    victims.retain(|node| field.cluster.runs(*node) && !field.is_frozen(*node) && !field.cluster.is_stopping(*node));
    victims.first().copied()
}

struct Firewall;

impl Injection for Firewall {
    fn strike(&mut self, victims: &mut Vec<u64>, field: &mut FaultContext<'_>) -> anyhow::Result<()> {
        victims.iter().try_for_each(|node| field.cluster.network().block_peer_port(*node, true))
    }

    fn end(&mut self, victims: &[u64], field: &mut FaultContext<'_>) -> anyhow::Result<Effect> {
        victims.iter().try_for_each(|node| field.cluster.network().block_peer_port(*node, false))?;
        Ok(Effect::Bit)
    }
}

/// Holds a channel that closes when the removal has been answered. Until then the victim stays down, or the removal would be valid.
struct Removal(Option<oneshot::Receiver<()>>);

impl Injection for Removal {
    fn strike(&mut self, victims: &mut Vec<u64>, field: &mut FaultContext<'_>) -> anyhow::Result<()> {
        let Some(dead) = running(victims, field) else { return Ok(()) };
        field.kill(dead)?;
        // A larger cluster can spare a second voter.
        if field.cluster.ids().count() == 3 {
            let (live, client) = (dead % 3 + 1, field.cluster.changes()?);
            let (under_way, answered) = oneshot::channel();
            self.0 = Some(answered);
            field.later(live, async move {
                let refused = expect_refusal(&client, live).await;
                drop(under_way);
                refused
            });
        }
        Ok(())
    }

    fn go_on(&mut self, _field: &mut FaultContext<'_>) -> anyhow::Result<Progress> {
        let is_under_way = self.0.as_mut().is_some_and(|answered| answered.try_recv() == Err(TryRecvError::Empty));
        Ok(if is_under_way { Progress::UnderWay } else { Progress::Over })
    }

    fn end(&mut self, victims: &[u64], field: &mut FaultContext<'_>) -> anyhow::Result<Effect> {
        victims.iter().try_for_each(|node| field.revive(*node))?;
        Ok(if self.0.is_some() {
            Effect::Bit
        } else {
            Effect::Nothing("no removal would cost the majority".to_owned())
        })
    }
}

async fn expect_refusal(client: &Client, id: u64) -> anyhow::Result<()> {
    match client.remove_node(v1::RemoveNodeRequest { id }).await {
        Ok(_) => bail!("node {id} was removed although another of three voters was down"),
        Err(error) => eprintln!("            the removal of node {id} failed: {error}"),
    }
    Ok(())
}

struct SecondStart {
    on_copy: bool,
    process: Option<Duplicate>,
}

impl Injection for SecondStart {
    fn strike(&mut self, victims: &mut Vec<u64>, field: &mut FaultContext<'_>) -> anyhow::Result<()> {
        let Some(node) = running(victims, field) else { return Ok(()) };
        let folder = if self.on_copy {
            field.kill(node)?;
            let copy = field.cluster.copy_data(node)?;
            field.revive(node)?;
            copy
        } else {
            field.cluster.data_dir(node).to_owned()
        };
        self.process = Some(field.cluster.start_duplicate(node, &folder)?);
        Ok(())
    }

    fn end(&mut self, victims: &[u64], field: &mut FaultContext<'_>) -> anyhow::Result<Effect> {
        let (Some(mut process), Some(&node)) = (self.process.take(), victims.first()) else {
            return Ok(Effect::Nothing("the node was not running".to_owned()));
        };
        Ok(match process.exit_code()? {
            Some(2) => Effect::Bit,
            Some(code) => {
                field.cluster.alarm(node, format!("its duplicate exited with status {code}, not 2"));
                Effect::Bit
            }
            // Another fault may have stopped the original, or the run ended early.
            None => Effect::Nothing("the duplicate had not stopped yet".to_owned()),
        })
    }
}

/// Holds the path of the log while it is elsewhere.
struct MovedLog(Option<PathBuf>);

impl MovedLog {
    fn restore(&mut self, node: u64, field: &mut FaultContext<'_>) -> anyhow::Result<()> {
        let Some(log) = self.0.take() else { return Ok(()) };
        field.kill(node)?;
        ensure!(!log.exists(), "node {node} has created a new log at `{}`", log.display());
        Ok(std::fs::rename(log.with_extension("moved"), log)?)
    }
}

impl Injection for MovedLog {
    fn strike(&mut self, victims: &mut Vec<u64>, field: &mut FaultContext<'_>) -> anyhow::Result<()> {
        let Some(node) = running(victims, field) else { return Ok(()) };
        field.excuse(node)?;
        let log = field.cluster.data_dir(node).join("log");
        std::fs::rename(&log, log.with_extension("moved"))?;
        self.0 = Some(log);
        Ok(())
    }

    fn go_on(&mut self, field: &mut FaultContext<'_>) -> anyhow::Result<Progress> {
        // The log has to be back before another fault restarts the node.
        let is_moved = |node: &u64| self.0.as_ref().is_some_and(|log| log.starts_with(field.cluster.data_dir(*node)));
        if let Some(node) = field.cluster.ids().find(is_moved).filter(|node| !field.cluster.runs(*node)) {
            self.restore(node, field)?;
        }
        Ok(Progress::ForItsTime)
    }

    fn end(&mut self, victims: &[u64], field: &mut FaultContext<'_>) -> anyhow::Result<Effect> {
        let has_stopped = self.0.is_none();
        for node in victims {
            self.restore(*node, field)?;
            field.stop_expecting_errors(*node)?;
            field.revive(*node)?;
        }
        Ok(if has_stopped { Effect::Bit } else { Effect::Nothing("the node had not stopped yet".to_owned()) })
    }
}
