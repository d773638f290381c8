//! Commands for the audit log: signing keys, witnessed heads, erasure and alerts.

pub(crate) mod erase_subject;
pub(crate) mod raise_alert;
pub(crate) mod rotate_signing_key;
pub(crate) mod witness_head;
