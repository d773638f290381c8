//! Completes erasures whose caller has stopped, for whatever reason.
//!
//! Each Raft group records that an erasure has begun in it, and its last step deletes that record. The root records it first, and
//! takes its last step only once the name is replaced in every shard. So the root's leader resumes the work of all shards, and the
//! leader of another shard takes only its own last step, after the root's. Every step may be repeated, also beside a caller.
//!
//! INVARIANT: a resumed erasure lifts no deactivation and drops no not-before time that is newer than the erasure.

use std::slice::from_ref;
use std::sync::Weak;
use std::time::Duration;

use portcullis_machine::command::ReactivateSubject;
use portcullis_machine::shard::Phase;
use portcullis_machine::{Refusal, idp};
use portcullis_model::{GroupId, Object, TenantId, Timestamp};
use portcullis_storage::ROOT_GROUP;
use portcullis_storage::state::UnfinishedErasure;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::{Erasing, ErasureError, ErasureStep};
use crate::facets::History;
use crate::node::Node;
use crate::read::view::{Freshness, ViewError};
use crate::shards::{Reply, Request, ShardError};
use crate::write::propose::WriteError;
use crate::write::write_request::WriteRequest;

/// The time without a step after which an erasure counts as interrupted. It doubles after each failure.
const PAUSE_MIN: Duration = Duration::from_secs(10);
const PAUSE_MAX: Duration = Duration::from_mins(10);
/// How long an erasure is resumed. If its subject has returned, the history of a later stay must not vanish unasked.
const RESUMED_MS_MAX: u64 = 24 * 60 * 60 * 1_000;
const STEP_TIMEOUT: Duration = Duration::from_mins(1);

/// A step of an erasure in a shard, which never completes it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RenameStep {
    pub(crate) subject: Object,
    pub(crate) erasing: Erasing,
    /// When the erasure began in the root.
    pub(crate) began_at: Timestamp,
}

/// Why a resumed erasure stopped. The texts are logged, so they leave out the name.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ResumeError {
    #[error("its subject is in use again: repeat `audit erase` to see where")]
    InUse,
    #[error("a tenant is moving")]
    Moving,
    #[error("a write was refused: repeat `audit erase` to see why")]
    Refused,
    #[error(transparent)]
    Write(WriteError),
    #[error(transparent)]
    View(#[from] ViewError),
    #[error(transparent)]
    Shard(#[from] ShardError),
}

/// Resumes erasures while the node leads, until it is dropped.
pub(crate) async fn resume_erasures(node: Weak<Node>) {
    let mut pause = PAUSE_MIN;
    let mut seen = None;
    let mut retry_at = Instant::now();
    loop {
        tokio::time::sleep(PAUSE_MIN).await;
        let Some(node) = node.upgrade() else { return };
        let history = node.history();
        let count = Some(history.erasure_count());
        if std::mem::replace(&mut seen, count) != count || node.leader() != Some(node.id()) {
            pause = PAUSE_MIN;
            retry_at = Instant::now();
        } else if Instant::now() >= retry_at && !history.resume_all().await {
            seen = Some(history.erasure_count());
            retry_at = Instant::now() + pause;
            pause = PAUSE_MAX.min(2 * pause);
        }
    }
}

impl History<'_> {
    /// Returns whether nothing failed.
    async fn resume_all(self) -> bool {
        let mut succeeded = true;
        let erasures = self.unfinished_erasures();
        let erasures = erasures.inspect_err(|error| tracing::error!(%error, "cannot read the erasure status"));
        for erasure in erasures.unwrap_or_default() {
            let began_at = erasure.began_at;
            if self.node.wall().reading < began_at.plus_ms(RESUMED_MS_MAX)
                && let Err(error) = Box::pin(self.resume(&erasure)).await
            {
                tracing::warn!(%error, %began_at, "an interrupted erasure cannot be completed; retrying for a day");
                succeeded = false;
            }
        }
        succeeded
    }

    async fn resume(self, erasure: &UnfinishedErasure) -> Result<(), ResumeError> {
        let subject = erasure.subject();
        let shards = self.node.shards();
        if !self.node.is_root() {
            // The copy of `system` could bring the name back.
            let reply = shards.call(ROOT_GROUP, Request::IsErasing(subject.clone()), deadline()).await?;
            if reply != Reply::IsErasing(false) {
                return Ok(());
            }
            shards.catch_up(deadline()).await?;
        } else if self.node.process.is_sharded() {
            self.rename_in_shards(subject, erasure.began_at).await?;
        }
        let mut next = Some(Erasing::after_search());
        while let Some(erasing) = next {
            // A caller may have completed it meanwhile.
            let Some(current) = self.unfinished(subject).await? else { return Ok(()) };
            let step = self.erase(from_ref(subject), erasing, current.forgets_not_before, deadline()).await?;
            // The root's erasure has lifted the older deactivations in the other shards.
            next = self.write_step(step, self.node.is_root().then_some(current.began_at)).await?;
        }
        tracing::info!(began_at = %erasure.began_at, "an interrupted erasure is complete");
        Ok(())
    }

    async fn rename_in_shards(self, subject: &Object, began_at: Timestamp) -> Result<(), ResumeError> {
        let shards = self.node.shards();
        shards.refresh(deadline()).await?;
        let directory = self.node.process.directory();
        if !directory.moves.is_empty() {
            return Err(ResumeError::Moving);
        }
        let others = directory.shards().filter(|shard| shard.id != ROOT_GROUP && shard.state != Phase::Forming);
        let others: Vec<GroupId> = others.map(|shard| shard.id).collect();
        for shard in std::iter::once(ROOT_GROUP).chain(others) {
            // A search ends by recording a beginning, which the root has already.
            let mut next = Some(if shard == ROOT_GROUP { Erasing::after_search() } else { Erasing::default() });
            while let Some(erasing) = next {
                if self.unfinished(subject).await?.is_none() {
                    return Ok(());
                }
                let step = RenameStep { subject: subject.clone(), erasing, began_at };
                let Reply::Renamed(then) = shards.call(shard, Request::Rename(Box::new(step)), deadline()).await?
                else {
                    return Err(ShardError::UnexpectedReply.into());
                };
                next = then;
            }
        }
        // A move may have taken the name to a shard that was visited.
        shards.refresh(deadline()).await?;
        if self.node.process.directory().last_move == directory.last_move { Ok(()) } else { Err(ResumeError::Moving) }
    }

    /// Runs a step for the root's leader, and returns the progress unless nothing is left to rename.
    pub(crate) async fn rename(self, step: RenameStep, deadline: Instant) -> Result<Option<Erasing>, ResumeError> {
        let RenameStep { subject, erasing, began_at } = step;
        // Only a last step drops the not-before time, and none is taken before the root's.
        let step = self.erase(from_ref(&subject), erasing, true, deadline).await?.unfinished();
        self.write_step(step, Some(began_at)).await
    }

    /// Returns the unfinished erasure of a subject. It is linearizable.
    pub(crate) async fn unfinished(self, subject: &Object) -> Result<Option<UnfinishedErasure>, ViewError> {
        self.node.reads().source(Freshness::Linearizable, deadline()).await?;
        Ok(self.unfinished_erasures()?.into_iter().find(|erasure| erasure.subject() == subject))
    }

    /// Writes a step, which may lift the deactivations that were made up to `lifts_until`.
    async fn write_step(
        self,
        step: ErasureStep,
        lifts_until: Option<Timestamp>,
    ) -> Result<Option<Erasing>, ResumeError> {
        for (tenant, deletion) in step.deletions {
            let writes = self.node.writes();
            let request = WriteRequest { tenant, ..writes.internal_write_request(deletion) };
            ErasureStep::may_go_on(writes.write(request, deadline()).await)?;
        }
        for (tenant, subject) in step.reactivations {
            self.reactivate(tenant, &subject, lifts_until).await?;
        }
        for command in step.commands {
            self.node.writes().write_internal(command, deadline()).await?;
        }
        Ok(step.next)
    }

    async fn reactivate(self, tenant: TenantId, subject: &Object, until: Option<Timestamp>) -> Result<(), ResumeError> {
        let reads = self.node.reads();
        let writes = self.node.writes();
        let source = reads.source(Freshness::Linearizable, deadline()).await?;
        let found = reads.deactivation(&source, &tenant, subject)?.found;
        drop(source);
        let Some(deactivation) = found else { return Ok(()) };
        if Some(deactivation.deactivated_at) > until {
            return Err(ResumeError::InUse);
        }
        let request = writes.internal_write_request(ReactivateSubject { subject: subject.clone() });
        Ok(ErasureStep::may_go_on(writes.write(WriteRequest { tenant, ..request }, deadline()).await)?)
    }
}

impl ErasureStep {
    /// Returns the error of a deletion or a reactivation, unless the erasure goes on after it. The deactivation of an inactive SCIM
    /// user waits for the next scan, after this one has deleted the user.
    pub fn may_go_on<T>(written: Result<T, WriteError>) -> Result<(), WriteError> {
        match written {
            Ok(_)
            | Err(WriteError::Refused {
                refusal:
                    Refusal::DeactivationMissing(_) | Refusal::TenantMissing(_) | Refusal::Idp(idp::Refusal::Inactive(_)),
                ..
            }) => Ok(()),
            Err(error) => Err(error),
        }
    }
}

impl From<ErasureError> for ResumeError {
    fn from(error: ErasureError) -> Self {
        match error {
            ErasureError::InUse(..) => Self::InUse,
            ErasureError::View(error) => Self::View(error),
        }
    }
}

impl From<WriteError> for ResumeError {
    fn from(error: WriteError) -> Self {
        if matches!(error, WriteError::Refused { .. }) { Self::Refused } else { Self::Write(error) }
    }
}

fn deadline() -> Instant {
    Instant::now() + STEP_TIMEOUT
}
