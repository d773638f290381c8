//! The workloads and their checkers.
//!
//! Each workload is a file that defines: its requests and responses, as a [`ClientAction`](crate::history::ClientAction); its setup,
//! client turn and final reads, as a [`Workload`]; its checkers, which are functions of the history; and a [`Kind`]
//! that ties these together and is listed here. `new_enemy` is the example to start from. Make every call through
//! `desk.ask`, which records it.

pub mod append;
pub mod audit;
pub mod backup;
pub mod bulk;
pub mod exact;
pub mod expiry;
pub mod guards;
pub mod keys;
pub mod new_enemy;
pub mod retry;
pub mod revocation;
pub mod watch;

use std::sync::Arc;

use futures::future::BoxFuture;

use crate::checker::Checker;
use crate::cluster::identities::AuthMode;
use crate::nemesis::Nemesis;
use crate::traffic::{Connections, SharedState, Worker};

/// The definition of a workload.
#[derive(Clone, Copy, Debug)]
pub struct Kind {
    /// The name.
    pub name: &'static str,
    /// A description of the workload.
    pub what: &'static str,
    /// Its checkers. Agreement between nodes is always checked as well.
    pub checkers: &'static [Checker],
    /// Instantiates the workload for one run.
    pub make: fn(Arc<SharedState>) -> Arc<dyn Workload>,
}

impl Kind {
    /// Returns the reason why a nemesis is incompatible with this workload, if it is.
    pub fn obstacle(&self, nemesis: Nemesis) -> Option<&'static str> {
        if self.name == expiry::KIND.name && nemesis == Nemesis::ClockRate {
            return Some(
                "its probe shifts the clocks into the future, where all of this workload's time windows have \
                 already ended",
            );
        }
        if nemesis == Nemesis::ClockWild && self.name != revocation::NAME {
            return Some(
                "it may cause stale decisions, which only the checkers of `revocation` can distinguish from \
                 other violations",
            );
        }
        if matches!(nemesis, Nemesis::Ocean | Nemesis::Move) && !self.has_shard() {
            return Some("it needs a shard besides the root, and this workload has none");
        }
        if self.has_shard() && matches!(nemesis, Nemesis::Leases | Nemesis::Operator | Nemesis::Snapshot) {
            return Some("it takes every node for a member of the root");
        }
        let lets_in = matches!(nemesis, Nemesis::Membership | Nemesis::Corrupt);
        if lets_in && self.name == backup::KIND.name {
            return Some("it retires nodes, and the restored cluster is rebuilt from all of the original ones");
        }
        (lets_in && self.callers() == AuthMode::Proven)
            .then_some("it adds nodes, each of which needs a join token in an authenticated cluster")
    }

    /// Returns whether the workload calls the HTTP APIs.
    pub fn uses_http(&self) -> bool {
        [revocation::JSON.name, revocation::AUTHZEN.name, revocation::OPENFGA.name].contains(&self.name)
    }

    /// Returns whether the workload's tenant is in a [shard](crate::cluster::shard).
    pub fn has_shard(&self) -> bool {
        [revocation::SHARD.name, keys::SHARD.name].contains(&self.name)
    }

    /// Returns whether the workload requires authentication.
    pub fn callers(&self) -> AuthMode {
        let secured = [keys::KIND.name, revocation::STREAM.name, revocation::LOCKS.name];
        if self.has_shard() || secured.contains(&self.name) { AuthMode::Proven } else { AuthMode::Believed }
    }
}

/// All workloads.
pub const ALL: &[Kind] = &[
    revocation::KIND,
    new_enemy::KIND,
    append::KIND,
    expiry::KIND,
    exact::KIND,
    watch::KIND,
    retry::KIND,
    keys::KIND,
    audit::KIND,
    bulk::KIND,
    backup::KIND,
    revocation::JSON,
    revocation::AUTHZEN,
    revocation::STREAM,
    revocation::SHARD,
    revocation::LOCKS,
    keys::SHARD,
    revocation::OPENFGA,
    guards::KIND,
];

/// A workload instance for one run.
pub trait Workload: Send + Sync {
    /// Creates the shared data, before any call is recorded.
    fn set_up(&self) -> BoxFuture<'_, anyhow::Result<()>>;

    /// Runs one turn of a client. Called repeatedly until the run ends; a long turn must poll [`Worker::is_stopped`].
    fn turn<'a>(&'a self, worker: &'a mut Worker) -> BoxFuture<'a, ()>;

    /// Does the final reads on a node, after all faults are healed and all clients have stopped.
    fn last_reads<'a>(&'a self, at: &'a Connections) -> BoxFuture<'a, ()>;
}

/// Returns the workload with this name.
pub fn find(name: &str) -> Option<&'static Kind> {
    ALL.iter().find(|kind| kind.name == name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_workload_and_nemesis_is_in_a_plan() {
        let lines = include_str!("../plans.txt").lines().filter(|line| !line.starts_with('#'));
        let words: Vec<&str> = lines.flat_map(str::split_whitespace).collect();
        let is_planned = |flag: &str, name: &str| {
            words.windows(2).any(|pair| pair[0] == flag && pair[1].split(',').any(|given| given == name))
        };
        for kind in ALL {
            assert!(is_planned("--workload", kind.name), "add the workload `{}` to plans.txt", kind.name);
        }
        for nemesis in Nemesis::ALL {
            assert!(is_planned("--nemesis", nemesis.name()), "add the nemesis `{}` to plans.txt", nemesis.name());
        }
    }
}
