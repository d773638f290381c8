//! Many unrelated locks make a check rule out locks from the subject's side. Its result must be that of evaluating each lock.

use super::*;
use crate::memory::Memory;
use crate::{Outcome, trace};

const TARGETS: [&str; 8] = [
    "team:t0#member",
    "group:g0#member",
    "group:g0#guest",
    "group:g1#all",
    "folder:0#banned",
    "folder:1#viewer",
    "folder:1#view",
    "document:0#view",
];
const QUALIFIERS: [&str; 5] = [
    "[tied]",
    r#"[tied:{"x":1}]"#,
    r#"[tied:{"x":2}]"#,
    "[expiration:1970-01-01T00:00:01Z]",
    "[expiration:2100-01-01T00:00:00Z]",
];

fn lock_on(id: &str, target: &str) -> Fact {
    Fact::Lock(Box::new(lock(id, target, &[]).unwrap()))
}

/// Adds enough locks on empty usersets of the same kinds as `targets` to make their lists wide.
fn with_unrelated(memory: &Memory, targets: &[&str]) -> Memory {
    let mut memory = memory.clone();
    for (index, target) in targets.iter().enumerate() {
        for n in 0..30 {
            memory.put(&lock_on(&format!("x{index}-{n}"), &target.replace('#', &format!("x{n}#"))));
        }
    }
    memory
}

#[test]
fn unrelated_locks_change_no_result() {
    let [allowed, denied, conditional, uncertain] = [0_u32; 4].map(Cell::new);
    let tuples = prop::collection::btree_map(tuple(), 0..16_usize, 30..60);
    let fixtures = (schema(), tuples, prop::sample::subsequence(TARGETS.to_vec(), 1..3), 0..6_usize);
    let tested = runner(300).run(&fixtures, |(schema, tuples, targets, pending)| {
        let schema = compile(&format!("caveat tied(x int) {{ x == 1 }} {schema}")).unwrap();
        let mut few = load(&[Fact::Schema(schema)]);
        for (tuple, choice) in &tuples {
            let text = format!("{}{}", tuple.relationship, QUALIFIERS.get(*choice).unwrap_or(&""));
            let put = if *choice == QUALIFIERS.len() { Memory::put_pending } else { Memory::put };
            put(&mut few, &Fact::Tuple(text.parse().unwrap()));
        }
        for (index, target) in targets.iter().enumerate() {
            let put = if index == pending { Memory::put_pending } else { Memory::put };
            put(&mut few, &lock_on(&format!("l{index}"), target));
        }
        let many = with_unrelated(&few, &targets);
        let budget = Budget::new(&in_time);
        for (subject, permission, resource) in &questions() {
            let query = Query { subject, permission, resource };
            let decision = |outcome: Outcome| (outcome.bounds, outcome.missing, outcome.locked);
            let expected = check(&few, query, Some(CLOCK), &budget).map(decision).unwrap();
            let checked = check(&many, query, Some(CLOCK), &budget).map(decision).unwrap();
            prop_assert_eq!(&checked, &expected, "{:?}", query);
            let [one, other] = [&few, &many].map(|memory| trace(memory, query, Some(CLOCK), &budget).map(|it| it.step));
            prop_assert_eq!(one, other, "{:?}", query);
            let (bounds, missing, is_locked) = expected;
            let counter = match bounds.decided() {
                Some(true) => &allowed,
                _ if !is_locked => continue,
                Some(false) => &denied,
                None if missing.is_empty() => &uncertain,
                None => &conditional,
            };
            counter.set(counter.get() + 1);
        }
        Ok(())
    });
    tested.unwrap();
    let counts = [allowed, denied, conditional, uncertain].map(Cell::into_inner);
    assert!(counts.iter().all(|count| *count > 5), "{counts:?}");
}

#[test]
fn among_many_locks_one_at_the_end_of_too_long_a_chain_fails_the_check() {
    let schema = compile(&schema_of("viewer + parent->view", "viewer", "member")).unwrap();
    let (subject, permission) = ("user:u".parse().unwrap(), "view".parse().unwrap());
    let query = Query { subject: &subject, permission: &permission, resource: &"document:d".parse().unwrap() };
    for (first, link, target) in [
        ("team:0#member@user:u", "team:N#member@team:P#member", "team:9#member"),
        ("group:0#member@user:u", "group:N#member@group:P#all", "group:9#all"),
        ("folder:0#viewer@user:*", "folder:N#parent@folder:P", "folder:9#view"),
    ] {
        let mut memory = load(&[Fact::Schema(schema.clone()), lock_on("l", target)]);
        let chain = (0..9).map(|n| link.replace('N', &(n + 1).to_string()).replace('P', &n.to_string()));
        for row in chain.chain([first, "document:d#viewer@user:u"].map(str::to_owned)) {
            memory.put(&Fact::Tuple(row.parse().unwrap()));
        }
        let memory = with_unrelated(&memory, &[target]);
        let bounds =
            |depth| check(&memory, query, Some(CLOCK), &Budget { depth, ..Budget::new(&in_time) }).map(|it| it.bounds);
        assert_eq!([bounds(5), bounds(50)], [Err(Error::DepthExceeded { max: 5 }), Ok(Bounds::NO)], "{target}");
    }
}
