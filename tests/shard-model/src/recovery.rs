//! Recoveries, on the production state machine and the production [`Round::plan`](portcullis_machine::shard::recovery::Round::plan).
//!
//! A [`Cluster`] is one in-memory state for each shard, with the leaders' background tasks as single steps. Every state that a
//! shard has had can be its backup. One test enumerates short histories with every accident: each set of lost shards, each choice
//! of backups, and each order of restores. Another draws long histories with several accidents. [`properties`] has what must hold.

mod accident;
mod cluster;
mod properties;
mod reverted_root;
mod tasks;

use portcullis_model::GroupId;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};

use accident::{Accident, abandon_recovery};
use cluster::{Cluster, SHARDS, TENANTS};
use properties::Violation;

/// A rule of recovery that the model breaks, by tampering with the evidence or the decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mutant {
    /// V1: a restored shard serves before the root has decided.
    ServesAtOnce,
    /// V2: a recovered root serves its tenants before the shards have reported.
    RootServesAtOnce,
    /// V3: the root ignores newer copies of `system`.
    KeepsOwnRights,
    /// V3: the newest copy overwrites what the root has changed since.
    ForgetsOwnChanges,
    /// V3: a copy from an abandoned recovery counts as including every copy with a lower position.
    TrustsPositions,
    /// V4: rights are matched by the tenant's name.
    MatchesByName,
    /// V4: the copied generations are ignored.
    IgnoresGenerations,
    /// V5: the first shard to be restored decides.
    WithholdsNothing,
    /// V5: the root keeps its copy of a tenant that has left.
    RootKeepsCopy,
    /// V6: a destination goes on copying from a restored source.
    KeepsOrphans,
    /// V7: lost revisions are not recorded.
    ForgetsGaps,
    /// V7: a return to an older copy is not recorded.
    ForgetsRollbacks,
    /// S7: a shard follows any root that has reached its position.
    IgnoresHistory,
}

/// What an operator does. Each is followed by a write and a new right in every tenant.
#[derive(Clone, Copy, Debug)]
enum Operation {
    Move(&'static str, &'static str),
    /// Starts a move and lets it take this many steps.
    BeginMove(&'static str, &'static str, usize),
    Cancel(&'static str),
    Delete(&'static str),
    Recreate(&'static str, &'static str),
    RecreateShard(&'static str),
    Revoke,
}

/// The steps of a whole move, at most.
const MOVE_STEPS: usize = 9;

fn operate(cluster: &mut Cluster, operation: Operation) -> Result<(), Violation> {
    match operation {
        Operation::Move(tenant, to) => cluster.start_move(tenant, to),
        Operation::BeginMove(tenant, to, steps) => {
            cluster.start_move(tenant, to);
            for _ in 0..steps {
                cluster.step()?;
            }
            return cluster.write_everywhere();
        }
        Operation::Cancel(tenant) => cluster.cancel(tenant),
        Operation::Delete(tenant) => cluster.delete(tenant),
        Operation::Recreate(tenant, shard) => {
            cluster.delete(tenant);
            cluster.create(tenant, shard);
        }
        Operation::RecreateShard(name) => cluster.recreate_shard(name)?,
        Operation::Revoke => cluster.revoke(),
    }
    cluster.settle()?;
    cluster.grant_everywhere();
    cluster.write_everywhere()
}

/// Returns every accident of a cluster. `thinning` keeps one in that many.
fn every_accident(cluster: &Cluster, thinning: usize) -> impl Iterator<Item = Accident> {
    let mut all = vec![Vec::new()];
    for (shard, backups) in cluster.backups() {
        let with = |lost: &Vec<(GroupId, usize)>| -> Vec<Vec<_>> {
            let positions = (0..=lost.len()).flat_map(|at| (0..backups).map(move |backup| (at, backup)));
            positions.map(|(at, backup)| [&lost[..at], &[(shard, backup)], &lost[at..]].concat()).collect()
        };
        all = all.iter().cloned().chain(all.iter().flat_map(with)).collect();
    }
    // The root is restored first, because the others need it.
    all.retain(|lost| !lost.is_empty() && lost[1..].iter().all(|(shard, _)| *shard != GroupId::FIRST));
    all.into_iter()
        .skip(cluster.writes.len() % thinning)
        .step_by(thinning)
        .zip([false, true].into_iter().cycle())
        .map(|(restores, repeats)| Accident { restores, repeats, ..Accident::default() })
}

/// Checks every accident after each history of up to `length` operations on one tenant. Returns their number.
fn enumerate(length: usize, thinning: usize) -> usize {
    let tenant = TENANTS[0];
    let mut whole = vec![Operation::Delete(tenant), Operation::Revoke];
    whole.extend(SHARDS.iter().flat_map(|to| [Operation::Move(tenant, to), Operation::Recreate(tenant, to)]));
    let begun = SHARDS.iter().flat_map(|to| (0..MOVE_STEPS).map(|steps| Operation::BeginMove(tenant, to, steps)));
    let last: Vec<Operation> = whole.iter().copied().chain(begun).collect();
    let mut histories: Vec<Vec<Operation>> = vec![Vec::new()];
    for position in 1..=length {
        let next = if position == length { &last } else { &whole };
        histories = histories.iter().flat_map(|it| next.iter().map(move |one| [&it[..], &[*one]].concat())).collect();
    }
    let mut count = 0;
    for home in &SHARDS[..2] {
        for history in &histories {
            let mut cluster = Cluster::new(None, false, &[(tenant, home)]);
            history.iter().try_for_each(|operation| operate(&mut cluster, *operation)).unwrap();
            for accident in every_accident(&cluster, thinning) {
                let mut cluster = cluster.clone();
                if let Err(violation) = accident.happen(&mut cluster).and_then(|()| cluster.check_usable()) {
                    panic!("{violation:?}: in {home}, after {history:?} and {accident:?}\n{}", cluster.trace());
                }
                count += 1;
            }
        }
    }
    count
}

/// Checks the loss of the root after an operation that one shard has missed, also with an abandoned recovery in between.
fn lose_root_while_a_shard_lags(mutant: Option<Mutant>) -> Result<(), (Violation, String)> {
    let tenant = TENANTS[0];
    let mut operations = vec![Operation::Revoke, Operation::Delete(tenant)];
    operations.extend(SHARDS.map(|to| Operation::Recreate(tenant, to)));
    for (home, operation) in SHARDS.iter().flat_map(|home| operations.iter().map(move |it| (home, *it))) {
        let mut start = Cluster::new(mutant, false, &[(tenant, home), (TENANTS[1], SHARDS[0])]);
        let [lagging, current] = [SHARDS[1], SHARDS[2]].map(|name| start.listed(name).unwrap().id);
        let backup = start.history[&GroupId::FIRST].len() - 1;
        start.lagging = Some(lagging);
        operate(&mut start, operation).unwrap();
        start.lagging = None;
        for absent in [None, Some(lagging), Some(current)] {
            for lost in [&[][..], &[lagging], &[current], &[lagging, current], &[current, lagging]] {
                let mut cluster = start.clone();
                let mut run = || {
                    absent.map_or(Ok(()), |absent| abandon_recovery(&mut cluster, backup, absent))?;
                    let newest = lost.iter().map(|shard| (*shard, cluster.history[shard].len() - 1));
                    let restores = [(GroupId::FIRST, backup)].into_iter().chain(newest).collect();
                    Accident { restores, ..Accident::default() }.happen(&mut cluster)?;
                    cluster.check_usable()
                };
                run().map_err(|violation| (violation, cluster.trace()))?;
            }
        }
    }
    Ok(())
}

fn draw_operation(rng: &mut StdRng) -> Operation {
    let (tenant, shard) = (*TENANTS.choose(rng).unwrap(), *SHARDS.choose(rng).unwrap());
    match rng.random_range(0..12) {
        0..4 => Operation::Move(tenant, shard),
        4..6 => Operation::BeginMove(tenant, shard, rng.random_range(0..MOVE_STEPS)),
        6 => Operation::Cancel(tenant),
        7 => Operation::Delete(tenant),
        8 | 9 => Operation::Recreate(tenant, shard),
        10 => Operation::RecreateShard(SHARDS[rng.random_range(1..SHARDS.len())]),
        _ => Operation::Revoke,
    }
}

fn draw_accident(rng: &mut StdRng, cluster: &Cluster) -> Accident {
    let mut restores: Vec<_> = cluster.backups().map(|(shard, count)| (shard, rng.random_range(0..count))).collect();
    restores.shuffle(rng);
    restores.truncate(rng.random_range(1..=restores.len()));
    restores.sort_by_key(|(shard, _)| *shard != GroupId::FIRST);
    let reapplies = restores.len() == SHARDS.len() && rng.random_bool(0.3);
    Accident { restores, reapplies, revokes_meanwhile: rng.random(), repeats: rng.random() }
}

/// Runs one seeded history with up to three accidents.
fn simulate(seed: u64, mutant: Option<Mutant>) -> Result<(), (Violation, String)> {
    let mut rng = StdRng::seed_from_u64(seed);
    let homes = TENANTS.map(|tenant| (tenant, *SHARDS.choose(&mut rng).unwrap()));
    let mut cluster = Cluster::new(mutant, seed.is_multiple_of(4), &homes);
    let mut run = || {
        for _ in 0..rng.random_range(1..=3) {
            for _ in 0..rng.random_range(1..=5) {
                operate(&mut cluster, draw_operation(&mut rng))?;
            }
            draw_accident(&mut rng, &cluster).happen(&mut cluster)?;
        }
        cluster.check_usable()
    };
    run().map_err(|violation| (violation, cluster.trace()))
}

/// `RECOVERY_SCALE=30` runs thirty times as many cases, which is every accident after one operation.
fn scale() -> usize {
    std::env::var("RECOVERY_SCALE").map_or(1, |scale| scale.parse().unwrap())
}

#[test]
fn accidents_after_short_histories_are_recovered() {
    assert!(enumerate(1, (23 / scale()).max(1)) > 100);
    assert!(enumerate(2, (2_003 / scale()).max(1)) > 100);
}

#[test]
fn a_removal_that_only_one_shard_has_copied_holds() {
    if let Err((violation, trace)) = lose_root_while_a_shard_lags(None) {
        panic!("{violation:?}\n{trace}");
    }
    let (violation, _) = lose_root_while_a_shard_lags(Some(Mutant::TrustsPositions)).unwrap_err();
    assert_eq!(violation.0, properties::REMOVALS_HOLD);
}

#[test]
fn long_histories_survive_several_accidents() {
    let seeds = std::env::var("RECOVERY_SEED").map_or(0..200 * scale() as u64, |seed| {
        let seed = seed.parse().unwrap();
        seed..seed + 1
    });
    let mut failures: Vec<_> = seeds.filter_map(|seed| Some((seed, simulate(seed, None).err()?))).collect();
    failures.sort_by_key(|(_, (_, trace))| trace.len());
    if let Some((seed, (violation, trace))) = failures.first() {
        let all: Vec<_> =
            failures.iter().map(|(seed, (violation, _))| format!("{seed}: {:.20}", violation.0)).collect();
        panic!("{all:?}\nseed {seed}: {violation:?}\n{trace}");
    }
}

#[test]
fn each_rule_of_recovery_is_needed() {
    for (mutant, property) in [
        (Mutant::ServesAtOnce, properties::ONE_OWNER),
        (Mutant::RootServesAtOnce, properties::LOST_TOKENS),
        (Mutant::KeepsOwnRights, properties::REMOVALS_HOLD),
        (Mutant::ForgetsOwnChanges, properties::REMOVALS_HOLD),
        (Mutant::MatchesByName, properties::OWN_GENERATION),
        (Mutant::IgnoresGenerations, properties::REMOVALS_HOLD),
        (Mutant::WithholdsNothing, properties::NEWEST_DATA),
        (Mutant::RootKeepsCopy, properties::ONE_OWNER),
        (Mutant::KeepsOrphans, properties::ONE_OWNER),
        (Mutant::ForgetsGaps, properties::LOST_TOKENS),
        (Mutant::ForgetsRollbacks, properties::LOST_TOKENS),
    ] {
        let violates = |seed: &u64| simulate(*seed, Some(mutant)).is_err_and(|(violation, _)| violation.0 == property);
        let seed = (0..600).find(violates).unwrap_or_else(|| panic!("{mutant:?} keeps `{property}`"));
        println!("{mutant:?}: seed {seed}");
    }
}
