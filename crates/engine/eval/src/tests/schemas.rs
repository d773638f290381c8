//! Compares schema evaluation with a naive reference implementation, on dense fixtures and random schemas.

mod depth;
mod granted;
mod holders;
mod locks;

use std::cell::Cell;
use std::collections::BTreeSet;

use portcullis_model::{Object, PermissionName, Relationship, Subject, Tuple};
use portcullis_schema::{ArrowHop, Expression, Member, Mode, Schema, compile};
use proptest::prelude::*;
use proptest::sample::Index;

use super::fixtures::{CLOCK, budget_for, in_time, load, runner};
use super::oracle::{is_under_lock, lies_in};
use crate::memory::Fact;
use crate::script::lock;
use crate::{Bounds, Budget, Error, Query, check, explain};

/// The reference semantics, written as directly as possible.
struct Oracle<'a> {
    schema: &'a Schema,
    /// The locks, the marks, and what the term `granted` reads. Every grant gives `view` on folders and documents.
    facts: &'a [Fact],
    relationships: &'a [&'a Relationship],
    subject: &'a Subject,
    /// Whether the current result gives access or bans. `None` within the target of a lock.
    gives: Cell<Option<bool>>,
}

impl<'a> Oracle<'a> {
    fn new(schema: &'a Schema, facts: &'a [Fact], relationships: &'a [&'a Relationship], subject: &'a Subject) -> Self {
        Self { schema, facts, relationships, subject, gives: Cell::new(Some(true)) }
    }

    fn giving<T>(&self, gives: Option<bool>, evaluate: impl FnOnce() -> T) -> T {
        let outer = self.gives.replace(gives);
        let result = evaluate();
        self.gives.set(outer);
        result
    }

    fn flows_through(&self, object: &Object) -> bool {
        self.gives.get() != Some(true) || !is_under_lock(self.facts, object)
    }

    fn counts(&self, relationship: &Relationship) -> bool {
        let is_kept =
            |fact: &Fact| matches!(fact, Fact::Tuple(it) if it.qualifier.is_kept() && it.relationship == *relationship);
        self.gives.get() != Some(true) || !self.facts.iter().any(is_kept)
    }

    fn holds(&self, object: &Object, name: &str, path: &mut Vec<(Object, String)>) -> bool {
        if matches!(self.subject, Subject::Userset { object: other, relation } if other == object && relation.as_str() == name)
        {
            return true;
        }
        let question = (object.clone(), name.to_owned());
        if path.contains(&question) {
            return false;
        }
        path.push(question);
        let definition = self.schema.definition(&object.object_type);
        let holds = match definition.and_then(|definition| definition.member(name)) {
            None => false,
            Some(Member::Permission(permission)) => self.expression(object, &permission.expression, path),
            Some(Member::Relation(_)) => {
                self.rows(object, name).into_iter().any(|row| self.counts(row) && self.is_in(&row.subject, path))
            }
        };
        path.pop();
        holds
    }

    fn is_in(&self, subject: &Subject, path: &mut Vec<(Object, String)>) -> bool {
        match subject {
            _ if subject == self.subject => true,
            Subject::Object(_) => false,
            Subject::Wildcard(all) => matches!(self.subject, Subject::Object(one) if one.object_type == *all),
            Subject::Userset { object, relation } => {
                self.flows_through(object) && self.holds(object, relation.as_str(), path)
            }
        }
    }

    /// Returns whether a lock on `target` covers the subject or the resource.
    fn is_locked(&self, facts: &[Fact], target: &Subject, resource: &Object) -> bool {
        match target {
            Subject::Userset { object, relation } => {
                self.giving(None, || self.holds(object, relation.as_str(), &mut Vec::new()))
            }
            Subject::Object(target) => {
                matches!(self.subject, Subject::Object(of) | Subject::Userset { object: of, .. } if of == target)
                    || lies_in(facts, resource, target, &mut Vec::new())
            }
            Subject::Wildcard(_) => false,
        }
    }

    fn expression(&self, object: &Object, expression: &Expression, path: &mut Vec<(Object, String)>) -> bool {
        match expression {
            Expression::Nil => false,
            Expression::SelfObject => *self.subject == Subject::Object(object.clone()),
            Expression::Granted => self.facts.iter().any(|fact| {
                matches!(fact, Fact::Grant(grant)
                    if lies_in(self.facts, object, &grant.scope, &mut Vec::new()) && self.is_in(&grant.subject, path))
            }),
            Expression::Computed(name) => self.holds(object, name.as_str(), path),
            Expression::Arrow(arrow) => self.arrow(object, &arrow.steps, arrow.target.as_str(), path),
            Expression::Union(operands) => operands.iter().any(|one| self.expression(object, one, path)),
            Expression::Intersection(operands) => operands.iter().all(|one| self.expression(object, one, path)),
            Expression::Exclusion(base, taken) => {
                self.expression(object, base, path)
                    && !self.giving(self.gives.get().map(|gives| !gives), || self.expression(object, taken, path))
            }
        }
    }

    fn arrow(&self, object: &Object, steps: &[ArrowHop], target: &str, path: &mut Vec<(Object, String)>) -> bool {
        let [step, rest @ ..] = steps else { return self.holds(object, target, path) };
        let rows = self.rows(object, step.relation.as_str());
        let mut leads_on =
            |row: &&Relationship| self.flows_through(target_of(row)) && self.arrow(target_of(row), rest, target, path);
        match step.mode {
            Mode::Any => rows.iter().any(|row| self.counts(row) && leads_on(row)),
            Mode::All => rows.iter().any(|row| self.counts(row)) && rows.iter().all(leads_on),
        }
    }

    fn rows(&self, object: &Object, relation: &str) -> Vec<&'a Relationship> {
        self.relationships
            .iter()
            .copied()
            .filter(|one| one.resource == *object && one.relation.as_str() == relation)
            .collect()
    }
}

/// Returns the object at which an arrow continues.
fn target_of(row: &Relationship) -> &Object {
    match &row.subject {
        Subject::Object(object) | Subject::Userset { object, .. } => object,
        Subject::Wildcard(_) => unreachable!("arrows do not follow wildcards"),
    }
}

/// The leaves of generated expressions, valid on both folders and documents.
const LEAVES: [&str; 12] = [
    "viewer",
    "viewer",
    "viewer",
    "owner",
    "banned",
    "parent->view",
    "parent->viewer",
    "parent.all(view)",
    "owner->all",
    "owner.all(member)",
    "parent->parent->view",
    "nil",
];

fn expression() -> impl Strategy<Value = String> {
    let leaf = prop::sample::select(&LEAVES[..]).prop_map(str::to_owned);
    leaf.prop_recursive(3, 12, 3, |inner| {
        (prop::collection::vec(inner, 2..4), prop::sample::select(&["+", "&", "-"][..]))
            .prop_map(|(operands, operator)| format!("({})", operands.join(&format!(" {operator} "))))
    })
}

/// Schemas in which no data can form a cycle through an exclusion, so that every check has an answer.
pub(super) fn schema() -> impl Strategy<Value = String> {
    any_schema().prop_filter("a permission may exclude itself", |text| !may_exclude_itself(&compile(text).unwrap()))
}

/// Schemas in which `view` has the term `granted` on documents, and often on folders too.
pub(super) fn schema_with_grants() -> impl Strategy<Value = String> {
    let templates =
        ["granted + $", "(granted + $) - banned", "$ & granted", "(granted & owner->all) + $", "granted - $"];
    let template = move || prop::sample::select(templates.to_vec());
    let parts = (prop::option::weighted(0.7, template()), template(), expression(), expression());
    parts.prop_filter_map(
        "an exclusion depends on a grant or on itself",
        |(in_folder, in_document, folder, document)| {
            let (folder, document) =
                (in_folder.unwrap_or("$").replace('$', &folder), in_document.replace('$', &document));
            let text = format!("use grants {}", schema_of(&folder, &document, "member - guest"));
            compile(&text).is_ok_and(|schema| !may_exclude_itself(&schema)).then_some(text)
        },
    )
}

fn may_exclude_itself(schema: &Schema) -> bool {
    schema.wavers(&"folder".parse().unwrap(), "view")
}

fn any_schema() -> impl Strategy<Value = String> {
    (expression(), expression(), prop::sample::select(&["member + guest", "member & guest", "member - guest"][..]))
        .prop_map(|(folder, document, all)| schema_of(&folder, &document, all))
}

fn schema_of(folder: &str, document: &str, all: &str) -> String {
    let members = "relation viewer: user | user:* | team#member | group#member | group#all | folder#banned
                 relation owner: group relation banned: user | team#member";
    format!(
        "definition user {{}}
                 definition team {{ relation member: user | team#member }}
                 definition group {{
                    relation member: user | team#member | group#member | group#all relation guest: user | user:*
                    permission all = {all}
                 }}
                 definition folder {{ relation parent: folder {members} permission view = {folder} }}
                 definition document {{ relation parent: folder {members} permission view = {document} }}"
    )
}

pub(super) fn tuple() -> impl Strategy<Value = Tuple> {
    let user = || prop_oneof![3 => (0..3_usize).prop_map(|n| format!("user:u{n}")), 1 => Just("user:*".to_owned())];
    let team = || (0..2_usize).prop_map(|n| format!("team:t{n}"));
    let group = || (0..2_usize).prop_map(|n| format!("group:g{n}"));
    let resource = || {
        (0..2_usize, any::<bool>())
            .prop_map(|(n, folder)| format!("{}:{n}", if folder { "folder" } else { "document" }))
    };
    let someone = prop_oneof![
        2 => user(),
        2 => group().prop_map(|group| format!("{group}#member")),
        1 => group().prop_map(|group| format!("{group}#all")),
        2 => team().prop_map(|team| format!("{team}#member")),
        1 => (0..2_usize).prop_map(|n| format!("folder:{n}#banned")),
    ];
    let member = prop_oneof![
        3 => (0..3_usize).prop_map(|n| format!("user:u{n}")),
        1 => group().prop_map(|group| format!("{group}#member")),
        1 => group().prop_map(|group| format!("{group}#all")),
        1 => team().prop_map(|team| format!("{team}#member")),
    ];
    let plain = prop_oneof![
        1 => (0..3_usize).prop_map(|n| format!("user:u{n}")),
        1 => team().prop_map(|team| format!("{team}#member")),
    ];
    prop_oneof![
        4 => (team(), plain.clone()).prop_map(|(team, member)| format!("{team}#member@{member}")),
        4 => (group(), member).prop_map(|(group, member)| format!("{group}#member@{member}")),
        2 => (group(), user()).prop_map(|(group, user)| format!("{group}#guest@{user}")),
        4 => (resource(), someone).prop_map(|(resource, someone)| format!("{resource}#viewer@{someone}")),
        2 => (resource(), group()).prop_map(|(resource, group)| format!("{resource}#owner@{group}")),
        3 => (resource(), 0..2_usize).prop_map(|(resource, n)| format!("{resource}#parent@folder:{n}")),
        1 => (resource(), plain).prop_map(|(resource, someone)| format!("{resource}#banned@{someone}")),
    ]
    .prop_map(|text| text.parse().unwrap())
}

pub(super) fn questions() -> Vec<(Subject, PermissionName, Object)> {
    let mut questions = Vec::new();
    for subject in [
        "user:u0",
        "user:u1",
        "user:stranger",
        "user:*",
        "group:g0#member",
        "group:g1#all",
        "team:t0#member",
        "folder:0#banned",
    ] {
        for (resource, permission) in [
            ("document:0", "view"),
            ("document:1", "view"),
            ("folder:0", "view"),
            ("folder:1", "viewer"),
            ("group:g0", "all"),
        ] {
            questions.push((subject.parse().unwrap(), permission.parse().unwrap(), resource.parse().unwrap()));
        }
    }
    questions
}

#[derive(Default)]
struct Counts {
    allows: Cell<u32>,
    denies: Cell<u32>,
}

impl Counts {
    fn count(&self, allowed: bool) {
        let counter = if allowed { &self.allows } else { &self.denies };
        counter.set(counter.get() + 1);
    }
}

/// Returns the tuples, with the mark of an offboarding at some positions.
fn marking(tuples: &BTreeSet<Tuple>, kept: &[usize]) -> impl Iterator<Item = Fact> {
    tuples.iter().cloned().enumerate().map(|(at, Tuple { relationship, qualifier })| {
        Fact::Tuple(Tuple { relationship, qualifier: if kept.contains(&at) { qualifier.marked() } else { qualifier } })
    })
}

#[test]
fn schemas_agree_with_the_oracle() {
    let counts = Counts::default();
    let target =
        ["group:g0#member", "group:g1#all", "team:t0#member", "folder:0#banned", "user:u0", "group:g0", "folder:0"];
    let target = prop_oneof![2 => Just(None), 1 => prop::sample::select(target.to_vec()).prop_map(Some)];
    let fixtures =
        (schema(), prop::collection::btree_set(tuple(), 30..60), target, prop::collection::vec(0..90_usize, 0..9));
    let tested = runner(1_500).run(&fixtures, |(schema, tuples, target, kept)| {
        let schema = compile(&schema).unwrap();
        let mut facts = vec![Fact::Schema(schema.clone())];
        facts.extend(marking(&tuples, &kept));
        facts.extend(target.map(|target| Fact::Lock(Box::new(lock("l", target, &[]).unwrap()))));
        let target: Option<Subject> = target.map(|target| target.parse().unwrap());
        let (memory, budget) = (load(&facts), budget_for(tuples.len()));
        let relationships: Vec<&Relationship> = tuples.iter().map(|tuple| &tuple.relationship).collect();
        for (subject, permission, resource) in &questions() {
            let oracle = Oracle::new(&schema, &facts, &relationships, subject);
            let is_locked = target.as_ref().is_some_and(|target| oracle.is_locked(&facts, target, resource));
            let expected = !is_locked && oracle.holds(resource, permission.as_str(), &mut Vec::new());
            let query = Query { subject, permission, resource };
            let checked = check(&memory, query, Some(CLOCK), &budget).unwrap();
            prop_assert_eq!(checked.bounds.decided(), Some(expected), "{} {} {}", subject, permission, resource);
            let explained = explain(&memory, query, Some(CLOCK), &budget).unwrap();
            prop_assert_eq!(explained.outcome.bounds.decided(), Some(expected));
            counts.count(expected);
        }
        Ok(())
    });
    tested.unwrap();
    let (allows, denies) = (counts.allows.get(), counts.denies.get());
    println!("{allows} allows, {denies} denies");
    assert!(
        allows.min(denies) * 5 > allows + denies,
        "the fixtures are too sparse to be meaningful: {allows} and {denies}"
    );
}

#[test]
fn exclusion_cycles_are_errors_and_other_checks_agree_with_the_oracle() {
    let (errors, answers) = (Cell::new(0_u32), Cell::new(0_u32));
    let fixtures = (any_schema(), prop::collection::btree_set(tuple(), 30..60));
    let tested = runner(500).run(&fixtures, |(schema, tuples)| {
        let schema = compile(&schema).unwrap();
        let mut facts = vec![Fact::Schema(schema.clone())];
        facts.extend(tuples.iter().cloned().map(Fact::Tuple));
        let (memory, budget) = (load(&facts), budget_for(tuples.len()));
        let relationships: Vec<&Relationship> = tuples.iter().map(|tuple| &tuple.relationship).collect();
        for (subject, permission, resource) in &questions() {
            let checked = check(&memory, Query { subject, permission, resource }, Some(CLOCK), &budget);
            if checked == Err(Error::ExclusionCycle) {
                prop_assert!(may_exclude_itself(&schema));
                errors.set(errors.get() + 1);
                continue;
            }
            let oracle = Oracle::new(&schema, &[], &relationships, subject);
            let expected = oracle.holds(resource, permission.as_str(), &mut Vec::new());
            prop_assert_eq!(checked.unwrap().bounds.decided(), Some(expected));
            answers.set(answers.get() + u32::from(may_exclude_itself(&schema)));
        }
        Ok(())
    });
    tested.unwrap();
    assert!(errors.get() > 10 && answers.get() > 10, "{errors:?} errors and {answers:?} answers");
}

/// A relation with many groups is probed with the few groups that the subject is in.
#[test]
fn long_lists_of_groups_agree_with_the_oracle() {
    let schema = "definition user {} definition group { relation member: user | group#member }
        definition document { relation viewer: user | group#member relation banned: group#member permission view = viewer - banned }";
    let schema = compile(schema).unwrap();
    let group = || (0..30_usize).prop_map(|n| format!("group:g{n}#member"));
    let tuple = prop_oneof![
        3 => ((0..30_usize), 0..4_usize).prop_map(|(n, user)| format!("group:g{n}#member@user:u{user}")),
        2 => ((0..30_usize), group()).prop_map(|(n, group)| format!("group:g{n}#member@{group}")),
        8 => ((0..2_usize), group()).prop_map(|(n, group)| format!("document:{n}#viewer@{group}")),
        2 => ((0..2_usize), group()).prop_map(|(n, group)| format!("document:{n}#banned@{group}")),
    ];
    let tuple = tuple.prop_map(|text| text.parse::<Tuple>().unwrap());
    let counts = Counts::default();
    let tested = runner(300).run(&prop::collection::btree_set(tuple, 20..70), |tuples| {
        let mut facts = vec![Fact::Schema(schema.clone())];
        facts.extend(tuples.iter().cloned().map(Fact::Tuple));
        let (memory, budget) = (load(&facts), budget_for(tuples.len()));
        let relationships: Vec<&Relationship> = tuples.iter().map(|tuple| &tuple.relationship).collect();
        for subject in ["user:u0", "user:u1", "user:u2", "user:u3", "group:g0#member", "group:g1#member"] {
            let (subject, permission): (Subject, PermissionName) = (subject.parse().unwrap(), "view".parse().unwrap());
            for resource in ["document:0", "document:1"] {
                let resource = resource.parse().unwrap();
                let oracle = Oracle::new(&schema, &[], &relationships, &subject);
                let expected = oracle.holds(&resource, "view", &mut Vec::new());
                let query = Query { subject: &subject, permission: &permission, resource: &resource };
                let checked = check(&memory, query, Some(CLOCK), &budget).unwrap();
                prop_assert_eq!(checked.bounds.decided(), Some(expected), "{} {}", subject, resource);
                counts.count(expected);
            }
        }
        Ok(())
    });
    tested.unwrap();
    let (allows, denies) = (counts.allows.get(), counts.denies.get());
    assert!(allows.min(denies) * 5 > allows + denies, "{allows} and {denies}");
}

/// Whichever pending changes become visible, the decision lies between the bounds.
#[test]
fn pending_changes_stay_between_the_bounds() {
    let (decided, undecided, changed) = (Cell::new(0_u32), Cell::new(0_u32), Cell::new(0_u32));
    let count = |counter: &Cell<u32>| counter.set(counter.get() + 1);
    let some = prop::collection::vec(any::<Index>(), 3..7);
    let fixtures = (schema(), prop::collection::btree_set(tuple(), 25..50), some);
    let tested = runner(450).run(&fixtures, |(schema, tuples, indices)| {
        let schema = compile(&schema).unwrap();
        let pending_at: BTreeSet<usize> = indices.iter().map(|index| index.index(tuples.len())).collect();
        let numbered = || tuples.iter().enumerate();
        let certain: Vec<&Tuple> = numbered().filter(|(at, _)| !pending_at.contains(at)).map(|(_, one)| one).collect();
        let pending: Vec<&Tuple> = pending_at.iter().map(|at| tuples.iter().nth(*at).unwrap()).collect();
        let mut memory = load(&[Fact::Schema(schema.clone())]);
        for tuple in &certain {
            memory.put(&Fact::Tuple((*tuple).clone()));
        }
        for tuple in &pending {
            memory.put_pending(&Fact::Tuple((*tuple).clone()));
        }
        for (subject, permission, resource) in &questions() {
            let (query, budget) = (Query { subject, permission, resource }, budget_for(tuples.len()));
            let bounds = check(&memory, query, Some(CLOCK), &budget).unwrap().bounds;
            let mut answers = BTreeSet::new();
            for subset in 0..1_usize << pending.len() {
                let chosen = pending.iter().enumerate().filter(|(at, _)| subset >> at & 1 == 1).map(|(_, one)| one);
                let shown: Vec<&Relationship> = certain.iter().chain(chosen).map(|one| &one.relationship).collect();
                let oracle = Oracle::new(&schema, &[], &shown, subject);
                answers.insert(oracle.holds(resource, permission.as_str(), &mut Vec::new()));
            }
            for answer in &answers {
                prop_assert!(bounds.lower <= *answer && *answer <= bounds.upper, "{bounds:?} {answer} {query:?}");
            }
            match (bounds.decided(), answers.len()) {
                (Some(_), _) => count(&decided),
                (None, 1) => count(&undecided),
                (None, _) => count(&changed),
            }
        }
        Ok(())
    });
    tested.unwrap();
    let (decided, undecided, changed) = (decided.get(), undecided.get(), changed.get());
    println!("{decided} decided; undecided: {changed} did change, {undecided} did not");
    assert!(changed > 500 && undecided * 4 < changed, "the bounds are too wide, or pending changes matter too rarely");
}

/// `.all` is not monotone, because one more object that fails the target makes it false. An object that may be added
/// removes certainty, and one that may be removed may be the only failing object, or the only object.
#[test]
fn all_arrow_is_not_monotone_in_pending_changes() {
    let schema = "definition user {}
        definition folder { relation viewer: user }
        definition document { relation parent: folder permission view = parent.all(viewer) }";
    let fact = |text: &str| Fact::Tuple(text.parse().unwrap());
    let (mine, other) = (fact("document:d#parent@folder:mine"), fact("document:d#parent@folder:other"));
    for (certain, pending, expected) in [
        (vec![&mine], vec![&other], Bounds::MAYBE),
        (vec![&other], vec![&mine], Bounds::NO),
        (vec![], vec![&mine], Bounds::MAYBE),
        (vec![], vec![&other], Bounds::NO),
        (vec![&mine], vec![], Bounds::YES),
    ] {
        let mut memory = load(&[Fact::Schema(compile(schema).unwrap()), fact("folder:mine#viewer@user:u")]);
        for fact in certain {
            memory.put(fact);
        }
        for fact in pending {
            memory.put_pending(fact);
        }
        let (subject, permission) = ("user:u".parse().unwrap(), "view".parse().unwrap());
        let resource = "document:d".parse().unwrap();
        let query = Query { subject: &subject, permission: &permission, resource: &resource };
        let bounds = check(&memory, query, Some(CLOCK), &Budget::new(&in_time)).unwrap().bounds;
        assert_eq!(bounds, expected);
    }
}
