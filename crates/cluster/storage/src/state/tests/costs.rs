//! Counts the rows that reads and commands visit, among N rows and among 10 N.

use portcullis_machine::command::{
    CreateGrant, CreateLock, CreateRole, DeleteTuples, End, RevokeByFilter, WriteSchema,
};
use portcullis_machine::elevation::{Elevation, GrantLabelled, Group};
use portcullis_machine::{Precondition, Target, VERSION_SUPPORTED};
use portcullis_model::{GrantFilter, TupleFilter};

use super::*;
use crate::state::cursor::VISITS;
use crate::state::{GrantSelection, SpeculativeState};

const SCHEMA: &str = "definition user {} definition team { relation member: user }
    definition doc { relation viewer: user | team#member  relation owner: user  relation unused: user }";

/// The number of rows that each operation visited.
#[derive(Default)]
pub(super) struct Costs(Vec<(String, u64)>);

impl Costs {
    pub(super) fn of<T>(&mut self, name: impl Into<String>, operation: impl FnOnce() -> T) -> T {
        VISITS.set(0);
        let result = operation();
        self.0.push((name.into(), VISITS.get()));
        result
    }

    /// Counts rows and tombstones, in all runs but the first, which may step over the tombstones once.
    pub(super) fn repeated(&mut self, name: &str, bench: &mut Bench, mut operation: impl FnMut(&mut Bench)) {
        operation(bench);
        let before = work(bench);
        (0..8).for_each(|_| operation(bench));
        self.0.push((name.to_owned(), work(bench) - before));
    }
}

pub(super) fn work(bench: &Bench) -> u64 {
    let stats = bench.store.reader().stats();
    stats.rows_read + stats.tombstones_skipped
}

pub(super) fn assert_flat(measure: fn(usize) -> Costs, size: usize) {
    let pairs = measure(size).0.into_iter().zip(measure(10 * size).0);
    let grown: Vec<_> = pairs.filter(|((_, small), (_, large))| *large > small + small / 2 + 20).collect();
    assert!(grown.is_empty(), "{grown:#?}");
}

pub(super) fn command(command: Command) -> Envelope {
    Envelope { version: VERSION_SUPPORTED, ..envelope(&tenant("t"), command) }
}

fn schema(text: &str) -> Envelope {
    command(Command::WriteSchema(WriteSchema { text: text.to_owned() }))
}

pub(super) fn delete(filter: &str, max: u64) -> Envelope {
    command(Command::DeleteTuples(DeleteTuples { filter: filter.parse().unwrap(), max, partly: true }))
}

/// Stores `size` rows each of: a document with its own user, a document of `user:bot`, and a member of `team:all`. The few
/// other rows sort after them.
pub(super) fn documents(size: usize, budget: u64) -> Bench {
    let mut bench = Bench::within(budget);
    bench.done(initialise());
    bench.done(create_tenant("t"));
    bench.done(schema(SCHEMA));
    let many = (0..size).flat_map(|n| {
        [
            format!("doc:d{n}#viewer@user:u{n}"),
            format!("doc:e{n}#viewer@user:bot"),
            format!("team:all#member@user:u{n}"),
        ]
    });
    let few = ["doc:z#owner@user:u7", "doc:z#viewer@team:all#member", "doc:z#viewer@user:u1"].map(str::to_owned);
    for some in many.chain(few).collect::<Vec<_>>().chunks(1_000) {
        bench.done(write(&tenant("t"), some.iter().map(|text| touch(text)).collect()));
    }
    bench
}

/// Filters that name a resource or a subject, with the number of matches on a page of 20.
const NAMED: [(&str, usize); 13] = [
    ("doc:d7", 1),
    ("*:d7", 1),
    ("doc:z*", 3),
    ("team:all#member@user:u9", 1),
    ("team:all@user:u9#*", 1),
    ("team:all#member@team:**#*", 0),
    ("*@user:u7", 3),
    ("*@user:u1#*", 3),
    ("doc@user:u1#*", 2),
    ("doc#owner@user:bot#*", 0),
    ("doc@team:**#*", 1),
    ("*@user:*", 0),
    ("*@user:bot", 20),
];

fn named_filters(size: usize) -> Costs {
    let (mut bench, here, mut costs) = (documents(size, 0), tenant("t"), Costs::default());
    let (reader, then) = (bench.store.reader(), Revision(bench.next - 1));
    let present = reader.present().unwrap();
    for (text, expected) in NAMED {
        let filter: TupleFilter = text.parse().unwrap();
        let page = costs.of(format!("read {text}"), || present.relationships(&here, &filter, None, 20).unwrap());
        assert_eq!(page.items.len(), expected, "{text}");
        let preconditions = vec![Precondition::Missing(Target::tuples(filter))];
        let guarded = Envelope { preconditions, ..delete("doc:none", 1) };
        let applied = costs.of(format!("require {text}"), || bench.apply(guarded));
        assert_eq!(applied.result.is_ok(), expected == 0, "{text}");
    }
    let (bot, after) = ("*@user:bot".parse().unwrap(), b"doc\0e5\0viewer\0user:bot\0");
    let page = costs.of("a late page", || present.relationships(&here, &bot, Some(after), 20).unwrap());
    assert_eq!(page.items.len(), 20);
    for (text, _) in NAMED {
        costs.of(format!("delete {text}"), || bench.done(delete(text, 20)));
    }
    bench.done(delete("doc:e*", u64::MAX));
    for (text, expected) in NAMED {
        let read = || reader.past(then).relationships(&here, &text.parse().unwrap(), None, 20).unwrap();
        assert_eq!(costs.of(format!("read {text} in the past"), read).items.len(), expected, "{text}");
    }
    costs.of("delete the tenant", || bench.done(delete_tenant("t")));
    costs
}

#[test]
fn filters_that_name_a_resource_or_subject_cost_the_same_at_any_size() {
    assert_flat(named_filters, 200);
}

fn other_filters(size: usize) -> Costs {
    let (mut bench, here, mut costs) = (documents(size, u64::MAX), tenant("t"), Costs::default());
    let reader = bench.store.reader();
    let index = || reader.view().resident.tenant(&here).cloned();
    for (text, expected) in [("doc#owner", 1), ("*#owner", 1), ("doc#unused", 0), ("*#owner@user:**", 1)] {
        let read = || reader.present().unwrap().relationships_with(&here, &text.parse().unwrap(), &index, None, 20);
        assert_eq!(costs.of(format!("read {text}"), read).unwrap().items.len(), expected, "{text}");
    }
    for (removed, is_unused) in
        [("relation owner: user", false), (" | team#member", false), ("relation unused: user", true)]
    {
        let applied = costs.of(format!("remove {removed}"), || bench.apply(schema(&SCHEMA.replace(removed, ""))));
        assert_eq!(applied.result.is_ok(), is_unused, "{removed}");
    }
    for (text, expected) in [("*#owner@user:**", 1), ("doc#owner", 0)] {
        let applied = costs.of(format!("delete {text}"), || bench.apply(delete(text, 20)));
        assert_eq!(applied.change.effects.iter().filter(|effect| is_deletion(effect)).count(), expected, "{text}");
    }
    costs
}

fn is_deletion(effect: &portcullis_machine::Effect) -> bool {
    matches!(effect, portcullis_machine::Effect::DeleteRelationship { .. })
}

#[test]
fn other_filters_and_schema_writes_read_a_bounded_number_of_rows() {
    assert_flat(other_filters, 1_100);
}

#[test]
fn a_shape_that_no_longer_occurs_needs_no_search() {
    let mut bench = documents(20_000, u64::MAX);
    bench.reopen();
    let narrowed = || schema(&SCHEMA.replace(" | team#member", ""));
    assert!(bench.apply(narrowed()).result.is_err());
    bench.done(delete("doc:z#viewer", 10));
    let mut costs = Costs::default();
    costs.of("", || bench.done(narrowed()));
    // A search of the index would begin after one miss for every 32 objects, or 1,875.
    assert!(costs.0[0].1 < 1_500, "{:?}", costs.0);
}

/// A spilled tenant has no other way to avoid a second scan.
#[test]
fn a_repeated_deletion_resumes_and_still_sees_new_rows() {
    let (mut bench, mut costs) = (documents(500, 0), Costs::default());
    let mut deleted = |bench: &mut Bench| {
        let applied = costs.of("", || bench.apply(delete("doc#owner", 1)));
        applied.change.effects.iter().filter(|effect| is_deletion(effect)).count()
    };
    assert_eq!([deleted(&mut bench), deleted(&mut bench)], [1, 0]);
    bench.done(write(&tenant("t"), vec![touch("doc:a#owner@user:u1")]));
    assert_eq!(deleted(&mut bench), 1);
    assert!(costs.0[0].1 > 1_000 && costs.0[1].1 < 50, "{:?}", costs.0);
}

pub(super) fn grant(id: &str, subject: &str, granted: &str, scope: &str, tag: &str) -> Envelope {
    let (subject, scope) = (subject.parse().unwrap(), scope.parse().unwrap());
    let grant = CreateGrant { id: grant_id(id), subject, role: role(granted), scope, start: None, end: End::Never };
    let labelled = GrantLabelled { grant, session: None, tags: [tag.parse().unwrap()].into() };
    command(Command::Elevate(Elevation::Grant(Box::new(labelled))))
}

pub(super) fn grant_filter(subject: &str, role: &str, scope: &str) -> GrantFilter {
    GrantFilter { subject: subject.parse().ok(), role: role.parse().ok(), scope: scope.parse().ok() }
}

fn grant_lists(size: usize) -> Costs {
    let (mut bench, here, mut costs) = (Bench::new(), tenant("t"), Costs::default());
    let revoke = |filter| command(Command::RevokeByFilter(RevokeByFilter { filter }));
    bench.done(create_tenant("t"));
    for id in ["common", "rare"] {
        bench.done(command(Command::CreateRole(CreateRole {
            id: role(id),
            permissions: [].into(),
            inherits: [].into(),
        })));
    }
    for n in 0..size {
        bench.done(grant(&format!("g{n}"), "user:bot", "common", &format!("doc:d{n}"), "common"));
    }
    bench.done(grant("x", "user:bot", "rare", "doc:x", "rare"));
    bench.done(grant("y", "user:ann", "rare", "doc:x", "rare"));
    costs.of("revoke by subject and scope", || bench.done(revoke(grant_filter("user:bot", "", "doc:none"))));
    let then = bench.done(revoke(grant_filter("", "common", "")));
    bench.done(revoke(grant_filter("user:ann", "", "")));
    let (reader, rare) = (bench.store.reader(), [Group::Tag("rare".parse().unwrap())]);
    for (filter, labels, live_only, now, before) in [
        (grant_filter("user:ann", "", ""), &[][..], false, "y", "y"),
        (grant_filter("user:ann", "", ""), &[], true, "", "y"),
        (grant_filter("user:bot", "", "doc:x"), &[], false, "x", "x"),
        (grant_filter("", "", "doc:d7"), &[], false, "g7", "g7"),
        (grant_filter("", "rare", ""), &[], true, "x", "x y"),
        (grant_filter("", "", ""), &rare, false, "x y", "x y"),
        (grant_filter("user:bot", "", ""), &rare, true, "x", "x"),
    ] {
        let selection = GrantSelection { filter: &filter, labels, live_only, standing_only: false };
        let name = format!("{selection:?}");
        let latest = costs.of(&name, || reader.present().unwrap().select_grants(&here, selection, None, 20).unwrap());
        let past = costs.of(&name, || reader.past(then).select_grants(&here, selection, None, 20).unwrap());
        let ids = [latest, past].map(|page| page.items.iter().map(|one| one.id.as_str()).collect::<Vec<_>>().join(" "));
        assert_eq!(ids, [now, before], "{name}");
    }
    let live = || reader.present().unwrap().grants(&here, &GrantFilter::default(), true, None, 20).unwrap();
    assert_eq!(costs.of("all live grants", live).items.len(), 1);
    costs
}

#[test]
fn grant_filters_cost_the_same_at_any_size() {
    assert_flat(grant_lists, 50);
}

/// Also covers the readers that have no index of their own.
#[test]
fn a_command_reads_no_unrelated_locks() {
    let measure = |size: usize| {
        let (mut bench, mut costs) = (documents(10, u64::MAX), Costs::default());
        let lock = |nth: usize| {
            let target = if nth.is_multiple_of(2) { format!("team:t{nth}#member") } else { format!("doc:locked{nth}") };
            let (id, target) = (format!("l{nth}").parse().unwrap(), target.parse().unwrap());
            command(Command::CreateLock(CreateLock { id, target, end: End::Never }))
        };
        for nth in 0..size {
            bench.apply(lock(nth)).change.result.unwrap();
        }
        let reader = bench.store.reader();
        let updates = vec![Update::Touch("team:t0#member@user:new".parse().unwrap())];
        costs.of("classify", || reader.classify(&tenant("t"), &updates).unwrap());
        let write = command(Command::WriteRelationships(WriteRelationships { updates }));
        let mut ahead = SpeculativeState::begin(&reader).unwrap();
        let next = ahead.at() + 1;
        assert!(costs.of("demand", || reader.demand(Revision(next), &write).unwrap()).narrows);
        let early = costs.of("speculation", || ahead.decide(next, write.clone()).unwrap());
        assert_eq!(early, Some(costs.of("write", || bench.apply(write))));
        costs.of("lock", || bench.apply(lock(size)).change.result.unwrap());
        costs
    };
    assert_flat(measure, 120);
}
