//! Offboarding without [marks](crate::command::offboarding::departure::has_marks): a relationship is deleted, or stays as it is.

use portcullis_model::{Object, RelationName, Relationship, Subject, SubjectFilter, TupleFilter, limit};
use portcullis_schema::{Schema, is_restricting_link};

use crate::command::offboarding::offboard_subject::Batch;
use crate::command::relationships::delete_tuples::step;
use crate::command::{Context, Links, OffboardSubject, Stop, of_resource};
use crate::invariant::lock_paths::LockPaths;
use crate::membership::GraphSource;
use crate::{Effect, Read, Refusal, State, old_rules};

/// The relationships of an object that its removal leaves in place.
pub(crate) struct Kept<'a> {
    paths: LockPaths<'a>,
    /// The schemas whose restricting links are kept, if any are.
    schemas: Option<Vec<Schema>>,
}

/// Returns the deletions that fit into the batch. `has_effects` says whether the command ends anything else.
pub(crate) fn delete<S: State>(
    context: &Context<'_, S>,
    command: &OffboardSubject,
    links: Links,
    batch: &mut Batch,
    has_effects: bool,
) -> Result<Vec<Effect>, Stop> {
    let (kept, filter) = (Kept::of(context, &command.subject, links)?, command.relationships());
    let stored = kept.others(context, &filter, batch.left + 1)?;
    let mut relationships = batch.take(stored);
    // The deactivation does not cover those whom an arrow bans through the subject, such as the members of a team.
    if batch.more && context.version >= old_rules::SAFE_STEPS && step::may_free_others(context, &relationships)? {
        (relationships, batch.more) = match kept.safe_step(context, &filter, relationships) {
            // Everything else ends first, and the next batch is refused.
            Err(Stop::Refused(_)) if has_effects => (Vec::new(), true),
            selected => selected?,
        };
    }
    let delete = |relationship| Effect::DeleteRelationship { tenant: context.tenant.clone(), relationship };
    Ok(relationships.into_iter().map(delete).collect())
}

impl<'a> Kept<'a> {
    pub(crate) fn of<S: State>(context: &Context<'_, S>, object: &'a Object, links: Links) -> Read<Self> {
        let schemas = (links == Links::Keep).then(|| context.state.schemas_of(context.tenant)).transpose()?;
        Ok(Self { paths: LockPaths::through(context, object)?, schemas })
    }

    pub(crate) fn contains(&self, link: &Relationship) -> bool {
        self.paths.lock_on(link).is_some() || self.schemas.as_ref().is_some_and(|it| is_restricting_link(it, link))
    }

    fn is_empty(&self) -> bool {
        self.paths.is_empty() && self.schemas.is_none()
    }

    /// Returns the relationships to delete instead of `first`, and whether any remain.
    fn safe_step<S: State>(
        &self,
        context: &Context<'_, S>,
        filter: &TupleFilter,
        first: Vec<Relationship>,
    ) -> Result<(Vec<Relationship>, bool), Stop> {
        if self.is_empty() {
            return step::select(context, filter, first);
        }
        // No filter leaves out what is kept, so the rest goes at once.
        let max = limit::ENDED_BY_FILTER_MAX;
        let all = self.others(context, filter, max + 1)?;
        if all.len() > max {
            return Err(Refusal::FilterTooWide { max: max as u64 }.into());
        }
        Ok((all, false))
    }

    fn others<S: State>(&self, context: &Context<'_, S>, filter: &TupleFilter, max: usize) -> Read<Vec<Relationship>> {
        let Context { state, tenant, .. } = *context;
        if self.is_empty() {
            // Only this scan resumes where the previous batch ended.
            return state.relationships(tenant, filter, max);
        }
        state.links_of(tenant, filter, max, &|link| !self.contains(link))
    }
}

/// Returns the deletions of a SCIM group's next members and memberships of other groups, and whether more remain.
pub(crate) fn dissolve<S: State>(
    context: &Context<'_, S>,
    (group, relation): (&Object, &RelationName),
    max: usize,
) -> Result<(Vec<Effect>, bool), Stop> {
    let members = TupleFilter { relation: Some(relation.clone()), ..of_resource(group) };
    let subject = SubjectFilter::from(&Subject::Userset { object: group.clone(), relation: relation.clone() });
    let parents = TupleFilter { resource_key: None, subject: Some(subject), ..members.clone() };
    let mut found = context.state.relationships(context.tenant, &members, max + 1)?;
    if found.len() <= max {
        // A group that contains itself matches both filters.
        let parents = context.state.relationships(context.tenant, &parents, max + 2)?;
        found.extend(parents.into_iter().filter(|membership| membership.resource != *group));
    }
    if context.version < old_rules::LOCKED_GROUP_DELETION {
        old_rules::locks::check_group_deletion(context, group, &found, &parents)?;
    }
    let more = found.len() > max;
    let delete = |relationship| Effect::DeleteRelationship { tenant: context.tenant.clone(), relationship };
    Ok((found.into_iter().take(max).map(delete).collect(), more))
}
