//! Pruning deletes exactly the chosen change records, and readers notice.

use portcullis_machine::VERSION_SUPPORTED;
use portcullis_machine::command::{CompactHistory, PruneChanges};

use super::*;
use crate::state::{ReadLimits, StoreError};

#[test]
fn pruned_records_are_gone_and_never_skipped() {
    let (mut bench, tenant) = (Bench::new(), TenantId::default_tenant());
    for nth in 0..8 {
        bench.done(write(&tenant, vec![touch(&format!("group:g#member@user:{nth}"))]));
    }
    let of_system = |command| Envelope { version: VERSION_SUPPORTED, ..envelope(&TenantId::system(), command) };
    bench.done(of_system(Command::CompactHistory(CompactHistory { floor: Revision(7) })));
    let last =
        bench.done(of_system(Command::PruneChanges(PruneChanges { upto: Revision(6), kept: vec![Revision(3)] })));

    let reader = bench.store.reader();
    let stored: Vec<u64> = (1..9).filter(|revision| reader.change(Revision(*revision)).unwrap().is_some()).collect();
    assert_eq!(stored, [3, 7, 8]);
    let read = |after| reader.changes(Revision(after), last, ReadLimits { records: 100, bytes: usize::MAX });
    assert!(matches!(read(5), Err(StoreError::Pruned { upto: Revision(6) })));
    assert_eq!(read(6).unwrap().records.len(), 5);
    // A version in memory that is older than the pruned records cannot be advanced by the remaining ones.
    if let Some(view) = reader.view_at(&tenant, Revision(8)).unwrap() {
        assert_eq!(view.resident.tenant(&tenant).unwrap().relationships(), 7);
    }
    assert_eq!(reader.history_begins().unwrap().map(|(revision, _)| revision), Some(Revision(7)));
}

#[test]
fn a_spared_record_stays_until_a_command_releases_it() {
    let (mut bench, tenant) = (Bench::new(), TenantId::default_tenant());
    for nth in 0..8 {
        bench.done(write(&tenant, vec![touch(&format!("group:g#member@user:{nth}"))]));
    }
    let of_system = |command| Envelope { version: VERSION_SUPPORTED, ..envelope(&TenantId::system(), command) };
    bench.raise_version();
    bench.done(of_system(Command::CompactHistory(CompactHistory { floor: Revision(9) })));
    let mut prune = |upto: u64, kept: Vec<Revision>| {
        let upto = Revision(upto);
        bench.done(of_system(Command::PruneChanges(PruneChanges { upto, kept })));
        bench
            .store
            .reader()
            .spared_changes(upto, &[Revision(2)].into(), ReadLimits { records: 10, bytes: usize::MAX })
            .unwrap()
    };
    assert_eq!(prune(5, vec![Revision(2), Revision(3), Revision(4)]), [Revision(3), Revision(4)]);
    assert_eq!(prune(6, Vec::new()), [Revision(3), Revision(4)]);
    assert_eq!(prune(7, vec![Revision(7), PruneChanges::RELEASED, Revision(3)]), [Revision(4), Revision(7)]);
    assert!(bench.store.reader().change(Revision(2)).unwrap().is_some());
    let first = bench.store.reader().spared_changes(Revision(7), &[].into(), ReadLimits { records: 10, bytes: 1 });
    assert_eq!(first.unwrap(), [Revision(2)]);
}
