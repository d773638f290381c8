//! Lookups return exactly what checks allow.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use portcullis_model::{
    GrantState, Object, ObjectKey as ObjectId, PermissionName, RelationName, SUBJECT_RISK, Subject, Tuple, TypeName,
};
use portcullis_schema::compile;
use proptest::prelude::*;
use proptest::sample::Index;

use super::fixtures::{CLOCK, budget_for, in_time, load, runner};
use super::schemas::{questions, schema, schema_with_grants, tuple};
use crate::memory::{Fact, Memory};
use crate::script::{grant, lock, role};
use crate::{
    Budget, EvaluationContext, Query, ResourceQuery, SubjectQuery, Verdict, check, check_anyone, check_resources,
    check_subjects, resource_candidates, subject_candidates, wildcard_exceptions,
};

const NOW: EvaluationContext<'_> = EvaluationContext { clock: Some(CLOCK), context: None };

/// The objects in the fixtures, plus some that no data mentions.
const OBJECTS: [(&str, &[&str]); 5] = [
    ("user", &["u0", "u1", "u2", "stranger"]),
    ("team", &["t0", "t1", "none"]),
    ("group", &["g0", "g1", "none"]),
    ("folder", &["0", "1", "none"]),
    ("document", &["0", "1", "none"]),
];

pub(super) const PERMISSIONS: [(&str, &str); 7] = [
    ("document", "view"),
    ("document", "viewer"),
    ("folder", "view"),
    ("folder", "banned"),
    ("group", "all"),
    ("group", "member"),
    ("team", "member"),
];

/// The kinds of subject to look up.
pub(super) const SUBJECTS: [(&str, Option<&str>); 7] = [
    ("user", None),
    ("team", Some("member")),
    ("group", Some("member")),
    ("group", Some("all")),
    ("folder", Some("banned")),
    ("document", None),
    ("document", Some("view")),
];

pub(super) fn ids(object_type: &str) -> impl Iterator<Item = ObjectId> {
    let of_type = OBJECTS.iter().filter(move |(name, _)| *name == object_type);
    of_type.flat_map(|(_, ids)| ids.iter()).map(|id| id.parse().unwrap())
}

const GRANTED: [&str; 5] = ["user:u0", "user:*", "group:g0#member", "group:g1#all", "team:t1#member"];

fn grants() -> impl Strategy<Value = Vec<Fact>> {
    let one = (prop::sample::select(&GRANTED[..]), prop::sample::select(&["folder:0", "folder:1", "document:1"][..]));
    prop::collection::vec(one, 0..4).prop_map(|rows| {
        let row = |(index, (subject, scope)): (usize, (&str, &str))| {
            let words = [&format!("g{index}"), subject, "reader", scope];
            Fact::Grant(Box::new(grant(words, None, GrantState::Active).unwrap()))
        };
        let role = Fact::Role(role("reader", &["document#view", "folder#view", "folder#comment"]).unwrap());
        rows.into_iter().enumerate().map(row).chain([role]).collect()
    })
}

const LOCKED: [&str; 8] =
    ["user:u0", "user:u2", "group:g0#member", "group:g1#all", "team:t1#member", "group:g0", "folder:0", "document:1"];

/// Generates locks, each with a flag for whether it is pending.
fn locks() -> impl Strategy<Value = Vec<(Fact, bool)>> {
    let some = prop::collection::vec((prop::sample::select(&LOCKED[..]), any::<bool>()), 1..3);
    prop_oneof![2 => Just(Vec::new()), 1 => some].prop_map(|targets| {
        let lock = |(index, (target, in_doubt)): (usize, (&str, bool))| {
            (Fact::Lock(Box::new(lock(&format!("l{index}"), target, &[]).unwrap())), in_doubt)
        };
        targets.into_iter().enumerate().map(lock).collect()
    })
}

/// A fixture in which some relationships have a caveat with a missing parameter, and some may be pending.
pub(super) struct Fixture {
    schema: String,
    rows: Vec<String>,
    pub(super) memory: Memory,
    is_pending: bool,
}

impl fmt::Debug for Fixture {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}\n{}", self.schema, self.rows.join("\n"))
    }
}

fn conditional() -> impl Strategy<Value = Tuple> {
    let resources = prop::sample::select(&["folder:0", "folder:1", "document:0", "document:1"][..]);
    let user = prop::sample::select(&["user:u0", "user:u1", "user:u2", "user:*"][..]);
    let viewer = (resources.clone(), user).prop_map(|(resource, user)| format!("{resource}#viewer@{user}[tied]"));
    // The first time has passed, and the second has not.
    let qualifiers = ["[tied]", "[expiration:1970-01-01T00:10:00Z]", "[expiration:1970-01-01T01:00:00Z]"];
    let parent = (resources, 0..2_usize, prop::sample::select(qualifiers.to_vec()))
        .prop_map(|(resource, n, qualifier)| format!("{resource}#parent@folder:{n}{qualifier}"));
    prop_oneof![4 => viewer, 1 => parent].prop_map(|text| text.parse().unwrap())
}

pub(super) fn fixtures() -> impl Strategy<Value = Fixture> {
    let tuples = prop::collection::vec(tuple(), 15..40);
    let pending = prop_oneof![Just(Vec::new()), prop::collection::vec(any::<Index>(), 1..6)];
    let conditional = prop::collection::vec(conditional(), 0..8);
    let facts = (grants(), locks());
    (prop_oneof![2 => schema(), 1 => schema_with_grants()], tuples, conditional, facts, pending).prop_map(
        |(schema, tuples, conditional, (grants, locks), pending)| {
            let allowed = "relation viewer: user | user with tied | user:* with tied |";
            let schema = schema.replace("relation viewer: user |", allowed);
            let schema = format!("{schema} caveat tied(x int) {{ x == 1 }}");
            // Deduplicate by relationship.
            let tuples = tuples.into_iter().chain(conditional).map(|tuple| (tuple.relationship.clone(), tuple));
            let tuples: BTreeMap<_, _> = tuples.collect();
            let pending: BTreeSet<usize> = pending.into_iter().map(|index| index.index(tuples.len())).collect();
            let mut memory = load(&[Fact::Schema(compile(&schema).unwrap())]);
            let mut rows: Vec<String> = grants.iter().map(|fact| format!("{fact:?}")).collect();
            for fact in &grants {
                memory.put(fact);
            }
            for (lock, in_doubt) in &locks {
                rows.push(format!("{lock:?}{}", if *in_doubt { " in doubt" } else { "" }));
                if *in_doubt { memory.put_pending(lock) } else { memory.put(lock) }
            }
            let may_have_ended = |tuple: &Tuple| tuple.qualifier.expires.is_some_and(|end| end < CLOCK.reading);
            let is_pending = !pending.is_empty()
                || tuples.values().any(may_have_ended)
                || locks.iter().any(|(_, in_doubt)| *in_doubt);
            for (position, tuple) in tuples.into_values().enumerate() {
                let is_pending = pending.contains(&position);
                rows.push(format!("{tuple}{}", if is_pending { " in doubt" } else { "" }));
                let fact = Fact::Tuple(tuple);
                if is_pending { memory.put_pending(&fact) } else { memory.put(&fact) }
            }
            Fixture { schema, rows, memory, is_pending }
        },
    )
}

impl Fixture {
    /// Returns whether a lookup result is acceptable given the check result. With pending writes, state cached for one
    /// candidate can make a lookup less certain about another.
    fn may_say(&self, found: &Verdict, checked: &Verdict) -> bool {
        found == checked || self.is_pending && *found == Verdict::No && matches!(checked, Verdict::Conditional(_))
    }
}

/// Returns a budget with which every list is scanned.
fn scanning() -> Budget<'static> {
    Budget { wide: usize::MAX, ..Budget::new(&in_time) }
}

pub(super) fn checked(memory: &Memory, subject: &Subject, permission: &PermissionName, resource: &Object) -> Verdict {
    let outcome = check(memory, Query { subject, permission, resource }, NOW, &scanning()).unwrap();
    match outcome.bounds.decided() {
        Some(true) => Verdict::Yes,
        None if !outcome.missing.is_empty() => Verdict::Conditional(outcome.missing),
        Some(false) | None => Verdict::No,
    }
}

#[derive(Default)]
pub(super) struct Counts {
    yes: Cell<u32>,
    conditional: Cell<u32>,
    no: Cell<u32>,
}

impl Counts {
    pub(super) fn count(&self, verdict: &Verdict) {
        let counter = match verdict {
            Verdict::Yes => &self.yes,
            Verdict::Conditional(_) => &self.conditional,
            Verdict::No => &self.no,
        };
        counter.set(counter.get() + 1);
    }

    /// Fails if the fixtures are too sparse to be meaningful.
    fn finish(&self) {
        let (yes, conditional, no) = (self.yes.get(), self.conditional.get(), self.no.get());
        println!("{yes} yes, {conditional} conditional, {no} no");
        assert!(yes * 20 > no && conditional * 300 > no && no > 1_000, "{yes}, {conditional}, {no}");
    }
}

/// Returns the lookup's verdict for every ID, including those that are not candidates.
fn verdicts(ids: &[ObjectId], candidates: &[ObjectId], found: Vec<Verdict>) -> BTreeMap<ObjectId, Verdict> {
    assert!(candidates.is_sorted_by(|one, next| one < next), "candidates must be sorted and distinct: {candidates:?}");
    let mut verdicts: BTreeMap<_, _> = ids.iter().map(|id| (id.clone(), Verdict::No)).collect();
    verdicts.extend(candidates.iter().cloned().zip(found));
    verdicts
}

#[test]
fn resources_found_are_those_that_checks_allow() {
    let counts = Counts::default();
    let tested = runner(300).run(&fixtures(), |fixture| {
        let (memory, budget) = (&fixture.memory, budget_for(fixture.rows.len()));
        for (subject_type, relation) in SUBJECTS {
            let userset = |id: ObjectId| match relation {
                None => format!("{subject_type}:{id}"),
                Some(relation) => format!("{subject_type}:{id}#{relation}"),
            };
            for subject in ids(subject_type).map(userset) {
                let subject: Subject = subject.parse().unwrap();
                for (object_type, permission) in PERMISSIONS.iter().chain(&[("folder", "comment")]) {
                    let (object_type, permission): (TypeName, _) =
                        (object_type.parse().unwrap(), permission.parse().unwrap());
                    let query = ResourceQuery {
                        subject: &subject,
                        permission: &permission,
                        object_type: &object_type,
                        within: None,
                    };
                    let crate::ResourceCandidates { ids: candidates, hints } =
                        match resource_candidates(memory, query, &budget) {
                            Ok(candidates) => candidates,
                            Err(error) => panic!("{error} for {query:?}"),
                        };
                    let candidates = candidates.to_vec();
                    let found = check_resources(memory, query, &candidates, &hints, NOW, &budget).unwrap();
                    let ids: Vec<ObjectId> = ids(object_type.as_str()).collect();
                    for (id, found) in verdicts(&ids, &candidates, found) {
                        let resource = Object { object_type: object_type.clone(), key: id };
                        let expected = checked(memory, &subject, &permission, &resource);
                        counts.count(&expected);
                        prop_assert!(
                            fixture.may_say(&found, &expected),
                            "{found:?} where a check says {expected:?}: {subject} {permission} {resource}"
                        );
                    }
                }
            }
        }
        Ok(())
    });
    tested.unwrap();
    counts.finish();
}

#[test]
fn subjects_found_are_those_that_checks_allow() {
    let (counts, anyone) = (Counts::default(), Counts::default());
    let tested = runner(300).run(&fixtures(), |fixture| {
        let (memory, budget) = (&fixture.memory, budget_for(fixture.rows.len()));
        for (object_type, permission) in PERMISSIONS {
            let permission: PermissionName = permission.parse().unwrap();
            for id in ids(object_type) {
                let resource = Object { object_type: object_type.parse().unwrap(), key: id };
                for (subject_type, relation) in SUBJECTS {
                    let relation: Option<RelationName> = relation.map(|relation| relation.parse().unwrap());
                    let query = SubjectQuery {
                        permission: &permission,
                        resource: &resource,
                        subject_type: &subject_type.parse().unwrap(),
                        subject_relation: relation.as_ref(),
                    };
                    let candidates = subject_candidates(memory, query, NOW, &budget).unwrap();
                    let listed = candidates.ids.to_vec();
                    let found = check_subjects(memory, query, &listed, NOW, &budget).unwrap();
                    let others = if candidates.wildcard {
                        check_anyone(memory, query, NOW, &budget).unwrap()
                    } else {
                        Verdict::No
                    };
                    anyone.count(&others);
                    let exceptions = wildcard_exceptions(memory, query, NOW, &budget).unwrap();
                    // Unlisted subjects get the wildcard's verdict.
                    let mut all: BTreeMap<_, _> = ids(subject_type).map(|id| (id, others.clone())).collect();
                    all.extend(verdicts(&[], &listed, found));
                    for (id, found) in all {
                        let subject = query.subject(&id);
                        let expected = checked(memory, &subject, &permission, &resource);
                        counts.count(&expected);
                        prop_assert!(
                            fixture.may_say(&found, &expected),
                            "{found:?} where a check says {expected:?}: {subject} {permission} {resource}"
                        );
                        let has_less = others == Verdict::Yes && expected != Verdict::Yes;
                        prop_assert!(!has_less || exceptions.contains(&id), "{subject} {permission} {resource}");
                    }
                }
            }
        }
        Ok(())
    });
    tested.unwrap();
    counts.finish();
    assert!(anyone.yes.get() > 100, "too few wildcard results: {}", anyone.yes.get());
}

/// Both bounds must match, because an allow is sent on the lower one and a denial on the upper one.
#[test]
fn the_side_from_which_a_list_is_joined_changes_no_result() {
    let (differing, undecided) = (Cell::new(0_u32), Cell::new(0_u32));
    let tested = runner(300).run(&fixtures(), |fixture| {
        for (subject, permission, resource) in &questions() {
            let query = Query { subject, permission, resource };
            let scanned = check(&fixture.memory, query, NOW, &scanning()).unwrap();
            undecided.set(undecided.get() + u32::from(scanned.bounds.decided().is_none()));
            for wide in [0, 1] {
                let joined = check(&fixture.memory, query, NOW, &Budget { wide, ..scanning() }).unwrap();
                prop_assert_eq!((joined.bounds, joined.locked), (scanned.bounds, scanned.locked), "{:?}", query);
                prop_assert!(fixture.is_pending || joined.missing == scanned.missing, "{query:?}");
                differing.set(differing.get() + u32::from(joined.visited != scanned.visited));
            }
        }
        Ok(())
    });
    tested.unwrap();
    assert!(differing.get() > 5_000 && undecided.get() > 200, "{differing:?} joined, {undecided:?} undecided");
}

#[test]
fn a_risk_score_in_the_request_applies_to_a_wildcard_except_for_subjects_with_a_stored_one() {
    let schema = "caveat safe(subject_risk int) { subject_risk < 50 } definition user {}
        definition document { relation reader: user:* with safe permission view = reader }";
    let mut fixture = Memory::default();
    fixture.put(&Fact::Schema(compile(schema).unwrap()));
    fixture.put(&Fact::Tuple("document:plan#reader@user:*[safe]".parse().unwrap()));
    let (resource, context) = ("document:plan".parse().unwrap(), r#"{"subject_risk": 10}"#.parse().unwrap());
    let (permission, subject_type) = ("view".parse().unwrap(), "user".parse().unwrap());
    let query = SubjectQuery {
        permission: &permission,
        resource: &resource,
        subject_type: &subject_type,
        subject_relation: None,
    };
    let now = EvaluationContext { clock: None, context: Some(&context) };
    let budget = Budget::new(&in_time);
    let (subject, score) = ("user:eve".parse().unwrap(), 90_u32.try_into().unwrap());
    fixture.put(&Fact::Risk(portcullis_model::Risk { subject, score, scored_at: portcullis_model::Timestamp(0) }));
    assert_eq!(
        check_anyone(&fixture, query, NOW, &budget).unwrap(),
        Verdict::Conditional([SUBJECT_RISK.into()].into())
    );
    assert_eq!(check_anyone(&fixture, query, now, &budget).unwrap(), Verdict::Yes);
    let scored = subject_candidates(&fixture, query, now, &budget).unwrap().ids.to_vec();
    assert_eq!(check_subjects(&fixture, query, &scored, now, &budget).unwrap(), [Verdict::No]);
    assert_eq!(wildcard_exceptions(&fixture, query, now, &budget).unwrap(), scored);
}
