//! Tests the log's durability guarantee: after any crash or corruption, either all acknowledged data is present, or
//! opening or reading returns an error.

mod acked;
mod crash;
mod damage;
mod model;
mod power;
mod queue;
mod refusals;

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use portcullis_fault::{Hook, HookAction, Point, Points};
use tempfile::TempDir;

use super::acked::{Acked, AckedFile, Found};
use super::{Bounds, Done, Entry, Log, LogId, OpenError, Options, Owner, Vote, Writing};

const OWNER: Owner = Owner { group: 1, node: 3 };

/// Creates a temporary log directory, in memory if possible. The tests cover the file contents at the time of a crash,
/// not the disk itself.
fn folder() -> TempDir {
    let memory = Path::new("/dev/shm");
    if memory.is_dir() { tempfile::tempdir_in(memory).unwrap() } else { tempfile::tempdir().unwrap() }
}

fn open(path: &Path) -> Result<Log, OpenError> {
    Log::open(path, &Options::default(), OWNER)
}

/// Makes the store fail at a failpoint, simulating a machine crash there.
fn failing_at(point: Point) -> Points {
    struct FailsAt(Point);
    impl Hook for FailsAt {
        fn pass(&self, point: Point) -> HookAction {
            if point == self.0 { HookAction::Fail } else { HookAction::Nothing }
        }
    }
    Points::with_hook(Arc::new(FailsAt(point)))
}

fn open_stopping_at(path: &Path, point: Point) -> Log {
    Log::open(path, &Options { points: failing_at(point), ..Options::default() }, OWNER).unwrap()
}

/// Submits an operation and waits for it to complete.
fn wait(ask: impl FnOnce(Done)) -> io::Result<()> {
    let (sender, answer) = mpsc::channel();
    ask(Box::new(move |written| sender.send(written).unwrap()));
    answer.recv().unwrap()
}

/// Returns an entry with a distinctive payload, the length of which depends on the index.
fn entry(term: u64, index: u64) -> Entry {
    let text = format!("entry {index} of term {term}, ");
    let bytes = usize::try_from(index * 37 % 90).unwrap();
    Entry { id: LogId { term, index }, payload: text.repeat(5).into_bytes()[..bytes].to_vec().into() }
}

fn entries(term: u64, indexes: std::ops::Range<u64>) -> Vec<Entry> {
    indexes.map(|index| entry(term, index)).collect()
}

fn append(log: &Log, entries: Vec<Entry>) -> io::Result<()> {
    wait(|done| log.append(entries, done))
}

fn vote(term: u64, node: u64, committed: bool) -> Vote {
    Vote { term, node, committed }
}

/// Reads `ACKED`.
fn recorded(path: &Path) -> Acked {
    let Found::Acked(_, acked) = AckedFile::read(&path.join("ACKED")).unwrap() else { panic!("no slot is intact") };
    acked
}

/// Waits until `ACKED` names the last entry.
fn until_recorded(log: &Log, path: &Path) {
    let deadline = Instant::now() + Duration::from_mins(1);
    while recorded(path).last != log.bounds().last {
        assert!(Instant::now() < deadline, "`ACKED` stays at {:?}", recorded(path));
        std::thread::yield_now();
    }
}

/// The logical contents of a log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Kept {
    entries: Vec<Entry>,
    purged: Option<LogId>,
    vote: Option<Vote>,
}

impl Kept {
    fn of(log: &Log) -> io::Result<Self> {
        let entries = log.entries(0..u64::MAX)?;
        let Bounds { purged, last } = log.bounds();
        assert_eq!(entries.last().map(|entry| entry.id).or(purged), last, "the bounds do not match the entries");
        Ok(Self { entries, purged, vote: log.vote() })
    }

    fn last(&self) -> Option<LogId> {
        self.entries.last().map(|entry| entry.id).or(self.purged)
    }
}

/// Copies a directory recursively.
fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for path in files(from) {
        let target = to.join(path.strip_prefix(from).unwrap());
        fs::create_dir_all(target.parent().unwrap()).unwrap();
        fs::copy(&path, target).unwrap();
    }
}

/// Lists the files under a directory recursively, in sorted order.
fn files(folder: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for item in fs::read_dir(folder).unwrap() {
        let path = item.unwrap().path();
        if path.is_dir() { found.extend(files(&path)) } else { found.push(path) }
    }
    found.sort();
    found
}

/// Returns the only non-empty file in the log's database with the given suffix.
fn only_file(folder: &Path, end: &str) -> PathBuf {
    let mut named = files(&folder.join("entries"));
    named.retain(|path| path.to_string_lossy().ends_with(end) && fs::metadata(path).unwrap().len() > 0);
    assert_eq!(named.len(), 1, "{named:?}");
    named.remove(0)
}
