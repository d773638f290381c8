//! A root receives random histories, and two shards copy its `system` at random moments.

mod follower;
mod root;

use std::collections::BTreeMap;

use portcullis_machine::command::{CompactHistory, ExpireGrants, ExpireLocks, PruneChanges};
use portcullis_machine::script::{Machine, play};
use portcullis_machine::{Fatal, State, VERSION_SUPPORTED};

use super::*;
use crate::rng::{self, TestRng};
use crate::state::cursor::VISITS;
use crate::state::reads::Reads;
use follower::Follower;
use root::Root;

const SEEDS: u64 = 4;
const STEPS: usize = 700;
const ALL: usize = 10_000;
/// Occurs in everything of the root that no shard may store.
const MARKER: &str = "confidential";
const CALLERS: [&str; 3] = ["user:annika", "user:bertram", "user:cosima"];
const ROLES: [&str; 4] = ["r", "r1", "r2", "r3"];
/// The names that the root and both shards compete for.
const TENANTS: [&str; 3] = ["t", "t1", "t2"];

/// How often each situation arose, so that no assertion holds vacuously.
#[derive(Debug, Default)]
struct Coverage(BTreeMap<&'static str, u32>);

impl Coverage {
    const SITUATIONS: usize = 12;

    fn count(&mut self, situation: &'static str, arose: bool) {
        *self.0.entry(situation).or_default() += u32::from(arose);
    }
}

/// Set `STATE_SEED` to run other histories.
#[test]
fn shards_that_follow_a_random_history_decide_like_the_root() {
    let mut coverage = Coverage::default();
    for seed in rng::seeds("STATE_SEED", SEEDS) {
        println!("replay with STATE_SEED={seed}");
        history(&mut TestRng(seed), &mut coverage);
    }
    println!("{coverage:?}");
    assert_eq!(coverage.0.values().filter(|count| **count > 0).count(), Coverage::SITUATIONS, "{coverage:?}");
}

fn history(rng: &mut TestRng, coverage: &mut Coverage) {
    let mut root = Root::new();
    // The second shard reads relationships from disk, and follows less often.
    let mut shards = [Follower::new(GroupId(2), u64::MAX), Follower::new(GroupId(3), 0)];
    for _ in 0..STEPS {
        let shard = &mut shards[usize::from(rng.below(4) == 0)];
        match rng.below(100) {
            0..66 => root.step(rng),
            66..80 => shard.step(&root, rng, coverage),
            80..85 => shard.prepare_for_later(&root),
            85..90 => shard.propose_late(coverage),
            90..99 => shard.catch_up(&mut root, coverage),
            _ => erase_everywhere(&mut root, &mut shards, rng.one_of(&CALLERS), coverage),
        }
    }
    for shard in &mut shards {
        shard.catch_up(&mut root, coverage);
        shard.reopen();
    }
}

/// Erases a caller in the order of the service: the root first, and each shard when it has copied that.
fn erase_everywhere(root: &mut Root, shards: &mut [Follower], caller: &str, coverage: &mut Coverage) {
    let subject: Object = caller.parse().unwrap();
    root.erase(&subject);
    for shard in shards {
        // The two differ until the shard's own erasure has removed the not-before time.
        shard.copy(root, coverage);
        erasures::erase(&mut shard.bench, &subject);
        let is_erased = !stores(&root.bench, subject.key.as_str()) && !shard.blocks.contains(&subject);
        assert!(!is_erased || !stores(&shard.bench, subject.key.as_str()), "{subject} remains in a shard");
        coverage.count("a name is erased from all rows", is_erased);
        shard.catch_up(root, coverage);
    }
}

fn stores(bench: &Bench, text: &str) -> bool {
    rows(&bench.store)
        .iter()
        .flat_map(|(key, value)| [key, value])
        .any(|bytes| memchr::memmem::find(bytes, text.as_bytes()).is_some())
}

/// Runs script lines in `system`, and returns whether the last command was accepted.
fn run(bench: &mut Bench, now: Timestamp, lines: &str) -> bool {
    struct Borrowed<'a>(&'a mut Bench, &'a mut bool);

    impl Machine for Borrowed<'_> {
        type State = Reads;

        fn apply(&mut self, _: Revision, envelope: Envelope) -> Result<Applied, Fatal> {
            let applied = self.0.apply(Envelope { salt: [7; 16], ..envelope });
            *self.1 = applied.result.is_ok();
            Ok(applied)
        }

        fn state(&self) -> &Reads {
            &self.0.store.reads
        }
    }

    let mut is_accepted = false;
    let script = format!("in system\nclock {now} {ERROR_MS}\n{lines}");
    let played = play(&script, || Borrowed(bench, &mut is_accepted)).unwrap();
    assert!(!played.contains("INVARIANT_BROKEN"), "{played}");
    is_accepted
}

/// Applies a command as a leader proposes it.
fn propose(bench: &mut Bench, now: Timestamp, command: Command) -> Applied {
    let actor = Actor { caller: "node:1".parse().unwrap(), on_behalf_of: None, verified: Verified::Internal };
    let stamp = Stamp { reading_ms: now.0, error_ms: ERROR_MS };
    bench.apply(Envelope { version: VERSION_SUPPORTED, actor, stamp, ..envelope(&TenantId::system(), command) })
}

/// Ends the grants and locks that are due by `horizon`, and returns whether there were any.
fn expire(bench: &mut Bench, now: Timestamp, horizon: Timestamp) -> bool {
    let due = bench.store.reader().due(horizon, horizon, ALL).unwrap();
    let grants = (!due.ends.is_empty()).then_some(Command::ExpireGrants(ExpireGrants { due: due.ends }));
    let locks = (!due.locks.is_empty()).then_some(Command::ExpireLocks(ExpireLocks { due: due.locks }));
    let is_any = grants.is_some() || locks.is_some();
    for command in grants.into_iter().chain(locks) {
        propose(bench, now, command).result.unwrap();
    }
    is_any
}

/// Drops all history and change records but the most recent, unless they are gone already.
fn prune(bench: &mut Bench, now: Timestamp, rng: &mut TestRng) {
    let floor = Revision(bench.next.saturating_sub(rng.one_of(&[1, 3, 20])));
    if floor > bench.store.reads.history_floor().unwrap() {
        propose(bench, now, Command::CompactHistory(CompactHistory { floor })).result.unwrap();
        let prune = PruneChanges { upto: Revision(floor.0 - 1), kept: Vec::new() };
        propose(bench, now, Command::PruneChanges(prune)).result.unwrap();
    }
}

#[test]
fn a_relay_that_is_copied_with_its_tenant_is_valid_only_if_it_is_the_later() {
    let relay = |id: &str| format!("create-grant {id} service:bot relay entitlement:t/prod");
    // A shard without a copy takes a dump.
    for has_copy in [false, true] {
        let (mut root, mut shard) = (Root::new(), Follower::new(GroupId(2), u64::MAX));
        if has_copy {
            shard.copy(&root, &mut Coverage::default());
        }
        for line in ["create-role relay entitlement#relay", &relay("old"), "shard place t eu", &relay("new")] {
            assert!(run(&mut root.bench, NOW, line), "{line}");
        }
        shard.copy(&root, &mut Coverage::default());
        let copy = &shard.bench.store.reads;
        let created = |id: &str| copy.grant(&TenantId::system(), &id.parse().unwrap()).unwrap().map(|it| it.created);
        assert_eq!([created("old"), created("new")], [None, copy.tenant(&tenant("t")).unwrap().map(|it| it.created)]);
    }
}

#[test]
fn a_shard_follows_the_contracts_of_callers() {
    let (mut root, mut shard) = (Root::new(), Follower::new(GroupId(2), u64::MAX));
    let [caller, ..] = CALLERS;
    for lines in [
        format!(
            "create-grant members group:g#member owner tenant:t\nwrite-relationships touch group:g#member@{caller}\n\
             register-external {caller} user:root {}",
            NOW.plus_ms(60_000)
        ),
        format!("change-contract {caller} until {}", NOW.plus_ms(120_000)),
        format!("remove-external {caller}"),
    ] {
        assert!(run(&mut root.bench, root.now, &lines), "{lines}");
        root.now = root.now.plus_ms(70_000);
        shard.catch_up(&mut root, &mut Coverage::default());
    }
}

#[test]
fn deleting_a_shard_reads_no_deleted_shard() {
    let mut root = Root::new();
    let mut visits = Vec::new();
    for id in 4..24 {
        assert!(run(&mut root.bench, NOW, "shard create brief 1"));
        VISITS.set(0);
        assert!(run(&mut root.bench, NOW, &format!("shard change {id} brief delete")));
        visits.push(VISITS.get());
    }
    // The audit tree adds a few reads to some changes.
    assert!(visits[15..].iter().min() <= visits[..5].iter().max(), "{visits:?}");
}
