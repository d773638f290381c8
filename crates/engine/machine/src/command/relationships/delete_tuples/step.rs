//! Chooses what one step of a partial deletion deletes.
//!
//! INVARIANT: no step allows what neither the state before the deletion nor the state after it allows.
//!
//! Relationships that only give access go first, and those that only take it go last. Those that do both are *mixed*. All the mixed
//! ones that one check can depend on must go in the same step, which grows beyond the caller's limit if necessary.

use std::collections::BTreeSet;

use portcullis_model::{Relationship, Subject, SubjectFilter, Tuple, TupleFilter, limit};
use portcullis_schema::Schema;

use crate::command::{Context, Stop};
use crate::impact::{Classifier, Use, Uses, locks_for_deletions, strictly_eligible};
use crate::{Read, Refusal, State};

struct Step<'a, S> {
    context: &'a Context<'a, S>,
    filter: &'a TupleFilter,
    classifier: Classifier,
}

/// The sets into which the mixed matches can be divided, so that no check depends on two.
#[derive(Clone, Copy)]
enum Unit {
    Relationship,
    Subject,
    Resource,
    All,
}

/// Returns the relationships to delete instead of `first`, which are the filter's first matches up to the caller's limit, and
/// whether any remain. More than `first` must match.
pub(crate) fn select<S: State>(
    context: &Context<'_, S>,
    filter: &TupleFilter,
    first: Vec<Relationship>,
) -> Result<(Vec<Relationship>, bool), Stop> {
    let classifier = restrictions(context)?;
    if !first.iter().any(|one| classifier.uses(one).takes()) {
        return Ok((first, true));
    }
    let step = Step { context, filter, classifier: classifier.with_grants(context.state, context.tenant)? };
    let max = first.len();
    let mut chosen = step.matches(|uses| !uses.takes(), max)?;
    let room = max - chosen.len();
    if room > 0 {
        let mixed = step.matches(is_mixed, room + 1)?;
        if mixed.len() > room {
            step.add_units(&mut chosen, mixed, max)?;
        } else {
            chosen.extend(mixed);
            let bans: Vec<_> = first.into_iter().filter(|one| !chosen.contains(one)).take(max - chosen.len()).collect();
            chosen.extend(bans);
        }
    }
    let count = chosen.len();
    let more = count <= max || context.state.relationships(context.tenant, filter, count + 1)?.len() > count;
    Ok((chosen.into_iter().collect(), more))
}

/// Returns whether deleting one of the relationships of an object may give access to others than that object.
pub(crate) fn may_free_others<S: State>(context: &Context<'_, S>, relationships: &[Relationship]) -> Read<bool> {
    let classifier = restrictions(context)?;
    Ok(relationships.iter().map(|one| classifier.uses(one)).any(|uses| uses.takes() && uses.has(Use::Followed)))
}

fn restrictions<S: State>(context: &Context<'_, S>) -> Read<Classifier> {
    let Context { state, tenant, .. } = *context;
    Classifier::of_restrictions(state, tenant, &locks_for_deletions(state, tenant)?)
}

impl<S: State> Step<'_, S> {
    /// Adds the units of the `mixed` relationships until there are at least `max` relationships, or the next unit does not fit.
    fn add_units(
        &self,
        chosen: &mut BTreeSet<Relationship>,
        mixed: BTreeSet<Relationship>,
        max: usize,
    ) -> Result<(), Stop> {
        let unit = self.unit()?;
        for one in mixed {
            if chosen.len() >= max || chosen.contains(&one) {
                continue;
            }
            let room = limit::ENDED_BY_FILTER_MAX - chosen.len();
            let together = self.unit_of(unit, &one, room + 1)?;
            if together.len() <= room {
                chosen.extend(together);
            } else if chosen.is_empty() {
                return Err(Refusal::NoSafeStep { relation: one.relation, max: room as u64 }.into());
            } else {
                break;
            }
        }
        Ok(())
    }

    /// Returns up to `max` of the relationships that must be deleted together with `one`, including itself.
    fn unit_of(&self, unit: Unit, one: &Relationship, max: usize) -> Read<BTreeSet<Relationship>> {
        let mut filter = self.filter.clone();
        match unit {
            Unit::Relationship => return Ok([one.clone()].into()),
            Unit::All => return self.matches(is_mixed, max),
            Unit::Subject => filter.subject = Some(SubjectFilter::from(&one.subject)),
            Unit::Resource => {
                filter.resource_type = Some(one.resource.object_type.clone());
                filter.resource_key = Some(one.resource.key.clone());
                filter.resource_prefix = None;
            }
        }
        let is_wanted = |tuple: &Tuple| is_mixed(self.classifier.uses(&tuple.relationship));
        let tuples = self.context.state.tuples_where(self.context.tenant, &filter, max, &is_wanted)?;
        Ok(tuples.into_iter().map(|tuple| tuple.relationship).collect())
    }

    fn unit(&self) -> Read<Unit> {
        let Context { state, tenant, .. } = *self.context;
        let mut present = Vec::new();
        for (filter, uses) in self.filters(is_mixed) {
            if !state.relationships(tenant, &filter, 1)?.is_empty() {
                present.push((filter, uses));
            }
        }
        // A subject leaves a single userset once, in any order. With several models it could leave under one before another.
        if let [(TupleFilter { resource_type: Some(_), resource_key: Some(_), .. }, uses)] = present.as_slice()
            && !uses.has(Use::Followed)
            && self.classifier.schemas().len() <= 1
        {
            return Ok(Unit::Relationship);
        }
        if self.affects_only_resources(&present)? {
            return Ok(Unit::Resource);
        }
        let is_set = |tuple: &Tuple| !matches!(tuple.relationship.subject, Subject::Object(_));
        for (filter, uses) in &present {
            if uses.has(Use::Followed) || !state.tuples_by_shape(tenant, filter, 1, &is_set)?.is_empty() {
                return Ok(Unit::All);
            }
        }
        Ok(Unit::Subject)
    }

    /// Returns whether the relations are of several resources, which no check of another resource can reach.
    fn affects_only_resources(&self, relations: &[(TupleFilter, Uses)]) -> Read<bool> {
        let Context { state, tenant, .. } = *self.context;
        let schemas = self.classifier.schemas();
        if schemas.is_empty() || self.filter.resource_key.is_some() {
            return Ok(false);
        }
        let types: BTreeSet<_> = relations.iter().filter_map(|(filter, _)| filter.resource_type.as_ref()).collect();
        let mut allowed = schemas.iter().flat_map(Schema::stored_relations).flat_map(|(.., it)| &it.subjects);
        if allowed.any(|subject| types.contains(&subject.object_type)) {
            return Ok(false);
        }
        let mut named = strictly_eligible(state, tenant)?;
        named.extend(state.locks(tenant)?.one_of_each_kind().map(|lock| lock.target.as_subject().clone()));
        for of in &types {
            named.extend(state.granted_usersets(tenant, of)?);
        }
        Ok(!named.iter().any(|it| matches!(it, Subject::Userset { object, .. } if types.contains(&object.object_type))))
    }

    /// Returns up to `max` matches in the selected relations.
    fn matches(&self, is_selected: fn(Uses) -> bool, max: usize) -> Read<BTreeSet<Relationship>> {
        let mut found = BTreeSet::new();
        for (filter, _) in self.filters(is_selected) {
            if found.len() < max {
                found.extend(self.context.state.relationships(self.context.tenant, &filter, max - found.len())?);
            }
        }
        Ok(found)
    }

    /// A filter for each relation lets the scans skip the other relations, and resume where the last step ended.
    fn filters(&self, is_selected: fn(Uses) -> bool) -> Vec<(TupleFilter, Uses)> {
        let wanted = self.filter;
        let mut filters = Vec::new();
        for ((of, relation), uses) in self.classifier.relations() {
            if is_selected(*uses)
                && (of.is_none() || wanted.resource_type.is_none() || wanted.resource_type == *of)
                && wanted.relation.as_ref().is_none_or(|wanted| wanted == relation)
            {
                let resource_type = of.as_ref().or(wanted.resource_type.as_ref()).cloned();
                filters
                    .push((TupleFilter { resource_type, relation: Some(relation.clone()), ..wanted.clone() }, *uses));
            }
        }
        filters
    }
}

fn is_mixed(uses: Uses) -> bool {
    uses.gives() && uses.takes()
}
