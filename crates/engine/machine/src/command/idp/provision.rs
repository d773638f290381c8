use portcullis_model::{Label, Object, RelationName, Relationship, Revision, Subject, TenantId};
use serde::{Deserialize, Serialize};

use super::{Entry, Kind, Lookup, Owner, Profile, Put, Refusal, require_scim};
use crate::command::offboarding::deactivate_subject::deactivate;
use crate::command::{Adds, Context, Decided, Stop, Update, WriteRelationships};
use crate::{Effect, Read, State, Touch, WriteSet};

/// Creates or changes a user with its deactivation, or a group with some of its members.
///
/// It reads a fixed number of rows for each member that it names, however large the group is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Provision {
    /// The SCIM ID.
    pub id: Label,
    pub object: Object,
    /// For a group, the relation that holds its members.
    pub relation: Option<RelationName>,
    /// The version from which the change was computed.
    pub expected: Expected,
    /// The new attributes, or `None` to keep them.
    pub profile: Option<Profile>,
    pub is_active: bool,
    pub add: Vec<Member>,
    pub remove: Vec<Subject>,
    /// Whether the change deactivates a user or only removes members, so that it must succeed when space is low.
    pub only_restricts: bool,
}

/// The version of an entry that a change requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Expected {
    Absent,
    Any,
    /// The entry was last changed at this revision.
    At(Revision),
}

/// A user or a group that joins a group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// Its SCIM ID. The subject alone may belong to a later user with the same name.
    pub id: Label,
    pub subject: Subject,
}

impl Provision {
    /// Returns the updates of memberships. One that exists keeps its caveat and expiration.
    pub fn updates(&self) -> Vec<Update> {
        let Some(relation) = &self.relation else { return Vec::new() };
        let of = |member: &Subject| Relationship {
            resource: self.object.clone(),
            relation: relation.clone(),
            subject: member.clone(),
        };
        let added = self.add.iter().map(|member| Update::CreateIfAbsent(Box::new(of(&member.subject).into())));
        self.remove.iter().map(|member| Update::Delete(of(member))).chain(added).collect()
    }

    pub(super) fn adds(&self) -> Adds {
        if self.only_restricts { Adds::Not } else { Adds::Also }
    }

    pub(super) fn write_set(&self, tenant: &TenantId) -> WriteSet {
        let mut write_set = WriteRelationships { updates: self.updates() }.write_set(tenant);
        if self.kind() == Kind::User {
            self.declare_activity(&mut write_set, tenant, &self.object);
        }
        write_set
    }

    pub(super) fn declare_activity(&self, write_set: &mut WriteSet, tenant: &TenantId, name: &Object) {
        let declared = if self.is_active { &mut write_set.may_add } else { &mut write_set.may_remove };
        declared.push(Touch::Deactivation(tenant.clone(), name.clone()));
    }

    pub(super) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided, Stop> {
        let Context { state, tenant, revision, clock, .. } = *context;
        require_scim(context)?;
        let old = self.current(context)?;
        if let Some(profile) = &self.profile
            && state.scim_id(tenant, self.kind(), &Lookup::Name(profile.name.clone()))?.is_some_and(|id| id != self.id)
        {
            return Err(Refusal::NameTaken(self.kind()).into());
        }
        if old.is_none()
            && (state.scim_id(tenant, self.kind(), &Lookup::Object(self.object.clone()))?.is_some()
                || self.kind() == Kind::User && state.scim_alias(tenant, &self.object)?.is_some())
        {
            return Err(Refusal::Outdated.into());
        }
        let mut effects = match self.kind() {
            Kind::User => self.activity(context, &self.object)?,
            Kind::Group => self.memberships(context)?,
        };
        let entry = Entry {
            id: self.id.clone(),
            object: self.object.clone(),
            relation: self.relation.clone(),
            profile: self.profile.clone().or_else(|| old.as_ref()?.profile.clone()),
            is_active: self.is_active,
            created_at: old.as_ref().map_or(clock.reading, |old| old.created_at),
            modified_at: clock.reading,
            modified: revision,
        };
        if !effects.is_empty() || old.is_none_or(|old| old.profile != entry.profile || old.is_active != entry.is_active)
        {
            effects.insert(0, Put::ScimResource(Box::new(entry)).in_tenant(tenant));
        }
        Ok(((), effects))
    }

    fn kind(&self) -> Kind {
        Kind::of(self.relation.as_ref())
    }

    /// Returns the stored entry, if it is the expected one.
    fn current<S: State>(&self, context: &Context<'_, S>) -> Result<Option<Entry>, Stop> {
        let old = context.state.scim_entry(context.tenant, self.kind(), &self.id)?;
        let is_expected = match (&old, self.expected) {
            (None, expected) => expected == Expected::Absent,
            (Some(old), _) if old.object != self.object || old.relation != self.relation => false,
            (Some(old), expected) => [Expected::Any, Expected::At(old.modified)].contains(&expected),
        };
        if is_expected { Ok(old) } else { Err(Refusal::Outdated.into()) }
    }

    /// Returns the effects that give one of the user's names the user's state.
    pub(super) fn activity<S: State>(&self, context: &Context<'_, S>, name: &Object) -> Read<Vec<Effect>> {
        if !self.is_active {
            let reason = Owner::Scim.reason();
            return Ok(deactivate(&Context { reason: reason.as_ref(), ..*context }, name, Owner::Scim)?.1);
        }
        let is_own = Owner::of(context.state, context.tenant, name)? == Some(Owner::Scim);
        Ok(Vec::from_iter(
            is_own.then(|| Effect::DeleteDeactivation { tenant: context.tenant.clone(), subject: name.clone() }),
        ))
    }

    fn memberships<S: State>(&self, context: &Context<'_, S>) -> Result<Vec<Effect>, Stop> {
        for Member { id, subject } in &self.add {
            let kind = if matches!(subject, Subject::Userset { .. }) { Kind::Group } else { Kind::User };
            if context.state.scim_entry(context.tenant, kind, id)?.is_none_or(|member| member.subject() != *subject) {
                return Err(Refusal::Outdated.into());
            }
        }
        Ok(WriteRelationships { updates: self.updates() }
            .decide_under(context, context.state.schema(context.tenant)?.as_ref())?
            .1)
    }
}
