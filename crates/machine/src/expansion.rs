//! Detects callers that expand their own access.

use portcullis_model::{
    Clock, Grant, GrantFilter, Object, Relationship, Role, RoleId, Subject, TenantId, Verified, limit,
};

use crate::elevation::{Put, memberships};
use crate::membership::{Bound, Graph};
use crate::{Change, Effect, Read, State};

/// Returns the object through which the author of a change gained access: `grant:g-1`, `role:editor`, or a group that
/// they joined. `earlier` returns a role as it was before the change, if known. `state` is the state after the change,
/// or a later one.
///
/// Access requests and the cluster's internal commands are ignored.
pub fn expansion<S: State>(
    state: &S,
    change: &Change,
    earlier: impl Fn(&TenantId, &RoleId) -> Option<Role>,
) -> Read<Option<Object>> {
    let Subject::Object(who) = change.actor.person() else { return Ok(None) };
    let is_request = |effect: &Effect| matches!(effect, Effect::Elevation { put: Put::Request(_), .. });
    if change.actor.verified == Verified::Internal || change.effects.iter().any(is_request) {
        return Ok(None);
    }
    let person = Person { state, who, clock: Clock { reading: change.at, error_ms: 0 } };
    for effect in &change.effects {
        let by = match effect {
            Effect::PutGrant { tenant, grant } if grant.created == grant.modified => person.by_grant(tenant, grant)?,
            Effect::PutRole { tenant, role } if role.created != role.modified => {
                let is_more = earlier(tenant, &role.id).is_none_or(|earlier| adds(&earlier, role));
                if is_more { person.by_role(tenant, &role.id)? } else { None }
            }
            Effect::PutRelationship { tenant, relationship } => person.by_group(tenant, relationship)?,
            Effect::PutTuple { tenant, tuple } => person.by_group(tenant, &tuple.relationship)?,
            _ => None,
        };
        if by.is_some() {
            return Ok(by);
        }
    }
    Ok(None)
}

/// Returns whether a role gained a permission or an inherited role.
fn adds(earlier: &Role, role: &Role) -> bool {
    !role.permissions.is_subset(&earlier.permissions) || !role.inherits.is_subset(&earlier.inherits)
}

/// The author of the change.
struct Person<'a, S> {
    state: &'a S,
    who: &'a Object,
    clock: Clock,
}

impl<S: State> Person<'_, S> {
    fn by_grant(&self, tenant: &TenantId, grant: &Grant) -> Read<Option<Object>> {
        let is_own = match &grant.subject {
            Subject::Object(subject) => subject == self.who,
            group => Graph::new(self.state, tenant, self.clock)?.is_member(self.who, group, Bound::Upper)?,
        };
        Ok(is_own.then(|| object("grant", grant.id.as_str())))
    }

    fn by_role(&self, tenant: &TenantId, role: &RoleId) -> Read<Option<Object>> {
        let filter = GrantFilter { role: Some(role.clone()), ..GrantFilter::default() };
        let holders = || {
            let grants = self.state.live_grants(tenant, &filter, limit::ENDED_BY_FILTER_MAX)?;
            Ok(grants.into_iter().map(|grant| grant.subject).collect())
        };
        for subject in memberships(self.state, tenant, self.who, self.clock, &holders)?.iter() {
            if self.has_grant(tenant, subject, Some(role))? {
                return Ok(Some(object("role", role.as_str())));
            }
        }
        Ok(None)
    }

    /// Joining a group gives access only if the group has a grant.
    fn by_group(&self, tenant: &TenantId, relationship: &Relationship) -> Read<Option<Object>> {
        let Relationship { resource, relation, subject } = relationship;
        if !matches!(subject, Subject::Object(subject) if subject == self.who) {
            return Ok(None);
        }
        let group = Subject::Userset { object: resource.clone(), relation: relation.clone() };
        Ok(self.has_grant(tenant, &group, None)?.then(|| resource.clone()))
    }

    fn has_grant(&self, tenant: &TenantId, subject: &Subject, role: Option<&RoleId>) -> Read<bool> {
        let filter = GrantFilter { subject: Some(subject.clone()), role: role.cloned(), scope: None };
        Ok(!self.state.live_grants(tenant, &filter, 1)?.is_empty())
    }
}

fn object(object_type: &str, id: &str) -> Object {
    format!("{object_type}:{id}").parse().expect("INVARIANT: an id of a role or a grant is one of an object, too")
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use portcullis_model::Revision;

    use super::*;
    use crate::memory::Memory;
    use crate::script::{Machine, play};
    use crate::{Applied, Envelope, Fault};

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
            let earlier = |tenant: &TenantId, role: &RoleId| before.role(tenant, role).unwrap();
            if let Some(by) = expansion(&self.memory, &applied.change, earlier)? {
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
create-grant g5 node:1 viewer folder:q3";
        let noted = RefCell::default();
        println!("{}", play(script, || Noting { memory: Memory::default(), noted: &noted }).unwrap());
        let expected = ["5 grant:g2", "6 role:viewer", "10 grant:g3", "11 role:editor", "13 grant:g4", "14 group:eng"];
        assert_eq!(noted.into_inner(), expected);
    }
}
