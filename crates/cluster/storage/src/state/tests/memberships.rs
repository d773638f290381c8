//! The state machine's bounds on a membership enclose the evaluator's answer.

use std::cell::Cell;

use portcullis_machine::command::{CreateLock, End, WriteSchema};
use portcullis_machine::membership::{Bound, Graph, GraphSource};
use portcullis_machine::{Read, State, VERSION_SUPPORTED};
use portcullis_model::{Qualifier, Relationship, Tuple, TupleFilter};
use portcullis_schema::Schema;

use super::*;
use crate::rng::{self, TestRng};

const SCHEMA: &str = "caveat open(n int) { n > 0 }
definition user {}
definition team {
    relation parent: team | team with open
    relation member: user | user:* | team#member | user with open
    relation guest: user | team#member | team#staff
    relation banned: user | team#member | user with open
    permission staff = member + parent->staff
    permission active = (staff + guest) - banned
    permission both = member & guest
    permission everywhere = parent.all(member)
}";
const MEMBERS: [&str; 6] = ["member", "guest", "staff", "active", "both", "everywhere"];
const CLOCK: Clock = Clock { reading: NOW, error_ms: ERROR_MS };

#[test]
fn the_evaluators_answer_lies_between_the_bounds() {
    let here = tenant("default");
    let (mut certain, mut possible, mut impossible) = (0, 0, 0);
    for seed in rng::seeds("PORTCULLIS_MEMBERSHIP_SEED", 40) {
        let mut bench = bench_with_schema();
        let has_caveats = seed.is_multiple_of(2);
        let mut rng = TestRng(seed);
        for _ in 0..14 {
            bench.done(newest(write(&here, vec![relationship(&mut rng, has_caveats)])));
        }
        let view = bench.store.reader().view().clone();
        let graph = Graph::new(&bench.store.reads, &here, CLOCK).unwrap();
        for (who, team, name) in
            (0..3).flat_map(|who| (0..4).flat_map(move |team| MEMBERS.map(|name| (who, team, name))))
        {
            let (who, resource): (Object, Object) =
                (format!("user:u{who}").parse().unwrap(), format!("team:t{team}").parse().unwrap());
            let target: Subject = format!("{resource}#{name}").parse().unwrap();
            let [lower, upper] =
                [Bound::Lower, Bound::Upper].map(|bound| graph.is_member(&who, &target, bound).unwrap());
            let query = Query {
                subject: &Subject::Object(who.clone()),
                permission: &name.parse().unwrap(),
                resource: &resource,
            };
            let evaluated = judge(view.tenant(&here).unwrap(), None, query, Some(CLOCK)).unwrap().bounds;
            let case = format!("seed {seed}: {who} in {target}: {lower}, {upper}, {evaluated:?}");
            assert!(lower <= evaluated.lower && evaluated.upper <= upper, "{case}");
            assert!(has_caveats || upper == evaluated.upper, "{case}");
            assert!(name != "member" || lower == evaluated.lower, "{case}");
            certain += u32::from(lower);
            possible += u32::from(upper && !lower);
            impossible += u32::from(!upper);
        }
    }
    assert!(certain.min(possible).min(impossible) > 100, "{certain}, {possible}, {impossible}");
}

#[test]
fn the_index_of_locks_finds_the_first_lock_that_covers_a_subject() {
    let mut covered = 0;
    for seed in rng::seeds("PORTCULLIS_MEMBERSHIP_SEED", 40) {
        let mut rng = TestRng(seed);
        let mut bench = bench_with_schema();
        bench.done(newest(write(&tenant("default"), (0..10).map(|_| relationship(&mut rng, true)).collect())));
        for nth in 0..4 {
            let name = rng.one_of(&["member", "banned", "guest", "active"]);
            lock(&mut bench, nth, &format!("team:t{}#{name}", rng.below(4)));
        }
        lock(&mut bench, 4, &format!("user:u{}", rng.below(6)));
        let here = tenant("default");
        let locks = bench.store.reads.locks(&here).unwrap();
        let token: [Object; 1] = [format!("team:t{}", rng.below(8)).parse().unwrap()];
        let graph = Graph::new(&bench.store.reads, &here, CLOCK).unwrap().with_token_groups(&token);
        for who in (0..3).map(|nth| format!("user:u{nth}").parse().unwrap()) {
            let first =
                locks.iter().find(|lock| graph.is_member(&who, lock.target.as_subject(), Bound::Upper).unwrap());
            assert_eq!(graph.lock_on_subject(&locks, &who).unwrap(), first, "seed {seed}: {who}");
            covered += u32::from(first.is_some());
        }
    }
    assert!((20..100).contains(&covered), "{covered} of 120 subjects are locked");
}

#[test]
fn a_search_for_locks_reads_neither_all_locked_groups_nor_all_groups_of_the_subject() {
    let here = tenant("default");
    let reads = |locked: u32, own: u32| {
        let mut bench = bench_with_schema();
        let bans = (0..own).map(|nth| Update::touch(format!("team:own{nth}#banned@user:u0").parse().unwrap()));
        bench.done(newest(write(&here, bans.collect())));
        (0..locked).for_each(|nth| lock(&mut bench, nth, &format!("team:t{nth}#banned")));
        let source = Counting { reads: &bench.store.reads, count: Cell::new(0) };
        let locks = bench.store.reads.locks(&here).unwrap();
        let graph = Graph::new(&source, &here, CLOCK).unwrap();
        assert_eq!(graph.lock_on_subject(&locks, &"user:u0".parse().unwrap()).unwrap(), None);
        source.count.get()
    };
    assert_eq!(reads(50, 1), reads(1, 1));
    assert_eq!(reads(1, 50), reads(1, 2));
}

/// Counts the reads of relationships, and the rows that scans return.
struct Counting<'a, S> {
    reads: &'a S,
    count: Cell<usize>,
}

impl<S: GraphSource> GraphSource for Counting<'_, S> {
    fn schema_of(&self, tenant: &TenantId) -> Read<Option<Schema>> {
        self.reads.schema_of(tenant)
    }

    fn qualifier_of(&self, tenant: &TenantId, relationship: &Relationship) -> Read<Option<Qualifier>> {
        self.count.update(|count| count + 1);
        self.reads.qualifier_of(tenant, relationship)
    }

    fn tuples_of(&self, tenant: &TenantId, filter: &TupleFilter, max: usize) -> Read<Vec<Tuple>> {
        self.reads.tuples_of(tenant, filter, max).inspect(|tuples| self.count.update(|count| count + 1 + tuples.len()))
    }
}

fn newest(envelope: Envelope) -> Envelope {
    Envelope { version: VERSION_SUPPORTED, ..envelope }
}

fn bench_with_schema() -> Bench {
    let mut bench = Bench::new();
    bench.done(newest(envelope(&tenant("default"), Command::WriteSchema(WriteSchema { text: SCHEMA.to_owned() }))));
    bench
}

fn lock(bench: &mut Bench, nth: u32, target: &str) {
    let lock = CreateLock { id: format!("l{nth}").parse().unwrap(), target: target.parse().unwrap(), end: End::Never };
    bench.done(newest(envelope(&tenant("default"), Command::CreateLock(lock))));
}

fn relationship(rng: &mut TestRng, has_caveats: bool) -> Update {
    let (user, other) = (format!("user:u{}", rng.below(3)), format!("team:t{}", rng.below(4)));
    let caveat = if has_caveats && rng.below(2) == 0 { "[open]" } else { "" };
    let rest = rng.one_of(&[
        format!("parent@{other}{caveat}"),
        format!("parent@{other}"),
        format!("member@{user}{caveat}"),
        format!("member@{user}"),
        format!("member@{other}#member"),
        format!("guest@{user}"),
        format!("guest@{other}#member"),
        format!("guest@{other}#staff"),
        format!("banned@{user}{caveat}"),
        format!("banned@{other}#member"),
    ]);
    let rest = if rng.below(40) == 0 { "member@user:*".to_owned() } else { rest };
    Update::touch(format!("team:t{}#{rest}", rng.below(4)).parse().unwrap())
}
