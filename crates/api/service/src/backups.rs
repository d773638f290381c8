//! `portcullis.v1.Backups`.
//!
//! The node produces the finished file, so the cluster key leaves it only in encrypted form.

pub(crate) mod job;
pub(crate) mod location;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::io::{self, BufWriter, Write};
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use portcullis_backup::archive::Archive;
use portcullis_backup::{Depth, Recipients, Store, StoreError, Totals, WriteError, catalog};
use portcullis_model::{Revision, Timestamp};
use portcullis_node::{Alarm, Freshness, Node, ShardIdentity, ViewError};
use portcullis_wire::{self as wire, v1};
use tokio::sync::{Semaphore, mpsc};
use tokio_stream::wrappers::ReceiverStream;

use self::job::{BackupJob, in_background};
use self::location::{Finding, Location};
use crate::call::Call;
use crate::relay::relay;
use crate::{Error, Request, Service, Stream, error, reason};

const MESSAGE_BYTES: usize = 256 * 1_024;
/// The maximum number of backups that a node streams at once.
const STREAMS_MAX: usize = 2;
/// How long after its time a scheduled backup may be missing, in addition to one interval.
const OVERDUE_AFTER: Duration = Duration::from_mins(1);
/// The lag of the change archive above which the status reports a problem.
const ARCHIVE_LAG_MAX: Duration = Duration::from_mins(1);
/// The least lag of an archive that lacks a change. Zero means that it is complete.
const ARCHIVE_LAG_MIN: Duration = Duration::from_millis(1);
/// How long the status waits for this node to apply the acknowledged writes. That outlasts an election.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);
const LAG_UNKNOWN: &str =
    "the lag of the change archive is unknown, because this node may lack the latest writes: ask another node";

/// A node's backup settings. Clones share the limits on streams of backups and tenant exports.
#[derive(Clone, Debug)]
pub struct Backups {
    /// The keys for which scheduled backups are encrypted, and others by default.
    pub recipients: Recipients,
    /// That of one replica: the root's, until [`Self::of_shard`] is called.
    pub schedule: Option<BackupSchedule>,
    /// The schedules of the shards that have a location of their own.
    pub shards: BTreeMap<String, BackupSchedule>,
    /// Why a replica has no schedule although it had one, or the root has.
    pub lacks_location: Option<String>,
    /// That reason for each shard that had a location of its own when the node ran before.
    pub stopped: BTreeMap<String, String>,
    streams: Arc<Semaphore>,
    /// Held while a status examines the location, which may outlast the call.
    examining: Arc<tokio::sync::Mutex<()>>,
    locations: location::history::Cache,
    pub(crate) tenant_exports: Arc<Semaphore>,
}

/// Where and how often the leader backs up.
#[derive(Clone, Debug)]
pub struct BackupSchedule {
    pub store: Store,
    pub every: Duration,
    pub keep: NonZeroUsize,
    /// Whether changes are archived beside the backups.
    pub archives: bool,
}

type Part = Result<v1::CreateBackupResponse, Error>;

/// Sends what is written to it as messages.
struct PartWriter<'a> {
    parts: &'a mpsc::Sender<Part>,
    totals: &'a Cell<Totals>,
}

impl Backups {
    pub fn new(recipients: Recipients, schedule: Option<BackupSchedule>) -> Self {
        Self {
            recipients,
            schedule,
            shards: BTreeMap::new(),
            lacks_location: None,
            stopped: BTreeMap::new(),
            streams: Arc::new(Semaphore::new(STREAMS_MAX)),
            examining: Arc::default(),
            locations: Arc::default(),
            tenant_exports: Arc::new(Semaphore::new(crate::tenant_export::STREAMS_MAX)),
        }
    }

    /// Returns the settings for a shard other than the root. One that is restricted to regions never uses the root's location, which
    /// may be elsewhere.
    pub fn of_shard(&self, ShardIdentity { name, regions, .. }: &ShardIdentity) -> Self {
        let beside_root = |root: &BackupSchedule| {
            let store = Store::open(&root.store.locate(&format!("shards/{name}"))).ok()?;
            regions.is_empty().then(|| BackupSchedule { store, ..root.clone() })
        };
        let schedule = self.shards.get(name).cloned().or_else(|| beside_root(self.schedule.as_ref()?));
        let lacks_location = match (&schedule, &self.schedule) {
            (Some(_), _) => None,
            (None, Some(_)) => Some(format!(
                "shard `{name}` has no backup location in its regions: start its nodes with `--shard-backup-to {name}=LOCATION`"
            )),
            (None, None) => self.stopped.get(name).or(self.lacks_location.as_ref()).cloned(),
        };
        Self { schedule, lacks_location, ..self.clone() }
    }
}

impl Service {
    pub async fn create_backup(
        &self,
        request: Request<v1::CreateBackupRequest>,
    ) -> Result<Stream<v1::CreateBackupResponse>, Error> {
        let call = Call::streamed(self, request).await?;
        let given = Recipients::parse(&call.message.recipients)
            .map_err(|problem| error::invalid("recipients", &problem.to_string()))?;
        let recipients = if given.is_empty() { self.backups.recipients.clone() } else { given };
        if recipients.is_empty() && self.credentials.is_some() {
            let message = "a backup of a secured cluster contains the cluster key, so it must be encrypted: create a \
                           key with `portcullis backup keygen FILE`, and pass its output as `--recipient`";
            return Err(reason::BACKUP_NEEDS_RECIPIENT.error(message.to_owned()));
        }
        let permit = Arc::clone(&self.backups.streams).try_acquire_owned().map_err(|_| {
            let message = format!("this node is already streaming {STREAMS_MAX} backups: wait, or use another node");
            reason::TOO_MANY_BACKUPS.error(message)
        })?;
        let job = BackupJob::open(&call.node, self.credentials.as_ref(), recipients, call.deadline).await;
        let job = job.map_err(|error| call.record_failure(error))?;
        let caller = &call.admission.actor.caller;
        let revision = job.manifest.revision.0;
        tracing::info!(%caller, revision, recipients = ?job.recipients, "a backup was requested");
        let (parts, produced) = mpsc::channel(1);
        drop(in_background(move || {
            let last = produce(job, &parts);
            drop(permit);
            // Sending fails only if the stream has ended.
            let _ = parts.blocking_send(last);
        })?);
        Ok(call.while_admitted(relay(
            ReceiverStream::new(produced).boxed(),
            self.stopped.clone(),
            reason::BACKUP_INTERRUPTED,
        )))
    }

    pub async fn get_backup_status(
        &self,
        request: Request<v1::GetBackupStatusRequest>,
    ) -> Result<v1::GetBackupStatusResponse, Error> {
        let call = Call::new(self, request).await?;
        let (Some(schedule), Some(cluster)) = (&self.backups.schedule, call.node.history().series()) else {
            // Another member may have had a schedule, although this one never had.
            let problems = match &self.backups.lacks_location {
                Some(why) => vec![why.clone()],
                None => failures(&call.node.status().await.1),
            };
            return Ok(v1::GetBackupStatusResponse { problems, ..<_>::default() });
        };
        let store = schedule.store.clone();
        let listing = in_background(move || catalog::list_of(&store, cluster))?;
        let archive = schedule.archives.then(|| Archive::new(schedule.store.clone(), cluster));
        let archive = archive_progress(&call.node, archive, call.deadline);
        let listing = tokio::time::timeout_at(call.deadline, listing);
        let defect = self.defect(call.deadline);
        let (listed, archive, defect, (_, members)) = tokio::join!(listing, archive, defect, call.node.status());
        let mut problems = failures(&members);
        let listed = match listed {
            Ok(Ok(listed)) => listed.map_err(|problem| problem.to_string()),
            Ok(Err(_)) | Err(_) => Err(format!("`{}` was not listed in time", schedule.store)),
        };
        match listed.as_ref().map(|listed| listed.last()) {
            Err(problem) => problems.push(unexamined(&schedule.store, problem)),
            Ok(None) => {
                problems.push(format!("`{}` has no backup of this cluster yet", schedule.store));
                // An archive alone can hold another history. Other defects follow from the missing backup.
                let forked = StoreError::Forked(schedule.store.to_string()).to_string();
                let unknown = unexamined(&schedule.store, "");
                problems.extend(defect.filter(|defect| *defect == forked || defect.starts_with(&unknown)));
            }
            Ok(Some(newest)) => {
                let age_ms = u64::try_from(call.node.wall().reading.0 - newest.created_at.0).unwrap_or_default();
                if Duration::from_millis(age_ms) > 2 * schedule.every + OVERDUE_AFTER {
                    problems.push("the newest backup is more than two intervals old".to_owned());
                }
                problems.extend(defect.filter(|defect| !problems.iter().any(|known| known.ends_with(defect))));
            }
        }
        let archive = archive.unwrap_or_else(|problem| {
            problems.push(problem.to_string());
            None
        });
        match archive {
            Some((_, None)) => problems.push(LAG_UNKNOWN.to_owned()),
            Some((_, Some(lag))) if lag > ARCHIVE_LAG_MAX => {
                problems.push("the change archive is more than a minute behind".to_owned());
            }
            Some(_) | None => {}
        }
        let listed = listed.unwrap_or_default();
        Ok(v1::GetBackupStatusResponse {
            location: schedule.store.to_string(),
            interval: schedule.every.try_into().ok(),
            keep: schedule.keep.get() as u64,
            backups: listed.len() as u64,
            newest: listed.last().map(|newest| v1::Backup {
                size_bytes: newest.bytes,
                location: schedule.store.locate(&newest.name),
                ..describe(cluster.to_string(), newest.revision.0, newest.created_at)
            }),
            problems,
            archived_revision: archive.map_or(0, |(head, _)| head.0),
            archive_lag: archive.and_then(|(_, lag)| lag?.try_into().ok()),
        })
    }
}

impl Service {
    /// Returns why the location cannot be restored, or why its history is unknown.
    async fn defect(&self, deadline: tokio::time::Instant) -> Option<String> {
        let location = Location::of(&self.node, &self.backups, self.credentials.as_ref())?;
        let store = &location.schedule.store;
        match tokio::time::timeout_at(deadline, location.compare(&self.node)).await {
            Ok(Ok(None | Some(Finding::Restorable))) => {}
            Ok(Ok(Some(Finding::Defect(why) | Finding::Forked { why, .. }))) => return Some(why),
            Ok(Err(error)) => return Some(unexamined(store, &error.to_string())),
            Err(_) => return Some(unexamined(store, "it was not read in time")),
        }
        // A healthy archive can be too large to list in time. The leader's alarms then report missing files.
        let permit = tokio::time::timeout_at(deadline, Arc::clone(&self.backups.examining).lock_owned()).await.ok()?;
        let node = Arc::clone(&self.node);
        let examined = tokio::spawn(async move {
            let finding = location.examine_files(&node, Depth::Names).await;
            drop(permit);
            finding
        });
        match tokio::time::timeout_at(deadline, examined).await.ok()?.ok()? {
            Ok(Finding::Restorable) => None,
            Ok(Finding::Defect(defect) | Finding::Forked { why: defect, .. }) => Some(defect),
            Err(error) => Some(error.to_string()),
        }
    }
}

#[derive(Debug, thiserror::Error)]
enum ArchiveError {
    #[error("`{location}` was not read in time")]
    Timeout { location: String },
    #[error(transparent)]
    Spawn(#[from] Error),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    View(#[from] ViewError),
}

fn unexamined(store: &Store, why: &str) -> String {
    format!("{}: {why}", StoreError::Unexamined(store.to_string()))
}

fn failures(members: &[portcullis_node::MemberStatus]) -> Vec<String> {
    let alarms = members.iter().flat_map(|member| member.alarms.iter().map(|alarm| (member.node.id, alarm)));
    alarms
        .filter(|(_, alarm)| matches!(alarm, Alarm::BackupFailed { .. } | Alarm::ArchiveFailed { .. }))
        .map(|(node, alarm)| format!("node {node}: {alarm}"))
        .collect()
}

/// Returns the end of the change archive and its lag, if this node archives changes. A node that is cut off may not know the lag.
async fn archive_progress(
    node: &Node,
    archive: Option<Archive>,
    deadline: tokio::time::Instant,
) -> Result<Option<(Revision, Option<Duration>)>, ArchiveError> {
    let Some(archive) = archive else { return Ok(None) };
    let late = ArchiveError::Timeout { location: archive.location() };
    let head = in_background(move || archive.head())?;
    let Ok(Ok(head)) = tokio::time::timeout_at(deadline, head).await else { return Err(late) };
    let head = head?.unwrap_or_default().revision;
    let mut oldest = node.history().first_change_after(head).await?;
    let mut is_caught_up = false;
    if oldest.is_none() {
        // A follower may not have received the latest writes yet. Without a majority, the status must still answer in time.
        let now = tokio::time::Instant::now();
        let patience = CATCH_UP_TIMEOUT.min(deadline.duration_since(now) / 2);
        is_caught_up = node.reads().source(Freshness::Linearizable, now + patience).await.is_ok();
        oldest = node.history().first_change_after(head).await?;
    }
    let lag = match oldest {
        Some(at) => {
            let lag_ms = u64::try_from(node.wall().reading.0 - at.0).unwrap_or_default();
            Some(Duration::from_millis(lag_ms).max(ARCHIVE_LAG_MIN))
        }
        None if is_caught_up => Some(Duration::ZERO),
        None => None,
    };
    Ok(Some((head, lag)))
}

fn describe(cluster_id: String, revision: u64, created_at: Timestamp) -> v1::Backup {
    v1::Backup { cluster_id, revision, created_at: Some(wire::wire_timestamp(created_at)), ..v1::Backup::default() }
}

/// Sends every message but the last, which it returns. Blocks.
fn produce(job: BackupJob, parts: &mpsc::Sender<Part>) -> Part {
    let manifest = &job.manifest;
    let encrypted = !job.recipients.is_empty();
    let backup = describe(manifest.cluster.to_string(), manifest.revision.0, manifest.created_at);
    let first = v1::CreateBackupResponse {
        backup: Some(backup.clone()),
        rows_estimate: manifest.rows_estimate,
        encrypted,
        ..v1::CreateBackupResponse::default()
    };
    // If the stream has ended, the first write fails too.
    let _ = parts.blocking_send(Ok(first));
    let totals = Cell::default();
    let mut out = BufWriter::with_capacity(MESSAGE_BYTES, PartWriter { parts, totals: &totals });
    let written = job.write(&mut out, &|now| {
        totals.set(now);
        !parts.is_closed()
    });
    job::count("request", written.is_ok());
    let size_bytes = written.map_err(|problem| {
        if let WriteError::Io(_) = problem {
            tracing::warn!(revision = backup.revision, "a requested backup was interrupted");
        } else {
            tracing::error!(error = %problem, "a requested backup failed");
        }
        Error::internal(problem.to_string())
    })?;
    tracing::info!(revision = backup.revision, bytes = size_bytes, "a requested backup was sent");
    let backup = Some(v1::Backup { size_bytes, ..backup });
    Ok(v1::CreateBackupResponse { backup, encrypted, complete: true, ..progress(totals.get()) })
}

fn progress(Totals { rows, relationships }: Totals) -> v1::CreateBackupResponse {
    v1::CreateBackupResponse { rows, relationships, ..v1::CreateBackupResponse::default() }
}

impl Write for PartWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let data = bytes[..bytes.len().min(MESSAGE_BYTES)].to_vec();
        let length = data.len();
        let sent = self.parts.blocking_send(Ok(v1::CreateBackupResponse { data, ..progress(self.totals.get()) }));
        sent.map(|()| length).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
