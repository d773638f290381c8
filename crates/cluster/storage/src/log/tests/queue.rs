//! Tests that queued operations share a batch and complete in order.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use super::*;

/// Returns an entry that fills a batch, so that operations queued after it go into a later batch.
fn batch_filler(term: u64, index: u64) -> Entry {
    Entry { id: LogId { term, index }, payload: vec![7; 16 * 1_024 * 1_024].into() }
}

/// Blocks the writer in a callback. Operations queue up until the returned sender is used.
fn hold(log: &Log) -> mpsc::Sender<()> {
    let (release, released) = mpsc::channel::<()>();
    let (sender, started) = mpsc::channel();
    let hold = move |written: io::Result<()>| {
        written.unwrap();
        sender.send(()).unwrap();
        released.recv().unwrap();
    };
    log.save_vote(vote(1, 1, false), Box::new(hold));
    started.recv().unwrap();
    release
}

#[derive(Default)]
struct Batches(AtomicU64);

impl Hook for Batches {
    fn pass(&self, point: Point) -> HookAction {
        self.0.fetch_add(u64::from(point == Point::LogBatchSynced), Ordering::Relaxed);
        HookAction::Nothing
    }
}

#[test]
fn queued_operations_share_a_batch_and_complete_in_order() {
    let folder = folder();
    let batches = Arc::new(Batches::default());
    let options = Options { points: Points::with_hook(batches.clone()), ..Options::default() };
    let log = Log::open(folder.path(), &options, OWNER).unwrap();
    let release = hold(&log);
    let before = batches.0.load(Ordering::Relaxed);
    let answered = Arc::new(Mutex::new(Vec::new()));
    for index in 0..3_000 {
        let answered = Arc::clone(&answered);
        let done = move |written: io::Result<()>| {
            written.unwrap();
            answered.lock().unwrap().push(index);
        };
        log.append(entries(1, index..index + 1), Box::new(done));
    }
    // The entries are readable before they are on disk.
    assert_eq!(log.entries(0..u64::MAX).unwrap(), entries(1, 0..3_000));
    assert!(answered.lock().unwrap().is_empty());
    release.send(()).unwrap();
    wait(|done| log.append(entries(1, 3_000..3_001), done)).unwrap();
    assert!(answered.lock().unwrap().iter().copied().eq(0..3_000));
    let batches = batches.0.load(Ordering::Relaxed) - before;
    assert!((1..=2).contains(&batches), "{batches} batches for what was queued at once");
}

#[test]
fn submitting_to_a_full_queue_blocks() {
    let folder = folder();
    let options = Options { queue_max: 2, ..Options::default() };
    let log = Log::open(folder.path(), &options, OWNER).unwrap();
    let (sender, answers) = mpsc::channel();
    for index in 0..200 {
        let sender = sender.clone();
        log.append(entries(1, index..index + 1), Box::new(move |written| sender.send((index, written)).unwrap()));
    }
    let order: Vec<u64> = answers.iter().take(200).map(|(index, written)| (written, index).1).collect();
    assert!(order.into_iter().eq(0..200));
}

/// Dropping the log completes the queued operations.
#[test]
fn dropping_the_log_finishes_the_queue() {
    let folder = folder();
    let log = open(folder.path()).unwrap();
    let release = hold(&log);
    for index in 0..50 {
        log.append(entries(1, index..index + 1), Box::new(|written| written.unwrap()));
    }
    release.send(()).unwrap();
    drop(log);
    assert_eq!(Kept::of(&open(folder.path()).unwrap()).unwrap().entries, entries(1, 0..50));
}

fn ids(entries: Vec<Entry>) -> Vec<LogId> {
    entries.into_iter().map(|entry| entry.id).collect()
}

/// Reads `range` after the first batch is written, while later operations are still queued.
fn read_between_batches(log: &Log, first: Entry, queue: impl FnOnce(), range: std::ops::Range<u64>) -> Vec<LogId> {
    let release = hold(log);
    let (sender, read) = mpsc::channel();
    let reader = log.clone();
    log.append(vec![first], Box::new(move |_| sender.send(ids(reader.entries(range).unwrap())).unwrap()));
    queue();
    release.send(()).unwrap();
    read.recv().unwrap()
}

/// Entries are evicted only once they are on disk, including those that a truncation kept.
#[test]
fn truncation_does_not_mark_entries_as_flushed() {
    let folder = folder();
    let log = Log::open(folder.path(), &Options { tail_bytes: 0, ..Options::default() }, OWNER).unwrap();
    let queue = || {
        log.append(entries(1, 1..10), Box::new(|written| written.unwrap()));
        log.truncate_after(Some(6), Box::new(|written| written.unwrap()));
    };
    let read = read_between_batches(&log, batch_filler(1, 0), queue, 1..10);
    assert_eq!(read, ids(entries(1, 1..7)));
}

/// Flushing an entry does not mark the entry that replaced it as flushed.
#[test]
fn entries_that_replace_others_are_read_as_the_new_ones() {
    let folder = folder();
    let log = Log::open(folder.path(), &Options { tail_bytes: 0, ..Options::default() }, OWNER).unwrap();
    append(&log, entries(1, 0..3)).unwrap();
    let queue = || {
        log.truncate_after(Some(1), Box::new(|written| written.unwrap()));
        log.append(entries(2, 2..6), Box::new(|written| written.unwrap()));
    };
    let read = read_between_batches(&log, batch_filler(1, 3), queue, 1..6);
    assert_eq!(read, ids([entries(1, 1..2), entries(2, 2..6)].concat()));
}

#[test]
fn last_entry_is_known_after_eviction() {
    let folder = folder();
    let log = Log::open(folder.path(), &Options { tail_bytes: 0, ..Options::default() }, OWNER).unwrap();
    append(&log, entries(1, 0..5)).unwrap();
    append(&log, entries(2, 5..10)).unwrap();
    wait(|done| log.truncate_after(Some(3), done)).unwrap();
    assert_eq!(log.bounds().last, Some(LogId { term: 1, index: 3 }));
    wait(|done| log.truncate_after(Some(8), done)).unwrap();
    assert_eq!(log.bounds().last, Some(LogId { term: 1, index: 3 }), "there was nothing to truncate");
    append(&log, entries(3, 4..6)).unwrap();
    assert_eq!(log.entries(2..9).unwrap(), [entries(1, 2..4), entries(3, 4..6)].concat());
}

/// An entry that was evicted from memory and is missing on disk is an error, not the start of the log.
#[test]
fn entries_that_vanish_from_the_disk_are_an_error() {
    let folder = folder();
    let log = Log::open(folder.path(), &Options { tail_bytes: 0, ..Options::default() }, OWNER).unwrap();
    append(&log, entries(1, 0..10)).unwrap();
    log.shared.rows.db.delete(log.shared.rows.entry_key(4)).unwrap();
    assert!(log.entries(0..10).is_err());
    assert!(log.entries(4..5).is_err());
    assert_eq!(log.entries(5..10).unwrap(), entries(1, 5..10));
    assert!(wait(|done| log.truncate_after(Some(4), done)).is_err());
    assert_eq!(log.bounds().last, Some(LogId { term: 1, index: 9 }), "the failed truncation changed nothing");
}

/// With `Writing::Scheduled`, taking a turn writes all operations queued at that time.
#[test]
fn turn_writes_all_queued_operations() {
    let folder = folder();
    let (given, turns) = mpsc::channel();
    let writing = Writing::Scheduled(Arc::new(move |turn| given.send(turn).unwrap()));
    let log = Log::open(folder.path(), &Options { writing, ..Options::default() }, OWNER).unwrap();
    let (sender, answers) = mpsc::channel();
    let append = |index: u64| {
        let sender = sender.clone();
        log.append(entries(1, index..index + 1), Box::new(move |written| sender.send((index, written)).unwrap()));
    };
    let answered = || answers.try_iter().map(|(index, written): (u64, io::Result<()>)| (written, index).1);
    append(0);
    append(1);
    let turn = turns.try_recv().expect("the first operation begins a turn");
    assert!(turns.try_recv().is_err(), "there is one at a time");
    assert!(answered().next().is_none());
    turn.take();
    assert!(answered().eq(0..2));
    assert!(turns.try_recv().is_err(), "nothing waits");
    append(2);
    let turn = turns.try_recv().expect("the next operation begins another");
    append(3);
    drop((turn, log));
    assert_eq!(Kept::of(&open(folder.path()).unwrap()).unwrap().entries, entries(1, 0..2), "no turn was taken");
}
