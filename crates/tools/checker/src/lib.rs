//! Histories of grants, revocations and checks, and the checker of the revocation guarantee. The fault-injection harness
//! and `portcullis verify` share it. The checker's tests are in the harness, beside those of its other checkers.
//!
//! All times are microseconds on one monotonic clock, rounded down. Rounding can at worst make two operations look
//! concurrent, so a checker that compares times strictly never infers a false order.
//!
//! The search for a linearization is left to the harness, because its dependencies do not belong in a node.

mod operation;
pub mod outcome;
pub mod revocation;

pub use operation::{Action, Answer, Key, Operation, Outcome};
