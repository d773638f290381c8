//! The watch notifier, which wakes watchers when their tenant changes.
//!
//! One task reads the published changes ahead of the watchers and notifies each affected tenant. Applying a command
//! therefore wakes one task regardless of the number of watchers, and watchers of other tenants stay asleep. The task
//! runs only while there are watchers.
//!
//! INVARIANT: a change is notified before the `quiet` revision passes it. A caught-up watcher that has received no
//! notification has missed nothing up to that revision.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use portcullis_model::{Revision, TenantId};
use tokio::sync::watch;
use tokio::time::Instant;

use super::filter::concerned;
use crate::node::Node;
use crate::read::view::ViewError;

/// The pause after a round of notifications, per woken watcher. Limits wake-ups to 50,000 per second.
const PAUSE_PER_WOKEN: Duration = Duration::from_micros(20);
/// How often channels without subscribers are removed.
const SWEEP_EVERY: Duration = Duration::from_secs(1);

/// A notification channel for each watched tenant.
#[derive(Default)]
pub(crate) struct WatchNotifier {
    channels: Mutex<Channels>,
    quiet: AtomicU64,
}

#[derive(Default)]
struct Channels {
    /// The notifier task removes the tenants that have no watcher.
    of: BTreeMap<TenantId, watch::Sender<()>>,
    /// Whether the notifier task is running.
    is_running: bool,
}

impl WatchNotifier {
    /// Returns the revision up to which all changes have been notified.
    pub(super) fn quiet(&self) -> Revision {
        Revision(self.quiet.load(Ordering::Acquire))
    }

    fn channels(&self) -> MutexGuard<'_, Channels> {
        self.channels.lock().expect("INVARIANT: nothing panics while holding the notifier lock")
    }
}

/// Subscribes to a tenant's changes that are published from now on.
pub(super) fn subscribe(node: &Arc<Node>, tenant: &TenantId) -> Subscription {
    let notifier = &node.watchers.notifier;
    let mut channels = notifier.channels();
    if !channels.is_running {
        channels.is_running = true;
        notifier.quiet.fetch_max(node.visible().0, Ordering::Release);
        node.spawn_supervised("watch notifier", Box::pin(run(Arc::clone(node))));
    }
    channels.subscription(tenant)
}

pub(super) struct Subscription {
    notified: watch::Receiver<()>,
    is_caught_up: bool,
}

/// The node has stopped.
#[derive(Debug)]
pub(super) struct Stopped;

impl Subscription {
    /// Returns whether no notification has arrived since the subscriber caught up. If so, its tenant has no unread
    /// changes up to a `quiet` revision that was loaded before this call.
    pub(super) fn is_quiet(&mut self) -> Result<bool, Stopped> {
        self.is_caught_up &= !self.notified.has_changed().map_err(|_| Stopped)?;
        Ok(self.is_caught_up)
    }

    pub(super) fn is_caught_up(&self) -> bool {
        self.is_caught_up
    }

    /// Clears pending notifications. Their changes are published, and the caller reads them next.
    pub(super) fn forget(&mut self) {
        self.notified.mark_unchanged();
    }

    /// Records that every change published before the last `forget` has been read.
    pub(super) fn catch_up(&mut self) {
        self.is_caught_up = true;
    }

    /// Waits for a notification, or until a deadline.
    pub(super) async fn wait(&mut self, until: Instant) {
        if let Ok(Ok(())) = tokio::time::timeout_at(until, self.notified.changed()).await {
            self.is_caught_up = false;
        }
    }
}

impl Channels {
    fn subscription(&mut self, tenant: &TenantId) -> Subscription {
        let notified = self.of.entry(tenant.clone()).or_insert_with(|| watch::channel(()).0);
        Subscription { notified: notified.subscribe(), is_caught_up: false }
    }
}

/// Runs the notifier until there are no subscribers or the node stops.
async fn run(node: Arc<Node>) {
    let notifier = &node.watchers.notifier;
    let mut published = node.group.published();
    let mut next_sweep = Instant::now() + SWEEP_EVERY;
    loop {
        if let Ok(Err(_)) = tokio::time::timeout_at(next_sweep, published.changed()).await {
            *notifier.channels() = Channels::default();
            return;
        }
        if Instant::now() >= next_sweep {
            next_sweep = Instant::now() + SWEEP_EVERY;
            let mut channels = notifier.channels();
            channels.of.retain(|_, notified| notified.receiver_count() > 0);
            if channels.of.is_empty() {
                channels.is_running = false;
                return;
            }
        }
        let upto = node.visible();
        let concerned = concerned_until(&node, upto).await;
        let woken = match concerned {
            Ok(Some(tenants)) => notifier.notify(|tenant| tenants.contains(tenant)),
            // Wake every watcher, so that each reads for itself.
            Ok(None) | Err(_) => notifier.notify(|_| true),
        };
        notifier.quiet.store(upto.0, Ordering::Release);
        let pause = PAUSE_PER_WOKEN * u32::try_from(woken).unwrap_or(u32::MAX);
        if pause >= Duration::from_millis(1) {
            tokio::time::sleep(pause).await;
        }
    }
}

/// Returns the tenants affected by the changes that have not been notified yet, or `None` if all are.
async fn concerned_until(node: &Node, upto: Revision) -> Result<Option<BTreeSet<TenantId>>, ViewError> {
    let mut at = node.watchers.notifier.quiet();
    let mut tenants = BTreeSet::new();
    while at < upto {
        let batch = node.watchers.tail.read(&node.reader, at, upto).await?;
        for effect in batch.changes.iter().flat_map(|change| &change.effects) {
            if effect.changes_rules() {
                return Ok(None);
            }
            if let Some(tenant) = concerned(effect).filter(|tenant| !tenants.contains(*tenant)) {
                tenants.insert(tenant.clone());
            }
        }
        at = batch.reached;
    }
    Ok(Some(tenants))
}

impl WatchNotifier {
    /// Notifies the matching tenants and returns the number of subscribers woken.
    fn notify(&self, is_affected: impl Fn(&TenantId) -> bool) -> usize {
        let channels = self.channels();
        let matching = channels.of.iter().filter(|(tenant, _)| is_affected(tenant));
        matching
            .map(|(_, notified)| {
                notified.send_replace(());
                notified.receiver_count()
            })
            .sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_subscriber_with_unread_changes_is_not_quiet() {
        let (here, there) = (TenantId::default_tenant(), TenantId::system());
        let notifier = WatchNotifier::default();
        let mut subscription = notifier.channels().subscription(&here);
        assert!(!subscription.is_quiet().unwrap(), "it has read nothing yet");
        // Notified during a read, which may or may not include the change.
        subscription.forget();
        assert_eq!(notifier.notify(|tenant| *tenant == here), 1);
        subscription.catch_up();
        assert!(!subscription.is_quiet().unwrap() && !subscription.is_caught_up());
        subscription.forget();
        subscription.catch_up();
        assert!(subscription.is_quiet().unwrap());
        // Changes of other tenants do not notify it.
        assert_eq!(notifier.notify(|tenant| *tenant == there), 0);
        assert!(subscription.is_quiet().unwrap());
        // Notified before waiting, and then while waiting.
        let late = Instant::now() + Duration::from_mins(1);
        assert_eq!(notifier.notify(|_| true), 1);
        subscription.wait(late).await;
        assert!(!subscription.is_quiet().unwrap());
        subscription.forget();
        subscription.catch_up();
        let (_, ()) = tokio::join!(async { notifier.notify(|_| true) }, subscription.wait(late));
        assert!(!subscription.is_quiet().unwrap(), "it was woken, and has not read the changes");
        // The notifier has stopped.
        *notifier.channels() = Channels::default();
        assert!(subscription.is_quiet().is_err());
    }
}
