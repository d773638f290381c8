//! `portcullis bench`: how fast a running cluster is, beside a reference that is measured in the same run.
//!
//! Absolute figures drift on shared machines, so each one is reported with its ratio: checks beside the same client and
//! the same messages against a service that does nothing, writes beside a bare loop of `fdatasync`. The evaluation alone is
//! measured in this process, and checked: every question of a world has an answer that the world knows.

mod calls;
mod copy;
mod drive;
mod elevation;
mod evaluate;
mod neighbour;
mod print;
mod processor;
mod reference;
mod revoke;
mod world;

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, bail};
use clap::{Args, ValueEnum};
use portcullis_client::{Client, Options};
use serde::Serialize;

use crate::args::{Global, duration};
use crate::command;
use drive::{Load, Measured};
use world::{Parts, World};

pub(crate) use reference::serve_nothing;

/// Connections to each node that is measured.
const CONNECTIONS: usize = 4;
/// Callers at the most.
const CONCURRENCY_MAX: usize = 10_000;
/// How long is driven before it counts.
const WARM_UP: Duration = Duration::from_secs(1);

/// `portcullis bench`.
#[derive(Args, Clone, Debug)]
pub(crate) struct Flags {
    /// What to measure.
    what: What,
    /// The data that checks are made on; it is loaded into a tenant of its own unless it is there.
    #[arg(long, default_value = "docs")]
    world: world::Shape,
    /// How many relationships the world has, roughly; grants count as relationships.
    #[arg(long, value_name = "N", default_value_t = 153_000)]
    size: u32,
    /// How many checks are asked in one call.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    batch: u32,
    /// How many calls are under way at a time.
    #[arg(long, value_name = "C", default_value_t = 32)]
    concurrency: usize,
    /// Start so many calls a second, whether earlier ones have ended or not; without, each caller waits for its answer.
    #[arg(long, value_name = "R")]
    rate: Option<u32>,
    /// Ask each question over a connection of its own, which counts.
    #[arg(long)]
    new_connections: bool,
    /// Compare with this cluster, over plain connections: checks, or single writes; `neighbour` floods it, too. Without, checks are compared
    /// with a service that does nothing, and writes with syncs of a file.
    #[arg(long, value_name = "HOST:PORT,…", value_delimiter = ',')]
    reference: Vec<String>,
    /// How many entitlements there are, for `elevation`.
    #[arg(long, value_name = "N", default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(1..))]
    entitlements: u32,
    /// How many requests wait for somebody to agree, for `elevation`.
    #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..))]
    requests: u32,
    /// For `revoke`: also measure while an import runs at full speed. The imported relationships stay, in a tenant of their own.
    #[arg(long)]
    beside_import: bool,
    /// How long to measure.
    #[arg(long = "for", value_name = "DURATION", default_value = "10s", value_parser = duration)]
    period: Duration,
}

/// What is measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum What {
    /// Linearizable checks.
    Check,
    /// Relationships that are made, one a call; grants where the world has no schema.
    Write,
    /// Nineteen checks and one write in turn.
    Mixed,
    /// Relationships, a thousand a call.
    Load,
    /// Lookups of the documents that a user may view.
    Lookup,
    /// Checks and writes of a tenant, alone and beside another one that floods the cluster.
    Neighbour,
    /// Lists of requests and entitlements, how soon a grant counts that was asked for, and when it ends.
    Elevation,
    /// The evaluation of checks alone, and one node's copy of the world, without a cluster.
    Evaluate,
    /// Revocations at each endpoint, alone and back to back, beside the least time that the network allows.
    Revoke,
}

/// What was measured, beside its reference.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Report {
    #[serde(flatten)]
    measured: Measured,
    /// What the world is made of.
    world: Parts,
    /// How many checks or relationships a call was about; rates count these, the other figures calls.
    per_call: u32,
    reference: Measured,
    /// Of the rates; where relationships are loaded, of the calls to the turns of the loop.
    ratio_to_reference: f64,
}

/// Measures, and prints what came of it.
pub(crate) async fn run(global: &Global, flags: Flags) -> anyhow::Result<ExitCode> {
    if flags.beside_import && flags.what != What::Revoke {
        bail!("--beside-import applies to `bench revoke` only: leave it out");
    }
    if flags.concurrency == 0 || flags.concurrency > CONCURRENCY_MAX {
        bail!("--concurrency: `{}` is not possible: give 1 to {CONCURRENCY_MAX}", flags.concurrency);
    }
    if flags.size == 0 || flags.size > world::SIZE_MAX {
        bail!("--size: `{}` is not possible: give 1 to {}", flags.size, world::SIZE_MAX);
    }
    if flags.what == What::Revoke {
        revoke::run(global, &flags).await?;
        return Ok(ExitCode::SUCCESS);
    }
    if flags.what == What::Neighbour {
        print::beside(global.output, &neighbour::run(global, &flags).await?)?;
        return Ok(ExitCode::SUCCESS);
    }
    if flags.what == What::Elevation {
        print::elevated(global.output, &elevation::run(global, &flags).await?)?;
        return Ok(ExitCode::SUCCESS);
    }
    let world = World::new(flags.world, flags.size);
    if flags.what == What::Evaluate {
        print::evaluated(global.output, &evaluate::run(&world, flags.period)?)?;
        return Ok(ExitCode::SUCCESS);
    }
    let clients = clients(&global.endpoint, global)?;
    let clients = loaded(&world, &clients).await?;
    let load = Load { concurrency: flags.concurrency, rate: flags.rate, warm_up: WARM_UP, period: flags.period };
    let (call, per_call) = match flags.what {
        What::Check if flags.batch > 1 => (calls::batches(&world, flags.batch), flags.batch),
        What::Check if flags.new_connections => (calls::first_checks(&world), 1),
        What::Check => (calls::checks(&world), 1),
        What::Write => (calls::writes(&world), 1),
        What::Mixed => (calls::mixed(&world), 1),
        What::Load => (calls::loads(), calls::LOADED),
        What::Lookup => (calls::lookups(&world), 1),
        What::Evaluate | What::Neighbour | What::Elevation | What::Revoke => {
            unreachable!("INVARIANT: these were done above")
        }
    };
    let mut measured = load.drive(&clients, &global.endpoint, call).await;
    let (reference, ratio_to_reference) = match flags.what {
        What::Write if !flags.reference.is_empty() => {
            let reference = beside(&flags, global, &world, &load).await?;
            let ratio = measured.rate / reference.rate;
            (reference, ratio)
        }
        What::Write | What::Load | What::Evaluate | What::Neighbour | What::Elevation | What::Revoke => {
            let reference = reference::sync_loop(flags.period)?;
            let ratio = measured.rate / reference.rate;
            measured.rate *= f64::from(per_call);
            (reference, ratio)
        }
        What::Check | What::Mixed | What::Lookup => {
            let reference = beside(&flags, global, &world, &load).await?;
            measured.rate *= f64::from(per_call);
            let ratio = measured.rate / reference.rate;
            (reference, ratio)
        }
    };
    let report = Report { measured, world: world.parts(), per_call, reference, ratio_to_reference };
    print::report(global.output, &report)?;
    Ok(ExitCode::SUCCESS)
}

/// Drives the same at what is compared with; checks where that is a service that does nothing.
async fn beside(flags: &Flags, global: &Global, world: &World, load: &Load) -> anyhow::Result<Measured> {
    let plain =
        |endpoints: &[String]| (0..CONNECTIONS).map(|_| plain(endpoints, global)).collect::<anyhow::Result<Vec<_>>>();
    if !flags.reference.is_empty() {
        let clients = loaded(world, &plain(&flags.reference)?).await?;
        let calls = if flags.what == What::Write {
            calls::writes(world)
        } else if flags.new_connections {
            calls::first_checks(world)
        } else {
            calls::checks(world)
        };
        return Ok(load.drive(&clients, &flags.reference, calls).await);
    }
    let service = reference::Service::start().await?;
    let endpoints = std::slice::from_ref(&service.address);
    Ok(load.drive(&plain(endpoints)?, endpoints, calls::checks(world)).await)
}

/// The clients, for the tenant that the world is in.
async fn loaded(world: &World, clients: &[Client]) -> anyhow::Result<Vec<Client>> {
    let tenant = world.load(&clients[0]).await.context("the world cannot be loaded")?;
    Ok(clients.iter().map(|client| client.for_tenant(&tenant)).collect())
}

/// A client of what is compared with, which knows neither TLS nor callers.
fn plain(endpoints: &[String], global: &Global) -> anyhow::Result<Client> {
    let options = Options { timeout: global.timeout, tenant: global.tenant.clone(), ..Options::new(endpoints) };
    Ok(Client::new(options)?)
}

fn clients(endpoints: &[String], global: &Global) -> anyhow::Result<Vec<Client>> {
    (0..CONNECTIONS).map(|_| command::client(endpoints, global)).collect()
}
