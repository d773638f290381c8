//! Read leases, which let every node serve linearizable checks from its own replica.
//!
//! A replica that holds a lease may serve reads from its own state. A write is declared visible, and acknowledged, only
//! when no lease holder can still serve the state from before it: each holder has either registered the write, so that
//! its reads take it into account, or its lease has expired. A leader grants leases only while a recent Confirm round
//! with the voters proves its leadership, and a new leader declares nothing visible until all leases from earlier
//! leaders must have expired.
//!
//! The rules are numbered R1 to R12, and each is cited where it is implemented: R2 in [`round`] and [`LeadershipConfirmation`]; R3,
//! R5 and R8 in [`Leader`]; R5b in [`DirectAck`]; R1, R4, R6 and R9 in [`Holder`]; R7 in [`read`].
//!
//! Leader and holder are plain values. They take messages, log events and clock readings, and return messages and
//! decisions. The crate reads no clock, does no I/O and depends on no consensus library, so the model checker can drive
//! the same types that run in production.
//!
//! This crate is internal: its API may change in any release.

mod agreement;
mod clock;
mod configuration;
mod confirmation;
mod direct_ack;
mod fence;
mod grant;
mod holder;
mod leader;
mod log;
mod parameters;
mod quarantine;
pub mod read;
pub mod round;
mod session;
#[cfg(test)]
mod translation;
mod voter;

pub use agreement::{Agreement, Disagreement};
pub use clock::{Limit, Reading, Wait};
pub use configuration::{AssumedBounds, Configuration, Roster};
pub use confirmation::LeadershipConfirmation;
pub use direct_ack::{DirectAck, Listed, Stored};
pub use fence::{Fence, Promise};
pub use grant::{Grant, Refusal, Release, Request};
pub use holder::{Holder, REQUESTS_MAX, Refused, Registered};
pub use leader::{BASE_BEHIND_MAX, Leader};
pub use log::{Epoch, LogShape, Position};
pub use parameters::{Drift, LeaseBounds, Parameters, ParametersError};
pub use portcullis_fault::{Fault, Faults};
pub use voter::Voter;
