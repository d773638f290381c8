//! An index of the recent change records by tenant. A new leader starts all webhooks at once, and each would otherwise decode
//! the records of every tenant since its own position.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::sync::{Arc, Mutex, Weak};

use portcullis_model::{Revision, TenantId};

use super::filter::concerned;
use crate::node::Node;
use crate::read::view::ViewError;

/// A shorter backlog is read directly.
const RECORDS_MIN: u64 = 256;
/// An idle webhook stores its position well within this many records. One that is further behind has events to deliver.
const RECORDS_MAX: u64 = 250_000;

/// The index exists only while readers are starting.
#[derive(Default)]
pub(super) struct Backlogs(Mutex<Weak<tokio::sync::Mutex<Option<Index>>>>);

/// The revisions of one tenant's changes, which are complete up to `upto`.
pub(super) struct Backlog {
    pub(super) revisions: VecDeque<Revision>,
    pub(super) upto: Revision,
}

/// The changes after `after`, up to `upto`.
struct Index {
    after: Revision,
    upto: Revision,
    by_tenant: HashMap<TenantId, BTreeSet<Revision>>,
}

impl Backlogs {
    /// Returns a tenant's changes after a revision, or `None` if an index would not help.
    pub(super) async fn of(
        &self,
        node: &Node,
        tenant: &TenantId,
        after: Revision,
    ) -> Result<Option<Backlog>, ViewError> {
        let upto = node.visible();
        if !(RECORDS_MIN..=RECORDS_MAX).contains(&upto.0.saturating_sub(after.0)) {
            return Ok(None);
        }
        let shared = {
            let mut current = self.0.lock().expect("INVARIANT: nothing panics while holding the index");
            let shared = current.upgrade().unwrap_or_default();
            *current = Arc::downgrade(&shared);
            shared
        };
        let mut index = shared.lock().await;
        let index = index.get_or_insert_with(|| Index { after: upto, upto, by_tenant: HashMap::new() });
        index.extend(node, after).await?;
        let revisions = index.by_tenant.get(tenant).into_iter().flatten().filter(|revision| **revision > after);
        Ok(Some(Backlog { revisions: revisions.copied().collect(), upto: index.upto }))
    }
}

impl Index {
    async fn extend(&mut self, node: &Node, after: Revision) -> Result<(), ViewError> {
        let mut at = after.max(node.history().pruned()?);
        while at < self.after {
            let batch = node.watchers.tail.read(&node.reader, at, self.after).await?;
            for change in &batch.changes {
                let tenants: BTreeSet<&TenantId> = change.effects.iter().filter_map(concerned).collect();
                for tenant in tenants {
                    self.by_tenant.entry(tenant.clone()).or_default().insert(change.revision);
                }
            }
            at = batch.reached;
        }
        self.after = self.after.min(after);
        Ok(())
    }
}
