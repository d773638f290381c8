//! Spilled tenants, which have their relationships read from disk because they do not fit in memory.
//!
//! Roles, grants and the schema stay in memory. Relationships are read from a database snapshot taken when the version
//! was published, so a check sees the same data whether or not the tenant is spilled.
//!
//! Names are assigned keys for the duration of one evaluation: first those in the in-memory index, then those in the
//! pending-write overlay, then those that the evaluation encounters.

mod interner;
mod kinds;
mod reading;
mod rows;

use portcullis_model::TenantId;

pub use reading::Reading;

use super::db_snapshot::DbSnapshot;
use super::historical::Frozen;
use crate::resident::{TenantIndex, TenantOverlay};

/// A tenant at one version, with its relationships either in memory or on disk.
#[derive(Clone, Copy, Debug)]
pub enum Stored<'a> {
    Resident(&'a TenantIndex),
    Spilled(Spilled<'a>),
}

/// A tenant with its relationships on disk.
#[derive(Clone, Copy, Debug)]
pub struct Spilled<'a> {
    pub(super) tenant: &'a TenantId,
    pub(super) index: &'a TenantIndex,
    pub(super) snapshot: &'a DbSnapshot,
    /// The same snapshot as of the version, if it is newer.
    pub(super) past: Option<&'a Frozen>,
}

impl<'a> Stored<'a> {
    /// Returns the part of the tenant that is in memory.
    pub fn index(self) -> &'a TenantIndex {
        match self {
            Self::Resident(index) => index,
            Self::Spilled(spilled) => spilled.index,
        }
    }
}

impl<'a> Spilled<'a> {
    /// Creates a reader for one evaluation, or for several on one thread, which then share interned names. Any overlay
    /// applied to the reader must be `overlay`.
    pub fn read(self, overlay: Option<&'a TenantOverlay>) -> Reading<'a> {
        Reading::new(self, overlay)
    }
}
