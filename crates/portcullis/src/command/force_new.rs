//! `portcullis cluster force-new`.

use std::io::{self, IsTerminal};
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{bail, ensure};
use clap::Args;
use portcullis_model::NodeId;
use portcullis_node::{Contents, Rebuild};
use portcullis_pki::NodeCredentials;
use serde_json::json;

use super::new_cluster::{self, NewCluster};
use crate::args::Output;
use crate::output;

/// What the operator types to confirm.
const CONFIRMATION: &str = "stopped";
/// Why the confirmation is needed.
const DANGER: &str = "a node that is only cut off may still belong to a majority, and would keep allowing access that \
                      the new cluster revokes";

/// `portcullis cluster force-new`.
#[derive(Args, Debug)]
pub(crate) struct Flags {
    /// Data folder of the surviving node, which must be stopped.
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// Only show how far this node's log reaches, to compare it with other survivors.
    #[arg(long, conflicts_with = "confirm_others_stopped")]
    dry_run: bool,
    /// Confirm that all other nodes are stopped, not merely cut off, instead of being asked.
    #[arg(long)]
    confirm_others_stopped: bool,
}

/// Runs the command.
pub(super) async fn run(output: Output, flags: Flags) -> anyhow::Result<ExitCode> {
    new_cluster::confine(&flags.data_dir)?;
    new_cluster::interruptibly(Box::new(move || force_new(output, &flags))).await
}

fn force_new(output: Output, flags: &Flags) -> anyhow::Result<()> {
    let mut rebuild = Rebuild::of_survivor(&flags.data_dir)?;
    let (contents, node) = (rebuild.contents()?, rebuild.node());
    if flags.dry_run {
        output::line(match output {
            Output::Json => json!({
                "clusterId": contents.cluster.to_string(),
                "nodeId": node.0,
                "term": contents.term,
                "revision": contents.last.0,
                "committedRevision": contents.committed.0,
                "changedAt": contents.changed_at.to_string(),
                "members": contents.members.keys().map(|id| id.0).collect::<Vec<_>>(),
            })
            .to_string(),
            Output::Table | Output::Csv => describe(&contents, node),
        });
        return Ok(());
    }
    let key = NodeCredentials::read(&flags.data_dir)?.map(|credentials| credentials.cluster_key);
    eprintln!("{}", describe(&contents, node));
    if !flags.confirm_others_stopped {
        confirm()?;
    }
    let cluster = NewCluster::found(&mut rebuild, key, &format!("forced from node {node}"))?;
    cluster.commit(rebuild)?;
    output::line(match output {
        Output::Json => cluster.json().to_string(),
        Output::Table | Output::Csv => cluster.text(&flags.data_dir),
    });
    Ok(())
}

/// Says what the new cluster would have, and what it may lose.
fn describe(contents: &Contents, node: NodeId) -> String {
    let Contents { cluster, term, last, committed, changed_at, members, .. } = contents;
    let mut lines = vec![
        format!("node {node} of cluster {cluster}: term {term}, revision {last}, last change at {changed_at}"),
        "may be lost: every later write, including revocations that other nodes acknowledged".to_owned(),
    ];
    if committed < last {
        lines.push(format!(
            "kept: the entries after revision {committed}, although their callers may have been told that they failed"
        ));
    }
    let others = members.iter().filter(|(id, _)| **id != node);
    lines.extend(others.map(|(id, peer)| format!("must be stopped: node {id} at {}", peer.peer)));
    lines.join("\n")
}

fn confirm() -> anyhow::Result<()> {
    if !io::stdin().is_terminal() {
        bail!("nothing was changed: stop all other nodes, then add `--confirm-others-stopped`; {DANGER}");
    }
    eprint!("{DANGER}\ntype `{CONFIRMATION}` if all other nodes are stopped and cannot restart: ");
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    ensure!(answer.trim() == CONFIRMATION, "not confirmed, so nothing was changed");
    Ok(())
}
