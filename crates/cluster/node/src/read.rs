//! Reads: choosing a version that is fresh enough, and evaluating checks, lookups and lists on it.

pub(crate) mod access_reviews;
pub(crate) mod audit_log;
pub(crate) mod audit_records;
pub(crate) mod check;
pub(crate) mod contextual;
pub(crate) mod deactivations;
pub(crate) mod decide;
pub(crate) mod delegated;
pub(crate) mod elevation;
pub(crate) mod expand;
pub(crate) mod export;
pub(crate) mod hypothetical;
pub(crate) mod list;
pub(crate) mod lookup;
pub(crate) mod members;
pub(crate) mod names;
pub(crate) mod over;
mod overtake;
pub(crate) mod past;
pub(crate) mod routes;
pub(crate) mod stores;
pub(crate) mod suspended;
pub(crate) mod targets;
pub(crate) mod timestamp;
pub(crate) mod trace;
pub(crate) mod view;
pub(crate) mod worker_pool;
