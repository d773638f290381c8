//! Turns the commands for one tenant into those of an OpenFGA store.

use portcullis_model::Ulid;

use super::{SCHEMAS, TestRng};
use crate::command::{CreateStore, CreateTenant, WriteAssertions, WriteModel, WriteSchema, WriteTuples};
use crate::{Command, Envelope, VERSION_SUPPORTED};

const STORE: &str = "t";
/// The number of IDs that models can have.
const MODELS: usize = 6;
const INVALID: &str = "definition group { relation member: nobody }";
/// A model that computes `member` too, and ignores many relationships that the others allow.
const NARROW: &str = "caveat c(k int) { k == 1 } definition user {}
    definition group { relation member__direct: user | user with c relation lead: user permission member = member__direct + lead }
    definition folder { permission view = nil permission edit = nil permission burn = nil }
    definition document { relation parent: folder permission view = parent->view permission edit = nil permission burn = nil }";

/// Has its own random numbers, so that a seed draws the same commands with and without a store.
pub struct Stores(pub(super) TestRng);

impl Stores {
    #[expect(clippy::wildcard_enum_match_arm, reason = "a store takes every other command as it is")]
    pub(super) fn convert(&mut self, envelope: Envelope) -> Envelope {
        let command = match envelope.command {
            Command::CreateTenant(tenant) if tenant.id.as_str() == STORE => create(tenant),
            _ if envelope.tenant.as_str() != STORE => return envelope,
            Command::WriteSchema(_) => self.write_model(),
            Command::WriteRelationships(write) => match self.0.below(8) {
                0 | 1 => self.write_model(),
                2 => Command::WriteAssertions(WriteAssertions { model: self.id(), assertions: Vec::new() }),
                3..6 => {
                    let model = (self.0.below(3) == 0).then(|| self.id());
                    Command::WriteTuples(WriteTuples { model, write, ignores_missing: self.0.below(4) > 0 })
                }
                _ => Command::WriteRelationships(write),
            },
            command => command,
        };
        // A store exists only in a cluster that is upgraded.
        Envelope { version: VERSION_SUPPORTED, command, ..envelope }
    }

    fn write_model(&mut self) -> Command {
        let text = if self.0.below(10) == 0 { INVALID } else { self.0.one_of(&[SCHEMAS[0], SCHEMAS[1], NARROW]) };
        let text = format!("use openfga {text}");
        Command::WriteModel(WriteModel { id: self.id(), schema: WriteSchema { text }, definition: "{}".to_owned() })
    }

    fn id(&mut self) -> Ulid {
        model_id(self.0.below(MODELS))
    }
}

pub fn create(tenant: CreateTenant) -> Command {
    Command::CreateStore(CreateStore { tenant, name: "n".to_owned() })
}

pub fn model_id(number: usize) -> Ulid {
    format!("{number:026}").parse().unwrap()
}

pub fn model_ids() -> impl Iterator<Item = Ulid> {
    (0..MODELS).map(model_id)
}
