//! Combines generated versions of `system`, and compares what they allow by a plain evaluation of their rows.

use portcullis_model::{Actor, Deactivation, Grant, Revision, Role, Timestamp, Verified, Window};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{select, subsequence};

use super::*;
use crate::tests::histories::runner;

const CASES: u32 = 1500;
const USERS: &[&str] = &["user:ann", "user:bob"];
const HOLDERS: &[&str] = &["user:ann", "user:bob", "user:*", "group:g#member", "group:h#member"];
const SCOPES: &[&str] = &["tenant:t", "org:o", "org:top"];
const PERMISSIONS: &[&str] = &["tenant#read", "tenant#check"];
const ROLES: &[&str] = &["r", "s"];
const GRANTS: &[&str] = &["g1", "g2", "g3"];
const TARGETS: &[&str] = &["user:ann", "group:g#member", "group:h#member", "org:o", "org:top"];
const RELATIONSHIPS: &[&str] = &[
    "group:g#member@user:ann",
    "group:g#member@user:*",
    "group:g#member@group:h#member",
    "group:h#member@user:bob",
    "group:h#member@group:g#member",
    "tenant:t#parent@org:o",
    "org:o#parent@org:top",
];
const ENDS: &[Option<Timestamp>] = &[None, Some(Timestamp(10)), Some(Timestamp(20))];
const TIMES: [Timestamp; 3] = [Timestamp(5), Timestamp(15), Timestamp(25)];

/// A user, a permission on `tenant:t`, and a time.
type Access = (&'static str, String, Timestamp);

#[test]
fn two_versions_together_allow_only_what_both_allow() {
    let narrowed = std::cell::Cell::new(0);
    let versions = (vec(row(), 8..16), vec(row(), 0..4), vec(row(), 0..4));
    let result = runner(CASES).run(&versions, |(common, ours, theirs)| {
        let (ours, theirs) = (version(&[&common, &ours]), version(&[&common, &theirs]));
        let merged = allowed(&restricted(&ours, &theirs));
        let both = &allowed(&ours) & &allowed(&theirs);
        prop_assert!(merged.is_subset(&both), "{:?}", merged.difference(&both));
        narrowed.set(narrowed.get() + u32::from(both != allowed(&ours)));
        Ok(())
    });
    result.unwrap();
    assert!(narrowed.get() > CASES / 50, "the other version mattered only {} times", narrowed.get());
}

#[test]
fn a_version_loses_nothing_to_an_equal_one() {
    let result = runner(CASES / 5).run(&vec(row(), 8..16), |rows| {
        let rows = version(&[&rows]);
        prop_assert_eq!(allowed(&restricted(&rows, &rows)), allowed(&rows));
        Ok(())
    });
    result.unwrap();
}

#[test]
fn a_root_that_only_restricts_adds_nothing_to_a_newer_copy_and_keeps_its_locks() {
    let versions = (vec(row(), 8..16), vec(row(), 0..4), vec(restriction(), 1..4));
    let result = runner(CASES).run(&versions, |(backup, lost, later)| {
        let (newest, own) = (version(&[&backup, &lost]), version(&[&backup, &later]));
        let evidence = Evidence { later, ..Evidence::default() };
        let merged = with_own_changes(&newest, &own, &evidence, &mut Vec::new());
        let merged = allowed(&without_deleted_roles(merged, &mut Vec::new()));
        // A later lock with the same id must not displace the copy's, so each is judged alone.
        prop_assert!(merged.is_subset(&allowed(&newest)));
        for row in evidence.later.iter().cloned().collect::<Rows>().into_vec() {
            prop_assert!(merged.is_subset(&allowed(&version(&[&newest, std::slice::from_ref(&row)]))), "{row:?}");
        }
        Ok(())
    });
    result.unwrap();
}

fn restricted(rows: &[Row], other: &[Row]) -> Vec<Row> {
    without_deleted_roles(restricted_by(rows.to_vec(), other, &Evidence::default(), &mut Vec::new()), &mut Vec::new())
}

/// Returns the state that these changes leave, as a copy has it.
fn version(changes: &[&[Row]]) -> Vec<Row> {
    let mut rows = changes.concat().into_iter().collect::<Rows>().into_vec();
    rows.retain(|row| {
        !matches!(row, Row::Role(_, None) | Row::Grant(_, None) | Row::Lock(_, None) | Row::Relationship(_, false))
    });
    without_deleted_roles(rows, &mut Vec::new())
}

fn row() -> impl Strategy<Value = Row> {
    prop_oneof![
        6 => any_role(),
        8 => any_grant(),
        6 => (select(RELATIONSHIPS), prop::bool::weighted(0.8)).prop_map(|(it, is)| Row::Relationship(parse(it), is)),
        4 => restriction(),
        1 => select(&["l1", "l2"][..]).prop_map(|id| Row::Lock(parse(id), None)),
    ]
}

fn restriction() -> impl Strategy<Value = Row> {
    let lock = (select(&["l1", "l2"][..]), select(TARGETS), select(ENDS)).prop_map(|(id, target, end)| {
        let (locked_by, locked_at, created) = (actor(), Timestamp(0), Revision(0));
        let lock = Lock { id: parse(id), target: parse(target), end, reason: None, locked_by, locked_at, created };
        Row::Lock(parse(id), Some(Box::new(lock)))
    });
    let deactivation = select(USERS).prop_map(|user| {
        let (deactivated_by, deactivated_at, created) = (actor(), Timestamp(0), Revision(0));
        let deactivation = Deactivation { subject: parse(user), reason: None, deactivated_by, deactivated_at, created };
        Row::Deactivation(parse(user), Some(Box::new(deactivation)))
    });
    prop_oneof![
        6 => lock,
        1 => deactivation,
        1 => select(GRANTS).prop_map(|id| Row::Grant(parse(id), None)),
        1 => select(ROLES).prop_map(|id| Row::Role(parse(id), None)),
    ]
}

fn any_role() -> impl Strategy<Value = Row> {
    (select(ROLES), subsequence(PERMISSIONS, 1..=2), any::<bool>()).prop_map(|(id, permissions, inherits)| {
        let role = Role {
            id: parse(id),
            permissions: permissions.into_iter().map(parse).collect(),
            inherits: (inherits && id == "r").then(|| parse("s")).into_iter().collect(),
            created: Revision(0),
            modified: Revision(0),
        };
        Row::Role(parse(id), Some(Box::new(role)))
    })
}

fn any_grant() -> impl Strategy<Value = Row> {
    let parts = (select(GRANTS), select(HOLDERS), select(ROLES), select(SCOPES), select(ENDS));
    (parts, prop::bool::weighted(0.9)).prop_map(|((id, subject, role, scope, end), is_active)| {
        let grant = Grant {
            id: parse(id),
            subject: parse(subject),
            role: parse(role),
            scope: parse(scope),
            window: Window { start: None, end },
            reason: None,
            granted_by: actor(),
            granted_at: Timestamp(0),
            created: Revision(0),
            modified: Revision(0),
            state: if is_active { GrantState::Active } else { GrantState::Dormant },
        };
        Row::Grant(parse(id), Some(Box::new(grant)))
    })
}

fn allowed(rows: &[Row]) -> BTreeSet<Access> {
    let scopes = reach(rows, vec![parse("tenant:t")], |it| {
        (it.relation.as_str() == PARENT).then(|| (Subject::Object(it.resource.clone()), it.subject.clone()))
    });
    let mut found = BTreeSet::new();
    for &user in USERS {
        let holders = reach(rows, vec![parse(user), parse("user:*")], |it| {
            Some((it.subject.clone(), Subject::Userset { object: it.resource.clone(), relation: it.relation.clone() }))
        });
        for time in TIMES {
            let lasts = |end: Option<Timestamp>| end.is_none_or(|end| time < end);
            let stops = |row: &Row| {
                matches!(row, Row::Deactivation(subject, Some(_)) if *subject == parse::<Object>(user))
                    || matches!(row, Row::Lock(_, Some(lock)) if lasts(lock.end)
                        && [&holders, &scopes].iter().any(|covered| covered.contains(lock.target.as_subject())))
            };
            if rows.iter().any(stops) {
                continue;
            }
            for row in rows {
                if let Row::Grant(_, Some(grant)) = row
                    && grant.state == GrantState::Active
                    && lasts(grant.window.end)
                    && holders.contains(&grant.subject)
                    && scopes.contains(&Subject::Object(grant.scope.clone()))
                {
                    found.extend(permissions(rows, &grant.role).into_iter().map(|permission| (user, permission, time)));
                }
            }
        }
    }
    found
}

/// Returns everything that can be reached from `found`, where each relationship may be an edge.
fn reach(rows: &[Row], mut found: Vec<Subject>, edge: fn(&Relationship) -> Option<(Subject, Subject)>) -> Vec<Subject> {
    let edges = rows.iter().filter_map(|row| if let Row::Relationship(it, true) = row { edge(it) } else { None });
    let edges: Vec<_> = edges.collect();
    while let Some((_, next)) = edges.iter().find(|(from, to)| found.contains(from) && !found.contains(to)) {
        found.push(next.clone());
    }
    found
}

fn permissions(rows: &[Row], id: &RoleId) -> Vec<String> {
    let role = rows.iter().find_map(|row| {
        if let Row::Role(it, Some(role)) = row
            && it == id
        {
            Some(role)
        } else {
            None
        }
    });
    let role = role.expect("every role that is referred to exists");
    let inherited = role.inherits.iter().flat_map(|it| permissions(rows, it));
    role.permissions.iter().map(ToString::to_string).chain(inherited).collect()
}

fn actor() -> Actor {
    Actor { caller: parse("user:admin"), on_behalf_of: None, verified: Verified::Assumed }
}

fn parse<T: std::str::FromStr<Err: std::fmt::Debug>>(text: &str) -> T {
    text.parse().unwrap()
}
