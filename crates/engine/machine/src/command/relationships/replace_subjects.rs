use std::collections::BTreeSet;

use portcullis_model::{Object, RelationName, Relationship, TenantId, TupleFilter, limit};
use serde::{Deserialize, Serialize};

use crate::command::{Adds, Context, Decided, Stop, Update, WriteRelationships};
use crate::outcome::Counts;
use crate::{Effect, Read, Refusal, State, Touch, WriteSet};

/// Atomically makes some subjects the only ones in a relation of a resource.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplaceSubjects {
    pub resource: Object,
    pub relation: RelationName,
    /// A touch for each subject.
    pub kept: WriteRelationships,
}

impl ReplaceSubjects {
    /// Returns the filter that selects the relation's relationships.
    pub fn filter(&self) -> TupleFilter {
        TupleFilter { relation: Some(self.relation.clone()), ..of_resource(&self.resource) }
    }

    pub(crate) fn adds(&self) -> Adds {
        if self.kept.updates.is_empty() { Adds::Not } else { Adds::Also }
    }

    pub(crate) fn write_set(&self, tenant: &TenantId) -> WriteSet {
        let mut write_set = self.kept.write_set(tenant);
        write_set.may_remove.push(Touch::Relationships(tenant.clone(), self.filter()));
        write_set
    }

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided<Counts>, Stop> {
        let (counts, written) = self.kept.decide(context)?;
        let max = limit::ENDED_BY_FILTER_MAX;
        let others = self.others(context.state, context.tenant, max + 1)?;
        if others.len() > max {
            return Err(Refusal::FilterTooWide { max: max as u64 }.into());
        }
        let counts = Counts { deleted: counts.deleted + others.len() as u64, ..counts };
        let delete = |relationship| Effect::DeleteRelationship { tenant: context.tenant.clone(), relationship };
        Ok((counts, others.into_iter().map(delete).chain(written).collect()))
    }

    /// Returns the updates that change `state` as the command would, with up to `max` deletions.
    pub(crate) fn updates_in<S: State>(&self, state: &S, tenant: &TenantId, max: usize) -> Read<Vec<Update>> {
        let mut updates: Vec<Update> = self.others(state, tenant, max)?.into_iter().map(Update::Delete).collect();
        for update in &self.kept.updates {
            if state.qualifier(tenant, update.relationship())? != update.qualifier_after() {
                updates.push(update.clone());
            }
        }
        Ok(updates)
    }

    /// Returns up to `max` of the relation's relationships that are not kept.
    fn others<S: State>(&self, state: &S, tenant: &TenantId, max: usize) -> Read<Vec<Relationship>> {
        let kept: BTreeSet<&Relationship> = self.kept.updates.iter().map(Update::relationship).collect();
        // What an offboarding has kept counts as absent, so the caller cannot be expected to list it.
        let stored = state.unmarked(tenant, &self.filter(), max.saturating_add(kept.len()))?;
        Ok(stored.into_iter().map(|tuple| tuple.relationship).filter(|one| !kept.contains(one)).take(max).collect())
    }
}

pub fn of_resource(Object { object_type, key }: &Object) -> TupleFilter {
    TupleFilter { resource_type: Some(object_type.clone()), resource_key: Some(key.clone()), ..TupleFilter::default() }
}
