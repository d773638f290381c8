//! Webhooks: the leader delivers change events to HTTP endpoints.
//!
//! The log serves as the outbox. Each webhook's position in it is part of the replicated state. The leader reads the
//! visible changes after that position, delivers them, and stores the new position at most once a second. A new leader
//! resumes from there, so every event is delivered at least once, always with the same id.
//!
//! Each webhook has its own task, so a slow endpoint does not delay the others. The webhook's outbox decides what to do
//! next; the task reads, sends and waits. A separate task stores the progress of all webhooks in the replicated state.

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use futures::FutureExt;
use portcullis_machine::command::Deliveries;
use portcullis_machine::event::{About, event, events};
use portcullis_machine::{Change, Effect};
use portcullis_model::{ClusterId, DeadLetter, EventPlace, Revision, TenantId, Webhook, WebhookId};
use portcullis_node::{ErasureCount, Node, ViewError, WebhookStatus};
use portcullis_service::{Destination, EventSender};
use portcullis_webhook::{Failure, Next, Outbox, Progress, Settled, Waiting};
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, MissedTickBehavior};

use crate::meter;

/// How often to check whether this node is the leader and which webhooks exist.
const POLL_EVERY: Duration = Duration::from_millis(100);
/// How often delivery progress is stored. A new leader redelivers the events sent since then.
const NOTE_EVERY: Duration = Duration::from_secs(1);
/// Retry delay for a webhook whose change records cannot be read.
const TRY_AGAIN: Duration = Duration::from_secs(1);
/// Retry delay for a webhook whose secret cannot be decrypted.
const UNDECRYPTABLE_RETRY: Duration = Duration::from_secs(10);
/// Maximum number of concurrent deliveries across all webhooks. Each uses a connection.
const UNDER_WAY_MAX: usize = 4_096;

type Key = (TenantId, WebhookId);

/// Delivery progress that has not been stored yet. It has at most one entry for each webhook.
type Noted = Arc<Mutex<BTreeMap<Key, Deliveries>>>;

/// A pending event: its change, and the erasures that this copy reflects.
type Event = (Arc<Change>, ErasureCount);

/// The handle of a webhook's delivery task. Dropping it stops delivery.
struct DeliveryHandle {
    created: Revision,
    redelivered: watch::Sender<Revision>,
    /// Time of the oldest undelivered event in Unix milliseconds, or 0 if there is none.
    waits_since: Arc<AtomicI64>,
    task: JoinHandle<()>,
}

impl Drop for DeliveryHandle {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Starts the tasks that deliver events whenever the node is the leader, until it is dropped.
pub(crate) fn start_delivery(node: &Arc<Node>, post: &EventSender) {
    let noted = Noted::default();
    node.spawn_essential(
        "webhook delivery",
        Box::pin(supervise(Arc::downgrade(node), post.clone(), Arc::clone(&noted))),
    );
    node.spawn_essential("webhook progress", Box::pin(note(Arc::downgrade(node), noted)));
}

fn every(period: Duration) -> tokio::time::Interval {
    let mut ticks = tokio::time::interval(period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks
}

/// Keeps one delivery task running per webhook.
async fn supervise(node: Weak<Node>, post: EventSender, noted: Noted) {
    meter::webhook_delivery_started();
    let mut ticks = every(POLL_EVERY);
    let mut deliveries: BTreeMap<Key, DeliveryHandle> = BTreeMap::new();
    let under_way = Arc::new(Semaphore::new(UNDER_WAY_MAX));
    loop {
        ticks.tick().await;
        let Some(node) = node.upgrade() else { return };
        let subscribed = node.events().webhooks_to_deliver();
        if subscribed.is_empty() && !deliveries.is_empty() {
            // The next leader redelivers events whose progress was not stored.
            lock(&noted).clear();
        }
        deliveries
            .retain(|key, deliveries| subscribed.get(key).is_some_and(|webhook| webhook.created == deliveries.created));
        for (key, webhook) in &*subscribed {
            let deliveries = deliveries.entry(key.clone()).or_insert_with(|| {
                let (redelivered, redeliveries) = watch::channel(webhook.redelivered);
                let waits_since = Arc::new(AtomicI64::new(0));
                let worker = DeliveryWorker {
                    node: Arc::clone(&node),
                    post: post.clone(),
                    tenant: key.0.clone(),
                    webhook: Arc::clone(webhook),
                    noted: Arc::clone(&noted),
                    under_way: Arc::clone(&under_way),
                    waits_since: Arc::clone(&waits_since),
                };
                DeliveryHandle {
                    created: webhook.created,
                    redelivered,
                    waits_since,
                    task: tokio::spawn(worker.run(redeliveries)),
                }
            });
            deliveries.redelivered.send_if_modified(|known| std::mem::replace(known, webhook.redelivered) != *known);
        }
        let since = deliveries
            .values()
            .map(|deliveries| deliveries.waits_since.load(Ordering::Relaxed))
            .filter(|since| *since > 0);
        let now = node.wall().reading.0;
        meter::webhooks_behind(node.group_id(), since.min().map_or(0, |since| u64::try_from(now - since).unwrap_or(0)));
    }
}

/// Periodically stores delivery progress in the replicated state.
async fn note(node: Weak<Node>, noted: Noted) {
    let mut ticks = every(NOTE_EVERY);
    loop {
        ticks.tick().await;
        let Some(node) = node.upgrade() else { return };
        let now = std::mem::take(&mut *lock(&noted));
        if now.is_empty()
            || node.events().note_deliveries(now.clone()).await
            || node.events().webhooks_to_deliver().is_empty()
        {
            continue;
        }
        // The write failed. Merge its progress with any newer progress and retry on the next tick.
        let mut noted = lock(&noted);
        for (key, before) in now {
            add(&mut noted, key, before, false);
        }
    }
}

fn lock(noted: &Noted) -> MutexGuard<'_, BTreeMap<Key, Deliveries>> {
    noted.lock().expect("INVARIANT: nothing panics while holding the delivery progress")
}

/// Merges `deliveries` into a webhook's unstored progress. `is_later` says whether it is the newer of the two.
fn add(noted: &mut BTreeMap<Key, Deliveries>, key: Key, deliveries: Deliveries, is_later: bool) {
    let (before, later) = match noted.remove(&key) {
        None => return drop(noted.insert(key, deliveries)),
        Some(there) if is_later => (there, deliveries),
        Some(there) => (deliveries, there),
    };
    // A recreated webhook is unrelated to its predecessor.
    if before.created != later.created {
        return drop(noted.insert(key, later));
    }
    let mut both = Progress { upto: before.upto, letters: before.letters };
    both.add(Progress { upto: later.upto, letters: later.letters });
    noted.insert(key, Deliveries { created: later.created, upto: both.upto, letters: both.letters });
}

struct DeliveryWorker {
    node: Arc<Node>,
    post: EventSender,
    tenant: TenantId,
    webhook: Arc<Webhook>,
    noted: Noted,
    under_way: Arc<Semaphore>,
    waits_since: Arc<AtomicI64>,
}

/// The tenant whose events a webhook delivers.
struct Source {
    tenant: TenantId,
    deleted: Option<Revision>,
}

impl DeliveryWorker {
    async fn run(self, mut redeliveries: watch::Receiver<Revision>) {
        loop {
            // Delivery restarts from the stored position. Stopping the node would let one event stop each leader in turn.
            let tenant = &self.tenant;
            let webhook = &self.webhook.id;
            match AssertUnwindSafe(self.deliver(&mut redeliveries)).catch_unwind().await {
                Ok(Ok(())) => return,
                Ok(Err(error)) => tracing::warn!(%error, %tenant, %webhook, "webhook delivery failed, will retry"),
                Err(_) => tracing::error!(%tenant, %webhook, "webhook delivery panicked and restarts: report the log"),
            }
            tokio::time::sleep(TRY_AGAIN).await;
        }
    }

    /// Delivers the events after the stored position, then follows new ones. Returns when the webhook no longer exists.
    async fn deliver(&self, redeliveries: &mut watch::Receiver<Revision>) -> Result<(), ViewError> {
        let (Some(status), Some(cluster)) = (self.status().await?, self.node.history().original_cluster()) else {
            return Ok(());
        };
        let source = self.source().await?;
        let begun = Instant::now();
        let upto = status.progress.upto;
        let mut outbox: Outbox<Event> = Outbox::new(upto, self.post.attempts_max());
        // The change at the stored position may have undelivered events.
        let after = Revision(upto.revision.0 - u64::from(upto.effect != u32::MAX));
        let mut records = self.node.watches().resume_records(&source.tenant, after).await?;
        redeliveries.mark_changed();
        loop {
            let since = outbox.first().map_or(0, |event| event.at.0);
            self.waits_since.store(since, Ordering::Relaxed);
            match outbox.next(begun.elapsed()) {
                Next::Deliver(waiting) => {
                    let position = waiting.place;
                    let secret = match self.secret(cluster) {
                        Ok(secret) => secret,
                        Err(retry_in) => {
                            tokio::time::sleep(retry_in).await;
                            continue;
                        }
                    };
                    let (result, took) = self.attempt(&source, cluster, &secret, waiting).await?;
                    let random = u64::from_be_bytes(self.node.process().secret());
                    let failed = result.clone().err().map(|failure| failure.error);
                    let settled = outbox.settle(result, begun.elapsed(), random, self.node.wall().reading);
                    meter::webhook_delivered(settled, took);
                    self.log(position, settled, failed);
                }
                Next::Wait(until) => {
                    tokio::select! {
                        () = tokio::time::sleep_until(begun + until) => {}
                        Ok(()) = redeliveries.changed() => outbox.enqueue_redeliveries(self.due().await?),
                    }
                }
                Next::Read if source.deleted.is_some_and(|deleted| records.reached() >= deleted) => {
                    self.note(Progress { upto: EventPlace::end_of(self.webhook.created), letters: BTreeMap::new() });
                    if redeliveries.changed().await.is_err() {
                        return Ok(());
                    }
                    outbox.enqueue_redeliveries(self.due().await?);
                }
                Next::Read => {
                    let erasures = self.node.history().erasure_count();
                    tokio::select! {
                        changes = records.next() => {
                            let changes = changes?;
                            // The webhook has moved to `system`, and later events are those of another tenant.
                            if source.deleted.is_none() && changes.iter().any(|change| change.drops(&source.tenant)) {
                                return Ok(());
                            }
                            outbox.take(changes.iter().flat_map(|change| self.subscribed(&source, change, erasures)), records.reached());
                        }
                        Ok(()) = redeliveries.changed() => outbox.enqueue_redeliveries(self.due().await?),
                    }
                }
            }
            if let Some(notes) = outbox.take_progress() {
                self.note(notes);
            }
        }
    }

    /// Sends an event, and returns the result and how long that took.
    async fn attempt(
        &self,
        source: &Source,
        cluster: ClusterId,
        secret: &Destination,
        Waiting { place: position, event: (change, erasures), .. }: &Waiting<Event>,
    ) -> Result<(Result<(), Failure>, Duration), ViewError> {
        let _permit = self.under_way.acquire().await;
        let is_current = *erasures == self.node.history().erasure_count();
        let erased = if is_current { None } else { self.node.events().change(position.revision).await? };
        let change = erased.as_ref().unwrap_or(change);
        let masked = self.node.history().masked(change)?;
        let change = masked.as_ref().unwrap_or(change);
        let terms = match event(change, position.effect).map(|event| event.about) {
            Some(About::Grant(grant)) if source.deleted.is_none() => {
                self.node.reads().terms_of(&self.tenant, grant, position.revision)?
            }
            _ => None,
        };
        let to = (&source.tenant, &*self.webhook);
        let started = Instant::now();
        let sent = self.post.deliver(to, secret, cluster, change, position.effect, terms.as_ref()).await;
        Ok((sent.map_err(Failure::from), started.elapsed()))
    }

    /// Decrypts the webhook's current secret, which may have been rotated since delivery began. The error is a retry delay.
    fn secret(&self, cluster: ClusterId) -> Result<Destination, Duration> {
        let current = self.node.events().webhook_to_deliver(&self.tenant, &self.webhook.id);
        // The webhook is deleted, or this node does not deliver it. Unless that is brief, this task is about to be stopped.
        let current = current.filter(|current| current.created == self.webhook.created).ok_or(POLL_EVERY)?;
        self.post.open(cluster, &current).ok_or_else(|| {
            tracing::error!(tenant = %self.tenant, webhook = %self.webhook.id, "cannot decrypt a webhook secret: wrong cluster key; run `webhook rotate-secret`");
            UNDECRYPTABLE_RETRY
        })
    }

    /// Returns the webhook's stored status, unless it was deleted. Another one may have its tenant's name and its id by now.
    async fn status(&self) -> Result<Option<WebhookStatus>, ViewError> {
        let status = self.node.events().webhook_now(&self.tenant, &self.webhook.id).await?;
        Ok(status.filter(|status| status.webhook.created == self.webhook.created))
    }

    /// Returns the tenant whose events the webhook delivers. Deleting a tenant moves its webhooks to `system`.
    async fn source(&self) -> Result<Source, ViewError> {
        let may_drain = self.tenant == TenantId::system();
        let created = if may_drain { self.node.events().change(self.webhook.created).await? } else { None };
        let deleted = created.into_iter().flat_map(|change| change.effects).find_map(|effect| match effect {
            Effect::DropTenant(tenant) => Some(Source { tenant, deleted: Some(self.webhook.created) }),
            _ => None,
        });
        Ok(deleted.unwrap_or_else(|| Source { tenant: self.tenant.clone(), deleted: None }))
    }

    fn note(&self, Progress { upto, letters }: Progress) {
        let key = (self.tenant.clone(), self.webhook.id.clone());
        add(&mut lock(&self.noted), key, Deliveries { created: self.webhook.created, upto, letters }, true);
    }

    /// Returns the events of a change that the webhook subscribes to.
    fn subscribed<'a>(
        &'a self,
        source: &'a Source,
        change: &'a Arc<Change>,
        erasures: ErasureCount,
    ) -> impl Iterator<Item = Waiting<Event>> + 'a {
        // Later events belong to another tenant of the same name.
        let is_own = source.deleted.is_none_or(|deleted| change.revision <= deleted);
        let subscribed =
            events(change, &source.tenant).filter(move |(_, event)| is_own && self.webhook.wants(event.kind));
        subscribed.map(move |(effect, event)| Waiting {
            place: EventPlace { revision: change.revision, effect },
            kind: event.kind,
            at: event.carried.map_or(change.at, |carried| carried.at),
            attempts: 0,
            event: (Arc::clone(change), erasures),
        })
    }

    /// Returns the dead letters that are marked for redelivery.
    async fn due(&self) -> Result<Vec<Waiting<Event>>, ViewError> {
        let status = self.status().await?;
        let mut due = Vec::new();
        let erasures = self.node.history().erasure_count();
        for letter in status.into_iter().flat_map(|status| status.letters).filter(|letter| letter.is_due) {
            let DeadLetter { place, kind, attempts, .. } = letter;
            if let Some(change) = self.node.events().change(place.revision).await? {
                due.push(Waiting { place, kind, at: change.at, attempts, event: (Arc::new(change), erasures) });
            }
        }
        Ok(due)
    }

    fn log(&self, position: EventPlace, settled: Settled, error: Option<String>) {
        let tenant = &self.tenant;
        let webhook = &self.webhook.id;
        let revision = position.revision.0;
        match (settled, error) {
            (Settled::GivenUp, Some(error)) => {
                tracing::warn!(%tenant, %webhook, revision, error, "giving up on a webhook event after its last delivery attempt");
            }
            (_, Some(error)) => {
                tracing::debug!(%tenant, %webhook, revision, error, "a webhook delivery attempt failed, will retry");
            }
            (_, None) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn deliveries(created: u64, revision: u64, letter: Option<DeadLetter>) -> Deliveries {
        let upto = EventPlace { revision: Revision(revision), effect: 0 };
        Deliveries { created: Revision(created), upto, letters: [(upto, letter)].into() }
    }

    /// Progress that could not be stored is merged with newer progress, which takes precedence.
    #[test]
    fn progress_is_merged_in_the_order_it_was_recorded() {
        let key = || ("acme".parse().unwrap(), "hook".parse().unwrap());
        let mut noted = BTreeMap::new();
        add(&mut noted, key(), deliveries(1, 7, None), true);
        add(&mut noted, key(), deliveries(1, 5, None), false);
        assert_eq!((noted[&key()].upto.revision, noted[&key()].letters.len()), (Revision(7), 2));
        // A recreated webhook is unrelated to its predecessor.
        add(&mut noted, key(), deliveries(9, 9, None), true);
        add(&mut noted, key(), deliveries(1, 8, None), false);
        assert_eq!((noted[&key()].created, noted[&key()].letters.len()), (Revision(9), 1));
    }
}
