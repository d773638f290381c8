//! The list of mutants and how each is detected.

use super::scenario::Scenario;
use super::{Detection, Mutant, Runs};
use crate::schedule::Nemesis;

/// All mutants.
pub const ALL: &[Mutant] = &[
    Mutant {
        name: "fence",
        fault: "NoFence",
        what: "a new leader does not wait for the previous leader's leases to expire",
        hunt: runs("revocation", PARTITION),
    },
    Mutant {
        name: "proof",
        fault: "GrantWithoutProof",
        what: "a leader grants leases without confirming its leadership",
        hunt: runs("revocation", PARTITION),
    },
    Mutant {
        name: "sessions",
        fault: "NoSessions",
        what: "a write is acknowledged before every lease holder has registered it",
        hunt: runs("revocation", PARTITION),
    },
    Mutant {
        name: "renewal",
        fault: "SessionNotProlonged",
        what: "a renewal extends the holder's lease but not the leader's session for it",
        hunt: runs("revocation", PARTITION),
    },
    Mutant {
        name: "expiry",
        fault: "NoExpiry",
        what: "a holder keeps serving after its lease has expired",
        hunt: runs("revocation", PARTITION),
    },
    Mutant {
        name: "wait",
        fault: "NoWait",
        what: "a read does not wait for entries that may change its result",
        hunt: runs("revocation", PARTITION),
    },
    Mutant {
        name: "registered",
        fault: "WaitForVisible",
        what: "a read waits for the entries that its node knows to be visible, instead of those registered",
        hunt: runs("revocation", PARTITION),
    },
    Mutant {
        name: "barrier",
        fault: "NoBarrier",
        what: "a lease is used before its barrier is in the log",
        hunt: Detection::Runs(Runs { workload: "revocation", nemeses: PARTITION, gates: false }),
    },
    Mutant {
        name: "register",
        fault: "AckBeforeRegister",
        what: "an entry is acknowledged before reads take it into account",
        hunt: runs("revocation", PARTITION),
    },
    Mutant {
        name: "publish",
        fault: "PublishAtApplied",
        what: "a committed entry is published before it is visible",
        hunt: runs("revocation", PARTITION),
    },
    Mutant {
        name: "pending",
        fault: "PendingAboveApplied",
        what: "a committed entry stops being pending even if it is not visible",
        hunt: runs("revocation", PARTITION),
    },
    Mutant {
        name: "filter",
        fault: "FilterByTaker",
        what: "the node that receives a revocation by filter decides which grants it matches",
        hunt: runs("revocation", PARTITION),
    },
    Mutant {
        name: "hash",
        fault: "HashByBatch",
        what: "the state hash depends on which entries were written together",
        hunt: runs("revocation", PARTITION),
    },
    Mutant {
        name: "watch",
        fault: "WatchSkipsFailover",
        what: "a watch skips the change directly after a new leader's first entry",
        hunt: runs("watch", &[Nemesis::Kill]),
    },
    Mutant {
        name: "retry",
        fault: "RetryWithoutKey",
        what: "a node retries a write without its idempotency key",
        hunt: runs("retry", &[Nemesis::Partition, Nemesis::Kill]),
    },
    Mutant {
        name: "sync",
        fault: "AckBeforeSync",
        what: "the log reports an entry as durable 200 ms before writing it",
        hunt: Detection::Scene(Scenario::Blackout),
    },
    Mutant {
        name: "wall-clock",
        fault: "LeaseByWallClock",
        what: "lease expiry depends only on the holder's wall clock",
        hunt: runs("revocation", &[Nemesis::ClockFar, Nemesis::Partition]),
    },
    Mutant {
        name: "emission",
        fault: "EmitTouched",
        what: "a response is sent without revalidation, even if a write affects it",
        hunt: Detection::Scene(Scenario::Frozen),
    },
    Mutant {
        name: "restart",
        fault: "ServeAboveVisible",
        what: "a restarted node serves entries in its log that are not visible",
        hunt: Detection::Scene(Scenario::Restarted),
    },
    Mutant {
        name: "snapshot",
        fault: "SnapshotAboveVisible",
        what: "a snapshot includes entries that are not visible, and makes them visible",
        hunt: Detection::Scene(Scenario::Restarted),
    },
    Mutant {
        name: "outcome",
        fault: "OutcomeBeforeVisible",
        what: "a retry gets the outcome of a write before the write is visible",
        hunt: Detection::Scene(Scenario::Retried),
    },
    Mutant {
        name: "memory",
        fault: "SnapshotForgetsOutcomes",
        what: "a node that installs a snapshot loses its idempotency records",
        hunt: Detection::Scene(Scenario::LeftBehind),
    },
    Mutant {
        name: "recovery",
        fault: "RecoveryDropsRecords",
        what: "a corrupted log is opened up to the corruption",
        hunt: Detection::Scene(Scenario::Damaged),
    },
    Mutant {
        name: "leaf",
        fault: "LeafOutsideBatch",
        what: "a change's leaf is written with the next change instead of in its own batch",
        hunt: runs("audit", &[Nemesis::Kill]),
    },
    Mutant {
        name: "read-index",
        fault: "UnconfirmedReadIndex",
        what: "a leader serves reads without a Confirm round while its replies are stalled",
        hunt: Detection::Scene(Scenario::Stalled),
    },
    Mutant {
        name: "lease-read",
        fault: "UnconfirmedReadIndex",
        what: "a leader serves reads without a Confirm round after a voter has restarted",
        hunt: Detection::Scene(Scenario::Forgetful),
    },
    Mutant {
        name: "listed",
        fault: "ListedBeforeAppend",
        what: "the leader lists its sessions before it has appended the entry",
        hunt: Detection::Scene(Scenario::Listed),
    },
    Mutant {
        name: "receipt",
        fault: "LeaseFromReceipt",
        what: "a holder measures its lease from the receipt of the grant",
        hunt: Detection::Scene(Scenario::LateGrant),
    },
    Mutant {
        name: "index",
        fault: "BarrierByIndex",
        what: "a lease is used once the log has an entry of any term at the barrier's index",
        hunt: Detection::Scene(Scenario::Overwritten),
    },
    Mutant {
        name: "of-epoch",
        fault: "RegisteredByIndex",
        what: "a holder's registered position is compared by index, ignoring the term",
        hunt: Detection::Scene(Scenario::Overwritten),
    },
    Mutant {
        name: "lapse",
        fault: "LapsedKeepsBarrier",
        what: "a lease that is renewed after it expired keeps its old barrier",
        hunt: Detection::Runs(Runs { workload: "revocation", nemeses: PARTITION, gates: false }),
    },
    Mutant {
        name: "removed",
        fault: "RemovedSessionEnds",
        what: "the leader stops waiting for a node that is removed from the roster",
        hunt: runs("revocation", &[Nemesis::Leases, Nemesis::Partition]),
    },
    Mutant {
        name: "local-clock",
        fault: "GrantEndsByLocalClock",
        what: "a grant expires by the node's own wall clock, even if the expiry is not visible",
        hunt: runs("expiry", &[Nemesis::ClockFar]),
    },
    Mutant {
        name: "shards",
        fault: "NoWaitForShards",
        what: "the revocation of an API key or a right returns before every shard has copied it",
        hunt: runs("keys-shard", PARTITION),
    },
];

const PARTITION: &[Nemesis] = &[Nemesis::Partition];

const fn runs(workload: &'static str, nemeses: &'static [Nemesis]) -> Detection {
    Detection::Runs(Runs { workload, nemeses, gates: true })
}
