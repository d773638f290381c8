//! Tests that datasets have their documented shapes and expected decisions.

use std::collections::{BTreeMap, BTreeSet};

use portcullis_eval::memory::{Fact, Memory};
use portcullis_eval::{Bounds, Budget, Query, check};
use portcullis_model::{Object, PermissionName, Relationship, Subject};

use super::*;

/// Counts relationships by resource type, relation and subject type.
fn kinds(dataset: &Dataset) -> BTreeMap<String, usize> {
    let mut kinds = BTreeMap::new();
    for relationship in dataset.relationships() {
        let (resource, rest) = relationship.split_once(':').unwrap();
        let (_, rest) = rest.split_once('#').unwrap();
        let (relation, subject) = rest.split_once('@').unwrap();
        let (subject, rest) = subject.split_once(':').unwrap();
        let userset = rest.split_once('#').map_or_default(|(_, relation)| format!("#{relation}"));
        *kinds.entry(format!("{resource}#{relation}@{subject}{userset}")).or_default() += 1;
    }
    kinds
}

#[test]
fn docs_matches_the_dataset_used_for_other_systems() {
    let dataset = Dataset::new(Shape::Docs, 153_000);
    let parts = [("users", 20_000), ("groups", 1_000), ("folders", 5_000), ("documents", 60_000)];
    assert_eq!(dataset.parts(), parts.into());
    let expected = [
        ("document#banned@user", 6_000),
        ("document#parent@folder", 60_000),
        ("document#viewer@user", 60_000),
        ("folder#parent@folder", 4_999),
        ("folder#viewer@group#member", 1_000),
        ("group#member@group#member", 900),
        ("group#member@user", 20_000),
    ];
    assert_eq!(kinds(&dataset), expected.map(|(kind, count)| (kind.to_owned(), count)).into());
    assert_eq!(dataset.relationships().collect::<BTreeSet<_>>().len(), 152_899);
    // The deepest folder is eight levels below the root.
    let depth = std::iter::successors(Some(4_999_u32), |folder| (*folder > 0).then(|| (*folder - 1) / 3)).count() - 1;
    assert_eq!(depth, 8);
}

#[test]
fn sizes_are_close_to_the_requested_size() {
    for (shape, size) in [
        (Shape::Docs, 10_000),
        (Shape::Docs, 1_000_000),
        (Shape::Flat, 10_000),
        (Shape::Deep, 10_000),
        (Shape::Wide, 48_000),
        (Shape::Grants, 14_700),
    ] {
        let dataset = Dataset::new(shape, size);
        let all = dataset.relationships().count() + dataset.grants().count();
        let size = size as usize;
        assert!(all > size * 9 / 10 && all < size * 11 / 10, "{shape:?} of {size} has {all}");
    }
    let deepest = Dataset::new(Shape::Deep, 310);
    assert_eq!(deepest.parts(), [("users", 10), ("folders", 300), ("documents", 10)].into());
    let wide = Dataset::new(Shape::Wide, 1);
    assert_eq!(wide.parts(), [("users", 11_000), ("groups", 1_001), ("documents", 1)].into());
    assert_eq!(kinds(&wide)["group#member@user"], 11_000);
    assert_eq!(kinds(&wide)["document#viewer@group#member"], 1_000);
}

#[test]
fn half_of_the_checks_are_allowed() {
    for (shape, size) in [(Shape::Docs, 2_000), (Shape::Flat, 1_000), (Shape::Deep, 700), (Shape::Wide, 1)] {
        let dataset = Dataset::new(shape, size);
        let mut memory = Memory::default();
        memory.put(&Fact::Schema(portcullis_schema::compile(SCHEMA).unwrap()));
        let tuples = dataset.relationships().map(|text| text.parse::<Relationship>().unwrap());
        tuples.for_each(|relationship| memory.put(&Fact::Tuple(relationship.into())));
        let permission: PermissionName = "view".parse().unwrap();
        let late = || false;
        let mut allowed = 0;
        for ask in dataset.asks().take(60) {
            let (subject, resource): (Subject, Object) = (ask.subject.parse().unwrap(), ask.resource.parse().unwrap());
            let query = Query { subject: &subject, permission: &permission, resource: &resource };
            let bounds = check(&memory, query, None, &Budget::new(&late)).unwrap().bounds;
            assert_eq!(bounds, if ask.allowed { Bounds::YES } else { Bounds::NO }, "{shape:?}: {ask:?}");
            allowed += usize::from(ask.allowed);
        }
        assert_eq!(allowed, 30, "{shape:?}");
    }
}

#[test]
fn the_grants_dataset_expects_the_allows_of_its_random_users() {
    let (dataset, mut memory) = (Dataset::new(Shape::Grants, 14_700), Memory::default());
    memory.put(&Fact::Schema(portcullis_schema::compile(SCHEMA).unwrap()));
    // Under this schema, a viewer has the same access as the holder of a grant.
    for text in dataset.relationships().chain(dataset.grants().map(|(who, scope)| format!("{scope}#viewer@{who}"))) {
        memory.put(&Fact::Tuple(text.parse::<Relationship>().unwrap().into()));
    }
    let (permission, mut allowed) = ("view".parse::<PermissionName>().unwrap(), 0);
    for ask in dataset.asks().take(200) {
        let (subject, resource): (Subject, Object) = (ask.subject.parse().unwrap(), ask.resource.parse().unwrap());
        let query = Query { subject: &subject, permission: &permission, resource: &resource };
        let bounds = check(&memory, query, None, &Budget::new(&|| false)).unwrap().bounds;
        assert_eq!(bounds, if ask.allowed { Bounds::YES } else { Bounds::NO }, "{ask:?}");
        allowed += usize::from(ask.allowed);
    }
    assert!((101..200).contains(&allowed), "{allowed}");
}
