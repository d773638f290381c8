//! Counts the work of commands that other tenants wait for.

use portcullis_machine::command::{
    CompactHistory, CreateGrant, CreateRole, End, EraseSubject, ExpireRelationships, RaiseVersion, WriteSchema,
};
use portcullis_machine::elevation::{CreateSeparation, Elevation, Put};
use portcullis_machine::{Effect, State, VERSION_SUPPORTED, old_rules};
use portcullis_model::{Entitlement, GrantConstraints, Policy, SeparationKind, Tuple};

use super::costs::{Costs, assert_flat, command};
use super::scripts::apply_change;
use super::*;
use crate::golden_tests::elevation as samples;
use crate::resident::PendingOverlay;
use crate::state::compaction;
use crate::state::cursor::VISITS;
use crate::state::stale_dues::SLICE_ROWS;
use crate::state::tables::cluster::HISTORY;
use crate::state::tables::grants::{END_DUE, START_DUE};
use crate::state::tables::relationships::TUPLE_DUE;

const HOUR_MS: u64 = 3_600_000;

fn in_system(operation: Command) -> Envelope {
    Envelope { tenant: TenantId::system(), ..command(operation) }
}

fn at_version(version: u32) -> Bench {
    let mut bench = Bench::new();
    bench.done(envelope(&TenantId::system(), Command::RaiseVersion(RaiseVersion { version })));
    bench.done(create_tenant("t"));
    bench
}

fn create_role(id: &str) -> Command {
    Command::CreateRole(CreateRole {
        id: role(id),
        permissions: ["doc#view".parse().unwrap()].into(),
        inherits: [].into(),
    })
}

/// Grants a role for an hour.
fn grant(id: &str, subject: &str, granted: &str, start: Option<Timestamp>) -> Command {
    let end = End::After(HOUR_MS.try_into().unwrap());
    let subject = subject.parse().unwrap();
    let scope = format!("doc:{id}").parse().unwrap();
    Command::CreateGrant(Box::new(CreateGrant { id: grant_id(id), subject, role: role(granted), scope, start, end }))
}

/// Puts a grant under the sample entitlement.
fn requested(tenant: TenantId, id: &str) -> Effect {
    Effect::Elevation {
        tenant,
        put: Put::Terms(Box::new(GrantConstraints { grant: grant_id(id), ..samples::terms() })),
    }
}

fn separate(kind: SeparationKind) -> Envelope {
    let set = CreateSeparation { id: "pay".parse().unwrap(), roles: ["buyer", "payer"].map(role).into(), max: 1, kind };
    command(Command::Elevate(Elevation::Separate(set)))
}

fn with_buyer(grants: u64) -> Bench {
    let mut bench = at_version(VERSION_SUPPORTED);
    bench.done(command(create_role("buyer")));
    bench.done(command(create_role("payer")));
    for n in 1..=grants {
        bench.done(command(grant(&format!("g{n}"), "user:bot", "buyer", Some(NOW.plus_ms(n * HOUR_MS)))));
    }
    bench
}

#[test]
fn a_separation_reads_the_grants_of_a_subject_once() {
    for kind in [SeparationKind::Static, SeparationKind::Dynamic] {
        let mut bench = with_buyer(200);
        VISITS.set(0);
        bench.done(separate(kind));
        assert!(VISITS.get() < 10 * 200, "{}", VISITS.get());
    }
}

#[test]
fn a_separation_finds_a_conflict_that_the_first_grant_has_no_part_in() {
    for (hours, is_accepted) in [(3, false), (4, true)] {
        let mut bench = with_buyer(3);
        bench.done(command(grant("p", "user:bot", "payer", Some(NOW.plus_ms(hours * HOUR_MS)))));
        assert_eq!(bench.apply(separate(SeparationKind::Dynamic)).result.is_ok(), is_accepted);
    }
}

fn strict_group_removal(holders: usize) -> Costs {
    const LINK: &str = "group:oncall#member@group:staff#member";
    let mut bench = at_version(VERSION_SUPPORTED);
    let here = tenant("t");
    bench.done(command(create_role("operator")));
    let who = ["group:oncall#member".parse().unwrap()].into();
    let sample = samples::entitlement();
    let strict = Put::Strict(sample.id.clone(), role("operator"));
    let policy = Policy { role: role("operator"), who, ..sample.policy };
    let puts = [Put::Entitlement(Box::new(Entitlement { policy, ..sample })), strict];
    apply_change(&mut bench, puts.map(|put| Effect::Elevation { tenant: here.clone(), put }).into());
    bench.done(write(&here, (0..1_000).map(|n| touch(&format!("group:g{n}#member@group:staff#member"))).collect()));
    bench.done(write(&here, vec![touch(LINK), touch("group:oncall#member@user:u1")]));
    for n in 0..holders {
        bench.done(write(&here, vec![touch(&format!("group:staff#member@user:u{n}"))]));
        bench.done(command(grant(&format!("g{n}"), &format!("user:u{n}"), "operator", None)));
        apply_change(&mut bench, vec![requested(here.clone(), &format!("g{n}"))]);
    }
    let mut costs = Costs::default();
    let removal = write(&here, vec![Update::Delete(LINK.parse().unwrap())]).command;
    costs.of("remove the group", || bench.done(command(removal)));
    for n in 0..holders {
        let grant = bench.store.reads.grant(&here, &grant_id(&format!("g{n}"))).unwrap().unwrap();
        assert_eq!(grant.state.is_live(), n == 1, "only the direct member stays eligible");
    }
    costs
}

#[test]
fn holders_share_the_search_of_their_groups() {
    assert_flat(strict_group_removal, 3);
}

#[test]
fn a_pending_deletion_of_a_tenant_makes_only_requested_rights_uncertain() {
    let mut bench = at_version(VERSION_SUPPORTED);
    let system = TenantId::system();
    bench.done(envelope(&system, create_role("viewer")));
    for id in ["key", "requested"] {
        bench.done(envelope(&system, grant(id, "user:a", "viewer", None)));
    }
    apply_change(&mut bench, vec![requested(system.clone(), "requested")]);
    let write_set = delete_tenant("t").command.write_set(&system);
    let bounds = |bench: &Bench| {
        let view = bench.store.reader().view().clone();
        let overlay = PendingOverlay::new(&view.resident, &system, std::iter::once(Some(&write_set)));
        ["doc:key", "doc:requested"].map(|resource| {
            let query = Query {
                subject: &"user:a".parse().unwrap(),
                permission: &"view".parse().unwrap(),
                resource: &resource.parse().unwrap(),
            };
            let clock = Clock { reading: NOW, error_ms: ERROR_MS };
            judge(view.tenant(&system).unwrap(), overlay.in_tenant(), query, Some(clock)).unwrap().bounds
        })
    };
    assert_eq!(bounds(&bench), [Bounds::YES, Bounds::MAYBE]);
    bench.reopen();
    assert_eq!(bounds(&bench), [Bounds::YES, Bounds::MAYBE]);
}

/// Gives the tenant `t` expiring relationships, and grants that start after some hours.
fn fill(bench: &mut Bench, rows: usize, hours: u64) {
    let text = "use expiration\ndefinition user {}\ndefinition doc {\n relation viewer: user with expiration\n permission view = viewer\n}";
    bench.done(command(create_role("viewer")));
    for n in 0..rows {
        bench.done(command(grant(&format!("g{n}"), "user:a", "viewer", Some(NOW.plus_ms(hours * HOUR_MS)))));
    }
    bench.done(command(Command::WriteSchema(WriteSchema { text: text.to_owned() })));
    let tuple = |n| format!("doc:d{n}#viewer@user:a[expiration:2099-01-01T00:00:00Z]").parse::<Tuple>().unwrap();
    apply_change(bench, (0..rows).map(|n| Effect::put(tenant("t"), tuple(n))).collect());
}

const LARGE: usize = SLICE_ROWS + 200;

fn after_deletion(version: u32, rows: usize) -> Bench {
    let mut bench = at_version(version);
    fill(&mut bench, rows, 1);
    bench.done(delete_tenant("t"));
    bench
}

fn due_entries(bench: &Bench) -> usize {
    let indexes = [START_DUE.prefix(KEYS, Global), END_DUE.prefix(KEYS, Global), TUPLE_DUE.prefix(KEYS, Global)];
    indexes.iter().map(|index| bench.store.reads.rows(index).count()).sum()
}

#[test]
fn a_large_tenants_deadlines_go_in_slices_and_spare_a_successor() {
    let mut bench = after_deletion(old_rules::DEFERRED_DUES, LARGE);
    assert_eq!(due_entries(&bench), 3 * LARGE);
    bench.done(create_tenant("t"));
    // The grant has the id of an old one and later deadlines. The relationship is exactly an old one.
    fill(&mut bench, 1, 10);
    bench.reopen();
    let due = |bench: &Bench, by| {
        let due = bench.store.reader().due(by, by, 5).unwrap();
        [due.starts.len(), due.ends.len(), due.relationships.len()]
    };
    while bench.store.reader().has_stale_dues().unwrap() {
        assert_eq!([due(&bench, NOW.plus_ms(5 * HOUR_MS)), due(&bench, Timestamp::MAX)], [[0; 3], [1; 3]]);
        let before = due_entries(&bench);
        bench.done(in_system(Command::ExpireRelationships(ExpireRelationships { due: Vec::new() })));
        assert!((1..=SLICE_ROWS).contains(&(before - due_entries(&bench))));
    }
    assert_eq!((due_entries(&bench), due(&bench, Timestamp::MAX)), (3, [1; 3]));
    assert_eq!(sum_of_all(&bench.store), bench.store.sum);
}

#[test]
fn no_deadlines_are_left_by_a_small_tenant_an_old_version_or_an_erasure() {
    let mut erased = after_deletion(old_rules::DEFERRED_DUES, LARGE);
    let erase = EraseSubject { subject: "user:a".parse().unwrap(), rows: Vec::new(), last: true };
    erased.done(in_system(Command::EraseSubject(erase)));
    for bench in
        [erased, after_deletion(old_rules::DEFERRED_DUES, 200), after_deletion(old_rules::DEFERRED_DUES - 1, LARGE)]
    {
        assert_eq!(due_entries(&bench), 0);
        assert!(!bench.store.reader().has_stale_dues().unwrap());
    }
}

/// Compacts a change that replaced more rows than one step takes. One version is newer than the floor.
fn after_compaction(version: u32) -> Bench {
    let mut bench = at_version(version);
    fill(&mut bench, 0, 1);
    let rewrite = |bench: &mut Bench, last: usize, year: u32| {
        let tuple = |n| format!("doc:d{n}#viewer@user:a[expiration:{year}-01-01T00:00:00Z]").parse::<Tuple>().unwrap();
        apply_change(bench, (0..=last).map(|n| Effect::put(tenant("t"), tuple(n))).collect());
    };
    rewrite(&mut bench, compaction::EFFECTS_MAX, 2097);
    rewrite(&mut bench, compaction::EFFECTS_MAX, 2098);
    let floor = bench.done(command(create_role("later")));
    rewrite(&mut bench, 0, 2099);
    bench.done(in_system(Command::CompactHistory(CompactHistory { floor })));
    bench
}

fn versions(bench: &Bench) -> usize {
    bench.store.reads.rows(&HISTORY.prefix(KEYS, &tenant("t"))).count()
}

#[test]
fn a_large_change_is_compacted_in_slices() {
    let kept = versions(&after_compaction(old_rules::DEFERRED_COMPACTION - 1));
    assert_eq!(kept, 1);
    let mut bench = after_compaction(old_rules::DEFERRED_COMPACTION);
    assert!(versions(&bench) > compaction::EFFECTS_MAX);
    bench.reopen();
    while bench.store.reader().has_compaction_backlog().unwrap() {
        let before = versions(&bench);
        bench.done(in_system(Command::ExpireRelationships(ExpireRelationships { due: Vec::new() })));
        assert!(before - versions(&bench) <= compaction::SLICE_ROWS);
    }
    assert_eq!(versions(&bench), kept);
    assert_eq!(sum_of_all(&bench.store), bench.store.sum);
}

#[test]
fn an_erasure_clears_the_backlog_of_a_compaction() {
    let mut bench = after_compaction(old_rules::DEFERRED_COMPACTION);
    let erase = EraseSubject { subject: "user:b".parse().unwrap(), rows: Vec::new(), last: true };
    bench.done(in_system(Command::EraseSubject(erase)));
    assert!(!bench.store.reader().has_compaction_backlog().unwrap());
    assert_eq!(versions(&bench), 1);
}
