//! Replays the commits of random runs, and asks the evaluator about every state on the way.

use std::collections::BTreeSet;

use portcullis_eval::memory::{Fact, Memory};
use portcullis_eval::{Budget, EvaluationContext, Query, check};
use portcullis_model::{Actor, Clock, Lock, Object, Revision, Subject, Timestamp, Verified};
use portcullis_schema::{Schema, compile};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};

use super::*;

const SEEDS: u64 = 600;
const MAX: Size = Size { changes: 3, bytes: usize::MAX };
const USERS: [&str; 5] = ["user:a", "user:b", "user:c", "user:d", "user:e"];
const DOCUMENTS: [&str; 3] = ["doc:0", "doc:1", "doc:2"];

type State = BTreeMap<Relationship, Qualifier>;

fn expression(random: &mut StdRng, depth: u32) -> String {
    if depth == 0 || random.random_bool(0.2) {
        let leaves = ["one", "two", "three", "one", "two", "parent->one", "parent.all(two)", "parent->view"];
        return (*leaves.choose(random).unwrap()).to_owned();
    }
    let operator = ["+", "&", "-", "-"].choose(random).unwrap();
    format!("({} {operator} {})", expression(random, depth - 1), expression(random, depth - 1))
}

fn schema(random: &mut StdRng) -> Schema {
    let members = "user | group#member | user with open | group#member with open";
    let subjects = format!("{members} | user:*");
    let text = format!(
        "caveat open(is_open bool) {{ is_open }}\ndefinition user {{}}\ndefinition group {{\n relation member: {members}\n}}\n\
         definition doc {{\n relation parent: doc\n relation one: {subjects}\n relation two: {subjects}\n\
         relation three: {subjects}\n permission view = {}\n permission edit = {}\n}}",
        expression(random, 2),
        expression(random, 1),
    );
    compile(&text).unwrap()
}

/// Returns all relationships that a run may have. Links lead to higher numbers, so there is no cycle.
fn universe() -> Vec<Relationship> {
    let mut all =
        vec!["doc:0#parent@doc:1".to_owned(), "doc:0#parent@doc:2".to_owned(), "doc:1#parent@doc:2".to_owned()];
    let subjects = |first: usize| {
        USERS.map(str::to_owned).into_iter().chain((first..3).map(|group| format!("group:{group}#member")))
    };
    for group in 0..3 {
        all.extend(subjects(group + 1).map(|subject| format!("group:{group}#member@{subject}")));
    }
    for document in DOCUMENTS {
        for relation in ["one", "two", "three"] {
            all.extend(subjects(0).chain(["user:*".to_owned()]).map(|one| format!("{document}#{relation}@{one}")));
        }
    }
    all.iter().map(|text| text.parse().unwrap()).collect()
}

fn qualifier(random: &mut StdRng, relationship: &Relationship) -> Option<Qualifier> {
    let is_plain = relationship.relation.as_str() == "parent" || matches!(relationship.subject, Subject::Wildcard(_));
    let share = match &relationship.subject {
        Subject::Object(_) if is_plain || relationship.resource.object_type.as_str() == "group" => 0.5,
        Subject::Userset { .. } => 0.35,
        Subject::Object(_) | Subject::Wildcard(_) => 0.1,
    };
    let caveats = ["", "", "", r#"[open:{"is_open":true}]"#, r#"[open:{"is_open":false}]"#];
    let caveat = if is_plain { "" } else { caveats.choose(random).unwrap() };
    random.random_bool(share).then(|| format!("{relationship}{caveat}").parse::<Tuple>().unwrap().qualifier)
}

fn lock(target: &str) -> Fact {
    Fact::Lock(Box::new(Lock {
        id: "lock".parse().unwrap(),
        target: target.parse().unwrap(),
        end: None,
        reason: None,
        locked_by: Actor { caller: "user:root".parse().unwrap(), on_behalf_of: None, verified: Verified::Assumed },
        locked_at: Timestamp(0),
        created: Revision(0),
    }))
}

fn allowed(facts: &[Fact], state: &State) -> BTreeSet<(&'static str, &'static str, &'static str)> {
    let mut memory = Memory::default();
    for fact in facts {
        memory.put(fact);
    }
    for (relationship, qualifier) in state.clone() {
        memory.put(&Fact::Tuple(Tuple { relationship, qualifier }));
    }
    let mut allowed = BTreeSet::new();
    for (user, document) in USERS.into_iter().flat_map(|user| DOCUMENTS.map(|document| (user, document))) {
        let (subject, resource): (Subject, Object) = (user.parse().unwrap(), document.parse().unwrap());
        for name in ["view", "edit"] {
            let query = Query { subject: &subject, permission: &name.parse().unwrap(), resource: &resource };
            let clock = Some(Clock { reading: Timestamp(0), error_ms: 0 });
            let outcome = check(&memory, query, EvaluationContext { clock, context: None }, &Budget::new(&|| false));
            if outcome.unwrap().bounds.decided() == Some(true) {
                allowed.insert((user, name, document));
            }
        }
    }
    allowed
}

#[test]
fn no_state_on_the_way_allows_more_than_both_ends_or_outgrows_them() {
    let universe = universe();
    let mut long_runs = 0;
    for seed in 0..SEEDS {
        let random = &mut StdRng::seed_from_u64(seed);
        let schema = schema(random);
        let mut links = Links::new(Some(schema.clone()));
        let mut facts = vec![Fact::Schema(schema)];
        if let Some(target) = ["group:1#member", "doc:2"].get(random.random_range(0..6_usize)) {
            facts.push(lock(target));
            links.add_lock(target.parse().unwrap());
        }
        let old: State = universe.iter().filter_map(|one| Some((one.clone(), qualifier(random, one)?))).collect();
        let changes_links = seed % 4 == 0;
        let mut new = old.clone();
        let mut changes = Vec::new();
        for relationship in &universe {
            let share = match (links.is_personal(relationship), relationship.resource.object_type.as_str()) {
                (true, "group") => 1.0,
                (true, _) => 0.3 * f64::from(u8::from(seed % 3 == 0)),
                (false, _) => 0.15 * f64::from(u8::from(changes_links)),
            };
            let (before, after) = (old.get(relationship).cloned(), qualifier(random, relationship));
            if random.random_bool(share) && before != after {
                let action =
                    if after.is_some() { before.map_or(Action::Create, Action::Update) } else { Action::Delete };
                let tuple = Tuple { relationship: relationship.clone(), qualifier: after.unwrap_or_default() };
                changes.push(Change { action, tuple });
            }
        }
        apply(&mut new, &changes);
        for relationship in old.keys().chain(new.keys()) {
            links.add(relationship);
        }
        let Ok(commits) = commits(&changes, &links, MAX) else { continue };
        long_runs += u64::from(commits.len() > 2);
        let either = &allowed(&facts, &old) | &allowed(&facts, &new);
        let is_grouped =
            |user: &str| changes.iter().filter(|one| one.tuple.to_string().contains(user)).count() <= MAX.changes;
        let fits_quota = !changes_links && USERS.into_iter().all(is_grouped);
        let mut state = old.clone();
        for commit in &commits {
            assert!(Size::of(commit).fits(MAX), "seed {seed}");
            apply(&mut state, commit);
            let extra = &allowed(&facts, &state) - &either;
            assert!(extra.is_empty(), "seed {seed}: {extra:?} after {commit:?}");
            assert!(!fits_quota || state.len() <= old.len().max(new.len()), "seed {seed}: a quota refuses {commit:?}");
        }
        assert_eq!(state, new, "seed {seed}");
    }
    assert!(long_runs > SEEDS / 2, "only {long_runs} runs had several commits");
}

fn apply(state: &mut State, changes: &[Change]) {
    for Change { action, tuple } in changes {
        match action {
            Action::Create | Action::Update(_) => state.insert(tuple.relationship.clone(), tuple.qualifier.clone()),
            Action::Delete => state.remove(&tuple.relationship),
        };
    }
}
