//! Telling webhooks what changes, for as long as this node leads.
//!
//! Each webhook has a task of its own, so a slow endpoint holds up nobody else. What comes next is decided by its outbox; the task
//! reads, sends and waits. One more task has the cluster note how far all of them have come.

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use futures::FutureExt;
use portcullis_machine::command::Deliveries;
use portcullis_machine::{Change, Effect};
use portcullis_model::{DeadLetter, EventPlace, Revision, TenantId, Webhook, WebhookId};
use portcullis_node::{Node, ViewError};
use portcullis_webhook::{Next, Notes, Outbox, Settled, Waiting};
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, MissedTickBehavior};

use super::event::{About, event, events};
use super::post::Post;
use crate::meter;

/// How often it is looked whether this node leads, and whom it has to tell.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// How often the cluster notes how far webhooks have come. What was told since is told again by the next leader.
const NOTE_EVERY: Duration = Duration::from_secs(1);
/// How long a webhook whose records cannot be read waits.
const TRY_AGAIN: Duration = Duration::from_secs(1);
/// How many events are told at a time, of all webhooks. Each takes a connection.
const UNDER_WAY_MAX: usize = 4_096;

/// A webhook of a tenant.
type Key = (TenantId, WebhookId);

/// What is yet to be noted.
type Noted = Arc<Mutex<BTreeMap<Key, Deliveries>>>;

/// An event that waits, as its change and which effect of that it is.
type Event = (Arc<Change>, u32);

/// A webhook that is told. It is no longer once this is dropped.
struct Told {
    created: Revision,
    redelivered: watch::Sender<Revision>,
    /// When the event took place that waits longest, in milliseconds since 1970; 0 while none does.
    waits_since: Arc<AtomicI64>,
    task: JoinHandle<()>,
}

impl Drop for Told {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Tells webhooks what changes whenever the node leads, until it is gone.
pub(crate) fn keep_telling(node: &Arc<Node>, post: &Post) {
    let noted = Noted::default();
    node.spawn_essential("webhook delivery", Box::pin(look(Arc::downgrade(node), post.clone(), Arc::clone(&noted))));
    node.spawn_essential("webhook progress", Box::pin(note(Arc::downgrade(node), noted)));
}

fn every(period: Duration) -> tokio::time::Interval {
    let mut ticks = tokio::time::interval(period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks
}

/// Has each webhook told by a task of its own.
async fn look(node: Weak<Node>, post: Post, noted: Noted) {
    let mut looks = every(LOOK_EVERY);
    let mut told: BTreeMap<Key, Told> = BTreeMap::new();
    let under_way = Arc::new(Semaphore::new(UNDER_WAY_MAX));
    loop {
        looks.tick().await;
        let Some(node) = node.upgrade() else { return };
        let wanted = node.webhooks_to_tell();
        if wanted.is_empty() && !told.is_empty() {
            // Whoever leads next says what was not said.
            lock(&noted).clear();
        }
        told.retain(|key, told| wanted.get(key).is_some_and(|webhook| webhook.created == told.created));
        for (key, webhook) in &*wanted {
            let told = told.entry(key.clone()).or_insert_with(|| {
                let (redelivered, asked) = watch::channel(webhook.redelivered);
                let waits_since = Arc::new(AtomicI64::new(0));
                let teller = Teller {
                    node: Arc::clone(&node),
                    post: post.clone(),
                    tenant: key.0.clone(),
                    webhook: Arc::clone(webhook),
                    noted: Arc::clone(&noted),
                    under_way: Arc::clone(&under_way),
                    waits_since: Arc::clone(&waits_since),
                };
                Told { created: webhook.created, redelivered, waits_since, task: tokio::spawn(teller.run(asked)) }
            });
            told.redelivered.send_if_modified(|known| std::mem::replace(known, webhook.redelivered) != *known);
        }
        let since = told.values().map(|told| told.waits_since.load(Ordering::Relaxed)).filter(|since| *since > 0);
        let now = node.wall().reading.0;
        meter::webhooks_behind(since.min().map_or(0, |since| u64::try_from(now - since).unwrap_or(0)));
    }
}

/// Has the cluster note how far webhooks have come.
async fn note(node: Weak<Node>, noted: Noted) {
    let mut ticks = every(NOTE_EVERY);
    loop {
        ticks.tick().await;
        let Some(node) = node.upgrade() else { return };
        let now = std::mem::take(&mut *lock(&noted));
        if now.is_empty() || node.note_deliveries(now.clone()).await || node.webhooks_to_tell().is_empty() {
            continue;
        }
        // It is said once more, with what was noted meanwhile.
        let mut noted = lock(&noted);
        for (key, before) in now {
            add(&mut noted, key, before, false);
        }
    }
}

fn lock(noted: &Noted) -> MutexGuard<'_, BTreeMap<Key, Deliveries>> {
    noted.lock().expect("INVARIANT: nothing panics while holding the notes")
}

/// Adds what was noted of a webhook later, or before, what is there.
fn add(noted: &mut BTreeMap<Key, Deliveries>, key: Key, deliveries: Deliveries, is_later: bool) {
    let (before, later) = match noted.remove(&key) {
        None => return drop(noted.insert(key, deliveries)),
        Some(there) if is_later => (there, deliveries),
        Some(there) => (deliveries, there),
    };
    // One that was made again has nothing to do with the one before.
    if before.created != later.created {
        return drop(noted.insert(key, later));
    }
    let mut both = Notes { upto: before.upto, letters: before.letters };
    both.add(Notes { upto: later.upto, letters: later.letters });
    noted.insert(key, Deliveries { created: later.created, upto: both.upto, letters: both.letters });
}

/// Tells one webhook.
struct Teller {
    node: Arc<Node>,
    post: Post,
    tenant: TenantId,
    webhook: Arc<Webhook>,
    noted: Noted,
    under_way: Arc<Semaphore>,
    waits_since: Arc<AtomicI64>,
}

/// The tenant whose events a webhook delivers.
struct Source {
    tenant: TenantId,
    /// The revision that deleted it, if any.
    deleted: Option<Revision>,
}

impl Teller {
    async fn run(self, mut asked: watch::Receiver<Revision>) {
        loop {
            // Delivery restarts from the stored position. Stopping the node would let one event stop each leader in turn.
            let (tenant, webhook) = (&self.tenant, &self.webhook.id);
            match AssertUnwindSafe(self.tell(&mut asked)).catch_unwind().await {
                Ok(Ok(())) => return,
                Ok(Err(error)) => tracing::warn!(%error, %tenant, %webhook, "a webhook is not told for now"),
                Err(_) => tracing::error!(%tenant, %webhook, "webhook delivery panicked and restarts: report the log"),
            }
            tokio::time::sleep(TRY_AGAIN).await;
        }
    }

    /// Tells what is behind the last note, and whatever comes. Returns once there is nobody to tell.
    async fn tell(&self, asked: &mut watch::Receiver<Revision>) -> Result<(), ViewError> {
        let (Some(standing), Some(cluster)) =
            (self.node.webhook_now(&self.tenant, &self.webhook.id).await?, self.node.cluster())
        else {
            return Ok(());
        };
        let Some(secret) = self.post.open(cluster, &self.webhook) else {
            tracing::error!(tenant = %self.tenant, webhook = %self.webhook.id, "the secret of a webhook was sealed by another key");
            return Ok(());
        };
        let source = self.source().await?;
        let begun = Instant::now();
        let upto = standing.progress.upto;
        let mut outbox: Outbox<Event> = Outbox::new(upto, self.post.attempts_max());
        // Of the change that it stands in some events may be left.
        let mut records =
            self.node.records(&source.tenant, Revision(upto.revision.0 - u64::from(upto.effect != u32::MAX)));
        asked.mark_changed();
        loop {
            let since = outbox.first().map_or(0, |event| event.at.0);
            self.waits_since.store(since, Ordering::Relaxed);
            match outbox.next(begun.elapsed()) {
                Next::Tell(Waiting { place, event: (change, effect), .. }) => {
                    let place = *place;
                    let terms = match event(change, *effect).map(|event| event.about) {
                        Some(About::Grant(grant)) if source.deleted.is_none() => {
                            self.node.terms_of(&self.tenant, grant)?
                        }
                        _ => None,
                    };
                    let permit = self.under_way.acquire().await;
                    let started = Instant::now();
                    let to = (&source.tenant, &*self.webhook);
                    let sent = self.post.tell(to, &secret, cluster, (&**change, *effect), terms.as_ref()).await;
                    drop(permit);
                    let random = u64::from_be_bytes(self.node.secret());
                    let result = sent.map_err(|error| error.to_string());
                    let failed = result.clone().err();
                    let settled = outbox.settle(result, begun.elapsed(), random, self.node.wall().reading);
                    meter::webhook_told(settled, started.elapsed());
                    self.log(place, settled, failed);
                }
                Next::Wait(until) => {
                    tokio::select! {
                        () = tokio::time::sleep_until(begun + until) => {}
                        Ok(()) = asked.changed() => outbox.take_again(self.due().await?),
                    }
                }
                Next::Read if source.deleted.is_some_and(|deleted| records.reached() >= deleted) => {
                    self.note(Notes { upto: EventPlace::end_of(self.webhook.created), letters: BTreeMap::new() });
                    if asked.changed().await.is_err() {
                        return Ok(());
                    }
                    outbox.take_again(self.due().await?);
                }
                Next::Read => {
                    tokio::select! {
                        changes = records.next() => {
                            let changes = changes?;
                            outbox.take(changes.iter().flat_map(|change| self.wanted(&source, change)), records.reached());
                        }
                        Ok(()) = asked.changed() => outbox.take_again(self.due().await?),
                    }
                }
            }
            if let Some(notes) = outbox.take_notes() {
                self.note(notes);
            }
        }
    }

    /// Returns whose events the webhook delivers. The webhook of a deleted tenant was moved to `system` by the deletion.
    async fn source(&self) -> Result<Source, ViewError> {
        let created = self.node.change(self.webhook.created).await?;
        let deleted = created.into_iter().flat_map(|change| change.effects).find_map(|effect| match effect {
            Effect::DropTenant(tenant) => Some(Source { tenant, deleted: Some(self.webhook.created) }),
            _ => None,
        });
        Ok(deleted.unwrap_or_else(|| Source { tenant: self.tenant.clone(), deleted: None }))
    }

    fn note(&self, Notes { upto, letters }: Notes) {
        let key = (self.tenant.clone(), self.webhook.id.clone());
        add(&mut lock(&self.noted), key, Deliveries { created: self.webhook.created, upto, letters }, true);
    }

    /// The events of a change that the webhook wants.
    fn wanted<'a>(&'a self, source: &'a Source, change: &'a Arc<Change>) -> impl Iterator<Item = Waiting<Event>> + 'a {
        // Later events belong to another tenant of the same name.
        let is_own = source.deleted.is_none_or(|deleted| change.revision <= deleted);
        let wanted = events(change, &source.tenant).filter(move |(_, event)| is_own && self.webhook.wants(event.kind));
        wanted.map(move |(effect, event)| Waiting {
            place: EventPlace { revision: change.revision, effect },
            kind: event.kind,
            at: change.at,
            attempts: 0,
            event: (Arc::clone(change), effect),
        })
    }

    /// The events that were given up, and that somebody wants to be told again.
    async fn due(&self) -> Result<Vec<Waiting<Event>>, ViewError> {
        let standing = self.node.webhook_now(&self.tenant, &self.webhook.id).await?;
        let mut due = Vec::new();
        for letter in standing.into_iter().flat_map(|standing| standing.letters).filter(|letter| letter.is_due) {
            let DeadLetter { place, kind, attempts, .. } = letter;
            if let Some(change) = self.node.change(place.revision).await? {
                due.push(Waiting { place, kind, at: change.at, attempts, event: (Arc::new(change), place.effect) });
            }
        }
        Ok(due)
    }

    fn log(&self, place: EventPlace, settled: Settled, error: Option<String>) {
        let (tenant, webhook, revision) = (&self.tenant, &self.webhook.id, place.revision.0);
        match (settled, error) {
            (Settled::GivenUp, Some(error)) => {
                tracing::warn!(%tenant, %webhook, revision, error, "a webhook was not told of an event, which is given up");
            }
            (_, Some(error)) => tracing::debug!(%tenant, %webhook, revision, error, "a webhook was not told yet"),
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

    /// Notes that could not be said join those that came meanwhile, which count before them.
    #[test]
    fn notes_are_added_in_the_order_in_which_they_were_taken() {
        let key = || ("acme".parse().unwrap(), "hook".parse().unwrap());
        let mut noted = BTreeMap::new();
        add(&mut noted, key(), deliveries(1, 7, None), true);
        add(&mut noted, key(), deliveries(1, 5, None), false);
        assert_eq!((noted[&key()].upto.revision, noted[&key()].letters.len()), (Revision(7), 2));
        // One that was made again has nothing to do with the one before.
        add(&mut noted, key(), deliveries(9, 9, None), true);
        add(&mut noted, key(), deliveries(1, 8, None), false);
        assert_eq!((noted[&key()].created, noted[&key()].letters.len()), (Revision(9), 1));
    }
}
