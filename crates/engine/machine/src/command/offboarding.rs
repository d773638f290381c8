//! Commands that deactivate, reactivate and offboard a subject.

pub(crate) mod deactivate_subject;
pub(crate) mod departure;
pub(crate) mod offboard_subject;
pub(crate) mod reactivate_subject;
