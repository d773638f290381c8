//! A shard's copy of `system`.
//!
//! Every call is authorized against `system`, which the root owns, yet a shard must keep checking and revoking while it
//! is cut off from the root. Each shard therefore writes a copy through its own log, and authorizes callers under its
//! own lease. A *position* is a revision of the root.
//!
//! 1. [`InitialiseShard`] starts an empty copy.
//! 2. The shard's leader asks the root for the changes after its position, and proposes them as [`CopySystem`].
//! 3. A write to `system` waits until the shards have reached its position.
//!
//! The copy holds only what authorizes callers. It travels as [`Row`]s without revisions, and the shard stamps them
//! with its own, because the revisions of two shards cannot be compared.
//!
//! # Rules
//!
//! `tests/shard-model` checks these rules. The node's `shards` module enforces S1 and S5 to S8.
//!
//! * S1. A shard copies only what is visible in the root, from any of its replicas. Otherwise it could honour a grant
//!   that never commits.
//! * S2. Each batch names the position that it follows, and is refused at any other. Otherwise an earlier leader's
//!   batch could restore a right.
//! * S3. A new shard takes a full copy, a *dump*. So does one whose next records are pruned, are too many, or include
//!   an erasure, a recovery or the activation of generations. A dump never moves the position back, and
//!   counts as a reduction of rights.
//! * S4. The shard records a reduction of rights under its own revision, so that writes that were authorized before it
//!   are authorized again. Otherwise a revoked caller's write could commit.
//! * S5. A shard serves nothing until its copy includes the entry that lists it as formed. Otherwise it could miss a
//!   revocation that did not wait for it.
//! * S6. A write to `system`, even one that changed nothing, succeeds only once its position is visible in every shard
//!   that is listed as formed there, whether or not that shard serves yet. A write that cannot leave access in another
//!   shard need not wait. A recovering shard is not awaited, because it takes a dump before it serves (V1).
//! * S7. A shard copies and confirms nothing unless the root has the same [`HistoryHash`] at the shard's position, or a
//!   recovery explains the difference. A root whose folders were put back uses its revisions a second time.
//! * S8. Behind a long command, the root cannot hash its history yet. It then supplies the later removals, and they leave the
//!   position as it is. An addition could outlive a root that is put back, because S7 would not notice it.
//!
//! An unreachable shard keeps accepting a revoked caller. An operator can *block* the caller there, with a lock that
//! copying leaves alone.

use std::collections::{BTreeMap, BTreeSet};

use portcullis_model::{
    ClusterId, Deactivation, External, Grant, GrantConstraints, GrantId, GrantState, GroupId, Lock, LockId, NodeId,
    Object, Relationship, Revision, Role, RoleId, Tenant, TenantId, Timestamp,
};
use serde::{Deserialize, Serialize};

use super::recovery::Recoveries;
use super::{HistoryHash, Phase, Placement, Progress, Put, Refusal, is_block};
use crate::command::{Context, Decided, Stop};
use crate::{Effect, Read, State, Touch, WriteSet, elevation, since};

/// The state of one item of the root. `None` stands for its absence.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Row {
    Version(u32),
    /// Writes to `system` wait for this shard.
    Serving,
    /// A tenant of this shard, and its generation.
    Tenant(TenantId, Option<Revision>),
    Role(RoleId, Option<Box<Role>>),
    Grant(GrantId, Option<Box<Grant>>),
    /// The constraints of a grant, if they [are copied](is_copied).
    Terms(Box<GrantConstraints>),
    Relationship(Relationship, bool),
    Lock(LockId, Option<Box<Lock>>),
    Deactivation(Object, Option<Box<Deactivation>>),
    NotBefore(Object, Timestamp),
    /// The shard and the generation of any tenant. They tell a recovery which tenants the rights in this copy are over.
    Owner(TenantId, Option<(GroupId, Revision)>),
    Recoveries(Box<Recoveries>),
    /// Part of every batch from [`crate::old_rules::HISTORY_HASH`] on.
    History(HistoryHash),
    Contract(Object, Option<Box<External>>),
}

/// Identifies the item of a [`Row`]. Items are written in this order, so that each finds those that it refers to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Key {
    Version,
    Serving,
    Tenant(TenantId),
    Role(RoleId),
    Grant(GrantId),
    Terms(GrantId),
    Relationship(Relationship),
    Lock(LockId),
    Deactivation(Object),
    Contract(Object),
    NotBefore(Object),
    Owner(TenantId),
    Recoveries,
    History,
}

/// Rows with at most one for each item.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rows(BTreeMap<Key, Row>);

/// Starts the state of a new shard, with an empty copy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InitialiseShard {
    pub cluster: ClusterId,
    /// The id under which the cluster was first initialised.
    pub origin: ClusterId,
    pub shard: GroupId,
    pub founder: NodeId,
    /// The cluster's active version.
    pub version: u32,
}

/// Brings the copy from one position of the root to a later one. Only the shard's leader proposes it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopySystem {
    pub continues: Revision,
    pub position: Revision,
    /// Whether a caller may have lost a right, which the rows alone do not always show.
    pub reduces_rights: bool,
    pub rows: Vec<Row>,
}

/// Returns whether an effect of the root concerns other shards or nodes.
pub(super) fn is_followed(effect: &Effect, version: u32) -> bool {
    let is_of_directory =
        matches!(effect, Effect::Shard(_) | Effect::Trust(_) | Effect::RetireNode(_) | Effect::ActiveVersion(_));
    let is_of_callers =
        matches!(effect, Effect::PutNotBefore { .. } | Effect::RightsReduced(_) | Effect::EraseSubject { .. });
    // Terms that matter only to a recovery come with their grant.
    let is_of_system = |row: Row| row.exists_at(version) && !matches!(row, Row::Terms(terms) if terms.tags.is_empty());
    is_of_directory || is_of_callers || Row::of_system(effect).is_some_and(is_of_system)
}

/// Returns whether shards need the terms of a grant. A tag may name the default tenant of an API key, and a recovered root must know
/// the session and the entitlement by which a grant can be revoked.
pub fn is_copied(terms: &GrantConstraints) -> bool {
    !terms.tags.is_empty() || terms.session.is_some() || terms.entitlement.is_some()
}

/// Returns the tenant whose [`Row::Owner`] an effect of the root may change.
pub fn listed_tenant(effect: &Effect) -> Option<&TenantId> {
    if let Effect::PutTenant(Tenant { id: tenant, .. })
    | Effect::DropTenant(tenant)
    | Effect::Shard(Put::Placement(Placement { tenant, .. }) | Put::NoPlacement(tenant)) = effect
    {
        return Some(tenant);
    }
    None
}

impl Row {
    /// Returns what an effect of the root means for a shard.
    #[expect(clippy::wildcard_enum_match_arm, reason = "any other effect is classified by its description")]
    pub fn of(effect: &Effect, shard: GroupId) -> Option<Self> {
        match effect {
            Effect::Shard(put) => match put {
                Put::Shard(listed) => (listed.id == shard && listed.state == Phase::Serving).then_some(Self::Serving),
                Put::Placement(placed) => {
                    (placed.shard == shard).then(|| Self::Tenant(placed.tenant.clone(), Some(placed.generation)))
                }
                Put::NoPlacement(tenant) => Some(Self::Tenant(tenant.clone(), None)),
                Put::Owner(tenant, owner) => Some(Self::Owner(tenant.clone(), *owner)),
                Put::Recoveries(recoveries) => Some(Self::Recoveries(recoveries.clone())),
                Put::Node(_)
                | Put::Withheld(..)
                | Put::Head { .. }
                | Put::Progress(_)
                | Put::History(_)
                | Put::Move(_)
                | Put::Incarnation(_)
                | Put::Recovery(_) => None,
            },
            Effect::ActiveVersion(version) => Some(Self::Version(*version)),
            Effect::PutNotBefore { subject, time } => Some(Self::NotBefore(subject.clone(), *time)),
            _ => Self::of_system(effect),
        }
    }

    fn of_system(effect: &Effect) -> Option<Self> {
        use crate::{Item, Stored};
        let description = effect.describe();
        description.tenant.filter(|tenant| tenant.as_str() == "system")?;
        if let Effect::Elevation { put: elevation::Put::Terms(terms), .. } = effect {
            return is_copied(terms).then(|| Self::Terms(terms.clone()));
        }
        let none = Revision::default();
        match description.item? {
            Item::Role(id, role) => {
                let role = role.map(|role| Box::new(Role { created: none, modified: none, ..role.clone() }));
                Some(Self::Role(id.clone(), role))
            }
            Item::Grant(grant) => {
                let unstamped = Grant { created: none, modified: none, ..grant.clone() };
                Some(Self::Grant(grant.id.clone(), Some(Box::new(unstamped))))
            }
            Item::Relationship(relationship, stored) => {
                Some(Self::Relationship(relationship.clone(), stored != Stored::Deleted))
            }
            Item::Lock(id, _, lock) => {
                Some(Self::Lock(id.clone(), lock.map(|lock| Box::new(Lock { created: none, ..lock.clone() }))))
            }
            Item::Deactivation(subject, deactivation) => {
                let deactivation = deactivation.map(|it| Box::new(Deactivation { created: none, ..it.clone() }));
                Some(Self::Deactivation(subject.clone(), deactivation))
            }
            Item::Contract(subject, contract) => {
                let contract = contract.map(|it| Box::new(External { created: none, modified: none, ..it.clone() }));
                Some(Self::Contract(subject.clone(), contract))
            }
            // `system` has no schema, so no condition reads its risk scores.
            Item::ElevatedOnly
            | Item::Schema(_)
            | Item::Request(_)
            | Item::Risk(..)
            | Item::Alert(_)
            | Item::Import(_)
            | Item::Moved
            | Item::TenantDeleted => None,
        }
    }

    /// Returns whether copies have this kind of row at a cluster version. A node of an earlier release could not decode it.
    pub fn exists_at(&self, version: u32) -> bool {
        version >= since::BANS_AND_LOCKS || !matches!(self, Self::Contract(..))
    }

    /// Returns whether the row raises the version to one with other rules for checks.
    pub(crate) fn changes_rules(&self) -> bool {
        matches!(self, Self::Version(version) if *version >= since::BANS_AND_LOCKS)
    }

    fn key(&self) -> Key {
        match self {
            Self::Version(_) => Key::Version,
            Self::Serving => Key::Serving,
            Self::Tenant(tenant, _) => Key::Tenant(tenant.clone()),
            Self::Role(id, _) => Key::Role(id.clone()),
            Self::Grant(id, _) => Key::Grant(id.clone()),
            Self::Terms(terms) => Key::Terms(terms.grant.clone()),
            Self::Relationship(relationship, _) => Key::Relationship(relationship.clone()),
            Self::Lock(id, _) => Key::Lock(id.clone()),
            Self::Deactivation(subject, _) => Key::Deactivation(subject.clone()),
            Self::Contract(subject, _) => Key::Contract(subject.clone()),
            Self::NotBefore(subject, _) => Key::NotBefore(subject.clone()),
            Self::Owner(tenant, _) => Key::Owner(tenant.clone()),
            Self::Recoveries(_) => Key::Recoveries,
            Self::History(_) => Key::History,
        }
    }

    /// Returns the row that removes this one from a copy, unless it stays.
    fn absence(self) -> Option<Self> {
        match self {
            Self::Tenant(tenant, _) => Some(Self::Tenant(tenant, None)),
            Self::Role(id, _) => Some(Self::Role(id, None)),
            Self::Grant(id, grant) => grant.is_some_and(|grant| grant.state.is_live()).then_some(Self::Grant(id, None)),
            Self::Relationship(relationship, _) => Some(Self::Relationship(relationship, false)),
            Self::Lock(id, lock) => (!lock.is_some_and(|lock| is_block(&lock))).then_some(Self::Lock(id, None)),
            Self::Deactivation(subject, _) => Some(Self::Deactivation(subject, None)),
            Self::Contract(subject, _) => Some(Self::Contract(subject, None)),
            Self::Owner(tenant, _) => Some(Self::Owner(tenant, None)),
            Self::Recoveries(_) => Some(Self::Recoveries(Box::default())),
            // Only an erasure removes a not-before time, and it visits every shard.
            Self::Version(_) | Self::Serving | Self::Terms(_) | Self::NotBefore(..) | Self::History(_) => None,
        }
    }

    /// Returns whether the row may be copied ahead of its position (S8).
    pub fn only_removes(&self) -> bool {
        match self {
            Self::Grant(_, grant) => grant.as_ref().is_none_or(|grant| !grant.state.is_live()),
            Self::Relationship(_, exists) => !exists,
            Self::Lock(_, lock) => lock.is_some(),
            Self::Deactivation(_, deactivation) => deactivation.is_some(),
            Self::NotBefore(..) => true,
            Self::Role(_, role) => role.is_none(),
            Self::Version(_)
            | Self::Serving
            | Self::Tenant(..)
            | Self::Terms(_)
            | Self::Contract(..)
            | Self::Owner(..)
            | Self::Recoveries(_)
            | Self::History(_) => false,
        }
    }

    pub(super) fn declare(&self, WriteSet { may_add, may_remove }: &mut WriteSet) {
        let system = TenantId::system;
        let mut either = |touch: Touch| {
            may_add.push(touch.clone());
            may_remove.push(touch);
        };
        match self {
            Self::Version(_) | Self::Serving | Self::Terms(_) | Self::Owner(..) | Self::History(_) => {}
            Self::Recoveries(recoveries) => recoveries.disputes.keys().cloned().map(Touch::Tenant).for_each(either),
            Self::Tenant(tenant, _) => either(Touch::Tenant(tenant.clone())),
            Self::Role(id, _) => either(Touch::Role(system(), id.clone())),
            Self::Grant(id, grant) => {
                may_remove.push(Touch::Grant(system(), id.clone()));
                may_add.extend(grant.as_deref().filter(|grant| grant.state.gives()).cloned().map(|grant| {
                    let Grant { id, subject, role, scope, .. } = grant;
                    Touch::WholeGrant { tenant: system(), id, subject, role, scope }
                }));
            }
            Self::Relationship(relationship, true) => may_add.push(Touch::Relationship(system(), relationship.clone())),
            Self::Relationship(relationship, false) => {
                may_remove.push(Touch::Relationship(system(), relationship.clone()));
            }
            Self::Lock(id, lock) => {
                may_add.push(Touch::Lock(system(), id.clone()));
                may_remove.extend(lock.as_ref().map(|lock| Touch::WholeLock {
                    tenant: system(),
                    id: id.clone(),
                    target: lock.target.clone(),
                }));
            }
            Self::Deactivation(subject, Some(_)) => may_remove.push(Touch::Deactivation(system(), subject.clone())),
            Self::Deactivation(subject, None) => may_add.push(Touch::Deactivation(system(), subject.clone())),
            Self::Contract(subject, _) => either(Touch::Deactivation(system(), subject.clone())),
            Self::NotBefore(subject, _) => may_remove.push(Touch::NotBefore(system(), subject.clone())),
        }
    }

    /// Appends the effects that make the copy agree with this row.
    fn write<S: State>(
        &self,
        context: &Context<'_, S>,
        progress: &mut Progress,
        withheld: &BTreeSet<&TenantId>,
        effects: &mut Vec<Effect>,
    ) -> Read<()> {
        match self {
            Self::Version(version) if *version > context.state.active_version()? => {
                effects.push(Effect::ActiveVersion(*version));
            }
            Self::Tenant(id, generation) if !withheld.contains(id) => {
                write_tenant(context, id, *generation, progress.shard, effects)?;
            }
            Self::Owner(tenant, owner) => effects.push(Effect::Shard(Put::Owner(tenant.clone(), *owner))),
            Self::Recoveries(recoveries) => effects.push(Effect::Shard(Put::Recoveries(recoveries.clone()))),
            Self::History(history) => effects.push(Effect::Shard(Put::History(*history))),
            Self::Version(_)
            | Self::Serving
            | Self::Tenant(..)
            | Self::Role(..)
            | Self::Grant(..)
            | Self::Terms(_)
            | Self::Relationship(..)
            | Self::Lock(..)
            | Self::Deactivation(..)
            | Self::Contract(..)
            | Self::NotBefore(..) => {}
        }
        progress.is_serving |= *self == Self::Serving;
        self.write_right(context, effects)
    }

    /// Returns whether it is a row of `system`, and not about the shard itself.
    pub fn is_right(&self) -> bool {
        !matches!(
            self,
            Self::Version(_)
                | Self::Serving
                | Self::Tenant(..)
                | Self::Owner(..)
                | Self::Recoveries(_)
                | Self::History(_)
        )
    }

    /// Returns whether a recovered root needs this row of a shard's copy. Blocks are the shard's own.
    pub fn is_evidence(&self) -> bool {
        let is_block = matches!(self, Self::Lock(_, Some(lock)) if is_block(lock));
        (self.is_right() && !is_block) || matches!(self, Self::Owner(..) | Self::Recoveries(_))
    }

    /// Like [`Self::write`], for the rows of `system` only.
    pub(super) fn write_right<S: State>(&self, context: &Context<'_, S>, effects: &mut Vec<Effect>) -> Read<()> {
        let Context { state, revision, .. } = *context;
        let tenant = TenantId::system();
        match self {
            Self::Version(_)
            | Self::Serving
            | Self::Tenant(..)
            | Self::Owner(..)
            | Self::Recoveries(_)
            | Self::History(_) => {}
            Self::Role(id, role) => match (state.role(&tenant, id)?, role) {
                (old, Some(role)) => {
                    let created = old.map_or(revision, |old| old.created);
                    let role = Role { id: id.clone(), created, modified: revision, ..Role::clone(role) };
                    effects.push(Effect::PutRole { tenant, role });
                }
                (Some(_), None) => effects.push(Effect::DeleteRole { tenant, role: id.clone() }),
                (None, None) => {}
            },
            Self::Grant(id, grant) => write_grant(context, id, grant.as_deref(), effects)?,
            Self::Terms(terms) => {
                let put = elevation::Put::Terms(terms.clone());
                effects.push(Effect::Elevation { tenant, put });
            }
            Self::Relationship(relationship, is_stored) => {
                let relationship = relationship.clone();
                match (state.has_relationship(&tenant, &relationship)?, is_stored) {
                    (false, true) => effects.push(Effect::PutRelationship { tenant, relationship }),
                    (true, false) => effects.push(Effect::DeleteRelationship { tenant, relationship }),
                    (true, true) | (false, false) => {}
                }
            }
            Self::Lock(id, lock) => {
                // A lock is never replaced in place.
                if let Some(Lock { id, target, .. }) = state.lock(&tenant, id)? {
                    effects.push(Effect::DeleteLock { tenant: tenant.clone(), id, target });
                }
                let lock = lock.as_deref().map(|lock| Box::new(Lock { created: revision, ..lock.clone() }));
                effects.extend(lock.map(|lock| Effect::PutLock { tenant, lock }));
            }
            Self::Deactivation(_, Some(deactivation)) => {
                let deactivation = Box::new(Deactivation { created: revision, ..Deactivation::clone(deactivation) });
                effects.push(Effect::PutDeactivation { tenant, deactivation });
            }
            Self::Deactivation(subject, None) => {
                if state.deactivation(&tenant, subject)?.is_some() {
                    effects.push(Effect::DeleteDeactivation { tenant, subject: subject.clone() });
                }
            }
            Self::Contract(subject, contract) => match (state.external(&tenant, subject)?, contract) {
                (old, Some(contract)) => {
                    let created = old.map_or(revision, |old| old.created);
                    let contract = External { created, modified: revision, ..External::clone(contract) };
                    effects.push(Effect::Elevation { tenant, put: elevation::Put::External(Box::new(contract)) });
                }
                (Some(_), None) => {
                    effects.push(Effect::Elevation { tenant, put: elevation::Put::NoExternal(subject.clone()) });
                }
                (None, None) => {}
            },
            Self::NotBefore(subject, time) => {
                effects.push(Effect::PutNotBefore { subject: subject.clone(), time: *time });
            }
        }
        Ok(())
    }
}

/// Creates a tenant once for each generation. The shard deletes a tenant before the root hears of it, and it must stay deleted.
fn write_tenant<S: State>(
    context: &Context<'_, S>,
    id: &TenantId,
    generation: Option<Revision>,
    shard: GroupId,
    effects: &mut Vec<Effect>,
) -> Read<()> {
    let known = context.state.placement(id)?.map(|placement| placement.generation);
    // While the tenant moves, the root lags behind the shards.
    if known == generation || context.state.transit(id)?.is_some_and(|transit| !transit.stage.is_finished()) {
        return Ok(());
    }
    // The name is now free, elsewhere or of another generation, which must not inherit these rows.
    if known.is_some() && context.state.has_tenant(id)? {
        effects.push(Effect::DropTenant(id.clone()));
    }
    match generation {
        Some(generation) => {
            effects.push(Effect::PutTenant(Tenant { id: id.clone(), created: context.revision }));
            effects.push(Effect::Shard(Put::Placement(Placement { tenant: id.clone(), shard, generation })));
        }
        None => effects.push(Effect::Shard(Put::NoPlacement(id.clone()))),
    }
    Ok(())
}

fn write_grant<S: State>(
    context: &Context<'_, S>,
    id: &GrantId,
    new: Option<&Grant>,
    effects: &mut Vec<Effect>,
) -> Read<()> {
    let Context { state, revision, clock, .. } = *context;
    let put = |grant| Effect::PutGrant { tenant: TenantId::system(), grant: Box::new(grant) };
    let old = state.grant(&TenantId::system(), id)?;
    let created = old.as_ref().map_or(revision, |old| old.created);
    // The indexes of a live grant assume that these fields never change, and an erasure in the root may have renamed them.
    let indexed = |grant: &Grant| (grant.subject.clone(), grant.role.clone(), grant.scope.clone(), grant.window.start);
    if let Some(old) = old.filter(|old| old.state.is_live() && new.is_none_or(|new| indexed(new) != indexed(old))) {
        effects.push(put(Grant { state: GrantState::Ended { at: clock.reading }, modified: revision, ..old }));
    }
    effects.extend(new.map(|new| put(Grant { created, modified: revision, ..new.clone() })));
    Ok(())
}

impl Rows {
    /// Adds a row in place of an earlier one for the same item.
    pub fn insert(&mut self, row: Row) {
        self.0.insert(row.key(), row);
    }

    /// Returns the row for the same item as `row`.
    pub(super) fn counterpart(&self, row: &Row) -> Option<&Row> {
        self.0.get(&row.key())
    }

    /// Returns the rows that turn the whole copy `own` into this whole copy.
    pub fn changed_from(mut self, own: Self) -> Self {
        for (key, row) in own.0 {
            match self.0.get(&key) {
                Some(new) if *new == row => drop(self.0.remove(&key)),
                Some(_) => {}
                None => self.0.extend(row.absence().map(|absence| (key, absence))),
            }
        }
        self
    }

    /// Returns the rows in the order in which they are written. A role is deleted after its grants have ended.
    pub fn into_vec(self) -> Vec<Row> {
        let mut rows: Vec<Row> = self.0.into_values().collect();
        rows.sort_by_key(|row| matches!(row, Row::Role(_, None)));
        rows
    }
}

impl FromIterator<Row> for Rows {
    fn from_iter<I: IntoIterator<Item = Row>>(rows: I) -> Self {
        Self(rows.into_iter().map(|row| (row.key(), row)).collect())
    }
}

impl InitialiseShard {
    #[expect(clippy::unused_self, reason = "every command has this method")]
    pub(crate) fn write_set(&self, _tenant: &TenantId) -> WriteSet {
        WriteSet { may_add: vec![Touch::Tenant(TenantId::system())], may_remove: Vec::new() }
    }

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided, Stop> {
        if context.state.cluster()?.is_some() {
            return Err(crate::Refusal::AlreadyInitialised.into());
        }
        let progress =
            Progress { shard: self.shard, origin: self.origin, position: Revision::default(), is_serving: false };
        let effects = vec![
            Effect::Cluster(self.cluster),
            Effect::AdmitNode(self.founder),
            Effect::PutTenant(Tenant { id: TenantId::system(), created: context.revision }),
            Effect::ActiveVersion(self.version),
            Effect::Shard(Put::Progress(progress)),
        ];
        Ok(((), effects))
    }
}

impl CopySystem {
    pub(crate) fn write_set(&self, _tenant: &TenantId) -> WriteSet {
        let mut write_set = WriteSet::default();
        self.rows.iter().for_each(|row| row.declare(&mut write_set));
        write_set
    }

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided, Stop> {
        // S2 and S3: a batch of an earlier leader, or a dump from a lagging replica of the root, would restore a right.
        let current = context.state.shard_progress()?;
        let only_removes =
            context.version >= crate::old_rules::EARLY_REMOVALS && self.rows.iter().all(Row::only_removes);
        let is_in_order = self.continues < self.position || (self.continues == self.position && only_removes);
        let current = current.filter(|current| current.position == self.continues && is_in_order);
        let mut progress = Progress { position: self.position, ..current.ok_or(Refusal::CopyOutOfStep)? };
        let mut effects = Vec::new();
        // V5: disputes are applied first, so that no row of this batch drops or creates a withheld tenant.
        let known = context.state.recoveries()?;
        let copied = self.rows.iter().find_map(|row| if let Row::Recoveries(new) = row { Some(&**new) } else { None });
        let before: BTreeSet<&TenantId> = known.withheld_by(progress.shard).collect();
        let withheld: BTreeSet<&TenantId> = copied.unwrap_or(&known).withheld_by(progress.shard).collect();
        for tenant in before.symmetric_difference(&withheld) {
            effects.push(Effect::Shard(Put::Withheld((*tenant).clone(), withheld.contains(tenant))));
        }
        for row in &self.rows {
            row.write(context, &mut progress, &withheld, &mut effects)?;
        }
        // S4: writes that were authorized before this entry must be authorized again.
        if self.reduces_rights {
            effects.push(Effect::RightsReduced(context.revision));
        }
        effects.push(Effect::Shard(Put::Progress(progress)));
        Ok(((), effects))
    }
}
