//! One Raft group, its membership, and proof that a read is fresh. This is the only crate that depends on openraft.
//!
//! This crate connects the state machine in `machine`, the stores in `storage`, and the network behind [`Transport`].
//! Reads never use openraft's own read index or leader lease; see [`read_index`].
//!
//! This crate is internal: its API may change in any release.

#![cfg_attr(not(test), warn(clippy::wildcard_enum_match_arm))]

mod backstep;
mod candidacy;
pub mod clock;
mod confirm;
mod contact;
mod convert;
mod cut_off;
mod delay;
mod error;
mod followers;
mod group;
mod heartbeat;
mod hold_off;
mod leadership;
mod leases;
mod link;
mod log_sizes;
mod log_store;
mod lookahead;
mod members;
mod membership;
mod network;
mod octets;
pub mod offline;
mod overtake;
pub mod peer;
mod pipeline;
mod propose;
mod purge;
pub mod read_index;
mod replication;
mod retention;
mod routes;
mod snapshot;
mod snapshot_data;
mod speculate;
mod state_machine;
mod status;
mod tiebreak;
mod timing;
mod transport;
mod types;
mod verdict;
mod watchdog;
mod window;

pub use delay::{Part, Reached};
pub use error::{AnswerError, CallError, ReadError};
pub use group::{Application, Group, Options, Parts, StartError};
pub use leases::{Awaited, LeaseCounts, LeaseStatus, ReadWatermark, Ticket, Unsettled, View};
pub use lookahead::{Lookahead, ProposalBasis};
pub use members::decode_members;
pub use membership::MembershipError;
pub use propose::ProposeError;
pub use purge::PurgeError;
pub use replication::{PeerProgress, Replication};
pub use snapshot::spawn_blocking;
pub use status::{NodeRole, NodeStatus, Status};
pub use timing::Timing;
pub use transport::{Traffic, Transport, TransportError};
pub use types::{Ack, Acked, Peer, Proposed, Reply};
pub use window::{InFlight, TargetDelay, Window};

#[cfg(test)]
mod tests;
