//! `portcullis dev`: a local cluster in which each node is a separate process.

pub(crate) mod cluster;
mod ports;
mod secured;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, bail};
use clap::Args;
use serde::Serialize;
use tokio::signal::unix::{SignalKind, signal};

use crate::confined;
use crate::secret::Secret;
use cluster::{Cluster, NodeInfo, Plan};

const NODES_MAX: u16 = 9;

/// `portcullis dev`.
#[derive(Args, Debug)]
pub(crate) struct Flags {
    /// How many nodes.
    #[arg(long, default_value_t = 3)]
    nodes: u16,
    /// Keep data here; a second start finds it. Without, a temporary folder is removed at the end.
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// The first port: node i listens at base + 10 (i - 1), +1 for peers, +2 for HTTP. 0 takes free ports.
    #[arg(long, value_name = "PORT", default_value_t = 8620)]
    base_port: u16,
    /// What callers of `authzed.api.v1` have to give as their bearer token; without, any token will do.
    #[arg(long, value_name = "KEY")]
    authzed_key: Option<Secret>,
    /// Have nodes and callers prove who they are, over TLS, with certificates and a key that are made for it.
    #[arg(long, conflicts_with = "authzed_key")]
    secure: bool,
    /// Write where the nodes are to this file once all of them answer.
    #[arg(long, value_name = "FILE")]
    ready_file: Option<PathBuf>,
}

/// The contents of the ready file.
#[derive(Debug, Serialize)]
struct Ready<'a> {
    nodes: Vec<&'a NodeInfo>,
}

/// Runs the cluster until Ctrl-C.
pub(crate) async fn run(flags: &Flags) -> anyhow::Result<ExitCode> {
    let plan = plan(flags)?;
    confined::confine_files();
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let temporary;
    let folder = if let Some(folder) = &flags.data_dir {
        folder.as_path()
    } else {
        temporary = tempfile::Builder::new().prefix("portcullis-dev-").tempdir()?;
        temporary.path()
    };
    let mut cluster = Cluster::new(plan, folder);
    let ended = tokio::select! {
        ended = start_and_watch(&mut cluster, flags) => ended,
        _ = terminate.recv() => Ok(()),
        _ = interrupt.recv() => Ok(()),
    };
    cluster.stop().await;
    ended?;
    Ok(ExitCode::SUCCESS)
}

fn plan(flags: &Flags) -> anyhow::Result<Plan> {
    let nodes = flags.nodes;
    if nodes == 0 || nodes > NODES_MAX {
        bail!("--nodes: `{nodes}` is not possible: give 1 to {NODES_MAX}");
    }
    let authzed_key = flags.authzed_key.clone();
    Ok(Plan { nodes, base_port: flags.base_port, secure: flags.secure, authzed_key, inherit_settings: true })
}

/// Starts the nodes, prints their addresses, and reports those that exit. Returns only on an error.
async fn start_and_watch(cluster: &mut Cluster, flags: &Flags) -> anyhow::Result<()> {
    cluster.start().await?;
    let ready = Ready { nodes: cluster.running().collect() };
    announce(&ready);
    if let Some(secured) = cluster.secured() {
        secured.announce();
    }
    if let Some(file) = &flags.ready_file {
        write_atomically(file, &serde_json::to_string(&ready)?)?;
    }
    cluster.report_exits().await
}

fn announce(ready: &Ready<'_>) {
    println!("A cluster of {} nodes is ready; Ctrl-C stops it.", ready.nodes.len());
    for node in &ready.nodes {
        println!(
            "  node {}  clients {}  http {}  pid {}  data {}",
            node.id,
            node.client,
            node.http,
            node.pid.unwrap_or(0),
            node.data_dir.display()
        );
    }
    println!("Try:  portcullis --endpoint {} cluster status", ready.nodes[0].client);
}

/// Writes a file so that a process that waits for it never reads a part of it.
fn write_atomically(path: &Path, text: &str) -> anyhow::Result<()> {
    let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let mut file =
        tempfile::NamedTempFile::new_in(folder).with_context(|| format!("`{}` cannot be written", path.display()))?;
    std::io::Write::write_all(&mut file, text.as_bytes())?;
    file.persist(path).with_context(|| format!("`{}` cannot be written", path.display()))?;
    Ok(())
}
