//! Whenever a change of the schema gives a subject access, its diff says so.

use portcullis_model::{GrantState, Object, PermissionName, Subject};
use portcullis_schema::{Schema, compile, diff};
use proptest::prelude::*;
use proptest::sample::select;
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;

use super::fixtures::{CLOCK, in_time, load};
use crate::memory::{Fact, Memory};
use crate::script::{grant, role};
use crate::{Budget, Query, check};

const CASES: usize = 3_000;
const USERS: [&str; 3] = ["user:a", "user:b", "user:c"];
const OBJECTS: [&str; 3] = ["doc:d", "folder:f", "folder:g"];
const NAMES: [&str; 3] = ["one", "two", "spare"];
const LEAVES: [&str; 10] = [
    "ins",
    "out",
    "granted",
    "granted",
    "one",
    "parent->ins",
    "parent->one",
    "parent->two",
    "parent->spare",
    "parent.all(two)",
];

fn expression() -> impl Strategy<Value = String> {
    select(&LEAVES[..]).prop_map(str::to_owned).prop_recursive(2, 4, 2, |inner| {
        (inner.clone(), select(&["+", "-", "&"][..]), inner)
            .prop_map(|(left, sign, right)| format!("({left} {sign} {right})"))
    })
}

/// The members `one`, `two` and `spare` of `doc` and of `folder`. An empty text stands for a relation.
type Members = Vec<Option<String>>;

fn member() -> impl Strategy<Value = Option<String>> {
    prop_oneof![2 => Just(None), 1 => Just(Some(String::new())), 6 => expression().prop_map(Some)]
}

fn schema(members: &Members) -> Option<Schema> {
    let of = |members: &[Option<String>]| {
        let lines = NAMES.iter().zip(members).filter_map(|(name, member)| {
            let text = member.as_ref()?;
            Some(if text.is_empty() { format!("relation {name}: user") } else { format!("permission {name} = {text}") })
        });
        format!(
            "relation parent: folder relation ins: user relation out: user {}",
            lines.collect::<Vec<_>>().join("\n")
        )
    };
    let (doc, folder) = members.split_at(NAMES.len());
    compile(&format!(
        "use grants definition user {{}} definition doc {{ {} }} definition folder {{ {} }}",
        of(doc),
        of(folder)
    ))
    .ok()
}

/// Returns the members before and after one of them is replaced, often by an expression that contains it.
fn change() -> impl Strategy<Value = (Members, Members)> {
    let edit = (0..2 * NAMES.len(), member(), select(&["", "+", "-", "&"][..]), any::<bool>());
    (prop::collection::vec(member(), 2 * NAMES.len()), edit).prop_map(|(old, (at, other, sign, is_undone))| {
        let mut new = old.clone();
        new[at] = match (&old[at], other) {
            (Some(was), Some(other)) if ![sign, was, &other].contains(&"") => Some(format!("({was} {sign} {other})")),
            (_, other) => other,
        };
        if is_undone { (new, old) } else { (old, new) }
    })
}

fn data() -> impl Strategy<Value = Vec<Fact>> {
    let tuple = (select(&OBJECTS[..]), select(&["ins", "out"][..]), select(&USERS[..]));
    let listed = (select(&["doc", "folder"][..]), select(&["one", "two", "spare", "*"][..]));
    let granted = (select(&USERS[..]), select(&OBJECTS[..]), prop::collection::vec(listed, 1..3));
    (prop::collection::vec(tuple, 4..10), prop::collection::vec(granted, 1..4)).prop_map(|(tuples, grants)| {
        let links = ["doc:d#parent@folder:f".to_owned(), "folder:f#parent@folder:g".to_owned()];
        let tuples = tuples.into_iter().map(|(object, relation, user)| format!("{object}#{relation}@{user}"));
        let mut facts: Vec<Fact> = tuples.chain(links).map(|text| Fact::Tuple(text.parse().unwrap())).collect();
        for (number, (user, scope, listed)) in grants.into_iter().enumerate() {
            let id = format!("r{number}");
            let listed: Vec<String> = listed.into_iter().map(|(of, name)| format!("{of}#{name}")).collect();
            facts.push(Fact::Role(role(&id, &listed.iter().map(String::as_str).collect::<Vec<_>>()).unwrap()));
            facts.push(Fact::Grant(Box::new(grant([&id, user, &id, scope], None, GrantState::Active).unwrap())));
        }
        facts
    })
}

fn allowed(schema: &Schema, facts: &[Fact]) -> Vec<bool> {
    let memory: Memory = load(&[&[Fact::Schema(schema.clone())], facts].concat());
    let mut found = Vec::new();
    for user in USERS {
        for (object, name) in OBJECTS.into_iter().flat_map(|object| NAMES.map(|name| (object, name))) {
            let (subject, permission, resource): (Subject, PermissionName, Object) =
                (user.parse().unwrap(), name.parse().unwrap(), object.parse().unwrap());
            let query = Query { subject: &subject, permission: &permission, resource: &resource };
            found.push(check(&memory, query, Some(CLOCK), &Budget::new(&in_time)).is_ok_and(|it| it.bounds.lower));
        }
    }
    found
}

#[test]
fn a_diff_names_every_change_that_gives_access() {
    let mut runner = TestRunner::deterministic();
    let cases = (change(), data());
    let (mut gains, mut harmless) = (0, 0);
    for _ in 0..10 * CASES {
        let ((old, new), facts) = cases.new_tree(&mut runner).unwrap().current();
        let Some((before, after)) = schema(&old).zip(schema(&new)).filter(|_| old != new) else { continue };
        let is_named = diff(&before, &after).iter().any(|change| change.gives_access(&before, &after));
        let gives = allowed(&before, &facts).into_iter().zip(allowed(&after, &facts)).any(|(was, is)| is && !was);
        assert!(is_named || !gives, "{old:?} to {new:?} gives access with {facts:?}");
        gains += usize::from(gives);
        harmless += usize::from(!is_named);
        if gains + harmless >= CASES {
            break;
        }
    }
    assert!(gains > 100 && harmless > 100, "{gains} changes gave access, and {harmless} were called harmless");
}
