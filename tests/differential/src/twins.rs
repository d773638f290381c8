//! SpiceDB has neither grants nor locks. So a model that declares containers is also compared with a twin that declares none, and
//! stores each link a second time as `parent`.

use std::collections::BTreeSet;

use portcullis_eval::memory::{Fact, Memory};
use portcullis_eval::script::{grant, lock, role};
use portcullis_eval::{
    Budget, Error, EvaluationContext, Query, ResourceQuery, SubjectQuery, Verdict, check, check_resources,
    check_subjects, resource_candidates, subject_candidates,
};
use portcullis_machine::command::check_tuple;
use portcullis_model::{Clock, GrantState, Object, ObjectKey, Timestamp, Tuple};
use portcullis_schema::{CONTAINERS, compile};

use crate::generate::case;

const SEEDS: u64 = 400;
const NOW: EvaluationContext<'_> =
    EvaluationContext { clock: Some(Clock { reading: Timestamp(1_700_000_000_000), error_ms: 0 }), context: None };
/// Only a role has this permission, and no fixture names this subject, so every allow comes from a grant.
const PERMISSION: &str = "audit";
const HOLDER: &str = "user:auditor";

#[test]
fn declared_containers_act_like_parent() {
    let mut dependent = 0;
    for seed in 0..SEEDS {
        let Some(([declared, twin, unlinked], objects)) = models(seed) else { continue };
        // A low limit makes the walks go downwards.
        for wide in [0, Budget::new(&|| false).wide] {
            let budget = Budget { wide, ..Budget::new(&|| false) };
            match [&declared, &twin].map(|memory| answers(memory, &objects, &budget)) {
                [Ok(found), Ok(expected)] => {
                    assert_eq!(found, expected, "seed {seed}");
                    dependent += u64::from(answers(&unlinked, &objects, &budget).is_ok_and(|it| it != expected));
                }
                // A generated caveat may divide by zero, and whether a walk meets it depends on the order of the links.
                [Err(error), _] | [_, Err(error)] => {
                    assert!(matches!(error, Error::Caveat { .. }), "seed {seed}: {error}");
                }
            }
        }
    }
    assert!(dependent > SEEDS / 2, "only {dependent} comparisons depended on a container");
}

/// Returns a fixture with its declarations, its twin, and the fixture without either; and its objects.
fn models(seed: u64) -> Option<([Memory; 3], BTreeSet<Object>)> {
    let (fixture, _) = case(seed);
    // This frees the name `parent` for the twin.
    let renamed = fixture.text().replace("parent", "above");
    let schema = compile(&renamed.replace("portcullis_above", CONTAINERS)).ok()?;
    let undeclared = Fact::Schema(compile(&renamed).ok()?);
    let mut shared = Vec::new();
    let mut copies: Vec<Tuple> = Vec::new();
    let mut objects = BTreeSet::new();
    for tuple in &fixture.tuples {
        let tuple: Tuple = tuple.to_string().replace("parent", "above").parse().unwrap();
        let mut copy = tuple.clone();
        copy.relationship.relation = "parent".parse().unwrap();
        // The twin could not store two conditions between the same objects.
        if check_tuple(&schema, &tuple).is_err() || copies.iter().any(|one| one.relationship == copy.relationship) {
            continue;
        }
        if schema.is_container(&tuple.relationship.resource.object_type, tuple.relationship.relation.as_str()) {
            copies.push(copy);
        }
        objects.insert(tuple.relationship.resource.clone());
        objects.extend(tuple.relationship.subject.to_string().parse::<Object>());
        shared.push(Fact::Tuple(tuple));
    }
    let permissions: Vec<String> = schema.definitions().map(|one| format!("{}#{PERMISSION}", one.name())).collect();
    shared.push(Fact::Role(role("auditor", &permissions.iter().map(String::as_str).collect::<Vec<_>>()).unwrap()));
    for (nth, object) in (seed..).zip(&objects) {
        let id = format!("id{nth}");
        if nth % 7 == 0 {
            shared.push(Fact::Lock(Box::new(lock(&id, &object.to_string(), &[]).unwrap())));
        } else if nth % 2 == 0 {
            let words = [id.as_str(), HOLDER, "auditor", &object.to_string()];
            shared.push(Fact::Grant(Box::new(grant(words, None, GrantState::Active).unwrap())));
        }
    }
    let twin = [undeclared.clone()].into_iter().chain(copies.into_iter().map(Fact::Tuple)).collect();
    let load = |own: Vec<Fact>| {
        let mut memory = Memory::default();
        own.iter().chain(&shared).for_each(|fact| memory.put(fact));
        memory
    };
    Some(([vec![Fact::Schema(schema)], twin, vec![undeclared]].map(load), objects))
}

/// Returns the results of a check and a subject lookup on each object, and of the resource lookups within each and within none.
fn answers(memory: &Memory, objects: &BTreeSet<Object>, budget: &Budget<'_>) -> Result<Vec<String>, Error> {
    let subject = &HOLDER.parse().unwrap();
    let permission = &PERMISSION.parse().unwrap();
    let subject_type = &"user".parse().unwrap();
    let listed = |ids: &[ObjectKey], verdicts: Vec<Verdict>| -> Vec<_> {
        let found = ids.iter().zip(verdicts).filter(|(_, verdict)| *verdict != Verdict::No);
        found.map(|(id, verdict)| (id.to_string(), verdict == Verdict::Yes)).collect()
    };
    let mut answers = Vec::new();
    for resource in objects {
        let bounds = check(memory, Query { subject, permission, resource }, NOW, budget)?.bounds;
        let query = SubjectQuery { permission, resource, subject_type, subject_relation: None };
        let ids = subject_candidates(memory, query, NOW, budget)?.ids.to_vec();
        let holders = listed(&ids, check_subjects(memory, query, &ids, NOW, budget)?);
        answers.push(format!("{resource}: {bounds:?} {holders:?}"));
    }
    for object_type in objects.iter().map(|object| &object.object_type).collect::<BTreeSet<_>>() {
        for within in objects.iter().map(Some).chain([None]) {
            let query = ResourceQuery { subject, permission, object_type, within };
            let candidates = resource_candidates(memory, query, budget)?;
            let ids = candidates.ids.to_vec();
            let found = listed(&ids, check_resources(memory, query, &ids, &candidates.hints, NOW, budget)?);
            answers.push(format!("{object_type} within {within:?}: {found:?}"));
        }
    }
    Ok(answers)
}
