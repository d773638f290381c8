//! Writes: admission at the leader, stamping, and proposing to the Raft group.

pub(crate) mod bulk_removals;
mod dry_run;
pub(crate) mod fair_queue;
mod guards;
pub(crate) mod permits;
pub(crate) mod precompile;
pub(crate) mod propose;
mod traced;
pub(crate) mod write_budget;
pub(crate) mod write_request;
