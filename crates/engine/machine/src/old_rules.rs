//! The rules by which entries from before [`VERSION_MIN`](crate::VERSION_MIN) are applied.
//!
//! No node proposes such an entry, but a stored log may hold one that some replicas have applied and others have not. Every replica
//! must decide it alike, and signed audit heads depend on the result. So today's rule stands in place, with one early exit to here.
//! Only this crate and `storage` may name this module, which `cargo xtask lint` enforces.
//!
//! INVARIANT: stored logs replay by this code, so its results never change.

mod deletion;
mod elevation;
mod erasure;
pub(crate) mod locks;
pub(crate) mod narrowing;
pub(crate) mod offboarding;
pub(crate) mod relay;
pub(crate) mod shards;
mod versions;
pub(crate) mod wording;

pub use versions::*;
