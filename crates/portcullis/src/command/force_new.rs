//! `portcullis cluster force-new`.
//!
//! Recovers a cluster or a shard that has lost its majority, from the data of one stopped node.
//!
//! 1. Stage the survivor's state, including the log entries that it does not know to be committed.
//! 2. Choose the [`Goal`].
//! 3. Apply the archived changes that the survivor lacks, because they may be revocations.
//! 4. Have the operator confirm that the other members are stopped.
//! 5. Give the state its new identity, and commit it to the data folder.
//!
//! INVARIANT: changes that the backup location is known to hold are lost only with `--no-archive` or `--empty`.
//!
//! INVARIANT: nothing is committed without the confirmation. A majority that is only cut off would keep allowing revoked access.

use std::io::{self, IsTerminal};
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context, bail, ensure};
use clap::Args;
use portcullis_backup::archive::Archive;
use portcullis_backup::{Identities, Receipt, Store, catalog, source};
use portcullis_cli::{Output, output};
use portcullis_model::NodeId;
use portcullis_node::{Contents, Rebuild, ShardPlace};
use portcullis_pki::NodeCredentials;
use portcullis_storage::state::Continuity;
use serde_json::json;

use super::identity_file::IdentityFlag;
use super::losses::{self, LossFlags};
use super::new_cluster::{self, NewCluster};
use super::recovery_goal::{Goal, ShardFlags};
use crate::serve::backups::last_location;

/// What the operator types to confirm.
const CONFIRMATION: &str = "stopped";
/// Why the confirmation is needed.
const DANGER: &str = "a node that is only cut off may still belong to a majority, and would keep allowing access that \
                      the new cluster revokes";

/// `portcullis cluster force-new`.
#[derive(Args, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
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
    /// The cluster's `backup-to` location, whose later changes are applied. By default, the one that the node last had.
    #[arg(long, value_name = "FOLDER|s3://…", conflicts_with = "dry_run")]
    archive: Option<String>,
    /// Use only this node's data, although the backup location may hold later revocations.
    #[arg(long, conflicts_with_all = ["archive", "dry_run"])]
    no_archive: bool,
    #[command(flatten)]
    identity: IdentityFlag,
    #[command(flatten)]
    shards: ShardFlags,
    #[command(flatten)]
    losses: LossFlags,
    /// With `--shard`: give up all data of a shard that has no survivor and no backup. Its tenants start empty.
    #[arg(long, requires = "shard", conflicts_with_all = ["dry_run", "archive", "no_archive"])]
    empty: bool,
}

pub(super) async fn run(output: Output, flags: Flags) -> anyhow::Result<ExitCode> {
    new_cluster::confine(&flags.data_dir)?;
    new_cluster::interruptibly(Box::new(move || force_new(output, &flags))).await
}

fn force_new(output: Output, flags: &Flags) -> anyhow::Result<()> {
    let place = flags.shards.shard.as_ref().map(|name| ShardPlace::find(&flags.data_dir, name, None)).transpose()?;
    let mut rebuild = match &place {
        Some(place) if flags.empty => Rebuild::of_nothing(place)?,
        Some(ShardPlace { folder, shard, node, .. }) if !folder.join("log").exists() => {
            bail!(
                "node {node} has no data of shard `{}`: choose one of its members, or run `backup restore`",
                shard.name
            )
        }
        place => Rebuild::of_survivor(place.as_ref().map_or(&flags.data_dir, |place| &place.folder))?,
    };
    let mut contents = rebuild.contents()?;
    contents.members.extend(place.iter().flat_map(ShardPlace::others));
    let node = rebuild.node();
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
    let shard = place.as_ref().map(|place| place.shard.clone());
    let goal =
        place.map_or_else(|| flags.shards.root_goal(&mut rebuild, true), |place| Ok(Goal::Shard(Box::new(place))))?;
    if !flags.no_archive && !flags.empty {
        match flags.archive.clone().map_or_else(|| last_location(&flags.data_dir, shard.as_ref()), |given| Ok(Some(given)))? {
            Some(location) => catch_up(&mut rebuild, &location, &flags.identity.read()?).with_context(|| {
                format!(
                    "nothing was changed, because `{location}` may hold revocations that this node lacks: run `backup restore` \
                     on it instead, or give `--no-archive` to lose them"
                )
            })?,
            None if rebuild.store().reader().archived()?.is_some() => bail!(
                "nothing was changed, because the cluster had a change archive, which may hold revocations that this node \
                 lacks: give its `backup-to` location with `--archive`, or `--no-archive` to lose them"
            ),
            None => {}
        }
    }
    flags.losses.check(losses::stopped_shards(&mut rebuild, &goal)?)?;
    if !flags.confirm_others_stopped {
        confirm(if matches!(goal, Goal::Cluster(_)) {
            "all other nodes"
        } else {
            "the other members of the lost shard"
        })?;
    }
    let cluster = NewCluster::prepare(&mut rebuild, goal, key, &format!("forced from node {node}"))?;
    cluster.commit(rebuild)?;
    output::line(match output {
        Output::Json => cluster.json().to_string(),
        Output::Table | Output::Csv => cluster.text(&flags.data_dir),
    });
    Ok(())
}

/// Applies the archived changes that the survivor lacks. Fails if the location has any that cannot be applied.
fn catch_up(rebuild: &mut Rebuild, location: &str, identities: &Identities) -> anyhow::Result<()> {
    let Contents { series: cluster, last, .. } = rebuild.contents()?;
    let reached = || {
        let store = Store::open(location)?;
        ensure!(
            store.folder().is_none_or(std::path::Path::is_dir),
            "it does not exist here (`--archive` names another place)"
        );
        catalog::list(&store)?;
        Ok(store)
    };
    let store = match reached() {
        // Without an archive, each node may have a folder of its own.
        Err(error) if rebuild.store().reader().archived()?.is_none() => {
            eprintln!("warning: `{location}` may have a backup that is newer than this node: {error:#}");
            return Ok(());
        }
        store => store?,
    };
    if let Some(successor) = source::successors(&store, cluster, identities)?.first() {
        bail!("cluster {successor} has already been recovered from this one");
    }
    let archive = Archive::new(store.clone(), cluster);
    let reader = rebuild.store().reader();
    let archived = archive.head()?.and_then(|head| head.audit);
    if Receipt::is_forked(&store, cluster)? {
        eprintln!(
            "warning: later revocations may be missing: a copy of this cluster has made changes that `{location}` lacks"
        );
    }
    let chain = archive.chain(last, identities)?;
    let had_archive = reader.archived()?.is_some_and(|revision| revision.0 > 0);
    ensure!(chain.is_some() || !had_archive, "`{}` is missing (`--archive` names another place)", archive.location());
    if let Some(chain) = chain {
        let end = chain.end();
        let (changes, _) = chain.replay(rebuild.store(), None)?;
        if changes > 0 {
            rebuild.diverges_after(end);
            eprintln!("applied from the archive `{}`: {changes} changes, up to revision {end}", archive.location());
        }
    }
    let last = rebuild.contents()?.last;
    let receipt = Receipt::read(&store, cluster)?;
    for mark in archived.iter().chain(receipt.as_ref().map(|receipt| &receipt.audit)) {
        ensure!(reader.continuity(mark)? != Continuity::Forked, "it holds another history than this node's log");
    }
    if let Some(receipt) = &receipt {
        ensure!(receipt.archive.revision <= archive.end()?, "`{}` has lost changes", archive.location());
        ensure!(reader.continuity(&receipt.audit)? == Continuity::Continues, "the backup `{}` is newer", receipt.name);
    }
    // A scheduled backup may have a higher revision and no more changes.
    let is_newer =
        |backup: &catalog::Listed| backup.revision > last && receipt.as_ref().is_none_or(|it| it.name != backup.name);
    match catalog::list_of(&store, cluster)?.pop().filter(is_newer) {
        Some(newer) => bail!("the backup `{}` is newer", newer.name),
        None => Ok(()),
    }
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

pub(super) fn confirm(others: &str) -> anyhow::Result<()> {
    if !io::stdin().is_terminal() {
        bail!("nothing was changed: stop {others}, then add `--confirm-others-stopped`; {DANGER}");
    }
    eprint!("{DANGER}\ntype `{CONFIRMATION}` if {others} are stopped and cannot restart: ");
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    ensure!(answer.trim() == CONFIRMATION, "not confirmed, so nothing was changed");
    Ok(())
}
