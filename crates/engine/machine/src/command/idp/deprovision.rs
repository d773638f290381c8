use std::collections::BTreeSet;

use portcullis_model::{
    Label, Object, RelationName, Relationship, Subject, SubjectFilter, TenantId, Tuple, TupleFilter, limit,
};
use serde::{Deserialize, Serialize};

use super::{Alias, Entry, Kind, Owner, Put, Refusal, require_scim};
use crate::command::offboarding::departure::{Departure, has_marks};
use crate::command::offboarding::offboard_subject::Batch;
use crate::command::{Context, Decided, Links, OffboardSubject, Stop, of_resource, revoke};
use crate::invariant::lock_paths::LockPaths;
use crate::outcome::Deleted;
use crate::{Effect, State, Touch, WriteSet, old_rules};

/// Offboards a user, or ends a group's members, grants and relationships, up to `max` items at a time.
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
        let may_remove = vec![
            Touch::Relationships(tenant.clone(), self.members(relation)),
            Touch::Relationships(tenant.clone(), self.naming()),
            Touch::Grants(tenant.clone(), self.offboarding().grants()),
            Touch::UsersetGrants(tenant.clone(), self.object.clone()),
        ];
        WriteSet { may_add: Vec::new(), may_remove }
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
        let outcome = outcome.ended;
        if outcome.more || has_marks(context) || context.version < old_rules::LOCK_PATHS {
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

    /// Selects the group's members.
    fn members(&self, relation: &RelationName) -> TupleFilter {
        TupleFilter { relation: Some(relation.clone()), ..of_resource(&self.object) }
    }

    /// Selects the relationships whose subject is the group or one of its usersets.
    fn naming(&self) -> TupleFilter {
        let subject = SubjectFilter { relation: None, ..SubjectFilter::from(&Subject::Object(self.object.clone())) };
        TupleFilter { subject: Some(subject), ..TupleFilter::default() }
    }

    /// Returns the effects that end the next items of a group, and whether more remain. What it gives ends before its members leave,
    /// so that a member who is banned through it never has that access without the ban.
    fn dissolve<S: State>(
        &self,
        context: &Context<'_, S>,
        relation: &RelationName,
    ) -> Result<(Vec<Effect>, bool), Stop> {
        let Context { state, tenant, .. } = *context;
        let max = usize::try_from(self.max).unwrap_or(usize::MAX).clamp(1, limit::ENDED_BY_FILTER_MAX);
        if !has_marks(context) {
            return old_rules::offboarding::dissolve(context, (&self.object, relation), max);
        }
        let mut batch = Batch { left: max, more: false };
        let mut grants = state.userset_grants(tenant, &self.object, limit::ENDED_BY_FILTER_MAX + 1)?;
        grants.extend(state.live_grants(tenant, &self.offboarding().grants(), max + 1)?);
        grants.sort_by(|one, other| one.id.cmp(&other.id));
        let mut effects = revoke(context, batch.take(grants)).1;
        let naming = batch.take(state.unmarked(tenant, &self.naming(), batch.left + 1)?);
        let ended: BTreeSet<Relationship> = naming.iter().map(|tuple| tuple.relationship.clone()).collect();
        effects.extend(Departure::new(context, &self.object)?.end(naming)?);
        let mut members: Vec<Tuple> = state.unmarked(tenant, &self.members(relation), batch.left + 1 + ended.len())?;
        // A group that contains itself matches both filters.
        members.retain(|member| !ended.contains(&member.relationship));
        let delete = |Tuple { relationship, .. }| Effect::DeleteRelationship { tenant: tenant.clone(), relationship };
        effects.extend(batch.take(members).into_iter().map(delete));
        Ok((effects, batch.more))
    }
}

fn deleted(effects: Vec<Effect>, more: bool) -> Decided<Deleted> {
    let deleted = effects.iter().filter(|effect| matches!(effect, Effect::DeleteRelationship { .. })).count() as u64;
    (Deleted { deleted, more }, effects)
}
