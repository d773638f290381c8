//! `portcullis backup restore`.
//!
//! 1. If other nodes go on running, have the operator confirm that the members of the lost shard are stopped.
//! 2. Load a backup into a staging folder, and verify its state hash.
//! 3. Replay the change archive, and look for signs that later changes are missing.
//! 4. Choose the [`Goal`], and give the state its new identity.
//! 5. With `--to`, apply the later removals of access that the operator chose.
//! 6. Report what going back changes, and refuse the losses that the operator has not accepted.
//! 7. Delete the webhooks if asked to, and commit the state to the data folder.
//!
//! INVARIANT: the commit comes last, so no node can start on a state that lacks the chosen removals.

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context, anyhow, bail, ensure};
use clap::Args;
use portcullis_backup::source::Source;
use portcullis_backup::{BackedUpShard, BackupReader, Identities, Manifest};
use portcullis_cli::backup::progress_bar;
use portcullis_cli::{Output, output};
use portcullis_model::NodeId;
use portcullis_node::{Contents, ROOT_GROUP, Rebuild, RebuildError, ShardIdentity, ShardPlace};
use portcullis_pki::ClusterKey;

use super::identity_file::IdentityFlag;
use super::losses::{self, LossFlags, Rewind};
use super::new_cluster::{self, NewCluster};
use super::point_in_time::{Replay, ReplayFlags};
use super::recovery_goal::{Goal, ShardFlags};

/// The number of chunks, of about 1 MiB each, that are read ahead of the thread that writes the state.
const CHUNKS_AHEAD: usize = 8;

/// `portcullis backup restore`.
#[derive(Args, Debug)]
pub(crate) struct Flags {
    /// Backup to restore: a file, `s3://BUCKET/KEY`, or a folder or prefix, whose newest backup is used.
    #[arg(value_name = "FILE|s3://…")]
    source: String,
    /// Data folder to create. If it exists, it must be empty. With `--shard`, that of a node of the cluster, which may be running.
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// Id of the node that will use the folder. It may be one that the backed-up cluster used, unless its other nodes go on running.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..), required_unless_present = "shard", conflicts_with = "shard")]
    node_id: Option<u64>,
    #[command(flatten)]
    identity: IdentityFlag,
    #[command(flatten)]
    replay: ReplayFlags,
    /// Delete all webhooks, so that a drill or a copy sends nothing to the receivers of the original cluster.
    #[arg(long)]
    without_webhooks: bool,
    #[command(flatten)]
    shards: ShardFlags,
    #[command(flatten)]
    losses: LossFlags,
    /// With `--shard`, `--running-shards` or `--keep-nodes`: confirm that the other members of the lost shard or root are stopped.
    #[arg(long)]
    confirm_others_stopped: bool,
}

/// A backup and its archive, loaded into a staging folder.
pub(super) struct Staged {
    pub(super) rebuild: Rebuild,
    pub(super) replay: Replay,
    /// The backup, which has been read to its end, and its path or URL.
    pub(super) backup: BackupReader,
    pub(super) location: String,
}

pub(super) async fn run(output: Output, flags: Flags) -> anyhow::Result<ExitCode> {
    new_cluster::confine(&flags.data_dir)?;
    new_cluster::interruptibly(Box::new(move || restore(output, &flags))).await
}

fn restore(output: Output, flags: &Flags) -> anyhow::Result<()> {
    let identities = flags.identity.read()?;
    if flags.shards.keeps_cluster() && !flags.confirm_others_stopped {
        super::force_new::confirm("the other members of the lost shard")?;
    }
    let place = |backup: &Manifest| match (&flags.shards.shard, backup.shard.clone()) {
        (Some(given), Some(BackedUpShard { id, name, regions })) => {
            Ok(Some(ShardPlace::find(&flags.data_dir, given, Some(ShardIdentity { id, name, regions }))?))
        }
        (Some(given), None) => bail!("the backup is of the root, not of shard `{given}`: give that shard's location"),
        (None, Some(BackedUpShard { name, .. })) => {
            bail!("the backup is of shard `{name}`: give `--shard {name}` and the data folder of a node of the cluster")
        }
        (None, None) => Ok(None),
    };
    ensure!(
        flags.shards.shard.is_some() || !flags.shards.keeps_cluster() || !flags.replay.has_target(),
        "`--to` cannot take the root back while shards run, because they keep their later rights: leave it out, or restore the whole cluster"
    );
    let begin = |backup: &Manifest| {
        match place(backup)? {
        Some(ShardPlace { folder, shard, node, .. }) => Rebuild::empty(&folder, shard.id, node).map_err(|error| match error {
            RebuildError::NotEmpty { .. } => anyhow!(
                "node {node} has data of shard `{}`, which may be newer than the backup: run `cluster force-new --shard` there, \
                 or stop the node and move `{}` out of its data folder",
                shard.name,
                folder.display()
            ),
            error => error.into(),
        }),
        None => Ok(Rebuild::empty(&flags.data_dir, ROOT_GROUP, NodeId(flags.node_id.unwrap_or(1)))?),
    }
    };
    let mut staged = Staged::new(output, &flags.source, &identities, &flags.replay, &begin)?;
    let goal = match place(staged.backup.manifest())? {
        Some(place) => Goal::Shard(Box::new(place)),
        None => flags.shards.root_goal(&mut staged.rebuild, false)?,
    };
    let cluster = staged.prepare_and_check(output, goal, &flags.losses)?;
    let Staged { mut rebuild, replay, .. } = staged;
    let webhooks = keep_or_delete_webhooks(&mut rebuild, flags.without_webhooks)?;
    cluster.commit(rebuild)?;

    if output == Output::Json {
        let mut document = cluster.json();
        document["webhooks"] = webhooks.into();
        document["archive"] = replay.json();
        output::line(document);
        return Ok(());
    }
    let Contents { cluster: previous, last, changed_at, .. } = &cluster.previous;
    let what =
        flags.shards.shard.as_ref().map_or_else(|| format!("cluster {previous}"), |name| format!("shard `{name}`"));
    output::line(format!("restored {what} with its changes up to revision {last}, made at {changed_at}"));
    output::line(replay.text());
    if webhooks > 0 {
        output::line(format!("webhooks that resume delivery when the node starts: {webhooks}"));
    }
    output::line(cluster.text(&flags.data_dir));
    Ok(())
}

impl Staged {
    /// Loads the state into the rebuild that `begin` makes for a backup.
    pub(super) fn new(
        output: Output,
        source: &str,
        identities: &Identities,
        flags: &ReplayFlags,
        begin: &dyn Fn(&Manifest) -> anyhow::Result<Rebuild>,
    ) -> anyhow::Result<Self> {
        let source = Source::resolve(source, identities)?;
        let store = source.store();
        let mut names = flags.backups(&source).into_iter().peekable();
        let attempt = |name: &str| {
            let unreadable = || format!("cannot restore `{}`", store.locate(name));
            let mut backup = BackupReader::new(store.get(name)?, identities).with_context(unreadable)?;
            let archive = flags.open(store, backup.manifest(), identities)?;
            let mut rebuild = begin(backup.manifest())?;
            load(&mut rebuild, &mut backup).with_context(unreadable)?;
            anyhow::Ok((backup, store.locate(name), archive, rebuild))
        };
        let (backup, location, archive, mut rebuild) = loop {
            match attempt(&names.next().expect("INVARIANT: a source has a backup")) {
                Err(error) if names.peek().is_some() => flags.pass_over(error)?,
                loaded => break loaded?,
            }
        };
        let mut replay = flags.replay(output, archive, &mut rebuild)?;
        flags.check_newest(&source, &mut replay, &mut rebuild, identities)?;
        Ok(Self { rebuild, replay, backup, location })
    }

    /// Like [`Self::prepare`], but fails on a loss that the operator has not accepted.
    fn prepare_and_check(&mut self, output: Output, goal: Goal, accepted: &LossFlags) -> anyhow::Result<NewCluster> {
        let mut found = losses::stopped_shards(&mut self.rebuild, &goal)?;
        found.append(&mut self.replay.losses);
        let group = self.backup.manifest().group();
        let rewind = self.replay.choices().map(|_| Rewind::begin(&mut self.rebuild, group)).transpose()?;
        let cluster = self.prepare(goal)?;
        if let Some((rewind, choices)) = rewind.zip(self.replay.choices()) {
            found.extend(rewind.review(output, &mut self.rebuild, &cluster.goal, choices)?);
        }
        accepted.check(found)?;
        Ok(cluster)
    }

    /// Gives the state its new identity and applies the chosen removals, without committing.
    pub(super) fn prepare(&mut self, goal: Goal) -> anyhow::Result<NewCluster> {
        let key = self.backup.manifest().cluster_key.as_ref().and_then(|secret| ClusterKey::from_bytes(&secret.0));
        let cluster = NewCluster::prepare(&mut self.rebuild, goal, key, &self.replay.origin())?;
        self.replay.reapply(&mut self.rebuild)?;
        Ok(cluster)
    }
}

/// Makes the backup the staged state, and verifies it.
fn load(rebuild: &mut Rebuild, backup: &mut BackupReader) -> anyhow::Result<()> {
    let progress = progress_bar(backup.manifest().rows_estimate);
    let inbox = rebuild.store().inbox();
    let header = backup.manifest().header();
    let (sender, chunks) = std::sync::mpsc::sync_channel(CHUNKS_AHEAD);
    let received = std::thread::scope(|scope| {
        let writer = scope.spawn(move || inbox.load(&header, &mut chunks.into_iter()));
        // The reader verifies the state hash before it reports the end. Sending fails only if the writer has.
        while let Some(chunk) = backup.next_chunk()? {
            if sender.send(chunk).is_err() {
                break;
            }
            progress.set_position(backup.totals().rows);
        }
        drop(sender);
        anyhow::Ok(writer.join().expect("INVARIANT: writing the state does not panic")?)
    })?;
    Ok(rebuild.store().install(&received)?)
}

/// Returns the number of webhooks that remain.
fn keep_or_delete_webhooks(rebuild: &mut Rebuild, deletes: bool) -> anyhow::Result<usize> {
    if deletes {
        let webhooks: Vec<_> = rebuild.store().reader().view().resident.webhooks().keys().cloned().collect();
        for (tenant, id) in webhooks {
            rebuild.store().delete_webhook(tenant, id)?;
        }
        rebuild.store().publish()?;
    }
    Ok(rebuild.store().reader().view().resident.webhooks().len())
}
