//! A sequence of graceful restarts, one node at a time.
//!
//! It is polled and never blocks, because other faults start and end meanwhile. If one of them kills or freezes a node
//! that is shutting down, the sequence waits until that fault ends.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::Instant;

use super::FaultContext;

/// The timeout for a graceful shutdown. A node allows itself several seconds to drain.
const STOP_PATIENCE: Duration = Duration::from_secs(15);

/// One graceful restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Turn {
    /// The node.
    pub node: u64,
    /// The condition for starting the next restart.
    pub then: Then,
}

/// The condition for a restart to be complete, once the node has started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Then {
    /// The node serves reads.
    Ready,
    /// A fixed time has passed, whether or not the node is ready.
    Pause(Duration),
}

/// The restarts of one fault.
pub struct RestartSequence {
    left: VecDeque<Turn>,
    stage: Stage,
}

/// The progress of the current restart.
enum Stage {
    /// No restart is in progress.
    Between,
    /// The node was asked to shut down.
    Stopping { turn: Turn, since: Instant },
    /// The node was started.
    Started { then: Then, at: Instant, ready: JoinSet<()> },
}

impl RestartSequence {
    /// Creates a sequence that has not started.
    pub fn new(turns: &[Turn]) -> Self {
        Self { left: turns.iter().copied().collect(), stage: Stage::Between }
    }

    /// Returns whether every node has restarted and, where required, is ready.
    pub fn are_over(&self) -> bool {
        matches!(self.stage, Stage::Between) && self.left.is_empty()
    }

    /// Cancels the remaining restarts and stops waiting for readiness.
    pub fn finish(&mut self) {
        self.left.clear();
        match &mut self.stage {
            Stage::Between => {}
            Stage::Stopping { turn, .. } => turn.then = Then::Pause(Duration::ZERO),
            Stage::Started { .. } => self.stage = Stage::Between,
        }
    }

    /// Advances without blocking, and returns the node that was just asked to shut down, if any.
    pub fn go_on(&mut self, field: &mut FaultContext<'_>) -> anyhow::Result<Option<u64>> {
        match &mut self.stage {
            Stage::Between => {}
            Stage::Stopping { turn, since } => {
                if field.is_frozen(turn.node) {
                    *since = Instant::now();
                }
                if field.cluster.is_stopping(turn.node) && since.elapsed() < STOP_PATIENCE {
                    return Ok(None);
                }
                if field.cluster.is_stopping(turn.node) {
                    field.cluster.give_up_stopping(turn.node, STOP_PATIENCE)?;
                }
                if field.is_down(turn.node) {
                    return Ok(None);
                }
                if !field.cluster.runs(turn.node) {
                    field.cluster.restart(turn.node)?;
                }
                let mut ready = JoinSet::new();
                ready.spawn(field.cluster.readiness(turn.node)?);
                self.stage = Stage::Started { then: turn.then, at: Instant::now(), ready };
            }
            Stage::Started { then: Then::Ready, ready, .. } => {
                if ready.try_join_next().is_none() {
                    return Ok(None);
                }
                self.stage = Stage::Between;
            }
            Stage::Started { then: Then::Pause(pause), at, .. } => {
                if at.elapsed() < *pause {
                    return Ok(None);
                }
                self.stage = Stage::Between;
            }
        }
        if matches!(self.stage, Stage::Between) { self.begin(field) } else { Ok(None) }
    }

    /// Asks the next node to shut down, skipping nodes that are not running.
    fn begin(&mut self, field: &mut FaultContext<'_>) -> anyhow::Result<Option<u64>> {
        while let Some(turn) = self.left.pop_front() {
            if field.cluster.runs(turn.node) {
                field.cluster.terminate(turn.node)?;
                field.observer.forget(turn.node);
                self.stage = Stage::Stopping { turn, since: Instant::now() };
                return Ok(Some(turn.node));
            }
        }
        Ok(None)
    }
}
