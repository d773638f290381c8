//! Compares the evaluator with a naive reference implementation.

use std::cell::Cell;

use portcullis_model::{Grant, GrantState, Lock, Object, PermissionName, Relationship, Role, RoleId, Subject};
use proptest::prelude::*;

use super::fixtures::{CLOCK, budget_for, fixture, load, questions, runner};
use crate::memory::Fact;
use crate::{Bounds, Path, Query, check, explain, permissions};

fn roles(facts: &[Fact]) -> impl Iterator<Item = &Role> {
    facts.iter().filter_map(|fact| if let Fact::Role(role) = fact { Some(role) } else { None })
}

fn grants(facts: &[Fact]) -> impl Iterator<Item = &Grant> {
    let grants = facts.iter().filter_map(|fact| if let Fact::Grant(grant) = fact { Some(&**grant) } else { None });
    grants.filter(|grant| grant.state == GrantState::Active)
}

fn relationships(facts: &[Fact]) -> impl Iterator<Item = &Relationship> {
    facts.iter().filter_map(|fact| if let Fact::Tuple(one) = fact { Some(&one.relationship) } else { None })
}

pub(super) fn locks(facts: &[Fact]) -> impl Iterator<Item = &Lock> {
    facts.iter().filter_map(|fact| if let Fact::Lock(lock) = fact { Some(&**lock) } else { None })
}

/// The reference semantics, written as directly as possible: expands everything top-down.
pub(super) fn oracle(facts: &[Fact], subject: &Subject, permission: &PermissionName, resource: &Object) -> Bounds {
    let mut bounds = Bounds::NO;
    if locks(facts).any(|lock| covers(facts, lock.target.as_subject(), subject, resource)) {
        return bounds;
    }
    for grant in grants(facts) {
        let joins = contains(facts, (&grant.subject, subject), true, &mut Vec::new())
            && lies_in(facts, resource, &grant.scope, &mut Vec::new())
            && holds(facts, &grant.role, resource, permission);
        if joins {
            let near_end = grant.window.end.is_some_and(|end| CLOCK.latest() >= end);
            bounds = bounds.or(if near_end { Bounds::MAYBE } else { Bounds::YES });
        }
    }
    bounds
}

fn covers(facts: &[Fact], target: &Subject, subject: &Subject, resource: &Object) -> bool {
    let is_of = |object: &Object| matches!(subject, Subject::Userset { object: of, .. } if of == object);
    contains(facts, (target, subject), false, &mut Vec::new())
        || matches!(target, Subject::Object(object) if is_of(object) || lies_in(facts, resource, object, &mut Vec::new()))
}

pub(super) fn is_under_lock(facts: &[Fact], object: &Object) -> bool {
    locks(facts).any(
        |lock| matches!(lock.target.as_subject(), Subject::Object(it) if lies_in(facts, object, it, &mut Vec::new())),
    )
}

/// A membership that `gives` access does not pass a locked object.
fn contains(facts: &[Fact], (whole, part): (&Subject, &Subject), gives: bool, path: &mut Vec<Subject>) -> bool {
    let is_wildcard_of = |part: &Object| *whole == Subject::Wildcard(part.object_type.clone());
    if whole == part || matches!(part, Subject::Object(object) if is_wildcard_of(object)) {
        return true;
    }
    let Subject::Userset { object, relation } = whole else { return false };
    if path.contains(whole) || (gives && is_under_lock(facts, object)) {
        return false;
    }
    path.push(whole.clone());
    let mut members = relationships(facts).filter(|r| r.resource == *object && r.relation == *relation);
    let found = members.any(|r| contains(facts, (&r.subject, part), gives, path));
    path.pop();
    found
}

pub(super) fn lies_in(facts: &[Fact], inner: &Object, outer: &Object, path: &mut Vec<Object>) -> bool {
    if inner == outer {
        return true;
    }
    if path.contains(inner) {
        return false;
    }
    path.push(inner.clone());
    let mut parents = relationships(facts).filter(|r| r.resource == *inner && r.relation.as_str() == "parent");
    let found = parents.any(|r| match &r.subject {
        Subject::Object(parent) => lies_in(facts, parent, outer, path),
        Subject::Userset { .. } | Subject::Wildcard(_) => false,
    });
    path.pop();
    found
}

fn holds(facts: &[Fact], id: &RoleId, resource: &Object, permission: &PermissionName) -> bool {
    let Some(role) = roles(facts).find(|role| role.id == *id) else { return false };
    names(role, resource, permission)
        || role.inherits.iter().any(|inherited| holds(facts, inherited, resource, permission))
}

fn names(role: &Role, resource: &Object, permission: &PermissionName) -> bool {
    let (one, all) = (format!("{}#{permission}", resource.object_type), format!("{}#*", resource.object_type));
    role.permissions.iter().any(|pattern| pattern.to_string() == one || pattern.to_string() == all)
}

/// Returns whether every step of a path is a stored fact and the path leads from the subject to the resource.
fn is_true(facts: &[Fact], path: &Path, subject: &Subject, permission: &PermissionName, resource: &Object) -> bool {
    let starts_right = match subject {
        Subject::Object(object) => [subject.to_string(), format!("{}:*", object.object_type)],
        Subject::Userset { .. } | Subject::Wildcard(_) => [subject.to_string(), subject.to_string()],
    };
    let is_stored = |text: String| relationships(facts).any(|one| one.to_string() == text);
    let role = |id: &RoleId| roles(facts).find(|role| role.id == *id);
    let Some(grant) = grants(facts).find(|grant| grant.id == path.grant) else { return false };
    let (Some(first), Some(last)) = (path.subjects.first(), path.subjects.last()) else { return false };
    let (Some(top), Some(bottom)) = (path.scopes.first(), path.scopes.last()) else { return false };
    starts_right.contains(&first.to_string())
        && path.subjects.windows(2).all(|pair| is_stored(format!("{}@{}", pair[1], pair[0])))
        && **last == *grant.subject.to_string()
        && path.roles.first() == Some(&grant.role)
        && path.roles.windows(2).all(|pair| role(&pair[0]).is_some_and(|role| role.inherits.contains(&pair[1])))
        && path.roles.last().and_then(role).is_some_and(|role| names(role, resource, permission))
        && **top == *grant.scope.to_string()
        && path.scopes.windows(2).all(|pair| is_stored(format!("{}#parent@{}", pair[1], pair[0])))
        && **bottom == *resource.to_string()
}

#[test]
fn agrees_with_the_oracle() {
    let (allows, denies, undecided) = (Cell::new(0_u32), Cell::new(0_u32), Cell::new(0_u32));
    let locked = Cell::new(0_u32);
    let count = |counter: &Cell<u32>| counter.set(counter.get() + 1);
    let tested = runner(2_000).run(&fixture(), |facts| {
        let memory = load(&facts);
        let budget = budget_for(facts.len());
        for (subject, permission, resource) in &questions() {
            let query = Query { subject, permission, resource };
            let expected = oracle(&facts, subject, permission, resource);
            let checked = check(&memory, query, Some(CLOCK), &budget).unwrap();
            prop_assert_eq!(checked.bounds, expected, "{} {} {}", subject, permission, resource);
            // The reported grant must be sufficient on its own.
            let others =
                |fact: &&Fact| !matches!(fact, Fact::Grant(grant) if Some(&grant.id) != checked.grant.as_ref());
            let alone: Vec<Fact> = facts.iter().filter(others).cloned().collect();
            prop_assert_eq!(checked.grant.is_some(), expected.lower);
            prop_assert!(!expected.lower || oracle(&alone, subject, permission, resource).lower, "{:?}", checked.grant);
            let explained = explain(&memory, query, Some(CLOCK), &budget).unwrap();
            prop_assert_eq!(explained.outcome.bounds, expected);
            prop_assert_eq!(explained.path.is_some(), expected.lower);
            let is_true = explained.path.iter().all(|path| is_true(&facts, path, subject, permission, resource));
            prop_assert!(is_true, "{:?} does not match the facts", explained.path);
            let effective = permissions(&memory, subject, resource, Some(CLOCK), &budget).unwrap();
            let listed = effective.permissions.iter().find(|(listed, _)| listed == permission);
            // A permission that no role lists is held only if all permissions are.
            let pattern = format!("{}#{permission}", resource.object_type);
            let is_named = roles(&facts).any(|role| role.permissions.iter().any(|known| known.to_string() == pattern));
            let unlisted = if is_named { Bounds::NO } else { effective.all };
            prop_assert_eq!(listed.map_or(unlisted, |(_, bounds)| *bounds), expected);
            let unlocked: Vec<Fact> = facts.iter().filter(|fact| !matches!(fact, Fact::Lock(_))).cloned().collect();
            if oracle(&unlocked, subject, permission, resource).upper && !expected.upper {
                count(&locked);
            }
            count(match expected.decided() {
                Some(true) => &allows,
                Some(false) => &denies,
                None => &undecided,
            });
        }
        Ok(())
    });
    tested.unwrap();
    let (allows, denies, undecided) = (allows.get(), denies.get(), undecided.get());
    let all = allows + denies + undecided;
    println!("{allows} allows, {denies} denies, {undecided} undecided of {all}");
    assert!(allows * 100 / all >= 20 && denies * 100 / all >= 20, "the fixtures are too sparse to be meaningful");
    assert!(undecided * 100 / all >= 3, "grant expiry is not tested");
    assert!(locked.get() * 100 / all >= 3, "locks affect too few checks: {locked:?}");
}
