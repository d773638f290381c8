//! `portcullis openfga`.

mod compare;
mod copy;
mod source;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand};
use portcullis_cli::{Global, output};
use portcullis_client::Client;
use portcullis_model::Ulid;
use tokio::signal::unix::{SignalKind, signal};

use copy::Copy;
use source::Source;

/// How long to wait before asking for further changes.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// `portcullis openfga`.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Copy a store with its ID, its models and their IDs, its assertions and its tuples. The source is only read.
    Import(Import),
}

#[derive(Debug, Args)]
pub(crate) struct Import {
    /// URL of OpenFGA's HTTP API.
    #[arg(long, value_name = "URL")]
    from: String,
    /// ID of the store; needed if the server has several.
    #[arg(long, value_name = "ID")]
    store: Option<Ulid>,
    /// File with the source's preshared key or access token. It is read again for each request.
    #[arg(long, value_name = "FILE")]
    from_token_file: Option<PathBuf>,
    /// PEM file of the certificate authorities of the source, instead of the system's.
    #[arg(long, value_name = "FILE")]
    from_ca_file: Option<PathBuf>,
    /// Keep copying changes. To switch over, stop writing to OpenFGA, let the copy catch up, press Ctrl-C, and then write to
    /// Portcullis.
    #[arg(long)]
    follow: bool,
    /// At the end, send this many sampled checks to both sides, and exit with status 1 if any differ.
    #[arg(long, value_name = "COUNT")]
    compare: Option<std::num::NonZeroUsize>,
    /// If the store exists here, make its tuples those of the source. This undoes every write that was made only here.
    #[arg(long)]
    overwrite: bool,
    /// Leave out the tuples that cannot be copied, and name them. A ban among them no longer applies.
    #[arg(long)]
    skip_tuples: bool,
}

pub(crate) async fn run(client: &Client, global: &Global, Command::Import(flags): Command) -> anyhow::Result<ExitCode> {
    let source = Source::open(&flags).await?;
    let mut copy = Copy::begin(client, global, &source, &flags).await.map_err(with_remedy)?;
    copy.catch_up().await.map_err(with_remedy)?;
    if flags.follow {
        follow(&mut copy).await?;
    }
    let compared = match flags.compare {
        Some(count) => compare::sample(&mut copy, count.get()).await?,
        None => compare::Compared::default(),
    };
    let counts = [copy.models.len(), copy.tuples.len(), copy.changes, compared.checks, compared.differences.len()];
    let row = [source.store.id.clone()].into_iter().chain(counts.map(|count| count.to_string())).collect();
    output::rows(global.output, &["store", "models", "tuples", "changes", "compared", "different"], &[row]);
    output::warnings(&compared.differences);
    Ok(if compared.differences.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Copies changes until a signal arrives, and then those that were made before it.
async fn follow(copy: &mut Copy<'_>) -> anyhow::Result<()> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    eprintln!(
        "copied {} tuples; following changes: stop the writers of the source, then press Ctrl-C",
        copy.tuples.len()
    );
    loop {
        let is_last = tokio::select! {
            _ = interrupt.recv() => true,
            _ = terminate.recv() => true,
            () = tokio::time::sleep(POLL_INTERVAL) => false,
        };
        if is_last {
            // A source may list a change late, or never if its transaction commits out of order.
            return anyhow::Context::context(copy.reconcile().await, "the copy is unverified; repeat with --overwrite");
        }
        if let Err(error) = copy.catch_up().await {
            // The copy no longer knows which tuples are here, and a repetition could restore one that was deleted since.
            if is_outcome_unknown(&error) {
                return Err(with_remedy(error));
            }
            output::warnings(&[format!("{error:#}; retrying")]);
        }
    }
}

fn with_remedy(error: anyhow::Error) -> anyhow::Error {
    if is_outcome_unknown(&error) { error.context("the copy is incomplete; repeat with --overwrite") } else { error }
}

fn is_outcome_unknown(error: &anyhow::Error) -> bool {
    error.downcast_ref().is_some_and(|error: &portcullis_client::Error| error.reason() == "OUTCOME_UNKNOWN")
}
