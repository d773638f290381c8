//! The Portcullis client library, with failover, safe retries and a bound on decision age.
//!
//! A [`Client`] knows several nodes and calls the one with the lowest latency. When a node is unavailable, the client
//! retries on another node until the call's deadline, and a slow check is also sent to a second node. Most writes
//! carry an idempotency key so that a retry is not applied twice. Those that return a new secret or rotate a key do
//! not, and fail with `OUTCOME_UNKNOWN` if their response is lost. A decision that arrives more than `max_decision_age` after its request
//! was sent is discarded.
//!
//! ```no_run
//! use std::time::Duration;
//!
//! use portcullis_client::{Client, Options};
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let client = Client::new(Options::new(["127.0.0.1:8620"]))?;
//! let grant = client.grant("user:alice", "viewer", "document:plan", Some(Duration::from_secs(3_600))).await?;
//! assert!(client.is_allowed("user:alice", "view", "document:plan").await?);
//! client.revoke(&grant).await?;
//! assert!(!client.is_allowed("user:alice", "view", "document:plan").await?);
//! # Ok(())
//! # }
//! ```
//!
//! Each method lists its own errors, and [`Error`] describes those that all calls share.

#![warn(missing_docs)]
#![warn(clippy::missing_errors_doc)]

mod age;
mod calls;
mod check_stream;
mod check_watch;
mod client;
mod credential;
mod diagnosis;
mod endpoints;
mod error;
mod failover;
mod forwarded;
mod identity;
mod import;
mod node;
mod non_empty;
mod plain;
mod rpc;
mod shortcuts;
mod streams;
mod tls;
mod too_large;
mod watch;
mod write;

pub use calls::openfga::OpenFga;
pub use calls::{Messages, STREAM_TIMEOUT};
pub use check_stream::CheckStream;
pub use check_watch::CheckWatch;
pub use client::{Client, Options, ServerNameError};
pub use credential::{Certificate, Credential};
pub use error::{Error, Kind, OptionsError};
pub use non_empty::{EmptyValue, Filter, non_empty};
pub use portcullis_model::{Guard, ObjectKey, escape_id};
pub use portcullis_wire::{FieldMask, only_if, v1};
pub use tls::{TlsError, TrustBundle};
pub use watch::Watch;
