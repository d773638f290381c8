//! `jepsen run --system`: selects a system other than Portcullis.

use clap::{Args, ValueEnum};
use portcullis_jepsen::system::spicedb::{Consistency, SpiceDb};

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

    /// Returns the system and its name in the report.
    pub(super) fn system(&self) -> (SpiceDb, String) {
        let (consistency, name) = match self.consistency {
            Freshness::MinimizeLatency => (Consistency::MinimizeLatency, "minimize-latency"),
            Freshness::Full => (Consistency::Full, "full"),
        };
        let system = SpiceDb { addresses: self.address.clone(), token: self.token.clone(), consistency };
        (system, format!("spicedb, {name}"))
    }
}
