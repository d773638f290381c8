//! Tests that every loss of access in a tenant is recorded, whichever command causes it.

use std::collections::BTreeSet;

use portcullis_model::{
    GrantFilter, GrantState, Object, PermissionPattern, Relationship, Role, RoleId, Subject, TenantId, Tuple,
    TupleFilter,
};
use portcullis_schema::Schema;
use proptest::prelude::*;

use super::coverage::Coverage;
use super::histories::{history, runner, walk};
use crate::command::check_tuple;
use crate::generator::{SCOPES, TENANTS};
use crate::memory::Memory;
use crate::{Effect, State, old_rules};

const CASES: u32 = 200;
const WHO: [&str; 3] = ["user:a", "user:ab", "user:other"];

/// Subject, object and permission triples.
type Held = BTreeSet<(Subject, Object, PermissionPattern)>;

#[test]
fn every_loss_of_access_is_recorded() {
    let coverage = Coverage::default();
    let tested = runner(CASES).run(&history(), |history| {
        walk(history, |moment| {
            if moment.envelope.version < old_rules::HOLDINGS {
                return Ok(());
            }
            for tenant in TENANTS.iter().map(|tenant| tenant.parse::<TenantId>().unwrap()) {
                // Skip tenants that this command created or deleted.
                if tenant == TenantId::system()
                    || moment.before.tenant(&tenant).unwrap() != moment.after.tenant(&tenant).unwrap()
                {
                    continue;
                }
                let is_less = !held(moment.before, &tenant).is_subset(&held(moment.after, &tenant));
                let mut noted = moment.applied.change.effects.iter();
                let is_noted = noted.any(|effect| matches!(effect, Effect::HoldingsReduced(of, _) if *of == tenant));
                prop_assert!(is_noted || !is_less, "{:?}", moment.envelope.command);
                let revision = moment.after.holdings_reduced(&tenant).unwrap();
                prop_assert_eq!(is_noted, revision == moment.applied.change.revision);
                coverage.count(if is_less { "less" } else { "no less" });
            }
            Ok(())
        })?;
        Ok(())
    });
    tested.unwrap();
    println!("somebody has less {} times", coverage.of("less"));
    assert!(coverage.of("less") >= CASES / 2, "hardly anything is taken away");
}

/// Returns all access that grants give with certainty.
fn held(state: &Memory, tenant: &TenantId) -> Held {
    let model = state.schema(tenant).unwrap().filter(Schema::is_model);
    let mut tuples = state.tuples_where(tenant, &TupleFilter::default(), usize::MAX, &|_| true).unwrap();
    tuples.retain(|tuple| model.as_ref().is_none_or(|model| check_tuple(model, tuple).is_ok()));
    let locks = state.locks(tenant).unwrap();
    let grants = state.live_grants(tenant, &GrantFilter::default(), usize::MAX).unwrap();
    let mut held = Held::new();
    for who in WHO.map(|who| who.parse::<Subject>().unwrap()) {
        for scope in SCOPES.iter().map(|scope| scope.parse::<Object>().unwrap()) {
            let reached = |certainly| {
                let everybody = Subject::Wildcard("user".parse().unwrap());
                let mut reached = above(&tuples, vec![who.clone(), everybody], "member", certainly);
                let scopes = above(&tuples, vec![Subject::Object(scope.clone())], "parent", certainly);
                reached.extend(scopes.iter().cloned());
                (reached, scopes)
            };
            // A subject that may be locked has no certain access.
            if locks.iter().any(|lock| reached(false).0.contains(lock.target.as_subject())) {
                continue;
            }
            let (reached, scopes) = reached(true);
            for grant in grants.iter().filter(|grant| grant.state == GrantState::Active) {
                if reached.contains(&grant.subject) && scopes.contains(&Subject::Object(grant.scope.clone())) {
                    let patterns = patterns(state, tenant, &grant.role);
                    held.extend(patterns.into_iter().map(|pattern| (who.clone(), scope.clone(), pattern)));
                }
            }
        }
    }
    held
}

/// Returns the closure of a relation: the groups of a member, or the ancestors of an object.
fn above(tuples: &[Tuple], start: Vec<Subject>, relation: &str, certainly: bool) -> BTreeSet<Subject> {
    let (mut reached, mut waiting) = (BTreeSet::new(), start);
    while let Some(next) = waiting.pop() {
        if !reached.insert(next.clone()) {
            continue;
        }
        for Tuple { relationship, qualifier } in tuples {
            let Relationship { resource, relation: by, subject } = relationship;
            let leads = by.as_str() == relation && (qualifier.is_none() || !certainly);
            match relation {
                "member" if leads && *subject == next => {
                    waiting.push(Subject::Userset { object: resource.clone(), relation: by.clone() });
                }
                "parent" if leads && Subject::Object(resource.clone()) == next => waiting.push(subject.clone()),
                _ => {}
            }
        }
    }
    reached
}

/// Returns a role's own and inherited permissions.
fn patterns(state: &Memory, tenant: &TenantId, role: &RoleId) -> BTreeSet<PermissionPattern> {
    let Some(Role { mut permissions, inherits, .. }) = state.role(tenant, role).unwrap() else { return [].into() };
    for inherited in inherits {
        permissions.extend(patterns(state, tenant, &inherited));
    }
    permissions
}
