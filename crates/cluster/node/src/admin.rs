//! Cluster administration: initialisation, membership, leadership transfer and recovery.

pub(crate) mod address;
pub(crate) mod administer;
mod archive;
mod backup;
pub(crate) mod bootstrap;
pub(crate) mod handover;
pub(crate) mod identity;
pub(crate) mod lineage;
pub(crate) mod quorum;
pub(crate) mod rebuild;
pub(crate) mod recovery;
pub(crate) mod silence;
pub(crate) mod split;
mod tls_migration;
