//! Detects callers that expand their own access.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use portcullis_model::{
    Clock, Grant, GrantFilter, Object, Relationship, Role, RoleId, Subject, SubjectFilter, TenantId, TupleFilter,
    Verified, Which, limit,
};
use portcullis_schema::{Definition, Expression, Mode};

use crate::elevation::Put;
use crate::membership::{Bound, Graph, GraphSource};
use crate::{Change, Command, Effect, Read, inert_effect};

/// The state at one revision.
pub trait Holdings: GraphSource {
    /// All roles of a tenant.
    fn roles_of(&self, tenant: &TenantId) -> Read<Vec<Role>>;
    /// Whether a tenant has a role, without which it has no live grant.
    fn has_roles(&self, tenant: &TenantId) -> Read<bool>;
    /// Up to `max` live grants that match.
    fn grants_of(&self, tenant: &TenantId, filter: &GrantFilter, max: usize) -> Read<Vec<Grant>>;
}

/// Returns the object through which the author of a change gained access: `grant:g-1`, `role:editor`, or a group that
/// they joined. The states are those just before and just after the change, so later changes do not affect the result.
///
/// Access requests, imports and the cluster's internal commands are ignored.
pub fn expansion<S: Holdings>(before: &S, after: &S, change: &Change) -> Read<Option<Object>> {
    let Subject::Object(who) = change.actor.person() else { return Ok(None) };
    let is_request = |effect: &Effect| matches!(effect, Effect::Elevation { put: Put::Request(_), .. });
    let is_import = matches!(change.command, Command::ImportRecords(_));
    // A change of the configuration only cancels requests.
    let is_of_request =
        !matches!(change.command, Command::ApplyConfiguration(_)) && change.effects.iter().any(is_request);
    if change.actor.verified == Verified::Internal || is_import || is_of_request {
        return Ok(None);
    }
    let person = Person { before, after, who, clock: Clock { reading: change.at, error_ms: 0 } };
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
                person.by_group(tenant, relationship)?
            }
            Effect::PutTuple { tenant, tuple } => person.by_group(tenant, &tuple.relationship)?,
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
        if by.is_some() {
            return Ok(by);
        }
    }
    Ok(None)
}

/// The author of the change.
struct Person<'a, S> {
    before: &'a S,
    after: &'a S,
    who: &'a Object,
    clock: Clock,
}

/// What the searches for the holders of changed roles share. One change can write thousands of roles.
struct RoleSearch {
    before: BTreeMap<RoleId, Role>,
    /// The direct heirs of each role.
    heirs: BTreeMap<RoleId, Vec<RoleId>>,
    seen: BTreeSet<RoleId>,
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
        Ok(Self { before, heirs, seen: BTreeSet::new() })
    }
}

impl<S: Holdings> Person<'_, S> {
    /// Returns whether the author may be `subject`, or a member of it.
    fn is(&self, tenant: &TenantId, subject: &Subject) -> Read<bool> {
        match subject {
            Subject::Object(object) => Ok(object == self.who),
            Subject::Userset { .. } | Subject::Wildcard(_) => {
                Graph::new(self.after, tenant, self.clock)?.is_member(self.who, subject, Bound::Upper)
            }
        }
    }

    /// Returns whether an arrow follows the relationship, and its result for the author may depend on that.
    fn may_be_behind_arrow(&self, tenant: &TenantId, relationship: &Relationship) -> Read<bool> {
        let (Subject::Object(object) | Subject::Userset { object, .. }) = &relationship.subject else {
            return Ok(false);
        };
        let Some(schema) = self.after.schema_of(tenant)? else { return Ok(false) };
        let mut targets = BTreeSet::new();
        let permissions = schema.definitions().flat_map(Definition::permissions);
        for (leaf, _) in permissions.flat_map(|permission| permission.expression.leaves()) {
            let Expression::Arrow(arrow) = leaf else { continue };
            match arrow.steps.as_slice() {
                steps if steps.iter().all(|step| step.relation != relationship.relation) => {}
                [step] if step.mode == Mode::Any => {
                    targets.insert(Subject::Userset { object: object.clone(), relation: arrow.target.clone() });
                }
                // Under `all`, leaving out an object in which the author is no member gives access too.
                _ => return Ok(true),
            }
        }
        Graph::new(self.after, tenant, self.clock)?.is_among(self.who, &targets, Bound::Upper)
    }

    /// A role that gains something gives it to its own holders, and to those of every role that inherits it.
    fn by_role(&self, tenant: &TenantId, role: &Role, search: &mut RoleSearch) -> Read<Option<Object>> {
        let is_covered_by = |earlier: &Role| {
            role.permissions.is_subset(&earlier.permissions) && role.inherits.is_subset(&earlier.inherits)
        };
        if search.before.get(&role.id).is_some_and(is_covered_by) {
            return Ok(None);
        }
        let graph = Graph::new(self.after, tenant, self.clock)?;
        let mut ahead = vec![&role.id];
        while let Some(next) = ahead.pop() {
            if !search.seen.insert(next.clone()) {
                continue;
            }
            let filter = GrantFilter { role: Some(next.clone()), ..GrantFilter::default() };
            let grants = self.after.grants_of(tenant, &filter, limit::ENDED_BY_FILTER_MAX)?;
            if graph.is_among(self.who, grants.iter().map(|grant| &grant.subject), Bound::Upper)? {
                return Ok(Some(object("role", role.id.as_str())));
            }
            ahead.extend(search.heirs.get(next).into_iter().flatten());
        }
        Ok(None)
    }

    /// A relationship gives access if it makes the author a member of a userset that has a grant, however indirectly.
    fn by_group(&self, tenant: &TenantId, relationship: &Relationship) -> Read<Option<Object>> {
        let Relationship { resource, relation, subject } = relationship;
        // Many tenants have only relationships, and the searches below cost more than the write itself.
        if !self.after.has_roles(tenant)? {
            return Ok(None);
        }
        if !self.is(tenant, subject)? && !self.may_be_behind_arrow(tenant, relationship)? {
            return Ok(None);
        }
        let [before, after] = [self.before, self.after].map(|state| Graph::new(state, tenant, self.clock));
        let before = before?;
        let after = after?;
        let schema = self.after.schema_of(tenant)?;
        let is_put = self.after.qualifier_of(tenant, relationship)?.is_some();
        let mut known = BTreeSet::from([(resource.clone(), relation.clone())]);
        let mut ahead = VecDeque::from_iter(known.clone());
        while let Some((object, relation)) = ahead.pop_front() {
            let group = Subject::Userset { object: object.clone(), relation: relation.clone() };
            let filter = GrantFilter { subject: Some(group.clone()), ..GrantFilter::default() };
            // Only the written relation may have been conditional before. A permission has no lower bound.
            let is_written = (&object, &relation) == (resource, &relationship.relation);
            if !self.after.grants_of(tenant, &filter, 1)?.is_empty()
                && after.is_member(self.who, &group, Bound::Upper)?
                && !before.is_member(
                    self.who,
                    &group,
                    if is_written && is_put { Bound::Lower } else { Bound::Upper },
                )?
            {
                return Ok(Some(resource.clone()));
            }
            // A permission may include the relation, directly or through an arrow from another object.
            let definition = schema.as_ref().and_then(|schema| schema.definition(&object.object_type));
            let permissions = definition.iter().flat_map(|one| one.members()).filter(|member| member.is_permission());
            let computed = permissions.filter_map(|member| Some((object.clone(), member.name().parse().ok()?)));
            let subject = SubjectFilter {
                object_type: object.object_type.clone(),
                which: Some(Which::One(object.key.clone())),
                relation: schema.is_none().then_some(Some(relation)),
            };
            let filter = TupleFilter { subject: Some(subject), ..TupleFilter::default() };
            let above = self.after.tuples_of(tenant, &filter, limit::MEMBERSHIPS_MAX.saturating_sub(known.len()))?;
            let above = above.into_iter().map(|tuple| (tuple.relationship.resource, tuple.relationship.relation));
            ahead.extend(computed.chain(above).filter(|userset| known.insert(userset.clone())));
        }
        Ok(None)
    }
}

fn object(object_type: &str, id: &str) -> Object {
    format!("{object_type}:{id}").parse().expect("INVARIANT: an id of a role or a grant is one of an object, too")
}

#[cfg(test)]
mod tests {
    use std::cell::{Cell, RefCell};

    use portcullis_model::Revision;

    use super::*;
    use crate::memory::Memory;
    use crate::script::{Machine, play};
    use crate::{Applied, Envelope, Fault, State};

    thread_local! {
        static GRANT_SEARCHES: Cell<usize> = const { Cell::new(0) };
    }

    impl Holdings for Memory {
        fn roles_of(&self, tenant: &TenantId) -> Read<Vec<Role>> {
            Ok(self.roles(tenant))
        }

        fn has_roles(&self, tenant: &TenantId) -> Read<bool> {
            Ok(!self.roles(tenant).is_empty())
        }

        fn grants_of(&self, tenant: &TenantId, filter: &GrantFilter, max: usize) -> Read<Vec<Grant>> {
            GRANT_SEARCHES.set(GRANT_SEARCHES.get() + 1);
            self.live_grants(tenant, filter, max)
        }
    }

    /// Records each self-expansion and its cause.
    struct Noting<'a> {
        memory: Memory,
        noted: &'a RefCell<Vec<String>>,
    }

    impl Machine for Noting<'_> {
        type State = Memory;

        fn apply(&mut self, revision: Revision, envelope: Envelope) -> Result<Applied, Fault> {
            let before = self.memory.clone();
            let applied = self.memory.apply(revision, envelope)?;
            if let Some(by) = expansion(&before, &self.memory, &applied.change)? {
                self.noted.borrow_mut().push(format!("{revision} {by}"));
            }
            Ok(applied)
        }

        fn state(&self) -> &Memory {
            &self.memory
        }
    }

    #[test]
    fn self_expansion_is_detected_through_grants_roles_and_groups() {
        let script = "clock 2026-11-01T12:00:00Z 250
in system
initialise 00112233445566778899aabbccddeeff 1
in default
as user:root
create-role viewer document#view
create-role editor document#edit
create-grant g1 user:alice viewer document:plan
create-grant g2 user:root viewer document:plan
update-role viewer document#view document#edit
update-role viewer document#view
update-role editor document#view
write-relationships create group:eng#member@user:root
create-grant g3 group:eng#member editor folder:q3
update-role editor document#view document#share
write-relationships create group:eng#member@user:alice
as user:alice for user:root
create-grant g4 user:root viewer folder:q3
as user:bob
write-relationships create group:eng#member@user:bob
revoke-grants g1
as internal node:1
create-grant g5 node:1 viewer folder:q3
as user:root
write-relationships create group:eng#member@group:ops#member
as user:cy
write-relationships create group:ops#member@user:cy
write-relationships create group:eng#member@user:cy
as user:dee
write-relationships create group:own#member@user:dee
write-relationships create group:ops#member@group:own#member";
        let noted = RefCell::default();
        println!("{}", play(script, || Noting { memory: Memory::default(), noted: &noted }).unwrap());
        let expected = ["5 grant:g2", "6 role:viewer", "10 grant:g3", "11 role:editor", "13 grant:g4", "14 group:eng"];
        assert_eq!(noted.into_inner(), [&expected[..], &["18 group:ops", "21 group:ops"]].concat());
    }

    #[test]
    fn a_change_of_the_configuration_that_cancels_a_request_hides_nothing() {
        let script = "in system
initialise 00112233445566778899aabbccddeeff 1
in default
create-role viewer document#view
create-grant g user:me viewer document:plan
create-entitlement e viewer document:plan user:ann step 1_of_user:boss
as user:ann
request r e user:ann viewer document:plan
as user:me
apply-configuration update-role viewer document#edit && delete-entitlement e";
        let noted = RefCell::default();
        let played = play(script, || Noting { memory: Memory::default(), noted: &noted }).unwrap();
        assert!(played.contains("pending"), "{played}");
        assert_eq!(noted.into_inner(), ["6 role:viewer"], "{played}");
    }

    #[test]
    fn groups_are_searched_only_in_a_tenant_that_has_a_role() {
        let searches = |role: &str| {
            let script = format!(
                "in system
initialise 00112233445566778899aabbccddeeff 1
in default
as user:root
{role}
write-relationships create group:eng#member@user:root"
            );
            let noted = RefCell::default();
            play(&script, || Noting { memory: Memory::default(), noted: &noted }).unwrap();
            GRANT_SEARCHES.take()
        };
        assert_eq!(searches(""), 0);
        assert!(searches("create-role viewer document#view") > 0);
    }
}
