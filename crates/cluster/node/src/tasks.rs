//! Background tasks of a node.

pub(crate) mod alerts;
pub(crate) mod certificate_alarms;
pub(crate) mod compare;
pub(crate) mod erasure;
pub(crate) mod health;
pub(crate) mod issuer_alarms;
mod loading;
pub(crate) mod placement;
pub(crate) mod pruning;
pub(crate) mod replication;
pub(crate) mod retention;
pub(crate) mod scheduler;
pub(crate) mod settle;
pub(crate) mod supervise;
mod target_alarms;
pub(crate) mod upgrade;
pub(crate) mod webhooks;
