//! Takes recovered shards, and a recovered root, back into the cluster.
//!
//! The root's leader repeats a [`Round`]: it asks the shards what they have, and commits what the state machine's plan decides. All
//! progress is in its log, so a new leader continues. A recovered root first adopts the newest [directory].
//!
//! [`portcullis_machine::shard::recovery`] has the steps and the rules, V1 to V7.

mod directory;

use std::sync::Weak;
use std::time::Duration;

use futures::future::join_all;
use portcullis_machine::Operation;
use portcullis_machine::shard::moves::MoveStep;
use portcullis_machine::shard::recovery::{
    Evidence, Owners, Plan, ReclaimShard, Reconcile, Report, RootRecovery, Round,
};
use portcullis_machine::shard::{Phase, Refusal, Shard};
use portcullis_model::{ConsistencyToken, GroupId, Revision, TenantId};
use portcullis_storage::ROOT_GROUP;
use tokio::time::Instant;

use super::copy::read;
use super::{Reply, Request, ShardError, Unconfirmed};
use crate::facets::Shards;
use crate::node::Node;
use crate::read::view::ViewError;

const POLL_EVERY: Duration = Duration::from_millis(250);
const STEP_TIMEOUT: Duration = Duration::from_secs(10);
/// A shard that is down delays each round by this long.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);
/// A copy of `system` may be large, and the link slow.
const RIGHTS_TIMEOUT: Duration = Duration::from_mins(2);

/// Runs on the replica of the root until it is dropped.
pub(crate) async fn run_recovery(node: Weak<Node>) {
    let mut reported = None;
    loop {
        tokio::time::sleep(POLL_EVERY).await;
        let Some(node) = node.upgrade() else { return };
        if !node.process.is_sharded() || node.leader() != Some(node.id()) {
            continue;
        }
        let obstacle = node.shards().recover().await.err();
        if obstacle != reported
            && let Some(obstacle) = &obstacle
        {
            tracing::warn!(%obstacle, "a recovery cannot continue yet");
        }
        reported = obstacle;
    }
}

impl Shards<'_> {
    /// Fails if a recovery of any shard may have lost the write of a token.
    pub fn require_not_lost(self, tenant: &TenantId, token: ConsistencyToken) -> Result<(), ViewError> {
        let gap = self.node.reader.view().resident.losing(tenant, token);
        gap.map_or(Ok(()), |gap| Err(ViewError::Lost { requested: token.revision, kept: gap.after }))
    }

    pub fn root_recovery(self) -> Result<RootRecovery, ShardError> {
        Ok(self.node.reader.root_recovery().map_err(|error| ShardError::failed(&error))?.unwrap_or_default())
    }

    /// Returns the lost shards that a recovered root waits for. Their copies may have rights that it cannot select for removal yet.
    pub fn lost(self) -> Result<Option<Unconfirmed>, ShardError> {
        let RootRecovery { lost, .. } = self.root_recovery()?;
        Ok((!lost.is_empty()).then(|| Unconfirmed { shards: lost.into_iter().collect(), refusal: None }))
    }

    /// Fails unless the root has all that a shard knows, and has decided which tenants it owns. An earlier copy would undo that.
    pub(super) fn require_reconciled(self, shard: GroupId, incarnation: Revision) -> Result<(), ShardError> {
        let listed = self.node.reader.present().and_then(|rows| rows.shards());
        let listed = listed.map_err(|error| ShardError::failed(&error))?.into_iter().find(|it| it.id == shard);
        let awaited = self.root_recovery()?.awaited();
        match listed {
            Some(it)
                if it.incarnation == incarnation && it.state != Phase::Recovering && !awaited.contains(&it.name) =>
            {
                Ok(())
            }
            Some(_) | None => Err(self.unreachable(ROOT_GROUP, &"it has not taken this shard back yet")),
        }
    }

    /// Reports this shard's tenants.
    pub(super) async fn report(self, deadline: Instant) -> Result<Report, ShardError> {
        let node = self.node;
        node.prove_fresh(deadline).await.map_err(|error| self.unreachable(node.group_id, &error))?;
        let reader = node.reader.clone();
        read(node, move || reader.present()?.report()).await
    }

    pub(super) async fn own_rights(self) -> Result<Reply, ShardError> {
        let reader = self.node.reader.clone();
        let shard = self.node.group_id;
        let (position, rows) = read(self.node, move || reader.present()?.rights(shard)).await?;
        Ok(Reply::Rights(position, rows))
    }

    /// Lists a restored shard.
    pub(super) async fn reclaim(self, shard: ReclaimShard, deadline: Instant) -> Result<(), ShardError> {
        self.refresh(deadline).await?;
        self.commit(shard, deadline).await
    }

    /// Stops waiting for a lost shard that the root has never listed. Returns whether it was waiting for it.
    pub async fn give_up(self, name: &str, deadline: Instant) -> Result<bool, ShardError> {
        self.refresh(deadline).await?;
        let is_awaited =
            self.root_recovery()?.lost.contains(name) && self.node.process.directory().named(name).is_none();
        if is_awaited {
            let owners = Owners { assignments: Vec::new(), reported: [name.to_owned()].into() };
            self.commit(Reconcile::Owners(owners), deadline).await?;
        }
        Ok(is_awaited)
    }

    /// Takes the next step of whatever recovery is unfinished.
    async fn recover(self) -> Result<(), ShardError> {
        let node = self.node;
        let deadline = || Instant::now() + STEP_TIMEOUT;
        let is_restored = |shard: &Shard| shard.state == Phase::Recovering && !shard.members.is_empty();
        if !node.process.directory().shards().any(is_restored)
            && !self.root_recovery()?.is_pending()
            && !node.reader.is_disputed(None).map_err(|error| ShardError::failed(&error))?
        {
            return Ok(());
        }
        self.refresh(deadline()).await?;
        // V2: a newer directory may name further nodes, whose directories are read before any round.
        if !self.root_recovery()?.running.is_empty() && self.adopt_newest_directory().await? {
            return Ok(());
        }
        // The root is read first, so that no report is older than what it lists.
        let reader = node.reader.clone();
        let Some(round) = read(node, move || reader.present()?.round()).await? else { return Ok(()) };
        let evidence = self.collect(&round).await?;
        round.require_one_history(&evidence).map_err(|fork| ShardError::failed(&fork))?;
        match round.plan(&evidence) {
            Plan::Wait => {
                return Err(ShardError::failed(&"a shard that may have newer data of a tenant does not answer"));
            }
            Plan::Discard(moves) => {
                for tenant_move in moves {
                    if tenant_move.to == ROOT_GROUP {
                        self.step(&tenant_move, MoveStep::Discard, deadline()).await?;
                    } else {
                        self.take_step(tenant_move.to, &tenant_move, MoveStep::Discard).await?;
                    }
                }
                return Ok(());
            }
            Plan::Decide(decision, losses) => {
                // A commit that times out may be applied, and the next round would no longer see these.
                for (tenant, loss) in losses {
                    tracing::warn!(%tenant, "{loss}");
                }
                self.commit(Reconcile::Decision(decision), Instant::now() + RIGHTS_TIMEOUT).await?;
            }
        }
        for shard in round.shards_to_ask().filter(|shard| is_restored(shard)) {
            if node.process.directory().named(&shard.name).is_some_and(|now| now.state == Phase::Serving) {
                tracing::info!(shard = shard.name, "took a recovered shard back");
            }
        }
        // This wakes their leaders.
        let _ = self.await_copies(node.visible(), None, Instant::now() + POLL_EVERY).await;
        self.retire_former_members(round.recovery()).await
    }

    async fn collect(self, round: &Round) -> Result<Evidence, ShardError> {
        let ask = async |shard: &Shard| {
            let Shard { id, incarnation, .. } = *shard;
            // A lost shard is asked until it is restored, and then at its new node.
            match self.call(id, Request::Report(incarnation), Instant::now() + REPORT_TIMEOUT).await {
                Ok(Reply::Report(report)) => Some((id, *report)),
                Ok(_) | Err(_) => None,
            }
        };
        let reports = join_all(round.shards_to_ask().map(ask)).await.into_iter().flatten().collect();
        let mut evidence = Evidence { reports, ..Evidence::default() };
        let awaited = round.awaited(&evidence);
        if !awaited.is_empty() {
            let awaits = Refusal::AwaitsShards(awaited.into_iter().collect());
            return Err(ShardError::Failed(format!(
                "{awaits}; give up one that `shard list` shows with `cluster force-new --shard NAME --empty`, and any other with \
                 `shard delete`"
            )));
        }
        evidence.reports.insert(ROOT_GROUP, self.report(Instant::now() + STEP_TIMEOUT).await?);
        for shard in round.copies_needed(&evidence) {
            let reply = if shard == ROOT_GROUP {
                self.own_rights().await?
            } else {
                let host = self.find_host(shard, Instant::now() + STEP_TIMEOUT).await?;
                self.call_node(host, shard, Request::Rights, Instant::now() + RIGHTS_TIMEOUT).await?
            };
            let Reply::Rights(position, copy) = reply else { return Err(ShardError::UnexpectedReply) };
            // The plan takes the copy to be as of the reported position.
            if shard != ROOT_GROUP && position != evidence.reports[&shard].claim.position {
                return Err(ShardError::failed(&Refusal::CopyOutOfStep));
            }
            evidence.copies.insert(shard, copy);
        }
        if evidence.copies.is_empty() {
            return Ok(evidence);
        }
        let reader = self.node.reader.clone();
        let newest = round.newest(&evidence);
        let first = round.restored_at(&evidence);
        read(self.node, move || {
            reader.add_fresh(&mut evidence, first)?;
            newest.map_or(Ok(()), |(_, position)| reader.add_own(&mut evidence, position)).map(|()| evidence)
        })
        .await
    }

    /// Applies a command in the root, and reads the directory.
    pub(super) async fn commit(self, command: impl Operation, deadline: Instant) -> Result<(), ShardError> {
        self.write_and_publish(command, deadline).await?;
        self.read_directory().await.map_err(|error| ShardError::unknown(&error))
    }

    /// Applies a command in this group, and waits until this replica shows it.
    pub(super) async fn write_and_publish(self, command: impl Operation, deadline: Instant) -> Result<(), ShardError> {
        let revision =
            self.node.writes().write_internal(command, deadline).await.map_err(ShardError::of_write)?.revision;
        self.node.group.wait_published(revision.0, deadline).await.map_err(|error| ShardError::unknown(&error))
    }
}
