//! Commands for webhooks and their delivery progress.

pub(crate) mod create_webhook;
pub(crate) mod delete_webhook;
pub mod event;
pub(crate) mod note_deliveries;
pub(crate) mod redeliver_events;
pub(crate) mod rotate_secret;
