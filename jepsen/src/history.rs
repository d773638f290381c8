//! The history of a run: each call with its node, timing and outcome, and the faults injected meanwhile.
//!
//! All times are microseconds since the start of the run, from the harness's monotonic clock, rounded down. Rounding
//! can at worst make two operations look concurrent, so a checker that compares times strictly never infers a false
//! order.
//!
//! INVARIANT: an operation with an unknown outcome stays open forever. It may take effect at any time after its
//! invocation, or never, so [`Operation::until_us`] is `u64::MAX` regardless of when the client gave up.

mod event;
mod lines;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub(crate) use event::parts;
pub use event::{Event, EventOutcome, ParseEventError, Request, TypedEvent};
pub use lines::{ReadError, read, write_line};
pub use portcullis_checker::{Action, Answer, Key, Operation, Outcome};

/// The format version. Readers reject later versions.
pub const FORMAT: u32 = 2;
/// The oldest readable version. It has operations but no events, and is otherwise the same.
const FORMAT_MIN: u32 = 1;

/// The fields common to operations and events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Call {
    /// The node that was called.
    pub node: u64,
    /// Whether it is a write.
    pub writes: bool,
    /// Whether it succeeded.
    pub answered: bool,
    /// The invocation time.
    pub invoked_us: u64,
    /// When the client received the outcome or gave up.
    pub completed_us: u64,
}

impl From<&Operation> for Call {
    fn from(operation: &Operation) -> Self {
        let Operation { node, action, invoked_us, completed_us, .. } = *operation;
        Self { node, writes: action.is_write(), answered: operation.answer().is_some(), invoked_us, completed_us }
    }
}

impl From<&Event> for Call {
    fn from(event: &Event) -> Self {
        let Event { node, writes, invoked_us, completed_us, .. } = *event;
        Self { node, writes, answered: event.is_ok(), invoked_us, completed_us }
    }
}

/// The start of a fault.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FaultStart {
    /// The step of the schedule.
    pub step: u32,
    /// When the fault was in place.
    pub at_us: u64,
    /// The nemesis.
    pub nemesis: String,
    /// A description of the fault.
    pub what: String,
    /// The affected nodes.
    pub victims: Vec<u64>,
    /// The last known leader.
    pub leader: Option<u64>,
    /// The last known read lease holders.
    pub holders: Vec<u64>,
}

/// The end of a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FaultEnd {
    /// The step of the schedule.
    pub step: u32,
    /// When the fault was healed.
    pub at_us: u64,
}

/// A fault that, once healed, was found to have had no effect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IneffectiveFault {
    /// The step of the schedule.
    pub step: u32,
    /// When it ended.
    pub at_us: u64,
    /// The evidence that it had no effect.
    pub why: String,
}

/// A node that has left the cluster permanently and is not queried again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retired {
    /// The node.
    pub node: u64,
    /// When it was retired.
    pub at_us: u64,
    /// The reason.
    pub why: String,
}

/// A status sample from one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sample {
    /// The node.
    pub node: u64,
    /// When the response arrived.
    pub at_us: u64,
    /// The status, or `None` if the node did not respond.
    pub seen: Option<Seen>,
}

/// A node's self-reported status.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seen {
    /// The leader according to this node.
    pub leader: Option<u64>,
    /// The Raft term.
    pub term: u64,
    /// Whether it holds a read lease.
    pub holds: bool,
    /// The index of its last visible entry.
    pub visible: u64,
}

/// The hash of a node's state at a revision.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateHash {
    /// The node.
    pub node: u64,
    /// The revision.
    pub revision: u64,
    /// The hash.
    pub hash: String,
}

/// The root of a node's audit log at a given size.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TreeRoot {
    /// The node.
    pub node: u64,
    /// The number of leaves.
    pub size: u64,
    /// The root.
    pub root: String,
}

/// Node behavior that is unacceptable under any fault.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alarm {
    /// The node.
    pub node: u64,
    /// A description of the behavior.
    pub what: String,
}

/// The phases of a run, in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    /// The workload runs and faults are injected.
    Traffic,
    /// All faults are healed and the workload continues.
    Healed,
    /// Every node is available again and serves the final reads.
    FinalReads,
    /// The history is complete.
    End,
}

/// The parameters of a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Run {
    /// The format version.
    pub format: u32,
    /// The seed.
    pub seed: u64,
    /// The workload.
    pub workload: String,
    /// The external system under test, if any. Its revisions and state hashes are unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub system: Option<String>,
    /// The nemeses that ran.
    pub nemeses: Vec<String>,
    /// The requested nemeses that could not run on this machine, with the reasons.
    pub skipped: Vec<String>,
    /// The number of nodes.
    pub nodes: u64,
    /// How many of them, from the last, are learners.
    #[serde(default)]
    pub learners: u64,
    /// The number of clients.
    pub clients: u32,
    /// The duration of the fault phase, in seconds.
    pub time_s: u64,
    /// The kind of network: `namespaces` or `loopback`.
    pub network: String,
    /// The version that the nodes report.
    pub version: String,
    /// The minimum number of acknowledged revocations, or other writes, for the run to be conclusive.
    pub revokes_min: u64,
    /// The percentage of calls that write, if specified.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub writes: Option<u8>,
    /// The initial binary of a rolling upgrade.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub upgrade_from: Option<String>,
    /// The mutant enabled in the nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub planted: Option<String>,
}

/// One line of a history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "record", rename_all = "snake_case")]
pub enum Record {
    /// The run's parameters, on the first line.
    Run(Run),
    /// A completed operation on a grant.
    Operation(Operation),
    /// A completed workload-specific call.
    Event(Event),
    /// A fault begins.
    Strike(FaultStart),
    /// A fault ends.
    Relief(FaultEnd),
    /// A fault had no effect.
    Idle(IneffectiveFault),
    /// A node left the cluster.
    Retired(Retired),
    /// A node's status was sampled.
    Sample(Sample),
    /// A node's state hash, during the run or at the end.
    StateHash(StateHash),
    /// A node's audit log root, at its current or an earlier size.
    TreeRoot(TreeRoot),
    /// A node misbehaved.
    Alarm(Alarm),
    /// A phase begins.
    Phase {
        /// The phase.
        phase: Phase,
        /// The start time.
        at_us: u64,
    },
}

/// The complete history of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct History {
    /// The run's parameters.
    pub run: Run,
    /// The operations on grants, in invocation order.
    pub operations: Vec<Operation>,
    /// The workload-specific calls, in invocation order.
    pub events: Vec<Event>,
    /// Faults that began.
    pub strikes: Vec<FaultStart>,
    /// Faults that ended.
    pub reliefs: Vec<FaultEnd>,
    /// Faults that had no effect.
    pub idle: Vec<IneffectiveFault>,
    /// Nodes that left the cluster.
    pub retired: Vec<Retired>,
    /// Node status samples.
    pub samples: Vec<Sample>,
    /// The nodes' state hashes.
    pub hashes: Vec<StateHash>,
    /// The nodes' audit log roots.
    pub roots: Vec<TreeRoot>,
    /// Node misbehavior.
    pub alarms: Vec<Alarm>,
    /// The start time of each phase. An aborted run has no end phase.
    pub phases: BTreeMap<Phase, u64>,
}

impl History {
    /// Returns the initial nodes that are still members at the end, and so must respond.
    pub fn remaining(&self) -> impl Iterator<Item = u64> + '_ {
        (1..=self.run.nodes).filter(|node| self.retired.iter().all(|retired| retired.node != *node))
    }

    /// Creates an empty history.
    pub fn new(run: Run) -> Self {
        Self {
            run,
            operations: Vec::new(),
            events: Vec::new(),
            strikes: Vec::new(),
            reliefs: Vec::new(),
            idle: Vec::new(),
            retired: Vec::new(),
            samples: Vec::new(),
            hashes: Vec::new(),
            roots: Vec::new(),
            alarms: Vec::new(),
            phases: BTreeMap::new(),
        }
    }

    /// Returns each key's operations in invocation order.
    pub fn by_key(&self) -> BTreeMap<Key, Vec<&Operation>> {
        let mut by_key: BTreeMap<Key, Vec<&Operation>> = BTreeMap::new();
        for operation in &self.operations {
            by_key.entry(operation.key).or_default().push(operation);
        }
        by_key
    }

    /// Returns all operations and events as calls.
    pub fn calls(&self) -> impl Iterator<Item = Call> {
        self.operations.iter().map(Call::from).chain(self.events.iter().map(Call::from))
    }

    /// Returns when a fault was healed, either by its own step or at the end of the fault phase.
    pub fn relief_us(&self, step: u32) -> Option<u64> {
        let relief = self.reliefs.iter().find(|relief| relief.step == step).map(|relief| relief.at_us);
        relief.or_else(|| self.phases.get(&Phase::Healed).copied())
    }
}

#[cfg(test)]
pub(crate) mod samples {
    //! Concise history builders for tests.

    use serde::Serialize;

    use super::{Action, Answer, Event, EventOutcome, FORMAT, History, Key, Operation, Outcome, Request, Run, parts};

    pub(crate) fn run() -> Run {
        Run {
            format: FORMAT,
            seed: 7,
            workload: "revocation".to_owned(),
            system: None,
            nemeses: vec!["partition".to_owned()],
            skipped: Vec::new(),
            nodes: 3,
            learners: 0,
            clients: 4,
            time_s: 10,
            network: "namespaces".to_owned(),
            version: "0.1.0".to_owned(),
            revokes_min: 1,
            writes: None,
            upgrade_from: None,
            planted: None,
        }
    }

    /// Builds an operation on key 1.
    pub(crate) fn operation(action: Action, invoked_us: u64, completed_us: u64, outcome: Outcome) -> Operation {
        let way = "direct".to_owned();
        Operation { client: 0, node: 1, key: Key(1), way, action, invoked_us, completed_us, outcome }
    }

    pub(crate) fn done(action: Action, invoked_us: u64, completed_us: u64, revision: u64) -> Operation {
        operation(action, invoked_us, completed_us, Outcome::Ok { answer: Answer::Done, revision })
    }

    pub(crate) fn check(answer: Answer, invoked_us: u64, completed_us: u64, revision: u64) -> Operation {
        operation(Action::Check, invoked_us, completed_us, Outcome::Ok { answer, revision })
    }

    pub(crate) fn unknown(action: Action, invoked_us: u64, completed_us: u64) -> Operation {
        operation(action, invoked_us, completed_us, Outcome::Unknown { error: "no answer".to_owned() })
    }

    pub(crate) fn fail(action: Action, invoked_us: u64, completed_us: u64) -> Operation {
        operation(action, invoked_us, completed_us, Outcome::Fail { error: "refused".to_owned() })
    }

    /// Builds a workload-specific call to node 1.
    pub(crate) fn event(deed: &impl Request, invoked_us: u64, completed_us: u64, came: EventOutcome) -> Event {
        let ((f, value), writes) = (parts(deed), deed.writes());
        Event { client: 0, node: 1, f, value, writes, invoked_us, completed_us, came }
    }

    pub(crate) fn ok(answer: impl Serialize, revision: u64) -> EventOutcome {
        EventOutcome::Ok { answer: serde_json::to_value(answer).unwrap(), revision }
    }

    pub(crate) fn lost() -> EventOutcome {
        EventOutcome::Unknown { error: "no answer".to_owned() }
    }

    pub(crate) fn refused() -> EventOutcome {
        EventOutcome::Fail { reason: String::new(), error: "refused".to_owned() }
    }

    /// Builds a history of workload-specific calls.
    pub(crate) fn of_events(events: impl IntoIterator<Item = Event>) -> History {
        let mut history = history([]);
        history.events = events.into_iter().collect();
        history.events.sort_by_key(|event| event.invoked_us);
        history
    }

    pub(crate) fn history(operations: impl IntoIterator<Item = Operation>) -> History {
        let mut history = History::new(run());
        history.operations = operations.into_iter().collect();
        history.operations.sort_by_key(|operation| operation.invoked_us);
        history
    }
}
