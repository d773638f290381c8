//! What the transport and the service layer exchange about a call, so that neither depends on the other: its connection, its
//! timeout, its shard, the guard of its response and the readiness of its node.
//!
//! This crate is internal: its API may change in any release.

mod connection;
mod guard;
mod readiness;
pub mod routing;
mod timeout;

pub use connection::ConnectionInfo;
pub use guard::{
    DECISIONS_MAX, Guarded, ListGuard, ResponseGuard, Revalidation, StreamGuards, decide_until_current,
    may_send_response,
};
pub use readiness::Readiness;
pub use timeout::{DEADLINE_MAX, parse_timeout};
