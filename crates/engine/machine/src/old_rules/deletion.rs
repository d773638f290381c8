//! The steps of a partial deletion in cluster version 11, which ignore locks and relations that both give and take access.

use std::collections::BTreeSet;

use portcullis_model::{Relationship, TupleFilter};

use crate::command::{Context, DeleteTuples};
use crate::openfga::Exclusions;
use crate::{Read, State};

impl DeleteTuples {
    /// Replaces the selected exclusions with other matches, as far as there are any. Deleting a ban before the access that it
    /// excludes would allow what neither the old nor the final state allows.
    pub(crate) fn postpone_exclusions<S: State>(
        &self,
        context: &Context<'_, S>,
        mut selected: Vec<Relationship>,
    ) -> Read<Vec<Relationship>> {
        let Context { state, tenant, .. } = *context;
        let exclusions = Exclusions::of(state, tenant)?;
        if !selected.iter().any(|relationship| exclusions.contains(relationship)) {
            return Ok(selected);
        }
        let count = selected.len();
        let mut chosen = BTreeSet::new();
        // A filter for each relation lets the scans skip the exclusions, and resume where the last step ended.
        for (object_type, relation) in exclusions.other_relations(state, tenant)? {
            if chosen.len() < count
                && self.filter.resource_type.as_ref().is_none_or(|wanted| *wanted == object_type)
                && self.filter.relation.as_ref().is_none_or(|wanted| *wanted == relation)
            {
                let filter =
                    TupleFilter { resource_type: Some(object_type), relation: Some(relation), ..self.filter.clone() };
                chosen.extend(state.relationships(tenant, &filter, count - chosen.len())?);
            }
        }
        selected.retain(|relationship| !chosen.contains(relationship));
        Ok(chosen.into_iter().chain(selected).take(count).collect())
    }
}
