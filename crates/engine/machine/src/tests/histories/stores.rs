//! Generates the commands about stores.

use portcullis_model::Ulid;
use proptest::collection::vec;
use proptest::option::weighted;
use proptest::prelude::*;

use super::{named, update};
use crate::Command;
use crate::command::{
    CreateStore, CreateTenant, WriteAssertions, WriteModel, WriteRelationships, WriteSchema, WriteTuples,
};

/// The store that every history begins with.
pub(super) const STORE: &str = "store";
/// The second ignores some tuples of the first, and the last is invalid.
const MODELS: &[&str] = &[
    "use openfga caveat c(k int) { k == 1 } definition user {} definition folder {}
     definition group { relation member: user | user with c | group#member }
     definition document { relation parent: folder relation viewer: user }",
    "use openfga definition user {} definition folder {}
     definition group { relation member__direct: user relation manager: user permission member = member__direct + manager }
     definition document { relation parent: folder }",
    "use openfga definition group { relation member: nobody }",
];

/// Returns the commands that create the store and its first model.
pub(super) fn first() -> [Command; 2] {
    [create(STORE), write_model(id(1), MODELS[0].to_owned())]
}

pub(super) fn command() -> impl Strategy<Value = Command> {
    let known = || prop::sample::select(vec![1, 1, 1, 2]).prop_map(id);
    prop_oneof![
        1 => named::<String>(&[STORE, "other"]).prop_map(|name| create(&name)),
        2 => ((1..5_u8).prop_map(id), named(MODELS)).prop_map(|(id, text)| write_model(id, text)),
        4 => (weighted(0.4, known()), vec(update(), 1..3), any::<bool>()).prop_map(|(model, updates, ignores_missing)| {
            Command::WriteTuples(WriteTuples { model, write: WriteRelationships { updates }, ignores_missing })
        }),
        1 => known().prop_map(|model| Command::WriteAssertions(WriteAssertions { model, assertions: Vec::new() })),
    ]
}

/// Returns whether only a store accepts the command.
pub(super) fn needs_store(command: &Command) -> bool {
    matches!(command, Command::WriteModel(_) | Command::WriteTuples(_) | Command::WriteAssertions(_))
}

fn create(name: &str) -> Command {
    Command::CreateStore(CreateStore { tenant: CreateTenant { id: name.parse().unwrap() }, name: name.to_owned() })
}

fn write_model(id: Ulid, text: String) -> Command {
    Command::WriteModel(WriteModel { id, schema: WriteSchema { text }, definition: "{}".to_owned() })
}

fn id(number: u8) -> Ulid {
    format!("{number:026}").parse().unwrap()
}
