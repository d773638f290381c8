//! Downloads a backup from a node to a file or an object store.

use std::io::Write;
use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use futures::StreamExt;
use indicatif::{HumanBytes, ProgressBar, ProgressStyle};
use portcullis_backup::archive::Archive;
use portcullis_backup::{Receipt, Recipients, Store, StoreError, catalog};
use portcullis_client::{Client, Messages, v1};
use portcullis_model::{Revision, Timestamp};
use tokio::task::block_in_place;
use tokio::time::Instant;

/// How long a node may send nothing.
const SILENCE_MAX: Duration = Duration::from_mins(1);

/// The time between progress lines when there is no terminal.
const REPORT_EVERY: Duration = Duration::from_secs(5);

/// Stores a backup, and returns the last message with the file's location.
pub async fn create(
    client: &Client,
    destination: String,
    recipient: Vec<String>,
) -> anyhow::Result<v1::CreateBackupResponse> {
    // Checked here too, so that a secret key that is given by mistake is not sent.
    Recipients::parse(&recipient).context("--recipient")?;
    crate::output::warnings(Store::mistyped_bucket(&destination).as_slice());
    // Credentials that may only write cannot list.
    let is_prefix = || match block_in_place(|| catalog::is_prefix_in_use(&destination)) {
        Err(error) if !error.is_outage() => Ok(false),
        found => found,
    };
    let (store, name) = if catalog::is_container(&destination) || is_prefix()? {
        (Store::open(&destination)?, None)
    } else {
        let (store, name) = Store::of_object(&destination)?;
        // Credentials that may only write cannot look. `finish` refuses an existing name in any case.
        if block_in_place(|| store.exists(&name)).unwrap_or(false) {
            bail!("`{destination}` already exists: choose another name, or end a folder or a prefix with `/`");
        }
        (store, Some(name))
    };
    if name.is_none() {
        refuse_fork(client, &store).await?;
    }
    let mut tried = 0;
    loop {
        let stored = download(client, &store, name.clone(), recipient.clone()).await;
        tried += 1;
        let error = stored.as_ref().err().and_then(anyhow::Error::downcast_ref::<StoreError>);
        let starts_again =
            matches!((error, &name), (Some(StoreError::UploadLost(_)), _) | (Some(StoreError::Exists(_)), None));
        if !starts_again || tried == catalog::NAMES_TRIED_MAX {
            return stored;
        }
        tokio::time::sleep(catalog::NEXT_NAME_AFTER).await;
    }
}

/// Fails if `store` is the cluster's backup location and may hold another history, because a restore would choose the new file.
async fn refuse_fork(client: &Client, store: &Store) -> anyhow::Result<()> {
    let contents = block_in_place(|| Ok::<_, StoreError>((catalog::list(store)?, Archive::clusters(store)?)));
    let (listed, archives) = match contents {
        Ok((listed, archives)) if listed.is_empty() && archives.is_empty() => return Ok(()),
        // Credentials that may only write cannot list.
        Err(error) if !error.is_outage() => (Vec::new(), Vec::new()),
        contents => contents?,
    };
    let has_schedule = || {
        !archives.is_empty()
            || listed.last().is_some_and(|last| block_in_place(|| Receipt::exists(store, last.cluster)).unwrap_or(true))
    };
    let status = match client.get_backup_status(v1::GetBackupStatusRequest {}).await {
        Ok(status) => status,
        Err(error) => {
            let problem = format!("{}: {error}", StoreError::Unexamined(store.to_string()));
            ensure!(!has_schedule(), "{problem}: try again, or back up to another location");
            eprintln!("warning: {problem}");
            return Ok(());
        }
    };
    // The node may know a folder by another path.
    let is_own = status.location == store.to_string()
        || match &status.newest {
            Some(newest) => listed.iter().any(|backup| newest.location.ends_with(&backup.name)),
            None => store.folder().is_some() && !Store::is_url(&status.location) && has_schedule(),
        };
    if !is_own {
        return Ok(());
    }
    let forked = StoreError::Forked(status.location.clone()).to_string();
    let is_forked = status.problems.iter().any(|problem| problem.ends_with(&forked));
    ensure!(!is_forked, "{forked}, or back up to another location");
    let unexamined = StoreError::Unexamined(status.location).to_string();
    if let Some(problem) = status.problems.iter().find(|problem| problem.starts_with(&unexamined)) {
        bail!("{problem}: try again, or back up to another location");
    }
    Ok(())
}

/// Stores one backup under `name`, or under a generated name.
async fn download(
    client: &Client,
    store: &Store,
    name: Option<String>,
    recipients: Vec<String>,
) -> anyhow::Result<v1::CreateBackupResponse> {
    let mut parts = client.create_backup(v1::CreateBackupRequest { recipients }).await?;
    let first = next(&mut parts).await?;
    let needs_mark = first.encrypted && name.is_none();
    let name = match name {
        Some(name) => name,
        None => generated_name(first.backup.as_ref()).context("the node did not describe the backup")?,
    };
    let mut upload = store.create(&name)?;
    let bar = progress_bar(first.rows_estimate);
    let mut reported = Instant::now();
    let mut part = first;
    let mut bytes = 0;
    while !part.complete {
        part = next(&mut parts).await.context("the backup was interrupted, and no file was written")?;
        if let Err(error) = block_in_place(|| upload.write_all(&part.data)) {
            // The store's own error tells whether to start again.
            return Err(error.downcast::<StoreError>()?.into());
        }
        // Lets a signal take effect even if the next message is already there.
        tokio::task::yield_now().await;
        bytes += part.data.len() as u64;
        bar.set_position(part.rows);
        bar.set_message(HumanBytes(bytes).to_string());
        if bar.is_hidden() && reported.elapsed() >= REPORT_EVERY {
            reported = Instant::now();
            eprintln!("{} of about {} rows, {}", part.rows, bar.length().unwrap_or_default(), HumanBytes(bytes));
        }
    }
    let backup = part.backup.as_mut().filter(|backup| backup.size_bytes == bytes);
    backup.context("the node sent a different size than it reported: no file was written")?.location =
        store.locate(&name);
    // The mark comes first, so that no node sees the backup without it.
    if needs_mark && let Err(error) = write_mark(client, store, &name).await {
        if error.downcast_ref().is_some_and(StoreError::is_outage) {
            return Err(error);
        }
        // This may be the last backup of a cluster that has just failed.
        eprintln!(
            "warning: the backup has no mark, so a cluster whose data folder is put back may overlook it: {error:#}"
        );
    }
    block_in_place(|| upload.finish())?;
    Ok(part)
}

/// Records the history of a backup that nodes cannot decrypt. The head is read after the backup, and so includes it.
async fn write_mark(client: &Client, store: &Store, name: &str) -> anyhow::Result<()> {
    let head = client.get_tree_head(v1::GetTreeHeadRequest::default()).await?.head.unwrap_or_default();
    let root = <[u8; 32]>::try_from(&head.root_hash[..]).context("the node sent no audit root")?;
    Ok(block_in_place(|| catalog::write_audit_mark(store, name, head.tree_size, root))?)
}

/// Returns a bar that is shown only on a terminal, and cleared when it is dropped.
pub fn progress_bar(rows_estimate: u64) -> ProgressBar {
    let style = ProgressStyle::with_template("{bar:30} {human_pos} of about {human_len} rows, {elapsed} {msg}");
    ProgressBar::new(rows_estimate).with_style(style.expect("INVARIANT: the template is valid"))
}

async fn next(parts: &mut Messages<v1::CreateBackupResponse>) -> anyhow::Result<v1::CreateBackupResponse> {
    let part = tokio::time::timeout(SILENCE_MAX, parts.next()).await;
    Ok(part.map_err(|_| anyhow!("the node has sent nothing for a minute"))?.context("the stream ended early")??)
}

fn generated_name(backup: Option<&v1::Backup>) -> Option<String> {
    let backup = backup?;
    let created_at = Timestamp(backup.created_at?.seconds.checked_mul(1_000)?);
    Some(catalog::name(backup.cluster_id.parse().ok()?, created_at, Revision(backup.revision)))
}
