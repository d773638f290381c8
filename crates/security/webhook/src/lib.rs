//! Webhook delivery to HTTP endpoints: ordering, retries, signatures and address restrictions.
//!
//! Everything except [`send`] is pure. An [`Outbox`] holds the undelivered events of one endpoint and decides what to
//! do next; its owner sends the event and reports the result. Each endpoint therefore receives one event at a time, in
//! log order, independently of other endpoints.
//!
//! INVARIANT: an event leaves an outbox only when it is delivered or dead-lettered, and [`Outbox::take_progress`] never
//! returns a position after an event that is neither. Resuming from a recorded position therefore misses no event.
//!
//! This crate is internal: its API may change in any release.

mod address;
mod outbox;
mod proxy;
mod secret;
pub mod send;

pub use address::{Allowed, Forbidden, Range, RangeError};
pub use outbox::{Failure, Next, Outbox, Progress, Settled, Waiting};
pub use proxy::{Proxy, ProxyError};
pub use secret::{Secret, SecretError, Secrets};
