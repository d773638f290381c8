//! Tests when `ACKED` is written.

use super::*;

/// Returns what `ACKED` says at the moment when an operation is acknowledged.
fn when_acknowledged(path: &Path, ask: impl FnOnce(Done)) -> Acked {
    let (path, (sender, answer)) = (path.to_owned(), mpsc::channel());
    ask(Box::new(move |written| sender.send(written.map(|()| recorded(&path))).unwrap()));
    answer.recv().unwrap().unwrap()
}

fn last(term: u64, index: u64) -> Acked {
    Acked { last: Some(LogId { term, index }), vote: Some(vote(1, 3, true)) }
}

#[test]
fn only_appends_are_acknowledged_before_they_are_recorded() {
    let folder = folder();
    let (path, log) = (folder.path(), open(folder.path()).unwrap());
    assert_eq!(when_acknowledged(path, |done| log.append(entries(1, 0..10), done)), Acked::default());
    assert_eq!(when_acknowledged(path, |done| log.save_vote(vote(1, 3, true), done)), last(1, 9));
    assert_eq!(when_acknowledged(path, |done| log.append(entries(1, 10..20), done)), last(1, 9));
    assert_eq!(when_acknowledged(path, |done| log.truncate_after(Some(14), done)), last(1, 14));
    assert_eq!(when_acknowledged(path, |done| log.append(entries(2, 15..20), done)), last(1, 14));
    assert_eq!(when_acknowledged(path, |done| log.purge(LogId { term: 3, index: 40 }, done)), last(3, 40));
}

#[test]
fn appends_are_recorded_when_idle_under_load_and_at_the_end() {
    let folder = folder();
    let (path, log) = (folder.path(), open(folder.path()).unwrap());
    append(&log, entries(1, 0..1)).unwrap();
    until_recorded(&log, path);
    let (before, deadline) = (recorded(path), Instant::now() + Duration::from_mins(1));
    let mut next = 1;
    while recorded(path) == before {
        assert!(Instant::now() < deadline, "continuous appends keep `ACKED` from being written");
        append(&log, entries(1, next..next + 1)).unwrap();
        next += 1;
    }
    append(&log, entries(1, next..next + 1)).unwrap();
    drop(log);
    assert_eq!(recorded(path).last, Some(LogId { term: 1, index: next }));
}

/// The new history ends before the old one, and `ACKED` may name an entry on either side of the cut.
#[test]
fn a_crash_while_acked_trails_loses_nothing() {
    for kept in [4, 14] {
        let (folder, crashed) = (folder(), Arc::new(folder()));
        let log = open(folder.path()).unwrap();
        append(&log, entries(1, 0..10)).unwrap();
        until_recorded(&log, folder.path());
        append(&log, entries(1, 10..20)).unwrap();
        wait(|done| log.truncate_after(Some(kept), done)).unwrap();
        let (from, to) = (folder.path().to_owned(), Arc::clone(&crashed));
        let crash = |done: Done| {
            let copied = move |written| {
                copy(&from, to.path());
                done(written);
            };
            log.append(entries(2, kept + 1..kept + 3), Box::new(copied));
        };
        wait(crash).unwrap();
        assert_eq!(recorded(crashed.path()).last, Some(LogId { term: 1, index: kept }));
        assert_eq!(Kept::of(&open(crashed.path()).unwrap()).unwrap(), Kept::of(&log).unwrap());
    }
}
