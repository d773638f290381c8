//! Detects callers that expand their own access.

mod authors;
mod groups;
mod prefilter;

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use portcullis_model::{
    Clock, Grant, GrantFilter, Object, Relationship, Role, RoleId, Subject, TenantId, Verified, limit,
};

use crate::elevation::Put;
use crate::membership::{Bound, Graph, GraphSource};
use crate::{Change, Command, Effect, Party, Read, inert_effect};
pub(crate) use authors::record_groups;
pub use authors::{AGENT_USER, AuthorGroups, authors};
use groups::GroupSearch;
use prefilter::Prefilter;

/// An author of a change has gained access.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Gain {
    pub who: Object,
    /// `grant:g-1`, `role:editor`, or an object in whose userset the author now is, such as a group.
    pub through: Object,
}

/// The state at one revision.
pub trait Holdings: GraphSource {
    /// All roles of a tenant.
    fn roles_of(&self, tenant: &TenantId) -> Read<Vec<Role>>;
    /// Whether a tenant has a role, without which it has no live grant.
    fn has_roles(&self, tenant: &TenantId) -> Read<bool>;
    /// Up to `max` live grants that match.
    fn grants_of(&self, tenant: &TenantId, filter: &GrantFilter, max: usize) -> Read<Vec<Grant>>;
    /// Up to `max` subjects of grants, whose text starts with one of the prefixes. A shorter result has those of all live grants,
    /// and may have those of earlier and later ones.
    fn holders_of(&self, tenant: &TenantId, prefixes: &BTreeSet<String>, max: usize) -> Read<BTreeSet<Subject>>;
}

/// Returns all access that the authors of a change gained through it. The states are those just before and just after the change,
/// so later changes do not affect the result.
///
/// Access requests, imports and the cluster's internal commands are ignored.
pub fn expansion<S: Holdings>(before: &S, after: &S, change: &Change) -> Read<Vec<Gain>> {
    expansion_with(before, after, change, |prefilter, search, relationship| {
        Ok(prefilter.passes(search, relationship)? && search.gives_access(relationship)?)
    })
}

/// Takes the judgement of a relationship as a parameter, so that tests can compare it with one that takes no shortcuts.
fn expansion_with<S: Holdings>(
    before: &S,
    after: &S,
    change: &Change,
    gives_access: impl Fn(&mut Prefilter<'_>, &mut GroupSearch<'_, S>, &Relationship) -> Read<bool>,
) -> Read<Vec<Gain>> {
    let clock = Clock { reading: change.at, error_ms: 0 };
    let mut gains = Vec::new();
    for Party { subject: who, groups } in authors(change) {
        let person = Person { before, after, who: &who, groups: &[], clock };
        // Without the token, storing a membership that the token also claims is a gain: it outlasts the token.
        let mut found = expansion_of(&person, change, &gives_access)?;
        if !groups.is_empty() {
            found.extend(expansion_of(&Person { groups: &groups, ..person }, change, &gives_access)?);
        }
        gains.extend(found.into_iter().map(|through| Gain { who: who.clone(), through }));
    }
    Ok(gains)
}

fn expansion_of<'c, S: Holdings>(
    person: &Person<'_, S>,
    change: &'c Change,
    gives_access: impl Fn(&mut Prefilter<'_>, &mut GroupSearch<'_, S>, &Relationship) -> Read<bool>,
) -> Read<BTreeSet<Object>> {
    let Person { before, after, .. } = *person;
    let mut found = BTreeSet::new();
    let is_request = |effect: &Effect| matches!(effect, Effect::Elevation { put: Put::Request(_), .. });
    let is_import = matches!(change.command, Command::ImportRecords(_));
    // A change of the configuration only cancels requests.
    let is_of_request =
        !matches!(change.command, Command::ApplyConfiguration(_)) && change.effects.iter().any(is_request);
    if change.actor.verified == Verified::Internal || is_import || is_of_request {
        return Ok(found);
    }
    let mut groups = BTreeMap::new();
    let mut by_group = |tenant: &'c TenantId, relationship: &Relationship| -> Read<Option<Object>> {
        // Many tenants have only relationships.
        if !after.has_roles(tenant)? {
            return Ok(None);
        }
        let (prefilter, search) = match groups.entry(tenant) {
            Entry::Occupied(shared) => shared.into_mut(),
            Entry::Vacant(shared) => {
                shared.insert((Prefilter::new(&change.effects), GroupSearch::new(person, tenant)?))
            }
        };
        Ok(gives_access(prefilter, search, relationship)?.then(|| relationship.resource.clone()))
    };
    let mut searches = BTreeMap::new();
    for effect in &change.effects {
        let by = match effect {
            Effect::PutGrant { tenant, grant } if grant.created == grant.modified => {
                person.is(tenant, &grant.subject)?.then(|| object("grant", grant.id.as_str()))
            }
            Effect::PutRole { tenant, role } if role.created != role.modified => {
                let search = match searches.entry(tenant) {
                    Entry::Occupied(search) => search.into_mut(),
                    Entry::Vacant(search) => search.insert(RoleSearch::new(before, after, tenant)?),
                };
                person.by_role(tenant, role, search)?
            }
            // Deleting an exclusion makes a member too.
            Effect::PutRelationship { tenant, relationship } | Effect::DeleteRelationship { tenant, relationship } => {
                by_group(tenant, relationship)?
            }
            Effect::PutTuple { tenant, tuple } => by_group(tenant, &tuple.relationship)?,
            Effect::PutTenant(_)
            | Effect::DropTenant(_)
            | Effect::PutRole { .. }
            | Effect::DeleteRole { .. }
            | Effect::PutGrant { .. }
            | Effect::PutSchema { .. }
            | Effect::Trust(_)
            | Effect::PutQuotas { .. }
            | Effect::PutNotBefore { .. }
            | Effect::Elevation { .. }
            | Effect::PutLock { .. }
            | Effect::DeleteLock { .. }
            | Effect::Webhook { .. }
            | Effect::EraseSubject { .. }
            | Effect::PutRisk { .. }
            | Effect::DeleteRisk { .. }
            | Effect::PutDeactivation { .. }
            | Effect::DeleteDeactivation { .. }
            | Effect::Import { .. }
            | Effect::PutRoute { .. }
            | Effect::DeleteRoute { .. }
            | Effect::Idp { .. }
            | Effect::Move { .. }
            | Effect::OpenFga { .. }
            | inert_effect!() => None,
        };
        found.extend(by);
    }
    Ok(found)
}

/// An author of the change.
struct Person<'a, S> {
    before: &'a S,
    after: &'a S,
    who: &'a Object,
    /// The groups in the author's token.
    groups: &'a [Object],
    clock: Clock,
}

/// What the searches for the holders of changed roles share. One change can write thousands of roles.
struct RoleSearch {
    before: BTreeMap<RoleId, Role>,
    /// The direct heirs of each role.
    heirs: BTreeMap<RoleId, Vec<RoleId>>,
    /// The roles that the author is known to hold.
    held: BTreeSet<RoleId>,
    /// The roles that the author holds neither directly nor through an heir.
    unheld: BTreeSet<RoleId>,
}

impl RoleSearch {
    fn new<S: Holdings>(before: &S, after: &S, tenant: &TenantId) -> Read<Self> {
        let mut heirs: BTreeMap<RoleId, Vec<RoleId>> = BTreeMap::new();
        for role in after.roles_of(tenant)? {
            for parent in role.inherits {
                heirs.entry(parent).or_default().push(role.id.clone());
            }
        }
        let before = before.roles_of(tenant)?.into_iter().map(|role| (role.id.clone(), role)).collect();
        Ok(Self { before, heirs, held: BTreeSet::new(), unheld: BTreeSet::new() })
    }
}

impl<'a, S: Holdings> Person<'a, S> {
    fn graph(&self, state: &'a S, tenant: &'a TenantId) -> Read<Graph<'a, S>> {
        Ok(Graph::new(state, tenant, self.clock)?.with_token_groups(self.groups))
    }

    /// Returns whether the author may be `subject`, or a member of it.
    fn is(&self, tenant: &'a TenantId, subject: &Subject) -> Read<bool> {
        match subject {
            Subject::Object(object) => Ok(object == self.who),
            Subject::Userset { .. } | Subject::Wildcard(_) => {
                self.graph(self.after, tenant)?.is_member(self.who, subject, Bound::Upper)
            }
        }
    }

    /// A role that gains something gives it to its own holders, and to those of every role that inherits it.
    fn by_role(&self, tenant: &'a TenantId, role: &Role, search: &mut RoleSearch) -> Read<Option<Object>> {
        let is_covered_by = |earlier: &Role| {
            role.permissions.is_subset(&earlier.permissions) && role.inherits.is_subset(&earlier.inherits)
        };
        if search.before.get(&role.id).is_some_and(is_covered_by) {
            return Ok(None);
        }
        let graph = self.graph(self.after, tenant)?;
        let mut ahead = vec![&role.id];
        let mut seen = BTreeSet::new();
        while let Some(next) = ahead.pop() {
            if search.unheld.contains(next) || !seen.insert(next.clone()) {
                continue;
            }
            let is_held = search.held.contains(next) || {
                let filter = GrantFilter { role: Some(next.clone()), ..GrantFilter::default() };
                let grants = self.after.grants_of(tenant, &filter, limit::ENDED_BY_FILTER_MAX)?;
                graph.is_among(self.who, grants.iter().map(|grant| &grant.subject), Bound::Upper)?
            };
            if is_held {
                search.held.extend([next.clone(), role.id.clone()]);
                return Ok(Some(object("role", role.id.as_str())));
            }
            ahead.extend(search.heirs.get(next).into_iter().flatten());
        }
        search.unheld.extend(seen);
        Ok(None)
    }
}

fn object(object_type: &str, id: &str) -> Object {
    format!("{object_type}:{id}").parse().expect("INVARIANT: an id of a role or a grant is one of an object, too")
}

#[cfg(test)]
mod tests;
