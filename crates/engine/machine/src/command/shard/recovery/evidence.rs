//! What each shard reports in a recovery, and what the cluster remembers of its recoveries.
//!
//! A [`Report`] has a [`Stay`] for each tenant that the shard has. Stays are ordered, so the root finds the newest copy
//! without comparing the revisions of two shards (V5). [`Recoveries`] records the losses, so that every shard refuses
//! their tokens (V7).

use std::collections::{BTreeMap, BTreeSet};

use portcullis_model::{GroupId, Revision, TenantId, Token};
use serde::{Deserialize, Serialize};

use super::Ownership;
use crate::Read;
use crate::shard::Records;
use crate::shard::moves::{Arrival, Stage, Transit};

/// The shard and the generation of each tenant.
pub type Directory = BTreeMap<TenantId, (GroupId, Revision)>;

/// What a shard knows about tenants.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    /// The root's last revision that it has.
    pub position: Revision,
    /// The tenants whose complete data it has, which includes those that it has fenced.
    pub stays: BTreeMap<TenantId, Stay>,
    pub transits: BTreeMap<TenantId, Transit>,
}

/// A tenant's time in one shard. A later one is greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Stay {
    pub generation: Revision,
    /// The root's revision of the move or the [`Rollback`] that began it, or 0.
    pub arrival: Revision,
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
    pub shard: GroupId,
    pub after: Revision,
    pub before: Revision,
}

/// A tenant continues from a copy that is older than its last move, or from none.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rollback {
    pub generation: Revision,
    pub shard: GroupId,
    /// The root's revision at the decision. It ranks the copy above those of the moves that were undone.
    pub at: Revision,
    /// For each shard, the revision up to which its writes to the tenant may be lost.
    pub lost_upto: BTreeMap<GroupId, Revision>,
}

impl Gap {
    /// In place of a shard, marks the root's lost revisions that no copy had shown when its recovery ended. A backup that is restored
    /// later may still know a removal among them.
    pub(super) const UNSEEN: GroupId = GroupId(0);
}

impl Stay {
    /// The shard has deleted the tenant, and the root has yet to hear of that. No stay can follow this one.
    pub(super) const DELETED: Revision = Revision(u64::MAX);
}

impl Report {
    /// Returns the report of a shard whose last revision is `revision`.
    pub fn read<S: Records>(state: &S, revision: Revision, gaps: BTreeSet<Gap>) -> Read<Self> {
        let (progress, mut recoveries) = (state.shard_progress()?, state.recoveries()?);
        let shard = progress.map_or(GroupId::FIRST, |progress| progress.shard);
        let transits =
            state.transits()?.into_iter().map(|transit| (transit.tenant_move.tenant.clone(), transit)).collect();
        let mut stays = if progress.is_some() { placed_stays(state)? } else { root_stays(state, &transits)? };
        // A copy that an earlier recovery chose must outrank the backups from the moves that it undid.
        for (tenant, stay) in &mut stays {
            if let Some(rollback) = recoveries.rollbacks.get(tenant)
                && (rollback.shard, rollback.generation) == (shard, stay.generation)
            {
                stay.arrival = stay.arrival.max(rollback.at);
            }
        }
        let position = progress.map(|progress| progress.position).or(state.shard_head()?).unwrap_or_default();
        let is_serving = progress.is_none_or(|progress| progress.is_serving);
        recoveries.gaps.extend(gaps);
        Ok(Self { claim: Claim { position, stays, transits }, revision, is_serving, recoveries })
    }
}

impl Recoveries {
    /// Returns the gap that may contain the write of a token. `arrival` is the tenant's in the shard that asks.
    pub fn losing(&self, tenant: &TenantId, token: Token, arrival: Option<Arrival>) -> Option<Gap> {
        let Token { group: shard, revision } = token;
        let rolled_back = self.rollbacks.get(tenant).and_then(|rollback| rollback.lost_upto.get(&shard));
        if let Some(upto) = rolled_back.filter(|upto| revision <= **upto) {
            return Some(Gap { shard, after: Revision::default(), before: Revision(upto.0.saturating_add(1)) });
        }
        // The tenant may have taken the write along before its source lost it.
        let has_arrived = |gap: &Gap| {
            arrival.is_some_and(|it| it.from == shard && revision <= it.last_watched && it.last_watched < gap.before)
        };
        let mut gaps = self.gaps.iter().copied();
        gaps.find(|gap| gap.shard == shard && gap.after < revision && revision < gap.before && !has_arrived(gap))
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

fn placed_stays<S: Records>(state: &S) -> Read<BTreeMap<TenantId, Stay>> {
    let mut stays = BTreeMap::new();
    for placed in state.placements()? {
        let arrival = if state.own_tenant(&placed.tenant)?.is_some() {
            state.arrival(&placed.tenant)?.map(|arrival| arrival.id).unwrap_or_default()
        } else {
            Stay::DELETED
        };
        stays.insert(placed.tenant, Stay { generation: placed.generation, arrival });
    }
    Ok(stays)
}

fn root_stays<S: Records>(state: &S, transits: &BTreeMap<TenantId, Transit>) -> Read<BTreeMap<TenantId, Stay>> {
    let mut stays = BTreeMap::new();
    for own in state.tenants()? {
        let transit = transits.get(&own.id);
        // A partial copy can never become the tenant.
        if transit.is_some_and(|transit| matches!(transit.stage, Stage::Arriving(_))) {
            continue;
        }
        let stay = match state.arrival(&own.id)?.zip(transit) {
            Some((arrival, transit)) => Stay { generation: transit.tenant_move.generation, arrival: arrival.id },
            None => Stay { generation: own.created, arrival: Revision::default() },
        };
        stays.insert(own.id, stay);
    }
    Ok(stays)
}
