//! Whether a replica may answer calls.
//!
//! A replica's rows can be older than what the rest of the cluster knows. For example, a root is restored from Monday's backup. On
//! Tuesday, `acme` had moved to the shard `eu` and revoked Bob there. Until `eu` reports, the root would allow Bob from its old copy.
//!
//! The state is part of the [`View`](super::View), because rows are written before their view is published. A state that was read
//! from the rows could be [`ServeState::Ready`] while checks still read that old copy.
//!
//! The rules S5, V1 and V2 are those of [`portcullis_machine::shard::copy`] and [`portcullis_machine::shard::recovery`].

use portcullis_machine::VERSION_MIN;

use super::reader::Reader;
use super::reads::{Reads, StoreError};
use super::source::Source;
use super::table::Global;
use super::tables::cluster::{ID, VERSION};
use super::tables::shards::{PROGRESS, RECOVERY};
use crate::ROOT_GROUP;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ServeState {
    /// A replica of the root that has not applied the creation of the cluster. It does not know yet whether there are shards.
    Empty,
    /// A replica of another shard, whose copy of `system` may lack a revocation (S5 and V1).
    Forming,
    /// A recovered root that has yet to hear from a running shard, which may know of a revoked caller (V2). It lists all awaited shards.
    AwaitsRunningShards(Vec<String>),
    /// A replica whose active version is below [`VERSION_MIN`], so that its rules may have known faults or write no audit log.
    Upgrading,
    /// A recovered root that has yet to hear from these lost shards, which may have newer copies of its tenants (V2).
    AwaitsLostShards(Vec<String>),
    Ready,
    /// The group was recovered without this replica (V1). The node learns that from a peer, so no view has this state.
    Superseded,
}

impl ServeState {
    /// Returns the state of a replica that was in this state, and now has these rows.
    pub(super) fn next(&self, rows: &Reads) -> Result<Self, StoreError> {
        // A shard that the operator had not named makes a finished recovery pending again. The root has served by then, so stopping
        // it would protect nothing.
        if *self == Self::Ready {
            return Ok(Self::Ready);
        }
        Self::of(rows)
    }

    pub(super) fn of(rows: &Reads) -> Result<Self, StoreError> {
        let is_root = rows.keys.group == ROOT_GROUP;
        if !is_root && !rows.get(&PROGRESS, Global, ())?.is_some_and(|progress| progress.is_serving) {
            return Ok(Self::Forming);
        }
        if rows.get(&ID, Global, ())?.is_none() {
            return Ok(Self::Empty);
        }
        let recovery = if is_root { rows.get(&RECOVERY, Global, ())?.unwrap_or_default() } else { <_>::default() };
        Ok(if !recovery.running.is_empty() {
            Self::AwaitsRunningShards(recovery.awaited())
        } else if rows.get(&VERSION, Global, ())? < Some(VERSION_MIN) {
            Self::Upgrading
        } else if !recovery.lost.is_empty() {
            Self::AwaitsLostShards(recovery.awaited())
        } else {
            Self::Ready
        })
    }
}

impl Reader {
    /// Returns the state that was published with the latest view.
    pub fn serve_state(&self) -> ServeState {
        self.view().serve_state.clone()
    }
}
