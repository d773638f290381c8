//! A cluster of real processes on loopback, for tests.
//!
//! What is tested is the binary that users run, from outside: its flags, its exit status, its gRPC interface through
//! the client library. Nothing of a node is linked in, so nothing can be tested that a user could not do.
//!
//! Clusters of different tests run side by side, as far as [`schedule`] allows. Ports are free ones, data is in a temporary
//! folder, and only processes that were started here are signalled. When a test fails, the logs of its nodes are printed.

pub mod binary;
pub mod cluster;
pub mod dev;
pub mod node;
pub mod ports;
mod proving;
pub mod requests;
pub mod schedule;
pub mod wait;

pub use cluster::Cluster;
pub use node::Node;
