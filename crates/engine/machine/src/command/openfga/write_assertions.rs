use portcullis_model::{Relationship, TenantId, Tuple, Ulid};
use serde::{Deserialize, Serialize};

use super::{Put, Refusal};
use crate::command::{Context, Decided, Stop};
use crate::{State, WriteSet};

/// Replaces the assertions of a model. They are stored for OpenFGA's tools, and never evaluated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteAssertions {
    pub model: Ulid,
    pub assertions: Vec<Assertion>,
}

/// A check and its expected result.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Assertion {
    pub check: Relationship,
    pub is_allowed: bool,
    pub contextual: Vec<Tuple>,
    pub context: Option<portcullis_model::Context>,
}

impl WriteAssertions {
    #[expect(clippy::unused_self, reason = "every command has this method")]
    pub(crate) fn write_set(&self, _tenant: &TenantId) -> WriteSet {
        WriteSet::default()
    }

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided, Stop> {
        if context.state.model(context.tenant, &self.model)?.is_none() {
            return Err(Refusal::ModelMissing(self.model.clone()).into());
        }
        Ok(((), vec![Put::Assertions(Box::new(self.clone())).in_tenant(context.tenant)]))
    }
}
