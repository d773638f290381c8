//! `portcullis verify`: tests the revocation guarantee on a running cluster, while its operator injects faults.
//!
//! [`workload`] records a history in a temporary tenant, [`summary`] judges it with the harness's checker, and [`text`]
//! and [`page`] present the result.

mod page;
mod summary;
mod text;
mod workload;

use std::collections::BTreeSet;
use std::fs::File;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use clap::{Args, ValueEnum};
use futures::future::join_all;
use portcullis_cli::{Global, Output, connect, output, values};
use portcullis_client::{Client, Error, Kind, Options, v1};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::{Instant, sleep, timeout};

use summary::Summary;
use workload::{Endpoint, History};

/// The longest run. The history is kept in memory.
const DURATION_MAX: Duration = Duration::from_hours(1);
/// How long the deletion of the tenant is retried, for example until a partition has healed.
const CLEANUP_TIMEOUT: Duration = Duration::from_mins(1);
const CLEANUP_PAUSE: Duration = Duration::from_millis(500);

/// `portcullis verify`.
#[derive(Args, Debug)]
pub(crate) struct Flags {
    /// Duration of the run, at most 1h; Ctrl-C ends it early.
    #[arg(long = "for", value_name = "DURATION", default_value = "60s", value_parser = duration, allow_hyphen_values = true)]
    duration: Duration,
    /// File to write a self-contained HTML page with a timeline to.
    #[arg(long, value_name = "FILE")]
    report: Option<PathBuf>,
    /// Consistency mode of the checks.
    #[arg(long, value_name = "MODE", default_value = "linearizable")]
    consistency: Mode,
}

/// The consistency modes that need no token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Mode {
    /// Reflects every write acknowledged by any node.
    Linearizable,
    /// Like `linearizable`, but denies immediately if a pending write could change the decision.
    #[value(alias = "fail_closed")]
    FailClosed,
    /// The node's local state, which may be stale: expect violations.
    #[value(alias = "minimize_latency")]
    MinimizeLatency,
}

/// The signals that end a run early.
struct Interrupts([Signal; 2]);

pub(crate) async fn run(global: &Global, flags: &Flags) -> anyhow::Result<ExitCode> {
    if let Some(path) = &flags.report {
        probe(path).with_context(|| unwritable(path))?;
    }
    let tenant = format!("verify-{:012x}", rand::random::<u64>() >> 16);
    let cluster = connect::client(&global.endpoint, global)?.for_tenant(&tenant);
    cluster.verify_endpoints().await?;
    // A write that fails for a wrong port or a missing CA would leave it unknown whether the tenant exists.
    cluster.list_tenants(v1::ListTenantsRequest::default()).await.map_err(|error| setup_error(&tenant, &error))?;
    let endpoints = endpoints(global, &tenant).await?;
    let notes = Vec::from_iter(missing_nodes(&endpoints).await);
    output::warnings(&notes);

    let mut interrupts = Interrupts([signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?]);
    let create = v1::CreateTenantRequest { id: tenant.clone(), ..Default::default() };
    if let Err(error) = cluster.create_tenant(create).await {
        if error.reason() == "OUTCOME_UNKNOWN" {
            clean_up(&cluster, &tenant, &mut interrupts).await;
        }
        return Err(setup_error(&tenant, &error));
    }
    let history = record(&cluster, &tenant, endpoints, flags, &mut interrupts).await;
    let is_deleted = clean_up(&cluster, &tenant, &mut interrupts).await;
    let history = history.map_err(|error| setup_error(&tenant, &error))?;

    let summary = Summary { tenant, tenant_deleted: is_deleted, notes, ..Summary::of(&history) };
    let written = flags.report.as_ref().map(|path| {
        std::fs::write(path, page::render(&history, &summary).into_string()).with_context(|| unwritable(path))
    });
    match global.output {
        Output::Json => output::line(serde_json::to_string(&summary)?),
        Output::Table => text::print(&summary),
        Output::Csv => text::print_csv(&summary),
    }
    match written {
        // A violation keeps its exit status.
        Some(Err(error)) if summary.stale_answers > 0 => eprintln!("error: {error:#}"),
        Some(written) => written?,
        None => {}
    }
    Ok(ExitCode::from(summary.verdict.exit_status()))
}

fn duration(text: &str) -> anyhow::Result<Duration> {
    let duration = values::duration(text)?;
    if duration > DURATION_MAX {
        bail!("`{text}` is too long: give at most `1h`, and repeat the command for a longer test");
    }
    Ok(duration)
}

/// Tests that the report can be written, without changing an earlier one.
fn probe(path: &Path) -> std::io::Result<()> {
    let is_new = path.symlink_metadata().is_err();
    File::options().append(true).create(true).open(path)?;
    if is_new { std::fs::remove_file(path) } else { Ok(()) }
}

fn unwritable(path: &Path) -> String {
    format!("--report: cannot write `{}`: name a file in an existing, writable folder", path.display())
}

/// Returns one client for each node. A client would fail over between the hosts of a name, so each is an endpoint.
async fn endpoints(global: &Global, tenant: &str) -> anyhow::Result<Vec<Endpoint>> {
    let mut endpoints = Vec::new();
    let mut seen = BTreeSet::new();
    for given in &global.endpoint {
        let found = timeout(global.timeout, tokio::net::lookup_host(given)).await;
        // A name that does not resolve shows as an endpoint that does not answer.
        let addresses: BTreeSet<SocketAddr> = found.ok().and_then(Result::ok).into_iter().flatten().collect();
        // One IPv4 and one IPv6 address, as `localhost` has, are the same host.
        let ipv4 = addresses.iter().filter(|address| address.is_ipv4()).count();
        let mut global = global.clone();
        let mut nodes = vec![given.clone()];
        if ipv4 > 1 || addresses.len() - ipv4 > 1 {
            nodes = addresses.iter().map(SocketAddr::to_string).collect();
            if global.ca_file.is_some() && global.tls_server_name.as_ref().is_none_or(String::is_empty) {
                global.tls_server_name = given.rsplit_once(':').map(|(host, _)| host.to_owned());
            }
        }
        for address in nodes.into_iter().filter(|address| seen.insert(address.clone())) {
            let options = connect::options(std::slice::from_ref(&address), &global)?;
            let options = Options { tenant: tenant.to_owned(), max_decision_age: Duration::MAX, ..options };
            // A revocation that times out is repeated by the workload, possibly through another endpoint.
            let client = connect::client_with(options, &global)?.with_removal_timeout(global.timeout);
            endpoints.push(Endpoint { address, client });
        }
    }
    Ok(endpoints)
}

/// Returns a warning if some node of the cluster is not among the endpoints. Nodes are compared by id, because
/// one node has many addresses.
async fn missing_nodes(endpoints: &[Endpoint]) -> Option<String> {
    let statuses = join_all(endpoints.iter().map(|endpoint| endpoint.client.status(v1::StatusRequest {}))).await;
    let statuses: Vec<v1::StatusResponse> = statuses.into_iter().flatten().collect();
    let Some(nodes) = statuses.iter().map(|status| &status.nodes).max_by_key(|nodes| nodes.len()) else {
        return Some("no endpoint gave the cluster's status, so some nodes may not be checked".to_owned());
    };
    let reached: BTreeSet<u64> = statuses.iter().map(|status| status.answered_by).collect();
    // An endpoint that is silent may be any node. If it stays silent, the run is inconclusive.
    let checked = reached.len() + endpoints.len() - statuses.len();
    let all: Vec<&str> = nodes.iter().map(|node| node.client.as_str()).collect();
    (all.len() > checked).then(|| {
        format!("only {checked} of the cluster's {} nodes are checked: give `--endpoint {}`", all.len(), all.join(","))
    })
}

async fn record(
    cluster: &Client,
    tenant: &str,
    endpoints: Vec<Endpoint>,
    flags: &Flags,
    interrupts: &mut Interrupts,
) -> Result<History, Error> {
    workload::set_up(cluster).await?;
    let duration = humantime::format_duration(flags.duration);
    eprintln!("verifying for {duration} in the tenant `{tenant}`: inject faults now");
    let stop = async {
        // The run ends either way.
        let _ = timeout(flags.duration, interrupts.next()).await;
    };
    Ok(workload::run(endpoints, flags.consistency, stop).await)
}

fn setup_error(tenant: &str, error: &Error) -> anyhow::Error {
    let remedy = match error.kind() {
        Kind::Unavailable => "check --endpoint and --ca-file, and inject faults only after the run has started",
        Kind::Refused => "run it as an administrator of the cluster",
        Kind::Invalid | Kind::NotFound | Kind::AlreadyExists | Kind::TooMuch | Kind::Internal => "see `cluster status`",
    };
    anyhow!("nothing was verified, because the tenant `{tenant}` could not be set up ({remedy}): {error}")
}

/// Deletes the tenant and returns whether it is gone. If not, it prints how to delete it.
async fn clean_up(cluster: &Client, tenant: &str, interrupts: &mut Interrupts) -> bool {
    let problem = tokio::select! {
        deleted = delete(cluster, tenant) => match deleted {
            Ok(()) => return true,
            Err(error) => error.to_string(),
        },
        () = interrupts.next() => "interrupted".to_owned(),
    };
    eprintln!("warning: the tenant may be left: run `portcullis tenant delete {tenant}` ({problem})");
    false
}

async fn delete(cluster: &Client, tenant: &str) -> Result<(), Error> {
    let deadline = Instant::now() + CLEANUP_TIMEOUT;
    let mut is_first = true;
    loop {
        match cluster.delete_tenant(v1::DeleteTenantRequest { id: tenant.to_owned(), options: None }).await {
            Err(error) if error.kind() == Kind::Unavailable && Instant::now() < deadline => {}
            Err(error) if error.kind() != Kind::NotFound => return Err(error),
            Ok(_) | Err(_) => return Ok(()),
        }
        if std::mem::take(&mut is_first) {
            eprintln!("waiting up to a minute for the cluster, to delete the tenant `{tenant}`; Ctrl-C skips that");
        }
        sleep(CLEANUP_PAUSE).await;
    }
}

impl Interrupts {
    async fn next(&mut self) {
        let [interrupt, terminate] = &mut self.0;
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
    }
}
