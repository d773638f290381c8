//! Random histories in `system`, checked for the rules about deleted tenants and locked callers.

use portcullis_model::{GrantFilter, Object, RequestState, Revision, Right, Subject, TenantId, TupleFilter};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;

use super::coverage::Coverage;
use super::histories::runner;
use crate::elevation::{Elevation, Put};
use crate::memory::Memory;
use crate::script::{Machine, play};
use crate::{Applied, Command, Effect, Envelope, Fatal, State};

const SETUP: &str = "clock 2026-11-01T12:00:00Z 250
in system
initialise 00112233445566778899aabbccddeeff 1
create-role owner tenant#read
create-tenant acme
create-entitlement wide owner org:o user:olga,user:lena step 1_of_user:lena
";

/// Commands, each with its caller. `N` stands for one of a few numbers.
const STEPS: &[(&str, &str)] = &[
    ("admin", "create-tenant acme"),
    ("admin", "delete-tenant acme"),
    ("admin", "write-relationships touch tenant:acme#parent@org:o"),
    ("admin", "write-relationships touch tenant:tN#parent@tenant:acme tenant:acme#member@user:uN"),
    ("admin", "create-grant gN user:olga owner tenant:acme"),
    ("admin", "create-entitlement eN owner tenant:acme user:olga step 2_of_user:lena,user:leo"),
    ("admin", "create-lock l user:lena"),
    ("admin", "delete-lock l"),
    ("admin", "deactivate-subject user:lena"),
    ("admin", "reactivate-subject user:lena"),
    ("olga", "request rN eN user:olga owner tenant:acme"),
    ("olga", "request sN wide user:olga owner tenant:acme"),
    ("olga", "request oN wide user:olga owner org:o"),
    ("lena", "request lN wide user:olga owner org:o"),
    ("lena", "approve rN user:olga owner tenant:acme"),
    ("lena", "approve oN user:olga owner org:o"),
    ("lena", "retract rN"),
    ("lena", "withdraw lN"),
    ("lena", "relinquish oN"),
];

/// Asserts the rules after each command.
struct Checked<'a>(Memory, &'a Coverage);

impl Machine for Checked<'_> {
    type State = Memory;

    fn apply(&mut self, revision: Revision, envelope: Envelope) -> Result<Applied, Fatal> {
        let (system, lena): (_, Object) = (TenantId::system(), "user:lena".parse().unwrap());
        let is_suspended = envelope.actor.caller == Subject::Object(lena.clone())
            && (!self.0.locks(&system)?.is_empty() || self.0.deactivation(&system, &lena)?.is_some());
        let applied = self.0.apply(revision, envelope)?;
        let change = &applied.change;
        if is_suspended {
            let refusal = change.result.as_ref().expect_err("a suspended caller changed another subject's access");
            if let (Command::Elevate(Elevation::End(_) | Elevation::Close(_) | Elevation::RetractReview(_)), "LOCKED") =
                (&change.command, refusal.reason())
            {
                self.1.count(change.command.name());
            }
        }
        if change.drops(&"acme".parse().unwrap()) {
            self.assert_unnamed(change.effects.as_slice());
        }
        Ok(applied)
    }

    fn state(&self) -> &Memory {
        &self.0
    }
}

impl Checked<'_> {
    fn assert_unnamed(&self, effects: &[Effect]) {
        let (state, system, scope) = (&self.0, TenantId::system(), Right::scope(&"acme".parse().unwrap()));
        let on_it = GrantFilter { scope: Some(scope.clone()), ..GrantFilter::default() };
        assert_eq!(state.live_grants(&system, &on_it, 1).unwrap(), []);
        assert!(state.entitlements(&system).unwrap().iter().all(|one| one.policy.scope != scope));
        assert_eq!(state.pending_requests_on(&system, &scope, 1).unwrap(), []);
        let relationships = state.relationships(&system, &TupleFilter::default(), usize::MAX).unwrap();
        assert_eq!(relationships, [], "every relationship of these histories names the tenant");
        assert!(state.entitlement(&system, &"wide".parse().unwrap()).unwrap().is_some());
        for effect in effects {
            match effect {
                Effect::Elevation { put: Put::Request(request), .. } => {
                    assert!(matches!(request.state, RequestState::Cancelled { .. }) && request.scope == scope);
                    self.1.count("request");
                }
                Effect::Elevation { put: Put::NoEntitlement(_), .. } => self.1.count("entitlement"),
                Effect::DeleteRelationship { .. } => self.1.count("relationship"),
                _ => {}
            }
        }
    }
}

#[test]
fn a_deleted_tenant_leaves_no_way_to_rights_and_a_locked_caller_changes_nothing_of_others() {
    let coverage = Coverage::default();
    let tested = runner(100).run(&vec((select(STEPS), 0..2_u8), 60..120), |steps| {
        let line = |((caller, command), nth): &((&str, &str), u8)| {
            format!("as user:{caller}\n{}", command.replace('N', &nth.to_string()))
        };
        let script = SETUP.to_owned() + &steps.iter().map(line).collect::<Vec<_>>().join("\n");
        prop_assert!(play(&script, || Checked(Memory::default(), &coverage)).is_ok());
        Ok(())
    });
    tested.unwrap();
    for what in ["request", "entitlement", "relationship", "EndGrant", "CloseAccessRequest", "RetractReview"] {
        assert!(coverage.of(what) > 0, "no history reached `{what}`: {coverage:?}");
    }
}

#[test]
fn deleting_a_tenant_ends_the_strict_grants_on_tenants_below_it() {
    let state = super::scripts::state_after(&format!(
        "{SETUP}write-relationships create tenant:branch#parent@tenant:acme
strict yes create-entitlement near owner tenant:acme user:olga
create-entitlement lax owner tenant:acme user:olga
as user:olga
request own near user:olga owner tenant:acme
request below near user:olga owner tenant:branch
request kept lax user:olga owner tenant:branch
as user:admin
delete-tenant acme
"
    ));
    let live = state.live_grants(&TenantId::system(), &GrantFilter::default(), 10).unwrap();
    assert_eq!(live.iter().map(|grant| grant.id.as_str()).collect::<Vec<_>>(), ["kept"]);
}
