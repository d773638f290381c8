//! Continuous archiving: the leader copies the visible change records to the backup destination.
//!
//! The records are in the state of every node, so nothing is queued: writes never wait for the archive, and any leader
//! can continue where the destination says that it ends. Followers only read that position, because they keep what an
//! erasure has rewritten until it is archived.
//!
//! INVARIANT: a leader adds only to a location that it has compared with its own history.

use std::error::Error;
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use metrics::{counter, gauge};
use portcullis_backup::Store;
use portcullis_backup::archive::{Archive, Head};
use portcullis_model::{ClusterId, Revision};
use portcullis_node::{CallScope, Node, ViewError};
use portcullis_service::{BackupLocation, Backups, LocationFinding};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

use crate::replicas::labels;
use crate::serving::Serving;

/// The pause between segments, unless there is a backlog. Each segment is a file.
const WRITE_EVERY: Duration = Duration::from_secs(1);
/// How often the position is read from the destination, which also shows that it can be reached.
const READ_EVERY: Duration = Duration::from_mins(1);
/// How long a leader that stops waits for its last changes to be archived.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(3);
const DRAIN_POLL: Duration = Duration::from_millis(50);

type Failure = Box<dyn Error + Send + Sync>;

struct Archiver {
    node: Weak<Node>,
    store: Store,
    backups: Backups,
    /// How far the archive is known to be durable.
    head: Head,
    /// When `head` was read from the destination. `None` if it must be read again.
    read_at: Option<Instant>,
    /// The last revision that was visible while this node led. A node that loses its majority has no successor.
    owed: Revision,
    led: bool,
}

/// Starts archiving if it is configured, and otherwise discards what the node kept for an archive.
pub(crate) fn start(node: &Arc<Node>, serving: &Serving) {
    let Some(schedule) = serving.backups.schedule.as_ref().filter(|schedule| schedule.archives) else {
        let node = Arc::clone(node);
        tokio::spawn(async move {
            if let Err(error) = node.history().mark_archived(None).await {
                tracing::error!(%error, "cannot discard the position of an earlier archive");
            }
        });
        return;
    };
    counter!("portcullis_archive_failures_total", labels(node)).increment(0);
    let archiver = Archiver {
        node: Arc::downgrade(node),
        store: schedule.store.clone(),
        backups: serving.backups.clone(),
        head: Head { revision: node.history().archived().unwrap_or_default(), ..Head::default() },
        read_at: None,
        owed: Revision(0),
        led: false,
    };
    node.spawn_essential("change archive", Box::pin(archiver.run()));
}

/// Waits briefly until a leader's changes are archived.
pub(crate) async fn drain(node: &Node) {
    let archived = async {
        while node.represents_cluster()
            && node.history().archived().is_some()
            && matches!(node.history().oldest_unarchived().await, Ok(Some(_)))
        {
            sleep(DRAIN_POLL).await;
        }
    };
    if timeout(DRAIN_TIMEOUT, archived).await.is_err() {
        tracing::warn!("stopping with changes that are not archived yet");
    }
}

impl Archiver {
    async fn run(mut self) {
        let weak = self.node.clone();
        let mut is_failing = false;
        loop {
            let result = {
                let mut step = pin!(self.step());
                loop {
                    // The lag must keep growing while a request hangs.
                    let result = timeout(WRITE_EVERY, &mut step).await;
                    export_lag(&weak).await;
                    if let Ok(result) = result {
                        break result;
                    }
                }
            };
            let Some(node) = weak.upgrade() else { return };
            match &result {
                Ok(_) if is_failing => tracing::info!("the change archive works again"),
                Ok(_) => {}
                Err(error) => {
                    if !is_failing {
                        tracing::warn!(%error, "cannot archive changes; retrying");
                    }
                    counter!("portcullis_archive_failures_total", labels(&node)).increment(1);
                    self.read_at = None;
                }
            }
            is_failing = result.is_err();
            node.monitor().set_archive_failure(result.as_ref().err().map(ToString::to_string));
            drop(node);
            if !matches!(result, Ok(true)) {
                sleep(WRITE_EVERY).await;
            }
        }
    }

    /// Writes the next segment if that is this node's job. Returns whether more changes were already waiting.
    async fn step(&mut self) -> Result<bool, Failure> {
        let node = self.node()?;
        let Some(cluster) = node.history().series() else {
            // An erasure may arrive before the next step, and keeps the originals only if some position is recorded.
            node.history().mark_archived(Some((ClusterId([0; 16]), Revision(0)))).await?;
            return Ok(false);
        };
        let leads = node.group_status().leads
            && node.process().withheld().is_none()
            && node.shards().may_serve(CallScope::Group).is_ok();
        let visible = node.visible();
        if leads || self.led {
            self.owed = visible;
        }
        let is_new_leader = leads && !self.led;
        self.led = leads;
        let keeps_originals = node.history().mark_archived(Some((cluster, self.head.revision))).await?;
        drop(node);
        let archive = Archive::new(self.store.clone(), cluster);
        if is_new_leader || (keeps_originals && !leads) || self.read_at.is_none_or(|at| at.elapsed() >= READ_EVERY) {
            self.read_at = None;
            let read = archive.clone();
            let head =
                in_thread(move || if leads { read.mended_head() } else { read.head() })?.await??.unwrap_or_default();
            if leads || head.revision < self.owed {
                let node = self.node()?;
                let Some(location) = BackupLocation::of(&node, &self.backups, None) else { return Ok(false) };
                match location.compare(&node).await {
                    Ok(Some(LocationFinding::Forked { why, .. })) => return Err(why.into()),
                    Ok(None | Some(LocationFinding::Restorable | LocationFinding::Defect(_))) => {}
                    // A node that cannot confirm its history leads no longer, or not yet.
                    Err(error) if error.is::<ViewError>() => return Ok(false),
                    Err(error) => return Err(error),
                }
            }
            self.read_at = Some(Instant::now());
            self.advance(cluster, head).await?;
        }
        if self.head.revision >= self.owed {
            return Ok(false);
        }
        let Some(segment) = self.node()?.history().archive_segment(cluster, self.head.revision).await? else {
            self.owed = Revision(0);
            return Ok(false);
        };
        // Without a position, this is history that no backup of the archive needs to replay.
        if self.head.revision > Revision(0) && segment.records.iter().any(|record| record.is_altered) {
            tracing::warn!(upto = %segment.upto, "archiving changes that an erasure has rewritten: only a later backup can be replayed to the end");
        }
        let before = self.head;
        let audit = self.node()?.history().audit_mark().await?;
        let recipients = self.backups.recipients.clone();
        let append = move || {
            // Another volume may have been mounted since the comparison. Its head may be the only evidence of another history.
            if archive.head()?.unwrap_or_default() != before {
                return Ok(None);
            }
            archive.append(&before, &segment, audit, &recipients).map(Some)
        };
        let Some((head, bytes)) = in_thread(append)?.await?? else {
            self.read_at = None;
            return Ok(false);
        };
        counter!("portcullis_archive_bytes_total", labels(&*self.node()?)).increment(bytes);
        self.advance(cluster, head).await?;
        Ok(head.revision < visible)
    }

    async fn advance(&mut self, cluster: ClusterId, head: Head) -> Result<(), Failure> {
        self.head = head;
        let position = head.revision;
        self.node()?.history().mark_archived(Some((cluster, position))).await?;
        #[expect(clippy::cast_precision_loss, reason = "revisions are below 2^53")]
        let revision = position.0 as f64;
        gauge!("portcullis_archive_revision", labels(&*self.node()?)).set(revision);
        Ok(())
    }

    fn node(&self) -> Result<Arc<Node>, Failure> {
        self.node.upgrade().ok_or_else(|| "the node has stopped".into())
    }
}

async fn export_lag(node: &Weak<Node>) {
    let Some(node) = node.upgrade() else { return };
    let oldest = if node.group_status().leads { node.history().oldest_unarchived().await } else { Ok(None) };
    // If the records cannot be read, the archiver fails too, and reports why.
    let Ok(oldest) = oldest else { return };
    let lag_ms = oldest.map_or(0, |oldest| u64::try_from(node.wall().reading.0 - oldest.0).unwrap_or(0));
    gauge!("portcullis_archive_lag_seconds", labels(&node)).set(Duration::from_millis(lag_ms));
}

/// Runs a request on its own thread, so that one that hangs cannot delay the exit of the process.
fn in_thread<T: Send + 'static>(request: impl FnOnce() -> T + Send + 'static) -> std::io::Result<oneshot::Receiver<T>> {
    let (done, result) = oneshot::channel();
    std::thread::Builder::new().name("archive".to_owned()).spawn(move || drop(done.send(request())))?;
    Ok(result)
}
