//! What the transport and the service layer exchange about a call, so that neither depends on the other: its connection, its
//! timeout, its shard and the guard of its response.
//!
//! This crate is internal: its API may change in any release.

mod connection;
mod guard;
pub mod routing;
mod timeout;

pub use connection::ConnectionInfo;
pub use guard::{Guarded, ListGuard, ResponseGuard, StreamGuards};
pub use timeout::{DEADLINE_MAX, parse_timeout};
