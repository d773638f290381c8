//! Cases that the scripts and the random fixtures do not cover.

#![expect(clippy::disallowed_methods, clippy::disallowed_types, reason = "tests need not be pure")]

mod basis;
mod depth;
mod fixtures;
mod gains;
mod growth;
mod interval;
mod limits;
mod lookups;
mod oracle;
mod schemas;
mod scripts;
mod traces;

use portcullis_model::{GrantId, GrantState};

use crate::memory::{Fact, Memory};
use crate::script::{grant, lock, role};
use crate::{Bounds, Budget, Error, Query, Scratch, check, check_with, explain, trace};
use fixtures::{CLOCK, in_time, load};

fn is_in(group: &str, subject: &str) -> Fact {
    Fact::Tuple(format!("{group}#member@{subject}").parse().unwrap())
}

fn viewer() -> Fact {
    Fact::Role(role("viewer", &["document#view"]).unwrap())
}

fn views_plan(id: &str, subject: &str) -> Fact {
    let words = [id, subject, "viewer", "document:plan"];
    Fact::Grant(Box::new(grant(words, None, GrantState::Active).unwrap()))
}

/// Runs `ask` with the query whether `user:u` may view `document:plan`.
fn ask<T>(ask: impl FnOnce(Query<'_>) -> T) -> T {
    let (subject, permission) = ("user:u".parse().unwrap(), "view".parse().unwrap());
    let resource = "document:plan".parse().unwrap();
    ask(Query { subject: &subject, permission: &permission, resource: &resource })
}

fn bounds(memory: &Memory) -> Bounds {
    ask(|query| check(memory, query, Some(CLOCK), &Budget::new(&in_time))).unwrap().bounds
}

#[test]
fn the_default_depth_is_the_api_limit() {
    let chain = |n: usize| is_in(&format!("group:g{}", n + 1), &format!("group:g{n}#member"));
    let groups = |count: usize| {
        let grant = views_plan("g", &format!("group:g{}#member", count - 1));
        let mut facts = vec![viewer(), is_in("group:g0", "user:u"), grant];
        facts.extend((0..count - 1).map(chain));
        load(&facts)
    };
    assert_eq!(bounds(&groups(50)), Bounds::YES);
    let deep = ask(|query| check(&groups(51), query, Some(CLOCK), &Budget::new(&in_time)));
    assert_eq!(deep, Err(Error::DepthExceeded { max: 50 }));
}

#[test]
fn an_evaluation_stops_at_its_deadline() {
    let memory = load(&(0..1_000).map(|n| is_in(&format!("group:g{n}"), "user:u")).collect::<Vec<_>>());
    let late = ask(|query| check(&memory, query, Some(CLOCK), &Budget::new(&|| true)));
    assert_eq!(late, Err(Error::DeadlineExceeded));
}

/// The subject is in more groups than the linear scan handles, and the grant is to the last one.
#[test]
fn many_groups_are_all_reached() {
    let mut facts: Vec<Fact> = (0..100).map(|n| is_in(&format!("group:g{n}"), "user:u")).collect();
    facts.extend((0..100).map(|n| is_in(&format!("group:g{}", (n + 1) % 100), &format!("group:g{n}#member"))));
    facts.extend([viewer(), views_plan("g", "group:g99#member")]);
    assert_eq!(bounds(&load(&facts)), Bounds::YES);
}

#[test]
fn the_side_with_fewer_grants_is_scanned() {
    let mut facts = vec![viewer(), views_plan("mine", "user:u")];
    facts.extend((0..500).map(|n| views_plan(&format!("g{n}"), &format!("user:other{n}"))));
    let outcome = ask(|query| check(&load(&facts), query, Some(CLOCK), &Budget::new(&in_time))).unwrap();
    assert_eq!((outcome.bounds, outcome.visited), (Bounds::YES, 1));
}

#[test]
fn scratch_carries_nothing_over() {
    let (rich, poor) = (load(&[viewer(), views_plan("g", "user:u")]), load(&[viewer()]));
    let mut scratch = Scratch::default();
    for (memory, expected) in [(&rich, Bounds::YES), (&poor, Bounds::NO), (&rich, Bounds::YES)] {
        let budget = Budget::new(&in_time);
        let outcome = ask(|query| check_with(&mut scratch, memory, query, Some(CLOCK), &budget)).unwrap();
        assert_eq!(outcome.bounds, expected);
        // An aborted evaluation must not leave state behind either.
        let narrow = Budget { visited: 0, ..Budget::new(&in_time) };
        let _ = ask(|query| check_with(&mut scratch, memory, query, Some(CLOCK), &narrow));
    }
}

/// Walks too long for a linear scan build an index, which must not carry over either.
#[test]
fn scratch_carries_nothing_over_from_long_walks() {
    let groups = |subject: &str, kind: &str| -> Vec<Fact> {
        (0..100).map(|n| is_in(&format!("group:{kind}{n}"), subject)).collect()
    };
    let facts = [groups("user:u", "a"), groups("user:v", "b"), vec![viewer(), views_plan("g", "group:a50#member")]];
    let (memory, mut scratch) = (load(&facts.concat()), Scratch::default());
    let (permission, resource) = ("view".parse().unwrap(), "document:plan".parse().unwrap());
    for (subject, expected) in [("user:u", Bounds::YES), ("user:v", Bounds::NO), ("user:u", Bounds::YES)] {
        let subject = subject.parse().unwrap();
        let query = Query { subject: &subject, permission: &permission, resource: &resource };
        let outcome = check_with(&mut scratch, &memory, query, Some(CLOCK), &Budget::new(&in_time)).unwrap();
        assert_eq!(outcome.bounds, expected, "{subject}");
    }
}

/// A membership with a pending change is uncertain unless another path, even a longer one, is certain.
#[test]
fn a_certain_path_beats_a_possible_one() {
    let mut memory = load(&[viewer(), views_plan("g", "group:target#member")]);
    memory.put_pending(&is_in("group:target", "user:u"));
    assert_eq!(bounds(&memory), Bounds::MAYBE);
    memory.put(&is_in("group:way", "user:u"));
    assert_eq!(bounds(&memory), Bounds::MAYBE);
    memory.put(&is_in("group:target", "group:way#member"));
    assert_eq!(bounds(&memory), Bounds::YES);
}

#[test]
fn explanations_are_bounded_and_report_truncation() {
    let mut facts = vec![Fact::Role(role("viewer", &["folder#view"]).unwrap())];
    facts.extend((0..300).map(|n| views_plan(&format!("g{n:03}"), "user:u")));
    let explained = ask(|query| explain(&load(&facts), query, Some(CLOCK), &Budget::new(&in_time))).unwrap();
    assert!(explained.truncated && explained.steps.len() == 200 && explained.path.is_none());
    let few = ask(|query| explain(&load(&facts[..10]), query, Some(CLOCK), &Budget::new(&in_time))).unwrap();
    assert!(!few.truncated);
    // Names within a step are bounded too.
    let groups: Vec<Fact> = (0..60).map(|n| is_in(&format!("group:g{n}"), "user:u")).collect();
    let explained = ask(|query| explain(&load(&groups), query, Some(CLOCK), &Budget::new(&in_time))).unwrap();
    assert!(explained.truncated && explained.steps.len() == 3);
}

/// Interned keys depend on the order of the facts, but explanations must not.
#[test]
fn explanations_do_not_depend_on_the_order_of_facts() {
    let mut facts = vec![viewer(), views_plan("b", "group:b#member"), views_plan("a", "group:a#member")];
    facts.extend(["group:a", "group:b"].map(|group| is_in(group, "user:u")));
    facts.extend(["group:a", "group:b"].map(|group| is_in(group, "group:c#member")));
    facts.push(is_in("group:c", "user:u"));
    let mut turned = facts.clone();
    turned.reverse();
    let why = |facts: &[Fact]| ask(|query| explain(&load(facts), query, Some(CLOCK), &Budget::new(&in_time))).unwrap();
    assert_eq!(why(&facts), why(&turned));
    assert_eq!(why(&facts).path.unwrap().grant.as_str(), "a");
    let denied: Vec<Fact> = facts.iter().filter(|fact| **fact != viewer()).cloned().collect();
    let turned: Vec<Fact> = denied.iter().rev().cloned().collect();
    assert_eq!(why(&denied), why(&turned));
}

/// Check, explain and trace all report the lock and the grant that determined the decision.
#[test]
fn outcome_reports_the_overriding_lock_and_the_allowing_grant() {
    let on = |target: &str| Fact::Lock(Box::new(lock("l", target, &[]).unwrap()));
    let (role, grant) = (viewer(), views_plan("g", "user:u"));
    for (facts, locked, by) in [
        (vec![role.clone(), grant.clone()], false, Some("g")),
        (vec![role.clone(), grant.clone(), on("user:v")], false, Some("g")),
        (vec![role.clone(), grant.clone(), on("user:u")], true, None),
        (vec![role.clone(), grant, on("document:plan")], true, None),
        (vec![role, on("user:u")], false, None),
    ] {
        let (memory, budget) = (load(&facts), Budget::new(&in_time));
        let outcomes = [
            ask(|query| check(&memory, query, Some(CLOCK), &budget)).unwrap(),
            ask(|query| explain(&memory, query, Some(CLOCK), &budget)).unwrap().outcome,
            ask(|query| trace(&memory, query, Some(CLOCK), &budget)).unwrap().outcome,
        ];
        for outcome in outcomes {
            assert_eq!((outcome.locked, outcome.grant.as_ref().map(GrantId::as_str)), (locked, by), "{facts:?}");
        }
    }
}

#[test]
fn a_lock_is_explained_for_an_unknown_subject_that_is_its_own_resource() {
    let schema = "use self definition user { permission edit = self } definition org { relation guest: user:* }";
    let memory = load(&[
        Fact::Schema(portcullis_schema::compile(schema).unwrap()),
        Fact::Tuple("org:acme#guest@user:*".parse().unwrap()),
        Fact::Lock(Box::new(lock("guests", "org:acme#guest", &[]).unwrap())),
    ]);
    let (subject, permission) = ("user:new".parse().unwrap(), "edit".parse().unwrap());
    let resource = "user:new".parse().unwrap();
    let query = Query { subject: &subject, permission: &permission, resource: &resource };
    let explained = explain(&memory, query, Some(CLOCK), &Budget::new(&in_time)).unwrap();
    assert_eq!(explained.outcome.bounds, Bounds::NO);
    let steps: Vec<String> = explained.steps.iter().map(ToString::to_string).collect();
    assert_eq!(steps, ["user:new is in org:acme#guest", "lock guests on org:acme#guest until it is removed"]);
}
