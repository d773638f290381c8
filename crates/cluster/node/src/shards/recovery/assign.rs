//! Decides which shard owns a tenant after a recovery: the one with its newest data.

use std::collections::BTreeMap;

use portcullis_machine::shard::moves::{ListedMove, Move, MovePhase, Stage, Transit};
use portcullis_machine::shard::recovery::{Ownership, RootRecovery};
use portcullis_model::{GroupId, Revision, TenantId};
use portcullis_storage::state::{Claim, Stay};

/// What the root lists for each tenant.
pub(super) type Listed = BTreeMap<TenantId, Ownership>;

/// What is known about one generation of a tenant. A shard without a claim was not asked, or did not answer.
struct Evidence<'a> {
    claims: &'a BTreeMap<GroupId, Claim>,
    generation: Revision,
    /// The root's owner and last move.
    believed: Option<GroupId>,
    listed: Option<&'a ListedMove>,
    /// The shard with the latest stay, and the move that began it.
    holder: Option<(GroupId, Revision)>,
    transits: BTreeMap<GroupId, &'a Transit>,
}

/// Returns what the root should list for a tenant.
pub(super) fn assign(
    tenant: &TenantId,
    before: &Ownership,
    claims: &BTreeMap<GroupId, Claim>,
    recovery: &RootRecovery,
) -> Ownership {
    let stays = || claims.iter().filter_map(|(shard, claim)| Some((*claim.stays.get(tenant)?, *shard)));
    let transits = || claims.iter().filter_map(|(shard, claim)| Some((*shard, claim.transits.get(tenant)?)));
    // The root has seen the deletion of any other generation.
    let seen = stays().map(|(stay, _)| stay.generation).chain(transits().map(|(_, transit)| transit.of.generation));
    let unknown = seen.filter(|generation| recovery.may_lack(*generation));
    let Some(generation) = unknown.chain(before.owner.map(|(_, generation)| generation)).max() else {
        return before.clone();
    };
    let holder = stays().filter(|(stay, _)| stay.generation == generation).max();
    let evidence = Evidence {
        claims,
        generation,
        believed: before.owner.filter(|(_, its)| *its == generation).map(|(shard, _)| shard),
        listed: before.listed.as_ref().filter(|listed| listed.of.generation == generation),
        holder: holder.map(|(Stay { arrival, .. }, shard)| (shard, arrival)),
        transits: transits().filter(|(_, transit)| transit.of.generation == generation).collect(),
    };
    let owner = evidence.owner(recovery);
    Ownership {
        owner: owner.map(|shard| (shard, generation)),
        listed: evidence.listing(owner).or_else(|| before.listed.clone()),
    }
}

impl Evidence<'_> {
    fn last_move(&self) -> Option<&Move> {
        let known = self.transits.values().map(|transit| &transit.of).chain(self.listed.map(|listed| &listed.of));
        known.max_by_key(|of| of.id)
    }

    fn stage(&self, shard: GroupId, of: &Move) -> Option<&Stage> {
        self.transits.get(&shard).filter(|transit| transit.of.id == of.id).map(|transit| &transit.stage)
    }

    /// Returns `None` if the tenant was deleted.
    fn owner(&self, recovery: &RootRecovery) -> Option<GroupId> {
        let last = self.last_move();
        if recovery.is_pending() && self.is_deleted() {
            return None;
        }
        if let Some(of) = last.filter(|of| !self.claims.contains_key(&of.to))
            && self.stage(of.from, of) == Some(&Stage::Left)
        {
            return Some(of.to);
        }
        let Some((holder, arrival)) = self.holder else {
            // Its data is in no backup that was restored. It stays as an empty tenant, so that nobody inherits the rights over it.
            let other = last.into_iter().flat_map(|of| [of.to, of.from]).find(|shard| *shard != GroupId::FIRST);
            return self.believed.or(other);
        };
        let is_news = arrival > Revision::default() && self.listed.is_none_or(|listed| arrival >= listed.of.id);
        Some(self.believed.filter(|believed| !self.claims.contains_key(believed) && !is_news).unwrap_or(holder))
    }

    /// Returns whether the last owner no longer has the tenant, although it has not moved on.
    fn is_deleted(&self) -> bool {
        let Some(of) = self.last_move() else {
            let has_copied = |claim: &Claim| claim.position >= self.generation;
            return self.holder.is_none() && self.believed.and_then(|it| self.claims.get(&it)).is_some_and(has_copied);
        };
        self.stage(of.to, of) == Some(&Stage::Settled) && self.holder.is_none_or(|(_, arrival)| arrival < of.id)
    }

    /// Returns the last move, in the phase from which its remaining steps lead to `owner`.
    fn listing(&self, owner: Option<GroupId>) -> Option<ListedMove> {
        let of = self.last_move()?;
        let listed = self.listed.filter(|listed| listed.of.id == of.id).map(|listed| listed.phase);
        let is_open = |party: GroupId| match self.stage(party, of) {
            Some(stage) => !stage.is_finished(),
            None => !self.claims.contains_key(&party) && listed.is_none(),
        };
        let is_open = is_open(of.from) || is_open(of.to) || listed.is_some_and(|phase| !phase.is_finished());
        let has_arrived =
            owner == Some(of.to) && self.holder.is_none_or(|(holder, arrival)| holder != of.to || arrival >= of.id);
        let phase = match (has_arrived, is_open) {
            (true, true) => MovePhase::Releasing,
            (true, false) => MovePhase::Done,
            (false, true) if owner == Some(of.from) => {
                listed.filter(|phase| *phase == MovePhase::Cancelling).unwrap_or(MovePhase::Copying)
            }
            (false, _) => MovePhase::Cancelled,
        };
        Some(ListedMove { of: of.clone(), phase })
    }
}

#[cfg(test)]
mod tests;
