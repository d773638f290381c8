//! `portcullis dev`: a local cluster in which each node is a separate process.
//!
//! This crate is internal to Portcullis and has no stable API.

mod cluster;
pub mod control;
pub mod demo;
mod network;
mod node;
mod ports;
mod regions;
mod sample;
mod secured;
mod socket_owner;

use std::collections::BTreeSet;
use std::io::IsTerminal;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, bail};
use clap::{Args, Subcommand};
use portcullis_cli::{Global, Output, hardening, output};
use portcullis_settings::secret::Secret;
use serde::Serialize;
use tokio::signal::unix::{Signal, SignalKind, signal};

use cluster::{Cluster, Plan};
use control::Request;
use node::NodeInfo;
use regions::Region;

const NODES_DEFAULT: u16 = 3;
const NODES_MAX: u16 = 9;
const SAMPLE_TIMEOUT: Duration = Duration::from_secs(20);

/// `portcullis dev`.
#[derive(Args, Debug)]
#[command(args_conflicts_with_subcommands = true)]
pub struct Flags {
    #[command(subcommand)]
    command: Option<Command>,
    /// Number of nodes. With more than three regions, the default is one per region.
    #[arg(long, default_value = "3", default_value_if("regions", clap::builder::ArgPredicate::IsPresent, None))]
    nodes: Option<u16>,
    /// Simulated regions; nodes are placed round-robin, and traffic between them is delayed as on real links.
    #[arg(long, value_name = "REGION,…", value_delimiter = ',', conflicts_with = "secure")]
    regions: Vec<Region>,
    /// Number of nodes that host the root shard; by default all. The others host only the shards that they are added to.
    #[arg(long, value_name = "N")]
    root_nodes: Option<u16>,
    /// Bandwidth limit for each direction of each link between regions, in Mbit/s.
    #[arg(long, value_name = "N", requires = "regions", value_parser = clap::value_parser!(u32).range(1..=100_000))]
    link_mbit: Option<u32>,
    /// Data folder, reused by later runs; by default a temporary folder that is removed on exit.
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// First port: node i listens at base + 10 (i - 1), +1 for peers and +2 for HTTP. 0 picks free ports.
    #[arg(long, value_name = "PORT", default_value_t = 8620)]
    base_port: u16,
    /// IP address of the client and HTTP listeners, such as 0.0.0.0 in a container; 127.0.0.1 by default. Beyond loopback,
    /// it needs `--secure` or `--insecure`.
    #[arg(long, value_name = "IP", conflicts_with = "regions")]
    bind: Option<IpAddr>,
    /// Allow `--bind` beyond loopback without authentication: anyone who can connect has every right.
    #[arg(long, requires = "bind", conflicts_with = "secure")]
    insecure: bool,
    /// Bearer token required from `authzed.api.v1` callers; by default any token is accepted.
    #[arg(long, value_name = "KEY")]
    authzed_key: Option<Secret>,
    /// Use TLS and authenticate nodes and callers, with generated certificates and a generated API key.
    #[arg(long, conflicts_with = "authzed_key")]
    secure: bool,
    /// Load a small example company into the tenant `default`, unless it already has a schema or roles.
    #[arg(long)]
    sample: bool,
    /// File to write the nodes' addresses to once all of them are ready; removed when they stop.
    #[arg(long, value_name = "FILE")]
    ready_file: Option<PathBuf>,
}

/// Commands for the running `dev --regions` cluster that `--endpoint` names.
#[derive(Debug, Subcommand)]
enum Command {
    /// Cut the links between some nodes and the rest of a `dev --regions` cluster; clients still reach every node.
    Partition {
        /// Ids of the nodes on one side; replaces any earlier partition.
        #[arg(value_name = "NODE", required = true, value_delimiter = ',')]
        nodes: Vec<u64>,
    },
    /// Restore all links of a `dev --regions` cluster.
    Heal,
}

/// The contents of the ready file.
#[derive(Debug, Serialize)]
struct Ready<'a> {
    nodes: Vec<&'a NodeInfo>,
    /// The URL of the first node's console.
    console: String,
}

/// Runs a cluster until it is interrupted, or changes the network of a running one.
pub async fn run(global: &Global, flags: &Flags) -> anyhow::Result<ExitCode> {
    match &flags.command {
        None => run_cluster(global.output, flags).await?,
        Some(Command::Partition { nodes }) => change_links(global, nodes).await?,
        Some(Command::Heal) => change_links(global, &[]).await?,
    }
    Ok(ExitCode::SUCCESS)
}

/// Cuts these nodes off from the others, or restores all links if there are none.
async fn change_links(global: &Global, isolated: &[u64]) -> anyhow::Result<()> {
    let isolated: BTreeSet<u64> = isolated.iter().copied().collect();
    let request = if isolated.is_empty() { Request::Heal } else { Request::Partition(isolated.clone()) };
    control::call(&global.endpoint, &request).await?.with_context(|| {
        format!(
            "no cluster with simulated links runs at `{}`: start one with `portcullis dev --regions us-east,eu-west,ap-southeast`, \
             or name one of its nodes with --endpoint",
            global.endpoint.join(",")
        )
    })?;
    let ids: Vec<String> = isolated.iter().map(u64::to_string).collect();
    match global.output {
        Output::Json => output::line(serde_json::json!({ "isolated": isolated })),
        Output::Table | Output::Csv if ids.is_empty() => output::line("All links are up."),
        Output::Table | Output::Csv => output::line(format_args!(
            "Cut off from the other nodes: {}. `portcullis dev heal` restores the links.",
            ids.join(", ")
        )),
    }
    Ok(())
}

/// Runs the cluster until Ctrl-C.
async fn run_cluster(output: Output, flags: &Flags) -> anyhow::Result<()> {
    let plan = plan(flags)?;
    hardening::confine_files();
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let hangup = signal(SignalKind::hangup())?;
    let temporary;
    let folder = if let Some(folder) = &flags.data_dir {
        hardening::check_writable(folder)?;
        folder.as_path()
    } else {
        temporary = tempfile::Builder::new()
            .prefix("portcullis-dev-")
            .tempdir()
            .context("cannot create a temporary folder: set TMPDIR to a writable one, or give --data-dir")?;
        temporary.path()
    };
    // A run that was killed could not remove its file.
    remove_ready_file(flags)?;
    let mut cluster = Cluster::new(plan, folder);
    let ended = tokio::select! {
        ended = start_and_watch(&mut cluster, output, flags, hangup) => ended,
        _ = terminate.recv() => Ok(()),
        _ = interrupt.recv() => Ok(()),
    };
    let removed = remove_ready_file(flags);
    cluster.stop().await;
    ended.and(removed)
}

/// Removes the ready file, so that it never names nodes that do not run.
fn remove_ready_file(flags: &Flags) -> anyhow::Result<()> {
    let Some(file) = flags.ready_file.as_ref().filter(|file| file.is_file()) else { return Ok(()) };
    std::fs::remove_file(file).with_context(|| format!("--ready-file: cannot remove `{}`", file.display()))
}

fn plan(flags: &Flags) -> anyhow::Result<Plan> {
    let bind = flags.bind.unwrap_or(Ipv4Addr::LOCALHOST.into());
    if !(bind.is_loopback() || flags.secure || flags.insecure) {
        bail!(
            "--bind: `{bind}` is not on loopback, and anyone who can connect would have every right: add `--secure`, or \
             `--insecure` if the network is trusted"
        );
    }
    let nodes = node_count(flags.nodes, &flags.regions)?;
    if let Some(count) = flags.root_nodes.filter(|count| !(1..=nodes).contains(count)) {
        bail!("--root-nodes: `{count}` is out of range for a cluster of {nodes}: use 1 to {nodes}, or change --nodes");
    }
    Ok(Plan {
        bind,
        nodes,
        root_nodes: flags.root_nodes,
        regions: flags.regions.clone(),
        link_mbit: flags.link_mbit,
        base_port: flags.base_port,
        secure: flags.secure,
        authzed_key: flags.authzed_key.clone(),
        inherit_settings: true,
    })
}

/// Returns the number of nodes to start, which gives every region at least one.
fn node_count(requested: Option<u16>, regions: &[Region]) -> anyhow::Result<u16> {
    let count = regions.len();
    let Some(needed) = u16::try_from(count).ok().filter(|needed| *needed <= NODES_MAX) else {
        bail!("--regions: {count} entries are too many: give at most {NODES_MAX}");
    };
    let nodes = requested.unwrap_or(needed.max(NODES_DEFAULT));
    if nodes == 0 || nodes > NODES_MAX {
        bail!("--nodes: `{nodes}` is out of range: use 1 to {NODES_MAX}");
    }
    if nodes < needed {
        bail!("--nodes: `{nodes}` leaves a region without a node: give at least {needed}, or fewer regions");
    }
    Ok(nodes)
}

/// Starts the nodes, prints their addresses, and reports those that exit. Returns only on an error, or if the terminal
/// was closed.
async fn start_and_watch(
    cluster: &mut Cluster,
    output: Output,
    flags: &Flags,
    mut hangup: Signal,
) -> anyhow::Result<()> {
    let had_terminal = std::io::stderr().is_terminal();
    let started = cluster.start().await;
    warn_of_overrides(cluster, flags);
    started?;
    if flags.sample && !Box::pin(sample::load(&cluster.client(1, SAMPLE_TIMEOUT)?, flags.secure)).await? {
        eprintln!("The tenant `default` already has a schema or roles, so the sample was not loaded.");
    }
    let nodes: Vec<&NodeInfo> = cluster.running().collect();
    let ready =
        Ready { console: format!("{}://{}/ui/", if flags.secure { "https" } else { "http" }, nodes[0].http), nodes };
    if output == Output::Json {
        let mut document = serde_json::to_value(&ready)?;
        if let Some(secured) = cluster.secured() {
            secured.describe(&mut document);
        }
        output::line(document);
    } else {
        announce(&ready);
        let outside = ready.nodes.iter().skip(flags.root_nodes.map_or(usize::MAX, usize::from));
        let outside: Vec<String> = outside.map(|node| node.id.to_string()).collect();
        if !outside.is_empty() {
            println!(
                "      portcullis --endpoint {} shard create NAME --nodes {}",
                ready.nodes[0].client,
                outside.join(",")
            );
        }
        if let Some(bind) = flags.bind.filter(|bind| !bind.is_loopback()) {
            let who = if flags.secure { "" } else { "; anyone who can connect has every right" };
            println!("The client and HTTP ports are open on {bind}{who}.");
        }
        if let Some(secured) = cluster.secured() {
            secured.announce();
        }
    }
    if let Some(file) = &flags.ready_file {
        write_atomically(file, &serde_json::to_string(&ready)?)?;
    }
    loop {
        tokio::select! {
            ended = cluster.report_exits() => return ended,
            _ = hangup.recv() => {}
        }
        // Closing the terminal also sends SIGHUP.
        if had_terminal && !std::io::stderr().is_terminal() {
            return Ok(());
        }
        cluster.signal(nix::sys::signal::Signal::SIGHUP);
        eprintln!("The nodes are reloading their settings; each reports the result in its node.log.");
    }
}

/// Warns of each setting in the environment or the configuration file that the nodes do not use.
fn warn_of_overrides(cluster: &Cluster, flags: &Flags) {
    let mut names = cluster.settings();
    let has_other_key = |key: &Secret| std::env::var("PORTCULLIS_AUTHZED_KEY").ok().as_deref() != Some(key.reveal());
    if flags.authzed_key.as_ref().is_some_and(has_other_key) {
        names.insert("authzed-key".to_owned());
    }
    for name in names {
        let Some(source) = portcullis_settings::inherited_source(&name) else { continue };
        let remedy = match name.as_str() {
            "listen" | "http-listen" | "advertise-client" => ": use --bind and --base-port",
            "peer-listen" => ": use --base-port",
            "data-dir" => ": use --data-dir",
            _ => "",
        };
        eprintln!("warning: `dev` overrides the setting `{name}` from {source}{remedy}");
    }
}

fn announce(ready: &Ready<'_>) {
    let count = ready.nodes.len();
    println!("A cluster of {count} {} is ready; Ctrl-C stops it.", if count == 1 { "node" } else { "nodes" });
    for node in &ready.nodes {
        println!(
            "  node {}{}  clients {}  http {}  pid {}  data {}",
            node.id,
            node.region.as_ref().map_or_default(|region| format!("  {region:<12}")),
            node.client,
            node.http,
            node.pid.unwrap_or(0),
            node.data_dir.display()
        );
    }
    println!("Console: {}", ready.console);
    println!("Try:  portcullis --endpoint {} cluster status", ready.nodes[0].client);
    if let [first, .., last] = ready.nodes[..]
        && first.region.is_some()
    {
        println!("      portcullis --endpoint {} bench revoke", first.client);
        println!("      portcullis --endpoint {} dev partition {}", first.client, last.id);
    }
}

/// Writes a file so that a process that waits for it never reads a part of it.
fn write_atomically(path: &Path, text: &str) -> anyhow::Result<()> {
    let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let mut file =
        tempfile::NamedTempFile::new_in(folder).with_context(|| format!("cannot write `{}`", path.display()))?;
    std::io::Write::write_all(&mut file, text.as_bytes())?;
    file.persist(path).with_context(|| format!("cannot write `{}`", path.display()))?;
    Ok(())
}
