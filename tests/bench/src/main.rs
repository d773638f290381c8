//! Measures a release binary beside its references, and rewrites the comparison in `docs/reference/benchmarks.md`.
//!
//! Run it with `cargo xtask bench`. Every program listens on loopback only.

#![expect(clippy::cast_precision_loss, reason = "counts and sizes are far below 2^53")]

mod against;
mod aged;
mod alternatives;
mod bulk;
mod checks;
mod cluster;
mod compare;
mod containers;
mod decisions;
mod drive;
mod footprint;
mod gateway;
mod guards;
mod join;
mod json;
mod lookups;
mod mix;
mod moves;
mod node;
mod process;
mod production;
mod report;
mod roles;
mod scale;
mod servers;
mod shards;
mod stalls;
mod sync;
mod watches;
mod writes;

use std::num::NonZeroUsize;
use std::path::PathBuf;

use anyhow::{Result, ensure};
use clap::{Parser, ValueEnum};

use crate::compare::Schedule;
use crate::report::Report;

/// The groups that `--against` runs by default.
const COMPARED: &[Group] = &[Group::Checks, Group::Lookups, Group::Writes];

/// The programs to measure, and what to measure.
#[derive(Parser)]
struct Args {
    /// The release binary.
    #[arg(long)]
    portcullis: PathBuf,
    /// The etcd server, for `writes`.
    #[arg(long)]
    etcd: Option<PathBuf>,
    /// The SpiceDB server, for `alternatives` and `lookups`.
    #[arg(long)]
    spicedb: Option<PathBuf>,
    /// The OpenFGA server, for `alternatives` and `writes`.
    #[arg(long)]
    openfga: Option<PathBuf>,
    /// Another build, which is then the reference of `checks`, `lookups`, `writes`, `bulk` or `footprint`. The results are only printed.
    #[arg(long, alias = "baseline", value_name = "BINARY")]
    against: Option<PathBuf>,
    /// The number of relationships in the tenant of `moves`.
    #[arg(long, default_value_t = 1_000_000)]
    move_size: u32,
    /// The numbers of relationships in the tenant of `scale`, in millions.
    #[arg(long, value_delimiter = ',', default_values_t = [1, 10])]
    millions: Vec<usize>,
    /// Divides the sizes and rounds of most groups, for a trial. The results are then only printed.
    #[arg(long, default_value_t = NonZeroUsize::MIN)]
    scale_down: NonZeroUsize,
    /// The folder with `benchmarks.md`. Without it, the results are only printed.
    #[arg(long)]
    docs: Option<PathBuf>,
    /// The groups of measurements; all by default.
    groups: Vec<Group>,
}

#[derive(Clone, Copy, PartialEq, ValueEnum)]
enum Group {
    Checks,
    Containers,
    Alternatives,
    Protocols,
    Writes,
    Bulk,
    Guards,
    Decisions,
    Mix,
    Roles,
    Watches,
    Lookups,
    Footprint,
    Large,
    Shards,
    Moves,
    Aged,
    Join,
    Scale,
    Stalls,
    Sync,
}

impl Args {
    fn scaled(&self, full: usize) -> usize {
        full.div_ceil(self.scale_down.get())
    }

    /// Scales a number of rounds. An error needs at least two.
    fn rounds(&self, full: usize) -> usize {
        self.scaled(full).max(2)
    }

    fn schedule(&self) -> Schedule {
        let Schedule { rounds, warm_up } = Schedule::FULL;
        Schedule { rounds: self.rounds(rounds), warm_up: warm_up.div_f64(self.scale_down.get() as f64) }
    }

    fn docs_size(&self) -> Result<u32> {
        Ok(self.scaled(checks::DOCS_SIZE as usize).max(checks::DOCS_SIZE_MIN).try_into()?)
    }

    fn groups(&self) -> Result<&[Group]> {
        if self.groups.is_empty() {
            return Ok(if self.against.is_some() { COMPARED } else { Group::value_variants() });
        }
        let is_compared = |group: &Group| COMPARED.contains(group) || matches!(group, Group::Bulk | Group::Footprint);
        ensure!(
            self.against.is_none() || self.groups.iter().all(is_compared),
            "`--against` compares only `checks`, `lookups`, `writes`, `bulk` and `footprint`; run other groups without it"
        );
        Ok(&self.groups)
    }
}

#[tokio::main]
async fn main() -> Result<()> {
    if std::env::args().nth(1).as_deref() == Some(json::SERVE_EMPTY) {
        return json::serve_empty().await;
    }
    let args = Args::parse();
    for group in args.groups()? {
        let mut report = Report::default();
        Box::pin(measure(*group, &args, &mut report)).await?;
        if let Some(docs) = &args.docs
            && args.scale_down == NonZeroUsize::MIN
            && args.against.is_none()
        {
            report.write(docs)?;
        }
    }
    Ok(())
}

async fn measure(group: Group, args: &Args, report: &mut Report) -> Result<()> {
    match (group, &args.against) {
        (Group::Checks, Some(other)) => Box::pin(against::checks(args, other, report)).await?,
        (Group::Checks, None) => Box::pin(checks::run(args, report)).await?,
        (Group::Lookups, Some(other)) => Box::pin(against::lookups(args, other, report)).await?,
        (Group::Lookups, None) => Box::pin(lookups::run(args, report)).await?,
        (Group::Writes, Some(other)) => Box::pin(against::writes(args, other, report)).await?,
        (Group::Writes, None) => Box::pin(writes::run(args, report)).await?,
        (Group::Bulk, _) => Box::pin(bulk::run(args, report)).await?,
        (Group::Mix, _) => Box::pin(mix::run(args, report)).await?,
        (Group::Roles, _) => Box::pin(roles::run(args, report)).await?,
        (Group::Containers, _) => report.add_all(containers::run(&args.portcullis).await?),
        (Group::Alternatives, _) => report.add_all(alternatives::run(args).await?),
        (Group::Protocols, _) => report.add_all(checks::protocols(args).await?),
        (Group::Watches, _) => report.add_all(watches::run(&args.portcullis).await?),
        (Group::Footprint, _) => report.add_all(footprint::run(args).await?),
        (Group::Large, _) => report.add_all(checks::large(&args.portcullis).await?),
        (Group::Shards, _) => report.add_all(shards::run(&args.portcullis).await?),
        (Group::Moves, _) => report.add_all(moves::run(args).await?),
        (Group::Aged, _) => report.add_all(aged::run(args).await?),
        (Group::Guards, _) => Box::pin(guards::run(args, report)).await?,
        (Group::Decisions, _) => Box::pin(decisions::run(args, report)).await?,
        (Group::Join, _) => report.add_all(join::run(args).await?),
        (Group::Scale, _) => Box::pin(scale::run(args, report)).await?,
        (Group::Sync, _) => report.add_all(Box::pin(sync::run(args)).await?),
        (Group::Stalls, _) => report.add_all(Box::pin(stalls::run(args)).await?),
    }
    Ok(())
}
