//! Scheduled backups and their retention.
//!
//! The leader backs up when the newest backup in the store is one interval old. The store is the schedule's only state,
//! so restarts and leader changes neither skip nor repeat a backup. If a former leader finishes one late, both are valid.
//!
//! INVARIANT: old backups are deleted only after a new one is complete and listed, and that one is never deleted.

use std::error::Error;
use std::sync::{Arc, Weak};
use std::time::Duration;

use portcullis_backup::StoreError;
use portcullis_backup::archive::Archive;
use portcullis_backup::catalog::{self, Listed};
use portcullis_model::ClusterId;
use portcullis_node::Node;
use portcullis_pki::tls::Credentials;
use portcullis_service::{BackupJob, BackupSchedule, Backups, count_backup, in_background};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::listen::Serving;

/// How often a node checks whether it leads and a backup is due.
const CHECK_EVERY: Duration = Duration::from_millis(250);
/// The longest delay after a failure.
const RETRY_AFTER: Duration = Duration::from_mins(1);
/// The time limit for confirming that the state is current.
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);

type Failure = Box<dyn Error + Send + Sync>;

#[derive(Clone)]
struct Scheduler {
    backups: Backups,
    schedule: BackupSchedule,
    credentials: Option<Credentials>,
    stopping: watch::Receiver<bool>,
    /// False if change records are pruned from the state, because the archive is then their only copy.
    prunes_archive: bool,
}

/// Starts the schedule, if there is one.
pub(crate) fn start(node: &Arc<Node>, serving: &Serving, stopping: watch::Receiver<bool>) {
    let Some(schedule) = serving.backups.schedule.clone() else { return };
    metrics::gauge!("portcullis_backup_interval_seconds").set(schedule.every);
    let prunes_archive = schedule.archives && serving.change_retention.is_none();
    let scheduler = Scheduler {
        backups: serving.backups.clone(),
        schedule,
        credentials: serving.credentials.clone(),
        stopping,
        prunes_archive,
    };
    node.spawn_essential("backup schedule", Box::pin(scheduler.run(Arc::downgrade(node))));
}

impl Scheduler {
    async fn run(self, node: Weak<Node>) {
        let mut due = Instant::now();
        loop {
            tokio::time::sleep(CHECK_EVERY).await;
            let Some(node) = node.upgrade() else { return };
            let Some(cluster) = node.cluster().filter(|_| self.is_responsible(&node)) else {
                node.set_backup_failure(None);
                due = Instant::now();
                continue;
            };
            if Instant::now() < due {
                continue;
            }
            match self.back_up_if_due(&node, cluster).await {
                Ok((next, retention_failure)) => {
                    node.set_backup_failure(retention_failure);
                    due = next;
                }
                Err(error) if self.is_responsible(&node) => {
                    tracing::warn!(%error, "the scheduled backup failed; retrying");
                    count_backup("schedule", false);
                    node.set_backup_failure(Some(error.to_string()));
                    due = Instant::now() + RETRY_AFTER.min(self.schedule.every);
                }
                Err(error) => tracing::info!(%error, "the scheduled backup is left to the next leader"),
            }
        }
    }

    fn is_responsible(&self, node: &Node) -> bool {
        node.group_status().leads && !*self.stopping.borrow()
    }

    /// Returns when the next backup is due, and why the retention failed if it did. That is retried with the next backup.
    async fn back_up_if_due(&self, node: &Node, cluster: ClusterId) -> Result<(Instant, Option<String>), Failure> {
        let (store, every) = (self.schedule.store.clone(), self.schedule.every);
        let listed = in_background(move || catalog::list_of(&store, cluster))?.await??;
        if let Some(newest) = listed.last() {
            export(newest);
            // The clock of the previous leader may be ahead, but must not postpone the backup by more than an interval.
            let age = Duration::from_millis(node.wall().reading.0.abs_diff(newest.created_at.0));
            if let Some(left) = every.checked_sub(age).filter(|left| !left.is_zero()) {
                return Ok((Instant::now() + left, None));
            }
        }
        let (began, recipients) = (Instant::now(), self.backups.recipients.clone());
        let job = BackupJob::open(node, self.credentials.as_ref(), recipients, began + OPEN_TIMEOUT).await?;
        let scheduler = self.clone();
        let written = in_background(move || scheduler.back_up(job))?.await??;
        count_backup("schedule", true);
        let mut scheduler = self.clone();
        // The setting may have been removed, or differ on this node.
        scheduler.prunes_archive &= node.pruned().is_ok_and(|pruned| pruned.0 == 0);
        let retention_failure = in_background(move || scheduler.expire(&written))?.await?.err().map(|error| {
            tracing::warn!(%error, "cannot delete expired backups");
            format!("it was written, but older ones cannot be expired: {error}")
        });
        Ok((began + every, retention_failure))
    }

    /// Writes a backup. Blocks.
    fn back_up(&self, job: BackupJob) -> Result<Listed, Failure> {
        let (store, cluster, began) = (&self.schedule.store, job.manifest.cluster, std::time::Instant::now());
        let name = catalog::name(cluster, job.manifest.created_at, job.manifest.revision);
        let mut upload = store.create(&name)?;
        let bytes = job.write(&mut upload, &|_| !*self.stopping.borrow())?;
        upload.finish()?;
        let listed = catalog::list_of(store, cluster)?;
        let written = listed.into_iter().find(|backup| backup.name == name && backup.bytes == bytes);
        let written = written.ok_or_else(|| format!("`{}` is not listed with its size", store.locate(&name)))?;
        tracing::info!(
            location = store.locate(&name),
            revision = written.revision.0,
            bytes,
            "wrote a scheduled backup"
        );
        export(&written);
        metrics::gauge!("portcullis_backup_last_duration_seconds").set(began.elapsed());
        Ok(written)
    }

    /// Deletes what the retention no longer covers, now that `written` is complete. Blocks.
    fn expire(&self, written: &Listed) -> Result<(), StoreError> {
        let (store, cluster) = (&self.schedule.store, written.cluster);
        let listed = catalog::list_of(store, cluster)?;
        let (expired, kept) = catalog::expired(&listed, self.schedule.keep);
        for backup in expired.iter().filter(|backup| backup.name != written.name) {
            store.delete(&backup.name)?;
            tracing::info!(location = store.locate(&backup.name), "deleted an expired backup");
        }
        if let Some(oldest) = kept.first().filter(|_| self.prunes_archive) {
            Archive::new(store.clone(), cluster).prune(oldest.revision.min(written.revision))?;
        }
        store.remove_abandoned()
    }
}

#[expect(clippy::cast_precision_loss, reason = "gauges are floating-point numbers")]
fn export(newest: &Listed) {
    metrics::gauge!("portcullis_backup_last_success_timestamp_seconds").set(newest.created_at.0 as f64 / 1_000.0);
    metrics::gauge!("portcullis_backup_last_revision").set(newest.revision.0 as f64);
    metrics::gauge!("portcullis_backup_last_size_bytes").set(newest.bytes as f64);
}
