//! Generates whole histories of calls to the public API, and checks every answer and every change.
//!
//! Requests are drawn from the protobuf descriptors ([`api`], [`request`]) and from a few names ([`values`]), so a new
//! RPC or field is sent without being listed, and calls collide. They reach the real listener, authentication and
//! node over HTTP/2 in memory ([`port`]). [`workload`] decides what is sent, and [`probes`] asks lagging nodes about
//! whatever has just changed.
//!
//! The generator runs between the steps of the simulation ([`session`]). It reads each change record as soon as any node
//! shows it, and keeps the facts of every revision ([`ledger`]). An answer is right if the naive [`model`] gives it at some
//! revision between its call and its return. [`checks`] lists the rules, and [`replay`] has those that no call shows.

mod api;
mod call;
mod callers;
mod checks;
pub mod coverage;
mod erasure;
mod export_edit;
mod features;
mod forwarding;
mod idp;
mod ledger;
mod model;
mod moves;
mod operator;
mod port;
mod probes;
mod replay;
mod replicas;
mod request;
mod restore;
mod run;
mod session;
mod shards;
mod values;
mod webhooks;
mod workload;

pub use callers::{key_set, sign, token, trusted};
pub(crate) use port::Port;
pub use run::{Mutant, Report, run};
pub use session::Finding;
