//! Snapshots from one store to another.

use std::path::PathBuf;

use super::*;
use crate::codec;
use crate::state::{Chunk, Header, Inbox, ReceiveError, Received, Snapshot};

/// The node that sends.
const SENDER: u64 = 1;

/// A store large enough that its snapshot needs several chunks.
fn large() -> Bench {
    let mut bench = Bench::new();
    let here = TenantId::default_tenant();
    for batch in 0..4 {
        let long = "x".repeat(600);
        let updates = (0..400).map(|n| touch(&format!("group:{long}{batch}-{n}#member@user:{long}"))).collect();
        bench.done(write(&here, updates));
    }
    bench.done(write(&here, vec![touch("group:g#member@user:a"), touch("document:a#parent@folder:f")]));
    bench.done(create_tenant("t1"));
    bench.store.apply_membership(at(bench.next), b"the members".to_vec()).unwrap();
    bench.next += 1;
    bench.store.publish().unwrap();
    bench
}

/// A store with a different history.
fn other() -> Bench {
    let mut bench = Bench::new();
    bench.done(create_tenant("t10"));
    bench.done(write(&tenant("t10"), vec![touch("group:g1#member@user:ab")]));
    bench
}

fn pieces(snapshot: &Snapshot) -> Vec<Chunk> {
    let mut pieces: Vec<Chunk> = Vec::new();
    loop {
        let after = pieces.last().map(|piece| {
            let rows: Vec<(Vec<u8>, Vec<u8>)> = codec::decode(&piece.rows).unwrap();
            rows.last().unwrap().0.clone()
        });
        pieces.push(snapshot.chunk(after).unwrap());
        if pieces.last().unwrap().last {
            return pieces;
        }
    }
}

fn receive(inbox: &Inbox, snapshot: &Snapshot) -> Received {
    let mut incoming = inbox.receive(SENDER, snapshot.header()).unwrap();
    for piece in pieces(snapshot) {
        incoming.take(&piece).unwrap();
    }
    incoming.finish().unwrap()
}

pub(super) fn install(from: &mut Store, to: &mut Store) {
    let received = receive(&to.inbox(), &from.snapshot().unwrap());
    to.install(&received).unwrap();
}

/// Asserts that two stores are observably identical.
fn assert_same(ours: &Store, theirs: &Store) {
    assert_eq!((ours.applied(), ours.membership(), ours.sum), (theirs.applied(), theirs.membership(), theirs.sum));
    assert!(rows(ours) == rows(theirs), "the rows differ");
    assert_eq!(sum_of_all(ours), ours.sum);
    let (ours, theirs) = (ours.reader(), theirs.reader());
    assert_eq!(answers(&ours.view()), answers(&theirs.view()));
    assert_eq!(ours.view().revision, theirs.view().revision);
    let revision = ours.view().revision;
    assert_eq!(ours.state_hash(revision), theirs.state_hash(revision));
    assert_eq!(
        ours.view_at(&TenantId::default_tenant(), revision).unwrap().map(|view| answers(&view)),
        Some(answers(&theirs.view()))
    );
    assert_eq!(
        ours.present().unwrap().tenants(None, 100).unwrap(),
        theirs.present().unwrap().tenants(None, 100).unwrap()
    );
    assert_eq!(ours.cluster().unwrap(), theirs.cluster().unwrap());
}

fn folders(bench: &Bench) -> Vec<String> {
    let items = fs::read_dir(bench.folder.path()).unwrap();
    let mut names: Vec<String> = items.map(|item| item.unwrap().file_name().to_string_lossy().into_owned()).collect();
    names.sort();
    names
}

#[test]
fn installed_snapshot_matches_the_source_at_snapshot_time() {
    let (mut source, mut target) = (large(), other());
    let snapshot = source.store.snapshot().unwrap();
    let frozen = large();
    // Later writes are not part of the snapshot.
    source.done(create_tenant("t"));
    assert!(pieces(&snapshot).len() > 3, "{} pieces", pieces(&snapshot).len());
    let received = receive(&target.store.inbox(), &snapshot);
    assert_eq!(received.header(), snapshot.header());
    let reader = target.store.reader();
    let old_view = reader.view().clone();
    target.store.install(&received).unwrap();
    drop(received);
    // An existing reader handle sees the new database, while a view that is already held stays unchanged.
    assert_eq!(reader.view().revision, Revision(frozen.next - 1));
    assert_eq!(reader.state_hash(old_view.revision), None, "that hash belongs to the replaced history");
    assert!(old_view.resident.tenant(&tenant("t10")).is_some());
    assert!(reader.view().resident.tenant(&tenant("t10")).is_none());
    assert_same(&target.store, &frozen.store);
    assert_eq!(folders(&target), ["GENERATION", "gen-2"]);
    drop(reader);
    target.reopen();
    assert_same(&target.store, &frozen.store);
    // Both stores continue identically.
    target.next = frozen.next;
    target.done(create_tenant("t"));
    target.reopen();
    assert_same(&target.store, &source.store);
    drop(snapshot);
    assert_eq!(folders(&source), ["GENERATION", "gen-1"]);
}

#[test]
fn old_database_stays_until_its_last_reader_finishes() {
    let (mut source, mut target) = (large(), other());
    let received = receive(&target.store.inbox(), &source.store.snapshot().unwrap());
    let mut own = target.store.snapshot().unwrap();
    let reads = target.store.reads.owned(None);
    target.store.install(&received).unwrap();
    assert!(folders(&target).contains(&"gen-1".to_owned()));
    assert!(reads.rows(&Key::tenant(GroupId::FIRST, &tenant("t10"))).next().is_some());
    drop(reads);
    assert!(!folders(&target).contains(&"gen-1".to_owned()));
    // A snapshot that is being sent also outlives its database.
    assert!(own.chunk(None).unwrap().last);
    own = target.store.snapshot().unwrap();
    assert_eq!(own.header().applied(), source.store.applied());
}

#[test]
fn interrupted_transfer_resumes() {
    let (mut source, mut target) = (large(), other());
    let snapshot = source.store.snapshot().unwrap();
    let pieces = pieces(&snapshot);
    let inbox = target.store.inbox();
    for piece in &pieces {
        let mut incoming = inbox.receive(SENDER, snapshot.header()).unwrap();
        assert_eq!(incoming.after(), piece.after.as_deref());
        incoming.take(piece).unwrap();
        // The node stops and its store is reopened.
        drop(incoming);
        target.reopen();
    }
    let incoming = inbox.receive(SENDER, snapshot.header()).unwrap();
    let received = incoming.finish().unwrap();
    target.store.install(&received).unwrap();
    assert_same(&target.store, &source.store);
}

#[test]
fn different_snapshot_restarts_the_transfer() {
    let (mut source, target) = (large(), other());
    let snapshot = source.store.snapshot().unwrap();
    let first = snapshot.chunk(None).unwrap();
    let inbox = target.store.inbox();
    let mut incoming = inbox.receive(SENDER, snapshot.header()).unwrap();
    incoming.take(&first).unwrap();
    drop(incoming);
    assert!(inbox.receive(SENDER, snapshot.header()).unwrap().after().is_some());
    assert!(inbox.receive(SENDER + 1, snapshot.header()).unwrap().after().is_none());
    let mut incoming = inbox.receive(SENDER, snapshot.header()).unwrap();
    incoming.take(&first).unwrap();
    drop(incoming);
    let applied = snapshot.header().applied.map(|(term, index)| (term, index + 1));
    let later = Header { applied, ..snapshot.header().clone() };
    assert!(inbox.receive(SENDER, &later).unwrap().after().is_none());
}

#[test]
fn invalid_chunks_are_rejected_and_change_nothing() {
    let (mut source, mut target) = (large(), other());
    let snapshot = source.store.snapshot().unwrap();
    let pieces = pieces(&snapshot);
    let mut incoming = target.store.inbox().receive(SENDER, snapshot.header()).unwrap();
    for (n, piece) in pieces.iter().enumerate() {
        let after = incoming.after().map(<[u8]>::to_vec);
        let mut damaged = piece.clone();
        let middle = damaged.rows.len() / 2;
        damaged.rows[middle] ^= 1;
        assert!(matches!(incoming.take(&damaged), Err(ReceiveError::Damaged)));
        let rows = codec::encode(&"no rows");
        let malformed = Chunk { checksum: crc32c::crc32c(&rows), rows, ..piece.clone() };
        assert!(matches!(incoming.take(&malformed), Err(ReceiveError::Malformed(_))));
        for other in pieces.iter().enumerate().filter(|(other, _)| *other != n).map(|(_, piece)| piece) {
            assert!(matches!(incoming.take(other), Err(ReceiveError::OutOfOrder)));
        }
        // Rows out of order within a chunk.
        let mut rows: Vec<(Vec<u8>, Vec<u8>)> = codec::decode(&piece.rows).unwrap();
        if rows.len() > 1 {
            let last = rows.len() - 1;
            rows.swap(0, last);
            let rows = codec::encode(&rows);
            let turned = Chunk { checksum: crc32c::crc32c(&rows), rows, ..piece.clone() };
            assert!(matches!(incoming.take(&turned), Err(ReceiveError::OutOfOrder)));
        }
        assert_eq!(incoming.after(), after.as_deref(), "a rejected chunk moved the cursor");
        incoming.take(piece).unwrap();
    }
    target.store.install(&incoming.finish().unwrap()).unwrap();
    assert_same(&target.store, &source.store);
}

#[test]
fn snapshot_with_the_wrong_state_hash_is_discarded() {
    let (mut source, mut target) = (large(), other());
    let snapshot = source.store.snapshot().unwrap();
    let inbox = target.store.inbox();
    let mut wrong = snapshot.header().clone();
    wrong.sum[0] ^= 1;
    let mut incoming = inbox.receive(SENDER, &wrong).unwrap();
    for piece in pieces(&snapshot) {
        incoming.take(&piece).unwrap();
    }
    assert!(matches!(incoming.finish(), Err(ReceiveError::WrongSum)));
    assert_eq!(folders(&target), ["GENERATION", "gen-1"]);
    assert!(inbox.receive(SENDER, &wrong).unwrap().after().is_none());
    // An incomplete snapshot is discarded too.
    let mut incoming = inbox.receive(SENDER, snapshot.header()).unwrap();
    incoming.take(&snapshot.chunk(None).unwrap()).unwrap();
    assert!(matches!(incoming.finish(), Err(ReceiveError::WrongSum)));
    target.reopen();
    assert_same(&target.store, &other().store);
}

#[test]
fn received_snapshot_is_deleted_unless_installed() {
    let (mut source, target) = (large(), other());
    let received = receive(&target.store.inbox(), &source.store.snapshot().unwrap());
    assert_eq!(folders(&target), ["GENERATION", "gen-1", "incoming"]);
    drop(received);
    assert_eq!(folders(&target), ["GENERATION", "gen-1"]);
}

/// The database has been renamed to a generation, but `GENERATION` does not name it yet.
#[test]
fn crash_before_the_generation_switch_keeps_the_old_database() {
    let (mut source, mut target) = (large(), other());
    let received = receive(&target.store.inbox(), &source.store.snapshot().unwrap());
    let root: PathBuf = target.folder.path().to_owned();
    replace(&mut target.store, || {
        fs::rename(root.join("incoming"), root.join("gen-2")).unwrap();
        received.removal.disarm();
        open(&root)
    });
    assert_same(&target.store, &other().store);
    assert_eq!(folders(&target), ["GENERATION", "gen-1"]);
    // The next attempt installs the snapshot.
    let received = receive(&target.store.inbox(), &source.store.snapshot().unwrap());
    target.store.install(&received).unwrap();
    assert_same(&target.store, &source.store);
}

/// `GENERATION` names the new database, and the old one still exists.
#[test]
fn crash_after_the_generation_switch_keeps_the_new_database() {
    let (mut source, mut target) = (large(), other());
    let received = receive(&target.store.inbox(), &source.store.snapshot().unwrap());
    let root: PathBuf = target.folder.path().to_owned();
    let old = target.store.reads.owned(None);
    target.store.install(&received).unwrap();
    // Copy the directory as a crash would leave it.
    let crashed = folder();
    copy(&root, crashed.path());
    drop(old);
    assert!(crashed.path().join("gen-1").is_dir());
    let store = open(crashed.path());
    assert_same(&store, &source.store);
    assert!(!crashed.path().join("gen-1").exists());
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for item in fs::read_dir(from).unwrap() {
        let (path, target) = (item.as_ref().unwrap().path(), to.join(item.as_ref().unwrap().file_name()));
        if path.is_dir() {
            copy(&path, &target);
        } else {
            fs::copy(path, target).unwrap();
        }
    }
}

/// A snapshot's contents are durable once it is created, so the log may be purged up to it.
#[test]
fn snapshotted_state_survives_a_power_loss() {
    let mut bench = large();
    let snapshot = bench.store.snapshot().unwrap();
    let (sum, applied) = (bench.store.sum, snapshot.header().applied());
    bench.done(create_tenant("t"));
    let root = bench.folder.path().to_owned();
    replace(&mut bench.store, || {
        for item in fs::read_dir(root.join("gen-1")).unwrap().map(|item| item.unwrap().path()) {
            if item.extension().is_some_and(|extension| extension == "log") {
                fs::write(item, []).unwrap();
            }
        }
        open(&root)
    });
    assert_eq!((bench.store.applied(), bench.store.sum), (applied, sum));
}
