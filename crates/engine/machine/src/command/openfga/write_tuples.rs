use portcullis_model::{TenantId, Ulid};
use serde::{Deserialize, Serialize};

use super::{Refusal, require_store};
use crate::command::offboarding::departure::has_marks;
use crate::command::{Context, Decided, Stop, Update, WriteRelationships};
use crate::outcome::Counts;
use crate::{State, Touch, WriteSet};

/// Atomically writes and deletes tuples by OpenFGA's rules. No tuple is ever replaced.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteTuples {
    /// The model that must allow the written tuples, or `None` for the newest.
    pub model: Option<Ulid>,
    /// Creations of tuples that must be new, touches of tuples that may exist with the same condition, and deletions.
    pub write: WriteRelationships,
    /// Whether a deleted tuple need not exist.
    pub ignores_missing: bool,
}

impl WriteTuples {
    pub(crate) fn write_set(&self, tenant: &TenantId) -> WriteSet {
        let mut write_set = WriteSet::default();
        for update in &self.write.updates {
            let tenant = tenant.clone();
            let relationship = update.relationship().clone();
            if matches!(update, Update::Delete(_)) {
                write_set.may_remove.push(Touch::Relationship(tenant, relationship));
            } else {
                write_set.may_add.push(Touch::NewRelationship(tenant, relationship));
            }
        }
        write_set
    }

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided<Counts>, Stop> {
        let Context { state, tenant, .. } = *context;
        let newest = require_store(context)?.newest;
        let schema = match self.model.as_ref().filter(|id| Some(*id) != newest.as_ref()) {
            Some(id) => state.model(tenant, id)?.ok_or_else(|| Refusal::ModelMissing(id.clone()))?.compiled(),
            None => state.schema(tenant)?.ok_or(Refusal::NoModel)?,
        };
        for update in &self.write.updates {
            let relationship = || Box::new(update.relationship().clone());
            match (state.qualifier(tenant, update.relationship())?, update.qualifier_after()) {
                (None, None) if !self.ignores_missing => return Err(Refusal::TupleMissing(relationship()).into()),
                (Some(before), Some(after))
                    if before != after && !(before.is_kept() && has_marks(context)) && !update.must_be_new() =>
                {
                    return Err(Refusal::ConditionDiffers(relationship()).into());
                }
                _ => {}
            }
        }
        self.write.decide_under(context, Some(&schema))
    }
}
