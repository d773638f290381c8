//! What each shard reports in a recovery, and what the cluster remembers of its recoveries.
//!
//! A [`Report`] has a [`TenantCopy`] for each tenant that the shard has. Copies are ranked, so the root finds the newest copy
//! without comparing the revisions of two shards (V5). [`Recoveries`] records the losses, so that every shard refuses
//! their tokens (V7).

use std::collections::{BTreeMap, BTreeSet};

use portcullis_model::{ConsistencyToken, GroupId, Revision, TenantId};
use serde::{Deserialize, Serialize};

use super::Ownership;
use crate::Read;
use crate::shard::Records;
use crate::shard::moves::{Arrival, Move, Stage, Transit};

/// The shard and the generation of each tenant.
pub type Directory = BTreeMap<TenantId, (GroupId, Revision)>;

/// What a shard knows about tenants.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    /// The root's last revision that it has.
    pub position: Revision,
    /// The tenants whose complete data it has, which includes those that it has fenced.
    pub tenants: BTreeMap<TenantId, TenantCopy>,
    pub transits: BTreeMap<TenantId, Transit>,
}

/// A shard's complete copy of a tenant. The newer of two has the later generation, or else the higher rank.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TenantCopy {
    pub generation: Revision,
    pub rank: CopyRank,
}

/// Orders the copies of one generation, oldest first. It is encoded as one revision.
///
/// Create `acme` in `eu`, and back `eu` up. Move `acme` to `us` at the root's revision 12. The backup's copy is `Original`, and that of
/// `us` is `Since(12)`, so `us` has the newer data however long each shard's log is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "Revision", into = "Revision")]
pub enum CopyRank {
    /// The tenant was created in this shard.
    Original,
    /// The root's revision of the move or the [`Rollback`] that gave the tenant to this shard.
    Since(Revision),
    /// The shard has deleted the tenant, and the root has yet to hear of that. No copy can follow this one.
    Deleted,
}

/// A claim, with what only nodes of cluster version 11 report.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    pub claim: Claim,
    /// The shard's last revision.
    pub revision: Revision,
    pub is_serving: bool,
    /// Its copy, with its own gaps.
    pub recoveries: Recoveries,
}

/// What recoveries have lost or left undecided. The root writes it, and every shard copies it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recoveries {
    /// The tenants whose newest data may be in a shard that has not reported, each with the shards that withhold it until then.
    pub disputes: BTreeMap<TenantId, BTreeSet<GroupId>>,
    /// One for each recovery of a shard, and for each shard that was deleted before a recovery of the root.
    pub gaps: BTreeSet<Gap>,
    /// At most one for each tenant.
    pub rollbacks: BTreeMap<TenantId, Rollback>,
    /// While a recovered root waits for lost shards, it lists every surviving generation up to this one.
    pub listed_upto: Revision,
}

/// The revisions of a shard, strictly between two, that its recovery has lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Gap {
    /// An encoded `GapKind`.
    pub shard: GroupId,
    pub after: Revision,
    pub before: Revision,
}

/// A tenant continues from a copy that is older than its last move, or from none.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rollback {
    pub generation: Revision,
    pub shard: GroupId,
    /// An encoded `RollbackKind`. The later of two rollbacks has the greater value.
    pub at: Revision,
    /// For each shard, the revision up to which its writes to the tenant may be lost.
    pub lost_upto: BTreeMap<GroupId, Revision>,
}

/// What [`Gap::shard`] stands for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum GapKind {
    /// The revisions are that shard's, and their tokens are refused.
    Lost(GroupId),
    /// The revisions are the root's, and no copy had shown them when its recovery ended. A backup that is restored later may still
    /// know a removal among them.
    Unseen,
}

/// What [`Rollback::at`] stands for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RollbackKind {
    /// The root chose the shard's copy at this revision, which ranks it above those of the moves that were undone.
    Chosen(Revision),
    /// The tenant was dropped only because its shard is not listed. It returns if that shard is restored.
    GivenUp,
}

/// Follows every revision of a log, and so ends a range that has no known end.
pub(super) const END_OF_LOG: Revision = Revision(u64::MAX);

impl CopyRank {
    /// Returns whether the copy is from before a move, and so lacks what the tenant wrote after it.
    pub(super) fn predates(self, tenant_move: &Move) -> bool {
        self < Self::Since(tenant_move.id)
    }
}

impl From<Revision> for CopyRank {
    fn from(encoded: Revision) -> Self {
        match encoded {
            Revision(0) => Self::Original,
            END_OF_LOG => Self::Deleted,
            revision => Self::Since(revision),
        }
    }
}

impl From<CopyRank> for Revision {
    fn from(rank: CopyRank) -> Self {
        match rank {
            CopyRank::Original => Self(0),
            CopyRank::Since(revision) => revision,
            CopyRank::Deleted => END_OF_LOG,
        }
    }
}

impl Gap {
    const NO_SHARD: GroupId = GroupId(0);

    pub(super) fn unseen(after: Revision, before: Revision) -> Self {
        Self { shard: Self::NO_SHARD, after, before }
    }

    pub(super) fn whole_log(shard: GroupId) -> Self {
        Self { shard, after: Revision(0), before: END_OF_LOG }
    }

    pub(super) fn kind(self) -> GapKind {
        if self.shard == Self::NO_SHARD { GapKind::Unseen } else { GapKind::Lost(self.shard) }
    }

    pub(super) fn contains(self, revision: Revision) -> bool {
        self.after < revision && revision < self.before
    }
}

impl Rollback {
    pub(super) fn given_up(shard: GroupId, generation: Revision) -> Self {
        Self { generation, shard, at: Revision(0), lost_upto: BTreeMap::new() }
    }

    pub(super) fn kind(&self) -> RollbackKind {
        if self.at == Revision(0) { RollbackKind::GivenUp } else { RollbackKind::Chosen(self.at) }
    }
}

impl Report {
    /// Returns the report of a shard whose last revision is `revision`.
    pub fn read<S: Records>(state: &S, revision: Revision, gaps: BTreeSet<Gap>) -> Read<Self> {
        let progress = state.shard_progress()?;
        let mut recoveries = state.recoveries()?;
        let shard = progress.map_or(GroupId::FIRST, |progress| progress.shard);
        let transits =
            state.transits()?.into_iter().map(|transit| (transit.tenant_move.tenant.clone(), transit)).collect();
        let mut copies = if progress.is_some() { placed_copies(state)? } else { root_copies(state, &transits)? };
        // Move `acme` from `eu` to `us` at 12. Lose both, give `us` up, and continue from an older backup of `eu` at 20. If a backup
        // of `us` is restored in a later recovery, its copy of 12 must not replace the one that has served since 20.
        for (tenant, copy) in &mut copies {
            if let Some(rollback) = recoveries.rollbacks.get(tenant)
                && (rollback.shard, rollback.generation) == (shard, copy.generation)
                && let RollbackKind::Chosen(at) = rollback.kind()
            {
                copy.rank = copy.rank.max(CopyRank::Since(at));
            }
        }
        let position = progress.map(|progress| progress.position).or(state.shard_head()?).unwrap_or_default();
        let is_serving = progress.is_none_or(|progress| progress.is_serving);
        recoveries.gaps.extend(gaps);
        Ok(Self { claim: Claim { position, tenants: copies, transits }, revision, is_serving, recoveries })
    }
}

impl Recoveries {
    /// Returns the gap that may contain the write of a token. `arrival` is the tenant's in the shard that asks.
    pub fn losing(&self, tenant: &TenantId, token: ConsistencyToken, arrival: Option<Arrival>) -> Option<Gap> {
        let ConsistencyToken { group: shard, revision } = token;
        let rolled_back = self.rollbacks.get(tenant).and_then(|rollback| rollback.lost_upto.get(&shard));
        if let Some(upto) = rolled_back.filter(|upto| revision <= **upto) {
            return Some(Gap { shard, after: Revision::default(), before: Revision(upto.0.saturating_add(1)) });
        }
        // The tenant may have taken the write along before its source lost it.
        let has_arrived = |gap: &Gap| {
            arrival.is_some_and(|it| it.from == shard && revision <= it.last_watched && it.last_watched < gap.before)
        };
        let mut gaps = self.gaps.iter().copied();
        gaps.find(|gap| gap.shard == shard && gap.contains(revision) && !has_arrived(gap))
    }

    pub(super) fn is_withheld(&self, tenant: &TenantId, shard: GroupId) -> bool {
        self.disputes.get(tenant).is_some_and(|shards| shards.contains(&shard))
    }

    pub(crate) fn withheld_by(&self, shard: GroupId) -> impl Iterator<Item = &TenantId> {
        self.disputes.iter().filter(move |(_, shards)| shards.contains(&shard)).map(|(tenant, _)| tenant)
    }

    /// Adds the losses that another shard knows.
    pub(super) fn merge(&mut self, other: &Self) {
        self.gaps.extend(&other.gaps);
        for (tenant, rollback) in &other.rollbacks {
            self.roll_back(tenant, rollback.clone());
        }
    }

    pub(super) fn roll_back(&mut self, tenant: &TenantId, mut new: Rollback) {
        if let Some(mut old) = self.rollbacks.remove(tenant) {
            if old.at > new.at {
                std::mem::swap(&mut old, &mut new);
            }
            // The later rollback names the owner, but what the earlier one lost stays lost.
            for (shard, upto) in old.lost_upto {
                let known = new.lost_upto.entry(shard).or_default();
                *known = upto.max(*known);
            }
        }
        self.rollbacks.insert(tenant.clone(), new);
    }
}

/// Returns what the root lists. `system` is among the tenants only if the list is complete.
pub fn directory<S: Records>(root: &S) -> Read<Directory> {
    let own = root.tenants()?.into_iter().map(|tenant| tenant.id);
    let mut directory = Directory::new();
    for tenant in own.chain(root.placements()?.into_iter().map(|placement| placement.tenant)) {
        directory.extend(Ownership::read(root, &tenant)?.owner.map(|owner| (tenant, owner)));
    }
    if root.root_recovery()?.is_some_and(|recovery| recovery.is_pending()) {
        directory.remove(&TenantId::system());
    }
    Ok(directory)
}

fn placed_copies<S: Records>(state: &S) -> Read<BTreeMap<TenantId, TenantCopy>> {
    let mut copies = BTreeMap::new();
    for placed in state.placements()? {
        let rank = if state.own_tenant(&placed.tenant)?.is_some() {
            state.arrival(&placed.tenant)?.map_or(CopyRank::Original, |arrival| arrival.id.into())
        } else {
            CopyRank::Deleted
        };
        copies.insert(placed.tenant, TenantCopy { generation: placed.generation, rank });
    }
    Ok(copies)
}

fn root_copies<S: Records>(state: &S, transits: &BTreeMap<TenantId, Transit>) -> Read<BTreeMap<TenantId, TenantCopy>> {
    let mut copies = BTreeMap::new();
    for own in state.tenants()? {
        let transit = transits.get(&own.id);
        // A partial copy can never become the tenant.
        if transit.is_some_and(|transit| matches!(transit.stage, Stage::Arriving(_))) {
            continue;
        }
        let copy = match state.arrival(&own.id)?.zip(transit) {
            Some((arrival, transit)) => {
                TenantCopy { generation: transit.tenant_move.generation, rank: arrival.id.into() }
            }
            None => TenantCopy { generation: own.created, rank: CopyRank::Original },
        };
        copies.insert(own.id, copy);
    }
    Ok(copies)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranks_keep_the_values_and_the_order_of_their_encoding() {
        let ranks = [CopyRank::Original, CopyRank::Since(Revision(1)), CopyRank::Since(Revision(9)), CopyRank::Deleted];
        let encoded = [0, 1, 9, u64::MAX].map(Revision);
        assert_eq!(ranks.map(Revision::from), encoded);
        assert_eq!(encoded.map(CopyRank::from), ranks);
        assert!(ranks.is_sorted());
    }
}
