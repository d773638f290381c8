use portcullis_model::{Label, Object, RelationName, SubjectFilter, TenantId, TupleFilter, limit};
use serde::{Deserialize, Serialize};

use super::{Alias, Entry, Kind, Owner, Put, Refusal, entry, require_scim};
use crate::command::{Context, Decided, Links, OffboardSubject, Stop};
use crate::invariant::lock_paths::LockPaths;
use crate::outcome::Deleted;
use crate::{Effect, State, Touch, WriteSet, old_rules};

/// Offboards a user, or removes a group's members and memberships, up to `max` items at a time.
///
/// INVARIANT: the entry is deleted in the commit that ends the last item, so that a later entry with the same object inherits none.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deprovision {
    /// The SCIM ID.
    pub id: Label,
    /// The object, or an alias of an inactive user. Then only that alias is offboarded and deleted.
    pub object: Object,
    /// For a group, the relation that holds its members.
    pub relation: Option<RelationName>,
    /// The maximum number of items to end. Zero frees an alias that is not deactivated, which a restore does not take for an
    /// offboarding.
    pub max: u64,
}

impl Deprovision {
    pub(super) fn write_set(&self, tenant: &TenantId) -> WriteSet {
        let Some(relation) = &self.relation else { return self.offboarding().write_set(tenant) };
        let may_remove = self.memberships(relation).map(|filter| Touch::Relationships(tenant.clone(), filter));
        WriteSet { may_add: Vec::new(), may_remove: may_remove.into() }
    }

    pub(super) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided<Deleted>, Stop> {
        let Context { state, tenant, revision, clock, .. } = *context;
        require_scim(context)?;
        let kind = Kind::of(self.relation.as_ref());
        let stored = state.scim_entry(tenant, kind, &self.id)?;
        if kind == Kind::User
            && let Some(alias) = state.scim_alias(tenant, &self.object)?.filter(|alias| alias.user == self.id)
        {
            if stored.is_some_and(|user| user.is_active) {
                return Err(Refusal::Outdated.into());
            }
            return self.delete_alias(context, alias);
        }
        let stored = stored.filter(|stored| stored.object == self.object && stored.relation == self.relation);
        let stored = stored.ok_or_else(|| Refusal::EntryMissing(kind, self.id.clone()))?;
        let (mut effects, more) = if let Some(relation) = &self.relation {
            self.dissolve(context, relation)?
        } else {
            self.offboard(context)?
        };
        let put = if more {
            let is_active = kind == Kind::Group;
            Put::ScimResource(Box::new(Entry { is_active, modified_at: clock.reading, modified: revision, ..stored }))
        } else {
            Put::NoScimResource { kind, id: stored.id }
        };
        effects.insert(0, put.in_tenant(tenant));
        Ok(deleted(effects, more))
    }

    /// An alias that was not deactivated with its user is the present name of another one, and keeps its access.
    fn delete_alias<S: State>(&self, context: &Context<'_, S>, alias: Alias) -> Result<Decided<Deleted>, Stop> {
        let is_deactivated = context.state.deactivation(context.tenant, &self.object)?.is_some();
        if is_deactivated && self.max == 0 {
            return Err(Refusal::Outdated.into());
        }
        let (mut effects, more) = if is_deactivated { self.offboard(context)? } else { (Vec::new(), false) };
        if !more {
            effects.push(Put::NoScimAlias(alias).in_tenant(context.tenant));
        }
        Ok(deleted(effects, more))
    }

    /// Returns the effects that end the next items of the object, and whether more remain.
    fn offboard<S: State>(&self, context: &Context<'_, S>) -> Result<(Vec<Effect>, bool), Stop> {
        let reason = Owner::Scim.reason();
        let (outcome, effects) = self.offboarding().decide_as(
            &Context { reason: reason.as_ref(), ..*context },
            Owner::Scim,
            Links::Delete,
        )?;
        if outcome.more || context.version < old_rules::LOCK_PATHS {
            return Ok((effects, outcome.more));
        }
        // The entry must outlive the relationships that a lock keeps. Everything else ends first, and the next step is refused.
        let ended = outcome.relationships.len();
        let stored = context.state.relationships(context.tenant, &self.offboarding().relationships(), ended + 1)?;
        if effects.is_empty() {
            LockPaths::through(context, &self.object)?.check(&stored)?;
        }
        Ok((effects, stored.len() > ended))
    }

    fn offboarding(&self) -> OffboardSubject {
        OffboardSubject { subject: self.object.clone(), max: self.max }
    }

    /// Selects the group's members, and its memberships of other groups.
    fn memberships(&self, relation: &RelationName) -> [TupleFilter; 2] {
        let any = TupleFilter {
            resource_type: Some(self.object.object_type.clone()),
            relation: Some(relation.clone()),
            ..TupleFilter::default()
        };
        let subject = SubjectFilter::from(&entry::subject(&self.object, Some(relation)));
        [
            TupleFilter { resource_key: Some(self.object.key.clone()), ..any.clone() },
            TupleFilter { subject: Some(subject), ..any },
        ]
    }

    /// Returns the deletions of the next memberships, and whether more remain.
    fn dissolve<S: State>(
        &self,
        context: &Context<'_, S>,
        relation: &RelationName,
    ) -> Result<(Vec<Effect>, bool), Stop> {
        let max = usize::try_from(self.max).unwrap_or(usize::MAX).clamp(1, limit::ENDED_BY_FILTER_MAX);
        let [members, parents] = self.memberships(relation);
        let mut found = context.state.relationships(context.tenant, &members, max + 1)?;
        if found.len() <= max {
            // A group that contains itself matches both filters.
            let parents = context.state.relationships(context.tenant, &parents, max + 2)?;
            found.extend(parents.into_iter().filter(|membership| membership.resource != self.object));
        }
        if context.version < old_rules::LOCKED_GROUP_DELETION {
            old_rules::locks::check_group_deletion(context, &self.object, &found, &parents)?;
        }
        let more = found.len() > max;
        let delete = |relationship| Effect::DeleteRelationship { tenant: context.tenant.clone(), relationship };
        Ok((found.into_iter().take(max).map(delete).collect(), more))
    }
}

fn deleted(effects: Vec<Effect>, more: bool) -> Decided<Deleted> {
    let deleted = effects.iter().filter(|effect| matches!(effect, Effect::DeleteRelationship { .. })).count() as u64;
    (Deleted { deleted, more }, effects)
}
