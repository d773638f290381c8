//! A test harness that runs a cluster of real processes on loopback.
//!
//! Tests use the shipped binary from outside: its flags, its exit status, and its gRPC interface through the client
//! library. No node code is linked in, so a test can only do what a user can.
//!
//! The clusters of different tests run concurrently, as far as [`schedule`] allows. They use free ports and temporary
//! folders, and only processes started here are signalled. When a test fails, the logs of its nodes are printed.

pub mod binary;
pub mod cluster;
pub mod dev;
pub mod node;
pub mod ports;
pub mod requests;
pub mod schedule;
pub mod temporary;
mod tls;
pub mod wait;

pub use cluster::Cluster;
pub use node::Node;
