//! The metrics of calls: checks, writes, watches and authentication failures.

use std::sync::LazyLock;
use std::time::Duration;

use metrics::{Counter, Histogram, counter, histogram};
use portcullis_consensus::Acked;
use portcullis_node::{Answer, CheckError, DecideError, Decision, ROOT_GROUP, Served, ServedBy, WriteError, Written};

static CHECKS: LazyLock<Checks> = LazyLock::new(|| {
    let checks = |result| counter!("portcullis_checks_total", "group" => group(), "result" => result);
    Checks {
        allowed: checks("allow"),
        denied: checks("deny"),
        conditional: checks("conditional"),
        failed: checks("error"),
        filtered: counter!("portcullis_detection_filtered_total", "group" => group()),
    }
});

static SERVED: LazyLock<Decisions> = LazyLock::new(|| {
    let served = |by| counter!("portcullis_decisions_total", "group" => group(), "by" => by);
    Decisions {
        lease: served("lease"),
        waited: served("waited"),
        leader: served("leader"),
        unproven: served("unproven"),
    }
});

static WRITES: LazyLock<Writes> = LazyLock::new(|| {
    let writes = |result| counter!("portcullis_writes_total", "group" => group(), "result" => result);
    Writes {
        done: writes("done"),
        refused: writes("refused"),
        unknown: writes("unknown"),
        failed: writes("error"),
        seconds: histogram!("portcullis_write_seconds", "group" => group()),
        visibility: histogram!("portcullis_write_visibility_seconds", "group" => group()),
    }
});

static WATCHES: LazyLock<Watches> = LazyLock::new(|| Watches {
    event_sent: counter!("portcullis_watch_events_total", "group" => group()),
    too_slow: counter!("portcullis_watch_too_slow_total", "group" => group()),
});

struct Checks {
    allowed: Counter,
    conditional: Counter,
    denied: Counter,
    failed: Counter,
    filtered: Counter,
}

/// Counters of decision requests, by how freshness was established.
struct Decisions {
    /// Served under the read lease without waiting.
    lease: Counter,
    /// Served under the read lease after a wait.
    waited: Counter,
    /// Served after a read index from the leader.
    leader: Counter,
    /// The caller did not request linearizable consistency.
    unproven: Counter,
}

struct Writes {
    done: Counter,
    refused: Counter,
    unknown: Counter,
    failed: Counter,
    seconds: Histogram,
    /// Time from the commit of a write until no node can serve the state before it.
    visibility: Histogram,
}

struct Watches {
    event_sent: Counter,
    too_slow: Counter,
}

fn group() -> String {
    ROOT_GROUP.to_string()
}

pub(crate) fn not_authenticated() {
    counter!("portcullis_authentication_failures_total").increment(1);
}

pub(crate) fn not_authorized(method: &'static str) {
    counter!("portcullis_authorization_failures_total", "method" => method).increment(1);
}

pub(crate) fn decided(answered: &Result<(Answer, Served), DecideError>) {
    match answered {
        Ok((answer, served)) => {
            self::served(served.by);
            decided_as(&answer.decision);
        }
        Err(_) => CHECKS.failed.increment(1),
    }
}

/// Counts a decision request by how its freshness was established.
pub(crate) fn filter_denied() {
    CHECKS.filtered.increment(1);
}

pub(crate) fn served(by: ServedBy) {
    match by {
        ServedBy::Lease => SERVED.lease.increment(1),
        ServedBy::Waiting => SERVED.waited.increment(1),
        ServedBy::Leader => SERVED.leader.increment(1),
        ServedBy::Nothing => SERVED.unproven.increment(1),
    }
}

/// Counts a single check, or one item of a batch.
pub(crate) fn checked(answer: &Result<Answer, CheckError>) {
    match answer {
        Ok(answer) => decided_as(&answer.decision),
        Err(_) => CHECKS.failed.increment(1),
    }
}

fn decided_as(decision: &Decision) {
    match decision {
        Decision::Allow => CHECKS.allowed.increment(1),
        Decision::Deny => CHECKS.denied.increment(1),
        Decision::Conditional(_) => CHECKS.conditional.increment(1),
    }
}

pub(crate) fn wrote(written: &Result<Written, WriteError>, took: Duration) {
    match written {
        Ok(written) => {
            WRITES.done.increment(1);
            if let Acked::Everywhere { after_commit: Some(after_commit) } = written.acked {
                WRITES.visibility.record(after_commit);
            }
        }
        Err(WriteError::Refused { .. }) => WRITES.refused.increment(1),
        Err(WriteError::Unknown(_) | WriteError::Unconfirmed(_) | WriteError::UnexpectedOutcome) => {
            WRITES.unknown.increment(1);
        }
        Err(
            WriteError::NoLeader
            | WriteError::NoCluster
            | WriteError::LowDisk(_)
            | WriteError::TooManyPending(_)
            | WriteError::OverQuota(_)
            | WriteError::Crowded(_)
            | WriteError::AckTooEarly
            | WriteError::ClockDeviates(_)
            | WriteError::RightLost(_)
            | WriteError::RightsChanging
            | WriteError::GuardChanging
            | WriteError::Unproven(_)
            | WriteError::Unreachable(_)
            | WriteError::Failed(_),
        ) => WRITES.failed.increment(1),
    }
    WRITES.seconds.record(took);
}

pub(crate) fn event_sent() {
    WATCHES.event_sent.increment(1);
}

/// Counts a watcher that was disconnected because it stopped reading.
pub(crate) fn watcher_too_slow() {
    WATCHES.too_slow.increment(1);
}
