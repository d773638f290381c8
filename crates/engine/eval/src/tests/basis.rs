//! Writes outside a resource's dependency set change no decision.

use std::cell::Cell;

use portcullis_model::{GrantState, Object, Timestamp, TypeName};
use proptest::prelude::*;

use super::fixtures::{fixture, in_time, load, runner};
use super::lookups::{self, Counts, PERMISSIONS, SUBJECTS, checked, ids};
use super::schemas::tuple;
use crate::memory::{Fact, Memory};
use crate::script::grant;
use crate::{Budget, DependencySet};

fn basis(memory: &Memory, resource: &str) -> DependencySet {
    DependencySet::of(memory, &resource.parse().unwrap(), &Budget::new(&in_time)).unwrap()
}

fn granted(subject: &str, scope: &str, end: Option<Timestamp>) -> Fact {
    Fact::Grant(Box::new(grant(["more", subject, "reader", scope], end, GrantState::Active).unwrap()))
}

#[test]
fn writes_outside_the_basis_change_nothing() {
    let (counts, outside, inside) = (Counts::default(), Cell::new(0), Cell::new(0));
    let more = prop_oneof![
        3 => tuple().prop_map(|tuple| (tuple.relationship.resource.clone(), Fact::Tuple(tuple))),
        1 => (0..2_usize).prop_map(|n| {
            let scope = format!("folder:{n}");
            (scope.parse().unwrap(), granted("user:u1", &scope, None))
        }),
    ];
    let tested = runner(300).run(&(lookups::fixtures(), more), |(fixture, (of, fact))| {
        let before = &fixture.memory;
        let mut after = before.clone();
        after.put(&fact);
        for (object_type, permission) in PERMISSIONS {
            for id in ids(object_type) {
                let resource = Object { object_type: object_type.parse().unwrap(), key: id };
                if basis(before, &resource.to_string()).holds(&of) {
                    inside.set(inside.get() + 1);
                    continue;
                }
                outside.set(outside.get() + 1);
                for (subject_type, relation) in SUBJECTS {
                    let relation = relation.map_or_default(|relation| format!("#{relation}"));
                    for id in ids(subject_type) {
                        let subject = format!("{subject_type}:{id}{relation}").parse().unwrap();
                        let permission = permission.parse().unwrap();
                        let expected = checked(before, &subject, &permission, &resource);
                        counts.count(&expected);
                        let found = checked(&after, &subject, &permission, &resource);
                        prop_assert_eq!(found, expected, "{} {} {} after {:?}", subject, permission, resource, fact);
                    }
                }
            }
        }
        Ok(())
    });
    tested.unwrap();
    println!("{} outside, {} inside", outside.get(), inside.get());
    assert!(outside.get() > 1_000 && inside.get() > 1_000, "the fixtures are too small or too large");
}

#[test]
fn next_end_considers_only_the_basis() {
    let tuples = [
        "group:a#member@user:u[expiration:1970-01-01T00:00:05Z]",
        "group:b#member@user:v",
        "document:d#parent@folder:f",
    ];
    let mut facts: Vec<Fact> = tuples.map(|text| Fact::Tuple(text.parse().unwrap())).to_vec();
    facts.extend([granted("group:a#member", "folder:f", Some(Timestamp(7_000)))]);
    let basis = basis(&load(&facts), "document:d");
    assert_eq!(basis.next_end(Timestamp(0)), Some(Timestamp(5_000)));
    assert_eq!(basis.next_end(Timestamp(5_000)), Some(Timestamp(7_000)));
    assert_eq!(basis.next_end(Timestamp(7_000)), None);
    let types: Vec<&str> = basis.types().iter().map(TypeName::as_str).collect();
    assert_eq!(types, ["document", "folder", "group", "user"]);
    let holds = |object: &str| basis.holds(&object.parse().unwrap());
    assert!(holds("document:d") && holds("folder:f") && holds("group:a") && !holds("group:b") && !holds("folder:g"));
}

/// The same property for a tenant without a schema.
#[test]
fn a_grant_outside_changes_nothing() {
    let tested = runner(300).run(&fixture(), |facts| {
        let before = load(&facts);
        for scope in ["folder:f0", "document:d1"] {
            let mut after = before.clone();
            after.put(&Fact::Grant(Box::new(
                grant(["more", "user:u0", "r3", scope], None, GrantState::Active).unwrap(),
            )));
            for resource in ["document:d0", "document:d1", "folder:f0", "folder:f1"] {
                if basis(&before, resource).holds(&scope.parse().unwrap()) {
                    continue;
                }
                for subject in ["user:u0", "user:u1", "group:g0#member"] {
                    let question = (&subject.parse().unwrap(), &"view".parse().unwrap(), &resource.parse().unwrap());
                    let ask = |memory| checked(memory, question.0, question.1, question.2);
                    prop_assert_eq!(ask(&after), ask(&before), "{} {} after a grant on {}", subject, resource, scope);
                }
            }
        }
        Ok(())
    });
    tested.unwrap();
}
