//! Scheduled backups and their retention.
//!
//! The leader backs up when the newest scheduled backup in the store is one interval old. The store is the schedule's only state,
//! so restarts and leader changes neither skip nor repeat a backup. If a former leader finishes one late, both are valid.
//!
//! The leader also examines the location, and backs up at once if the present state could not be restored from it.
//!
//! INVARIANT: a backup is written only after an examination has shown that the location holds no other history.
//!
//! INVARIANT: old backups are deleted only after a new one is complete and restorable, and that one is never deleted.

use std::error::Error;
use std::io::{self, Write};
use std::sync::{Arc, Weak};
use std::time::Duration;

use portcullis_backup::catalog::{self, Listed};
use portcullis_backup::{Checksum, Depth, Receipt, StoreError, WriteError};
use portcullis_model::Revision;
use portcullis_node::{AuditMark, CallScope, Node};
use portcullis_pki::tls::Credentials;
use portcullis_service::{
    BackupJob, BackupLocation, BackupSchedule, Backups, LocationFinding, count_backup, in_background,
};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::replicas::labels;
use crate::serving::Serving;

/// How often a node checks whether it leads and a backup is due.
const CHECK_EVERY: Duration = Duration::from_millis(250);
/// The longest delay after a failure.
const RETRY_AFTER: Duration = Duration::from_mins(1);
/// The time limit for confirming that the state is current.
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a new leader waits for the first segment of an archive, so that the receipt tells of the archive.
const FIRST_SEGMENT_TIMEOUT: Duration = Duration::from_secs(3);
/// The shortest pauses between two examinations of a folder and of a bucket, whose requests cost money, and the longest.
const EXAMINE_FOLDER_EVERY: Duration = Duration::from_secs(10);
const EXAMINE_BUCKET_EVERY: Duration = Duration::from_secs(30);
const EXAMINE_EVERY_MAX: Duration = Duration::from_hours(24);
/// Within those limits, the pause is this multiple of the time that listing the files took, or reading them.
const LIST_PAUSE_FACTOR: u32 = 100;
const READ_PAUSE_FACTOR: u32 = 500;
/// A single slow listing must not suspend the checks for long.
const LIST_EVERY_MAX: Duration = Duration::from_mins(10);
/// How long no backup is made for a defect, after one that did not mend it.
const MEND_AGAIN_AFTER: Duration = Duration::from_hours(1);

type Failure = Box<dyn Error + Send + Sync>;

#[derive(Clone)]
struct Scheduler {
    backups: Backups,
    schedule: BackupSchedule,
    credentials: Option<Credentials>,
    stopping: watch::Receiver<bool>,
    /// False if change records are pruned from the state, because the archive is then their only copy.
    prunes_archive: bool,
    labels: Vec<metrics::Label>,
}

/// What a node knows about the location since it became the leader.
struct Term {
    began: Instant,
    /// When the location is listed next, and when it is read.
    examine_at: Instant,
    read_at: Instant,
    /// The earliest time for another attempt to back up, and for one that is not due.
    retry_at: Instant,
    mend_at: Instant,
    /// The keys at the last listing.
    keys: Option<[u8; 32]>,
    /// Why the backup that is needed has failed.
    failure: Option<String>,
    /// Why the last retention failed. It is repeated with the next backup.
    retention_failure: Option<String>,
}

/// Passes bytes on, and computes their checksum.
struct Summed<'a>(&'a mut dyn Write, Checksum);

pub(crate) fn start(node: &Arc<Node>, serving: &Serving, stopping: watch::Receiver<bool>) {
    if serving.backups.schedule.is_some() || serving.backups.lacks_location.is_some() {
        node.shards().set_backed_up(Revision::default());
    }
    if let Some(why) = &serving.backups.lacks_location {
        node.shards().set_missing_backup_location(why);
    }
    node.monitor().set_backup_failure(serving.backups.lacks_location.clone());
    let Some(schedule) = serving.backups.schedule.clone() else { return };
    metrics::gauge!("portcullis_backup_interval_seconds", labels(node)).set(schedule.every);
    let prunes_archive = schedule.archives && serving.change_retention.is_none();
    let scheduler = Scheduler {
        backups: serving.backups.clone(),
        schedule,
        credentials: serving.credentials.clone(),
        stopping,
        prunes_archive,
        labels: labels(node),
    };
    node.spawn_essential("backup schedule", Box::pin(scheduler.run(Arc::downgrade(node))));
}

impl Scheduler {
    async fn run(self, node: Weak<Node>) {
        let mut term = Term::new();
        loop {
            tokio::time::sleep(CHECK_EVERY).await;
            let Some(node) = node.upgrade() else { return };
            let location = || BackupLocation::of(&node, &self.backups, self.credentials.as_ref());
            let Some(location) = self.is_responsible(&node).then(location).flatten() else {
                node.monitor().set_backup_failure(None);
                term = Term::new();
                continue;
            };
            let awaits_archive = self.schedule.archives
                && node.history().archived().is_none_or(|revision| revision.0 == 0)
                && term.began.elapsed() < FIRST_SEGMENT_TIMEOUT;
            let is_awaited = self.is_awaited(&node) && Instant::now() >= term.retry_at;
            if awaits_archive || (!is_awaited && Instant::now() < term.examine_at && term.keys == Some(location.keys)) {
                continue;
            }
            term.keys = Some(location.keys);
            let problem =
                Box::pin(self.reconcile(&node, &location, &mut term)).await.err().map(|error| error.to_string());
            if self.is_responsible(&node) {
                if let Some(problem) = &problem {
                    tracing::warn!(problem, "the cluster cannot be restored from its backup location");
                }
                node.monitor()
                    .set_backup_failure(term.failure.clone().or(problem).or_else(|| term.retention_failure.clone()));
            }
        }
    }

    fn is_responsible(&self, node: &Node) -> bool {
        node.represents_cluster() && node.shards().may_serve(CallScope::Group).is_ok() && !*self.stopping.borrow()
    }

    /// Returns whether a move waits for a backup. An archive has the tenant sooner.
    fn is_awaited(&self, node: &Node) -> bool {
        !self.schedule.archives && node.shards().awaits_backup()
    }

    /// Examines the location, and backs up if that is due or would mend it. Fails if it is not known to be restorable.
    async fn reconcile(&self, node: &Node, location: &BackupLocation, term: &mut Term) -> Result<(), Failure> {
        let began = Instant::now();
        let every = self.schedule.every;
        let finding = self.examine(node, location, Depth::Names).await;
        term.examine_at =
            self.next_examination((began.elapsed() * LIST_PAUSE_FACTOR).min(LIST_EVERY_MAX), finding.is_ok());
        // The names rule out another history. Contents that cannot be read only make a backup more urgent.
        let unexamined = finding.as_ref().err().map(ToString::to_string);
        let finding = match finding {
            Ok(LocationFinding::Restorable) if began >= term.read_at => {
                let finding = self.examine(node, location, Depth::Contents).await;
                term.read_at = self.next_examination(began.elapsed() * READ_PAUSE_FACTOR, finding.is_ok());
                finding
            }
            finding => finding,
        };
        if let Ok(LocationFinding::Forked { why, .. }) = finding {
            term.failure = None;
            term.retry_at = term.examine_at;
            return Err(why.into());
        }
        if matches!(finding, Ok(LocationFinding::Defect(_))) {
            // Listing the files may not detect this defect, so keep reading them until a backup repairs it.
            term.read_at = term.read_at.min(began.max(term.retry_at));
        }
        let left = self.time_left(node, location).await;
        let unexamined = unexamined.or_else(|| left.as_ref().err().map(ToString::to_string));
        let left = left.unwrap_or_default();
        let is_due = left.is_zero() || self.is_awaited(node);
        let mends = matches!(finding, Ok(LocationFinding::Defect(_))) && began >= term.mend_at;
        // An earlier failure no longer matters once no backup is needed.
        if !(is_due || mends) {
            term.failure = None;
        }
        if !(is_due || mends) || began < term.retry_at {
            term.examine_at = term.examine_at.min((began + left).max(term.retry_at));
            return restorable(finding?);
        }
        if let (false, Ok(LocationFinding::Defect(defect))) = (is_due, &finding) {
            tracing::warn!(defect, "backing up, because the location cannot be restored");
        }
        let began = Instant::now();
        let (written, retry_after) = match unexamined {
            Some(why) => (Err(format!("the location cannot be examined: {why}").into()), EXAMINE_FOLDER_EVERY),
            None => (self.back_up(node, location).await, RETRY_AFTER),
        };
        let receipt = match written {
            Ok(receipt) => receipt,
            Err(error) => {
                if self.is_responsible(node) {
                    tracing::warn!(%error, "the scheduled backup failed; retrying");
                    count_backup("schedule", false);
                }
                term.failure = Some(error.to_string());
                term.retry_at = Instant::now() + retry_after.min(every);
                term.examine_at = term.examine_at.min(term.retry_at);
                return Ok(());
            }
        };
        count_backup("schedule", true);
        node.shards().set_backed_up(receipt.revision);
        term.failure = None;
        term.examine_at = term.examine_at.min(began + if left.is_zero() { every } else { left });
        let finding = self.examine(node, location, if is_due { Depth::Names } else { Depth::Contents }).await?;
        if finding != LocationFinding::Restorable {
            term.mend_at = Instant::now() + MEND_AGAIN_AFTER;
            term.read_at = Instant::now();
        } else if left.is_zero() {
            term.retention_failure = self.expire(node, location, receipt).await.err().map(|error| {
                tracing::warn!(%error, "cannot delete expired backups");
                format!("it was written, but older ones cannot be expired: {error}")
            });
        }
        restorable(finding)
    }

    /// Examines the location, and records there whether it is forked, so that a restore knows.
    async fn examine(&self, node: &Node, location: &BackupLocation, depth: Depth) -> Result<LocationFinding, Failure> {
        if self.schedule.archives {
            let archive = location.archive();
            in_background(move || archive.mended_head())?.await??;
        }
        let finding = location.examine(node, depth).await?;
        let location = location.clone();
        let (recorded, finding) = in_background(move || (location.record(&finding), finding))?.await?;
        // The alarm must name the fork, even if that cannot be recorded.
        if !matches!(finding, LocationFinding::Forked { .. }) {
            recorded?;
        }
        Ok(finding)
    }

    /// The time that a failure took says nothing about the size of the location.
    fn next_examination(&self, pause: Duration, has_succeeded: bool) -> Instant {
        if !has_succeeded {
            return Instant::now() + EXAMINE_FOLDER_EVERY;
        }
        let least = if self.schedule.store.folder().is_some() { EXAMINE_FOLDER_EVERY } else { EXAMINE_BUCKET_EVERY };
        Instant::now() + pause.clamp(least, EXAMINE_EVERY_MAX)
    }

    /// Returns the time until the next backup is due.
    async fn time_left(&self, node: &Node, location: &BackupLocation) -> Result<Duration, Failure> {
        let store = self.schedule.store.clone();
        let cluster = location.cluster;
        let listed = in_background(move || catalog::list_of(&store, cluster))?.await??;
        let Some(newest) = listed.last() else { return Ok(Duration::ZERO) };
        self.export(newest);
        node.shards().set_backed_up(newest.revision);
        let last = catalog::scheduled(&listed, self.schedule.every).pop().unwrap_or(newest);
        // The clock of the previous leader may be ahead, but must not postpone the backup by more than an interval.
        let age = Duration::from_millis(node.wall().reading.0.abs_diff(last.created_at.0));
        Ok(self.schedule.every.saturating_sub(age))
    }

    /// Writes a backup and its receipt.
    async fn back_up(&self, node: &Node, location: &BackupLocation) -> Result<Receipt, Failure> {
        let mut tried = 0;
        loop {
            let written = self.back_up_once(node, location).await;
            tried += 1;
            let starts_again = written.as_ref().is_err_and(|error| {
                matches!(error.downcast_ref(), Some(StoreError::Exists(_) | StoreError::UploadLost(_)))
            });
            if !starts_again || tried == catalog::NAMES_TRIED_MAX {
                return written;
            }
            tokio::time::sleep(catalog::NEXT_NAME_AFTER).await;
        }
    }

    async fn back_up_once(&self, node: &Node, location: &BackupLocation) -> Result<Receipt, Failure> {
        let archive = self.schedule.archives.then(|| location.archive());
        // An archive that cannot be read has its own alarm, and makes the backup more urgent.
        let head = in_background(move || archive?.head().ok()?)?.await?.unwrap_or_default();
        let recipients = self.backups.recipients.clone();
        let deadline = Instant::now() + OPEN_TIMEOUT;
        let job = BackupJob::open(node, self.credentials.as_ref(), recipients, deadline).await?;
        let manifest = &job.manifest;
        let receipt = Receipt {
            cluster: manifest.cluster,
            predecessors: node.history().predecessors(),
            name: catalog::name(manifest.cluster, manifest.created_at, manifest.revision),
            bytes: 0,
            checksum: 0,
            revision: manifest.revision,
            audit: AuditMark { size: manifest.audit_size, root: manifest.audit_root },
            keys: location.keys,
            archive: head,
            shard: Some(manifest.shard_name().to_owned()),
        };
        let scheduler = self.clone();
        in_background(move || scheduler.write(job, receipt))?.await?
    }

    /// Writes the file, completes its receipt and writes that. Blocks.
    fn write(&self, job: BackupJob, mut receipt: Receipt) -> Result<Receipt, Failure> {
        let store = &self.schedule.store;
        let began = std::time::Instant::now();
        let mut upload = store.create(&receipt.name)?;
        let mut out = Summed(&mut upload, Checksum::default());
        receipt.bytes = match job.write(&mut out, &|_| !*self.stopping.borrow()) {
            // The store's own error tells whether to start again.
            Err(WriteError::Io(error)) => return Err(error.downcast::<StoreError>()?.into()),
            written => written?,
        };
        receipt.checksum = out.1.0;
        upload.finish()?;
        let location = store.locate(&receipt.name);
        let Receipt { name, bytes, .. } = &receipt;
        let listed = catalog::list_of(store, receipt.cluster)?;
        let written = listed.iter().find(|backup| backup.name == *name && backup.bytes == *bytes);
        let written = written.ok_or_else(|| format!("`{location}` is not listed with its size"))?;
        receipt.write(store)?;
        tracing::info!(location, revision = written.revision.0, bytes, "wrote a scheduled backup");
        self.export(written);
        metrics::gauge!("portcullis_backup_last_duration_seconds", self.labels.clone()).set(began.elapsed());
        Ok(receipt)
    }

    #[expect(clippy::cast_precision_loss, reason = "gauges are floating-point numbers")]
    fn export(&self, newest: &Listed) {
        let labels = || self.labels.clone();
        metrics::gauge!("portcullis_backup_last_success_timestamp_seconds", labels())
            .set(newest.created_at.0 as f64 / 1_000.0);
        metrics::gauge!("portcullis_backup_last_revision", labels()).set(newest.revision.0 as f64);
        metrics::gauge!("portcullis_backup_last_size_bytes", labels()).set(newest.bytes as f64);
    }

    /// Deletes what the retention no longer covers, now that the backup of `receipt` is complete.
    async fn expire(&self, node: &Node, location: &BackupLocation, receipt: Receipt) -> Result<(), Failure> {
        // The setting may have been removed, or differ on this node.
        let prunes_archive = self.prunes_archive && node.history().pruned().is_ok_and(|pruned| pruned.0 == 0);
        let BackupSchedule { store, every, keep, .. } = self.schedule.clone();
        let archive = location.archive();
        let expired = in_background(move || {
            let listed = catalog::list_of(&store, receipt.cluster)?;
            let (expired, kept) = catalog::expired(&listed, every, keep);
            for backup in expired.iter().filter(|backup| backup.name != receipt.name) {
                catalog::delete(&store, backup)?;
                tracing::info!(location = store.locate(&backup.name), "deleted an expired backup");
            }
            if prunes_archive && let Some(oldest) = kept.first() {
                archive.prune(oldest.revision.min(receipt.archive.revision))?;
            }
            archive.remove_abandoned()
        });
        Ok(expired?.await??)
    }
}

impl Term {
    fn new() -> Self {
        let now = Instant::now();
        Self {
            began: now,
            examine_at: now,
            read_at: now,
            retry_at: now,
            mend_at: now,
            keys: None,
            failure: None,
            retention_failure: None,
        }
    }
}

impl Write for Summed<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.0.write(bytes)?;
        self.1.add(&bytes[..written]);
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

fn restorable(finding: LocationFinding) -> Result<(), Failure> {
    match finding {
        LocationFinding::Restorable => Ok(()),
        LocationFinding::Defect(why) | LocationFinding::Forked { why, .. } => Err(why.into()),
    }
}
