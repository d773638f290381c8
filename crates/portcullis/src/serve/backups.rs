//! The backup settings of a node.

use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, bail};
use portcullis_backup::{Recipients, Store};
use portcullis_bootstrap::durable_file;
use portcullis_server::{BackupSchedule, Backups};
use portcullis_settings::Settings;

/// The longest interval, which is a year.
const EVERY_S_MAX: u64 = 366 * 24 * 60 * 60;

/// The file in the data folder that names the location, for `cluster force-new`.
const LOCATION_FILE: &str = "backup-to";

/// Returns the location that the node of a data folder last had.
pub(crate) fn last_location(data_dir: &Path) -> anyhow::Result<Option<String>> {
    let path = data_dir.join(LOCATION_FILE);
    match std::fs::read_to_string(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        read => read.map(Some).with_context(|| format!("cannot read `{}`", path.display())),
    }
}

/// Builds the backup configuration of a node that starts, and records its location.
pub(super) fn start(settings: &Settings, data_dir: &Path) -> anyhow::Result<Backups> {
    let backups = get(settings)?;
    let location = match backups.schedule.as_ref().map(|schedule| schedule.store.folder()) {
        Some(Some(folder)) => Some(std::path::absolute(folder)?.display().to_string()),
        Some(None) | None => settings.backup_to.value.clone(),
    };
    // A start without the setting keeps the file: the location may still be ahead of this node.
    if let Some(location) = location
        && last_location(data_dir)?.as_ref() != Some(&location)
    {
        let path = data_dir.join(LOCATION_FILE);
        durable_file::replace(&path, location.as_bytes())
            .with_context(|| format!("cannot write `{}`", path.display()))?;
    }
    Ok(backups)
}

/// Builds the backup configuration, without accessing the destination.
pub(crate) fn get(settings: &Settings) -> anyhow::Result<Backups> {
    let recipients = Recipients::parse(&settings.backup_recipient.value).context("backup-recipient")?;
    let Some(location) = &settings.backup_to.value else {
        if !settings.backup_every_s.is_default() || !settings.backup_keep.is_default() {
            bail!("`backup-every-s` and `backup-keep` need a destination: add `--backup-to FOLDER|s3://…`");
        }
        if settings.archive_changes.value {
            bail!("`archive-changes` needs a destination: add `--backup-to FOLDER|s3://…`");
        }
        return Ok(Backups::new(recipients, None));
    };
    let every_s = settings.backup_every_s.value;
    if !(1..=EVERY_S_MAX).contains(&every_s) {
        bail!("backup-every-s: `{every_s}` is not allowed: use 1 to {EVERY_S_MAX}");
    }
    if settings.tls.value && recipients.is_empty() {
        bail!(
            "backup-to: a backup of a secured cluster contains the cluster key, so it must be encrypted: create a key \
             with `portcullis backup keygen FILE`, and pass its output as `--backup-recipient`"
        );
    }
    let store = Store::open(location).context("backup-to")?;
    if let (Some(folder), Some(data_dir)) = (store.folder(), &settings.data_dir.value)
        && std::path::absolute(folder)?.starts_with(std::path::absolute(data_dir)?)
    {
        bail!("backup-to: `{location}` is inside the data folder, and would be lost with it: choose another folder");
    }
    let schedule = BackupSchedule {
        store,
        every: Duration::from_secs(every_s),
        keep: settings.backup_keep.value,
        archives: settings.archive_changes.value,
    };
    Ok(Backups::new(recipients, Some(schedule)))
}
