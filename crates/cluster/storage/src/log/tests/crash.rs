//! Simulates a machine crash at each step of the writer.

use super::*;

const STEPS: [Point; 3] = [Point::LogBatchBeforeSync, Point::LogBatchSynced, Point::LogAckedWritten];

/// Submits the operation that is in flight at the time of the crash.
type Ask = fn(&Log, Done);

/// Returns each in-flight operation with the expected contents if it reached the disk.
fn asks() -> [(Ask, Kept); 6] {
    let before = before();
    let with = |change: fn(&mut Kept)| {
        let mut after = before.clone();
        change(&mut after);
        after
    };
    [
        (|log, done| log.append(entries(2, 10..13), done), with(|kept| kept.entries.extend(entries(2, 10..13)))),
        (|log, done| log.save_vote(vote(9, 4, false), done), with(|kept| kept.vote = Some(vote(9, 4, false)))),
        (|log, done| log.truncate_after(Some(6), done), with(|kept| kept.entries.truncate(5))),
        (|log, done| log.truncate_after(None, done), with(|kept| kept.entries.clear())),
        (
            |log, done| log.purge(LogId { term: 2, index: 4 }, done),
            with(|kept| {
                kept.entries.drain(..3);
                kept.purged = Some(LogId { term: 2, index: 4 });
            }),
        ),
        (
            |log, done| log.purge(LogId { term: 5, index: 40 }, done),
            with(|kept| {
                kept.entries.clear();
                kept.purged = Some(LogId { term: 5, index: 40 });
            }),
        ),
    ]
}

/// The acknowledged contents before the operation.
fn before() -> Kept {
    Kept { entries: entries(2, 2..10), purged: Some(LogId { term: 2, index: 1 }), vote: Some(vote(2, 3, true)) }
}

fn make(path: &Path) {
    let log = open(path).unwrap();
    append(&log, entries(2, 0..10)).unwrap();
    wait(|done| log.save_vote(vote(2, 3, true), done)).unwrap();
    wait(|done| log.purge(LogId { term: 2, index: 1 }, done)).unwrap();
    assert_eq!(Kept::of(&log).unwrap(), before());
}

#[test]
fn crash_leaves_the_old_or_the_new_contents() {
    for step in STEPS {
        for (ask, after) in asks() {
            let folder = folder();
            make(folder.path());
            let dying = open_stopping_at(folder.path(), step);
            assert_eq!(Kept::of(&dying).unwrap(), before());
            assert!(wait(|done| ask(&dying, done)).is_err(), "acknowledged though the store stopped at {step:?}");
            drop(dying);
            let expected = if step == Point::LogBatchBeforeSync { before() } else { after };
            assert_eq!(Kept::of(&open(folder.path()).unwrap()).unwrap(), expected, "after {step:?}");
        }
    }
}

/// After a write failure the contents of the disk are unknown, so no later operation may be acknowledged.
#[test]
fn nothing_is_acknowledged_after_a_failure() {
    for step in STEPS {
        let folder = folder();
        make(folder.path());
        let dying = open_stopping_at(folder.path(), step);
        let appended = append(&dying, entries(2, 10..12));
        let voted = wait(|done| dying.save_vote(vote(3, 1, false), done));
        let again = append(&dying, entries(3, 12..13));
        assert!(appended.is_err() && voted.is_err() && again.is_err(), "{step:?}");
        drop(dying);
        let kept = Kept::of(&open(folder.path()).unwrap()).unwrap();
        assert_eq!(kept.vote, before().vote, "the vote was submitted after the crash");
        assert!(kept.last().unwrap().index < 12, "the last entry was appended after the crash");
    }
}

/// Truncates and appends in one batch, as a follower does when a new leader overwrites conflicting entries.
#[test]
fn crash_during_truncate_and_append_never_mixes_histories() {
    for step in STEPS {
        let folder = folder();
        make(folder.path());
        let dying = open_stopping_at(folder.path(), step);
        dying.truncate_after(Some(5), Box::new(|written| assert!(written.is_err())));
        assert!(append(&dying, entries(7, 6..8)).is_err());
        drop(dying);
        let kept = Kept::of(&open(folder.path()).unwrap()).unwrap();
        let mut overruled = before();
        overruled.entries.truncate(4);
        let truncated = overruled.clone();
        overruled.entries.extend(entries(7, 6..8));
        // Depending on timing, the writer puts the two operations in one batch or two.
        if step == Point::LogBatchBeforeSync {
            assert_eq!(kept, before());
        } else {
            assert!(kept == truncated || kept == overruled, "{kept:?}");
        }
    }
}

/// A node that crashes during its first start can start the next time.
#[test]
fn interrupted_first_start_is_recoverable() {
    let whole = folder();
    drop(open(whole.path()).unwrap());
    let parts: [&[&str]; 4] = [&[], &["IDENTITY"], &["IDENTITY", "ACKED"], &["IDENTITY", "entries"]];
    for part in parts {
        let cut = folder();
        for path in files(whole.path()) {
            let within = path.strip_prefix(whole.path()).unwrap();
            if part.iter().any(|kept| within.starts_with(kept)) {
                fs::create_dir_all(cut.path().join(within).parent().unwrap()).unwrap();
                fs::copy(&path, cut.path().join(within)).unwrap();
            }
        }
        // The file is extended to its full length before it is written.
        if part.contains(&"ACKED") {
            fs::create_dir_all(cut.path().join("entries")).unwrap();
            fs::write(cut.path().join("ACKED"), vec![0; 8_192]).unwrap();
        }
        // Without `ACKED`, the database of an interrupted start is still empty.
        if part.contains(&"entries") {
            fs::remove_dir_all(cut.path().join("entries")).unwrap();
            fs::create_dir(cut.path().join("entries")).unwrap();
        }
        let log = open(cut.path()).unwrap_or_else(|error| panic!("with {part:?}: {error}"));
        assert!(log.is_pristine());
        append(&log, entries(1, 0..3)).unwrap();
    }
}
