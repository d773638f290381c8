//! `portcullis backup`.

mod create;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{File, OpenOptions};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, bail, ensure};
use clap::Subcommand;
use indicatif::HumanBytes;
use portcullis_audit::tree::hex;
use portcullis_backup::{Identities, Manifest, Store, catalog};
use portcullis_cli::{Global, Output, connect, output};
use portcullis_client::{Client, v1};
use portcullis_model::NodeId;
use portcullis_node::Rebuild;
use serde_json::{Value, json};

use super::identity_file::IdentityFlag;
use super::point_in_time::{ArchiveFlags, ReplayFlags};
use super::recovery_goal::Goal;
use super::restore::Staged;
use super::{all_shards, new_cluster};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Back up the running cluster at one revision, which includes every acknowledged write.
    Create(create::Flags),
    /// Show the backup schedule, its newest backup and the change archive, for each shard. Fails if any is failing or late.
    Status,
    /// Generate an age key for encrypting backups, and print its recipient.
    Keygen {
        /// The new identity file. Keep it outside the cluster: an encrypted backup is useless without it.
        file: PathBuf,
    },
    /// Restore a backup and the archived changes after it into a temporary folder, to check that they are whole. Needs no cluster.
    Verify {
        /// The backup. For a folder or a prefix, its newest backup.
        #[arg(value_name = "FILE|s3://…")]
        source: String,
        #[command(flatten)]
        identity: IdentityFlag,
        #[command(flatten)]
        archive: ArchiveFlags,
        /// Folder with room for the restored data, which is deleted afterwards. By default, `TMPDIR` or `/tmp`.
        #[arg(long, value_name = "DIR")]
        work_dir: Option<PathBuf>,
    },
    /// Build the data folder of a new single-voter cluster from a backup. Needs no cluster.
    Restore(Box<super::restore::Flags>),
    /// List the backups in a folder or under a prefix, oldest first. Needs no cluster and no key.
    List {
        /// The folder or prefix.
        #[arg(value_name = "FOLDER|s3://…")]
        location: String,
    },
}

pub(crate) async fn run(global: &Global, command: Command) -> anyhow::Result<ExitCode> {
    let output = global.output;
    match command {
        Command::Create(flags) => create::run(&connect(global).await?, output, flags).await?,
        Command::Status => status(&connect(global).await?, output).await?,
        Command::Keygen { file } => keygen(output, &file)?,
        Command::Verify { source, identity, archive, work_dir } => {
            let name = format!("portcullis-verify-{:016x}", rand::random::<u64>());
            let folder = work_dir.unwrap_or_else(std::env::temp_dir).join(name);
            new_cluster::confine(&folder).context("`backup verify` needs a temporary folder: give `--work-dir`")?;
            let work = move || verify(output, &source, &identity.read()?, &archive.into(), &folder);
            return new_cluster::interruptibly(Box::new(work)).await;
        }
        Command::Restore(flags) => return super::restore::run(output, *flags).await,
        Command::List { location } => list(output, &location)?,
    }
    Ok(ExitCode::SUCCESS)
}

async fn connect(global: &Global) -> anyhow::Result<Client> {
    let client = connect::client(&global.endpoint, global)?;
    super::verify_endpoints(&client).await?;
    Ok(client)
}

async fn status(client: &Client, output: Output) -> anyhow::Result<()> {
    let shards = all_shards::list(client, &[]).await?;
    let ask =
        async |shard: &all_shards::Shard| shard.client(client).get_backup_status(v1::GetBackupStatusRequest {}).await;
    let mut statuses = futures::future::join_all(shards.iter().map(ask)).await;
    if shards.len() == 1 {
        let status = statuses.remove(0)?;
        output::one(output, &status, describe);
        ensure!(status.problems.is_empty(), "{}", status.problems.join("; "));
        warn_unless(status.interval.is_some());
        return Ok(());
    }
    let is_scheduled = statuses.iter().flatten().any(|status| status.interval.is_some());
    let mut problems = Vec::new();
    for (all_shards::Shard { name, .. }, status) in shards.iter().zip(statuses) {
        let mut status = status.unwrap_or_else(|error| v1::GetBackupStatusResponse {
            problems: vec![error.to_string()],
            ..<_>::default()
        });
        if is_scheduled && status.interval.is_none() && status.problems.is_empty() {
            status
                .problems
                .push("it has no backups: start its nodes with `--backup-to` or `--shard-backup-to`".to_owned());
        }
        if output == Output::Json {
            let mut document = portcullis_wire::json::to_json(&status)?;
            document["shard"] = name.as_str().into();
            output::line(document);
        } else if status.interval.is_some() || status.problems.is_empty() {
            output::line(format!("shard     {name}\n{}\n", describe(&status)));
        }
        problems.extend(status.problems.iter().map(|problem| format!("shard `{name}`: {problem}")));
    }
    ensure!(problems.is_empty(), "{}", problems.join("; "));
    warn_unless(is_scheduled);
    Ok(())
}

fn warn_unless(is_scheduled: bool) {
    if !is_scheduled {
        output::warnings(&["the cluster makes no backups, so it cannot be restored if its disks are lost".to_owned()]);
    }
}

fn describe(status: &v1::GetBackupStatusResponse) -> String {
    let Some(interval) = &status.interval else {
        return "backups are not scheduled: start the nodes with `--backup-to`".to_owned();
    };
    let newest = status.newest.as_ref().map_or("-".to_owned(), |newest| {
        let time = newest.created_at.unwrap_or_default();
        let size = HumanBytes(newest.size_bytes);
        format!("{time}, revision {}, {size}\nfile      {}", newest.revision, newest.location)
    });
    let archive = status.archive_lag.as_ref().map_or("-".to_owned(), |lag| {
        format!("up to revision {}, lag {}", status.archived_revision, super::duration_text(lag))
    });
    format!(
        "location  {}\nevery     {}\nbackups   {} (keeping {})\nnewest    {newest}\narchive   {archive}",
        status.location,
        super::duration_text(interval),
        status.backups,
        status.keep
    )
}

fn keygen(output: Output, path: &Path) -> anyhow::Result<()> {
    let (identity, recipient) = portcullis_backup::generate_identity();
    if portcullis_input::is_stdin(path) {
        bail!("the key is not printed: give the path of a new file");
    }
    let write = |mut file: File| file.write_all(identity.as_bytes()).and_then(|()| file.sync_all());
    let written = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path).and_then(write);
    written.with_context(|| format!("cannot create `{}`: give a new file in a writable folder", path.display()))?;
    match output {
        Output::Json => output::line(json!({ "recipient": recipient })),
        Output::Table | Output::Csv => output::line(recipient),
    }
    Ok(())
}

fn verify(
    output: Output,
    source: &str,
    identities: &Identities,
    flags: &ReplayFlags,
    folder: &Path,
) -> anyhow::Result<()> {
    let load = || {
        let begin = |backup: &Manifest| Ok(Rebuild::empty(folder, backup.group(), NodeId(1))?);
        let mut staged = Staged::new(output, source, identities, flags, &begin)?;
        let contents = staged.rebuild.contents()?;
        let mut shards = BTreeSet::new();
        if staged.backup.manifest().shard.is_none() {
            shards = staged.rebuild.shards()?;
            staged.prepare(Goal::Cluster(shards.clone()))?;
        }
        anyhow::Ok((staged, contents, shards))
    };
    let (Staged { rebuild, replay, backup: reader, location }, contents, shards) =
        load().with_context(|| format!("`{source}` cannot be verified"))?;
    drop(rebuild);
    for loss in &replay.losses {
        eprintln!("warning: later revocations may be missing: {}", loss.text);
    }
    let manifest = reader.manifest();
    let totals = reader.totals();
    let mut facts = vec![
        ("location", json!(location)),
        ("cluster", json!(contents.cluster.to_string())),
        ("revision", json!(manifest.revision.0)),
        ("created", json!(manifest.created_at.to_string())),
        ("last change", json!(manifest.changed_at.to_string())),
        ("cluster version", json!(manifest.cluster_version)),
        ("encrypted", json!(reader.is_encrypted())),
        ("secured", json!(manifest.cluster_key.is_some())),
        ("rows", json!(totals.rows)),
        ("relationships", json!(totals.relationships)),
        ("state hash", json!(hex(&manifest.state_hash))),
        ("audit size", json!(manifest.audit_size)),
        ("audit root", json!(hex(&manifest.audit_root))),
    ];
    facts.extend(manifest.shard.as_ref().map(|shard| ("shard", json!(shard.name))));
    facts.extend(replay.facts(flags, &contents));
    // Only the settings of a shard's nodes say where its backups are.
    for shard in &shards {
        eprintln!(
            "warning: shard `{shard}` was not verified, because this backup holds only the root: run `backup verify` on its \
             location too, by default `shards/{shard}` under the root's"
        );
    }
    if !shards.is_empty() {
        facts.push(("unverified shards", json!(shards)));
    }
    if output == Output::Json {
        output::line(Value::Object(facts.into_iter().map(|(name, value)| (camel_case(name), value)).collect()));
        return Ok(());
    }
    output::line("the backup is intact: its checksums, state hash and audit root are correct");
    for (name, value) in facts {
        output::line(format!("{name:<16} {}", value.as_str().map_or_else(|| value.to_string(), str::to_owned)));
    }
    if replay.archive.is_some() {
        output::line(
            "earlier points were not checked: only `backup restore --to` reviews the access that would return",
        );
    }
    Ok(())
}

fn camel_case(name: &str) -> String {
    match name.split_once(' ') {
        Some((first, rest)) => format!("{first}{}{}", rest[..1].to_uppercase(), camel_case(&rest[1..])),
        None => name.to_owned(),
    }
}

fn list(output: Output, location: &str) -> anyhow::Result<()> {
    let store = Store::open(location)?;
    if store.folder().is_some_and(|folder| !folder.is_dir()) {
        bail!("`{location}` is not a folder: give the folder that holds the backups");
    }
    let mut shards = BTreeMap::new();
    let mut rows = Vec::new();
    for listed in catalog::list(&store)? {
        let shard = shards.entry(listed.cluster).or_insert_with(|| catalog::shard_of(&store, &listed)).clone();
        let created_at = portcullis_wire::wire_timestamp(listed.created_at);
        let cluster_id = listed.cluster.to_string();
        let location = store.locate(&listed.name);
        let bytes = listed.bytes;
        let revision = listed.revision.0;
        if output == Output::Json {
            let backup = v1::Backup { cluster_id, revision, created_at: Some(created_at), size_bytes: bytes, location };
            let mut document = portcullis_wire::json::to_json(&backup)?;
            document["shard"] = shard.unwrap_or_default().into();
            output::line(document);
            continue;
        }
        let size = if output == Output::Table { HumanBytes(bytes).to_string() } else { bytes.to_string() };
        let shard = shard.unwrap_or_else(|| "-".to_owned());
        rows.push(vec![created_at.to_string(), revision.to_string(), size, cluster_id, location, shard]);
    }
    output::rows(output, &["created", "revision", "size", "cluster", "location", "shard"], &rows);
    Ok(())
}
