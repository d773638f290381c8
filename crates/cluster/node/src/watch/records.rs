//! Reads a tenant's change records for internal consumers, such as webhook delivery.
//!
//! Like a watcher, a reader pulls the published records after its position. Unlike one, it may start at any revision,
//! and it does not count against the watcher limits. It skips pruned records, which hold no event that a webhook awaits.

use std::collections::VecDeque;
use std::sync::Arc;

use portcullis_consensus::ReadError;
use portcullis_machine::Change;
use portcullis_model::{Revision, TenantId};
use tokio::time::Instant;

use super::POLL_EVERY;
use super::backlog::Backlog;
use super::notifier::{self, Subscription};
use crate::facets::Watches;
use crate::node::Node;
use crate::read::view::ViewError;

/// A reader of a tenant's change records.
pub struct Records {
    node: Arc<Node>,
    subscription: Subscription,
    reached: Revision,
    backlog: Option<Backlog>,
}

impl Watches<'_> {
    /// Starts reading a tenant's changes after a revision.
    pub fn records(self, tenant: &TenantId, after: Revision) -> Records {
        Records {
            subscription: notifier::subscribe(&self.node.shared(), tenant),
            node: self.node.shared(),
            reached: after,
            backlog: None,
        }
    }

    /// Like [`Self::records`], for a reader that may be far behind. It skips the earlier records of other tenants.
    pub async fn resume_records(self, tenant: &TenantId, after: Revision) -> Result<Records, ViewError> {
        let backlog = self.node.watchers.backlogs.of(self.node, tenant, after).await?;
        Ok(Records { backlog, ..self.records(tenant, after) })
    }

    /// Returns the next changes of all tenants after a revision, in order, and the revision up to which they are
    /// complete.
    pub async fn changes(self, after: Revision) -> Result<(VecDeque<Arc<Change>>, Revision), ViewError> {
        let after = after.max(self.node.history().pruned()?);
        let upto = self.node.visible();
        if after >= upto {
            return Ok((VecDeque::new(), after));
        }
        let batch = self.node.watchers.tail.read(&self.node.reader, after, upto).await?;
        Ok((batch.changes, batch.reached))
    }
}

impl Records {
    /// Returns the revision up to which all of the tenant's changes have been returned.
    pub fn reached(&self) -> Revision {
        self.reached
    }

    /// Returns the next records in order, including those of other tenants. If there are none, may wait briefly and
    /// returns an empty batch. Cancel-safe.
    pub async fn next(&mut self) -> Result<VecDeque<Arc<Change>>, ViewError> {
        let Node { watchers, reader, .. } = &*self.node;
        if let Some(backlog) = &mut self.backlog {
            let pruned = self.node.history().pruned()?;
            while backlog.revisions.pop_front_if(|revision| *revision <= self.reached.max(pruned)).is_some() {}
            if let Some(&next) = backlog.revisions.front() {
                let batch = watchers.tail.read(reader, Revision(next.0 - 1), next).await?;
                self.reached = batch.reached;
                return Ok(batch.changes);
            }
            self.reached = self.reached.max(backlog.upto);
            self.backlog = None;
        }
        let quiet = watchers.notifier.quiet();
        if self.subscription.is_quiet().map_err(|_| ViewError::from(ReadError::Stopped))? {
            self.reached = self.reached.max(quiet);
        }
        if self.subscription.is_caught_up() {
            self.subscription.wait(Instant::now() + POLL_EVERY).await;
            return Ok(VecDeque::new());
        }
        self.subscription.forget();
        let view = Arc::clone(&reader.view());
        self.reached = self.reached.max(self.node.history().pruned()?);
        if self.reached >= view.revision {
            self.subscription.catch_up();
            return Ok(VecDeque::new());
        }
        let batch = watchers.tail.read(reader, self.reached, view.revision).await?;
        self.reached = batch.reached;
        Ok(batch.changes)
    }
}
