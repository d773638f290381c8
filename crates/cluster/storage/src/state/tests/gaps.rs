//! Compares scans that jump over gaps with RocksDB's own iterators.

use rocksdb::{DB, IteratorMode, Snapshot};

use super::*;
use crate::rng::{TestRng, seeds};
use crate::state::database::Database;
use crate::state::gaps::Gaps;
use crate::state::pending::Pending;
use crate::state::scan::Scan;

const ROWS: usize = 600;

fn key(number: usize) -> Vec<u8> {
    format!("{number:04}").into_bytes()
}

fn database(folder: &TempDir) -> Database {
    Database::new(
        DB::open_default(folder.path()).unwrap(),
        folder.path().to_owned(),
        &crate::state::Options::new(portcullis_model::GroupId::FIRST),
    )
}

/// Deletes a run of rows or a prefix, or writes a few rows.
fn churn(db: &Database, rng: &mut TestRng) {
    let (mut rows, first) = (Pending::default(), rng.below(ROWS));
    match rng.below(20) {
        0 => rows.drop_all(Key::read(&key(first)[..3])),
        1..6 => (first..first + rng.below(150)).for_each(|n| rows.put(Key::read(&key(n)), None)),
        _ => (first..=first + rng.below(3)).for_each(|n| rows.put(Key::read(&key(n)), Some(key(n)))),
    }
    db.write(&rows).unwrap();
}

/// Makes random seeks and steps. `meanwhile` runs after each.
fn compare(
    db: &Database,
    read: Option<&Snapshot<'_>>,
    state: &Snapshot<'_>,
    rng: &mut TestRng,
    meanwhile: impl Fn(&mut TestRng),
) {
    let (mut target, end) = (key(rng.below(ROWS)), key(rng.below(2 * ROWS)));
    let rows = state.iterator(IteratorMode::Start).map(|row| row.unwrap().0.into_vec());
    let rows: Vec<_> = rows.filter(|key| *key < end).collect();
    let mut scan = Scan::new(db, read, end);
    scan.seek(&target).unwrap();
    loop {
        assert_eq!(scan.key(), rows.iter().find(|key| **key >= target).map(Vec::as_slice));
        let Some(current) = scan.key() else { return };
        target = [current, &[0]].concat();
        meanwhile(rng);
        if rng.below(4) == 0 {
            target = target.max(key(rng.below(ROWS)));
            scan.seek(&target).unwrap();
        } else {
            scan.step().unwrap();
        }
    }
}

#[test]
fn scans_of_any_state_miss_no_row() {
    for seed in seeds("PORTCULLIS_GAPS_SEED", 10) {
        println!("seed {seed}");
        let (folder, mut rng) = (folder(), TestRng(seed));
        let db = database(&folder);
        let mut states = Vec::new();
        let mut has_gaps = false;
        for _ in 0..60 {
            churn(&db, &mut rng);
            states.push(db.rocks.snapshot());
            compare(&db, None, states.last().unwrap(), &mut rng, |rng| churn(&db, rng));
            let earlier = &states[rng.below(states.len())];
            compare(&db, Some(earlier), earlier, &mut rng, |_| {});
            has_gaps |= db.gaps().first_outside(b"".as_slice()..b"z", u64::MAX).end != b"z";
        }
        assert!(has_gaps);
    }
}

#[test]
fn scans_beside_a_writer_miss_no_row() {
    let folder = folder();
    let db = &database(&folder);
    std::thread::scope(|scope| {
        for seed in 0..3 {
            scope.spawn(move || {
                let mut rng = TestRng(seed);
                for _ in 0..200 {
                    churn(db, &mut rng);
                    let state = db.rocks.snapshot();
                    compare(db, Some(&state), &state, &mut rng, |_| {});
                }
            });
        }
    });
}

#[test]
fn a_row_that_is_written_during_an_examination_ends_the_gap() {
    let (mut gaps, range) = (Gaps::default(), b"a".as_slice()..b"z");
    gaps.examine(range.clone());
    gaps.split(b"m");
    gaps.confirm(b"z", 7, 100);
    assert_eq!(gaps.first_outside(range.clone(), 7).start, b"m");
    assert_eq!(gaps.first_outside(range.clone(), 6), range);
}
