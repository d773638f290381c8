//! Compares the index with a plain-map reference model, and checks that old versions stay unchanged.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use portcullis_eval::memory::{Fact, Memory};
use portcullis_eval::script::{self, play};
use portcullis_eval::{Bounds, Budget, Query, Snapshot, check, explain, permissions};
use portcullis_machine::{Touch, WriteSet};
use portcullis_model::{
    Clock, Grant, GrantId, GrantState, Object, PermissionName, Relationship, Role, RoleId, Subject, TenantId, Timestamp,
};

use super::{IndexedSnapshot, PendingOverlay, Resident, TenantIndex};
use crate::rng::{self, TestRng};

const NOW: Timestamp = Timestamp(1_000_000);
const CLOCK: Clock = Clock { reading: NOW, error_ms: 250 };
/// The number of mutation sequences, each with its own seed.
const SEEDS: u64 = 12;
const MUTATIONS: usize = 3_000;
/// Mutations between two comparisons.
const COMPARE_EVERY: usize = 40;
/// Comparisons between two versions that are kept to the end.
const KEEP_EVERY: usize = 15;

fn in_time() -> bool {
    false
}

fn tenant() -> TenantId {
    TenantId::default_tenant()
}

fn resident() -> Resident {
    let mut resident = Resident::default();
    resident.put_tenant(&tenant());
    resident
}

fn index(resident: &Resident) -> &TenantIndex {
    resident.tenant(&tenant()).unwrap()
}

fn random_subject(rng: &mut TestRng) -> String {
    match rng.below(8) {
        0..3 => format!("user:u{}", rng.below(3)),
        3..7 => format!("group:g{}#member", rng.below(4)),
        _ => "user:*".to_owned(),
    }
}

fn random_relationship(rng: &mut TestRng) -> Relationship {
    let text = match rng.below(4) {
        0 => format!("document:d{}#parent@folder:f{}", rng.below(3), rng.below(3)),
        1 => format!("folder:f{}#parent@folder:f{}", rng.below(3), rng.below(3)),
        _ => format!("group:g{}#member@{}", rng.below(4), random_subject(rng)),
    };
    text.parse().unwrap()
}

fn random_grant(rng: &mut TestRng) -> Grant {
    let scope = [format!("document:d{}", rng.below(3)), format!("folder:f{}", rng.below(3))];
    let end = [None, None, Some(NOW.plus_ms(10_000)), Some(NOW.plus_ms(100))][rng.below(4)];
    let states = [GrantState::Active, GrantState::Active, GrantState::Scheduled, GrantState::Ended { at: NOW }];
    let words = [
        format!("grant{}", rng.below(12)),
        random_subject(rng),
        format!("r{}", rng.below(5)),
        scope[rng.below(2)].clone(),
    ];
    script::grant(words.each_ref().map(String::as_str), end, states[rng.below(4)].clone()).unwrap()
}

/// Returns a role that inherits only existing roles with smaller numbers, so that there is no cycle.
fn random_role(rng: &mut TestRng, known: &BTreeMap<RoleId, Role>) -> Role {
    let number = rng.below(5);
    let patterns = ["document#view", "document#edit", "folder#view", "folder#*", "document#*"];
    let mut words: Vec<String> = (0..rng.below(3)).map(|_| patterns[rng.below(5)].to_owned()).collect();
    words.push("inherits".to_owned());
    words.extend((0..number).map(|lower| format!("r{lower}")).filter(|lower| {
        let exists = known.contains_key(&lower.parse::<RoleId>().unwrap());
        exists && rng.below(2) == 0
    }));
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    script::role(&format!("r{number}"), &words).unwrap()
}

/// The reference model.
#[derive(Clone, Default)]
struct Facts {
    roles: BTreeMap<RoleId, Role>,
    grants: BTreeMap<GrantId, Grant>,
    relationships: BTreeSet<Relationship>,
}

impl Facts {
    fn load(&self) -> Memory {
        let mut memory = Memory::default();
        self.roles.values().cloned().for_each(|role| memory.put(&Fact::Role(role)));
        self.grants.values().cloned().for_each(|grant| memory.put(&Fact::Grant(Box::new(grant))));
        self.relationships.iter().cloned().for_each(|one| memory.put(&Fact::Tuple(one.into())));
        memory
    }

    fn is_used(&self, role: &RoleId) -> bool {
        self.roles.values().any(|heir| heir.inherits.contains(role))
            || self.grants.values().any(|grant| grant.state.is_live() && grant.role == *role)
    }

    fn active(&self) -> usize {
        self.grants.values().filter(|grant| grant.state == GrantState::Active).count()
    }
}

fn mutate(resident: &mut Resident, facts: &mut Facts, rng: &mut TestRng) {
    let tenant = tenant();
    match rng.below(10) {
        0..3 => {
            let relationship = random_relationship(rng);
            resident.put_tuple(&tenant, &relationship.clone().into());
            facts.relationships.insert(relationship);
        }
        3..5 => {
            let relationship = random_relationship(rng);
            resident.delete_relationship(&tenant, &relationship);
            facts.relationships.remove(&relationship);
        }
        5..8 => {
            let grant = random_grant(rng);
            resident.put_grant(&tenant, &grant);
            facts.grants.insert(grant.id.clone(), grant);
        }
        8 => {
            let role = random_role(rng, &facts.roles);
            resident.put_role(&tenant, &role);
            facts.roles.insert(role.id.clone(), role);
        }
        _ => {
            let role: RoleId = format!("r{}", rng.below(5)).parse().unwrap();
            if !facts.is_used(&role) {
                resident.delete_role(&tenant, &role);
                facts.roles.remove(&role);
            }
        }
    }
}

#[derive(Default)]
struct Shares {
    allows: u32,
    denies: u32,
    undecided: u32,
}

/// Compares every decision and every explanation exactly.
fn compare(index: &TenantIndex, facts: &Facts, shares: &mut Shares) {
    let (memory, budget) = (facts.load(), Budget::new(&in_time));
    assert_eq!(index.grants(), facts.active() as u64);
    assert_eq!(index.relationships(), facts.relationships.len() as u64);
    for subject in ["user:u0", "user:u1", "user:stranger", "user:*", "group:g0#member"] {
        for resource in ["document:d0", "document:d1", "folder:f0"] {
            let (subject, resource): (Subject, Object) = (subject.parse().unwrap(), resource.parse().unwrap());
            if let (Some(subject), Some(scope)) = (index.subject(&subject), index.object(&resource)) {
                let scanned = index.grants_of(subject).filter(|row| row.scope == scope);
                assert!(index.grants_between(subject, scope).eq(scanned));
            }
            let actual = permissions(index, &subject, &resource, Some(CLOCK), &budget);
            assert_eq!(actual, permissions(&memory, &subject, &resource, Some(CLOCK), &budget));
            for permission in ["view", "edit", "burn"] {
                let permission: PermissionName = permission.parse().unwrap();
                let query = Query { subject: &subject, permission: &permission, resource: &resource };
                let bounds = check(index, query, Some(CLOCK), &budget).unwrap().bounds;
                assert_eq!(bounds, check(&memory, query, Some(CLOCK), &budget).unwrap().bounds);
                let explained = explain(index, query, Some(CLOCK), &budget);
                assert_eq!(explained, explain(&memory, query, Some(CLOCK), &budget));
                match bounds.decided() {
                    Some(true) => shares.allows += 1,
                    Some(false) => shares.denies += 1,
                    None => shares.undecided += 1,
                }
            }
        }
    }
}

/// Set `RESIDENT_SEED` to run other sequences.
#[test]
fn decisions_match_the_model_and_old_versions_are_immutable() {
    let mut shares = Shares::default();
    for seed in rng::seeds("RESIDENT_SEED", SEEDS) {
        println!("replay with RESIDENT_SEED={seed}");
        sequence(&mut TestRng(seed), &mut shares);
    }
    let Shares { allows, denies, undecided } = shares;
    let all = allows + denies + undecided;
    println!("{allows} allows, {denies} denies, {undecided} undecided of {all}");
    assert!(
        allows * 100 / all >= 20 && denies * 100 / all >= 20,
        "the generated data has too few allows or denies to be meaningful"
    );
}

fn sequence(rng: &mut TestRng, shares: &mut Shares) {
    let (mut resident, mut facts, mut kept) = (resident(), Facts::default(), Vec::new());
    for mutation in 1..=MUTATIONS {
        mutate(&mut resident, &mut facts, rng);
        if mutation % COMPARE_EVERY == 0 {
            compare(index(&resident), &facts, shares);
        }
        if mutation % (COMPARE_EVERY * KEEP_EVERY) == 0 {
            kept.push((resident.clone(), facts.clone()));
        }
    }
    assert!(!kept.is_empty());
    for (version, facts) in &kept {
        compare(index(version), facts, &mut Shares::default());
    }
}

#[test]
fn scripts_give_the_same_results_as_over_plain_maps() {
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../../engine/eval/testscripts");
    let mut paths: Vec<_> = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    assert!(!paths.is_empty(), "no scripts in {folder}");
    for path in paths {
        let script = fs::read_to_string(&path).unwrap();
        let load = |facts: &[Fact]| {
            let (mut resident, mut has_schema) = (resident(), false);
            // Load in reverse, for example heirs before the roles they inherit, because rows are not loaded in script
            // order.
            for fact in facts.iter().rev() {
                match fact {
                    Fact::Role(role) => resident.put_role(&tenant(), role),
                    Fact::Grant(grant) => resident.put_grant(&tenant(), grant),
                    Fact::Tuple(tuple) => resident.put_tuple(&tenant(), tuple),
                    Fact::Lock(lock) => resident.put_lock(&tenant(), lock),
                    Fact::Deactivation(subject) => {
                        resident.change(&tenant(), |index| index.deactivations.insert(subject));
                    }
                    Fact::Contract(subject, end) => {
                        resident.change(&tenant(), |index| _ = index.contracts.insert(subject.clone(), *end));
                    }
                    Fact::Risk(risk) => resident.change(&tenant(), |index| index.put_risk(risk)),
                    // Only the script's last schema applies.
                    Fact::Schema(_) if has_schema => {}
                    Fact::Schema(schema) => {
                        resident.put_schema(&tenant(), schema);
                        has_schema = true;
                    }
                }
            }
            index(&resident).clone()
        };
        let played = play(&script, load).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        assert!(played == script, "{} plays differently:\n{played}", path.display());
    }
}

/// Grows lists on both sides until they become trees, then empties them again.
#[test]
fn long_lists_behave_like_short_ones() {
    let (tenant, mut resident) = (tenant(), resident());
    resident.put_role(&tenant, &script::role("viewer", &["document#view"]).unwrap());
    let view = |resident: &Resident, subject: &str| {
        let (subject, permission) = (subject.parse().unwrap(), "view".parse().unwrap());
        let resource = "document:plan".parse().unwrap();
        let query = Query { subject: &subject, permission: &permission, resource: &resource };
        check(index(resident), query, Some(CLOCK), &Budget::new(&in_time)).unwrap().bounds
    };
    let member = |n: usize| format!("group:g{n}#member@user:u").parse::<Relationship>().unwrap();
    let grant = |n: usize, state| {
        let (id, subject) = (format!("grant{n}"), format!("group:g{n}#member"));
        script::grant([&id, &subject, "viewer", "document:plan"], None, state).unwrap()
    };
    for n in 0..1_100 {
        resident.put_tuple(&tenant, &member(n).into());
        resident.put_grant(&tenant, &grant(n, GrantState::Active));
    }
    let full = resident.clone();
    assert_eq!(view(&resident, "user:u"), Bounds::YES);
    for n in 0..1_100 {
        resident.delete_relationship(&tenant, &member(n));
    }
    assert_eq!((view(&resident, "user:u"), view(&resident, "group:g1099#member")), (Bounds::NO, Bounds::YES));
    for n in 0..1_100 {
        resident.put_grant(&tenant, &grant(n, GrantState::Ended { at: NOW }));
    }
    assert_eq!((view(&resident, "group:g1099#member"), index(&resident).grants()), (Bounds::NO, 0));
    assert_eq!((view(&full, "user:u"), index(&full).grants()), (Bounds::YES, 1_100));
}

#[test]
fn tenants_are_isolated() {
    let (here, there) = (tenant(), TenantId::system());
    let mut resident = resident();
    resident.put_tenant(&there);
    let member: Relationship = "group:eng#member@user:alice".parse().unwrap();
    resident.put_tuple(&here, &member.into());
    let relationships = |resident: &Resident, tenant| resident.tenant(tenant).map(|index| index.relationships());
    assert_eq!((relationships(&resident, &here), relationships(&resident, &there)), (Some(1), Some(0)));
    // An existing tenant keeps its contents.
    resident.put_tenant(&here);
    let before = resident.clone();
    resident.drop_tenant(&here);
    assert_eq!((relationships(&resident, &here), relationships(&before, &here)), (None, Some(1)));
    assert!(before.bytes_estimate() > resident.bytes_estimate());
    resident.put_tenant(&here);
    assert_eq!(relationships(&resident, &here), Some(0));
}

/// Queries and deletions of unknown names intern nothing.
#[test]
fn names_are_interned_by_facts_only() {
    let mut resident = resident();
    resident.delete_relationship(&tenant(), &"group:eng#member@user:alice".parse().unwrap());
    assert_eq!(resident.bytes_estimate(), 0);
}

/// One relationship with a failing caveat makes `.all` false, even if it leads to an object that passes.
#[test]
fn a_pending_write_may_put_a_failing_caveat_under_an_all_arrow() {
    let schema = "caveat is_open(open bool) { open }
        definition user {} definition folder { relation viewer: user }
        definition document { relation parent: folder | folder with is_open permission view = parent.all(viewer) }";
    let mut resident = resident();
    resident.put_schema(&tenant(), &portcullis_schema::compile(schema).unwrap());
    for folder in ["a", "b", "c"] {
        resident.put_tuple(&tenant(), &format!("folder:{folder}#viewer@user:ann").parse().unwrap());
    }
    for folder in ["a", "b"] {
        resident.put_tuple(&tenant(), &format!("document:d#parent@folder:{folder}").parse().unwrap());
    }
    let (subject, permission) = ("user:ann".parse().unwrap(), "view".parse().unwrap());
    let resource = "document:d".parse().unwrap();
    let query = Query { subject: &subject, permission: &permission, resource: &resource };
    for (written, is_replaced, expected) in [
        ("document:d#parent@folder:c", false, Bounds::MAYBE),
        ("document:d#parent@folder:b", true, Bounds::MAYBE),
        ("document:other#parent@folder:c", false, Bounds::YES),
    ] {
        let touches = vec![Touch::Relationship(tenant(), written.parse().unwrap())];
        let writes = WriteSet { may_remove: if is_replaced { touches.clone() } else { Vec::new() }, may_add: touches };
        let pending = PendingOverlay::new(&resident, &tenant(), std::iter::once(Some(&writes)));
        let snapshot = index(&resident).with_overlay(pending.in_tenant().unwrap());
        let outcome = check(&snapshot, query, Some(CLOCK), &Budget::new(&in_time)).unwrap();
        assert_eq!(outcome.bounds, expected, "{written}");
    }
}

/// A write without a caveat declares only an addition, and yet replaces the stored caveat.
#[test]
fn a_pending_write_may_take_a_failing_caveat_from_under_an_all_arrow() {
    let schema = "caveat is_open(open bool) { open }
        definition user {} definition folder { relation blocked: user }
        definition document {
            relation parent: folder | folder with is_open
            relation viewer: user
            permission view = viewer - parent.all(blocked)
        }";
    let mut resident = resident();
    resident.put_schema(&tenant(), &portcullis_schema::compile(schema).unwrap());
    for tuple in [
        "folder:a#blocked@user:ann",
        "document:d#viewer@user:ann",
        r#"document:d#parent@folder:a[is_open:{"open":false}]"#,
    ] {
        resident.put_tuple(&tenant(), &tuple.parse().unwrap());
    }
    let (subject, permission) = ("user:ann".parse().unwrap(), "view".parse().unwrap());
    let resource = "document:d".parse().unwrap();
    let query = Query { subject: &subject, permission: &permission, resource: &resource };
    for (written, expected) in
        [("document:d#parent@folder:a", Bounds::MAYBE), ("document:other#parent@folder:a", Bounds::YES)]
    {
        let may_add = vec![Touch::Relationship(tenant(), written.parse().unwrap())];
        let writes = WriteSet { may_add, may_remove: Vec::new() };
        let pending = PendingOverlay::new(&resident, &tenant(), std::iter::once(Some(&writes)));
        let snapshot = index(&resident).with_overlay(pending.in_tenant().unwrap());
        let outcome = check(&snapshot, query, Some(CLOCK), &Budget::new(&in_time)).unwrap();
        assert_eq!(outcome.bounds, expected, "{written}");
    }
}
