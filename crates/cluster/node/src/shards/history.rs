//! Compares the history that a shard has copied with the root's (S7 in [`portcullis_machine::shard::copy`]).
//!
//! Only the root can compare them, because a shard has the hash of just one position. A shard asks before it relies on the root,
//! and the root compares before it counts a confirmation. No verdict is stored, so the alarm ends with its cause.

use std::sync::atomic::Ordering;

use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use portcullis_machine::shard::CopiedHistory;
use portcullis_model::{GroupId, Revision, TenantId};
use portcullis_storage::ROOT_GROUP;
use tokio::time::Instant;

use super::copy::{ASK_EVERY, read};
use super::{Reply, Request, ShardError, Unconfirmed};
use crate::facets::Shards;
use crate::tasks::health::Alarm;

/// How many announcements a refused shard may miss, as in an election, before the root forgets it.
const SILENT_ROUNDS_MAX: u32 = 10;

impl<'n> Shards<'n> {
    /// Returns whether a shard has copied changes that the root lacks, or `false` if the shard does not answer.
    pub fn has_other_history(self, shard: GroupId, deadline: Instant) -> BoxFuture<'n, Result<bool, ShardError>> {
        async move {
            let reply = self.call(shard, Request::ConfirmCopy(Revision(0)), deadline).await;
            let Ok(Reply::Copied(Some(copied))) = reply else { return Ok(false) };
            let reply = self.call(ROOT_GROUP, Request::MayFollow(copied), deadline).await?;
            Ok(!matches!(reply, Reply::MayFollow(true)))
        }
        .boxed()
    }

    /// Fails unless the root confirms that this replica of a shard may follow it.
    pub(super) async fn require_same_history(self, deadline: Instant) -> Result<(), ShardError> {
        let Some(copied) = self.copied_history()? else { return Ok(()) };
        self.note_comparison(&self.call(ROOT_GROUP, Request::MayFollow(copied), deadline).await?)
    }

    /// Raises or clears the alarm by the root's reply, and fails if the histories differ.
    pub(super) fn note_comparison(self, reply: &Reply) -> Result<(), ShardError> {
        let Reply::MayFollow(may_follow) = *reply else { return Err(ShardError::UnexpectedReply) };
        self.node.copy.is_root_reverted.store(!may_follow, Ordering::Release);
        if may_follow { Ok(()) } else { Err(ShardError::Failed(Alarm::RootReverted.to_string())) }
    }

    pub(super) fn copied_history(self) -> Result<Option<CopiedHistory>, ShardError> {
        let copied = self.node.group.reader_of(&TenantId::system()).present().and_then(|rows| rows.copied_history());
        copied.map_err(|error| ShardError::Failed(error.to_string()))
    }

    /// Returns whether a shard confirms in time that it has this root's changes up to `head`.
    pub(super) async fn confirms(self, shard: GroupId, head: Revision, deadline: Instant) -> bool {
        match self.call(shard, Request::ConfirmCopy(head), deadline).await {
            Ok(Reply::Copied(Some(copied))) => self.may_follow(copied, deadline).await == Ok(true),
            Ok(Reply::Copied(None)) => true,
            Ok(_) | Err(_) => false,
        }
    }

    /// Returns whether a shard may follow this root.
    pub(super) async fn may_follow(self, copied: CopiedHistory, deadline: Instant) -> Result<bool, ShardError> {
        if self.compare_history(copied).await? {
            return Ok(true);
        }
        // The shard may have copied from a replica that is ahead of this one.
        self.node.prove_fresh(deadline).await.map_err(|error| self.unreachable(ROOT_GROUP, &error))?;
        let may_follow = self.compare_history(copied).await?;
        if !may_follow {
            self.node.copy.refused_at.send_replace(Some(Instant::now()));
        }
        Ok(may_follow)
    }

    /// Shows every replica of the root that this shard cannot follow. A snapshot from before the shard does not list it.
    pub(super) async fn announce_history(self, copied: CopiedHistory) {
        let deadline = Instant::now() + ASK_EVERY;
        let hosts = self.node.process.directory().hosts(ROOT_GROUP).into_iter();
        join_all(hosts.map(|host| self.call_node(host, ROOT_GROUP, Request::MayFollow(copied), deadline))).await;
    }

    /// Fails while a shard keeps announcing another history, because that shard does not get the root's changes.
    pub(super) fn require_no_refused_shard(self) -> Result<(), ShardError> {
        if self.node.copy.refused_at.borrow().is_none_or(|at| at.elapsed() > SILENT_ROUNDS_MAX * ASK_EVERY) {
            return Ok(());
        }
        let shards = vec!["(unlisted, with the alarm ROOT_REVERTED)".to_owned()];
        Err(ShardError::Unconfirmed(Unconfirmed { shards, refusal: None }))
    }

    async fn compare_history(self, copied: CopiedHistory) -> Result<bool, ShardError> {
        let reader = self.node.reader.clone();
        read(self.node, move || {
            let own = reader.present()?.history_hash(copied.last.position)?;
            Ok(copied.may_follow(own, reader.lineage()?.successions()))
        })
        .await
    }
}
