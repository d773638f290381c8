//! Writes: admission at the leader, stamping, and proposing to the Raft group.

pub(crate) mod fair_queue;
pub(crate) mod propose;
pub(crate) mod write_budget;
pub(crate) mod write_request;
