//! Detection rules over changes and denials. The crate is pure: events in, alerts out.
//!
//! A [`Detector`] receives timestamped denials and activity events, and returns alerts for an operator to review. It
//! tracks a bounded number of the most recently seen subjects, so an attacker cannot exhaust memory with names.
//!
//! After a restart, or on another node, it may see the same events and raise the same alerts again. The receiver
//! deduplicates [`Alert`](portcullis_model::Alert)s by what they refer to.
//!
//! This crate is internal: its API may change in any release.

mod detector;
mod event;
mod limit;
mod lru;
mod rule;
mod rules;

pub use detector::{Detector, Raised};
pub use event::{Activity, ActivityKind, Denial};
pub use limit::{Limit, LimitError};
pub use rules::{RuleError, Rules};
