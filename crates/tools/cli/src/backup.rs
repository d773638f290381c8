//! Downloads a backup from a node to a file or an object store.

use std::io::Write;
use std::time::Duration;

use anyhow::{Context, anyhow};
use futures::StreamExt;
use indicatif::{HumanBytes, ProgressBar, ProgressStyle};
use portcullis_backup::{Recipients, Store, StoreError, catalog};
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
    // Credentials that may only write cannot list.
    let is_prefix = || block_in_place(|| catalog::is_prefix_in_use(&destination)).unwrap_or(false);
    let (store, name) = if catalog::is_container(&destination) || is_prefix() {
        (Store::open(&destination)?, None)
    } else {
        let (store, name) = Store::of_object(&destination)?;
        // Credentials that may only write cannot look. `finish` refuses an existing name in any case.
        if block_in_place(|| store.exists(&name)).unwrap_or(false) {
            return Err(StoreError::Exists(destination).into());
        }
        (store, Some(name))
    };
    let mut tried = 0;
    loop {
        let stored = download(client, &store, name.clone(), recipient.clone()).await;
        tried += 1;
        let is_taken = stored.as_ref().is_err_and(|error| matches!(error.downcast_ref(), Some(StoreError::Exists(_))));
        if !is_taken || name.is_some() || tried == catalog::NAMES_TRIED_MAX {
            return stored;
        }
        tokio::time::sleep(catalog::NEXT_NAME_AFTER).await;
    }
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
        block_in_place(|| upload.write_all(&part.data))?;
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
    block_in_place(|| upload.finish())?;
    Ok(part)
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
