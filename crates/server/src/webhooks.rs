//! Webhooks: the leader delivers change events to HTTP endpoints.
//!
//! The log serves as the outbox. Each webhook's position in it is part of the replicated state. The leader reads the
//! visible changes after that position, delivers them, and stores the new position at most once a second. A new leader
//! resumes from there, so every event is delivered at least once, always with the same id.

mod deliver;
mod event;
mod post;
mod service;

use portcullis_model::limit;
use portcullis_webhook::Allowed;
use portcullis_webhook::send::Sender;

pub(crate) use deliver::start_delivery;
pub(crate) use post::EventSender;
pub(crate) use service::Service;

/// Webhook delivery settings.
#[derive(Clone)]
pub struct Webhooks {
    sender: Sender,
    attempts_max: u32,
}

impl Webhooks {
    /// Additionally permits the `allowed` destinations, and gives up on an event after `attempts_max` attempts (at
    /// least one).
    pub fn new(allowed: Allowed, attempts_max: u32) -> Self {
        Self { sender: Sender::new(allowed), attempts_max }
    }
}

impl Default for Webhooks {
    fn default() -> Self {
        Self::new(Allowed::default(), limit::WEBHOOK_ATTEMPTS)
    }
}
