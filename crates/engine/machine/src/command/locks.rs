//! Commands that restrict a subject or an object: locks and risk scores.

pub(crate) mod create_lock;
pub(crate) mod delete_lock;
pub(crate) mod expire_locks;
pub(crate) mod set_risk;
