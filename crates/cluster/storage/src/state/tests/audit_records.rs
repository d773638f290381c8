//! Tests of whole audit records: their description, their secrets, and erasure.

use portcullis_audit::Leaf;
use portcullis_machine::command::{CreateLock, CreateWebhook, DeleteLock, End, EraseSubject};
use portcullis_machine::old_rules;

use super::*;
use crate::state::{AuditRecord, Evidence};

const SECRET: &[u8] = b"a sealed secret";

fn run(bench: &mut Bench, version: u32, command: Command) -> u64 {
    let tenant = if matches!(command, Command::EraseSubject(_)) { TenantId::system() } else { tenant("default") };
    bench.done(Envelope { version, salt: [7; 16], ..envelope(&tenant, command) });
    bench.store.reader().present().unwrap().tree_size().unwrap() - 1
}

fn record(bench: &Bench, index: u64) -> (AuditRecord, Evidence) {
    let present = bench.store.reader().present().unwrap();
    present.audit_record(&Leaf::from_bytes(&present.leaves(index, 1).unwrap()[0]).unwrap()).unwrap()
}

/// Exports contain this text, and later releases must verify them.
#[test]
fn the_description_never_changes() {
    let mut bench = Bench::new();
    let member = "group:eng#member@user:al";
    for (version, is_recorded, before) in
        [(8, false, "null"), (old_rules::PREVIOUS_VALUES, true, r#""group:eng#member@user:al""#)]
    {
        run(&mut bench, version, write(&tenant("default"), vec![touch(member)]).command);
        let index =
            run(&mut bench, version, write(&tenant("default"), vec![Update::Delete(member.parse().unwrap())]).command);
        let (record, evidence) = record(&bench, index);
        let Evidence::Bytes(evidence) = evidence else { panic!("{evidence:?}") };
        assert_eq!(AuditRecord::from_evidence(&evidence).as_ref(), Some(&record));
        let expected = concat!(
            r#"{"actor":{"caller":"user:admin","onBehalfOf":null,"verified":"assumed"},"beforeRecorded":RECORDED,"#,
            r#""command":"WriteRelationships","index":0,"reason":null,"refusal":null,"repeats":null,"#,
            r#""request":{"WriteRelationships":{"updates":[{"Delete":"group:eng#member@user:al"}]}},"#,
            r#""revision":REVISION,"tenant":"default","time":"2027-01-15T08:00:00Z","changes":[{"kind":"relationship","#,
            r#""tenant":"default","removed":"group:eng#member@user:al","before":BEFORE,"after":null}]}"#,
        );
        let expected = expected.replace("RECORDED", &is_recorded.to_string()).replace("BEFORE", before);
        assert_eq!(record.to_json(0, None), expected.replace("REVISION", &(index + 2).to_string()));
    }
}

#[test]
fn evidence_contains_no_secret() {
    let mut bench = Bench::new();
    let mut create = |version, id: &str| {
        let (id, url) = (id.parse().unwrap(), "https://127.0.0.1/hook".parse().unwrap());
        let webhook =
            CreateWebhook { id, url, events: <_>::default(), confirms: false, sealed_secret: SECRET.to_vec() };
        run(&mut bench, version, Command::CreateWebhook(Box::new(webhook)))
    };
    let (old, new) = (create(8, "old"), create(old_rules::PREVIOUS_VALUES, "new"));
    assert_eq!(record(&bench, old).1, Evidence::Secret);
    let Evidence::Bytes(evidence) = record(&bench, new).1 else { panic!("a new record is verifiable") };
    assert!(memchr::memmem::find(&evidence, SECRET).is_none());
    for index in [old, new] {
        let json = record(&bench, index).0.to_json(index, None);
        assert!(json.contains("/hook") && !json.contains("sealed"), "{json}");
    }
}

#[test]
fn erasure_reaches_a_name_that_occurs_only_in_a_previous_value() {
    let (mut bench, version) = (Bench::new(), old_rules::PREVIOUS_VALUES);
    let subject: Object = "user:zebulon".parse().unwrap();
    let lock = CreateLock { id: "l".parse().unwrap(), target: "doc:a".parse().unwrap(), end: End::Never };
    let actor = Actor { caller: subject.to_string().parse().unwrap(), ..actor() };
    bench.done(Envelope { version, actor, ..envelope(&tenant("default"), Command::CreateLock(lock)) });
    let index = run(&mut bench, version, Command::DeleteLock(DeleteLock { id: "l".parse().unwrap() }));
    assert!(record(&bench, index).0.to_json(index, None).contains("zebulon"));

    let rows = bench.store.reader().named_in(&subject, None).unwrap().rows;
    run(&mut bench, version, Command::EraseSubject(EraseSubject { subject, rows, last: true }));
    let (erased, evidence) = record(&bench, index);
    assert_eq!(evidence, Evidence::Erased);
    assert!(!erased.to_json(index, None).contains("zebulon"));
    assert_eq!(bench.store.sum, sum_of_all(&bench.store));
}
