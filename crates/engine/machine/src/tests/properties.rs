//! Properties of every history.

use std::collections::{BTreeMap, BTreeSet};

use portcullis_model::{Grant, GrantFilter, GrantId, GrantState, Relationship, Revision, RoleId, TenantId, limit};
use proptest::prelude::*;

use super::coverage::Coverage;
use super::histories::{Moment, history, runner, walk};
use crate::envelope::Head;
use crate::generator::{GRANTS, ROLES, TENANTS};
use crate::memory::Memory;
use crate::script::Machine;
use crate::{Command, Effect, Outcome, Refusal, State, WebhookEffect};

const CASES: u32 = 400;

#[test]
fn two_machines_agree() {
    let coverage = Coverage::default();
    let tested = runner(CASES).run(&history(), |history| {
        let (mut other, mut revision) = (Memory::default(), Revision(0));
        let state = walk(history, |moment| {
            revision = Revision(revision.0 + 1);
            let again = Machine::apply(&mut other, revision, moment.envelope.clone()).unwrap();
            prop_assert_eq!(&again, moment.applied);
            coverage.count_verdict(moment);
            Ok(())
        })?;
        prop_assert_eq!(state, other);
        Ok(())
    });
    tested.unwrap();
    coverage.assert_verdicts();
}

/// A change record contains all of a command's effects. A refused command changes only idempotency records.
#[test]
fn change_records_contain_all_effects() {
    let coverage = Coverage::default();
    let tested = runner(CASES).run(&history(), |history| {
        let mut copy = Memory::default();
        let state = walk(history, |moment| {
            let Moment { before, envelope, applied, after } = moment;
            let change = &applied.change;
            prop_assert!(before.last_stamp().unwrap() <= change.at);
            prop_assert!(change.at.0 >= envelope.stamp.reading_ms);
            prop_assert_eq!(after.last_stamp().unwrap(), change.at);
            prop_assert_eq!(&change.command, &envelope.command);
            let [stored, replied] =
                [&change.result, &applied.result].map(|result| result.as_ref().map_err(Refusal::reason));
            prop_assert_eq!(stored, replied);
            copy.apply_change(change);
            let effects = || change.effects.iter().filter(|effect| !is_about_calls(effect));
            let write_set = envelope.command.write_set(&envelope.tenant);
            prop_assert!(effects().all(|effect| write_set.covers(effect)));
            let head = Head { version: envelope.version, tenant: envelope.tenant.clone() };
            if let Some(only) = head.only_tenant()
                && applied.result.is_ok()
                && change.repeats.is_none()
            {
                let mut touches = write_set.may_add.iter().chain(&write_set.may_remove);
                prop_assert!(touches.all(|touch| touch.tenant() == only));
            }
            match &applied.result {
                Err(_) => prop_assert_eq!(effects().count(), 0),
                Ok(_) if change.repeats.is_some() => prop_assert_eq!(effects().count(), 0),
                Ok(outcome) => {
                    // Access reductions are derived from the other effects.
                    let is_derived =
                        |effect: &Effect| matches!(effect, Effect::RightsReduced(_) | Effect::HoldingsReduced(..));
                    let reported = effects().filter(|effect| !is_derived(effect));
                    agree(outcome, &reported.collect::<Vec<_>>(), &envelope.tenant, after)?;
                }
            }
            coverage.count_verdict(moment);
            Ok(())
        })?;
        prop_assert_eq!(state, copy);
        Ok(())
    });
    tested.unwrap();
    coverage.assert_verdicts();
}

fn is_about_calls(effect: &Effect) -> bool {
    matches!(effect, Effect::Remember { .. } | Effect::Forget { .. })
}

/// Checks that the outcome matches the effects and the stored state.
fn agree(outcome: &Outcome, effects: &[&Effect], tenant: &TenantId, after: &Memory) -> Result<(), TestCaseError> {
    match outcome {
        Outcome::Done => {}
        Outcome::Tenant(made) => prop_assert_eq!(after.tenant(&made.id).unwrap(), Some(made.clone())),
        Outcome::Role(role) => prop_assert_eq!(after.role(tenant, &role.id).unwrap(), Some(role.clone())),
        Outcome::ElevatedRole { role, dormant } => {
            prop_assert!(after.is_elevated_only(tenant, &role.id).unwrap());
            let gives_nothing = |effect: &&&Effect| matches!(effect, Effect::PutGrant { grant, .. } if grant.state == GrantState::Dormant);
            prop_assert_eq!(effects.iter().filter(gives_nothing).count() as u64, *dormant);
        }
        Outcome::External { external, .. } => {
            prop_assert_eq!(after.external(tenant, &external.subject).unwrap(), Some((**external).clone()));
        }
        Outcome::Grant(grant) => prop_assert_eq!(after.grant(tenant, &grant.id).unwrap(), Some((**grant).clone())),
        Outcome::Request(request) => {
            prop_assert_eq!(after.access_request(tenant, &request.id).unwrap(), Some((**request).clone()));
        }
        Outcome::Entitlement(entitlement) => {
            prop_assert_eq!(after.entitlement(tenant, &entitlement.id).unwrap(), Some((**entitlement).clone()));
        }
        Outcome::DeletedObject { deleted, .. } => {
            let is_deletion = |effect: &&&Effect| matches!(effect, Effect::DeleteRelationship { .. });
            prop_assert_eq!(effects.iter().filter(is_deletion).count() as u64, *deleted);
        }
        Outcome::Imported { records, added } => prop_assert!(added <= records),
        Outcome::Deactivation(made) => prop_assert!(after.deactivation(tenant, &made.subject).unwrap().is_some()),
        Outcome::Offboarded(ended) | Outcome::OffboardedKeeping { ended, .. } => {
            prop_assert!(after.deactivation(tenant, &ended.deactivation.subject).unwrap().is_some());
        }
        Outcome::Lock(lock) => prop_assert_eq!(after.lock(tenant, &lock.id).unwrap(), Some((**lock).clone())),
        Outcome::AccessReview(review) => {
            prop_assert_eq!(after.access_review(tenant, &review.id).unwrap(), Some((**review).clone()));
        }
        Outcome::Leases(leases) => prop_assert_eq!(after.leases().unwrap(), (**leases).clone()),
        Outcome::Grants(ids) => {
            let put = effects.iter().filter_map(|effect| match effect {
                Effect::PutGrant { grant, .. } => Some(&grant.id),
                _ => None,
            });
            prop_assert!(put.eq(ids));
        }
        Outcome::Redelivered { events } => {
            let due = |effect: &&&Effect| matches!(effect, Effect::Webhook { effect: WebhookEffect::PutLetter(letter), .. } if letter.is_due);
            prop_assert_eq!(effects.iter().filter(due).count() as u64, *events);
        }
        Outcome::Deleted { deleted, .. } => {
            let all = effects.iter().all(|effect| matches!(effect, Effect::DeleteRelationship { .. }));
            prop_assert!(all, "it does nothing but delete");
            prop_assert_eq!(effects.len() as u64, *deleted);
        }
        Outcome::Relationships { created, deleted } => {
            let count = |wanted: fn(&Effect) -> bool| effects.iter().filter(|effect| wanted(effect)).count() as u64;
            // A touch may write a relationship that is not new.
            let is_put = |effect: &Effect| matches!(effect, Effect::PutRelationship { .. } | Effect::PutTuple { .. });
            prop_assert!(count(is_put) >= *created);
            for (at, effect) in effects.iter().enumerate() {
                let Effect::PutTuple { tuple, .. } = effect else { continue };
                let is_last = !effects[at + 1..].iter().any(|later| relationship(later) == Some(&tuple.relationship));
                let stored = after.qualifier(tenant, &tuple.relationship).unwrap();
                prop_assert!(!is_last || stored.as_ref() == Some(&tuple.qualifier), "{tuple}");
            }
            prop_assert_eq!(count(|effect| matches!(effect, Effect::DeleteRelationship { .. })), *deleted);
        }
    }
    Ok(())
}

/// The relationship that an effect changes.
fn relationship(effect: &Effect) -> Option<&Relationship> {
    match effect {
        Effect::PutRelationship { relationship, .. } | Effect::DeleteRelationship { relationship, .. } => {
            Some(relationship)
        }
        Effect::PutTuple { tuple, .. } => Some(&tuple.relationship),
        _ => None,
    }
}

#[test]
fn grants_that_ended_never_come_back() {
    let coverage = Coverage::default();
    let tested = runner(CASES).run(&history(), |history| {
        let mut over: BTreeMap<(TenantId, GrantId), Grant> = BTreeMap::new();
        walk(history, |moment| {
            for effect in &moment.applied.change.effects {
                match effect {
                    // A grant with the same id in a recreated tenant is a different grant.
                    Effect::DropTenant(gone) => over.retain(|(tenant, _), _| tenant != gone),
                    Effect::PutGrant { tenant, grant } => {
                        let old = moment.before.grant(tenant, &grant.id).unwrap();
                        prop_assert!(may_follow(old.as_ref(), grant), "{old:?} {grant:?}");
                        prop_assert_eq!(grant.modified, moment.applied.revision);
                        if !grant.state.is_live() {
                            over.insert((tenant.clone(), grant.id.clone()), (**grant).clone());
                        }
                        coverage.count(match (&grant.state, &old) {
                            (GrantState::Scheduled | GrantState::Active, None) => "made",
                            (GrantState::Scheduled | GrantState::Active, Some(_)) => "started",
                            (GrantState::Dormant, _) => "dormant",
                            (GrantState::Ended { .. }, _) => "ended",
                            (GrantState::Revoked { .. }, _) => "revoked",
                            (
                                GrantState::Relinquished { .. }
                                | GrantState::Lapsed { .. }
                                | GrantState::Consumed { .. },
                                _,
                            ) => "given back",
                        });
                    }
                    _ => {}
                }
            }
            for ((tenant, id), grant) in &over {
                prop_assert_eq!(moment.after.grant(tenant, id).unwrap(), Some(grant.clone()));
            }
            let wanted = names_grants(moment);
            if over.keys().any(|(tenant, id)| wanted.contains(&(tenant, id))) {
                coverage.count("named again");
            }
            Ok(())
        })?;
        Ok(())
    });
    tested.unwrap();
    for what in ["made", "started", "ended", "revoked", "named again"] {
        println!("{what}: {}", coverage.of(what));
        assert!(coverage.of(what) >= CASES / 2, "hardly a grant is {what}");
    }
}

/// Returns whether a grant's transition is valid. Only its state may change.
fn may_follow(old: Option<&Grant>, new: &Grant) -> bool {
    use GrantState::{Active, Dormant, Scheduled};
    let Some(old) = old else {
        return new.created == new.modified && new.state.is_live();
    };
    let step = match (&old.state, &new.state) {
        (Scheduled, Active) | (Scheduled | Active, Dormant) | (Dormant, Scheduled | Active) => true,
        (Scheduled | Active, Scheduled | Active) => false,
        (old, new) => old.is_live() && !new.is_live(),
    };
    step && *new == Grant { state: new.state.clone(), modified: new.modified, ..old.clone() }
}

/// The grants that a command names.
fn names_grants<'a>(moment: &Moment<'a>) -> BTreeSet<(&'a TenantId, &'a GrantId)> {
    let tenant = &moment.envelope.tenant;
    match &moment.envelope.command {
        Command::CreateGrant(command) => BTreeSet::from([(tenant, &command.id)]),
        Command::RevokeGrants(command) => command.ids.iter().map(|id| (tenant, id)).collect(),
        Command::StartGrants(command) => command.due.iter().map(|due| (&due.tenant, &due.id)).collect(),
        Command::ExpireGrants(command) => command.due.iter().map(|due| (&due.tenant, &due.id)).collect(),
        _ => BTreeSet::new(),
    }
}

#[test]
fn revocation_by_filter_leaves_no_live_grant_that_matches() {
    let coverage = Coverage::default();
    let tested = runner(CASES).run(&history(), |history| {
        walk(history, |moment| {
            let Command::RevokeByFilter(command) = &moment.envelope.command else { return Ok(()) };
            let (Ok(Outcome::Grants(revoked)), None) = (&moment.applied.result, moment.applied.change.repeats) else {
                return Ok(());
            };
            let live = |state: &Memory, filter: &GrantFilter| {
                let live = state.live_grants(&moment.envelope.tenant, filter, usize::MAX).unwrap();
                live.into_iter().map(|grant| grant.id).collect::<Vec<_>>()
            };
            prop_assert_eq!(&live(moment.before, &command.filter), revoked);
            prop_assert!(live(moment.after, &command.filter).is_empty());
            // The others are not touched.
            let all = GrantFilter::default();
            let mut others = live(moment.before, &all);
            others.retain(|id| !revoked.contains(id));
            prop_assert_eq!(live(moment.after, &all), others.clone());
            coverage.count(match (revoked.is_empty(), others.is_empty()) {
                (true, _) => "none",
                (false, true) => "all",
                (false, false) => "some",
            });
            Ok(())
        })?;
        Ok(())
    });
    tested.unwrap();
    let [none, some, all] = ["none", "some", "all"].map(|what| coverage.of(what));
    println!("revoked none {none}, some {some}, all {all} times");
    assert!(none.min(some).min(all) * 100 / (none + some + all) >= 3, "filters hardly ever select");
}

/// A call with an idempotency key is applied once per day, whatever happens in between. Checked against a simple list
/// of calls.
#[test]
fn calls_with_a_key_are_applied_once() {
    let coverage = Coverage::default();
    let tested = runner(CASES).run(&history(), |history| {
        let mut calls = BTreeMap::new();
        walk(history, |moment| {
            let Moment { envelope, applied, after, .. } = moment;
            let change = &applied.change;
            if let Some(idempotency) = &envelope.idempotency {
                let name = (envelope.tenant.clone(), envelope.actor.caller.clone(), idempotency.key.clone());
                let day = limit::IDEMPOTENCY_RETENTION_MS;
                match calls.get(&name).filter(|(_, _, at, _)| change.at.0 - at < day) {
                    Some((digest, revision, _, result)) if *digest == idempotency.digest => {
                        prop_assert_eq!((applied.revision, change.repeats), (*revision, Some(*revision)));
                        prop_assert_eq!(&change.result, result);
                        coverage.count(if result.is_ok() { "repeated" } else { "refused again" });
                    }
                    Some(_) => {
                        let reused = Refusal::IdempotencyKeyReused(idempotency.key.clone());
                        prop_assert_eq!(&applied.result, &Err(reused));
                        coverage.count("reused");
                    }
                    None => {
                        prop_assert_eq!((applied.revision, change.repeats), (change.revision, None));
                        coverage.count(if calls.contains_key(&name) { "outdated" } else { "first" });
                        let call = (idempotency.digest, change.revision, change.at.0, change.result.clone());
                        calls.insert(name, call);
                    }
                }
            } else {
                prop_assert_eq!((applied.revision, change.repeats), (change.revision, None));
            }
            // A deleted tenant has no idempotency records.
            calls.retain(|(tenant, _, _), _| after.tenant(tenant).unwrap().is_some());
            Ok(())
        })?;
        Ok(())
    });
    tested.unwrap();
    for what in ["first", "repeated", "refused again", "reused", "outdated"] {
        println!("{what}: {}", coverage.of(what));
        assert!(coverage.of(what) >= CASES / 2, "hardly a call is {what}");
    }
}

/// Invariants that other crates rely on: inherited roles exist, inheritance is acyclic, and every live grant has a
/// role.
#[test]
fn states_have_referential_integrity() {
    let coverage = Coverage::default();
    let tested = runner(CASES).run(&history(), |history| {
        walk(history, |moment| {
            coverage.count_verdict(moment);
            let tenants: BTreeSet<TenantId> = TENANTS.iter().map(|tenant| tenant.parse().unwrap()).collect();
            for tenant in &tenants {
                is_whole(moment.after, tenant)?;
            }
            Ok(())
        })?;
        Ok(())
    });
    tested.unwrap();
    for reason in ["INHERITANCE_CYCLE", "ROLE_IN_USE", "ROLE_NOT_FOUND"] {
        assert!(coverage.of(&format!("reason {reason}")) >= CASES / 2, "hardly a command is refused for {reason}");
    }
}

fn is_whole(state: &Memory, tenant: &TenantId) -> Result<(), TestCaseError> {
    let role = |id: &RoleId| state.role(tenant, id).unwrap();
    for id in GRANTS {
        let grant = state.grant(tenant, &id.parse().unwrap()).unwrap();
        if let Some(grant) = grant.filter(|grant| grant.state.is_live()) {
            prop_assert!(role(&grant.role).is_some(), "grant {} has no role", grant.id);
        }
    }
    for id in ROLES {
        let start: RoleId = id.parse().unwrap();
        let (mut reached, mut waiting) = (BTreeSet::new(), Vec::from_iter(role(&start)));
        while let Some(next) = waiting.pop() {
            for parent in next.inherits {
                prop_assert!(parent != start, "role {} inherits itself", start);
                let inherited = role(&parent);
                prop_assert!(inherited.is_some(), "role {} inherits {}, which is not there", next.id, parent);
                if reached.insert(parent) {
                    waiting.extend(inherited);
                }
            }
        }
    }
    Ok(())
}
