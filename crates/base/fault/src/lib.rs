//! Mutants and failpoints, which let the checkers show that they detect faults.
//!
//! A passing check is meaningful only if the check can fail. [`Faults`] and [`Points`] are ordinary values that are
//! passed to a node at startup. In release builds they are always empty.
//!
//! INVARIANT: a build without debug assertions cannot enable a mutant or observe a failpoint. The `planted-faults`
//! feature does not compile in such a build.
//!
//! This crate is internal: its API may change in any release.

mod fault;
mod plan;
mod point;
mod points;

pub use fault::{Fault, Faults};
pub use plan::{Act, Plan, PlanError};
pub use point::{Kind, NoSuchPoint, Point, SLOW_TENANT};
pub use points::{Failed, Hook, HookAction, Points};
