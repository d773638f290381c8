//! Compares every kind of filter with a scan of all rows: now, in the past, and as a command sees pending rows.

use std::collections::BTreeSet;

use portcullis_machine::{Effect, State};
use portcullis_model::{GrantFilter, Relationship, TupleFilter};

use super::commands::{Commands, TENANTS};
use super::lists::all_pages;
use super::scripts::apply_change;
use super::*;
use crate::state::reindex::MARK;
use crate::state::selection::Order;
use crate::state::{Page, place};

/// Returns two thirds of a set of relationships in which many names are prefixes of others.
fn sample(left_out: usize) -> BTreeSet<Relationship> {
    let mut all = Vec::new();
    for resource in ["doc:a", "doc:a-", "doc:a:b", "doc:b", "doc/x:a", "doc2:a", "team:a"] {
        for relation in ["member", "member_of", "parent"] {
            for subject in ["user:a", "user:a-", "user:*", "user2:a", "team:a", "team:a#member", "team:ab#member_of"] {
                all.push(format!("{resource}#{relation}@{subject}").parse().unwrap());
            }
        }
    }
    all.into_iter().enumerate().filter(|(n, _)| (n + n / 21) % 3 != left_out).map(|(_, one)| one).collect()
}

fn filters() -> Vec<TupleFilter> {
    let mut filters = Vec::new();
    for resource in ["*", "doc", "doc:a", "doc:a*", "*:a", "*:b*"] {
        for relation in ["*", "member"] {
            for subject in
                ["*", "user:a", "user:*", "user:**", "team:a#*", "team:a#member", "team:**", "team:**#member"]
            {
                filters.push(format!("{resource}#{relation}@{subject}").parse().unwrap());
            }
        }
    }
    filters
}

fn sorted(rows: &BTreeSet<Relationship>, filter: &TupleFilter, order: Order) -> Vec<Relationship> {
    let mut matching: Vec<_> = rows.iter().filter(|one| filter.matches(one)).cloned().collect();
    matching.sort_by_cached_key(|one| order.suffix(one));
    matching
}

fn effects(old: &BTreeSet<Relationship>, new: &BTreeSet<Relationship>) -> Vec<Effect> {
    let tenant = TenantId::default_tenant;
    let gone =
        old.difference(new).map(|one| Effect::DeleteRelationship { tenant: tenant(), relationship: one.clone() });
    gone.chain(new.difference(old).map(|one| Effect::put(tenant(), one.clone().into()))).collect()
}

#[test]
fn relationship_filters_select_what_a_full_scan_would() {
    let (mut bench, here) = (Bench::new(), TenantId::default_tenant());
    let (mut stored, mut versions) = (BTreeSet::new(), Vec::new());
    for left_out in [0, 1, 2] {
        let next = sample(left_out);
        apply_change(&mut bench, effects(&stored, &next));
        versions.push((Revision(bench.next - 1), next.clone()));
        stored = next;
    }
    let reader = bench.store.reader();
    let present = reader.present().unwrap();
    for filter in filters() {
        for max in [2, 1_000] {
            let found = all_pages(max, |after, max| present.relationships(&here, &filter, after, max));
            assert!(
                found.into_iter().map(|one| one.relationship).eq(sorted(&stored, &filter, Order::Resource)),
                "{filter}"
            );
            for (revision, rows) in &versions {
                let past = reader.past(*revision);
                let found = all_pages(max, |after, max| Ok(past.relationships(&here, &filter, after, max).unwrap()));
                let expected = sorted(rows, &filter, Order::Resource);
                assert!(found.into_iter().map(|one| one.relationship).eq(expected), "{filter} at {revision}");
            }
        }
    }
    // Neither write is flushed, and the second follows the floors that the first round of queries has recorded.
    for (old, object) in [("team:a#member@user:a", "doc:a"), ("doc:a#member@user:a", "doc:0")] {
        let (old, new): (Relationship, Relationship) =
            (old.parse().unwrap(), format!("{object}#member@user:a").parse().unwrap());
        stored.remove(&old);
        stored.insert(new.clone());
        let applied = bench.store.apply(at(bench.next), write(&here, vec![Update::Delete(old), Update::Touch(new)]));
        assert!(applied.unwrap().result.is_ok());
        bench.next += 1;
        for (filter, max) in filters().into_iter().flat_map(|filter| [(filter.clone(), 3), (filter, 1_000)]) {
            let mut expected = sorted(&stored, &filter, Order::of_commands(&filter));
            expected.truncate(max);
            expected.sort();
            assert_eq!(bench.store.reads.relationships(&here, &filter, max).unwrap(), expected, "{filter}");
        }
    }
}

/// The in-memory index takes over after many misses, in the middle of a page.
#[test]
fn sparse_matches_are_the_same_with_and_without_the_index() {
    let here = TenantId::default_tenant();
    let padding = (0..1_500).map(|n| format!("doc:a{n:04}#other@user:a{n:04}").parse().unwrap());
    let stored: BTreeSet<Relationship> = sample(0).into_iter().chain(padding).collect();
    for budget in [0, u64::MAX] {
        let mut bench = Bench::within(budget);
        bench.done(initialise());
        apply_change(&mut bench, effects(&BTreeSet::new(), &stored));
        let reader = bench.store.reader();
        let (present, index) = (reader.present().unwrap(), || reader.view().resident.tenant(&here).cloned());
        for text in ["doc#member", "*#parent", "doc:a*#member", "doc#member@user:**", "*#member@user:**", "*#none"] {
            let filter: TupleFilter = text.parse().unwrap();
            let found = all_pages(7, |after, max| present.relationships_with(&here, &filter, &index, after, max));
            let expected = sorted(&stored, &filter, Order::Resource);
            assert!(found.iter().map(|one| place(&one.relationship)).eq(expected.iter().map(place)), "{text}");
            let mut expected = sorted(&stored, &filter, Order::of_commands(&filter));
            expected.truncate(expected.len().saturating_sub(1));
            expected.sort();
            assert_eq!(bench.store.reads.relationships(&here, &filter, expected.len()).unwrap(), expected, "{text}");
        }
    }
}

#[test]
fn grant_filters_select_what_a_full_scan_would_and_indexes_are_rebuilt() {
    let (mut bench, mut commands) = (Bench::new(), Commands { deletes_tenants: false, ..Commands::new(7) });
    for _ in 0..600 {
        let due = bench.store.reader().due(commands.now, commands.now, 100).unwrap();
        bench.apply(commands.next(&due));
    }
    let (reader, mut compared) = (bench.store.reader(), 0);
    let floor = reader.history_floor().unwrap().0;
    for (here, revision) in
        TENANTS.into_iter().flat_map(|name| (floor..bench.next).step_by(20).map(move |at| (tenant(name), at)))
    {
        let past = reader.past(Revision(revision));
        let Page { items: all, .. } = past.grants(&here, &GrantFilter::default(), false, None, 1_000).unwrap();
        for (grant, fields) in all.iter().flat_map(|grant| (0..16_u8).map(move |fields| (grant, fields))) {
            let filter = GrantFilter {
                subject: (fields & 1 != 0).then(|| grant.subject.clone()),
                role: (fields & 2 != 0).then(|| grant.role.clone()),
                scope: (fields & 4 != 0).then(|| grant.scope.clone()),
            };
            let live_only = fields & 8 != 0;
            let found = all_pages(2, |after, max| Ok(past.grants(&here, &filter, live_only, after, max).unwrap()));
            let expected = all.iter().filter(|one| filter.matches(one) && (!live_only || one.state.is_live()));
            assert!(found.iter().eq(expected), "{filter:?} at {revision}");
            compared += 1;
        }
    }
    assert!(compared > 100, "{compared}");
    drop(reader);

    bench.done(create_tenant("fresh"));
    let member = "group:g#member@user:a";
    bench.done(write(&tenant("fresh"), vec![touch(member)]));
    bench.done(write(&tenant("fresh"), vec![Update::Delete(member.parse().unwrap())]));
    bench.raise_version();
    let expected = rows(&bench.store);
    for derived in [0x90, 0x91] {
        let keys: Vec<_> = expected.iter().filter(|(key, _)| tag(key) == Some(derived)).collect();
        assert!(!keys.is_empty(), "{derived:#x}");
        for (key, _) in keys {
            bench.store.reads.db.rocks.delete(key).unwrap();
        }
    }
    // The first release marks its own layout as current.
    let mark = crate::state::row::encode(Revision(1), &(1_u32, bench.next - 1));
    bench.store.reads.db.rocks.put(MARK.key(KEYS, Global, ()).as_bytes(), mark).unwrap();
    bench.reopen();
    assert!(rows(&bench.store) == expected, "the rows differ");
}
