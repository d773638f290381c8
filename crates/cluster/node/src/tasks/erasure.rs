//! Subject erasure: finds the rows that name a subject, in batches, and purges the old data from this node's disk.

mod blockers;
mod resume;

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::join_all;
use portcullis_machine::Change;
use portcullis_machine::command::{EraseSubject, Update, WriteRelationships};
use portcullis_model::{Object, Revision, TenantId, limit};
use portcullis_storage::codec;
use portcullis_storage::state::{ErasureCount, ErasureSubscription, InUse, SubjectRows, UnfinishedErasure};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::facets::History;
use crate::node::Node;
use crate::read::past::blocking;
use crate::read::view::{Freshness, ViewError};
pub use blockers::Blockers;
pub(crate) use resume::{RenameStep, resume_erasures};

/// How often a node checks for erased data that may remain in its files.
const POLL_EVERY: Duration = Duration::from_secs(2);
/// The longest pause after a failed purge. Each attempt may rewrite the whole state.
const RETRY_AFTER_MAX: Duration = Duration::from_mins(5);
/// The interval between status requests to a member that has not applied an erasure yet.
const MEMBER_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The progress of an erasure. The first scan checks that the subject is not in use. Further scans erase until one
/// finds nothing, because concurrent writes may also name the subject.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Erasing {
    /// Whether the first scan is complete.
    erases: bool,
    /// Whether the current scan has found any row.
    has_found: bool,
    /// The row after which the scan resumes.
    after: Option<Vec<u8>>,
}

/// The writes of one step of an erasure, in order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ErasureStep {
    /// The deletions of the relationships that an offboarding kept.
    pub deletions: Vec<(TenantId, WriteRelationships)>,
    /// The deactivations to lift, because they contain a name.
    pub reactivations: Vec<(TenantId, Object)>,
    /// At most one for each subject.
    pub commands: Vec<EraseSubject>,
    /// The state of the next step, or `None` if this is the last.
    pub next: Option<Erasing>,
}

/// Why an erasure failed. Nothing further was changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ErasureError {
    #[error("`{0}` cannot be erased while it is in use:{1}")]
    InUse(Object, Blockers),
    #[error(transparent)]
    View(#[from] ViewError),
}

impl Erasing {
    /// Decodes the output of [`Erasing::to_bytes`]. Empty input starts a new erasure.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        if bytes.is_empty() { Some(Self::default()) } else { codec::decode(bytes).ok() }
    }

    /// Returns the progress of an erasure whose scan for live references is complete.
    pub fn after_search() -> Self {
        Self { erases: true, ..Self::default() }
    }

    /// Returns whether the scan for live references is complete, so that the next step erases.
    pub fn erases(&self) -> bool {
        self.erases
    }

    /// Encodes the cursor that a caller sends back to continue.
    pub fn to_bytes(&self) -> Vec<u8> {
        codec::encode(self)
    }

    /// Returns the step for a scanned batch.
    fn then(self, subjects: &[Object], found: Vec<SubjectRows>) -> ErasureStep {
        let after = found.first().and_then(|found| found.next.clone());
        let is_over = after.is_none();
        if !self.erases {
            let next = Some(Self { erases: is_over, has_found: false, after });
            return ErasureStep { next, ..ErasureStep::default() };
        }
        let has_rows = self.has_found || found.iter().any(|found| !found.rows.is_empty());
        let has_found =
            has_rows || found.iter().any(|found| !found.deactivated_in.is_empty() || !found.kept.is_empty());
        let last = is_over && !has_found;
        let next = (!last).then_some(Self { erases: true, has_found: has_found && !is_over, after });
        let mut step = ErasureStep { next, ..ErasureStep::default() };
        for (subject, SubjectRows { rows, deactivated_in, kept, .. }) in subjects.iter().zip(found) {
            // Lifting a ban or a deactivation gives access, so it waits until the other rows are erased.
            if !has_rows {
                for of_tenant in
                    kept.chunk_by(|one, other| one.0 == other.0).flat_map(|it| it.chunks(limit::UPDATES_MAX))
                {
                    let updates = of_tenant.iter().map(|(_, it)| Update::Delete(it.clone())).collect();
                    step.deletions.push((of_tenant[0].0.clone(), WriteRelationships { updates }));
                }
                step.reactivations.extend(deactivated_in.into_iter().map(|tenant| (tenant, subject.clone())));
            }
            if last || !rows.is_empty() {
                step.commands.push(EraseSubject { subject: subject.clone(), rows, last });
            }
        }
        step
    }
}

impl ErasureStep {
    /// Leaves out the commands that complete the erasure.
    pub fn unfinished(mut self) -> Self {
        self.commands.retain(|command| !command.last);
        self
    }
}

impl History<'_> {
    /// Scans the next batch and returns what to write. Fails while a subject is in use, after scanning on for its other
    /// references. Not-before times are dropped, which makes older credentials valid again, only if `forgets_not_before` is set.
    pub async fn erase(
        self,
        subjects: &[Object],
        erasing: Erasing,
        forgets_not_before: bool,
        deadline: Instant,
    ) -> Result<ErasureStep, ErasureError> {
        self.node.reads().source(Freshness::Linearizable, deadline).await?;
        let is_blocking = |reference: &InUse| !(forgets_not_before && matches!(reference, InUse::NotBefore(_)));
        let mut began = Instant::now();
        let found = self.scan(subjects, erasing.after.clone()).await?;
        if let Some((subject, first)) = subjects.iter().zip(&found).find(|(_, it)| it.in_use.iter().any(is_blocking)) {
            let mut blockers = Blockers::default();
            let mut batch = first.clone();
            loop {
                batch.in_use.into_iter().filter(is_blocking).for_each(|reference| blockers.add(reference));
                if batch.next.is_none() || Instant::now() + 2 * began.elapsed() >= deadline {
                    blockers.is_partial = batch.next.is_some();
                    return Err(ErasureError::InUse(subject.clone(), blockers));
                }
                began = Instant::now();
                batch = self.scan(std::slice::from_ref(subject), batch.next).await?.pop().unwrap_or_default();
            }
        }
        let has_searched = !erasing.erases && found.iter().all(|found| found.next.is_none());
        let mut step = erasing.then(subjects, found);
        if has_searched {
            // A resumed erasure drops any older not-before time, and one may have been set behind the scan.
            let may_begin = |it: &&Object| forgets_not_before || self.node.auth().published_not_before(it).is_none();
            let opening = |it: &Object| EraseSubject { subject: it.clone(), rows: Vec::new(), last: false };
            step.commands.extend(subjects.iter().filter(may_begin).map(opening));
        }
        Ok(step)
    }

    async fn scan(self, subjects: &[Object], after: Option<Vec<u8>>) -> Result<Vec<SubjectRows>, ErasureError> {
        let (reader, whom) = (self.node.reader.clone(), subjects.to_vec());
        Ok(blocking(move || Ok(reader.named_in_each(&whom, after.as_deref())?)).await?)
    }

    /// Returns a record without the names that are being erased, or `None` if it has none.
    pub fn masked(self, change: &Change) -> Result<Option<Change>, ViewError> {
        Ok(UnfinishedErasure::mask(&self.unfinished_erasures()?, change))
    }

    pub(crate) fn unfinished_erasures(self) -> Result<Vec<UnfinishedErasure>, ViewError> {
        self.node.reader.unfinished_erasures().map_err(|error| ViewError::failed(&error))
    }

    /// Returns the count by which a cache recognizes records that an erasure may have rewritten since it read them.
    pub fn erasure_count(self) -> ErasureCount {
        self.node.reader.erasure_count()
    }

    /// Starts collecting the subjects that are erased.
    pub fn subscribe_to_erasures(self) -> ErasureSubscription {
        self.node.reader.subscribe_to_erasures()
    }

    /// Waits until every member that answers has published a revision. A watch or a read at an earlier revision does not wait for
    /// later entries, so a node that lags would still return an erased name.
    pub async fn await_members(self, revision: Revision, deadline: Instant) {
        let members = self.node.group_status().nodes;
        let peers = members.iter().filter(|member| member.id != self.node.id()).map(async |member| {
            while self.node.fetch_status(member).await.is_some_and(|about| about.visible < revision.0) {
                tokio::time::sleep(MEMBER_POLL_INTERVAL).await;
            }
        });
        let all = futures::future::join(self.node.group.wait_published(revision.0, deadline), join_all(peers));
        // The erasure is committed, so a node that is too slow is treated like one that is down.
        let _ = tokio::time::timeout_at(deadline, all).await;
    }
}

/// Purges erased subjects from this node's files until the node is dropped.
pub(crate) async fn purge_erased_subjects(node: Weak<Node>) {
    let mut ticks = tokio::time::interval(POLL_EVERY);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut pause = POLL_EVERY;
    let mut retry_at = Instant::now();
    loop {
        ticks.tick().await;
        let Some(node) = node.upgrade() else { return };
        node.auth().erase_refused_calls();
        match node.reader.unpurged_erasure() {
            Ok(Some(erased)) if Instant::now() >= retry_at => match clean(&node, erased).await {
                Ok(()) => {
                    tracing::info!(%erased, "erased subjects have been purged from this node's disk");
                    pause = POLL_EVERY;
                }
                Err(error) => {
                    tracing::warn!(%error, %erased, "old files may still contain erased subjects; retrying");
                    retry_at = Instant::now() + pause;
                    pause = (pause * 2).min(RETRY_AFTER_MAX);
                }
            },
            Ok(_) => {}
            Err(error) => tracing::error!(%error, "cannot read the erasure status"),
        }
    }
}

/// Rewrites the tables that may hold data erased up to a revision, and purges the log up to it.
async fn clean(node: &Arc<Node>, erased: Revision) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    // Cached versions contain the erased names, and the database snapshots of lookups would keep them in the tables.
    node.historical_views.clear().await;
    node.lookups.clear();
    let reader = node.reader.clone();
    blocking(move || Ok(reader.rewrite_tables(super::health::free_bytes))).await??;
    // An earlier snapshot shares the old tables, and purging the log requires a newer snapshot.
    node.group.purge(erased.0).await?;
    let reader = node.reader.clone();
    Ok(blocking(move || Ok(reader.mark_erasure_purged(erased)?)).await?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_erasure_ends_once_a_scan_finds_nothing() {
        let subject: Object = "user:alice".parse().unwrap();
        let found = |rows: usize, next: Option<u8>| SubjectRows {
            rows: vec![vec![1]; rows],
            next: next.map(|next| vec![next]),
            ..SubjectRows::default()
        };
        let walks = [(3, Some(1)), (0, None), (1, Some(1)), (0, Some(2)), (2, None), (0, Some(1)), (0, None)];
        let (mut erasing, mut written) = (Some(Erasing::default()), Vec::new());
        for (rows, next) in walks {
            let now = Erasing::from_bytes(&erasing.take().unwrap().to_bytes()).unwrap();
            let ErasureStep { commands, next: then, .. } =
                now.then(std::slice::from_ref(&subject), vec![found(rows, next)]);
            written.extend(commands.iter().map(|command| (command.rows.len(), command.last)));
            erasing = then;
        }
        assert_eq!(written, [(1, false), (2, false), (0, true)]);
        assert_eq!(erasing, None);
        assert_eq!(Erasing::from_bytes(&[]), Some(Erasing::default()));
        assert_eq!(Erasing::from_bytes(&[7]), None);
    }
}
