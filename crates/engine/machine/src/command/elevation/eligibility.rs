//! Ends the grants of strict entitlements whose holders a command takes out of the eligible groups.
//!
//! The rule reads a command's effects, so it covers every command that deletes or narrows a relationship, including expiries.
//!
//! INVARIANT: a grant ends here only if its role is that of a strict entitlement and the write set
//! [covers its holder](WriteSet::strict_holders). The pending-write overlay relies on both.

use std::collections::{BTreeMap, BTreeSet};

use portcullis_model::{
    Entitlement, EntitlementId, Grant, GrantFilter, GrantId, Object, Reason, Relationship, Subject, SubjectFilter,
    TenantId, Tuple, TupleFilter, limit,
};

use super::Group;
use super::membership::{Memberships, Written};
use crate::command::{Context, Stop, revoke};
use crate::impact::strictly_eligible;
use crate::membership::{Bound, Graph};
use crate::{Effect, Read, State, StrictHolders, WriteSet};

/// The number of affected subjects up to which their grants are looked up, instead of those of every strict entitlement.
const LOOKUPS_MAX: usize = 1_000;

/// Returns the revocations that follow from a command's effects. Never refuses, because a removal must always commit.
pub(crate) fn end_ineligible<S: State>(
    context: &Context<'_, S>,
    write_set: &WriteSet,
    effects: &[Effect],
) -> Read<Vec<Effect>> {
    let mut ended = Vec::new();
    if write_set.may_remove.is_empty() {
        return Ok(ended);
    }
    let tenants: BTreeSet<&TenantId> = effects
        .iter()
        .filter_map(|effect| {
            if let Effect::DeleteRelationship { tenant, .. } | Effect::PutTuple { tenant, .. } = effect {
                Some(tenant)
            } else {
                with_new_model(effect)
            }
        })
        .collect();
    for tenant in tenants {
        if context.state.has_strict_entitlements(tenant)? {
            ended.extend(in_tenant(&Context { tenant, ..*context }, write_set, effects)?);
        }
    }
    Ok(ended)
}

/// Returns the store that an effect adds a model to. The model may ignore any membership.
fn with_new_model(effect: &Effect) -> Option<&TenantId> {
    if let Effect::OpenFga { tenant, put: crate::openfga::Put::Model(_) } = effect { Some(tenant) } else { None }
}

#[expect(clippy::wildcard_enum_match_arm, reason = "only relationships make members")]
fn in_tenant<S: State>(context: &Context<'_, S>, write_set: &WriteSet, effects: &[Effect]) -> Read<Vec<Effect>> {
    let mut written = Written::new();
    let mut narrowed = BTreeSet::<&Relationship>::new();
    let mut changed: BTreeSet<&GrantId> = BTreeSet::new();
    for effect in effects {
        let (relationship, tuple) = match effect {
            Effect::PutRelationship { tenant, relationship } if tenant == context.tenant => {
                (relationship, Some(Tuple::from(relationship.clone())))
            }
            Effect::PutTuple { tenant, tuple } if tenant == context.tenant => {
                // A new caveat or expiration can end an existing membership.
                if context.state.has_relationship(tenant, &tuple.relationship)? {
                    narrowed.insert(&tuple.relationship);
                }
                (&tuple.relationship, Some((**tuple).clone()))
            }
            Effect::DeleteRelationship { tenant, relationship } if tenant == context.tenant => {
                narrowed.insert(relationship);
                (relationship, None)
            }
            Effect::PutGrant { tenant, grant } if tenant == context.tenant => {
                changed.insert(&grant.id);
                continue;
            }
            _ => continue,
        };
        written.entry(&relationship.subject).or_default().insert(relationship, tuple);
    }
    let is_of_group = |relationship: &Relationship| !matches!(relationship.subject, Subject::Object(_));
    // Sharing a resource with a group is common, and undoing it must not make every holder's groups be resolved.
    if !leads_to_eligible(context, narrowed.iter().copied().filter(|one| is_of_group(one)))? {
        narrowed.retain(|one| !is_of_group(one));
    }
    let subjects: BTreeSet<&Subject> = narrowed.into_iter().map(|relationship| &relationship.subject).collect();
    let mut ended = Vec::new();
    let after = After::new(context, effects, written)?;
    let candidates = if effects.iter().any(|effect| with_new_model(effect) == Some(context.tenant)) {
        strict_grants(context, &|_| true)?
    } else {
        candidates(context, &subjects)?
    };
    let declared = write_set.strict_holders(context.tenant);
    for (id, grants) in candidates {
        let Some(entitlement) = context.state.entitlement(context.tenant, &id)? else { continue };
        for grant in grants {
            let Subject::Object(holder) = &grant.subject else { continue };
            let is_bound = is_under(&grant, &entitlement) && grant.role == entitlement.policy.role;
            if !is_bound || changed.contains(&grant.id) || after.is_eligible(context, &entitlement, holder)? {
                continue;
            }
            // A restore may repeat, as a replacement, what the command only created.
            if declared.contains(&StrictHolders::All) || declared.contains(&StrictHolders::One(holder)) {
                ended.extend(end(context, &id, vec![grant]));
            }
        }
    }
    Ok(ended)
}

/// Returns whether any of the relationships may be on a path to a group that is eligible under a strict entitlement.
fn leads_to_eligible<'a, S: State>(
    context: &Context<'_, S>,
    relationships: impl Iterator<Item = &'a Relationship>,
) -> Read<bool> {
    let Context { state, tenant, .. } = context;
    let group = |one: &Relationship| Subject::Userset { object: one.resource.clone(), relation: one.relation.clone() };
    let mut known: BTreeSet<Subject> = relationships.map(group).collect();
    if known.is_empty() {
        return Ok(false);
    }
    let eligible = strictly_eligible(context.state, tenant)?;
    let mut pending: Vec<Subject> = known.iter().cloned().collect();
    let mut budget = limit::MEMBERSHIPS_MAX;
    while let Some(subject) = pending.pop() {
        if eligible.contains(&subject) {
            return Ok(true);
        }
        let filter = TupleFilter { subject: Some(SubjectFilter::from(&subject)), ..TupleFilter::default() };
        let above = state.relationships(tenant, &filter, budget + 1)?;
        let Some(left) = budget.checked_sub(above.len()) else { return Ok(true) };
        budget = left;
        pending.extend(above.iter().map(group).filter(|group| known.insert(group.clone())));
    }
    Ok(false)
}

/// Returns the live grants, by strict entitlement, whose holders may be among the subjects or their members.
fn candidates<S: State>(
    context: &Context<'_, S>,
    subjects: &BTreeSet<&Subject>,
) -> Read<BTreeMap<EntitlementId, Vec<Grant>>> {
    let Context { state, tenant, .. } = context;
    let mut found: BTreeMap<EntitlementId, Vec<Grant>> = BTreeMap::new();
    let Some(members) = members(context, subjects)? else {
        let has_group = subjects.iter().any(|subject| !matches!(subject, Subject::Object(_)));
        return strict_grants(context, &|grant| has_group || subjects.contains(&grant.subject));
    };
    for member in members {
        let filter = GrantFilter { subject: Some(member), ..GrantFilter::default() };
        for grant in state.live_grants(tenant, &filter, usize::MAX)? {
            if let Some(id) = state.terms(tenant, &grant.id)?.and_then(|terms| terms.entitlement)
                && state.is_strict(tenant, &id)?
            {
                found.entry(id).or_default().push(grant);
            }
        }
    }
    Ok(found)
}

/// Returns the selected live grants, by strict entitlement.
fn strict_grants<S: State>(
    context: &Context<'_, S>,
    is_selected: &dyn Fn(&Grant) -> bool,
) -> Read<BTreeMap<EntitlementId, Vec<Grant>>> {
    let Context { state, tenant, .. } = context;
    let mut found: BTreeMap<EntitlementId, Vec<Grant>> = BTreeMap::new();
    for id in state.strict_entitlements(tenant)? {
        for grant in state.grouped(tenant, &Group::Entitlement(id.clone()), usize::MAX)? {
            if let Some(grant) = state.grant(tenant, &grant)?.filter(is_selected) {
                found.entry(id.clone()).or_default().push(grant);
            }
        }
    }
    Ok(found)
}

/// Returns the objects among the subjects and their members before the command, or `None` for a wildcard or too many.
fn members<S: State>(context: &Context<'_, S>, subjects: &BTreeSet<&Subject>) -> Read<Option<BTreeSet<Subject>>> {
    let Some(mut budget) = LOOKUPS_MAX.checked_sub(subjects.len()) else { return Ok(None) };
    let mut known: BTreeSet<Subject> = subjects.iter().copied().cloned().collect();
    let mut pending: Vec<Subject> = known.iter().cloned().collect();
    while let Some(subject) = pending.pop() {
        let (object, relation) = match subject {
            Subject::Object(_) => continue,
            Subject::Wildcard(_) => return Ok(None),
            Subject::Userset { object, relation } => (object, relation),
        };
        let filter = TupleFilter {
            resource_type: Some(object.object_type),
            resource_key: Some(object.key),
            relation: Some(relation),
            ..TupleFilter::default()
        };
        let below = context.state.relationships(context.tenant, &filter, budget + 1)?;
        let Some(left) = budget.checked_sub(below.len()) else { return Ok(None) };
        budget = left;
        pending.extend(below.into_iter().map(|one| one.subject).filter(|subject| known.insert(subject.clone())));
    }
    known.retain(|subject| matches!(subject, Subject::Object(_)));
    Ok(Some(known))
}

/// Returns the revocation of a live grant whose holder is not eligible under its strict entitlement.
pub(crate) fn end_if_ineligible<S: State>(
    context: &Context<'_, S>,
    entitlement: &Entitlement,
    grant: &Grant,
) -> Read<Vec<Effect>> {
    let Subject::Object(holder) = &grant.subject else { return Ok(Vec::new()) };
    let must_end = grant.state.is_live()
        && is_under(grant, entitlement)
        && grant.role == entitlement.policy.role
        && context.state.is_strict(context.tenant, &entitlement.id)?
        && !is_eligible(context, entitlement, holder)?;
    Ok(if must_end { end(context, &entitlement.id, vec![grant.clone()]) } else { Vec::new() })
}

/// Returns whether a grant was made under the entitlement, and not under a deleted one with the same id.
pub(super) fn is_under(grant: &Grant, entitlement: &Entitlement) -> bool {
    grant.created > entitlement.created
}

/// Returns whether the holder is eligible now.
pub(super) fn is_eligible<S: State>(
    context: &Context<'_, S>,
    entitlement: &Entitlement,
    holder: &Object,
) -> Read<bool> {
    After::new(context, &[], Written::new())?.is_eligible(context, entitlement, holder)
}

/// The relationships once a command is applied, in the form that its version resolves.
enum After<'a, S> {
    V9(Written<'a>),
    Graph(Graph<'a, S>),
}

impl<'a, S: State> After<'a, S> {
    fn new(context: &Context<'a, S>, effects: &'a [Effect], written: Written<'a>) -> Read<Self> {
        let is_old = context.version < crate::old_rules::MEMBERSHIP_BOUNDS;
        Ok(if is_old { Self::V9(written) } else { Self::Graph(Graph::of(context)?.after(effects)) })
    }

    /// A holder with too many groups to resolve is not eligible.
    fn is_eligible(&self, context: &Context<'_, S>, entitlement: &Entitlement, holder: &Object) -> Read<bool> {
        let written = match self {
            Self::Graph(graph) => return graph.is_among(holder, &entitlement.policy.who, Bound::Lower),
            Self::V9(written) => written,
        };
        match Memberships::after(context.state, context.tenant, holder, context.clock, written) {
            Ok(groups) => Ok(groups.is_among(&entitlement.policy.who)),
            Err(Stop::Refused(_)) => Ok(false),
            Err(Stop::Unreadable(unreadable)) => Err(unreadable),
        }
    }
}

/// Revokes grants whose holders are not eligible. The reason is stored, so its text must not change.
pub(super) fn end<S: State>(context: &Context<'_, S>, entitlement: &EntitlementId, grants: Vec<Grant>) -> Vec<Effect> {
    let reason = Reason::new(&format!("the holder is no longer eligible under strict entitlement {entitlement}"));
    let reason = reason.expect("INVARIANT: an entitlement id is short");
    revoke(&Context { reason: Some(&reason), ..*context }, grants).1
}
