//! Wakes the watchers of checks whose decision a change may affect.
//!
//! One task for each watched tenant reads the change records, so a write costs the same for any number of watchers. A
//! wake-up decides nothing: the watcher evaluates its check again.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use portcullis_model::{Object, Subject, TenantId};
use tokio::sync::Notify;
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep, sleep_until};

use super::affected::Affected;
use super::{Permit, Records, WatchError};
use crate::facets::Watches;
use crate::node::Node;
use crate::read::check::CheckQuery;

/// The pause after all of a tenant's watchers were woken, for each of them. It is about ten evaluations long, which
/// bounds their share of a core during a bulk load.
const PAUSE_PER_WATCHER: Duration = Duration::from_micros(50);
/// The pause after a batch of records, so that a busy tenant's records are read many at a time.
const BATCH_PAUSE: Duration = Duration::from_millis(5);

/// The tenants that have watchers of checks. Each new group removes those that have ended.
#[derive(Default)]
pub(super) struct Tenants(Mutex<HashMap<TenantId, Weak<Group>>>);

/// The watchers of one tenant. Its task ends with the last of them.
struct Group {
    registry: Arc<Mutex<Registry>>,
    epoch: Instant,
    task: AbortHandle,
}

/// Watchers by object, and then by number. A watcher removes its entries when it ends.
type Index = HashMap<Object, BTreeMap<u64, Arc<Notify>>>;

#[derive(Default)]
struct Registry {
    by_subject: Index,
    by_resource: Index,
    last_number: u64,
}

/// Signals that a check's decision may have changed. It counts as one of the node's watchers.
pub struct CheckWaker {
    group: Arc<Group>,
    number: u64,
    subject: Option<Object>,
    resource: Object,
    notify: Arc<Notify>,
    _permit: Permit,
}

impl Watches<'_> {
    /// Returns a waker that signals every change which is published after this call and may affect a check.
    pub fn check_waker(self, tenant: &TenantId, query: &CheckQuery) -> Result<CheckWaker, WatchError> {
        let permit = Permit::take(&self.node.shared(), tenant)?;
        let group = self.waker_group(tenant);
        let subject = match &query.subject {
            Subject::Object(object) | Subject::Userset { object, .. } => Some(object.clone()),
            Subject::Wildcard(_) => None,
        };
        let notify = Arc::<Notify>::default();
        let mut registry = lock(&group.registry);
        registry.last_number += 1;
        let number = registry.last_number;
        registry.by_resource.entry(query.resource.clone()).or_default().insert(number, Arc::clone(&notify));
        if let Some(subject) = &subject {
            registry.by_subject.entry(subject.clone()).or_default().insert(number, Arc::clone(&notify));
        }
        drop(registry);
        Ok(CheckWaker { group, number, subject, resource: query.resource.clone(), notify, _permit: permit })
    }

    fn waker_group(self, tenant: &TenantId) -> Arc<Group> {
        let mut tenants = lock(&self.node.watchers.checks.0);
        if let Some(group) = tenants.get(tenant).and_then(Weak::upgrade) {
            return group;
        }
        let registry = Arc::<Mutex<Registry>>::default();
        let records = self.records(tenant, self.node.visible());
        let task = tokio::spawn(follow(self.node.shared(), tenant.clone(), records, Arc::clone(&registry)));
        let group = Arc::new(Group { registry, epoch: Instant::now(), task: task.abort_handle() });
        tenants.retain(|_, group| group.strong_count() > 0);
        tenants.insert(tenant.clone(), Arc::downgrade(&group));
        group
    }
}

impl CheckWaker {
    /// Waits for a change. One that happened since the last call returns at once.
    pub async fn changed(&self) {
        self.notify.notified().await;
    }

    /// Makes the next call of [`CheckWaker::changed`] return at once.
    pub fn wake(&self) {
        self.notify.notify_one();
    }

    /// Returns the position of this watcher in the order in which the tenant's watchers began.
    pub fn number(&self) -> u64 {
        self.number
    }

    /// Returns an instant that all watchers of the tenant share.
    pub fn epoch(&self) -> Instant {
        self.group.epoch
    }
}

impl Drop for CheckWaker {
    fn drop(&mut self) {
        let Registry { by_subject, by_resource, .. } = &mut *lock(&self.group.registry);
        for (index, object) in [(by_subject, self.subject.as_ref()), (by_resource, Some(&self.resource))] {
            let Some(object) = object else { continue };
            let Some(watchers) = index.get_mut(object) else { continue };
            watchers.remove(&self.number);
            if watchers.is_empty() {
                index.remove(object);
            }
        }
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn follow(node: Arc<Node>, tenant: TenantId, mut records: Records, registry: Arc<Mutex<Registry>>) {
    let mut is_all_due = false;
    let mut all_allowed_at = Instant::now();
    loop {
        tokio::select! {
            changes = records.next() => {
                let affected = match changes {
                    Ok(changes) if changes.is_empty() => continue,
                    Ok(changes) => node.watches().affected(&tenant, changes.iter().flat_map(|change| &change.effects)).await,
                    // The watchers find out whether this node can still decide.
                    Err(_) => Affected::all(),
                };
                lock(&registry).wake(&affected);
                is_all_due |= affected.is_all;
            }
            () = sleep_until(all_allowed_at), if is_all_due => {}
        }
        if is_all_due && Instant::now() >= all_allowed_at {
            is_all_due = false;
            all_allowed_at = Instant::now() + PAUSE_PER_WATCHER * lock(&registry).wake_all();
        }
        sleep(BATCH_PAUSE).await;
    }
}

impl Registry {
    fn wake(&self, affected: &Affected) {
        let of_subjects = affected.subjects.iter().filter_map(|subject| self.by_subject.get(subject));
        let of_resources = affected.resources.iter().filter_map(|resource| self.by_resource.get(resource));
        of_subjects.chain(of_resources).flat_map(BTreeMap::values).for_each(|notify| notify.notify_one());
    }

    /// Returns the number of watchers.
    fn wake_all(&self) -> u32 {
        self.by_resource.values().flat_map(BTreeMap::values).fold(0, |count, notify| {
            notify.notify_one();
            count + 1
        })
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("INVARIANT: nothing panics while holding the watchers of checks")
}
