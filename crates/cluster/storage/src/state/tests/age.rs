//! Counts the work of reads and commands after N rows have come and gone, and after 10 N.

use portcullis_fault::{Fault, Faults};
use portcullis_machine::Idempotency;
use portcullis_machine::command::{CreateRole, RevokeByFilter};
use portcullis_model::{GrantFilter, limit};

use super::costs::{Costs, assert_flat, command, delete, grant, grant_filter, work};
use super::*;

/// Returns a store with the tenant `t`, whose write buffer is so large that RocksDB compacts nothing.
fn uncompacted(memory_budget_bytes: u64, faults: Faults) -> Bench {
    let folder = folder();
    let options = Options { memory_budget_bytes, faults, ..Options::new(GroupId::FIRST) };
    let mut bench = Bench { store: Store::open(folder.path(), &options, &mut |_| {}).unwrap(), folder, next: 1 };
    bench.done(initialise());
    bench.done(create_tenant("t"));
    bench
}

fn create_role(bench: &mut Bench, id: &str) {
    let permissions = ["doc#view".parse().unwrap()].into();
    bench.done(command(Command::CreateRole(CreateRole { id: role(id), permissions, inherits: [].into() })));
}

/// Returns the work of the writes of the second day and of the tenth, at 200 writes a day.
fn evictions(faults: Faults) -> (u64, u64) {
    let mut bench = uncompacted(u64::MAX, faults);
    let mut days = Vec::new();
    for day in 0..10 {
        let before = work(&bench);
        for number in day * 200..(day + 1) * 200 {
            let mut envelope = write(&tenant("t"), vec![touch("group:g#member@user:a")]);
            envelope.idempotency = Some(Idempotency { key: format!("k{number}").parse().unwrap(), digest: [1; 32] });
            envelope.stamp.reading_ms += number * limit::IDEMPOTENCY_RETENTION_MS / 200;
            bench.done(envelope);
        }
        days.push(work(&bench) - before);
    }
    assert_eq!(bench.store.reader().rows_by_table().unwrap()["IDEMPOTENCY_RECORDS"].0, 200);
    (days[1], days[9])
}

#[test]
fn evictions_cost_the_same_every_day() {
    let (early, late) = evictions(Faults::default());
    assert!(late < early + early / 4, "{early} {late}");
    let (early, late) = evictions(Faults::plant(Fault::ScanTombstones));
    assert!(late > 2 * early, "{early} {late}");
}

#[test]
fn only_a_file_of_mostly_tombstones_is_compacted_at_once() {
    let is_compacted = |deleted: u32, written: u32| {
        let folder = folder();
        let options = crate::state::open::rocks_options(&Options::new(GroupId::FIRST));
        let db = rocksdb::DB::open(&options, folder.path()).unwrap();
        let mut batch = rocksdb::WriteBatch::default();
        (0..deleted).for_each(|key| batch.delete(key.to_be_bytes()));
        (deleted..deleted + written).for_each(|key| batch.put(key.to_be_bytes(), []));
        db.write(batch).unwrap();
        db.flush().unwrap();
        db.wait_for_compact(&rocksdb::WaitForCompactOptions::default()).unwrap();
        db.live_files().unwrap().iter().all(|file| file.level > 0)
    };
    assert!(!is_compacted(50_000, 100_000));
    assert!(is_compacted(50_000, 10_000));
}

fn ended_grants(size: usize) -> Costs {
    let (mut bench, here, mut costs) = (uncompacted(u64::MAX, Faults::default()), tenant("t"), Costs::default());
    let revoke = || command(Command::RevokeByFilter(RevokeByFilter { filter: grant_filter("", "old", "") }));
    bench.raise_version();
    create_role(&mut bench, "old");
    create_role(&mut bench, "kept");
    for n in 0..size {
        bench.done(grant(&format!("g{n}"), "user:bot", "old", &format!("doc:d{n}"), "tag"));
    }
    let floor = bench.done(revoke());
    let compact = portcullis_machine::command::CompactHistory { floor };
    bench.done(Envelope { tenant: TenantId::system(), ..command(Command::CompactHistory(compact)) });
    let then = bench.done(grant("x", "user:ann", "kept", "doc:x", "tag"));
    costs.repeated("revoke by role", &mut bench, |bench| {
        bench.done(grant(&format!("h{}", bench.next), "user:bot", "old", "doc:y", "tag"));
        bench.done(revoke());
    });
    costs.repeated("a view of the past", &mut bench, |bench| {
        let view = bench.store.reader().past(then).view(&here, None, &in_time).unwrap().0;
        assert_eq!(view.resident.tenant(&here).unwrap().grants(), 1);
    });
    costs.of("a start", || bench.reopen());
    costs
}

#[test]
fn ended_grants_cost_nothing() {
    assert_flat(ended_grants, 100);
}

fn former_members(size: usize) -> Costs {
    let (mut bench, here, mut costs) = (uncompacted(0, Faults::default()), tenant("t"), Costs::default());
    create_role(&mut bench, "viewer");
    bench.done(grant("x", "group:z#member", "viewer", "doc:x", "tag"));
    bench.done(write(&here, (0..size).map(|n| touch(&format!("group:old{n}#member@user:ann"))).collect()));
    bench.done(delete("group", u64::MAX));
    bench.done(write(
        &here,
        ["group:a#member@user:ann", "group:y#member@user:ann", "group:z#member@group:y#member"].map(touch).into(),
    ));
    costs.repeated("a read", &mut bench, |bench| {
        let present = bench.store.reader().present().unwrap();
        assert_eq!(present.relationships(&here, &"group".parse().unwrap(), None, 20).unwrap().items.len(), 3);
    });
    costs.repeated("a check from disk", &mut bench, |bench| {
        let (subject, permission, resource) =
            (&"user:ann".parse().unwrap(), &"view".parse().unwrap(), &"doc:x".parse().unwrap());
        let view = bench.store.reader().view();
        let outcome = judge(view.tenant(&here).unwrap(), None, Query { subject, permission, resource }, None);
        assert_eq!(outcome.unwrap().bounds, Bounds::YES);
    });
    costs
}

#[test]
fn former_members_cost_nothing() {
    assert_flat(former_members, 100);
}

#[test]
fn live_grants_of_many_roles_are_listed_in_order() {
    let mut bench = uncompacted(u64::MAX, Faults::default());
    (0..300).for_each(|n| create_role(&mut bench, &format!("r{n}")));
    let ids: Vec<_> = (0..1_100).map(|n| format!("g{n:04}")).collect();
    for (n, id) in ids.iter().enumerate() {
        bench.done(grant(id, "user:ann", &format!("r{}", n % 300), &format!("doc:{id}"), "tag"));
    }
    let present = bench.store.reader().present().unwrap();
    let page = present.grants(&tenant("t"), &GrantFilter::default(), true, None, usize::MAX).unwrap();
    assert_eq!(page.items.iter().map(|grant| grant.id.as_str()).collect::<Vec<_>>(), ids);
}
