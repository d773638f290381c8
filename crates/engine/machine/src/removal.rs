//! Finds the changes that removed access after the point to which a cluster is restored.
//!
//! The later changes are read three times. A [`Survey`] collects what decides whether an addition takes access away.
//! [`Removals::of`] then lists the removals, and [`Removals::reapplied`] turns the chosen ones into effects on the
//! restored state. When in doubt, a change is listed. That includes one that found nothing left to remove.
//!
//! Expirations are left out: the restored cluster repeats them by its own clock. So are imports, which fill a new
//! tenant.

mod added;
mod expiry;
mod intent;
mod reapply;
mod request;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use portcullis_model::{
    Grant, GrantConstraints, GrantState, Lock, Object, PermissionPattern, RelationName, Relationship, Renewal,
    RequestState, Revision, Role, RoleId, Subject, TenantId, Timestamp, TypeName,
};
use portcullis_schema::{Edition, Schema, Shared};

use crate::command::Stop;
use crate::command::declaration::Intent;
use crate::elevation::{Elevation, Put, SetEdit};
use crate::impact::bans_holders;
use crate::membership::GraphSource;
use crate::membership::LockReach;
use crate::openfga::{self, Exclusions};
use crate::{Change, Command, Effect, Read, State, WebhookEffect, inert_effect};
use added::{Added, WithAdded};
use expiry::EarlyEnds;
pub use reapply::{Conflict, Reapplication};
pub use request::{Force, Request};

/// What the changes after the restore point contain.
#[derive(Clone, Default)]
pub struct Survey {
    /// A relationship may be written before the schema that makes it an exclusion, so all of them count.
    schemas: BTreeMap<TenantId, Vec<Schema>>,
    locks: BTreeMap<TenantId, Vec<Lock>>,
    /// A subject may join a group before that group comes under a lock, so all of them count too.
    added: BTreeMap<TenantId, Added>,
    /// The revision of each erased subject's last erasure record.
    erased: BTreeMap<Object, Revision>,
}

/// One effect that removed access.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Removal {
    effect: Effect,
    /// For a role, its previous version.
    role: Option<Role>,
    early: Arc<EarlyEnds>,
    /// A description for the operator.
    pub text: String,
}

impl Removal {
    /// Returns whether it rotated a key or an authority, which a restore always undoes and never reapplies.
    pub fn is_rotation(&self) -> bool {
        if let Effect::PutGrant { grant, .. } = &self.effect {
            return grant.state.is_live() && grant.created == grant.modified && rotated_key(grant).is_some();
        }
        matches!(self.effect, Effect::SigningKeys(_) | Effect::Trust(_))
    }
}

/// Classifies the changes after the restore point. It must be shown all of them, in order.
pub struct Removals {
    survey: Survey,
    early: Arc<EarlyEnds>,
    /// The latest version of each role that has changed.
    roles: BTreeMap<(TenantId, RoleId), Role>,
    /// Whether some schema subtracts a relation.
    exclusions: BTreeMap<(TenantId, TypeName, RelationName), bool>,
    /// What the restored and the later locks cover.
    locks: BTreeMap<TenantId, (LockReach, Added)>,
    /// The restored relationships that have been deleted, and not written since. That write is an addition.
    deleted: BTreeSet<(TenantId, Relationship)>,
    /// The restored relationships that were deleted or rewritten at any time, and the tenants that were dropped.
    touched: BTreeSet<(TenantId, Relationship)>,
    dropped: BTreeSet<TenantId>,
    /// The latest version of each restored record that could block an erasure.
    latest: BTreeMap<(TenantId, reapply::RecordId), Put>,
}

impl Survey {
    #[expect(clippy::wildcard_enum_match_arm, reason = "any other effect counts only if it writes a relationship")]
    pub fn add(&mut self, change: &Change) {
        let is_ignored = is_left_out(&change.command);
        for effect in &change.effects {
            match effect {
                Effect::PutSchema { tenant, schema } => {
                    let compiled = Shared::compile(Edition::LATEST, &schema.text).schema().ok();
                    self.schemas.entry(tenant.clone()).or_default().extend(compiled);
                }
                Effect::PutLock { tenant, lock } => {
                    self.locks.entry(tenant.clone()).or_default().push(Lock::clone(lock));
                }
                Effect::EraseSubject { subject, .. } => {
                    self.erased.insert(subject.clone(), change.revision);
                }
                _ => {
                    if let Some((tenant, relationship)) = effect.written()
                        && !is_ignored
                    {
                        self.added.entry(tenant.clone()).or_default().insert(relationship);
                    }
                }
            }
        }
    }

    /// Returns the erased subjects, each with the revision of its last erasure record.
    pub fn erased(&self) -> &BTreeMap<Object, Revision> {
        &self.erased
    }
}

impl Removals {
    /// Starts at the restore point.
    pub fn new(survey: Survey) -> Self {
        Self {
            survey,
            early: Arc::default(),
            roles: BTreeMap::new(),
            exclusions: BTreeMap::new(),
            locks: BTreeMap::new(),
            deleted: BTreeSet::new(),
            touched: BTreeSet::new(),
            dropped: BTreeSet::new(),
            latest: BTreeMap::new(),
        }
    }

    /// Returns the effects of the next change that removed access. `state` is the restored state.
    pub fn of<S: State>(&mut self, state: &S, change: &Change) -> Read<Vec<Removal>> {
        let mut removals = Vec::new();
        Arc::make_mut(&mut self.early).note(change);
        let mut unmet = intent::unmet(state, change)?;
        let is_ignored = is_left_out(&change.command);
        for effect in net_effects(change) {
            self.note_latest(state, effect)?;
            self.note_touched(state, effect)?;
            if let Effect::DeleteRelationship { tenant, relationship } = effect
                && !is_ignored
                && state.has_relationship(tenant, relationship)?
            {
                self.deleted.insert((tenant.clone(), relationship.clone()));
            }
            let role = self.replaced_role(state, effect)?;
            let text = if is_ignored { None } else { self.describe(state, change, effect, role.as_ref())? };
            if let (Effect::PutRole { tenant, role: later }, Some(before)) = (effect, &role)
                && let (permissions, inherits) = replaced_lists(&change.command)
                && (permissions || inherits)
                && let Some(restored) = state.role(tenant, &later.id)?
            {
                // The update also leaves out what an earlier change has removed.
                let mut role = later.clone();
                role.permissions.extend(before.permissions.iter().cloned());
                role.inherits.extend(before.inherits.iter().cloned());
                if !permissions {
                    role.permissions.extend(restored.permissions);
                }
                if !inherits {
                    role.inherits.extend(restored.inherits);
                }
                unmet.push(Effect::PutRole { tenant: tenant.clone(), role });
            }
            removals.extend(text.map(|text| Removal {
                effect: effect.clone(),
                role,
                early: Arc::clone(&self.early),
                text,
            }));
            if let Some((tenant, relationship)) = effect.written() {
                self.deleted.remove(&(tenant.clone(), relationship.clone()));
            }
        }
        let removed_object = change.command.request(&change.tenant).object;
        for mut effect in unmet {
            // Removing `document#view` from `document#*` is refused, and the role keeps the permission.
            if let Effect::PutRole { tenant, role } = &mut effect
                && matches!(change.result, Err(crate::Refusal::Elevation(_)))
                && let Some(latest) = self.roles.get(&(tenant.clone(), role.id.clone()))
            {
                role.permissions.extend(latest.permissions.iter().cloned());
            }
            let role =
                if let Effect::PutRole { tenant, role } = &effect { state.role(tenant, &role.id)? } else { None };
            // A refused command must not add access, nor take what it found and left in place.
            if let Effect::DeleteRelationship { tenant, relationship } = &effect
                && change.result.is_err()
                && (self.was_kept(change, tenant, relationship) || self.is_exclusion(state, tenant, relationship)?)
            {
                continue;
            }
            // Had the link existed, the command would have kept it, or been refused.
            if let Effect::DeleteRelationship { tenant, relationship } = &effect
                && removed_object.is_some_and(|(object, _)| *object != relationship.resource)
                && let (reach, added) = self.lock_reach(state, tenant)?
                && !reach.around(&WithAdded(state, added), relationship)?.is_empty()
            {
                continue;
            }
            let text = self.describe(state, change, &effect, role.as_ref())?;
            removals.extend(text.map(|text| Removal {
                effect,
                role,
                early: Arc::clone(&self.early),
                text: format!("{text} (it changed nothing then)"),
            }));
        }
        Ok(removals)
    }

    fn note_touched<S: State>(&mut self, state: &S, effect: &Effect) -> Read<()> {
        if let [Effect::DropTenant(tenant)] = effect.unwrapped() {
            self.dropped.insert(tenant.clone());
        }
        if let Some((tenant, relationship, _)) = effect.relationship()
            && state.has_relationship(tenant, relationship)?
        {
            self.touched.insert((tenant.clone(), relationship.clone()));
        }
        Ok(())
    }

    /// Returns whether a restored relationship certainly still existed when `change` was refused.
    fn was_kept(&self, change: &Change, tenant: &TenantId, relationship: &Relationship) -> bool {
        !matches!(change.result, Err(crate::Refusal::TenantMissing(_)))
            && !self.dropped.contains(tenant)
            && !self.touched.contains(&(tenant.clone(), relationship.clone()))
    }

    fn replaced_role<S: State>(&mut self, state: &S, effect: &Effect) -> Read<Option<Role>> {
        let Effect::PutRole { tenant, role } = effect else { return Ok(None) };
        match self.roles.insert((tenant.clone(), role.id.clone()), role.clone()) {
            Some(before) => Ok(Some(before)),
            None => state.role(tenant, &role.id),
        }
    }

    fn describe<S: State>(
        &mut self,
        state: &S,
        change: &Change,
        effect: &Effect,
        replaced: Option<&Role>,
    ) -> Read<Option<String>> {
        Ok(match effect {
            // Moves and recoveries remove placements too, but they are left out.
            Effect::DropTenant(tenant) | Effect::Shard(crate::shard::Put::NoPlacement(tenant)) => {
                Some(format!("deleted tenant {tenant}"))
            }
            Effect::PutRole { role, .. } => replaced.and_then(|before| narrowed_role(before, role)),
            Effect::DeleteRole { role, .. } => Some(format!("deleted role {role}")),
            Effect::PutGrant { tenant, grant } => reduced_grant(state, tenant, grant)?,
            Effect::DeleteRelationship { tenant, relationship }
                if self.is_exclusion(state, tenant, relationship)? =>
            {
                Some(format!("deleted the exclusion {relationship}, which may also add access"))
            }
            Effect::DeleteRelationship { relationship, .. } => Some(format!("deleted {relationship}")),
            Effect::PutRelationship { tenant, relationship } => self.write(state, tenant, relationship)?,
            Effect::PutTuple { tuple, .. } if tuple.qualifier.is_kept() => {
                Some(format!("kept {} only for its bans and locks", tuple.relationship))
            }
            Effect::PutTuple { tenant, tuple } => self.write(state, tenant, &tuple.relationship)?,
            // The model before it stands for both.
            Effect::PutSchema { .. } if change.effects.iter().any(|it| matches!(it, Effect::OpenFga { .. })) => None,
            Effect::PutSchema { tenant, schema } => Some(replaced_schema(state.schema(tenant)?.as_ref(), &schema.text)),
            Effect::OpenFga { tenant, put: openfga::Put::Model(model) } => Some(format!(
                "wrote model {} and {}",
                model.id,
                replaced_schema(state.schema(tenant)?.as_ref(), &model.schema)
            )),
            Effect::PutNotBefore { subject, time } => {
                Some(format!("invalidated credentials of {subject} before {time}"))
            }
            Effect::PutLock { lock, .. } => Some(format!("locked {}", lock.target.as_subject())),
            Effect::PutDeactivation { deactivation, .. } => Some(format!("deactivated {}", deactivation.subject)),
            Effect::PutRoute { route, .. } => Some(format!("set route rule {}, which may also add access", route.id())),
            Effect::DeleteRoute { id, .. } => Some(format!("deleted route rule {id}, which may also add access")),
            Effect::PutRisk { risk, .. } => Some(format!("set the risk score of {} to {}", risk.subject, risk.score)),
            Effect::DeleteRisk { subject, .. } => Some(format!("cleared the risk score of {subject}")),
            Effect::Idp { tenant, put } => crate::idp::restore::removal(state, tenant, put)?,
            Effect::Elevation { tenant, put } => elevation(state, change, tenant, put)?,
            Effect::Webhook { id, effect: WebhookEffect::Delete, .. } => Some(format!("deleted webhook {id}")),
            Effect::Webhook { id, .. } if matches!(change.command, Command::RotateWebhookSecret(_)) => {
                Some(format!("rotated the secret of webhook {id}"))
            }
            // After a migration to TLS, the later key is encrypted with a cluster key that the backup lacks.
            Effect::SigningKeys(_) if matches!(change.command, Command::RotateSigningKey(_)) => {
                Some("rotated the audit signing key (not reapplied: rotate it again)".to_owned())
            }
            Effect::Trust(_) if matches!(change.command, Command::InstallAuthority(_)) => {
                Some("installed a certificate authority (not reapplied: rotate the authority again)".to_owned())
            }
            // A restore deletes the join tokens and forgets the nodes, so only authorities matter.
            Effect::Trust(_) => matches!(change.command, Command::DropAuthority(_))
                .then(|| "dropped a certificate authority (not reapplied: rotate the authority again)".to_owned()),
            // Erasures are reapplied without a choice.
            Effect::EraseSubject { .. }
            | Effect::PutTenant(_)
            | Effect::Import { .. }
            | Effect::PutQuotas { .. }
            | Effect::DeleteLock { .. }
            | Effect::DeleteDeactivation { .. }
            | Effect::Webhook { .. }
            | Effect::Move { .. }
            | Effect::OpenFga { .. }
            | inert_effect!() => None,
        })
    }

    fn is_exclusion<S: State>(&mut self, state: &S, tenant: &TenantId, relationship: &Relationship) -> Read<bool> {
        let object_type = &relationship.resource.object_type;
        let relation = &relationship.relation;
        let key = (tenant.clone(), object_type.clone(), relation.clone());
        if !self.exclusions.contains_key(&key) {
            let later = self.survey.schemas.get(tenant).into_iter().flatten();
            let mut is_exclusion = Exclusions::of(state, tenant)?.contains(relationship)
                || later.clone().any(|schema| schema.takes_away(object_type, relation.as_str()));
            for schema in state.schemas_of(tenant)?.iter().chain(later) {
                is_exclusion |= schema.links_holders_to_bans(object_type, relation.as_str())
                    && bans_holders(state, tenant, schema)?;
            }
            self.exclusions.insert(key.clone(), is_exclusion);
        }
        Ok(self.exclusions[&key])
    }

    /// Describes a written relationship if it replaces a restored one, is an exclusion or may extend a lock.
    fn write<S: State>(&mut self, state: &S, tenant: &TenantId, added: &Relationship) -> Read<Option<String>> {
        // Dropping a condition counts too: it may undo a reapplied change, and a later schema may rely on it.
        if state.has_relationship(tenant, added)? && !self.deleted.contains(&(tenant.clone(), added.clone())) {
            return Ok(Some(format!("changed the conditions of {added}")));
        }
        if self.is_exclusion(state, tenant, added)? {
            return Ok(Some(format!("added the exclusion {added}")));
        }
        let (reach, all_added) = self.lock_reach(state, tenant)?;
        let is_extended = !reach.through(&WithAdded(state, all_added), added)?.is_empty();
        Ok(is_extended.then(|| format!("added {added}, which extends a lock and may also add access")))
    }

    fn lock_reach<S: State>(&mut self, state: &S, tenant: &TenantId) -> Read<&(LockReach, Added)> {
        if !self.locks.contains_key(tenant) {
            let later = self.survey.locks.get(tenant).cloned().unwrap_or_default();
            let locks = Arc::new(state.locks(tenant)?.iter().cloned().chain(later).collect());
            let added = self.survey.added.remove(tenant).unwrap_or_default();
            let schemas = self.survey.schemas.get(tenant).map_or(&[][..], Vec::as_slice);
            self.locks.insert(tenant.clone(), (LockReach::new(state, tenant, locks, schemas)?, added));
        }
        Ok(&self.locks[tenant])
    }
}

/// Returns the effects of a change, with only the last one on each relationship. One write may delete a ban and create it again.
fn net_effects(change: &Change) -> Vec<&Effect> {
    let mut seen = BTreeSet::new();
    let mut effects = Vec::new();
    for effect in change.effects.iter().rev() {
        if effect.relationship().is_none_or(|(tenant, relationship, _)| seen.insert((tenant, relationship))) {
            effects.push(effect);
        }
    }
    effects.reverse();
    effects
}

/// Returns whether a command states all permissions of the roles that it writes, and whether all their inherited roles.
fn replaced_lists(command: &Command) -> (bool, bool) {
    if let Command::Elevate(Elevation::EditRole(edit)) = command {
        return (matches!(edit.permissions, SetEdit::Replace(_)), matches!(edit.inherits, SetEdit::Replace(_)));
    }
    let replaces = matches!(command, Command::UpdateRole(_) | Command::ApplyConfiguration(_));
    (replaces, replaces)
}

fn is_left_out(command: &Command) -> bool {
    command.declaration().intent == Intent::Ignored
}

fn replaced_schema(restored: Option<&Schema>, text: &str) -> String {
    let later = Shared::compile(Edition::LATEST, text).schema().ok();
    let changes = restored.zip(later.as_ref()).map_or_default(|(old, new)| portcullis_schema::diff(old, new));
    let changes: Vec<String> = changes.iter().map(ToString::to_string).collect();
    let detail =
        if changes.is_empty() { String::new() } else { format!(" (since the restore point: {})", changes.join("; ")) };
    format!("replaced the schema, which may also add access{detail}")
}

fn narrowed_role(before: &Role, after: &Role) -> Option<String> {
    let permissions = lost_permissions(before, after).map(ToString::to_string);
    let lost: BTreeSet<String> =
        permissions.chain(before.inherits.difference(&after.inherits).map(ToString::to_string)).collect();
    (!lost.is_empty()).then(|| format!("removed {} from role {}", Vec::from_iter(lost).join(", "), after.id))
}

/// Returns the patterns of `before` that `after` has neither by name nor through a wildcard.
fn lost_permissions<'a>(before: &'a Role, after: &'a Role) -> impl Iterator<Item = &'a PermissionPattern> {
    let dropped = before.permissions.difference(&after.permissions);
    dropped.filter(|it| !after.permissions.contains(&PermissionPattern::All(it.object_type().clone())))
}

/// Returns the id of the API key if the grant stores one of its secrets.
fn api_key(grant: &Grant) -> Option<&str> {
    let Subject::Object(key) = &grant.subject else { return None };
    key.key.as_str().split_once('.').filter(|_| key.object_type.as_str() == "api_key").map(|(id, _hash)| id)
}

/// Describes a new grant if it is a further secret of an API key. A stolen secret may have created it, so it is not reapplied.
fn rotated_key(grant: &Grant) -> Option<String> {
    let id = api_key(grant)?;
    let number: u64 = grant.id.as_str().rsplit('.').next()?.parse().ok()?;
    (number > 1).then(|| format!("rotated API key {id} of {} (not reapplied: its new secret is lost)", grant.scope))
}

fn reduced_grant<S: State>(state: &S, tenant: &TenantId, grant: &Grant) -> Read<Option<String>> {
    let verb = match grant.state {
        GrantState::Revoked { .. } => "revoked",
        GrantState::Ended { .. }
        | GrantState::Relinquished { .. }
        | GrantState::Lapsed { .. }
        | GrantState::Consumed { .. } => "ended",
        _ if grant.created == grant.modified => return Ok(rotated_key(grant)),
        GrantState::Dormant => "suspended",
        GrantState::Scheduled | GrantState::Active => {
            if state.grant(tenant, &grant.id)?.is_none_or(|old| !is_earlier(grant.window.end, old.window.end)) {
                return Ok(None);
            }
            "shortened"
        }
    };
    if let Some(id) = api_key(grant) {
        return Ok(Some(format!("{verb} API key {id} of {}", grant.scope)));
    }
    Ok(Some(format!("{verb} grant {} of {} on {} to {}", grant.id, grant.role, grant.scope, grant.subject)))
}

/// Compares two ends, where `None` is never.
fn is_earlier(end: Option<Timestamp>, than: Option<Timestamp>) -> bool {
    end.is_some_and(|end| than.is_none_or(|than| end < than))
}

/// Returns the restored terms with the limits of `later`, if those are tighter.
fn tightened(restored: &GrantConstraints, later: &GrantConstraints) -> Option<GrantConstraints> {
    // A grant that needed no keep-alives has no agreed end. Its window is shortened instead.
    let agreed_end = restored.agreed_end.map(|end| later.agreed_end.map_or(end, |later| later.min(end)));
    let keep_alive_ms = restored.keep_alive_ms.map(|ms| later.keep_alive_ms.map_or(ms, |later| later.min(ms)));
    let uses_left = restored.uses_left.into_iter().chain(later.uses_left).min();
    let latest = later.renewal.map_or(Timestamp::MAX, |renewal| renewal.latest);
    let renewal = restored.renewal.map(|renewal| Renewal { latest: renewal.latest.min(latest), ..renewal });
    Some(GrantConstraints { renewal, agreed_end, keep_alive_ms, uses_left, ..restored.clone() })
        .filter(|terms| terms != restored)
}

fn elevation<S: State>(state: &S, change: &Change, tenant: &TenantId, put: &Put) -> Read<Option<String>> {
    // One change may create some items and restrict others.
    let creates = |is_it: &dyn Fn(&Effect) -> bool| change.effects.iter().any(is_it);
    let is_new_role = |id: &RoleId| {
        creates(&|it| matches!(it, Effect::PutRole { role, .. } if role.id == *id && role.created == change.revision))
    };
    let is_new_entitlement = |id: &portcullis_model::EntitlementId| {
        creates(
            &|it| matches!(it, Effect::Elevation { put: Put::Entitlement(new), .. } if new.id == *id && new.created == change.revision),
        )
    };
    Ok(match put {
        Put::Entitlement(entitlement) => (entitlement.created != change.revision).then(|| format!("changed entitlement {}", entitlement.id)),
        Put::NoEntitlement(id) => Some(format!("deleted entitlement {id}")),
        Put::Strict(id, _) => (!is_new_entitlement(id)).then(|| format!("made entitlement {id} strict")),
        Put::ElevatedOnly(role) => (!is_new_role(role)).then(|| format!("made role {role} elevated-only")),
        Put::Separation(separation) => Some(format!("created separation {}", separation.id)),
        Put::External(external) => Some(format!("limited external subject {} to {}", external.subject, external.until)),
        Put::Request(request) => match request.state {
            RequestState::Denied { .. } | RequestState::Withdrawn { .. } | RequestState::Cancelled { .. } => {
                Some(format!("closed access request {} of {}", request.id, request.beneficiary))
            }
            RequestState::Pending => {
                (!matches!(change.command, Command::Elevate(Elevation::Review(_) | Elevation::ReviewRenewal(_)))
                    && request.created < request.modified)
                    .then(|| format!("changed the reviews of access request {}", request.id))
            }
            RequestState::Approved { .. } | RequestState::Expired { .. } => None,
        },
        Put::Terms(terms) => {
            let tighter = state.terms(tenant, &terms.grant)?.and_then(|restored| tightened(&restored, terms));
            tighter.map(|_| format!("reduced the uses or the duration of grant {}", terms.grant))
        }
        // The grants that these end are effects of their own.
        Put::NoSeparation(_)
        | Put::NotElevatedOnly(_)
        | Put::NoExternal(_)
        | Put::AccessReview(_)
        | Put::ReviewedGrant(_)
        | Put::NotStrict(_)
        | Put::Target(_)
        | Put::NoTarget(_)
        | Put::Mirror(_)
        | Put::NoMirror(..)
        | Put::RequestKeepAlive(..)
        | Put::RequestGroups(_)
        // Reapplying a change of the entitlement or of the reviews derives these again.
        | Put::RequestTerms(_)
        | Put::StrictRequest(_) => None,
    })
}

/// Returns the effects of a decision, or none if it is refused.
pub(crate) fn unless_refused(decided: Result<Vec<Effect>, Stop>) -> Read<Vec<Effect>> {
    match decided {
        Ok(effects) => Ok(effects),
        Err(Stop::Refused(_)) => Ok(Vec::new()),
        Err(Stop::Unreadable(unreadable)) => Err(unreadable),
    }
}
