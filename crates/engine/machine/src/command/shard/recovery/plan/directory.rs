//! The tenants that a copy of `system` lists, and what it means if one is missing.
//!
//! A deletion leaves no row. Back up the root at revision 10, delete `acme` at 12, and restore the root. The only sign of the deletion
//! is that a shard's copy of 12 does not list `acme`. But some copies omit tenants that exist, so each has a [`Coverage`].

use portcullis_model::{Revision, TenantId};

use crate::shard::copy::Row;
use crate::shard::recovery::Directory;

pub(super) struct CopiedDirectory {
    pub(super) owners: Directory,
    pub(super) coverage: Coverage,
}

/// The generations that a directory lists unless they were deleted.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Coverage {
    /// All of them, up to the copy's position.
    Complete,
    /// Those up to this revision. The copy is from a recovered root that still waited for lost shards, which may have later ones.
    Upto(Revision),
    /// None, so it tells of no deletion. Copies from before cluster version 11 have no directory.
    Legacy,
}

impl CopiedDirectory {
    pub(super) fn read(copy: &[Row]) -> Self {
        let owner =
            |row: &Row| if let Row::Owner(tenant, Some(owner)) = row { Some((tenant.clone(), *owner)) } else { None };
        let owners: Directory = copy.iter().filter_map(owner).collect();
        let upto = copy.iter().find_map(|row| if let Row::Recoveries(it) = row { Some(it.listed_upto) } else { None });
        // The root lists `default` in every directory, and `system` only in a complete one.
        let coverage = if owners.contains_key(&TenantId::system()) {
            Coverage::Complete
        } else if owners.contains_key(&TenantId::default_tenant()) {
            upto.filter(|upto| *upto > Revision(0)).map_or(Coverage::Legacy, Coverage::Upto)
        } else {
            Coverage::Legacy
        };
        Self { owners, coverage }
    }
}
