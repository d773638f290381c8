//! No valid schema makes an evaluation overflow its stack or ignore its budget.

use portcullis_model::{Object, PermissionName, Subject};
use portcullis_schema::compile;

use super::fixtures::{CLOCK, in_time, load};
use crate::memory::{Fact, Memory};
use crate::{Bounds, Budget, Error, Query, ResourceQuery, Verdict, check, check_resources, expand, explain, trace};

/// Returns a tenant whose documents have these permissions, and in which `user:u` is a viewer of `document:d`.
fn tenant(permissions: &str, rows: &[&str]) -> Memory {
    let schema = format!(
        "definition user {{}} definition document {{ relation viewer: user relation parent: document {permissions} }}"
    );
    let mut facts = vec![Fact::Schema(compile(&schema).unwrap())];
    facts.extend(rows.iter().chain(&["document:d#viewer@user:u"]).map(|row| Fact::Tuple(row.parse().unwrap())));
    load(&facts)
}

/// Runs a query for `user:u` and `document:d`, with the stack size of the threads that run checks.
fn ask<T: Send>(permission: &str, run: impl FnOnce(Query<'_>) -> T + Send) -> T {
    let (subject, resource): (Subject, Object) = ("user:u".parse().unwrap(), "document:d".parse().unwrap());
    let permission: PermissionName = permission.parse().unwrap();
    let query = Query { subject: &subject, permission: &permission, resource: &resource };
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().stack_size(2 * 1_024 * 1_024);
        thread.spawn_scoped(scope, move || run(query)).unwrap().join().unwrap()
    })
}

/// Returns `p0`, which is empty, to `p40`. Each has its predecessor 150 levels down.
fn nested_chain() -> String {
    let link = |n: usize| format!("permission p{n} = p{}{}", n - 1, " - nil".repeat(150));
    format!("permission p0 = nil {}", (1..=40).map(link).collect::<Vec<_>>().join(" "))
}

/// A search takes any chain of permissions without recursion, unless each excludes the next.
#[test]
fn deeply_nested_permissions_do_not_overflow_the_stack() {
    for (operator, far) in [("&", Ok(Bounds::YES)), ("-", Err(Error::NestingExceeded { max: 500 }))] {
        let chain = (1..3_000).map(|n| format!("permission p{n} = viewer {operator} p{}", n - 1));
        let memory = tenant(&format!("permission p0 = viewer {}", chain.collect::<Vec<_>>().join(" ")), &[]);
        let run = |query: Query<'_>| {
            let explained = explain(&memory, query, Some(CLOCK), &Budget::new(&in_time));
            let checked = check(&memory, query, Some(CLOCK), &Budget::new(&in_time));
            assert_eq!(explained.is_ok(), checked.is_ok());
            checked.map(|outcome| outcome.bounds)
        };
        assert_eq!((ask("p244", run), ask("p2999", run)), (Ok(Bounds::YES), far));
    }
}

#[test]
fn expansions_stop_at_the_nesting_limit() {
    let memory = tenant(&nested_chain(), &[]);
    let run = |query: Query<'_>| expand(&memory, query.resource, query.permission, &Budget::new(&in_time)).map(drop);
    assert_eq!(ask("p3", run), Ok(()));
    assert_eq!(ask("p40", run), Err(Error::NestingExceeded { max: 500 }));
}

/// The check caches the chain from its shallow end. An explanation omits `warm`, and a trace takes the parents in order
/// of name, so both enter the chain at its deep end.
#[test]
fn explanations_and_traces_stop_at_the_nesting_limit() {
    let upwards = (0..=40).map(|n| format!("p{n}")).collect::<Vec<_>>().join(" + ");
    let permissions = format!(
        "{} permission warm = {upwards} + viewer permission both = warm & p40
        relation warms: document relation enters: document
        permission step = warms->warm + enters->p40 permission traced = parent->step & nil",
        nested_chain()
    );
    let rows = [
        "document:d#parent@document:z",
        "document:d#parent@document:a",
        "document:z#warms@document:x",
        "document:a#enters@document:x",
    ];
    let memory = tenant(&permissions, &rows);
    let too_deep = Err(Error::NestingExceeded { max: 500 });
    for permission in ["both", "traced"] {
        let checked = ask(permission, |query| check(&memory, query, Some(CLOCK), &Budget::new(&in_time)));
        assert_eq!(checked.unwrap().bounds, Bounds::NO, "{permission}");
    }
    let explained = ask("both", |query| explain(&memory, query, Some(CLOCK), &Budget::new(&in_time))).unwrap();
    assert_eq!((explained.outcome.bounds, explained.truncated), (Bounds::NO, true));
    assert!(explained.steps[0].to_string().contains("nested more than 500 levels"), "{explained:?}");
    assert_eq!(ask("traced", |query| trace(&memory, query, Some(CLOCK), &Budget::new(&in_time)).map(drop)), too_deep);
}

/// Each permission names its predecessor twice. They are on a cycle through an exclusion, so no result is cached.
#[test]
fn work_that_visits_no_tuple_is_limited() {
    let doubling = (1..=18).map(|n| format!("permission p{n} = p{0} + p{0}", n - 1)).collect::<Vec<_>>().join(" ");
    let memory = tenant(&format!("permission p0 = parent->view {doubling} permission view = viewer - p18"), &[]);
    let checked = |visited: u64, is_late: bool| {
        let is_late = move || is_late;
        ask("view", |query| check(&memory, query, Some(CLOCK), &Budget { visited, ..Budget::new(&is_late) }))
    };
    assert_eq!(checked(100_000, false).unwrap().bounds, Bounds::YES);
    assert_eq!(checked(2_000, false), Err(Error::VisitedExceeded { max: 2_000 }));
    assert_eq!(checked(100_000, true), Err(Error::DeadlineExceeded));
    let run = |query: Query<'_>| expand(&memory, query.resource, query.permission, &Budget::new(&in_time)).map(drop);
    assert_eq!(ask("p10", run), Ok(()));
    assert_eq!(ask("p18", run), Err(Error::VisitedExceeded { max: 250_000 }));
}

/// In order of ID, each candidate finds the result of its parent in the cache.
#[test]
fn a_lookup_goes_no_deeper_than_a_check() {
    let mut rows: Vec<String> = (0..60).map(|n| format!("document:d{:02}#parent@document:d{n:02}", n + 1)).collect();
    rows.push("document:d00#viewer@user:u".to_owned());
    let rows: Vec<&str> = rows.iter().map(String::as_str).collect();
    let (subject, permission, object_type) =
        ("user:u".parse().unwrap(), "view".parse().unwrap(), "document".parse().unwrap());
    let query = ResourceQuery { subject: &subject, permission: &permission, object_type: &object_type, within: None };
    let (now, budget) = (Some(CLOCK).into(), Budget::new(&in_time));
    // The second reaches the limit on nesting before that on depth.
    for nesting in [0, 20] {
        let memory = tenant(&format!("permission view = viewer + parent->view{}", " - nil".repeat(nesting)), &rows);
        let mut ids = Vec::new();
        let mut allowed = 0;
        for n in 0..=60 {
            let resource: Object = format!("document:d{n:02}").parse().unwrap();
            let checked =
                check(&memory, Query { subject: &subject, permission: &permission, resource: &resource }, now, &budget);
            ids.push(resource.key);
            let listed = check_resources(&memory, query, &ids, &[], now, &budget);
            let is_listed = listed.is_ok_and(|verdicts| verdicts.last() == Some(&Verdict::Yes));
            assert_eq!(is_listed, checked.is_ok_and(|outcome| outcome.bounds == Bounds::YES), "{n} {nesting}");
            allowed += usize::from(is_listed);
        }
        assert!((20..60).contains(&allowed), "{allowed}");
    }
}
