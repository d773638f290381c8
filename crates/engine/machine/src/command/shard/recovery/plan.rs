//! The one function that decides a recovery: who owns each tenant, which copies are dropped, and which rights end.
//!
//! The root's leader repeats these steps until nothing is left to decide:
//!
//! 1. It asks the shards that [`Round::shards_to_ask`] names for their [`Report`]s.
//! 2. If the root was recovered itself, it waits for those that [`Round::awaited`] names, and fetches the copies of `system` that
//!    [`Round::copies_needed`] names.
//! 3. It carries out the [`Plan`], unless [`Round::require_one_history`] fails.
//!
//! A *restored* shard is one that does not serve a tenant because of a recovery. Any other is *running*. A recovery is *late* if
//! it had ended, and a shard that the operator had not named opens it again.
//!
//! In the examples, `eu` and `us` are shards, `acme` is a tenant, and numbers are revisions of the root.
//!
//! INVARIANT: no copy of a tenant is served or dropped while a shard that may have a newer one has not reported. The order in which
//! shards are restored therefore does not matter.
//!
//! INVARIANT: each right in the root's `system` was given over the generations that the root lists.

mod combine;
mod directory;
mod fork;
mod rights;
mod tenant;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use portcullis_model::{GrantFilter, GrantId, GrantState, GroupId, Relationship, Revision, RoleId, TenantId};

use self::directory::{CopiedDirectory, Coverage};
pub use self::fork::Fork;
use super::evidence::GapKind;
use super::{Assignment, Decision, Directory, Gap, Ownership, Recoveries, Report, RootRecovery};
use crate::command::Update;
use crate::shard::copy::Row;
use crate::shard::moves::Move;
use crate::shard::{Phase, Put, ROOT_NAME, Records, Shard, ShardCommand};
use crate::{Change, Command, Effect, Read, State};

/// The root's state at the start of a round.
#[derive(Clone, Debug)]
pub struct Round {
    head: Revision,
    recovery: RootRecovery,
    recoveries: Recoveries,
    /// The shards that may have served.
    shards: Vec<Shard>,
    deleted: BTreeSet<GroupId>,
    /// The names in the recovery that no listed shard has, and that need no report.
    names: BTreeSet<String>,
    listed: BTreeMap<TenantId, Ownership>,
}

/// What the shards have answered, the root included.
#[derive(Clone, Debug, Default)]
pub struct Evidence {
    pub reports: BTreeMap<GroupId, Report>,
    /// Copies of `system`, as of the positions in the reports.
    pub copies: BTreeMap<GroupId, Vec<Row>>,
    /// What the root has changed itself after the newest copy, oldest first.
    pub later: Vec<Row>,
    /// The grants in those copies that the root has revoked, and those of `later` that are older than the newest copy.
    pub revoked: BTreeSet<GrantId>,
    pub older: BTreeSet<GrantId>,
    /// The roles of `later` that are older than the newest copy.
    pub older_roles: BTreeSet<RoleId>,
    /// The filters by which the root has revoked grants after the newest copy.
    pub filters: Vec<GrantFilter>,
    /// The roles that it marks as elevated-only, which no copy tells.
    pub elevated_only: BTreeSet<RoleId>,
    /// The grants, roles and relationships that callers have created since the root was restored.
    pub fresh: BTreeSet<GrantId>,
    pub fresh_roles: BTreeSet<RoleId>,
    pub fresh_relationships: BTreeSet<Relationship>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Plan {
    /// The destinations must first discard these copies, whose restored sources may have lost their newest data.
    Discard(Vec<Move>),
    Decide(Box<Decision>, Vec<(TenantId, Loss)>),
    /// Nothing changes until another shard reports.
    Wait,
}

/// What a decision takes from a tenant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Loss {
    Empty,
    Dropped,
    Older,
    Right(String),
    Request(String),
    Uncertain(String),
    Dormant(GrantId, RoleId),
}

/// A copy whose last changes the root does not adopt. Either the newest copy is from another attempt at this recovery, which never
/// heard of them, or the recovery had ended without this shard. Only the removals among them are kept.
///
/// Back up the root at 10. Revoke a key at 12, which only `eu` copies. Lose both, and restore the root, which `us` copies at 100.
/// Lose the root again before `eu` is back. Now `us` has the newest copy, but only that of `eu` lacks the key.
struct SkippedCopy<'a> {
    position: Revision,
    copy: &'a [Row],
    /// `None` unless a tenant that it lacks is to be dropped.
    owners: Option<Directory>,
}

impl Round {
    /// Returns `None` if no recovery is unfinished.
    pub fn begin<S: Records>(root: &S) -> Read<Option<Self>> {
        let recovery = root.root_recovery()?.unwrap_or_default();
        let recoveries = root.recoveries()?;
        let mut shards = root.shards()?;
        shards.retain(|shard| matches!(shard.state, Phase::Serving | Phase::Recovering));
        if !recovery.is_pending() && recoveries.disputes.is_empty() && !shards.iter().any(is_restored) {
            return Ok(None);
        }
        let own = root.tenants()?.into_iter().map(|tenant| tenant.id);
        let placed = root.placements()?.into_iter().map(|placement| placement.tenant);
        let moved = root.listed_moves()?.into_iter().map(|listed| listed.tenant_move.tenant);
        let mut listed = BTreeMap::new();
        for tenant in own.chain(placed).chain(moved) {
            listed.insert(tenant.clone(), Ownership::read(root, &tenant)?);
        }
        let all = root.shards()?;
        let deleted = all.iter().filter(|shard| shard.is_deleted()).map(|shard| shard.id).collect();
        // Delete `eu`, back up the root, create another `eu`, and lose both. The restored root lists `eu` as deleted, but must wait
        // for the new one.
        let needs_no_report = |it: &Shard| !(it.is_deleted() && recovery.lost.contains(&it.name));
        let names = all.into_iter().filter(needs_no_report).map(|shard| shard.name).collect();
        Ok(Some(Self {
            head: root.shard_head()?.unwrap_or_default(),
            recovery,
            recoveries,
            shards,
            deleted,
            names,
            listed,
        }))
    }

    /// Returns the shards other than the root whose reports count.
    pub fn shards_to_ask(&self) -> impl Iterator<Item = &Shard> {
        // The running shards come first, so that the root can serve `system` before the lost ones are restored.
        let is_first_round = !self.recovery.running.is_empty();
        let counts = move |shard: &Shard| !is_first_round || self.recovery.running.contains(&shard.name);
        self.shards.iter().filter(move |shard| !shard.members.is_empty() && counts(shard))
    }

    /// Returns the names of the shards without whose reports a recovered root decides nothing: first those that run, and then all.
    pub fn awaited(&self, evidence: &Evidence) -> BTreeSet<String> {
        let RootRecovery { running, lost, .. } = &self.recovery;
        let mut names = if running.is_empty() { lost.clone() } else { running.clone() };
        if running.is_empty() && !lost.is_empty() {
            names.extend(self.shards.iter().map(|shard| shard.name.clone()));
        }
        names.retain(|name| match self.shards.iter().find(|shard| shard.name == *name) {
            Some(shard) => !evidence.reports.contains_key(&shard.id),
            None => name != ROOT_NAME && !self.names.contains(name),
        });
        names
    }

    /// Returns the shards whose copies of `system` the decision needs.
    pub fn copies_needed(&self, evidence: &Evidence) -> Vec<GroupId> {
        let is_needed = |shard: GroupId, report: &Report| {
            self.recovery.may_lack(report.claim.position) || self.unseen_gap(evidence, shard).is_some()
        };
        let others =
            evidence.reports.iter().filter(|(shard, report)| **shard != GroupId::FIRST && is_needed(**shard, report));
        let mut needed: Vec<GroupId> = others.map(|(shard, _)| *shard).collect();
        if self.recovery.is_pending() || !needed.is_empty() {
            needed.push(GroupId::FIRST);
        }
        needed
    }

    /// Returns the root's first revision that none of the copies can know.
    pub fn restored_at(&self, evidence: &Evidence) -> Revision {
        let first = self.recovery.first;
        let of_shards = evidence.copies.keys().filter(|shard| **shard != GroupId::FIRST);
        of_shards.map(|shard| self.unseen_gap(evidence, *shard).map_or(first, |gap| gap.before)).max().unwrap_or(first)
    }

    /// Returns the gap of a finished recovery in which the copy of a restored shard lies.
    fn unseen_gap(&self, evidence: &Evidence, shard: GroupId) -> Option<Gap> {
        if !self.shards.iter().any(|it| it.id == shard && is_restored(it)) {
            return None;
        }
        evidence.unseen_gap(evidence.reports.get(&shard)?.claim.position)
    }

    /// Returns the shard with the newest copy of `system` and its position, if that is newer than the root's.
    pub fn newest(&self, evidence: &Evidence) -> Option<(GroupId, Revision)> {
        let others = evidence.reports.iter().filter(|(shard, _)| **shard != GroupId::FIRST);
        let positions = others.map(|(shard, report)| (*shard, report.claim.position));
        let newer =
            positions.filter(|(_, position)| self.recovery.may_lack(*position) && *position > self.recovery.adopted);
        newer.max_by_key(|(_, position)| *position)
    }

    pub fn plan(&self, evidence: &Evidence) -> Plan {
        let newest = self.newest(evidence);
        let copy = newest.and_then(|(shard, _)| evidence.copies.get(&shard));
        let directory = copy.map(|rows| CopiedDirectory::read(rows));
        let coverage = directory.as_ref().map(|it| it.coverage);
        let mut decision = self.unchanged();
        // Each round finds the disputes again, whereas losses accumulate (V7).
        decision.recoveries.disputes.clear();
        for report in evidence.reports.values() {
            decision.recoveries.merge(&report.recoveries);
        }
        if let Some((_, position)) = newest {
            decision.adopted = position;
            decision.known = match coverage {
                Some(Coverage::Complete) => position,
                Some(Coverage::Upto(upto)) => upto.max(decision.known),
                Some(Coverage::Legacy) | None => decision.known,
            };
        }
        let skipped = self.skipped(evidence, decision.known);

        let mut discards = Vec::new();
        let mut losses = Vec::new();
        let mut generations = BTreeMap::new();
        for tenant in self.tenants(evidence, directory.as_ref()) {
            let before = self.listed.get(tenant).cloned().unwrap_or_default();
            let tenant_evidence = tenant::TenantEvidence::new(self, evidence, &skipped, tenant, &before);
            let mut after = before.clone();
            if tenant_evidence.is_affected() {
                discards.extend(tenant_evidence.orphaned_move().cloned());
                after = tenant_evidence.decide(directory.as_ref(), &mut decision, &mut losses);
            }
            generations.extend(after.owner.map(|(_, generation)| (tenant.clone(), generation)));
            if after != before || decision.created.contains(tenant) {
                decision.owners.assignments.push(Assignment { tenant: tenant.clone(), before, after });
            }
        }
        // V6: a destination that is still copying could take over after the decision, and become a second owner.
        if !discards.is_empty() {
            return Plan::Discard(discards);
        }
        let is_gone = |tenant: &TenantId| !generations.contains_key(tenant) && self.listed.contains_key(tenant);
        decision.recoveries.rollbacks.retain(|tenant, _| !is_gone(tenant));

        let RootRecovery { running, lost, .. } = &self.recovery;
        // Rights come after tenants, because they depend on the surviving generations (V4).
        if self.recovery.is_pending() || !skipped.is_empty() {
            decision.rows = rights::merge(self, evidence, copy.map(Vec::as_slice), &generations, &skipped, &mut losses);
            // With a name here, the decision is refused if the root's rights have changed since this round began.
            decision.owners.reported.insert(ROOT_NAME.to_owned());
        }
        if self.recovery.is_pending() {
            // Back up the root with `acme`. Move `acme` to `eu`, revoke a grant, move it back, and delete `eu`. Restore the root.
            // The revocation is lost and `eu` cannot report that, so every token of a deleted shard is refused.
            decision.recoveries.gaps.extend(self.deleted.iter().copied().map(Gap::whole_log));
            decision.owners.reported.clone_from(if running.is_empty() { lost } else { running });
        }
        let stays_pending = !running.is_empty() && !lost.is_empty();
        if self.recovery.is_pending() && !stays_pending && !self.recovery.is_late() {
            let unseen = self.unseen_revisions(&decision, coverage);
            decision.recoveries.gaps.insert(unseen);
        }
        decision.recoveries.listed_upto = if stays_pending { decision.known } else { Revision::default() };
        // A shard that has yet to report may know of a revoked caller.
        if running.is_empty() || lost.is_empty() {
            let restored = self.shards.iter().filter(|it| is_restored(it) && evidence.reports.contains_key(&it.id));
            decision.serving = restored.map(|shard| (shard.id, shard.incarnation)).collect();
        }
        if decision == self.unchanged() { Plan::Wait } else { Plan::Decide(Box::new(decision), losses) }
    }

    pub fn recovery(&self) -> &RootRecovery {
        &self.recovery
    }

    /// Returns the root's lost revisions that no copy has shown, for a recovery that ends with `decision`.
    ///
    /// 1. Back up the root at 10. Revoke a key at 12, and back up `eu`. Shard `us` is cut off, and stays at 10.
    /// 2. Lose the root and `eu`. Restore the root, which continues at 100, and give `eu` up. The key is valid again.
    /// 3. `us` copies the recovered root, so its position is now 100.
    /// 4. Restore the backup of `eu` after all. Its position, 12, is lower than any other, as if it had nothing to add.
    ///
    /// Only the gap from 10 to 100 tells that nobody has seen 12, so that the removals in that copy must still be applied.
    fn unseen_revisions(&self, decision: &Decision, coverage: Option<Coverage>) -> Gap {
        let after = match coverage {
            // Its rights were adopted, although it does not raise `known`.
            Some(Coverage::Legacy) => decision.adopted,
            Some(Coverage::Complete | Coverage::Upto(_)) | None => decision.known,
        };
        Gap::unseen(after, self.recovery.first)
    }

    fn skipped<'a>(&self, evidence: &'a Evidence, known: Revision) -> Vec<SkippedCopy<'a>> {
        let newest = self.newest(evidence).map(|(shard, _)| shard);
        let mut skipped = Vec::new();
        for (shard, copy) in &evidence.copies {
            let Some(position) = evidence.reports.get(shard).map(|report| report.claim.position) else { continue };
            let CopiedDirectory { owners, coverage } = CopiedDirectory::read(copy);
            let owners = (coverage == Coverage::Complete).then_some(owners);
            let is_of_attempt = matches!(coverage, Coverage::Upto(_)) && Some(*shard) != newest;
            let is_late = self.recovery.is_late();
            if self.unseen_gap(evidence, *shard).is_some() && Some(*shard) != newest {
                // The tenants have been served since, so they stay.
                skipped.push(SkippedCopy { position, copy, owners: None });
            } else if *shard != GroupId::FIRST && position > known && (owners.is_some() || is_of_attempt || is_late) {
                skipped.push(SkippedCopy { position, copy, owners });
            }
        }
        skipped
    }

    fn unchanged(&self) -> Decision {
        let (head, RootRecovery { known, adopted, .. }) = (self.head, &self.recovery);
        Decision { head, known: *known, adopted: *adopted, recoveries: self.recoveries.clone(), ..Decision::default() }
    }

    /// Returns every tenant that can move and that anybody knows.
    fn tenants<'a>(&'a self, evidence: &'a Evidence, directory: Option<&'a CopiedDirectory>) -> BTreeSet<&'a TenantId> {
        let claims = evidence.reports.values().map(|report| &report.claim);
        let reported = claims.flat_map(|claim| claim.tenants.keys().chain(claim.transits.keys()));
        let all = self.listed.keys().chain(reported).chain(directory.into_iter().flat_map(|it| it.owners.keys()));
        all.filter(|tenant| !is_built_in(tenant)).collect()
    }
}

impl Evidence {
    fn unseen_gap(&self, revision: Revision) -> Option<Gap> {
        let mut gaps = self.reports.values().flat_map(|report| &report.recoveries.gaps).copied();
        gaps.find(|gap| gap.kind() == GapKind::Unseen && gap.contains(revision))
    }

    /// Notes the rights that the root's changes since its restore have created.
    pub fn add_fresh(&mut self, changes: impl Iterator<Item = Read<Change>>) -> Read<()> {
        for change in changes {
            let Change { revision, command, effects, .. } = change?;
            if matches!(&command, Command::Shard(step) if matches!(**step, ShardCommand::Reconcile(_))) {
                continue;
            }
            for effect in effects {
                match Row::of(&effect, GroupId::FIRST) {
                    Some(Row::Grant(id, _)) if matches!(&effect, Effect::PutGrant { grant, .. } if grant.created == revision) =>
                    {
                        self.fresh.insert(id);
                    }
                    Some(Row::Role(id, _)) if matches!(&effect, Effect::PutRole { role, .. } if role.created == revision) =>
                    {
                        self.fresh_roles.insert(id);
                    }
                    Some(Row::Relationship(relationship, true)) => {
                        self.fresh_relationships.insert(relationship);
                    }
                    _ => {}
                }
            }
        }
        Ok(())
    }

    /// Adds what the root knows beyond the copies. `changes` are its own after `position`, that of the newest copy.
    #[expect(clippy::wildcard_enum_match_arm, reason = "only grants and roles are compared by their age")]
    pub fn add_own<S: State>(
        &mut self,
        root: &S,
        position: Revision,
        changes: impl Iterator<Item = Read<Change>>,
    ) -> Read<()> {
        let version = root.active_version()?;
        for change in changes {
            let Change { revision, tenant, command, result, effects, .. } = change?;
            if result.is_ok() && tenant == TenantId::system() {
                self.add_intent(&command);
            }
            // Back up a lock that ends at noon, extend it, and restore after noon. The root expires the lock, which must not remove
            // the extended one in the copy. What was not extended expires again.
            let is_expiry =
                matches!(command, Command::ExpireGrants(_) | Command::ExpireLocks(_) | Command::ExpireRelationships(_));
            let is_recovery = matches!(&command, Command::Shard(step) if matches!(**step, ShardCommand::Reconcile(_)));
            if let Command::DeleteTenant(deletion) = &command
                && effects.contains(&Effect::DropTenant(deletion.id.clone()))
            {
                self.later.push(Row::Tenant(deletion.id.clone(), None));
            }
            if is_recovery {
                // An adopted row is stamped with this revision, although a copy had it first.
                for effect in &effects {
                    match effect {
                        Effect::PutGrant { grant, .. } if grant.created == revision => {
                            self.older.insert(grant.id.clone());
                        }
                        Effect::PutRole { role, .. } if role.created == revision => {
                            self.older_roles.insert(role.id.clone());
                        }
                        _ => {}
                    }
                }
            } else if !is_expiry {
                let is_release =
                    matches!(&command, Command::Shard(step) if matches!(**step, ShardCommand::ReleaseTenant(_)));
                let own = effects.iter().filter(|it| is_release || !matches!(it, Effect::Shard(Put::NoPlacement(_))));
                let rows = own.filter_map(|effect| Row::of(effect, GroupId::FIRST));
                self.later.extend(rows.filter(|row| row.exists_at(version)));
            }
        }
        for row in self.copies.values().flatten().chain(&self.later) {
            if let Row::Role(id, _) = row {
                if root.is_elevated_only(&TenantId::system(), id)? {
                    self.elevated_only.insert(id.clone());
                }
                if root.role(&TenantId::system(), id)?.is_some_and(|own| own.created <= position) {
                    self.older_roles.insert(id.clone());
                }
            }
            let Row::Grant(id, _) = row else { continue };
            let Some(own) = root.grant(&TenantId::system(), id)? else { continue };
            if matches!(own.state, GrantState::Revoked { .. } | GrantState::Relinquished { .. }) {
                self.revoked.insert(id.clone());
            }
            if own.created <= position {
                self.older.insert(id.clone());
            }
        }
        Ok(())
    }

    /// Notes what a command asks for even if that changed nothing in the root's older state.
    ///
    /// Back up at 10, add Ann to a group at 12, restore, and remove her. That has no effect, but a copy of 12 must not bring her back.
    #[expect(clippy::wildcard_enum_match_arm, reason = "any other command counts by its effects alone")]
    fn add_intent(&mut self, command: &Command) {
        match command {
            Command::RevokeByFilter(revoke) => self.filters.push(revoke.filter.clone()),
            Command::RevokeGrants(revoke) => self.revoked.extend(revoke.ids.iter().cloned()),
            Command::WriteRelationships(write) => {
                // A membership may put its subject under a lock. But a reapplied write keeps additions that were not repeated.
                let deletes = |update: &Update| matches!(update, Update::Delete(_));
                let only_adds = !write.updates.iter().any(deletes);
                let updates = write.updates.iter().filter(|update| only_adds || deletes(update));
                self.later.extend(updates.map(|update| Row::Relationship(update.relationship().clone(), only_adds)));
            }
            _ => {}
        }
    }
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Empty => f.write_str("no shard has data of this tenant, so it starts empty"),
            Self::Dropped => {
                f.write_str("a tenant of this name is dropped: it was deleted since the backup, or its shard is gone")
            }
            Self::Older => f.write_str("this tenant is older than its last move: repeat its later revocations"),
            Self::Request(right) => {
                write!(f, "{right} has ended, because its access request is lost or may be void: request it again")
            }
            Self::Uncertain(right) => {
                write!(f, "{right} has ended, because one shard's copy lacks it: give it again, unless it was revoked")
            }
            Self::Dormant(grant, role) => {
                write!(
                    f,
                    "the grant `{grant}` is dormant, because `{role}` is elevated-only in the restored root: see `role update`"
                )
            }
            Self::Right(right) => {
                write!(
                    f,
                    "{right} has ended, because it may be over another tenant of this name: if the tenant was deleted and created \
                 again, this one has the earlier data, so delete it; otherwise give the right again"
                )
            }
        }
    }
}

/// Returns whether a shard has a recovered member, which waits for the root.
fn is_restored(shard: &Shard) -> bool {
    shard.state == Phase::Recovering && !shard.members.is_empty()
}

fn is_built_in(tenant: &TenantId) -> bool {
    matches!(tenant.as_str(), "system" | "default")
}
