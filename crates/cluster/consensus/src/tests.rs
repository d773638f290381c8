//! Tests of the group over a test-controlled network.

mod deferred;
mod direct;
mod golden;
mod notes;
mod speculation;
mod stalled_answers;
pub(crate) mod suite;
pub(crate) mod wires;
