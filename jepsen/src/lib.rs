//! A fault-injection harness that tests the revocation guarantee: once a revocation returns, no node allows.
//!
//! It runs real binaries, each in its own network namespace where the machine supports it, and accesses them only from
//! outside, through the client library. Clients grant, revoke and check while nemeses partition the network and kill or
//! freeze nodes. Everything is recorded in a [`history`] and checked afterwards.
//!
//! The core is pure: [`history`], [`checker`], [`coverage`], [`verdict`] and the fault schedule, which is a function of
//! the seed. The outer layer owns processes, namespaces, sockets and the clock.
//!
//! INVARIANT: nothing passes untested. A run with too little coverage is rejected, a run that cannot be checked is
//! unknown, and faults that the machine does not support are reported and counted.

pub mod checker;
pub mod cluster;
pub mod coverage;
pub mod external;
pub mod hashes;
pub mod history;
pub mod injector;
pub mod messages;
pub mod mutants;
pub mod nemesis;
pub mod observer;
pub mod outcome;
pub mod recorder;
pub mod report;
pub mod run;
pub mod schedule;
pub mod system;
pub mod traffic;
pub mod verdict;
pub mod workload;
