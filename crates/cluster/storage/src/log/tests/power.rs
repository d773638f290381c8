//! Simulates a power loss during a write to RocksDB's write-ahead log, which leaves all, part or none of the last
//! batch.

use std::io::Write;

use super::*;

/// The state of a log after each of its batches, all of which are in one write-ahead log file.
struct History {
    folder: TempDir,
    moments: Vec<Moment>,
}

/// The acknowledged contents, the write-ahead log length and the `ACKED` bytes after one batch.
struct Moment {
    kept: Kept,
    wal_bytes: u64,
    acked: Vec<u8>,
}

impl History {
    fn make() -> Self {
        let folder = folder();
        let path = folder.path();
        let log = open(path).unwrap();
        append(&log, entries(1, 0..20)).unwrap();
        wait(|done| log.purge(LogId { term: 1, index: 3 }, done)).unwrap();
        drop(log);
        // Reopening flushes the first session to an SST file, so the second session's batches get their own write-ahead
        // log.
        let log = open(path).unwrap();
        let mut moments = Vec::new();
        let moment = |log: &Log| {
            until_recorded(log, path);
            Moment {
                kept: Kept::of(log).unwrap(),
                wal_bytes: fs::metadata(only_file(path, ".log")).unwrap().len(),
                acked: fs::read(path.join("ACKED")).unwrap(),
            }
        };
        moments.push(moment(&log));
        append(&log, entries(1, 20..23)).unwrap();
        moments.push(moment(&log));
        wait(|done| log.save_vote(vote(2, 3, false), done)).unwrap();
        moments.push(moment(&log));
        append(&log, entries(2, 23..24)).unwrap();
        moments.push(moment(&log));
        wait(|done| log.truncate_after(Some(21), done)).unwrap();
        moments.push(moment(&log));
        append(&log, entries(3, 22..25)).unwrap();
        moments.push(moment(&log));
        drop(log);
        Self { folder, moments }
    }

    /// Returns the directory after a power loss: the write-ahead log truncated to `wal_bytes`, and `ACKED` as of
    /// `moment`.
    fn torn(&self, moment: &Moment, wal_bytes: u64) -> TempDir {
        let torn = folder();
        copy(self.folder.path(), torn.path());
        fs::write(torn.path().join("ACKED"), &moment.acked).unwrap();
        let wal = fs::OpenOptions::new().write(true).open(only_file(torn.path(), ".log")).unwrap();
        wal.set_len(wal_bytes).unwrap();
        torn
    }
}

fn assert_says_what_to_do(error: &OpenError, path: &Path) {
    let text = error.to_string();
    assert!(text.contains(&path.display().to_string()), "no folder in: {text}");
    assert!(text.contains("move the node's data folder aside"), "no remedy in: {text}");
}

/// Truncating the write-ahead log anywhere within the next batch preserves all acknowledged data.
#[test]
fn torn_batch_loses_no_acknowledged_data() {
    let history = History::make();
    let mut cuts = 0;
    for pair in history.moments.windows(2) {
        let [acked, next] = pair else { unreachable!("INVARIANT: windows of two") };
        // A batch that truncates the log lowers `ACKED` before it is written.
        let promised = if next.kept.last() < acked.kept.last() { next } else { acked };
        // The first and last bytes of a batch, and some between.
        let inside = acked.wal_bytes..next.wal_bytes;
        let chosen = inside.clone().filter(|at| at - inside.start < 10 || inside.end - at < 4 || at % 11 == 0);
        for wal_bytes in chosen {
            let torn = history.torn(promised, wal_bytes);
            let log = open(torn.path()).unwrap_or_else(|error| panic!("cut at {wal_bytes}: {error}"));
            assert_eq!(Kept::of(&log).unwrap(), acked.kept, "cut at {wal_bytes}");
            cuts += 1;
        }
        let whole = history.torn(promised, next.wal_bytes);
        assert_eq!(Kept::of(&open(whole.path()).unwrap()).unwrap(), next.kept, "the batch is complete");
    }
    assert!(cuts > 40, "{cuts} cuts");
}

/// A log that lost any amount of acknowledged data from its end fails to open.
#[test]
fn a_log_that_lost_acknowledged_batches_is_refused() {
    let history = History::make();
    let last = history.moments.last().unwrap();
    let (mut refused, full) = (0, last.wal_bytes);
    let cuts = (1..=full).filter(|gone| *gone < 8 || gone % 29 == 0 || *gone == full);
    for gone in cuts {
        let torn = history.torn(last, full - gone);
        match open(torn.path()) {
            Err(error @ OpenError::Damaged { .. }) => assert_says_what_to_do(&error, torn.path()),
            Err(error) => panic!("{gone} bytes are gone: {error}"),
            Ok(log) => panic!("{gone} bytes are missing, but the log opened: {:?}", Kept::of(&log)),
        }
        refused += 1;
    }
    assert!(refused > 15, "{refused} refusals");
}

/// A lost vote is detected like a lost entry.
#[test]
fn a_log_that_lost_a_vote_is_refused() {
    let history = History::make();
    let [_, before, voted, ..] = history.moments.as_slice() else { unreachable!("INVARIANT: there are more") };
    for wal_bytes in before.wal_bytes..voted.wal_bytes {
        let torn = history.torn(voted, wal_bytes);
        let error = open(torn.path()).err().unwrap();
        assert!(error.to_string().contains("a vote of term 2 was acknowledged"), "{error}");
        assert_says_what_to_do(&error, torn.path());
    }
}

/// File systems may leave zeros or stale blocks after the last synced byte.
#[test]
fn trailing_garbage_never_hides_acknowledged_data() {
    let history = History::make();
    let moment = &history.moments[3];
    let mut rng = crate::rng::TestRng(1);
    let (mut opened, mut refused) = (0, 0);
    for bytes in [1_usize, 3, 7, 11, 64, 500, 4_096] {
        for zeros in [true, false] {
            let torn = history.torn(moment, moment.wal_bytes);
            let mut random = || u8::try_from(rng.below(256)).unwrap();
            let rubbish: Vec<u8> = (0..bytes).map(|_| if zeros { 0 } else { random() }).collect();
            let mut wal = fs::OpenOptions::new().append(true).open(only_file(torn.path(), ".log")).unwrap();
            wal.write_all(&rubbish).unwrap();
            match open(torn.path()) {
                Ok(log) => {
                    assert_eq!(Kept::of(&log).unwrap(), moment.kept, "{bytes} bytes of rubbish");
                    opened += 1;
                }
                Err(error) => {
                    assert_says_what_to_do(&error, torn.path());
                    refused += 1;
                }
            }
        }
    }
    // A record with a valid length but the wrong contents.
    let torn = history.torn(moment, moment.wal_bytes);
    let mut wal = fs::OpenOptions::new().append(true).open(only_file(torn.path(), ".log")).unwrap();
    wal.write_all(&[9, 9, 9, 9, 2, 0, 1, 7, 7]).unwrap();
    assert_says_what_to_do(&open(torn.path()).err().unwrap(), torn.path());
    println!("rubbish: {opened} opened, {refused} refused");
    assert!(opened > 0);
}
