//! Commands for the cluster itself: identity, nodes, version, leases, time and history.

pub(crate) mod admit_node;
pub(crate) mod compact_history;
pub(crate) mod configure_leases;
pub(crate) mod initialise;
pub(crate) mod prune_audit;
pub(crate) mod prune_changes;
pub(crate) mod raise_version;
pub(crate) mod reset_time;
pub(crate) mod restore_cluster;
pub(crate) mod retire_node;
pub(crate) mod set_history_retention;
pub(crate) mod set_leader_preference;
pub(crate) mod settle_leases;
pub(crate) mod skip_entry;
