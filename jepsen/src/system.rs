//! The interface between the `revocation` workload and the system under test, which may be Portcullis or an external
//! system.
//!
//! The checkers are independent of the system, so an external one is checked by the same rules from the same kind of
//! history.

pub mod http;
pub mod portcullis;
pub mod restrictions;
pub mod spicedb;

use futures::future::BoxFuture;

use crate::history::{Action, Outcome};
use crate::workload::revocation::Access;

/// A system under test.
pub trait System: Send + Sync {
    /// Returns the node IDs.
    fn nodes(&self) -> Vec<u64>;

    /// Connects to a node.
    fn connect(&self, node: u64) -> anyhow::Result<NodeClients>;
}

/// Connections to one node, one for each timeout.
pub struct NodeClients {
    /// The node.
    pub node: u64,
    /// For checks.
    pub check: Box<dyn NodeClient>,
    /// For writes.
    pub write: Box<dyn NodeClient>,
    /// For writes with a short timeout.
    pub impatient: Box<dyn NodeClient>,
    /// For final reads.
    pub last: Box<dyn NodeClient>,
}

/// A connection to one node.
pub trait NodeClient: Send + Sync {
    /// Creates the data that all accesses share.
    fn set_up(&self) -> BoxFuture<'_, anyhow::Result<()>>;

    /// Creates the prerequisites of an access without granting it. Failures are not reported, because an unprepared
    /// access can be neither granted nor allowed.
    fn prepare(&self, access: Access) -> BoxFuture<'_, ()>;

    /// Grants or revokes an access.
    fn change(&self, access: Access, change: Change) -> BoxFuture<'_, Outcome>;

    /// Checks an access.
    fn check(&self, access: Access) -> BoxFuture<'_, Outcome>;

    /// Returns the name of the mechanism that grants and revokes an access.
    fn way(&self, access: Access) -> &'static str {
        access.way().name()
    }
}

/// The kind of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// Grants the access.
    Grant,
    /// Revokes the access.
    Revoke,
}

impl Change {
    /// Returns the corresponding history action.
    pub fn action(self) -> Action {
        match self {
            Self::Grant => Action::Grant,
            Self::Revoke => Action::Revoke,
        }
    }
}
