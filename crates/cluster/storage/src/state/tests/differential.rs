//! Differential test that applies the same commands to the store and to the in-memory reference state.

use std::collections::BTreeMap;

use portcullis_eval::memory::{Fact, Memory as Plain};
use portcullis_machine::command::check_tuple;
use portcullis_machine::memory::Memory;
use portcullis_machine::{State, apply};
use portcullis_model::{GrantFilter, Relationship, TupleFilter};

use super::commands::*;
use super::*;
use crate::resident::Usage;
use crate::rng::{self, TestRng};
use crate::state::Due;
use crate::state::tables::grants::GRANT;
use crate::state::tables::openfga::{ASSERTIONS, MODEL};
use crate::state::tables::relationships::{SCHEMA, TUPLE};
use crate::state::tables::risk::RISK;
use crate::state::tables::roles::ROLE;
use crate::state::tables::routes::ROUTE;

/// The number of command sequences, each with its own seed.
const SEEDS: u64 = 4;
const COMMANDS: u64 = 640;
const COMPARE_EVERY: u64 = 20;
const ALL: usize = 1_000;

#[expect(clippy::needless_pass_by_value, reason = "callers pass the results of reads directly")]
fn same<T: PartialEq + std::fmt::Debug>(what: &str, ours: T, theirs: T) {
    assert!(ours == theirs, "{what}:\n{ours:?}\n{theirs:?}");
}

/// Compares every read that a command may make.
pub(super) fn compare(ours: &impl State, theirs: &impl State) {
    same("version", ours.active_version().unwrap(), theirs.active_version().unwrap());
    same("stamp", ours.last_stamp().unwrap(), theirs.last_stamp().unwrap());
    same("cluster", ours.cluster().unwrap(), theirs.cluster().unwrap());
    same("floor", ours.history_floor().unwrap(), theirs.history_floor().unwrap());
    same("trust", ours.trust().unwrap(), theirs.trust().unwrap());
    same("leases", ours.leases().unwrap(), theirs.leases().unwrap());
    for node in (0..6).map(NodeId) {
        same("admitted", ours.is_admitted(node).unwrap(), theirs.is_admitted(node).unwrap());
        same("retired", ours.is_retired(node).unwrap(), theirs.is_retired(node).unwrap());
    }
    for name in TENANTS {
        compare_tenant(ours, theirs, &tenant(name));
    }
}

fn compare_tenant(ours: &impl State, theirs: &impl State, tenant: &TenantId) {
    same("tenant", ours.tenant(tenant).unwrap(), theirs.tenant(tenant).unwrap());
    same("quotas", ours.quotas(tenant).unwrap(), theirs.quotas(tenant).unwrap());
    same("store", ours.store(tenant).unwrap(), theirs.store(tenant).unwrap());
    for id in stores::model_ids() {
        same("model", ours.model(tenant, &id).unwrap(), theirs.model(tenant, &id).unwrap());
    }
    for role in ROLES.map(role) {
        same("role", ours.role(tenant, &role).unwrap(), theirs.role(tenant, &role).unwrap());
        same("heirs", ours.role_heirs(tenant, &role).unwrap(), theirs.role_heirs(tenant, &role).unwrap());
        same("user of a role", ours.role_user(tenant, &role).unwrap(), theirs.role_user(tenant, &role).unwrap());
    }
    for grant in GRANTS.map(grant_id) {
        same("grant", ours.grant(tenant, &grant).unwrap(), theirs.grant(tenant, &grant).unwrap());
    }
    same("locks", ours.locks(tenant).unwrap(), theirs.locks(tenant).unwrap());
    for lock in LOCKS.map(|name| name.parse().unwrap()) {
        same("lock", ours.lock(tenant, &lock).unwrap(), theirs.lock(tenant, &lock).unwrap());
    }
    for filter in grant_filters() {
        let read = |max| (ours.live_grants(tenant, &filter, max), theirs.live_grants(tenant, &filter, max));
        let (ours, theirs) = read(ALL);
        same("grants", ours.unwrap(), theirs.unwrap());
        let (ours, theirs) = read(1);
        same("as many grants", ours.unwrap().len(), theirs.unwrap().len());
    }
    for relationship in relationships() {
        let has = |has: portcullis_machine::Read<bool>| has.unwrap();
        let (ours, theirs) =
            (ours.has_relationship(tenant, &relationship), theirs.has_relationship(tenant, &relationship));
        same("relationship", has(ours), has(theirs));
    }
    let wide = ["group:e…", "document:plan#viewer@user:…#…", "*@user:…", "*@user:*#…", "*@group:…#member"];
    let wide = wide.map(|filter| filter.parse().unwrap());
    for filter in relationship_filters().iter().map(TupleFilter::from).chain(wide) {
        let read = |max| (ours.relationships(tenant, &filter, max), theirs.relationships(tenant, &filter, max));
        let (ours, theirs) = read(ALL);
        same("relationships", ours.unwrap(), theirs.unwrap());
        let (ours, theirs) = read(2);
        same("as many relationships", ours.unwrap().len(), theirs.unwrap().len());
    }
    for key in memory_keys(tenant) {
        same("remembered", ours.idempotency_record(&key).unwrap(), theirs.idempotency_record(&key).unwrap());
    }
    same("count", ours.idempotency_record_count(tenant).unwrap(), theirs.idempotency_record_count(tenant).unwrap());
    for max in [1, 3, ALL] {
        let (ours, theirs) =
            (ours.oldest_idempotency_records(tenant, max), theirs.oldest_idempotency_records(tenant, max));
        same("oldest", ours.unwrap(), theirs.unwrap());
    }
}

/// Builds a reference snapshot directly from the in-memory state.
fn plain(state: &Memory, tenant: &TenantId) -> Plain {
    let mut plain = Plain::default();
    plain.has_old_rules = state.active_version().unwrap() < portcullis_machine::since::BANS_AND_LOCKS;
    for subject in SUBJECTS.iter().filter_map(|subject| subject.parse().ok()) {
        if let Some(external) = state.external(tenant, &subject).unwrap() {
            plain.put(&Fact::Contract(subject, external.until));
        }
    }
    for role in ROLES.map(role) {
        if let Some(role) = state.role(tenant, &role).unwrap() {
            plain.put(&Fact::Role(role));
        }
    }
    for grant in state.live_grants(tenant, &GrantFilter::default(), ALL).unwrap() {
        plain.put(&Fact::Grant(Box::new(grant)));
    }
    for lock in state.locks(tenant).unwrap().iter() {
        plain.put(&Fact::Lock(Box::new(lock.clone())));
    }
    for subject in SCORED.map(|subject| subject.parse().unwrap()) {
        if let Some(deactivation) = state.deactivation(tenant, &subject).unwrap() {
            plain.put(&Fact::Deactivation(deactivation.subject));
        }
        if let Some(risk) = state.risk(tenant, &subject).unwrap() {
            plain.put(&Fact::Risk(risk));
        }
    }
    let schema = state.schema(tenant).unwrap();
    if let Some(schema) = &schema {
        plain.put(&Fact::Schema(schema.clone()));
    }
    for mut tuple in state.tuples_where(tenant, &TupleFilter::default(), ALL, &|_| true).unwrap() {
        if let Some(model) = schema.as_ref().filter(|schema| schema.is_model()) {
            if check_tuple(model, &tuple).is_err() {
                continue;
            }
            let Relationship { resource, relation, .. } = &mut tuple.relationship;
            *relation = model.relation_storing(&resource.object_type, relation.as_str()).unwrap().name.clone();
        }
        plain.put(&Fact::Tuple(tuple));
    }
    plain
}

/// Asserts that the in-memory index agrees with the reference state.
fn compare_view(view: &View, state: &Memory) {
    let clock = Some(Clock { reading: NOW, error_ms: ERROR_MS });
    for name in TENANTS {
        let tenant = tenant(name);
        let index = view.resident.tenant(&tenant);
        assert_eq!(index.is_some(), state.tenant(&tenant).unwrap().is_some(), "{tenant}");
        let (Some(index), plain) = (index, plain(state, &tenant)) else { continue };
        assert_eq!(
            **index.routes(),
            state.routes(&tenant).unwrap().into_iter().collect::<portcullis_model::RouteTable>(),
            "{tenant}"
        );
        for (subject, resource) in SUBJECTS.iter().flat_map(|subject| SCOPES.map(|scope| (*subject, scope))) {
            let (subject, resource): (Subject, Object) = (subject.parse().unwrap(), resource.parse().unwrap());
            let budget = Budget::new(&in_time);
            let theirs = portcullis_eval::permissions(&plain, &subject, &resource, clock, &budget).unwrap();
            let ours = if index.has_model() {
                let filtered = index.with_overlay(TenantOverlay::empty());
                let ours = portcullis_eval::permissions(&filtered, &subject, &resource, clock, &budget).unwrap();
                // The index also knows the names that only ignored tuples have, so its costs differ.
                portcullis_eval::EffectivePermissions { visited: theirs.visited, ..ours }
            } else {
                portcullis_eval::permissions(index.as_ref(), &subject, &resource, clock, &budget).unwrap()
            };
            assert_eq!(ours, theirs, "{tenant}: {subject} on {resource}");
        }
    }
}

/// The orders differ, so it compares sorted lists.
fn compare_due(found: &Due, state: &Memory, start_by: Timestamp, end_by: Timestamp) {
    let sorted = |due: &Due| {
        let mut items: Vec<String> = due.starts.iter().map(|one| format!("{one:?}")).collect();
        items.extend(due.ends.iter().map(|one| format!("{one:?}")));
        items.extend(due.locks.iter().map(|one| format!("{one:?}")));
        items.extend(due.relationships.iter().map(|one| format!("{one:?}")));
        items.sort();
        items
    };
    assert_eq!(sorted(found), sorted(&state.due(start_by, end_by)));
}

/// The expected state of the store at a revision, however it got there.
struct TimePosition {
    envelope: Option<Envelope>,
    sum: Sum,
    answers: Vec<(String, Bounds)>,
    membership: Option<Vec<u8>>,
}

/// Computes a tenant's usage by a full scan.
fn counted(store: &Store, tenant: &TenantId) -> Usage {
    let grants = store.reads.live_grants(tenant, &GrantFilter::default(), ALL).unwrap();
    let tuples = store.reads.tuples_where(tenant, &TupleFilter::default(), ALL, &|_| true).unwrap();
    let keys = store.reads.keys;
    let weighed = grants.iter().map(|grant| GRANT.key(keys, tenant, &grant.id));
    let weighed = weighed.chain(tuples.iter().map(|tuple| TUPLE.key(keys, tenant, &tuple.relationship)));
    let weighed = weighed.chain(ROLES.map(|id| ROUTE.key(keys, tenant, &id.parse().unwrap())));
    let weighed = weighed.chain(SCORED.map(|subject| RISK.key(keys, tenant, &subject.parse().unwrap())));
    let weighed =
        weighed.chain([SCHEMA.key(keys, tenant, ())]).chain(ROLES.map(|name| ROLE.key(keys, tenant, &role(name))));
    let weighed = weighed
        .chain(stores::model_ids().flat_map(|id| [MODEL.key(keys, tenant, &id), ASSERTIONS.key(keys, tenant, &id)]));
    let bytes = weighed.filter_map(|key| Some(key.as_bytes().len() + store.reads.raw(&key).unwrap()?.len()));
    Usage { grants: grants.len() as u64, relationships: tuples.len() as u64, bytes: bytes.sum::<usize>() as u64 }
}

fn check_moment(store: &Store, moments: &BTreeMap<u64, TimePosition>) {
    let Some(LogId { index, .. }) = store.applied() else { return };
    let moment = &moments[&index];
    let reader = store.reader();
    assert_eq!(reader.view().revision, Revision(index));
    assert_eq!(reader.state_hash(Revision(index)), Some(moment.sum), "hash at {index}");
    assert_eq!(sum_of_all(store), moment.sum, "sum over the rows at {index}");
    assert_eq!(answers(&reader.view()), moment.answers, "answers at {index}");
    for tenant in TENANTS.map(tenant) {
        let view = reader.view();
        let Some(index) = view.resident.tenant(&tenant) else { continue };
        assert_eq!(index.usage(), counted(store, &tenant), "usage of {tenant}");
        let quotas = view.resident.quotas(&tenant).cloned().unwrap_or_default();
        assert_eq!(quotas, store.reads.quotas(&tenant).unwrap(), "quotas of {tenant}");
    }
    assert_eq!(store.membership(), moment.membership.as_deref());
}

/// Applies the entries that a store is missing.
fn catch_up(store: &mut Store, moments: &BTreeMap<u64, TimePosition>) {
    let next = store.applied().map_or(1, |applied| applied.index + 1);
    for (index, moment) in moments.range(next..) {
        match (&moment.envelope, index % 10) {
            (Some(envelope), _) => drop(store.apply(at(*index), envelope.clone()).unwrap()),
            (None, 0) => store.apply_membership(at(*index), index.to_be_bytes().to_vec()).unwrap(),
            (None, _) => store.apply_blank(at(*index)).unwrap(),
        }
        assert_eq!(store.reader().state_hash(Revision(*index)), Some(moment.sum), "hash at {index}");
    }
    store.publish().unwrap();
}

/// Truncates the write-ahead log, as a power loss does to unsynced data.
fn lose_power(path: &Path, rng: &mut TestRng) {
    for item in fs::read_dir(path.join("gen-1")).unwrap() {
        let path = item.unwrap().path();
        if path.extension().is_some_and(|extension| extension == "log") {
            let bytes = fs::metadata(&path).unwrap().len();
            let kept = u64::try_from(rng.below(usize::try_from(bytes).unwrap() + 1)).unwrap();
            let mut contents = fs::read(&path).unwrap()[..usize::try_from(kept).unwrap()].to_vec();
            // Stale bytes left on the disk.
            contents.extend((0..rng.below(40)).map(|_| u8::try_from(rng.below(256)).unwrap()));
            fs::write(&path, contents).unwrap();
        }
    }
}

/// Set `STATE_SEED` to run other sequences.
#[test]
fn store_matches_the_in_memory_state() {
    let mut drawn = [0; KINDS.len()];
    for seed in rng::seeds("STATE_SEED", SEEDS) {
        println!("replay with STATE_SEED={seed}");
        let one = sequence(seed);
        drawn.iter_mut().zip(one).for_each(|(sum, one)| *sum += one);
    }
    assert!(drawn.iter().all(|drawn| *drawn > 10), "some commands were hardly drawn: {drawn:?}");
}

fn sequence(seed: u64) -> [u32; KINDS.len()] {
    let mut commands = Commands::new(seed);
    let mut rng = TestRng(seed ^ 0xffff);
    let (mut memory, mut bench) = (Memory::default(), Bench::empty());
    // A second store gets the same commands, and is occasionally reopened or loses power. It reads from disk the
    // relationships that the first keeps in memory.
    let mut other = Bench::within(0);
    let (mut moments, mut refused) = (BTreeMap::new(), 0);
    for index in 1..=COMMANDS {
        let (start_by, end_by) = (commands.now, commands.now.plus_ms(ERROR_MS));
        let due = bench.store.reader().due(start_by, end_by, ALL).unwrap();
        compare_due(&due, &memory, start_by, end_by);
        let envelope = match index {
            1 => Some(initialise()),
            _ if index % 25 < 2 => None,
            _ => Some(commands.next(&due)),
        };
        let mut record = None;
        if let Some(envelope) = envelope.clone() {
            let expected = apply(&memory, Revision(index), envelope.clone()).unwrap();
            memory.apply_change(&expected.change);
            let applied = bench.store.apply(at(index), envelope).unwrap();
            assert_eq!(applied, expected);
            refused += u32::from(applied.result.is_err());
            record = Some(expected.change);
        } else if index % 10 == 0 {
            bench.store.apply_membership(at(index), index.to_be_bytes().to_vec()).unwrap();
        } else {
            bench.store.apply_blank(at(index)).unwrap();
        }
        bench.store.publish().unwrap();
        assert_eq!(bench.store.reader().change(Revision(index)).unwrap(), record);
        let view = bench.store.reader();
        let (answers, sum) = (answers(&view.view()), bench.store.sum);
        let membership = bench.store.membership().map(<[u8]>::to_vec);
        moments.insert(index, TimePosition { envelope, sum, answers, membership });
        if index % COMPARE_EVERY == 0 {
            compare(&bench.store.reads, &memory);
            compare_view(&bench.store.reader().view(), &memory);
            check_moment(&bench.store, &moments);
        }
        if rng.below(40) == 0 {
            follow(&mut other, &moments, &mut rng);
        }
    }
    follow(&mut other, &moments, &mut rng);
    assert_eq!(rows(&other.store), rows(&bench.store));
    let refused_share = u64::from(refused) * 100 / COMMANDS;
    assert!((10..80).contains(&refused_share), "{refused_share} % were refused");
    commands.drawn
}

fn follow(other: &mut Bench, moments: &BTreeMap<u64, TimePosition>, rng: &mut TestRng) {
    catch_up(&mut other.store, moments);
    check_moment(&other.store, moments);
    let path = other.folder.path().to_owned();
    let loses_power = rng.below(2) == 0;
    replace(&mut other.store, || {
        if loses_power {
            lose_power(&path, rng);
        }
        open_within(&path, 0)
    });
    check_moment(&other.store, moments);
    catch_up(&mut other.store, moments);
    check_moment(&other.store, moments);
}
