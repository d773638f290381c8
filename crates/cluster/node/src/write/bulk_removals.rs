//! Limits a tenant's concurrent bulk removals, so that other writes enter the log between them.
//!
//! The size of a removal by filter is unknown until it is applied. It therefore waits only behind removals of the same shape: deleting
//! a user does not wait for the deletion of many folders. It waits at the node that received it, because only that knows its deadline.
//!
//! INVARIANT: no removal is refused here, and each keeps at least half of its time.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use portcullis_machine::command::{Adds, DeleteTuples, RevokeByFilter};
use portcullis_machine::elevation::{Elevation, RevokeLabelled};
use portcullis_machine::{Command, Guards};
use portcullis_model::{SubjectFilter, TenantId, TupleFilter, TypeName};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use crate::write::fair_queue::SlotLimits;
use crate::write::write_request::{UPDATES_PER_SLOT, WriteRequest};

/// How long a removal waits at most, however late its deadline is.
const WAIT_MAX: Duration = Duration::from_secs(5);
/// How many of a tenant's concurrent writes one bulk removal is taken to be worth.
const SLOTS_PER_REMOVAL: usize = 4;

pub(crate) struct BulkRemovals {
    concurrent_max: usize,
    queues: Mutex<HashMap<Queue, Arc<Semaphore>>>,
}

/// Guarded removals have their own queues, so that no other waits for a guard.
type Queue = (TenantId, Shape, bool);

#[derive(PartialEq, Eq, Hash)]
struct Shape {
    command: &'static str,
    /// The type of the subject or object whose rows are removed, if the command names one.
    of: Option<TypeName>,
}

impl crate::facets::Writes<'_> {
    /// Waits until a write may be authorized and proposed. The turn of a bulk removal lasts until the result is dropped.
    pub async fn turn(self, write: &WriteRequest, deadline: Instant) -> Option<OwnedSemaphorePermit> {
        let is_guarded = Guards::among(&write.preconditions).is_some();
        self.node.bulk_removals.turn(&write.tenant, write.proposal.command(), is_guarded, deadline).await
    }
}

impl BulkRemovals {
    pub(crate) fn new(writers: SlotLimits) -> Self {
        Self { concurrent_max: writers.shared / SLOTS_PER_REMOVAL, queues: Mutex::default() }
    }

    async fn turn(
        &self,
        tenant: &TenantId,
        command: &Command,
        is_guarded: bool,
        deadline: Instant,
    ) -> Option<OwnedSemaphorePermit> {
        // Removals in `system` revoke the callers of all tenants.
        let shape = Shape::of(command).filter(|_| *tenant != TenantId::system())?;
        let wait = (deadline.saturating_duration_since(Instant::now()) / 2).min(WAIT_MAX);
        tokio::time::timeout(wait, self.queue((tenant.clone(), shape, is_guarded)).acquire_owned()).await.ok()?.ok()
    }

    fn queue(&self, queue: Queue) -> Arc<Semaphore> {
        let mut queues = self.queues.lock().expect("INVARIANT: nothing panics while holding the queues");
        queues.retain(|_, queue| Arc::strong_count(queue) > 1);
        let new = || Arc::new(Semaphore::new(self.concurrent_max));
        Arc::clone(queues.entry(queue).or_insert_with(new))
    }
}

impl Shape {
    /// Returns `None` unless the command may remove many rows. Offboarding is left out, because it also deactivates its subject.
    #[expect(clippy::wildcard_enum_match_arm, reason = "a command that is not listed never waits, which is safe")]
    fn of(command: &Command) -> Option<Self> {
        let shape = |of| Self { command: command.name(), of };
        let of_tuples = |filter: &TupleFilter| {
            let subject = filter.subject.as_ref().filter(|subject| subject.which.is_some());
            let is_single = subject.is_some() && filter.resource_key.is_some();
            (!is_single).then(|| shape(subject.map(|subject| subject.object_type.clone())))
        };
        match command {
            Command::DeleteObject(it) => Some(shape(Some(it.object.object_type.clone()))),
            Command::DeleteRelationships(it) => of_tuples(&TupleFilter::from(&it.filter)),
            Command::DeleteTuples(DeleteTuples { filter, .. }) => of_tuples(filter),
            Command::RevokeByFilter(RevokeByFilter { filter })
            | Command::Elevate(Elevation::Revoke(RevokeLabelled { filter, session: None, .. })) => {
                let subject = filter.subject.as_ref();
                let is_single = subject.is_some() && filter.scope.is_some();
                (!is_single).then(|| shape(subject.map(|subject| SubjectFilter::from(subject).object_type)))
            }
            Command::RevokeGrants(it) => (it.ids.len() >= UPDATES_PER_SLOT).then(|| shape(None)),
            Command::WriteRelationships(_) | Command::WriteTuples(_) => {
                let declaration = command.declaration();
                (declaration.adds == Adds::Not && declaration.quota.items() >= UPDATES_PER_SLOT).then(|| shape(None))
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use portcullis_machine::command::DeleteObject;

    use super::*;

    fn delete(object: &str) -> Command {
        Command::DeleteObject(DeleteObject { object: object.parse().unwrap() })
    }

    #[tokio::test(start_paused = true)]
    async fn a_removal_waits_only_behind_its_like_and_for_half_of_its_time() {
        let removals = BulkRemovals { concurrent_max: 1, queues: Mutex::default() };
        let [busy, other]: [TenantId; 2] = ["busy", "other"].map(|name| name.parse().unwrap());
        let deadline = Instant::now() + Duration::from_secs(2);
        let folder = delete("folder:f");
        let first = removals.turn(&busy, &folder, false, deadline).await.unwrap();
        let mut second = Box::pin(removals.turn(&busy, &folder, false, deadline));
        assert!((&mut second).now_or_never().is_none());
        assert!(removals.turn(&other, &folder, false, deadline).now_or_never().is_some());
        assert!(removals.turn(&busy, &delete("user:eve"), false, deadline).now_or_never().is_some());
        assert!(removals.turn(&busy, &folder, true, deadline).now_or_never().is_some());
        drop(first);
        let _held = second.await.unwrap();
        assert!(removals.turn(&busy, &folder, false, deadline).await.is_none());
        assert_eq!(deadline - Instant::now(), Duration::from_secs(1));
        assert_eq!(removals.queues.lock().unwrap().len(), 1, "unused queues are dropped");
    }

    #[test]
    fn a_filter_that_names_both_ends_is_no_bulk_removal() {
        for (filter, is_bulk) in [("doc:a@user:eve", false), ("doc@user:eve", true), ("doc:a", true)] {
            let delete = DeleteTuples { filter: filter.parse().unwrap(), max: u64::MAX, partly: false };
            assert_eq!(Shape::of(&Command::DeleteTuples(delete)).is_some(), is_bulk, "{filter}");
        }
    }
}
