//! Model-based test that compares the log with a plain list under random operations.

use super::*;
use crate::rng::{self, TestRng};

/// The number of operation sequences, each with its own seed.
const SEEDS: u64 = 6;
/// The number of node restarts in each sequence.
const LIVES: usize = 12;
/// Small enough that most reads need both memory and disk.
const TAIL_BYTES: usize = 300;

/// The expected contents of the log.
#[derive(Clone, Debug, Default)]
struct Model {
    kept: Kept,
    term: u64,
}

impl Model {
    fn next(&self) -> u64 {
        self.kept.last().map_or(0, |last| last.index + 1)
    }

    fn range(&self, range: &std::ops::Range<u64>) -> Vec<Entry> {
        self.kept.entries.iter().filter(|entry| range.contains(&entry.id.index)).cloned().collect()
    }

    fn truncate_after(&mut self, index: Option<u64>) {
        self.kept.entries.retain(|entry| index.is_some_and(|index| entry.id.index <= index));
    }

    fn purge(&mut self, id: LogId) {
        self.kept.entries.retain(|entry| entry.id.index > id.index);
        self.kept.purged = self.kept.purged.max(Some(id));
    }
}

/// A random operation that is applied to both the log and the model.
#[derive(Clone, Debug)]
enum Operation {
    Append(Vec<Entry>),
    Vote(Vote),
    TruncateAfter(Option<u64>),
    Purge(LogId),
}

impl Operation {
    fn draw(rng: &mut TestRng, model: &mut Model) -> Self {
        let (next, entries_kept) = (model.next(), model.kept.entries.len());
        // An index from slightly before the first entry to slightly after the last.
        let count = u64::try_from(entries_kept).unwrap();
        let near = |rng: &mut TestRng| (next + 2).saturating_sub(u64::try_from(rng.below(entries_kept + 5)).unwrap());
        match rng.below(12) {
            0..5 => {
                model.term += u64::try_from(rng.below(8) / 7).unwrap();
                let many = [1, 1, 2, 3, 20][rng.below(5)];
                Self::Append(entries(model.term, next..next + many))
            }
            5 => {
                model.term += 1;
                Self::Vote(vote(model.term, rng.below(3).try_into().unwrap(), rng.below(2) == 0))
            }
            6..9 => {
                // Entries that replace truncated ones have a different term.
                model.term += 1;
                Self::TruncateAfter(if rng.below(12) == 0 { None } else { Some(near(rng)) })
            }
            9 if count < 30 => Self::Append(entries(model.term, next..next + 5)),
            9..11 => Self::purge_at(model, near(rng).min(next.saturating_sub(1))),
            _ if rng.below(6) == 0 => {
                // Simulates installing a snapshot that extends past the end of the log.
                model.term += 1;
                Self::Purge(LogId { term: model.term, index: next + 3 })
            }
            _ => Self::purge_at(model, next.saturating_sub(count)),
        }
    }

    fn purge_at(model: &Model, index: u64) -> Self {
        let found = model.kept.entries.iter().map(|entry| entry.id).find(|id| id.index == index);
        // Purging before the start of the log has no effect.
        let older = model.kept.purged.map(|purged| LogId { index: purged.index.min(index), ..purged });
        let last = model.kept.last().map(|last| last.index);
        found.or(older).map_or(Self::TruncateAfter(last), Self::Purge)
    }

    fn change(&self, model: &mut Model) {
        match self.clone() {
            Self::Append(entries) => model.kept.entries.extend(entries),
            Self::Vote(vote) => model.kept.vote = Some(vote),
            Self::TruncateAfter(index) => model.truncate_after(index),
            Self::Purge(id) => model.purge(id),
        }
    }

    fn ask(self, log: &Log, done: Done) {
        match self {
            Self::Append(entries) => log.append(entries, done),
            Self::Vote(vote) => log.save_vote(vote, done),
            Self::TruncateAfter(index) => log.truncate_after(index, done),
            Self::Purge(id) => log.purge(id, done),
        }
    }
}

fn compare(log: &Log, model: &Model, rng: &mut TestRng) {
    assert_eq!(Kept::of(log).unwrap(), model.kept);
    let end = usize::try_from(model.next()).unwrap() + 4;
    for _ in 0..3 {
        let (a, b) = (rng.below(end), rng.below(end));
        let range = u64::try_from(a.min(b)).unwrap()..u64::try_from(a.max(b)).unwrap();
        assert_eq!(log.entries(range.clone()).unwrap(), model.range(&range), "{range:?}");
    }
}

fn options(points: Points) -> Options {
    Options { tail_bytes: TAIL_BYTES, queue_max: 8, points, ..Options::default() }
}

/// Runs a node from start to stop. It either shuts down cleanly or crashes during the last operation.
fn life(path: &Path, model: &mut Model, rng: &mut TestRng, incarnation: &mut u64) {
    let log = Log::open(path, &options(Points::default()), OWNER).unwrap();
    assert!(log.incarnation() > *incarnation);
    *incarnation = log.incarnation();
    compare(&log, model, rng);
    for _ in 0..rng.below(60) {
        let operation = Operation::draw(rng, model);
        operation.change(model);
        if rng.below(3) == 0 {
            wait(|done| operation.ask(&log, done)).unwrap();
        } else {
            operation.ask(&log, Box::new(|written| written.unwrap()));
        }
        compare(&log, model, rng);
    }
    drop(log);
    if rng.below(2) == 0 {
        return;
    }
    let point = rng.one_of(&[Point::LogBatchBeforeSync, Point::LogBatchSynced, Point::LogAckedWritten]);
    let dying = Log::open(path, &options(failing_at(point)), OWNER).unwrap();
    let operation = Operation::draw(rng, model);
    if point != Point::LogBatchBeforeSync {
        operation.change(model);
    }
    assert!(wait(|done| operation.ask(&dying, done)).is_err());
}

/// Set `LOG_SEED` to run other sequences.
#[test]
fn log_matches_the_model() {
    for seed in rng::seeds("LOG_SEED", SEEDS) {
        println!("replay with LOG_SEED={seed}");
        let (folder, mut rng) = (folder(), TestRng(seed));
        let (mut model, mut incarnation) = (Model { term: 1, ..Model::default() }, 0);
        for _ in 0..LIVES {
            life(folder.path(), &mut model, &mut rng, &mut incarnation);
        }
    }
}
