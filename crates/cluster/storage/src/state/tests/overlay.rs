//! Tests the pending-write overlay: whichever pending commands become visible, decisions lie between the bounds.

use portcullis_machine::WriteSet;

use super::commands::*;
use super::*;
use crate::resident::PendingOverlay;
use crate::rng;
use crate::state::Due;

/// The number of command sequences, each with its own seed.
const SEEDS: u64 = 12;
const ROUNDS: usize = 120;
/// The maximum number of commands pending at a time.
const PENDING_MAX: usize = 8;
/// The maximum number of commands made visible before each round.
const CERTAIN_MAX: usize = 3;

/// Counts of the bounds and of how the actual decisions turned out.
#[derive(Debug, Default)]
struct Counts {
    /// Decided although the tenant had pending writes.
    decided: u32,
    /// Undecided, and the decision did change.
    changed: u32,
    /// Undecided, and the decision always equaled the lower bound.
    stayed_low: u32,
    /// Undecided, and the decision always equaled the upper bound.
    stayed_high: u32,
}

fn query_bounds(
    stored: Stored<'_>,
    overlay: Option<&TenantOverlay>,
    (subject, permission, resource): Asked<'_>,
) -> Bounds {
    let query = Query { subject, permission, resource };
    let clock = Some(Clock { reading: NOW, error_ms: ERROR_MS });
    judge(stored, overlay, query, clock).unwrap().bounds
}

type Asked<'a> = (&'a Subject, &'a PermissionName, &'a Object);

fn due(bench: &Bench, now: Timestamp) -> Due {
    bench.store.reader().due(now, now.plus_ms(1_000), 5).unwrap()
}

#[test]
fn decisions_of_every_pending_version_lie_between_the_bounds() {
    let mut counts = Counts::default();
    for seed in rng::seeds("PORTCULLIS_DOUBTS_SEED", SEEDS) {
        println!("seed {seed}");
        // Every other seed has no memory budget, so relationships are spilled.
        let budget = if seed.is_multiple_of(2) { u64::MAX } else { 0 };
        let (mut bench, mut commands) = (Bench::within(budget), Commands::new(seed));
        bench.done(initialise());
        for _ in 0..ROUNDS {
            for _ in 0..commands.rng.below(CERTAIN_MAX + 1) {
                let envelope = commands.next(&due(&bench, commands.now));
                bench.apply(envelope);
            }
            let base = bench.store.reader().view().clone();
            let (mut write_sets, mut visible): (Vec<WriteSet>, Vec<_>) = (Vec::new(), vec![base.clone()]);
            for _ in 0..=commands.rng.below(PENDING_MAX) {
                let envelope = commands.next(&due(&bench, commands.now));
                // These change the tenant's usage, and nothing that a check reads.
                if matches!(envelope.command, Command::WriteAssertions(_)) {
                    continue;
                }
                write_sets.push(envelope.command.write_set(&envelope.tenant));
                bench.apply(envelope);
                visible.push(bench.store.reader().view().clone());
            }
            compare(&write_sets, &base, &visible, &mut counts);
        }
    }
    println!("{counts:?}");
    let undecided = counts.changed + counts.stayed_low + counts.stayed_high;
    assert!(
        counts.decided > undecided && undecided > 500,
        "the bounds are too often undecided, or are rarely needed: {counts:?}"
    );
    for hit in [counts.changed, counts.stayed_low, counts.stayed_high] {
        assert!(hit * 20 > undecided, "the bounds are wider than they need be, or changes hardly matter: {counts:?}");
    }
}

/// Checks the bounds at a base version against the decisions of all later versions.
fn compare(write_sets: &[WriteSet], base: &View, visible: &[std::sync::Arc<View>], counts: &mut Counts) {
    for name in TENANTS {
        let tenant = tenant(name);
        let overlay = PendingOverlay::new(&base.resident, &tenant, write_sets.iter().map(Some));
        let (Some(index), Some(stored)) = (base.resident.tenant(&tenant), base.tenant(&tenant)) else {
            let appears = visible.iter().any(|view| view.resident.tenant(&tenant).is_some());
            assert!(!appears || overlay.in_tenant().is_some(), "{name} was created without an overlay entry");
            continue;
        };
        let Some(in_doubt) = overlay.in_tenant() else {
            let stays = |view: &std::sync::Arc<View>| {
                view.resident.tenant(&tenant).is_some_and(|later| std::sync::Arc::ptr_eq(later, index))
            };
            assert!(visible.iter().all(stays), "{name} changed, but its overlay is empty");
            continue;
        };
        // No decision is made from such an overlay, whatever the bounds.
        if in_doubt.is_unknown() {
            continue;
        }
        for subject in SUBJECTS.iter().chain(&["user:other"]) {
            for resource in SCOPES {
                for permission in ["view", "edit", "burn"] {
                    let asked = (subject.parse().unwrap(), permission.parse().unwrap(), resource.parse().unwrap());
                    let asked = (&asked.0, &asked.1, &asked.2);
                    let bounds = query_bounds(stored, Some(in_doubt), asked);
                    // A deleted tenant allows nothing.
                    let answer = |view: &std::sync::Arc<View>| match view.tenant(&tenant) {
                        Some(stored) => query_bounds(stored, None, asked),
                        None => Bounds::NO,
                    };
                    let answers: Vec<Bounds> = visible.iter().map(answer).collect();
                    for answer in &answers {
                        let within = bounds.lower <= answer.lower && answer.upper <= bounds.upper;
                        assert!(within, "{name}: {subject} {permission} {resource}: {bounds:?}, and {answers:?}");
                    }
                    count(bounds, &answers, counts);
                }
            }
        }
    }
}

fn count(bounds: Bounds, answers: &[Bounds], counts: &mut Counts) {
    if bounds.decided().is_some() {
        counts.decided += 1;
        return;
    }
    let (low, high) = (answers.iter().all(|answer| !answer.lower), answers.iter().all(|answer| answer.upper));
    counts.changed += u32::from(!low && !high);
    counts.stayed_low += u32::from(low);
    counts.stayed_high += u32::from(high);
}

/// Records, for each command while it is pending, which holders' grants are undecided. Checks the bounds against its result.
struct Pending<'a>(Bench, &'a std::cell::RefCell<Vec<Vec<&'static str>>>);

impl portcullis_machine::script::Machine for Pending<'_> {
    type State = crate::state::reads::Reads;

    fn apply(&mut self, _: Revision, envelope: Envelope) -> Result<Applied, portcullis_machine::Fatal> {
        let (tenant, write_set) = (TenantId::default_tenant(), envelope.command.write_set(&envelope.tenant));
        // The spilled store also rebuilds its index from the rows before the last command.
        if self.0.store.options.memory_budget_bytes == 0 && self.0.next == 10 {
            self.0.reopen();
        }
        let base = self.0.store.reader().view().clone();
        let applied = self.0.apply(envelope);
        assert!(applied.result.is_ok(), "{:?}", applied.result);
        let after = self.0.store.reader().view().clone();
        let overlay = PendingOverlay::new(&base.resident, &tenant, std::iter::once(Some(&write_set)));
        let mut undecided = Vec::new();
        for holder in ["user:ann", "user:bob", "user:cat"] {
            let (Some(before), Some(after)) = (base.tenant(&tenant), after.tenant(&tenant)) else { continue };
            let asked = (holder.parse().unwrap(), "restart".parse().unwrap(), "server:db".parse().unwrap());
            let asked = (&asked.0, &asked.1, &asked.2);
            let bounds = query_bounds(before, overlay.in_tenant(), asked);
            assert!(bounds.lower <= query_bounds(after, None, asked).lower, "{holder}: {:?}", applied.change.command);
            if bounds.decided().is_none() {
                undecided.push(holder);
            }
        }
        self.1.borrow_mut().push(undecided);
        Ok(applied)
    }

    fn state(&self) -> &Self::State {
        &self.0.store.reads
    }
}

#[test]
fn a_pending_removal_leaves_only_the_strict_grants_that_it_may_end_undecided() {
    let setup = "clock 2090-01-01T00:00:00Z 50
in system
initialise 00112233445566778899aabbccddeeff 1
in default
create-role ops server#restart
create-role lax server#restart
write-relationships create group:a#member@user:ann group:a#member@user:cat group:b#member@user:bob group:a#member@group:b#member
strict yes create-entitlement strict ops server:db group:a#member
create-entitlement lax lax server:db group:a#member
as user:ann
request ann strict user:ann ops server:db
as user:bob
request bob strict user:bob ops server:db
as user:cat
request cat lax user:cat lax server:db";
    let both = ["user:ann", "user:bob"];
    for (command, expected) in [
        ("write-relationships delete group:a#member@user:ann", &["user:ann"][..]),
        ("write-relationships delete group:a#member@user:cat", &[][..]),
        ("write-relationships create group:c#member@user:ann", &[][..]),
        ("write-relationships delete group:a#member@group:b#member", &both[..]),
        ("delete-relationships group:a", &both[..]),
        ("update-entitlement strict ops server:db group:b#member", &both[..]),
        ("strict yes update-entitlement lax lax server:db group:b#member", &["user:ann", "user:bob", "user:cat"][..]),
    ] {
        // Without a memory budget, relationships are spilled.
        for budget in [u64::MAX, 0] {
            let seen = std::cell::RefCell::default();
            let script = format!("{setup}\n{command}");
            portcullis_machine::script::play(&script, || Pending(Bench::within(budget), &seen)).unwrap();
            assert_eq!(seen.into_inner().pop().unwrap(), expected, "{command}");
        }
    }
}
