//! Long chains and dense cycles at the standard limits.

use portcullis_model::{Object, Subject};
use portcullis_schema::compile;

use super::fixtures::{CLOCK, in_time, load};
use crate::memory::{Fact, Memory};
use crate::script::lock;
use crate::{Bounds, Budget, Error, Query, ResourceQuery, Verdict, check, check_resources, is_member};

const SCHEMA: &str = "definition user {}
    caveat open(is_open bool) { is_open }
    definition project {
        relation partner: project
        relation viewer: user | user with open
        relation staff: user
        relation banned: user
        permission view = partner->view + viewer
        permission edit = (partner->edit + viewer) & staff
        permission blocked = partner->blocked + banned
        permission enter = (partner->enter + viewer) - blocked
    }";

fn facts(directive: &str, rows: impl Iterator<Item = String>) -> Vec<Fact> {
    let schema = Fact::Schema(compile(&format!("{directive} {SCHEMA}")).unwrap());
    [schema].into_iter().chain(rows.map(|row| Fact::Tuple(row.parse().unwrap()))).collect()
}

fn checked(memory: &Memory, user: &str, permission: &str) -> Result<Bounds, Error> {
    let (subject, resource): (Subject, Object) = (user.parse().unwrap(), "project:0".parse().unwrap());
    let query = Query { subject: &subject, permission: &permission.parse().unwrap(), resource: &resource };
    check(memory, query, Some(CLOCK), &Budget::new(&in_time)).map(|outcome| outcome.bounds)
}

#[test]
fn mutually_linked_objects_are_answered_within_the_budget() {
    for (directive, size) in [("use openfga", 15), ("use openfga", 30), ("", 30), ("", 60)] {
        let pairs = (0..size).flat_map(|one| (0..size).map(move |other| (one, other)));
        let links = pairs.map(|(one, other)| format!("project:{one}#partner@project:{other}"));
        let rows = ["viewer@user:anne", "viewer@user:cy[open]", "viewer@user:eve", "banned@user:eve"];
        let memory = load(&facts(directive, links.chain(rows.map(|row| format!("project:{}#{row}", size - 1)))));
        for (user, permission, expected) in [
            ("user:anne", "view", Bounds::YES),
            ("user:bob", "view", Bounds::NO),
            ("user:cy", "view", Bounds::MAYBE),
            ("user:anne", "edit", Bounds::NO),
            ("user:anne", "enter", Bounds::YES),
            ("user:eve", "enter", Bounds::NO),
        ] {
            assert_eq!(checked(&memory, user, permission), Ok(expected), "{directive} {size} {user} {permission}");
        }
        let (subject, permission, object_type) =
            ("user:anne".parse().unwrap(), "view".parse().unwrap(), "project".parse().unwrap());
        let query =
            ResourceQuery { subject: &subject, permission: &permission, object_type: &object_type, within: None };
        let ids = ["0".parse().unwrap(), "1".parse().unwrap()];
        let listed = check_resources(&memory, query, &ids, &[], Some(CLOCK).into(), &Budget::new(&in_time));
        assert_eq!(listed, Ok(vec![Verdict::Yes; 2]), "{directive} {size}");
    }
}

#[test]
fn a_models_limit_does_not_apply_to_locks_and_memberships() {
    let links = (0..30).map(|level| format!("project:{level}#partner@project:{}", level + 1));
    let rows = ["project:0#viewer@user:anne", "project:0#viewer@user:eve", "project:30#banned@user:eve"];
    let mut facts = facts("use openfga", links.chain(rows.map(str::to_owned)));
    facts.push(Fact::Lock(Box::new(lock("l", "project:0#blocked", &[]).unwrap())));
    let memory = load(&facts);
    assert_eq!(checked(&memory, "user:anne", "view"), Ok(Bounds::YES));
    assert_eq!(checked(&memory, "user:eve", "view"), Ok(Bounds::NO));
    assert_eq!(checked(&memory, "user:anne", "enter"), Err(Error::DepthExceeded { max: 24 }));
    let (who, set) = ("user:eve".parse().unwrap(), "project:0#blocked".parse().unwrap());
    let budget = Budget::new(&in_time);
    assert_eq!(is_member(&memory, &who, &set, CLOCK, &budget), Ok(true));
    assert_eq!(
        is_member(&memory, &who, &set, CLOCK, &Budget { depth: 9, ..budget }),
        Err(Error::DepthExceeded { max: 9 })
    );
}
