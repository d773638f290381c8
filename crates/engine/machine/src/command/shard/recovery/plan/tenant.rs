//! Decides which generation of a tenant survives, and which shard owns it: the one with its newest data.
//!
//! 1. Find the generation that was not deleted (V4).
//! 2. Find its *holder*, the shard with its newest complete copy.
//! 3. If a shard that has not reported may have a newer copy, record a dispute and stop (V5).
//! 4. Otherwise list the owner, and give the last move the phase from which it ends there (V6).
//! 5. Record a rollback if the owner's copy may lack writes that another shard has accepted (V7).

use std::collections::{BTreeMap, BTreeSet};

use portcullis_model::{GroupId, Revision, TenantId};

use super::{CopiedDirectory, Coverage, Evidence, Loss, Round, SkippedCopy, is_restored};
use crate::shard::Phase;
use crate::shard::copy::Row;
use crate::shard::moves::{ListedMove, Move, MovePhase, Stage, Transit};
use crate::shard::recovery::evidence::{END_OF_LOG, RollbackKind};
use crate::shard::recovery::{CopyRank, Decision, Directory, Ownership, Rollback, TenantCopy};

/// The evidence about one name.
pub(super) struct TenantEvidence<'a> {
    round: &'a Round,
    evidence: &'a Evidence,
    skipped: &'a [SkippedCopy<'a>],
    tenant: &'a TenantId,
    before: &'a Ownership,
    copies: BTreeMap<GroupId, TenantCopy>,
    transits: BTreeMap<GroupId, &'a Transit>,
    /// The latest move that anybody knows, of any generation.
    last: Option<&'a Move>,
}

/// A shard's complete copy of the surviving generation.
#[derive(Clone, Copy)]
struct Holder {
    shard: GroupId,
    rank: CopyRank,
}

impl<'a> TenantEvidence<'a> {
    pub(super) fn new(
        round: &'a Round,
        evidence: &'a Evidence,
        skipped: &'a [SkippedCopy<'a>],
        tenant: &'a TenantId,
        before: &'a Ownership,
    ) -> Self {
        let claims = || evidence.reports.iter().map(|(shard, report)| (*shard, &report.claim));
        let copies = claims().filter_map(|(shard, claim)| Some((shard, *claim.tenants.get(tenant)?))).collect();
        let transits: BTreeMap<GroupId, &Transit> =
            claims().filter_map(|(shard, claim)| Some((shard, claim.transits.get(tenant)?))).collect();
        let moves = transits
            .values()
            .map(|transit| &transit.tenant_move)
            .chain(before.listed.as_ref().map(|listed| &listed.tenant_move));
        let last = moves.max_by_key(|tenant_move| tenant_move.id);
        Self { round, evidence, skipped, tenant, before, copies, transits, last }
    }

    /// Returns whether this round concerns the tenant. Any other may be changing while the shards report.
    pub(super) fn is_affected(&self) -> bool {
        let round = self.round;
        let mut restored = round.shards.iter().filter(|shard| is_restored(shard) && self.has_reported(shard.id));
        round.recovery.is_pending()
            || round.recoveries.disputes.contains_key(self.tenant)
            || restored.any(|shard| self.involves(shard.id))
    }

    /// Returns a move whose destination is copying from a restored source.
    pub(super) fn orphaned_move(&self) -> Option<&'a Move> {
        let mut arriving =
            self.transits.values().filter(|it| matches!(it.stage, Stage::Arriving(_))).map(|it| &it.tenant_move);
        arriving.find(|tenant_move| self.has_reported(tenant_move.from) && !self.is_running(tenant_move.from))
    }

    /// Returns a shard that serves a generation which would not survive.
    pub(super) fn serving_dropped(&self, directory: &CopiedDirectory) -> Option<GroupId> {
        let surviving = self.generation(Some(directory));
        let is_dropped = |copy: &TenantCopy| copy.rank != CopyRank::Deleted && Some(copy.generation) != surviving;
        self.copies.iter().find(|(shard, copy)| self.serves(**shard) && is_dropped(copy)).map(|(shard, _)| *shard)
    }

    /// Returns what the root should list, and adds the rest to `decision`.
    pub(super) fn decide(
        &self,
        directory: Option<&CopiedDirectory>,
        decision: &mut Decision,
        losses: &mut Vec<(TenantId, Loss)>,
    ) -> Ownership {
        let mut lose = |loss| losses.push((self.tenant.clone(), loss));
        let generation = self.generation(directory);
        let holder = generation.and_then(|generation| self.holder(generation));
        let expected = generation.and_then(|generation| self.expected_owner(generation, directory));
        let is_settled = generation.is_none() || self.is_settled(holder);
        let shard = match holder {
            Some(holder) if is_settled || self.is_running(holder.shard) => Some(holder.shard),
            Some(holder) => expected.filter(|shard| self.is_listed(*shard)).or(Some(holder.shard)),
            // A tenant without data keeps its name and its rights, unless its shard was given up.
            None => expected.filter(|shard| !is_settled || self.is_listed(*shard)),
        };
        let owner = shard.zip(generation);

        // Other shards drop a losing copy when they copy the decision. The root copies nothing, so the decision drops its rows.
        if !self.is_running(GroupId::FIRST)
            && let Some(own) = self.copies.get(&GroupId::FIRST)
            && (Some(own.generation) != generation || (is_settled && shard != Some(GroupId::FIRST)))
        {
            decision.dropped.insert(self.tenant.clone());
        }
        if !is_settled {
            let withholding_shards = self.withholding_shards(shard);
            if !withholding_shards.is_empty() {
                decision.recoveries.disputes.insert(self.tenant.clone(), withholding_shards);
            }
            // Only a recovered root's list may be out of date. A running root keeps its entry until the dispute ends.
            let owner = if self.round.recovery.is_pending() { owner } else { self.before.owner };
            return Ownership { owner, listed: self.before.listed.clone() };
        }

        let surviving = owner.map(|(_, generation)| generation);
        let listed = self.before.owner.map(|(_, generation)| generation);
        let mut known = self.copies.values().map(|copy| copy.generation).chain(listed).chain(generation);
        if known.any(|known| Some(known) != surviving) {
            lose(Loss::Dropped);
        }
        let listed = self.listing(owner, holder).or_else(|| self.before.listed.clone());
        if let Some((shard, generation)) = owner {
            let rollback = self.rollback(shard, generation, holder, expected, listed.as_ref());
            // A copy that is being served stays, even if a shard that was not named has one from a later move.
            let is_later =
                |copy: &TenantCopy| copy.generation == generation && holder.is_some_and(|it| it.rank < copy.rank);
            if holder.is_none() && !self.is_being_created(shard, generation) {
                lose(Loss::Empty);
            } else if self.copies.values().any(is_later)
                || rollback.as_ref().is_some_and(|it| !it.lost_upto.is_empty() || expected != Some(shard))
            {
                lose(Loss::Older);
            }
            if holder.is_none() && shard == GroupId::FIRST {
                decision.created.insert(self.tenant.clone());
            }
            if let Some(rollback) = rollback {
                decision.recoveries.roll_back(self.tenant, rollback);
            }
        } else if let Some((shard, generation)) = expected.zip(generation) {
            // Back up the root. Create `eu` with `acme`, lose both groups, and restore the root without naming `eu`. If `eu` is
            // restored later, this record tells that `acme` was not deleted.
            decision.recoveries.roll_back(self.tenant, Rollback::given_up(shard, generation));
        }
        Ownership { owner, listed }
    }

    /// Returns the generation that was not deleted, as far as anybody knows.
    fn generation(&self, directory: Option<&CopiedDirectory>) -> Option<Revision> {
        let Self { round, tenant, .. } = *self;
        let listed = self.before.owner.map(|(_, generation)| generation);
        let is_released = |row: &Row| matches!(row, Row::Tenant(released, None) if released == tenant);
        // The shards copy 10, `acme` is created at 12, and the root is recovered from a survivor of 12. No copy can list `acme`.
        let is_newer = listed.zip(round.newest(self.evidence)).is_some_and(|(listed, (_, copied))| listed > copied);
        if !round.recovery.is_pending()
            || is_newer
            || (round.recovery.is_late() && listed.is_some())
            || self.evidence.later.iter().any(is_released)
        {
            return listed;
        }
        // `eu` deletes `acme`, and the root is lost before it hears of that. Every directory still lists `acme`.
        let exists =
            |generation: &Revision| self.holder(*generation).is_none_or(|holder| holder.rank != CopyRank::Deleted);
        let copied = directory.and_then(|it| it.owners.get(tenant)).map(|(_, generation)| *generation);
        // A complete directory decides alone. Otherwise a generation that it does not cover may still exist.
        let upto = match directory.map(|it| it.coverage) {
            Some(Coverage::Complete) => return copied.filter(exists),
            Some(Coverage::Upto(upto)) => upto,
            Some(Coverage::Legacy) | None => Revision(0),
        };
        // Back up `eu` at 10, delete its `acme` at 12, back up the root at 14, and restore both. The root has seen that generation
        // and does not list it, so it was deleted. Only one that the root has not seen, or has given up, can return.
        let given_up = round.recoveries.rollbacks.get(tenant).filter(|it| it.kind() == RollbackKind::GivenUp);
        let was_given_up =
            |generation| given_up.is_some_and(|it| it.generation == generation && self.copies.contains_key(&it.shard));
        let mut seen: Vec<Revision> = self.copies.values().map(|copy| copy.generation).chain(copied).collect();
        if !round.recovery.is_late() {
            seen.extend(self.transits.values().map(|transit| transit.tenant_move.generation));
        }
        let returns = |it| round.recovery.is_late() && (was_given_up(it) || self.evidence.unseen_gap(it).is_some());
        let unknown = seen.into_iter().filter(|it| round.recovery.may_lack(*it) || returns(*it));
        let survives = |generation: &Revision| *generation > upto || Some(*generation) == copied;
        unknown
            .chain(listed)
            .filter(survives)
            .max()
            .filter(|generation| exists(generation) && !self.is_deleted(*generation))
    }

    /// Returns whether a skipped copy no longer lists the tenant, or its last owner lacks it at a position that the root has not seen,
    /// although it has not moved on.
    ///
    /// Back up the root at 10, with `acme` in `eu`. Delete `acme` at 12, and restore the root. `eu` reports position 12, no `acme`
    /// and no move of it, which proves the deletion even without a directory.
    fn is_deleted(&self, generation: Revision) -> bool {
        let lacks_it = |owners: &Directory| owners.get(self.tenant).is_none_or(|(_, its)| *its != generation);
        if self.skipped.iter().any(|copy| generation <= copy.position && copy.owners.as_ref().is_some_and(lacks_it)) {
            return true;
        }
        let holder = self.holder(generation);
        let is_later = |shard: GroupId| {
            let position = self.evidence.reports.get(&shard).map(|report| report.claim.position);
            shard != GroupId::FIRST && position.is_some_and(|it| it >= generation && self.round.recovery.may_lack(it))
        };
        match self.last_move_of(generation) {
            Some(tenant_move) => {
                self.stage(tenant_move.to) == Some(&Stage::Settled)
                    && is_later(tenant_move.to)
                    && holder.is_none_or(|holder| holder.rank.predates(tenant_move))
            }
            None => {
                holder.is_none() && self.before.owner.is_some_and(|(shard, it)| it == generation && is_later(shard))
            }
        }
    }

    /// Returns the newest copy. One that is being served is newer than any backup.
    fn holder(&self, generation: Revision) -> Option<Holder> {
        let copies = self.copies.iter().filter(|(_, copy)| copy.generation == generation);
        let holders = copies.map(|(shard, copy)| Holder { shard: *shard, rank: copy.rank });
        holders.max_by_key(|it| (self.serves(it.shard), it.rank, self.is_running(it.shard)))
    }

    /// Returns the shard that should have the tenant, by the latest knowledge.
    fn expected_owner(&self, generation: Revision, directory: Option<&CopiedDirectory>) -> Option<GroupId> {
        let last = self.last_move_of(generation);
        let of_generation = |(shard, it): (GroupId, Revision)| (it == generation).then_some(shard);
        let copied = directory.and_then(|directory| directory.owners.get(self.tenant).copied()).and_then(of_generation);
        let listed = self.before.owner.and_then(of_generation);
        let is_news = |tenant_move: &&Move| {
            self.before.listed.as_ref().is_none_or(|it| it.tenant_move.id < tenant_move.id || !it.phase.is_finished())
        };
        let has_arrived = |tenant_move: &&Move| {
            self.stage(tenant_move.from) == Some(&Stage::Left) || self.stage(tenant_move.to) == Some(&Stage::Settled)
        };
        let moved = last.filter(is_news).filter(has_arrived).map(|tenant_move| tenant_move.to);
        copied.or(moved).or(listed).or(last.map(|tenant_move| tenant_move.from))
    }

    /// Returns whether no shard that has yet to report can have a newer copy.
    ///
    /// Back up `eu`, move `acme` to `us`, lose both, and restore `eu`. Serving its `acme` could undo revocations, and dropping it
    /// could destroy the only copy. Only the report of `us` tells which is right.
    fn is_settled(&self, holder: Option<Holder>) -> bool {
        let Round { recovery, shards, .. } = self.round;
        let has_answered = |shard: GroupId| self.has_reported(shard) || !self.is_listed(shard);
        let awaits_lost = !recovery.running.is_empty() && !recovery.lost.is_empty();
        if holder.is_some_and(|holder| self.serves(holder.shard))
            || (!awaits_lost && shards.iter().all(|shard| self.has_reported(shard.id)))
        {
            return true;
        }
        // No later move can begin while a running source keeps its fence.
        if let Some(tenant_move) =
            self.last.filter(|tenant_move| self.is_running(tenant_move.from) && self.is_fenced(tenant_move.from))
        {
            return self.has_reported(tenant_move.to) || (!awaits_lost && has_answered(tenant_move.to));
        }
        if recovery.is_pending() {
            return false;
        }
        // A running root knows the last move.
        let Some(ListedMove { tenant_move, phase }) =
            self.before.listed.as_ref().filter(|listed| self.is_current(&listed.tenant_move))
        else {
            return self.before.owner.is_some_and(|(shard, _)| self.has_reported(shard));
        };
        holder.is_some_and(|Holder { shard, rank }| {
            let is_source = shard == tenant_move.from && self.stage(shard).is_some();
            !rank.predates(tenant_move)
                || (is_source && (*phase == MovePhase::Cancelled || has_answered(tenant_move.to)))
        })
    }

    /// Returns the shards that must neither serve, drop nor create the tenant until it is settled.
    fn withholding_shards(&self, owner: Option<GroupId>) -> BTreeSet<GroupId> {
        let waits = |shard: GroupId| {
            let would_create = owner == Some(shard) && !self.copies.contains_key(&shard);
            would_create || (self.involves(shard) && !self.is_running(shard))
        };
        let reported = self.evidence.reports.keys().copied().filter(|shard| *shard != GroupId::FIRST && waits(*shard));
        let earlier = self.round.recoveries.disputes.get(self.tenant).into_iter().flatten().copied();
        reported.chain(earlier.filter(|shard| !self.has_reported(*shard) && self.is_listed(*shard))).collect()
    }

    /// Returns the last move, in the phase from which its remaining steps lead to `owner`.
    fn listing(&self, owner: Option<(GroupId, Revision)>, holder: Option<Holder>) -> Option<ListedMove> {
        let tenant_move = self.last?;
        let listed = self
            .before
            .listed
            .as_ref()
            .filter(|listed| listed.tenant_move.id == tenant_move.id)
            .map(|listed| listed.phase);
        let is_unfinished = |party: GroupId| match self.stage(party) {
            Some(stage) => !stage.is_finished(),
            None => !self.has_reported(party) && self.is_listed(party) && listed.is_none(),
        };
        let is_open = is_unfinished(tenant_move.from)
            || is_unfinished(tenant_move.to)
            || listed.is_some_and(|phase| !phase.is_finished());
        let Some((shard, _)) = owner.filter(|(_, generation)| *generation == tenant_move.generation) else {
            // The tenant was deleted, and a source may still have its copy.
            let phase = if is_open { MovePhase::Releasing } else { listed.unwrap_or(MovePhase::Done) };
            return Some(ListedMove { tenant_move: tenant_move.clone(), phase });
        };
        let has_arrived = shard == tenant_move.to && holder.is_none_or(|holder| !holder.rank.predates(tenant_move));
        let phase = match (has_arrived, is_open) {
            (true, true) => MovePhase::Releasing,
            (true, false) => MovePhase::Done,
            (false, true) if shard != tenant_move.from => MovePhase::Cancelled,
            (false, true) if self.is_running(shard) && listed != Some(MovePhase::Cancelling) => MovePhase::Copying,
            // This reaches the destination too, whose first step may still be on its way.
            (false, true) => MovePhase::Cancelling,
            (false, false) => MovePhase::Cancelled,
        };
        Some(ListedMove { tenant_move: tenant_move.clone(), phase })
    }

    /// Returns a rollback if the owner's copy may be older than one that has served.
    ///
    /// Back up `eu` and `us`. Move `acme` from `eu` to `us`, revoke a grant, and restore both. `acme` continues in `eu` with the
    /// grant, so `eu` must refuse the revocation's token, although that names another shard.
    fn rollback(
        &self,
        shard: GroupId,
        generation: Revision,
        holder: Option<Holder>,
        expected: Option<GroupId>,
        listed: Option<&ListedMove>,
    ) -> Option<Rollback> {
        let last = self.last_move_of(generation);
        // A fenced source hands the tenant over again, unless the destination has discarded the move.
        let moves_again =
            listed.is_some_and(|it| it.phase == MovePhase::Copying && self.stage(it.tenant_move.to).is_none());
        let undone = last.filter(|tenant_move| holder.is_none_or(|holder| holder.rank.predates(tenant_move)));
        let has_arrived =
            listed.is_some_and(|it| it.phase == MovePhase::Releasing && expected == Some(it.tenant_move.from));
        let is_expected = expected.is_none_or(|it| it == shard) || has_arrived;
        // A recovered root cannot tell where a tenant has been.
        let is_emptied =
            holder.is_none() && self.round.recovery.is_pending() && !self.is_being_created(shard, generation);
        let is_intact = undone.is_none() && is_expected && !is_emptied;
        if holder.is_some_and(|holder| self.serves(holder.shard)) || moves_again || is_intact {
            return None;
        }
        let mut lost_upto = BTreeMap::new();
        // The source of the last move lacks only the destination's writes, which are in that shard's gap.
        if is_emptied
            || undone
                .is_some_and(|tenant_move| holder.is_none() || shard != tenant_move.from || self.stage(shard).is_none())
        {
            lost_upto.extend(self.evidence.reports.iter().map(|(shard, report)| (*shard, report.revision)));
            lost_upto.extend(self.round.deleted.iter().map(|shard| (*shard, END_OF_LOG)));
            if holder.is_some() {
                lost_upto.remove(&shard);
            }
        }
        let at = self.evidence.reports.get(&GroupId::FIRST)?.revision;
        Some(Rollback { generation, shard, at, lost_upto })
    }

    /// Returns whether a shard has a copy of the tenant, should have one, or takes part in its unfinished move.
    fn involves(&self, shard: GroupId) -> bool {
        let is_party =
            |it: &ListedMove| !it.phase.is_finished() && [it.tenant_move.from, it.tenant_move.to].contains(&shard);
        self.copies.contains_key(&shard)
            || self.before.owner.is_some_and(|(owner, _)| owner == shard)
            || self.before.listed.as_ref().is_some_and(is_party)
    }

    fn is_running(&self, shard: GroupId) -> bool {
        let Round { recovery, recoveries, shards, .. } = self.round;
        let Some(report) = self.evidence.reports.get(&shard) else { return false };
        match shards.iter().find(|listed| listed.id == shard) {
            // Only the root reports without being listed.
            None => !recovery.is_pending() || recovery.is_late(),
            // A recovered root does not know what it had last told the shard.
            Some(listed) if recovery.running.contains(&listed.name) || recovery.lost.contains(&listed.name) => {
                report.is_serving && !report.recoveries.is_withheld(self.tenant, shard)
            }
            // The shard may begin to serve at any time after the root has allowed it.
            Some(listed) => listed.state == Phase::Serving && !recoveries.is_withheld(self.tenant, shard),
        }
    }

    fn serves(&self, shard: GroupId) -> bool {
        self.is_running(shard) && !self.is_fenced(shard)
    }

    fn is_fenced(&self, shard: GroupId) -> bool {
        self.transits.get(&shard).is_some_and(|transit| matches!(transit.stage, Stage::Fenced { .. }))
    }

    /// Returns whether a running shard lacks the tenant only because it has not copied its creation yet.
    fn is_being_created(&self, shard: GroupId, generation: Revision) -> bool {
        self.is_running(shard) && self.evidence.reports.get(&shard).is_some_and(|it| it.claim.position < generation)
    }

    fn is_current(&self, tenant_move: &Move) -> bool {
        self.before.owner.is_some_and(|(_, generation)| generation == tenant_move.generation)
    }

    fn is_listed(&self, shard: GroupId) -> bool {
        shard == GroupId::FIRST || self.round.shards.iter().any(|listed| listed.id == shard)
    }

    fn has_reported(&self, shard: GroupId) -> bool {
        self.evidence.reports.contains_key(&shard)
    }

    fn last_move_of(&self, generation: Revision) -> Option<&'a Move> {
        self.last.filter(|tenant_move| tenant_move.generation == generation)
    }

    /// Returns a shard's stage in the last move.
    fn stage(&self, shard: GroupId) -> Option<&Stage> {
        let transit = self
            .transits
            .get(&shard)
            .filter(|transit| Some(transit.tenant_move.id) == self.last.map(|tenant_move| tenant_move.id))?;
        Some(&transit.stage)
    }
}
