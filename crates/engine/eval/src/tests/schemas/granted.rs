//! Compares the term `granted` with the reference implementation.

use portcullis_model::{GrantState, Relationship};
use portcullis_schema::compile;
use proptest::prelude::*;

use super::{Counts, Oracle, questions, schema_with_grants, tuple};
use crate::memory::Fact;
use crate::script::{grant, role};
use crate::tests::fixtures::{CLOCK, budget_for, load, runner};
use crate::{Query, check, explain, permissions, trace};

pub(super) fn grants() -> impl Strategy<Value = Vec<Fact>> {
    let subjects = ["user:u0", "user:u1", "user:*", "group:g0#member", "group:g1#all", "folder:1#view"];
    let scopes = ["folder:0", "folder:1", "document:0", "document:1"];
    let one = (prop::sample::select(subjects.to_vec()), prop::sample::select(scopes.to_vec()));
    prop::collection::vec(one, 1..6).prop_map(|rows| {
        let row = |(index, (subject, scope)): (usize, (&str, &str))| {
            Fact::Grant(Box::new(
                grant([&format!("g{index}"), subject, "reader", scope], None, GrantState::Active).unwrap(),
            ))
        };
        rows.into_iter().enumerate().map(row).collect()
    })
}

/// The last grant is also tried as a pending write, whose bounds must contain the results with and without it.
#[test]
fn granted_agrees_with_the_oracle() {
    let counts = Counts::default();
    let fixtures = (schema_with_grants(), prop::collection::btree_set(tuple(), 20..40), grants());
    let tested = runner(300).run(&fixtures, |(schema, tuples, grants)| {
        let schema = compile(&schema).unwrap();
        let mut facts =
            vec![Fact::Schema(schema.clone()), Fact::Role(role("reader", &["document#view", "folder#view"]).unwrap())];
        facts.extend(tuples.iter().cloned().map(Fact::Tuple).chain(grants));
        let (last, earlier) = facts.split_last().unwrap();
        let (memory, mut pending, budget) = (load(&facts), load(earlier), budget_for(tuples.len()));
        pending.put_pending(last);
        let relationships: Vec<&Relationship> = tuples.iter().map(|tuple| &tuple.relationship).collect();
        for (subject, permission, resource) in
            questions().iter().filter(|(_, _, of)| of.object_type.as_str() == "document")
        {
            let holds = |facts: &[Fact]| {
                Oracle::new(&schema, facts, &relationships, subject).holds(resource, "view", &mut Vec::new())
            };
            let (expected, without) = (holds(&facts), holds(earlier));
            let query = Query { subject, permission, resource };
            let outcomes = [
                check(&memory, query, Some(CLOCK), &budget).unwrap(),
                explain(&memory, query, Some(CLOCK), &budget).unwrap().outcome,
                trace(&memory, query, Some(CLOCK), &budget).unwrap().outcome,
            ];
            prop_assert_eq!(outcomes.map(|outcome| outcome.bounds.decided()), [Some(expected); 3], "{:?}", query);
            let effective = permissions(&memory, subject, resource, Some(CLOCK), &budget).unwrap().permissions;
            prop_assert_eq!(effective.iter().any(|(name, _)| name == permission), expected);
            prop_assert!(expected || !without, "a grant removed access");
            let bounds = check(&pending, query, Some(CLOCK), &budget).unwrap().bounds;
            prop_assert_eq!((bounds.lower, bounds.upper), (without, expected), "{:?}", query);
            counts.count(expected);
        }
        Ok(())
    });
    tested.unwrap();
    let (allows, denies) = (counts.allows.get(), counts.denies.get());
    assert!(allows.min(denies) * 6 > allows + denies, "{allows} allows and {denies} denies");
}
