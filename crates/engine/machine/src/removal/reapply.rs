//! Turns removals into effects on the restored state.
//!
//! A removal is reapplied as far as it concerns what exists there, without the additions that came with it. Schemas,
//! entitlements, route rules, risk scores and the conditions of a relationship have no smaller part, and are replaced whole.

use std::collections::BTreeSet;
use std::str::FromStr;

use portcullis_model::{
    AccessRequest, AccessReviewId, Actor, Clock, Deactivation, Entitlement, EntitlementId, External, Grant, GrantId,
    GrantState, Lock, NameError, Object, PermissionPattern, RequestId, RequestState, Revision, Role, Separation,
    TenantId, Timestamp, Tuple, Window,
};

use super::{Removal, Removals, is_earlier, lost_permissions, tightened};
use crate::command::relationships::typed::check_restorable;
use crate::command::{Context, DeleteRole, Stop, WriteModel, WriteSchema};
use crate::elevation::{Put, cancel, end_ineligible, is_for, keep_approval_rules, remove_reviews};
use crate::idp::Owner;
use crate::shard::Put::NoPlacement;
use crate::{
    Change, Command, Effect, Read, Refusal, State, Unreadable, VERSION_SUPPORTED, WebhookEffect, idp, inert_effect,
};

/// The change record that reapplies a removal.
#[derive(Clone, Debug)]
pub struct Reapplication {
    pub revision: Revision,
    pub at: Timestamp,
    /// The node that restores.
    pub actor: Actor,
}

/// Why a removal cannot be reapplied.
#[derive(Debug, thiserror::Error)]
pub enum Conflict {
    /// The restored state does not allow it.
    #[error(transparent)]
    Refused(Box<Refusal>),
    #[error(transparent)]
    Unreadable(#[from] Unreadable),
}

/// A record that may name a subject and has no generic way to end.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum RecordId {
    Entitlement(EntitlementId),
    Request(RequestId),
    Review(AccessReviewId),
    External(Object),
}

type Effects = Result<Vec<Effect>, Conflict>;

impl From<Refusal> for Conflict {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(Box::new(refusal))
    }
}

impl From<Stop> for Conflict {
    fn from(stop: Stop) -> Self {
        match stop {
            Stop::Refused(refusal) => refusal.into(),
            Stop::Unreadable(unreadable) => unreadable.into(),
        }
    }
}

/// Returns the version of a role that an effect writes.
fn written_role<'e>(effect: &'e Effect, of: &Role) -> Option<&'e Role> {
    if let Effect::PutRole { role, .. } = effect { Some(role).filter(|role| role.id == of.id) } else { None }
}

impl Removals {
    /// Returns the effects that reapply `removals`, which [`Removals::of`] returned for `change`.
    pub fn reapplied<S: State>(state: &S, change: &Change, removals: &[Removal], new: &Reapplication) -> Effects {
        let mut effects = Vec::new();
        for removal in removals {
            if matches!(change.command, Command::ApplyConfiguration(_))
                && let Some(instead) = new.part_of_configuration(state, &removal.effect, &effects)?
            {
                effects.extend(instead);
                continue;
            }
            // A change narrows a role twice if it also leaves out what a skipped change had removed.
            if let (Effect::PutRole { tenant, role }, Some(before)) = (&removal.effect, &removal.role)
                && let Some(earlier) = effects.iter().rev().find_map(|effect| written_role(effect, role))
            {
                effects.extend(new.narrowed(tenant, &earlier.clone(), before, role));
                continue;
            }
            effects.extend(new.of(
                state,
                &removal.effect,
                removal.role.as_ref(),
                Owner::of_command(&change.command),
            )?);
        }
        // A holder may have stayed eligible only through a later membership, which the restored state lacks.
        let write_set = change.command.write_set(&change.tenant);
        let ineligible = end_ineligible(&new.context(state, &change.tenant), &write_set, &effects)?;
        effects.extend(ineligible);
        // The new record holds the command, so the cluster must not admit a node that cannot decode it.
        let is_mark = |effect: &Effect| matches!(effect, Effect::PutTuple { tuple, .. } if tuple.qualifier.is_kept());
        let of_marks = if effects.iter().any(is_mark) { crate::since::KEPT_RELATIONSHIPS } else { 0 };
        let version = change.command.declaration().since.max(of_marks);
        if !effects.is_empty() && version > state.active_version()? {
            effects.insert(0, Effect::ActiveVersion(version));
        }
        Ok(effects)
    }

    /// Returns the effects that give an entitlement its latest version, for an erasure.
    pub fn latest_entitlement<S: State>(
        &self,
        state: &S,
        tenant: &TenantId,
        id: EntitlementId,
        new: &Reapplication,
    ) -> Effects {
        let latest = self.latest.get(&(tenant.clone(), RecordId::Entitlement(id)));
        latest.map_or(Ok(Vec::new()), |put| new.elevation(state, tenant, put))
    }

    /// Returns the effect that closes an access request, for an erasure.
    pub fn closed_request<S: State>(
        &self,
        state: &S,
        tenant: &TenantId,
        id: RequestId,
        new: &Reapplication,
    ) -> Read<Option<Effect>> {
        let Some(request) = state.access_request(tenant, &id)? else { return Ok(None) };
        let closed = match (&request.state, self.latest.get(&(tenant.clone(), RecordId::Request(id)))) {
            (RequestState::Pending, _) => RequestState::Cancelled { at: new.at, by: new.actor.clone(), reason: None },
            (_, Some(Put::Request(latest))) => latest.state.clone(),
            _ => return Ok(None),
        };
        let request = AccessRequest { state: closed, modified: new.revision, ..request };
        Ok(Some(elevated(tenant, Put::Request(Box::new(request)))))
    }

    /// Returns the effect that gives an access review its latest version, for an erasure.
    pub fn latest_review(&self, tenant: &TenantId, id: AccessReviewId) -> Option<Effect> {
        self.latest.get(&(tenant.clone(), RecordId::Review(id))).map(|put| elevated(tenant, put.clone()))
    }

    /// Returns the effect that gives an external subject its latest version, for an erasure.
    pub fn latest_external(&self, tenant: &TenantId, subject: Object) -> Option<Effect> {
        self.latest.get(&(tenant.clone(), RecordId::External(subject))).map(|put| elevated(tenant, put.clone()))
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "only these records can block an erasure")]
    pub(super) fn note_latest<S: State>(&mut self, state: &S, effect: &Effect) -> Read<()> {
        let Effect::Elevation { tenant, put } = effect else { return Ok(()) };
        let id = match put {
            Put::Entitlement(entitlement) => RecordId::Entitlement(entitlement.id.clone()),
            Put::NoEntitlement(id) => RecordId::Entitlement(id.clone()),
            Put::Request(request) if state.access_request(tenant, &request.id)?.is_some() => {
                RecordId::Request(request.id.clone())
            }
            Put::AccessReview(review) => RecordId::Review(review.id.clone()),
            Put::External(external) => RecordId::External(external.subject.clone()),
            Put::NoExternal(subject) => RecordId::External(subject.clone()),
            _ => return Ok(()),
        };
        self.latest.insert((tenant.clone(), id), put.clone());
        Ok(())
    }
}

impl Reapplication {
    /// Returns the effect that revokes a grant, for an erasure.
    pub fn revoked<S: State>(&self, state: &S, tenant: &TenantId, id: &GrantId) -> Read<Option<Effect>> {
        let revoked = GrantState::Revoked { at: self.at, by: self.actor.clone(), reason: None };
        Ok(state.grant(tenant, id)?.map(|grant| self.put_grant(tenant, Grant { state: revoked, ..grant })))
    }

    fn of<S: State>(&self, state: &S, effect: &Effect, replaced: Option<&Role>, owner: Owner) -> Effects {
        let only_if = |applies: bool| Vec::from_iter(applies.then(|| effect.clone()));
        Ok(match effect {
            // It discarded an import. The restored tenant may have had other data, and must go on existing.
            Effect::DropTenant(id) if *id == TenantId::default_tenant() => {
                let discard = crate::command::DeleteTenant { id: id.clone() };
                super::unless_refused(discard.decide(&self.context(state, &TenantId::system())).map(|((), it)| it))?
            }
            // The tenant may have been in another shard at the restored point.
            Effect::DropTenant(tenant) | Effect::Shard(NoPlacement(tenant)) => {
                let is_placed = state.shard_progress()?.is_none() && state.placement(tenant)?.is_some();
                let dropped = state.has_tenant(tenant)?.then(|| Effect::DropTenant(tenant.clone()));
                dropped.into_iter().chain(is_placed.then(|| Effect::Shard(NoPlacement(tenant.clone())))).collect()
            }
            Effect::PutRisk { tenant, .. } | Effect::PutRoute { tenant, .. } => only_if(state.has_tenant(tenant)?),
            Effect::PutRole { tenant, role } => match (state.role(tenant, &role.id)?, replaced) {
                (Some(restored), Some(before)) => Vec::from_iter(self.narrowed(tenant, &restored, before, role)),
                _ => Vec::new(),
            },
            Effect::DeleteRole { tenant, role } if state.has_role(tenant, role)? => {
                DeleteRole { id: role.clone() }.decide(&self.context(state, tenant))?.1
            }
            Effect::PutGrant { tenant, grant } => {
                self.grant(state, tenant, grant)?.into_iter().chain(self.request_of(state, tenant, grant)?).collect()
            }
            Effect::DeleteRelationship { tenant, relationship } => {
                only_if(state.has_relationship(tenant, relationship)?)
            }
            Effect::PutRelationship { tenant, relationship } => {
                only_if(is_new(state, tenant, &relationship.clone().into())?)
            }
            Effect::PutTuple { tenant, tuple } => only_if(is_new(state, tenant, tuple)?),
            Effect::PutSchema { tenant, schema } if state.has_tenant(tenant)? => {
                WriteSchema { text: schema.text.clone() }.decide(&self.context(state, tenant))?.1
            }
            Effect::OpenFga { tenant, put: crate::openfga::Put::Model(model) }
                if state.has_tenant(tenant)? && state.model(tenant, &model.id)?.is_none() =>
            {
                let schema = WriteSchema { text: model.schema.clone() };
                let write = WriteModel { id: model.id.clone(), schema, definition: model.definition.clone() };
                write.decide(&self.context(state, tenant))?.1
            }
            Effect::PutNotBefore { subject, time } => only_if(state.not_before(subject)?.is_none_or(|old| old < *time)),
            Effect::PutLock { tenant, lock } if state.has_tenant(tenant)? => {
                let id = if state.lock(tenant, &lock.id)?.is_some() { self.unused_id(0) } else { lock.id.clone() };
                let lock = Box::new(Lock { id, created: self.revision, ..Lock::clone(lock) });
                vec![Effect::PutLock { tenant: tenant.clone(), lock }]
            }
            Effect::PutDeactivation { tenant, deactivation }
                if state.has_tenant(tenant)?
                    && Owner::of(state, tenant, &deactivation.subject)?
                        .is_none_or(|restored| restored.gives_way_to(owner, VERSION_SUPPORTED)) =>
            {
                let deactivation = Deactivation { created: self.revision, ..Deactivation::clone(deactivation) };
                owner.store(tenant, deactivation, VERSION_SUPPORTED)
            }
            Effect::DeleteRoute { tenant, id } => only_if(state.routes(tenant)?.iter().any(|route| route.id() == id)),
            Effect::DeleteRisk { tenant, subject } => only_if(state.risk(tenant, subject)?.is_some()),
            Effect::Webhook { tenant, id, effect: WebhookEffect::Delete } => {
                only_if(state.webhook(tenant, id)?.is_some())
            }
            Effect::Webhook { tenant, id, effect: WebhookEffect::Put(rotated) } => {
                let restored = state.webhook(tenant, id)?.filter(|restored| restored.created == rotated.created);
                Vec::from_iter(restored.map(|mut webhook| {
                    webhook.sealed_secret.clone_from(&rotated.sealed_secret);
                    Effect::webhook(tenant, id, WebhookEffect::Put(Box::new(webhook)))
                }))
            }
            Effect::Idp { tenant, put } => Vec::from_iter(
                idp::restore::reapplied(state, tenant, put, self.revision)?.map(|put| put.in_tenant(tenant)),
            ),
            Effect::Elevation { tenant, put } if state.has_tenant(tenant)? => self.elevation(state, tenant, put)?,
            // The effect concerns nothing in the restored state, or `Removals::describe` does not list it.
            Effect::PutTenant(_)
            | Effect::DeleteRole { .. }
            | Effect::PutSchema { .. }
            | Effect::OpenFga { .. }
            | Effect::Trust(_)
            | Effect::PutQuotas { .. }
            | Effect::Elevation { .. }
            | Effect::PutLock { .. }
            | Effect::DeleteLock { .. }
            | Effect::Webhook { .. }
            | Effect::EraseSubject { .. }
            | Effect::PutDeactivation { .. }
            | Effect::DeleteDeactivation { .. }
            | Effect::Import { .. }
            | Effect::Move { .. }
            | inert_effect!() => Vec::new(),
        })
    }

    /// Handles a part of a change of the configuration that relies on another part, and so cannot be reapplied by itself. `earlier`
    /// are the effects of the parts before it.
    fn part_of_configuration<S: State>(
        &self,
        state: &S,
        effect: &Effect,
        earlier: &[Effect],
    ) -> Result<Option<Vec<Effect>>, Conflict> {
        if let Effect::DeleteRole { tenant, role } = effect
            && state.role_user(tenant, role)?.is_some()
            && let Some(restored) = state.role(tenant, role)?
        {
            // Its users may end in this very change, so it stays, and gives nothing.
            let role =
                Role { permissions: BTreeSet::new(), inherits: BTreeSet::new(), modified: self.revision, ..restored };
            return Ok(Some(vec![Effect::PutRole { tenant: tenant.clone(), role }]));
        }
        if let Effect::Elevation { tenant, put: Put::Separation(later) } = effect
            && state.has_tenant(tenant)?
            && state.separations(tenant)?.iter().any(|restored| restored.id == later.id)
        {
            let is_separation = |it: &&Effect| matches!(it, Effect::Elevation { put: Put::Separation(_), .. });
            let id = self.unused_id(earlier.iter().filter(is_separation).count());
            let separation = Separation { id, created: self.revision, ..Separation::clone(later) };
            return Ok(Some(vec![elevated(tenant, Put::Separation(Box::new(separation)))]));
        }
        Ok(None)
    }

    /// Returns an id for a restriction whose own id is taken. Replacing the restored restriction would lift it. `earlier` counts
    /// those that the same change has added.
    fn unused_id<T: FromStr<Err = NameError>>(&self, earlier: usize) -> T {
        let suffix = if earlier == 0 { String::new() } else { format!("-{}", earlier + 1) };
        format!("reapplied-{}{suffix}", self.revision).parse().expect("INVARIANT: the id matches the grammar")
    }

    pub(super) fn context<'a, S>(&'a self, state: &'a S, tenant: &'a TenantId) -> Context<'a, S> {
        let clock = Clock { reading: self.at, error_ms: 0 };
        Context { revision: self.revision, ..Context::outside(state, VERSION_SUPPORTED, tenant, &self.actor, clock) }
    }

    /// Takes from the restored role what it lost between `before` and `after`.
    fn narrowed(&self, tenant: &TenantId, restored: &Role, before: &Role, after: &Role) -> Option<Effect> {
        let mut role = restored.clone();
        for lost in lost_permissions(before, after) {
            let is_wildcard = matches!(lost, PermissionPattern::All(_));
            let is_covered = |other: &PermissionPattern| is_wildcard && other.object_type() == lost.object_type();
            // `document#*` may have been narrowed to `document#view`.
            if role.permissions.remove(lost) {
                role.permissions.extend(after.permissions.iter().filter(|kept| is_covered(kept)).cloned());
            }
            role.permissions.retain(|pattern| !is_covered(pattern) || after.permissions.contains(pattern));
            // The restored role may have the lost permission through a wildcard that a skipped change removed.
            let wildcard = PermissionPattern::All(lost.object_type().clone());
            if role.permissions.remove(&wildcard) {
                let kept = after.permissions.iter().filter(|kept| kept.object_type() == lost.object_type());
                role.permissions.extend(kept.cloned());
            }
        }
        role.inherits.retain(|parent| after.inherits.contains(parent) || !before.inherits.contains(parent));
        (role != *restored)
            .then(|| Effect::PutRole { tenant: tenant.clone(), role: Role { modified: self.revision, ..role } })
    }

    fn grant<S: State>(&self, state: &S, tenant: &TenantId, later: &Grant) -> Read<Option<Effect>> {
        // A tenant that was deleted and imported again has the same grants at other revisions.
        let is_same = |restored: &Grant| {
            (&restored.subject, &restored.role, &restored.scope) == (&later.subject, &later.role, &later.scope)
                && restored.state.is_live()
        };
        let Some(restored) = state.grant(tenant, &later.id)?.filter(is_same) else { return Ok(None) };
        let mut grant = restored.clone();
        if !later.state.gives() {
            grant.state = later.state.clone();
        }
        if is_earlier(later.window.end, restored.window.end) {
            grant.window = Window { end: later.window.end, ..restored.window };
        }
        Ok((grant != restored).then(|| self.put_grant(tenant, grant)))
    }

    /// Cancels the request of a grant that was approved and ended after the restore point, or reviewers would be asked again.
    fn request_of<S: State>(&self, state: &S, tenant: &TenantId, later: &Grant) -> Read<Option<Effect>> {
        let request = state.access_request(tenant, &later.id)?;
        let request =
            request.filter(|it| it.state == RequestState::Pending && is_for(it, later) && !later.state.is_live());
        Ok(request.map(|request| cancel(&self.context(state, tenant), request)))
    }

    fn put_grant(&self, tenant: &TenantId, grant: Grant) -> Effect {
        Effect::PutGrant { tenant: tenant.clone(), grant: Box::new(Grant { modified: self.revision, ..grant }) }
    }

    fn elevation<S: State>(&self, state: &S, tenant: &TenantId, put: &Put) -> Effects {
        let modified = self.revision;
        let has_entitlement = |id| state.entitlement(tenant, id).map(|found| found.is_some());
        // The restored cluster may be at a version that has no rows for the terms that requests keep.
        let context = Context { version: state.active_version()?, ..self.context(state, tenant) };
        #[expect(clippy::wildcard_enum_match_arm, reason = "only these replace an entitlement")]
        let replaced = match put {
            Put::Entitlement(later) => state.entitlement(tenant, &later.id)?,
            Put::NoEntitlement(id) => state.entitlement(tenant, id)?,
            _ => None,
        };
        let mut kept = replaced.map_or(Ok(Vec::new()), |restored| keep_approval_rules(&context, &restored))?;
        let puts = match put {
            Put::Entitlement(later) => match state.entitlement(tenant, &later.id)? {
                Some(restored) => {
                    // If its role is lost with the other additions, it offers nothing until that is created again.
                    let entitlement = Entitlement { policy: later.policy.clone(), modified, ..restored };
                    vec![Put::Entitlement(Box::new(entitlement))]
                }
                None => Vec::new(),
            },
            Put::NoEntitlement(id) if has_entitlement(id)? => {
                let unmark = state.is_strict(tenant, id)?.then(|| Put::NotStrict(id.clone()));
                [put.clone()].into_iter().chain(unmark).collect()
            }
            Put::Strict(id, _) if has_entitlement(id)? => vec![put.clone()],
            Put::ElevatedOnly(role) if state.has_role(tenant, role)? => vec![put.clone()],
            Put::Separation(later) => {
                let is_taken = state.separations(tenant)?.iter().any(|restored| restored.id == later.id);
                let id = if is_taken { self.unused_id(0) } else { later.id.clone() };
                vec![Put::Separation(Box::new(Separation { id, created: modified, ..Separation::clone(later) }))]
            }
            Put::External(later) => match state.external(tenant, &later.subject)? {
                Some(restored) if restored.until <= later.until => Vec::new(),
                Some(restored) => vec![Put::External(Box::new(External { until: later.until, modified, ..restored }))],
                None => {
                    vec![Put::External(Box::new(External { created: modified, modified, ..External::clone(later) }))]
                }
            },
            Put::Request(later) => match state.access_request(tenant, &later.id)? {
                Some(mut request) if request.state == RequestState::Pending => {
                    kept.extend(remove_reviews(&context, &mut request, |review| !later.reviews.contains(review))?);
                    vec![Put::Request(Box::new(AccessRequest { state: later.state.clone(), modified, ..request }))]
                }
                Some(_) | None => Vec::new(),
            },
            Put::Terms(later) if state.grant(tenant, &later.grant)?.is_some_and(|grant| grant.state.is_live()) => {
                let tighter = state.terms(tenant, &later.grant)?.and_then(|restored| tightened(&restored, later));
                Vec::from_iter(tighter.map(|terms| Put::Terms(Box::new(terms))))
            }
            Put::NoEntitlement(_)
            | Put::Terms(_)
            | Put::NoSeparation(_)
            | Put::ElevatedOnly(_)
            | Put::NotElevatedOnly(_)
            | Put::NoExternal(_)
            | Put::AccessReview(_)
            | Put::ReviewedGrant(_)
            | Put::Strict(..)
            | Put::NotStrict(_)
            | Put::StrictRequest(_)
            | Put::Target(_)
            | Put::NoTarget(_)
            | Put::Mirror(_)
            | Put::NoMirror(..)
            | Put::RequestKeepAlive(..)
            | Put::RequestGroups(_)
            | Put::RequestTerms(_) => Vec::new(),
        };
        Ok(kept.into_iter().chain(puts.into_iter().map(|put| elevated(tenant, put))).collect())
    }
}

fn elevated(tenant: &TenantId, put: Put) -> Effect {
    Effect::Elevation { tenant: tenant.clone(), put }
}

/// Returns whether writing the tuple changes the restored state. Fails if the schema does not allow it.
fn is_new<S: State>(state: &S, tenant: &TenantId, tuple: &Tuple) -> Result<bool, Conflict> {
    if !state.has_tenant(tenant)? || state.qualifier(tenant, &tuple.relationship)?.as_ref() == Some(&tuple.qualifier) {
        return Ok(false);
    }
    check_restorable(portcullis_schema::Edition::LATEST, state.schema(tenant)?.as_ref(), tuple)?;
    Ok(true)
}
