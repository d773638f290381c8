//! The backup settings of a node.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, bail};
use portcullis_backup::{Recipients, Store};
use portcullis_bootstrap::durable_file;
use portcullis_machine::shard::ROOT_NAME;
use portcullis_node::ShardIdentity;
use portcullis_server::{BackupSchedule, Backups};
use portcullis_settings::Settings;

use crate::command::shard;

/// The longest interval, which is a year.
const EVERY_S_MAX: u64 = 366 * 24 * 60 * 60;

/// The file in the data folder that names the location, for `cluster force-new` and to notice that backups have stopped.
const LOCATION_FILE: &str = "backup-to";

/// Returns the location that the node of a data folder last had for the root, or for another shard.
pub(crate) fn last_location(data_dir: &Path, shard: Option<&ShardIdentity>) -> anyhow::Result<Option<String>> {
    let root = read(&data_dir.join(LOCATION_FILE))?;
    let Some(ShardIdentity { name, regions, .. }) = shard else { return Ok(root) };
    // The root's location may be outside the regions to which a shard is restricted.
    let beside_root = if regions.is_empty() {
        root.map(|root| format!("{}/shards/{name}", root.trim_end_matches('/')))
    } else {
        None
    };
    Ok(read(&shard_file(data_dir, name))?.or(beside_root))
}

fn shard_file(data_dir: &Path, name: &str) -> PathBuf {
    data_dir.join(format!("{LOCATION_FILE}.{name}"))
}

fn read(path: &Path) -> anyhow::Result<Option<String>> {
    match std::fs::read_to_string(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        read => read.map(Some).with_context(|| format!("cannot read `{}`", path.display())),
    }
}

/// Builds the backup configuration of a node that starts, and records its locations.
pub(super) fn start(settings: &Settings, data_dir: &Path) -> anyhow::Result<Backups> {
    let root = settings.backup_to.value.as_deref().map(|location| (data_dir.join(LOCATION_FILE), location));
    let shards = shard_locations(settings)?.into_iter().map(|(name, location)| (shard_file(data_dir, name), location));
    // A start without a setting keeps its file: the location may still be ahead of this node.
    for (path, location) in root.into_iter().chain(shards) {
        let location = if Store::is_url(location) {
            location.to_owned()
        } else {
            std::path::absolute(location)?.display().to_string()
        };
        if read(&path)?.as_ref() != Some(&location) {
            durable_file::replace(&path, location.as_bytes())
                .with_context(|| format!("cannot write `{}`", path.display()))?;
        }
    }
    let mut backups = get(settings)?;
    let stopped = |path: &Path, flag: &str| {
        format!(
            "backups were scheduled, and have stopped: start the node with `--{flag}LOCATION`, or delete `{}` and restart it \
             to do without them",
            path.display()
        )
    };
    for entry in std::fs::read_dir(data_dir).into_iter().flatten().flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        let path = entry.path();
        if name == LOCATION_FILE && backups.schedule.is_none() {
            backups.lacks_location = Some(stopped(&path, "backup-to "));
        } else if let Some((LOCATION_FILE, shard)) = name.split_once('.') {
            backups.stopped.insert(shard.to_owned(), stopped(&path, &format!("shard-backup-to {shard}=")));
        }
    }
    Ok(backups)
}

/// Builds the backup configuration, without accessing the destinations.
pub(crate) fn get(settings: &Settings) -> anyhow::Result<Backups> {
    let recipients = Recipients::parse(&settings.backup_recipient.value).context("backup-recipient")?;
    let locations = shard_locations(settings)?;
    if settings.backup_to.value.is_none() && locations.is_empty() {
        if !settings.backup_every_s.is_default() || !settings.backup_keep.is_default() {
            bail!("`backup-every-s` and `backup-keep` need a destination: add `--backup-to FOLDER|s3://…`");
        }
        if settings.archive_changes.value {
            bail!("`archive-changes` needs a destination: add `--backup-to FOLDER|s3://…`");
        }
    }
    let schedule = |setting, location| schedule(settings, &recipients, setting, location);
    let root = settings.backup_to.value.as_deref().map(|location| schedule("backup-to", location)).transpose()?;
    let mut backups = Backups::new(recipients.clone(), root);
    for (name, location) in locations {
        backups.shards.insert(name.to_owned(), schedule("shard-backup-to", location)?);
    }
    Ok(backups)
}

fn shard_locations(settings: &Settings) -> anyhow::Result<BTreeMap<&str, &str>> {
    let mut locations = BTreeMap::new();
    for given in &settings.shard_backup_to.value {
        let (name, location) = given.split_once('=').filter(|(name, _)| *name != ROOT_NAME).with_context(|| {
            format!("shard-backup-to: `{given}` is not allowed: give NAME=LOCATION for a shard other than the root")
        })?;
        shard::name(name).context("shard-backup-to")?;
        // A restore from a location must find one shard there.
        let others = locations.values().copied().chain(settings.backup_to.value.as_deref());
        if others.map(|other: &str| other.trim_end_matches('/')).any(|other| other == location.trim_end_matches('/')) {
            bail!("shard-backup-to: `{location}` is given twice: give each shard a location of its own");
        }
        if locations.insert(name, location).is_some() {
            bail!("shard-backup-to: shard `{name}` has two locations: give one");
        }
    }
    Ok(locations)
}

fn schedule(
    settings: &Settings,
    recipients: &Recipients,
    setting: &str,
    location: &str,
) -> anyhow::Result<BackupSchedule> {
    let every_s = settings.backup_every_s.value;
    if !(1..=EVERY_S_MAX).contains(&every_s) {
        bail!("backup-every-s: `{every_s}` is not allowed: use 1 to {EVERY_S_MAX}");
    }
    if settings.tls.value && recipients.is_empty() {
        bail!(
            "{setting}: a backup of a secured cluster contains the cluster key, so it must be encrypted: create a key \
             with `portcullis backup keygen FILE`, and pass its output as `--backup-recipient`"
        );
    }
    let store = Store::open(location).with_context(|| setting.to_owned())?;
    if let Some(why) = Store::mistyped_bucket(location) {
        tracing::warn!(setting, why, "backups stay on this machine");
    }
    if let (Some(folder), Some(data_dir)) = (store.folder(), &settings.data_dir.value)
        && std::path::absolute(folder)?.starts_with(std::path::absolute(data_dir)?)
    {
        bail!("{setting}: `{location}` is inside the data folder, and would be lost with it: choose another folder");
    }
    let keep = settings.backup_keep.value;
    let archives = settings.archive_changes.value;
    Ok(BackupSchedule { store, every: Duration::from_secs(every_s), keep, archives })
}
