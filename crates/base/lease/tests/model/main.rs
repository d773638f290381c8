//! Model-checks the lease protocol by exploring every order of events in small clusters, using the production types.
//!
//! Each slice is a cluster with bounds on its events. The rules must hold in every reachable state, and every mutant
//! must be detected in at least one slice.

#![expect(clippy::cast_possible_truncation, reason = "ids and indices of a model are small")]

mod answer;
mod configure;
mod direct;
mod load_order;
mod message;
mod node;
mod reading;
mod report;
mod slice;
mod slices;
mod state;
mod step;
mod system;

use std::process::ExitCode;

/// The checker allocates and frees millions of states.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let (flags, names): (Vec<&String>, Vec<&String>) = args.iter().partition(|arg| arg.starts_with("--"));
    report::run(
        flags.iter().any(|flag| *flag == "--deep"),
        names.first().map(|name| name.as_str()),
        names.get(1).map(|name| name.as_str()),
    )
}
