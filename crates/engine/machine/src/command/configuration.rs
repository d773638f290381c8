//! Changes a tenant's schema, roles, entitlements, separations and route rules at one revision.
//!
//! Each part is decided by the code of its single command. Those rules read roles and the schema through the [`Context`], which
//! here answers from the [`EndState`], so only that state has to be valid. The order of the parts is:
//!
//! 1. The schema and the roles, which make the end state.
//! 2. The entitlements, which may end grants.
//! 3. What those grants would have prevented: the deletion of roles, and separations.

mod end_state;
mod refusal;

use std::collections::{BTreeMap, BTreeSet};

use portcullis_model::{
    EntitlementId, GrantFilter, PermissionPattern, Policy, RoleId, SeparationId, SeparationKind, TenantId,
};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

pub(crate) use end_state::EndState;
pub use refusal::{Part, Refusal, Verb};

use super::elevation::{self, CreateSeparation, DeleteEntitlement, DeleteSeparation, Put, PutEntitlement};
use super::{Context, Decided, Stop, WriteRoutes, WriteSchema};
use crate::invariant::rights;
use crate::removal::unless_refused;
use crate::{Effect, Read, State, Touch, WriteSet};

/// The most roles, entitlements and separations that one command names.
pub const ITEMS_MAX: usize = 10_000;
/// The most different rules with regular expressions that one command compiles, while every other write of the shard waits.
const PATTERNS_MAX: usize = 100;

/// Sets the named items, and deletes those that map to `None`. An item that is already as given stays untouched.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApplyConfiguration {
    /// The [`digest`] of the configuration that the change was planned against. Empty for any.
    pub expected: Vec<u8>,
    pub schema: Option<WriteSchema>,
    pub roles: BTreeMap<RoleId, Option<RoleSpec>>,
    pub entitlements: BTreeMap<EntitlementId, Option<EntitlementSpec>>,
    /// The separations to create. Replacing one needs the right to delete it, so it must be in `deleted_separations` too.
    pub separations: BTreeMap<SeparationId, SeparationSpec>,
    pub deleted_separations: BTreeSet<SeparationId>,
    pub routes: WriteRoutes,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoleSpec {
    pub permissions: BTreeSet<PermissionPattern>,
    pub inherits: BTreeSet<RoleId>,
    pub elevated_only: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EntitlementSpec {
    pub policy: Policy,
    pub strict: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeparationSpec {
    pub roles: BTreeSet<RoleId>,
    pub max: u32,
    pub kind: SeparationKind,
}

/// Returns the SHA-256 of a tenant's configuration. It has no revisions, so a move does not change it.
///
/// INVARIANT: `apply` compares it, so its encoding is that of the stored values, and never changes.
pub fn digest<S: State>(state: &S, tenant: &TenantId) -> Read<[u8; 32]> {
    let mut hash = Sha256::new();
    let mut add = |encoded: Result<Vec<u8>, bincode::error::EncodeError>| {
        hash.update(encoded.expect("INVARIANT: values of the model can be written to memory"));
    };
    let config = bincode::config::standard();
    add(bincode::serde::encode_to_vec((state.schema_text(tenant)?, state.routes(tenant)?), config));
    add(bincode::serde::encode_to_vec(end_state::stored_roles(state, tenant)?, config));
    add(bincode::serde::encode_to_vec(stored_entitlements(state, tenant)?, config));
    add(bincode::serde::encode_to_vec(stored_separations(state, tenant)?, config));
    Ok(hash.finalize().into())
}

impl ApplyConfiguration {
    pub fn items(&self) -> usize {
        self.roles.len() + self.entitlements.len() + self.separations.len() + self.deleted_separations.len()
    }

    /// Any check of the tenant may change, as after a schema write. No lock does, so the tenant's callers can still be authorized.
    pub(crate) fn write_set(&self, tenant: &TenantId) -> WriteSet {
        let mut touches = vec![
            Touch::Schema(tenant.clone()),
            Touch::Routes(tenant.clone()),
            Touch::Grants(tenant.clone(), GrantFilter::default()),
        ];
        touches.extend(self.roles.keys().map(|id| Touch::Role(tenant.clone(), id.clone())));
        WriteSet { may_add: touches.clone(), may_remove: touches }
    }

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided, Stop> {
        let Context { state, tenant, .. } = *context;
        if self.items() > ITEMS_MAX {
            return Err(Refusal::TooLarge { given: self.items() as u64, max: ITEMS_MAX as u64 }.into());
        }
        if !self.expected.is_empty() && self.expected != digest(state, tenant)? {
            return Err(Refusal::Changed.into());
        }
        for id in self.roles.keys() {
            rights::check_role(context, id)?;
        }
        let mut effects = self.schema.as_ref().map(|schema| schema.decide(context)).transpose()?.unwrap_or_default().1;
        let mut end = EndState::of(context, self, &effects)?;
        effects.extend(end.role_effects(context)?);
        effects.extend(self.entitlement_effects(&Context { end_state: Some(&end), ..*context })?);
        end.end_grants(&effects);
        let context = &Context { end_state: Some(&end), ..*context };
        effects.extend(self.separation_effects(context, &end)?);
        effects.extend(self.role_deletions(context, &end)?);
        effects.extend(self.routes.decide(context)?.1);
        Ok(((), effects))
    }

    /// Returns what the entitlements do one by one, without those that are refused. A restore looks there for the grants that end.
    pub(crate) fn consequences<S: State>(&self, context: &Context<'_, S>) -> Read<Vec<Effect>> {
        let mut effects = Vec::new();
        for (id, new) in &self.entitlements {
            effects.extend(unless_refused(write_entitlement(context, id, new.as_ref(), true))?);
        }
        Ok(effects)
    }

    fn entitlement_effects<S: State>(&self, context: &Context<'_, S>) -> Result<Vec<Effect>, Stop> {
        let stored = stored_entitlements(context.state, context.tenant)?;
        let mut compiled = BTreeSet::new();
        let mut patterns = 0;
        let mut effects = Vec::new();
        for (id, new) in &self.entitlements {
            let old = stored.get(id);
            if new.is_some() && old == new.as_ref() {
                continue;
            }
            let what = |refusal| within(refusal, old.is_some(), new.is_some(), Part::Entitlement(id.clone()));
            if let Some(EntitlementSpec { policy, .. }) = new {
                let old = old.map(|old| &old.policy);
                let texts = elevation::condition_texts(policy);
                // Generated files repeat the same few conditions.
                if old.is_none_or(|old| elevation::condition_texts(old) != texts) && compiled.insert(texts) {
                    let [.., ticket] = texts;
                    patterns +=
                        usize::from(ticket.is_some() || texts.iter().flatten().any(|it| it.contains("matches")));
                    if patterns > PATTERNS_MAX {
                        return Err(Refusal::TooManyPatterns { max: PATTERNS_MAX as u64 }.into());
                    }
                    elevation::check_policy(context.version, policy, old).map_err(what)?;
                }
            }
            effects.extend(write_entitlement(context, id, new.as_ref(), old.is_some()).map_err(what)?);
        }
        let kept = stored.iter().filter(|(id, _)| !self.entitlements.contains_key(*id));
        for (id, entitlement) in kept.chain(present(&self.entitlements)) {
            self.check_kept([&entitlement.policy.role], || Part::Entitlement(id.clone()))?;
        }
        Ok(effects)
    }

    fn separation_effects<S: State>(&self, context: &Context<'_, S>, end: &EndState) -> Result<Vec<Effect>, Stop> {
        let mut stored = stored_separations(context.state, context.tenant)?;
        let mut effects = Vec::new();
        for id in &self.deleted_separations {
            effects.extend(DeleteSeparation { id: id.clone() }.decide(context)?.1);
            stored.remove(id);
        }
        let mut all: BTreeMap<_, _> = stored.iter().collect();
        for (id, new) in &self.separations {
            if all.insert(id, new).is_some_and(|old| old != new) {
                return Err(elevation::Refusal::SeparationExists(id.clone()).into());
            }
        }
        let what = |stop, id: &SeparationId| {
            within(
                stop,
                stored.contains_key(id) || self.deleted_separations.contains(id),
                true,
                Part::Separation(id.clone()),
            )
        };
        let mut affected = Vec::new();
        for (id, set) in &all {
            self.check_kept(&set.roles, || Part::Separation((*id).clone()))?;
            if !stored.contains_key(*id) || end.gains_any(&set.roles) {
                let create =
                    CreateSeparation { id: (*id).clone(), roles: set.roles.clone(), max: set.max, kind: set.kind };
                affected.push(create.validate(context, all.len() - 1).map_err(|stop| what(stop, id))?);
            }
        }
        elevation::check_holders(context, &affected).map_err(|stop| match violated(&stop) {
            Some(id) => what(stop, &id),
            None => stop,
        })?;
        let new = affected.into_iter().filter(|set| !stored.contains_key(&set.id));
        let tenant = context.tenant;
        effects.extend(new.map(|set| Effect::Elevation { tenant: tenant.clone(), put: Put::Separation(set.into()) }));
        Ok(effects)
    }

    fn role_deletions<S: State>(&self, context: &Context<'_, S>, end: &EndState) -> Result<Vec<Effect>, Stop> {
        let Context { state, tenant, .. } = *context;
        let mut effects = Vec::new();
        for (role, _) in self.roles.iter().filter(|(_, new)| new.is_none()) {
            let filter = GrantFilter { role: Some(role.clone()), ..GrantFilter::default() };
            let grants = state.live_grants(tenant, &filter, end.ended_count() + 1)?;
            if let Some(grant) = grants.into_iter().find(|grant| !end.has_ended(&grant.id)) {
                return Err(crate::Refusal::RoleGranted { role: role.clone(), grant: grant.id }.into());
            }
            effects.push(Effect::DeleteRole { tenant: tenant.clone(), role: role.clone() });
            if state.is_elevated_only(tenant, role)? {
                effects.push(Effect::Elevation { tenant: tenant.clone(), put: Put::NotElevatedOnly(role.clone()) });
            }
        }
        Ok(effects)
    }

    /// Refuses to delete a role that `user` names. The single command allows that, but then it is not the end of a change.
    fn check_kept<'a>(&self, roles: impl IntoIterator<Item = &'a RoleId>, user: impl Fn() -> Part) -> Result<(), Stop> {
        let deleted = roles.into_iter().find(|role| self.roles.get(*role).is_some_and(Option::is_none));
        deleted.map_or(Ok(()), |role| Err(Refusal::RoleNamed { role: role.clone(), by: user() }.into()))
    }
}

fn write_entitlement<S: State>(
    context: &Context<'_, S>,
    id: &EntitlementId,
    new: Option<&EntitlementSpec>,
    replaces: bool,
) -> Result<Vec<Effect>, Stop> {
    let id = id.clone();
    Ok(match new {
        Some(new) => PutEntitlement { id, policy: new.policy.clone(), replaces }.write(context, Some(new.strict))?.1,
        None => DeleteEntitlement { id }.decide(context)?.1,
    })
}

/// Returns the separation that a refusal is about.
fn violated(stop: &Stop) -> Option<SeparationId> {
    use elevation::Refusal::{Separated, SeparatedFromGroups};
    let Stop::Refused(crate::Refusal::Elevation(refusal)) = stop else { return None };
    let (Separated { set, .. } | SeparatedFromGroups { set, .. }) = &**refusal else { return None };
    Some(set.clone())
}

fn present<K, V>(items: &BTreeMap<K, Option<V>>) -> impl Iterator<Item = (&K, &V)> {
    items.iter().filter_map(|(id, item)| Some((id, item.as_ref()?)))
}

/// Names the item that a refusal is about.
fn within(stop: Stop, existed: bool, exists: bool, part: Part) -> Stop {
    let Stop::Refused(refusal) = stop else { return stop };
    let verb = match (existed, exists) {
        (_, false) => Verb::Delete,
        (false, true) => Verb::Create,
        (true, true) => Verb::Update,
    };
    Refusal::Item { verb, part, refusal: Box::new(refusal) }.into()
}

fn stored_entitlements<S: State>(state: &S, tenant: &TenantId) -> Read<BTreeMap<EntitlementId, EntitlementSpec>> {
    let strict: BTreeSet<EntitlementId> = state.strict_entitlements(tenant)?.into_iter().collect();
    let all = state.entitlements(tenant)?.into_iter();
    Ok(all.map(|it| (it.id.clone(), EntitlementSpec { policy: it.policy, strict: strict.contains(&it.id) })).collect())
}

fn stored_separations<S: State>(state: &S, tenant: &TenantId) -> Read<BTreeMap<SeparationId, SeparationSpec>> {
    let all = state.separations(tenant)?.into_iter();
    Ok(all.map(|it| (it.id, SeparationSpec { roles: it.roles, max: it.most, kind: it.kind })).collect())
}
