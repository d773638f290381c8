//! Script syntax for OpenFGA's stores. A model is named by the end of its ID, such as `2`.
//!
//! - `create-store ID NAME`
//! - `write-model MODEL SCHEMA`, with the schema on one line
//! - `write-tuples [under MODEL] [ignoring-missing] UPDATES`, with the updates of `write-relationships`
//! - `write-assertions MODEL CHECKS`, each written as a relationship

use portcullis_model::Ulid;

use super::LineError;
use super::request::updates;
use crate::Command;
use crate::command::{
    CreateStore, CreateTenant, WriteAssertions, WriteModel, WriteRelationships, WriteSchema, WriteTuples,
};
use crate::openfga::Assertion;

/// Parses a command about a store, if the words are one.
pub(super) fn command(words: &[&str]) -> Result<Option<Command>, LineError> {
    Ok(Some(match words {
        ["create-store", id, name] => {
            Command::CreateStore(CreateStore { tenant: CreateTenant { id: id.parse()? }, name: (*name).to_owned() })
        }
        ["write-model", id, schema @ ..] => {
            let schema = WriteSchema { text: schema.join(" ") };
            Command::WriteModel(WriteModel { id: model(id)?, schema, definition: "{}".to_owned() })
        }
        ["write-tuples", words @ ..] => {
            let (model, words) = match words {
                ["under", id, words @ ..] => (Some(model(id)?), words),
                words => (None, words),
            };
            let rest = words.strip_prefix(&["ignoring-missing"]);
            let write = WriteRelationships { updates: updates(rest.unwrap_or(words))? };
            Command::WriteTuples(WriteTuples { model, write, ignores_missing: rest.is_some() })
        }
        ["write-assertions", id, checks @ ..] => {
            let allowed = |check| Assertion { check, is_allowed: true, contextual: Vec::new(), context: None };
            let assertions = checks.iter().map(|check| check.parse().map(allowed)).collect::<Result<_, _>>()?;
            Command::WriteAssertions(WriteAssertions { model: model(id)?, assertions })
        }
        _ => return Ok(None),
    }))
}

fn model(end: &str) -> Result<Ulid, LineError> {
    Ok(format!("{end:0>26}").parse()?)
}
