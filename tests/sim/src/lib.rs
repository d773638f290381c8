//! Deterministic simulation of the real node. Production code runs in one thread over a simulated network, clocks and
//! disks, with all randomness drawn from one seed. A seed replays a run exactly.
//!
//! The simulation plugs into the crates' own interfaces for connections ([`network`]), clocks ([`clocks`]), randomness
//! and log syncs ([`host`], [`disk`]). It uses turmoil's runtime, in which hosts run in turn for one millisecond each.
//!
//! Faults are injected from outside ([`fault`]) and at failpoints ([`trap`]). One seed in ten checks liveness on slow
//! links instead ([`bulk`]), and [`liveness`] checks it on drawn topologies. [`shards`] runs several Raft groups.
//!
//! The clients of [`client`] grant, revoke and check by calling the node directly. Those of [`generator`] send random
//! histories through the whole public API.
//!
//! Two things are not covered. A power loss only truncates files ([`disk`]). No client reads slowly, so no response waits
//! between its revalidation and its connection (`crates/api/transport/src/response_guard.rs`).

pub mod bandwidth;
pub mod bulk;
pub mod check;
pub mod client;
pub mod clocks;
pub mod coverage;
pub mod disk;
pub mod failpoints;
pub mod fault;
mod formation;
pub mod generator;
pub mod guards;
pub mod history;
pub mod host;
pub mod impairment;
mod late;
mod links;
pub mod liveness;
pub mod nemesis;
mod network;
pub mod passed;
pub mod regions;
pub mod run;
pub mod shards;
pub mod stalls;
pub mod time;
pub mod watcher;
pub mod world;
