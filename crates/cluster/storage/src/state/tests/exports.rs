//! Every tenant that commands can build is accepted by an import, and exports as before.

use std::collections::BTreeSet;

use portcullis_machine::VERSION_SUPPORTED;
use portcullis_machine::command::{BeginImport, ImportRecords, WriteAssertions};
use portcullis_machine::import::{Content, Record, RecordKind};

use super::commands::{Commands, TENANTS, stores};
use super::*;
use crate::golden_tests::openfga::assertions;
use crate::state::ExportCursor;

pub(super) fn exported(bench: &Bench, tenant: &TenantId) -> Vec<Record> {
    let (rows, mut cursor) = (bench.store.reader().present().unwrap(), ExportCursor::default());
    std::iter::from_fn(|| Some(rows.export(tenant, &mut cursor).unwrap()).filter(|page| !page.is_empty()))
        .flatten()
        .collect()
}

pub(super) fn without_revisions(records: &[Record]) -> String {
    let text = format!("{records:#?}");
    text.split("Revision(")
        .map(|part| part.trim_start().trim_start_matches(|digit: char| digit.is_ascii_digit()))
        .collect()
}

#[test]
fn random_tenants_round_trip() {
    let mut kinds = BTreeSet::new();
    for seed in 0..4 {
        let (mut bench, mut commands) = (Bench::new(), Commands::new(seed));
        commands.deletes_tenants = false;
        for _ in 0..800 {
            let due = bench.store.reader().due(commands.now, commands.now, 10).unwrap();
            bench.apply(Envelope { version: VERSION_SUPPORTED, ..commands.next(&due) });
        }
        let stamp = Stamp { reading_ms: commands.now.0, error_ms: ERROR_MS };
        let now =
            |tenant: &TenantId, command| Envelope { version: VERSION_SUPPORTED, stamp, ..envelope(tenant, command) };
        for model in stores::model_ids() {
            bench.apply(now(&tenant("t"), Command::WriteAssertions(WriteAssertions { model, ..assertions() })));
        }
        for name in TENANTS.into_iter().filter(|name| *name != "system") {
            let (records, copy) = (exported(&bench, &tenant(name)), tenant(&format!("copy-{name}")));
            let content = Content { checksum: [1; 32], records: records.len() as u64 };
            bench.done(now(&TenantId::system(), Command::BeginImport(BeginImport { id: copy.clone(), content })));
            let mut offset = 0;
            // Only webhooks must be imported together.
            for batch in records.chunk_by(|one, _| matches!(one, Record::Webhook(_))) {
                assert!(bench.store.reader().view().tenant(&copy).is_none(), "an incomplete tenant is hidden");
                bench.done(now(
                    &copy,
                    Command::ImportRecords(ImportRecords { content, offset, records: batch.to_vec() }),
                ));
                offset += batch.len() as u64;
            }
            assert!(bench.store.reader().view().tenant(&copy).is_some());
            assert_eq!(without_revisions(&exported(&bench, &copy)), without_revisions(&records), "seed {seed}, {name}");
            kinds.extend(records.iter().map(Record::kind));
        }
    }
    assert!(kinds.len() >= 11 && kinds.contains(&RecordKind::Assertions), "{kinds:?}");
}
