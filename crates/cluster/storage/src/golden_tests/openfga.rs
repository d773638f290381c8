//! Samples of the commands, effects, refusals and records of OpenFGA's stores.

use portcullis_machine::command::{
    CreateStore, CreateTenant, Update, WriteAssertions, WriteModel, WriteRelationships, WriteSchema, WriteTuples,
};
use portcullis_machine::import::{Record, RecordKind};
use portcullis_machine::openfga::{Assertion, Model, Put, Refusal, Relations, Store};
use portcullis_machine::{Command, Effect};
use portcullis_model::{Timestamp, Ulid};

use super::{GoldenFile, relationship, tenant, tuple};
use crate::codec;

pub(super) fn check(frozen: &mut GoldenFile) {
    frozen.chain("OpenFgaPut", put_after);
    frozen.chain("OpenFgaRefusal", refusal_after);
    frozen.variant("Record", &Record::Store(store().into()));
    frozen.variant("Record", &Record::Model(model().into()));
    frozen.variant("Record", &Record::Assertions(assertions().into()));
    frozen.value("RecordKinds/OpenFga", &[RecordKind::Store, RecordKind::Model, RecordKind::Assertions]);
    // Audit leaves hash these.
    let puts = std::iter::successors(put_after(None), |put| put_after(Some(put)));
    frozen.bytes("OpenFgaPut/texts", puts.map(|put| put.text()).collect::<Vec<_>>().join("\n").as_bytes());
}

pub(super) fn create_store() -> Command {
    Command::CreateStore(CreateStore { tenant: CreateTenant { id: tenant() }, name: "n".to_owned() })
}

pub(super) fn write_model() -> Command {
    let Model { id, schema, definition, .. } = model();
    Command::WriteModel(WriteModel { id, schema: WriteSchema { text: schema }, definition })
}

pub(super) fn write_tuples() -> Command {
    let write = WriteRelationships { updates: vec![Update::Delete(relationship()), Update::create(tuple())] };
    Command::WriteTuples(WriteTuples { model: Some(model_id()), write, ignores_missing: true })
}

pub(crate) fn assertions() -> WriteAssertions {
    let context = r#"{"a":1}"#.parse().ok();
    let assertion = Assertion { check: relationship(), is_allowed: true, contextual: vec![tuple()], context };
    WriteAssertions { model: model_id(), assertions: vec![assertion] }
}

pub(super) fn effect() -> Effect {
    Put::Model(model().into()).in_tenant(&tenant())
}

pub(crate) fn model_id() -> Ulid {
    "01ARZ3NDEKTSV4RRFFQ69G5FAV".parse().unwrap()
}

fn store() -> Store {
    // The field of `Relations` is private, and a list of pairs has the same encoding.
    let relations = |name: &str| codec::decode::<Relations>(&codec::encode(&vec![("group", name)])).unwrap();
    Store {
        name: "n".to_owned(),
        created_at: Timestamp(2_000),
        newest: Some(model_id()),
        exclusions: relations("banned"),
        conditional: relations("member"),
    }
}

fn model() -> Model {
    let previous = "01ARYZ6S410000000000000000".parse().ok();
    Model { id: model_id(), previous, schema: "use openfga definition user {}".to_owned(), definition: "{}".to_owned() }
}

fn put_after(previous: Option<&Put>) -> Option<Put> {
    Some(match previous {
        None => Put::Store(store().into()),
        Some(Put::Store(_)) => Put::Model(model().into()),
        Some(Put::Model(_)) => Put::Assertions(assertions().into()),
        Some(Put::Assertions(_)) => return None,
    })
}

fn refusal_after(previous: Option<&Refusal>) -> Option<Refusal> {
    Some(match previous {
        None => Refusal::NotAStore(tenant()),
        Some(Refusal::NotAStore(_)) => Refusal::SchemaOfStore(tenant()),
        Some(Refusal::SchemaOfStore(_)) => Refusal::NoModel,
        Some(Refusal::NoModel) => Refusal::ModelMissing(model_id()),
        Some(Refusal::ModelMissing(_)) => Refusal::ModelExists(model_id()),
        Some(Refusal::ModelExists(_)) => Refusal::TupleMissing(relationship().into()),
        Some(Refusal::TupleMissing(_)) => Refusal::ConditionDiffers(relationship().into()),
        Some(Refusal::ConditionDiffers(_)) => return None,
    })
}
