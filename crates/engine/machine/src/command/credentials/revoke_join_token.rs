use portcullis_model::{JoinTokenId, TenantId};
use serde::{Deserialize, Serialize};

use crate::command::{Context, Decided, Stop};
use crate::{Effect, Refusal, State, WriteSet};

/// Revokes a join token. A node that already joined with it is unaffected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RevokeJoinToken {
    pub id: JoinTokenId,
}

impl RevokeJoinToken {
    #[expect(clippy::unused_self, reason = "every command has this method")]
    pub(crate) fn write_set(&self, _tenant: &TenantId) -> WriteSet {
        WriteSet::default()
    }

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided, Stop> {
        let mut trust = context.state.trust()?;
        if trust.join_tokens.remove(&self.id).is_none() {
            return Err(Refusal::JoinTokenMissing(self.id.clone()).into());
        }
        Ok(((), vec![Effect::Trust(Box::new(trust))]))
    }
}
