//! The parts that every command of the `portcullis` binary shares: global options, connections, output and value parsers.
//!
//! This crate is internal to Portcullis and has no stable API.

pub mod backup;
pub mod connect;
mod global;
pub mod hardening;
pub mod output;
pub mod values;

pub use global::Global;
pub use output::Output;
