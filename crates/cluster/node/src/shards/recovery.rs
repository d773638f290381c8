//! Takes recovered shards, and a recovered root, back into the cluster. `docs/internals/decisions/0013-shard-recovery.md` has the rules.
//!
//! The root's leader asks shards what they have, and lists the result. All progress is in its log, so a new leader continues.

mod assign;
mod directory;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Weak;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::join_all;
use portcullis_fault::Fault;
use portcullis_machine::Operation;
use portcullis_machine::shard::moves::{MoveStep, Stage};
use portcullis_machine::shard::recovery::{Assignment, Owners, Reconcile, RootRecovery};
use portcullis_machine::shard::{Phase, ROOT_NAME, Refusal, Shard};
use portcullis_model::{GroupId, Revision, TenantId};
use portcullis_storage::ROOT_GROUP;
use portcullis_storage::state::Claim;
use tokio::time::Instant;

use super::copy::read;
use super::{Reply, Request, ShardError};
use crate::facets::Shards;
use crate::node::Node;

const POLL_EVERY: Duration = Duration::from_millis(250);
const STEP_TIMEOUT: Duration = Duration::from_secs(10);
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
        if let Some(obstacle) = obstacle.as_ref().filter(|_| obstacle != reported) {
            tracing::warn!(%obstacle, "a recovery cannot continue yet");
        }
        reported = obstacle;
    }
}

impl Shards<'_> {
    /// Fails while this replica must not answer calls, or those for a tenant.
    pub fn require_serving(self, tenant: Option<&TenantId>) -> Result<(), ShardError> {
        self.require_recovered(tenant.is_some_and(|tenant| !matches!(tenant.as_str(), "system" | "default")))
    }

    pub(super) fn require_recovered(self, may_have_moved: bool) -> Result<(), ShardError> {
        let node = self.node;
        if node.is_superseded() {
            return Err(self.unreachable(node.group_id, &"it was recovered without this node"));
        }
        if node.is_serving.load(Ordering::Acquire) {
            return Ok(());
        }
        // The state may arrive between the two reads.
        let has_state = node.reader.cluster().is_ok_and(|cluster| cluster.is_some());
        if node.is_root() {
            let recovery = self.root_recovery()?;
            if !recovery.running.is_empty() || (recovery.is_pending() && may_have_moved) {
                return Err(self.unreachable(ROOT_GROUP, &Refusal::AwaitsShards(recovery.awaited())));
            }
            // Only a shard that the operator had not named can make a recovery pending again, and then no rule is left to keep.
            node.is_serving.store(has_state && !recovery.is_pending(), Ordering::Release);
        } else if self.progress().is_some_and(|progress| progress.is_serving) {
            node.is_serving.store(true, Ordering::Release);
        } else if !(has_state && node.process.faults.has(Fault::ServesWhileForming)) {
            // S5.
            return Err(
                self.unreachable(node.group_id, &"it has not copied `system` yet, or waits for another lost shard")
            );
        }
        Ok(())
    }

    /// Returns whether this replica may authorize callers.
    pub fn is_serving(self) -> bool {
        self.require_serving(None).is_ok()
    }

    pub(crate) fn root_recovery(self) -> Result<RootRecovery, ShardError> {
        Ok(self.node.reader.root_recovery().map_err(|error| ShardError::failed(&error))?.unwrap_or_default())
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

    /// Reports this shard's tenants. A copy from a restored source could lack its newest data, and must not become the tenant later.
    pub(super) async fn claim(self, restored: &BTreeSet<GroupId>, deadline: Instant) -> Result<Claim, ShardError> {
        let node = self.node;
        node.prove_fresh(deadline).await.map_err(|error| self.unreachable(node.group_id, &error))?;
        let view = node.reader.view();
        let arriving = view.resident.transits().filter(|it| matches!(it.stage, Stage::Arriving(_)));
        let orphans: Vec<_> = arriving.map(|it| it.of.clone()).filter(|of| restored.contains(&of.from)).collect();
        drop(view);
        for of in orphans {
            self.step(&of, MoveStep::Discard, deadline).await?;
        }
        let reader = node.reader.clone();
        read(node, move || reader.present()?.claim()).await
    }

    pub(super) async fn own_rights(self) -> Result<Reply, ShardError> {
        let (reader, shard) = (self.node.reader.clone(), self.node.group_id);
        let (position, rows) = read(self.node, move || reader.present()?.rights(shard)).await?;
        Ok(Reply::Rights(position, rows))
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
        let is_recovering = |shard: &Shard| shard.state == Phase::Recovering && !shard.members.is_empty();
        if !self.node.process.directory().shards().any(is_recovering) && !self.root_recovery()?.is_pending() {
            return Ok(());
        }
        self.refresh(Instant::now() + STEP_TIMEOUT).await?;
        let mut placed = BTreeSet::new();
        if !self.root_recovery()?.running.is_empty() {
            let Some(listed) = self.adopt_newest_directory().await? else { return Ok(()) };
            placed = listed;
        }
        let (recovery, directory) = (self.root_recovery()?, self.node.process.directory());
        let reported = if recovery.running.is_empty() { &recovery.lost } else { &recovery.running }.clone();
        let restored: Vec<&Shard> = directory.shards().filter(|it| is_recovering(it)).collect();
        let mut needed: BTreeSet<GroupId> = restored.iter().map(|shard| shard.id).collect();
        if !recovery.running.is_empty() {
            needed.clear();
        }
        let moves = directory.moves.values().map(|listed| [listed.of.from, listed.of.to]);
        let parties: Vec<GroupId> = moves.filter(|both| both.iter().any(|it| needed.contains(it))).flatten().collect();
        let mut sources = needed.clone();
        needed.extend(parties);
        for name in reported.iter().filter(|name| *name != ROOT_NAME) {
            match directory.named(name) {
                Some(shard) if shard.state != Phase::Forming => drop(needed.insert(shard.id)),
                None if !directory.shards.values().any(|shard| shard.name == *name) => {
                    return Err(ShardError::Failed(format!(
                        "shard `{name}` is not listed yet: restore it, or give it up with `shard delete`"
                    )));
                }
                Some(_) | None => {}
            }
        }
        // A recovered root may lack moves that involve any shard.
        sources.extend(recovery.is_pending().then_some(ROOT_GROUP).filter(|_| !recovery.running.is_empty()));
        let is_optional =
            |shard: &&Shard| recovery.running.is_empty() && recovery.is_pending() && shard.state == Phase::Serving;
        let optional: BTreeSet<GroupId> = directory.shards().filter(is_optional).map(|shard| shard.id).collect();
        needed.insert(ROOT_GROUP);
        let before = self.ownerships()?;
        let claims = self.claims(&needed, &optional, &sources).await?;
        let others = claims.iter().filter(|(shard, _)| **shard != ROOT_GROUP);
        placed.extend(others.flat_map(|(_, claim)| claim.stays.keys()).chain(directory.tenants.keys()).cloned());
        self.adopt_newest_rights(&claims, &recovery, placed).await?;
        self.assign_tenants(before, &claims, &recovery, reported).await?;
        if recovery.running.is_empty() {
            self.serve(&restored, &claims).await?;
        }
        self.retire_former_members(&recovery).await
    }

    /// Reads what the root lists before any shard is asked, so that a claim is never older.
    fn ownerships(self) -> Result<assign::Listed, ShardError> {
        let failed = |error: &dyn std::fmt::Display| ShardError::Failed(error.to_string());
        let rows = self.node.reader.present().map_err(|error| failed(&error))?;
        let tenants =
            rows.all_tenants(None, usize::MAX).map_err(|error| failed(&error))?.items.into_iter().map(|it| it.id);
        let moved = rows.listing().map_err(|error| failed(&error))?.moves.into_iter().map(|it| it.of.tenant);
        let read = |id: TenantId| self.node.reader.ownership(&id).map(|it| (id, it)).map_err(|error| failed(&error));
        tenants.chain(moved).map(read).collect()
    }

    async fn claims(
        self,
        needed: &BTreeSet<GroupId>,
        optional: &BTreeSet<GroupId>,
        restored: &BTreeSet<GroupId>,
    ) -> Result<BTreeMap<GroupId, Claim>, ShardError> {
        let directory = self.node.process.directory();
        if let Some(shard) = directory.shards().find(|shard| needed.contains(&shard.id) && shard.members.is_empty()) {
            return Err(ShardError::failed(&Refusal::Recovering(shard.name.clone())));
        }
        let ask = async |shard: &GroupId| {
            let incarnation = directory.incarnation(*shard);
            let request = Request::Claim { incarnation, restored: restored.clone() };
            // A lost shard is asked until it is restored, and then at its new node.
            match self.call(*shard, request, Instant::now() + STEP_TIMEOUT / 2).await {
                Ok(Reply::Claim(claim)) => Ok(Some((*shard, *claim))),
                _ if !needed.contains(shard) => Ok(None),
                Ok(_) => Err(ShardError::UnexpectedReply),
                Err(error) => Err(error),
            }
        };
        join_all(needed.union(optional).map(ask)).await.into_iter().filter_map(Result::transpose).collect()
    }

    async fn adopt_newest_rights(
        self,
        claims: &BTreeMap<GroupId, Claim>,
        recovery: &RootRecovery,
        placed: BTreeSet<TenantId>,
    ) -> Result<(), ShardError> {
        let is_newer = |position: Revision| position > recovery.adopted && recovery.may_lack(position);
        let newer = claims.iter().filter(|(shard, claim)| **shard != ROOT_GROUP && is_newer(claim.position));
        let newest = newer.max_by_key(|(_, claim)| claim.position);
        let Some((shard, claim)) = newest else {
            return Ok(());
        };
        let deadline = Instant::now() + RIGHTS_TIMEOUT;
        let host = self.find_host(*shard, Instant::now() + STEP_TIMEOUT).await?;
        let Reply::Rights(position, copy) = self.call_node(host, *shard, Request::Rights, deadline).await? else {
            return Err(ShardError::UnexpectedReply);
        };
        if position != claim.position {
            return Err(ShardError::failed(&Refusal::CopyOutOfStep));
        }
        let reader = self.node.reader.clone();
        let (head, rows) = read(self.node, move || reader.present()?.merge(position, copy, &placed)).await?;
        let (shard, count) = (self.node.process.directory().name_of(*shard).to_owned(), rows.len());
        self.commit(Reconcile::Rights { head, position, rows }, deadline).await?;
        tracing::info!(shard, rows = count, "took the later changes of `system` from a shard's copy");
        Ok(())
    }

    async fn assign_tenants(
        self,
        mut listed: assign::Listed,
        claims: &BTreeMap<GroupId, Claim>,
        recovery: &RootRecovery,
        reported: BTreeSet<String>,
    ) -> Result<(), ShardError> {
        for tenant in claims.values().flat_map(|claim| claim.stays.keys().chain(claim.transits.keys())) {
            listed.entry(tenant.clone()).or_default();
        }
        let mut assignments = Vec::new();
        for (tenant, before) in listed {
            let after = assign::assign(&tenant, &before, claims, recovery);
            let lacks = |(shard, _): (GroupId, _)| claims.get(&shard).is_some_and(|it| !it.stays.contains_key(&tenant));
            if after.owner.is_some_and(lacks) {
                tracing::warn!(%tenant, "no shard has data of this tenant, so it starts empty");
            }
            if after != before {
                assignments.push(Assignment { tenant, before, after });
            }
        }
        self.commit(Reconcile::Owners(Owners { assignments, reported }), Instant::now() + STEP_TIMEOUT).await
    }

    /// Lets restored shards serve, once the others have given up the tenants that they lost.
    async fn serve(self, restored: &[&Shard], claims: &BTreeMap<GroupId, Claim>) -> Result<(), ShardError> {
        let deadline = Instant::now() + STEP_TIMEOUT;
        for shard in claims.keys().filter(|shard| **shard != ROOT_GROUP) {
            self.await_copies(self.node.visible(), Some(*shard), deadline).await?;
        }
        self.commit(Reconcile::Serve(restored.iter().map(|it| (it.id, it.incarnation)).collect()), deadline).await?;
        for shard in restored {
            tracing::info!(shard = shard.name, "took a recovered shard back");
        }
        // This wakes their leaders.
        let _ = self.await_copies(self.node.visible(), None, Instant::now() + POLL_EVERY).await;
        Ok(())
    }

    /// Applies a command in the root, and reads the directory.
    pub(super) async fn commit(self, command: impl Operation, deadline: Instant) -> Result<(), ShardError> {
        let written = self.node.writes().write_internal(command, deadline).await;
        let revision = written.map_err(|error| ShardError::failed(&error))?.revision;
        self.node.group.wait_published(revision.0, deadline).await.map_err(|error| ShardError::failed(&error))?;
        self.read_directory().await
    }
}
