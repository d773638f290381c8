//! `jepsen run --system`: runs against a system other than Portcullis.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::ensure;
use clap::{Args, ValueEnum};
use portcullis_jepsen::cluster::make_folder;
use portcullis_jepsen::external::{Plan, run as run_plan};
use portcullis_jepsen::run::REPORT;
use portcullis_jepsen::system::spicedb::{Consistency, SpiceDb};
use portcullis_jepsen::workload::revocation;

use super::{output, run, tell};

#[derive(Debug, Args)]
pub(crate) struct Flags {
    /// The system to test with the same checkers; an external system is not started and gets no faults
    #[arg(long, value_enum, default_value = "portcullis")]
    system: Kind,
    /// The addresses of the external system's nodes, as `host:port`
    #[arg(long, value_delimiter = ',', required_if_eq("system", "spicedb"))]
    address: Vec<String>,
    /// The bearer token for the external system
    #[arg(long, default_value = "")]
    token: String,
    /// The consistency to request from the external system
    #[arg(long, value_enum, default_value = "minimize-latency")]
    consistency: Freshness,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Kind {
    /// A Portcullis cluster that is started for the run
    Portcullis,
    /// Any server that implements `authzed.api.v1`
    Spicedb,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Freshness {
    /// The lowest latency
    MinimizeLatency,
    /// Fully consistent
    Full,
}

impl Flags {
    pub(super) fn is_asked_for(&self) -> bool {
        self.system != Kind::Portcullis
    }
}

pub(super) fn run(flags: &run::Flags, elsewhere: &Flags) -> anyhow::Result<ExitCode> {
    ensure!(
        flags.workload.name == revocation::NAME,
        "an external system is supported by the workload `{}` only",
        revocation::NAME
    );
    make_folder(&flags.dir)?;
    let (consistency, name) = match elsewhere.consistency {
        Freshness::MinimizeLatency => (Consistency::MinimizeLatency, "minimize-latency"),
        Freshness::Full => (Consistency::Full, "full"),
    };
    let system = SpiceDb { addresses: elsewhere.address.clone(), token: elsewhere.token.clone(), consistency };
    let plan = Plan {
        system: format!("spicedb, {name}"),
        seed: flags.seed,
        clients: flags.clients,
        writes: flags.writes,
        time: Duration::from_secs(flags.time),
        revokes_min: flags.revokes_min,
        folder: flags.dir.canonicalize()?,
    };
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let assessment = runtime.block_on(run_plan(&plan, &system))?;
    output::line(plan.folder.join(REPORT).display());
    Ok(tell(&assessment))
}
