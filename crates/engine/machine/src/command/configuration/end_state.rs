//! The roles and the schema as a change of the configuration leaves them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use portcullis_model::{GrantId, Role, RoleId, TenantId, limit};
use portcullis_schema::{Edition, Schema, Shared};

use super::{ApplyConfiguration, Part, RoleSpec, within};
use crate::command::rbac::inheritance;
use crate::command::{Context, Stop};
use crate::elevation::{self, Put};
use crate::{Effect, Read, Refusal, State};

pub(crate) struct EndState {
    schema: Option<Schema>,
    roles: BTreeMap<RoleId, RoleSpec>,
    heirs: BTreeMap<RoleId, Vec<RoleId>>,
    /// The roles that differ from the stored ones, with their stored version.
    changed: BTreeMap<RoleId, Option<RoleSpec>>,
    /// The roles that some role begins to inherit, directly or not.
    gained: BTreeSet<RoleId>,
    /// The live grants that the change ends.
    ended: BTreeSet<GrantId>,
}

impl EndState {
    /// `effects` are those of the command's schema.
    pub(super) fn of<S: State>(
        context: &Context<'_, S>,
        command: &ApplyConfiguration,
        effects: &[Effect],
    ) -> Result<Self, Stop> {
        let Context { state, tenant, .. } = *context;
        let schema = match effects {
            [Effect::PutSchema { schema, .. }] => Shared::compile(Edition::LATEST, &schema.text).schema().ok(),
            _ => state.schema(tenant)?,
        };
        let mut roles = stored_roles(state, tenant)?;
        let mut changed = BTreeMap::new();
        let mut ahead = Vec::new();
        for (id, new) in &command.roles {
            let Some(new) = new else {
                roles.remove(id).ok_or_else(|| Refusal::RoleMissing(id.clone()))?;
                continue;
            };
            let old = roles.insert(id.clone(), new.clone());
            ahead.extend(old.iter().flat_map(|old| new.inherits.difference(&old.inherits)).cloned());
            if old.as_ref() != Some(new) {
                changed.insert(id.clone(), old);
            }
        }
        let mut heirs: BTreeMap<RoleId, Vec<RoleId>> = BTreeMap::new();
        for (id, role) in &roles {
            for parent in &role.inherits {
                if command.roles.get(parent).is_some_and(Option::is_none) {
                    return Err(Refusal::RoleInherited { role: parent.clone(), heir: id.clone() }.into());
                }
                heirs.entry(parent.clone()).or_default().push(id.clone());
            }
        }
        let mut gained = BTreeSet::new();
        while let Some(id) = ahead.pop() {
            if gained.insert(id.clone()) {
                ahead.extend(roles.get(&id).into_iter().flat_map(|role| &role.inherits).cloned());
            }
        }
        Ok(Self { schema, roles, heirs, changed, gained, ended: BTreeSet::new() })
    }

    /// Validates the roles, and returns the effects that write the changed ones. Parents come first, so that a reader of single
    /// effects never sees a cycle. The roles are adjacent, so that the in-memory index flattens their heirs once.
    pub(super) fn role_effects<S: State>(&self, context: &Context<'_, S>) -> Result<Vec<Effect>, Stop> {
        let Context { state, tenant, revision, .. } = *context;
        let mut lengths = BTreeMap::new();
        let is_relinked = |id: &RoleId, old: &RoleSpec| {
            self.roles.get(id).is_none_or(|new| new.inherits != old.inherits || new.elevated_only != old.elevated_only)
        };
        // An untouched chain may be one that an older version allowed. The changed roles are first, so that a refusal names one of
        // them if it can.
        let relinked = self.changed.iter().filter(|(id, old)| old.as_ref().is_none_or(|old| is_relinked(id, old)));
        let mut ahead: VecDeque<&RoleId> = relinked.map(|(id, _)| id).collect();
        let mut seen: BTreeSet<&RoleId> = ahead.iter().copied().collect();
        while let Some(id) = ahead.pop_front() {
            let is_new = self.changed.get(id).is_some_and(Option::is_none);
            let checked = self.check(id, &mut Vec::new(), &mut lengths);
            checked.map_err(|refusal| within(refusal.into(), !is_new, true, Part::Role(id.clone())))?;
            ahead.extend(self.heirs.get(id).into_iter().flatten().filter(|heir| seen.insert(*heir)));
        }
        let mut changed: Vec<_> =
            self.changed.iter().filter_map(|(id, old)| Some((id, old, self.roles.get(id)?))).collect();
        changed.sort_by_key(|(id, ..)| lengths.get(id).copied());
        let mut effects = Vec::new();
        let mut marks = Vec::new();
        for (id, old, new) in changed {
            let RoleSpec { permissions, inherits, elevated_only } = new.clone();
            inheritance::check_size(id, &permissions, &inherits)?;
            let created = state.role(tenant, id)?.map_or(revision, |role| role.created);
            let role = Role { id: id.clone(), permissions, inherits, created, modified: revision };
            effects.push(Effect::PutRole { tenant: tenant.clone(), role });
            let was_marked = old.as_ref().is_some_and(|old| old.elevated_only);
            if was_marked != elevated_only {
                marks.extend(elevation::state_changes(context, id, elevated_only)?);
            }
            if elevated_only || was_marked {
                let put = if elevated_only { Put::ElevatedOnly(id.clone()) } else { Put::NotElevatedOnly(id.clone()) };
                marks.push(Effect::Elevation { tenant: tenant.clone(), put });
            }
        }
        effects.extend(marks);
        Ok(effects)
    }

    /// Checks the inheritance of a role, and returns the length of its longest chain. `lengths` makes all checks together linear,
    /// where those of the single commands would be quadratic.
    fn check<'a>(
        &'a self,
        id: &'a RoleId,
        path: &mut Vec<&'a RoleId>,
        lengths: &mut BTreeMap<&'a RoleId, usize>,
    ) -> Result<usize, Refusal> {
        if let Some(length) = lengths.get(id) {
            return Ok(*length);
        }
        if let Some(first) = path.iter().position(|outer| *outer == id) {
            return Err(Refusal::InheritanceCycle(path[first..].iter().copied().chain([id]).cloned().collect()));
        }
        let too_deep = |role: &RoleId| Refusal::InheritanceTooDeep { role: role.clone(), max: limit::DEPTH_MAX };
        let max = limit::DEPTH_MAX as usize;
        if path.len() == max
            && let Some(first) = path.first()
        {
            return Err(too_deep(first));
        }
        let role = self.roles.get(id).ok_or_else(|| Refusal::RoleMissing(id.clone()))?;
        path.push(id);
        let mut length = 1;
        for parent in &role.inherits {
            length = length.max(1 + self.check(parent, path, lengths)?);
            if !role.elevated_only && self.roles.get(parent).is_some_and(|parent| parent.elevated_only) {
                return Err(elevation::Refusal::HeirNotElevatedOnly { role: parent.clone(), heir: id.clone() }.into());
            }
        }
        path.pop();
        if length > max {
            return Err(too_deep(id));
        }
        lengths.insert(id, length);
        Ok(length)
    }

    pub(super) fn end_grants(&mut self, effects: &[Effect]) {
        for effect in effects {
            if let Effect::PutGrant { grant, .. } = effect
                && !grant.state.is_live()
            {
                self.ended.insert(grant.id.clone());
            }
        }
    }

    pub(crate) fn has_ended(&self, grant: &GrantId) -> bool {
        self.ended.contains(grant)
    }

    pub(super) fn ended_count(&self) -> usize {
        self.ended.len()
    }

    /// Returns whether existing grants may begin to give one of the roles.
    pub(super) fn gains_any(&self, roles: &BTreeSet<RoleId>) -> bool {
        !self.gained.is_disjoint(roles)
    }
}

/// The reads that see the end state, if the command has one.
impl<S: State> Context<'_, S> {
    pub(crate) fn schema(&self) -> Read<Option<Schema>> {
        self.end_state.map_or_else(|| self.state.schema(self.tenant), |end| Ok(end.schema.clone()))
    }

    pub(crate) fn has_role(&self, id: &RoleId) -> Read<bool> {
        self.end_state.map_or_else(|| self.state.has_role(self.tenant, id), |end| Ok(end.roles.contains_key(id)))
    }

    /// Returns the roles that a role inherits directly.
    pub(crate) fn role_parents(&self, id: &RoleId) -> Read<Vec<RoleId>> {
        Ok(match self.end_state {
            Some(end) => end.roles.get(id).into_iter().flat_map(|role| &role.inherits).cloned().collect(),
            None => self.state.role(self.tenant, id)?.into_iter().flat_map(|role| role.inherits).collect(),
        })
    }

    pub(crate) fn role_heirs(&self, id: &RoleId) -> Read<Vec<RoleId>> {
        match self.end_state {
            Some(end) => Ok(end.heirs.get(id).cloned().unwrap_or_default()),
            None => self.state.role_heirs(self.tenant, id),
        }
    }
}

pub(super) fn stored_roles<S: State>(state: &S, tenant: &TenantId) -> Read<BTreeMap<RoleId, RoleSpec>> {
    let spec = |Role { id, permissions, inherits, .. }| {
        let elevated_only = state.is_elevated_only(tenant, &id)?;
        Ok((id, RoleSpec { permissions, inherits, elevated_only }))
    };
    state.roles(tenant)?.into_iter().map(spec).collect()
}
