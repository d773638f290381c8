//! What scripts cannot show about stores: quotas, restores and imports.

use portcullis_model::{Revision, TenantId, Ulid};

use super::admin;
use super::scripts::{last_change, state_after};
use crate::command::{BeginImport, ImportRecords, WriteAssertions, WriteSchema};
use crate::import::{self, Content, Defect, Record};
use crate::memory::Memory;
use crate::openfga::{self, Records, Relations, Store};
use crate::removal::{Reapplication, Removals, Survey};
use crate::script::Machine;
use crate::{Change, Command, Demand, Effect, Envelope, Refusal, Stamp, State, VERSION_SUPPORTED};

/// Only this model subtracts `banned`, and only it has `guest`.
const OLDER: &str = "use openfga definition user {} definition doc { relation viewer: user relation banned: user \
    relation guest: user permission view = viewer + guest - banned }";
const NEWEST: &str = "use openfga definition user {} definition doc { relation viewer: user relation banned: user \
    permission view = viewer }";

fn source() -> Memory {
    state_after(&format!(
        "in system
initialise 00112233445566778899aabbccddeeff 1
create-store shop Shop
in shop
write-model 1 {OLDER}
write-model 2 {NEWEST}
write-tuples create doc:a#viewer@user:ann"
    ))
}

fn shop() -> TenantId {
    "shop".parse().unwrap()
}

fn id(number: u8) -> Ulid {
    format!("{number:026}").parse().unwrap()
}

/// Applies commands to the [`source`], and returns the last one with its change.
fn last_of(commands: &str) -> (Envelope, Change) {
    let last = last_change(&source(), &format!("in shop\n{commands}"));
    assert!(last.1.result.is_ok(), "{commands}: {:?}", last.1.result);
    last
}

#[test]
fn quotas_count_no_update_that_may_remove_access_under_any_model() {
    let narrows = Demand { narrows: true, ..Demand::default() };
    let bytes = Demand { adds_bytes: true, ..Demand::default() };
    for (command, expected) in [
        ("write-tuples create doc:a#viewer@user:bob", Demand { relationships: 1, ..bytes }),
        ("write-tuples under 1 create doc:a#guest@user:bob", Demand { relationships: 1, ..bytes }),
        ("write-tuples create doc:a#banned@user:ann", narrows),
        ("write-relationships create doc:a#banned@user:ann", narrows),
        ("write-tuples create doc:a#banned@user:ann doc:a#viewer@user:bob", Demand { relationships: 1, ..bytes }),
        (
            "write-tuples delete doc:a#viewer@user:ann create doc:b#viewer@user:ann doc:c#viewer@user:ann",
            Demand { relationships: 1, ..bytes },
        ),
        ("write-tuples delete doc:a#viewer@user:ann create doc:b#viewer@user:ann", Demand::default()),
        (&format!("write-model 3 {OLDER}"), narrows),
        (&format!("write-model 3 {NEWEST}"), bytes),
        ("write-assertions 1", bytes),
    ] {
        assert_eq!(Demand::of(&source(), Revision(20), &last_of(command).0).unwrap(), expected, "{command}");
    }
}

#[test]
fn a_restore_repeats_what_removes_access_under_any_model() {
    let restored = source();
    let model = format!("write-model 3 {OLDER}");
    for (commands, listed, effects) in [
        ("write-tuples create doc:a#viewer@user:bob", "", 0),
        ("write-assertions 1", "", 0),
        ("write-tuples create doc:a#banned@user:ann", "added the exclusion doc:a#banned@user:ann", 1),
        ("write-tuples delete doc:a#viewer@user:ann", "deleted doc:a#viewer@user:ann", 1),
        (
            "write-tuples delete doc:a#viewer@user:ann\nwrite-tuples ignoring-missing delete doc:a#viewer@user:ann",
            "deleted doc:a#viewer@user:ann (it changed nothing then)",
            1,
        ),
        (&model, "wrote model 00000000000000000000000003 and replaced the schema", 3),
    ] {
        let change = last_of(commands).1;
        let removals = Removals::new(Survey::default()).of(&restored, &change).unwrap();
        assert_eq!(removals.len(), usize::from(!listed.is_empty()), "{commands}: {removals:?}");
        assert!(removals.iter().all(|removal| removal.text.starts_with(listed)), "{commands}: {removals:?}");
        let new = Reapplication { revision: Revision(20), at: change.at, actor: admin() };
        let mut reapplied = Removals::reapplied(&restored, &change, &removals, &new).unwrap();
        reapplied.retain(|effect| !matches!(effect, Effect::ActiveVersion(_)));
        assert_eq!(reapplied.len(), effects, "{commands}: {reapplied:?}");
    }
}

/// Returns the records of the [`source`], with a tuple that its newest model ignores.
fn export() -> Vec<Record> {
    let state = source();
    let model = |number| Record::Model(state.model(&shop(), &id(number)).unwrap().unwrap().into());
    vec![
        Record::Store(state.store(&shop()).unwrap().unwrap().into()),
        Record::Schema(WriteSchema { text: NEWEST.to_owned() }),
        Record::Relationship(Box::new("doc:a#guest@user:bob".parse().unwrap())),
        model(1),
        model(2),
        Record::Assertions(WriteAssertions { model: id(1), assertions: Vec::new() }.into()),
    ]
}

/// Imports records as the tenant `shop` of a new cluster.
fn imported(records: Vec<Record>) -> Result<Memory, Refusal> {
    let mut state = state_after("in system\ninitialise 00112233445566778899aabbccddeeff 1");
    let content = Content { checksum: [0; 32], records: records.len() as u64 };
    let begin = Command::BeginImport(BeginImport { id: shop(), content });
    let rest = (0..).zip(records).map(|(offset, record)| ImportRecords { content, offset, records: vec![record] });
    for (revision, command) in (2..).zip(std::iter::once(begin).chain(rest.map(Command::ImportRecords))) {
        let envelope = Envelope {
            metadata: None,
            version: VERSION_SUPPORTED,
            tenant: if command.is_system_command() { TenantId::system() } else { shop() },
            actor: admin(),
            reason: None,
            idempotency: None,
            preconditions: Vec::new(),
            stamp: Stamp { reading_ms: 0, error_ms: 0 },
            salt: [0; 16],
            command,
        };
        state.apply(Revision(revision), envelope).unwrap().result?;
    }
    Ok(state)
}

#[test]
fn an_import_derives_the_exclusions_from_the_models() {
    let original = source().store(&shop()).unwrap().unwrap();
    assert_ne!(original.exclusions, Relations::default());
    let mut records = export();
    let swapped =
        Store { exclusions: Relations::default(), conditional: original.exclusions.clone(), ..original.clone() };
    records[0] = Record::Store(swapped.into());
    let state = imported(records).unwrap();
    assert_eq!(state.store(&shop()).unwrap(), Some(original));
    assert_eq!(state.model(&shop(), &id(1)).unwrap(), source().model(&shop(), &id(1)).unwrap());
    assert!(state.has_relationship(&shop(), &"doc:a#guest@user:bob".parse().unwrap()).unwrap());
}

#[test]
fn an_import_refuses_a_store_that_no_command_produces() {
    type Edit = fn(&mut Vec<Record>);
    fn schema(text: &str) -> Record {
        Record::Schema(WriteSchema { text: text.to_owned() })
    }
    fn link(record: &mut Record, previous: Option<u8>) {
        let Record::Model(model) = record else { panic!("{record:?} is not a model") };
        model.previous = previous.map(id);
    }
    let invalid = |number, defect| Refusal::Import(import::Refusal::Invalid { number, defect });
    let last = export().len() as u64;
    let cases: [(Edit, Refusal); 10] = [
        (|it| drop(it.remove(0)), openfga::Refusal::NotAStore(shop()).into()),
        (|it| it.drain(..3).for_each(drop), openfga::Refusal::NotAStore(shop()).into()),
        (|it| it[1] = schema("definition user {}"), openfga::Refusal::SchemaOfStore(shop()).into()),
        (|it| drop(it.remove(3)), openfga::Refusal::ModelMissing(id(1)).into()),
        (|it| it[1] = schema(OLDER), invalid(5, Defect::Value)),
        (|it| it[1] = it[0].clone(), invalid(2, Defect::Repeated)),
        (|it| it[4] = it[3].clone(), invalid(5, Defect::Repeated)),
        (|it| link(&mut it[3], Some(2)), invalid(last, Defect::ModelOrder)),
        (|it| link(&mut it[4], Some(9)), invalid(last, Defect::ModelOrder)),
        (|it| link(&mut it[4], None), invalid(last, Defect::ModelOrder)),
    ];
    for (nth, (edit, expected)) in cases.into_iter().enumerate() {
        let mut records = export();
        edit(&mut records);
        assert_eq!(imported(records).err(), Some(expected), "case {nth}");
    }
}
