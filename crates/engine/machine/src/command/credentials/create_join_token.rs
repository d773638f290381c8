use portcullis_model::{JoinToken, JoinTokenId, TenantId, Timestamp, limit};
use serde::{Deserialize, Serialize};

use crate::command::{Context, Decided, Stop};
use crate::{Effect, Refusal, State, WriteSet, old_rules};

/// Creates a single-use join token, and removes expired tokens.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateJoinToken {
    pub id: JoinTokenId,
    /// SHA-256 of its secret.
    pub proof: [u8; 32],
    pub expires: Timestamp,
}

impl CreateJoinToken {
    #[expect(clippy::unused_self, reason = "every command has this method")]
    pub(crate) fn write_set(&self, _tenant: &TenantId) -> WriteSet {
        WriteSet::default()
    }

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided, Stop> {
        let now = context.clock.reading;
        let expires = self.expires;
        let latest = now.plus_ms(limit::JOIN_TOKEN_MS_MAX);
        if expires <= now || expires > latest {
            return Err(Refusal::JoinTokenExpiry { expires, now, latest }.into());
        }
        let mut trust = context.state.trust()?;
        if trust.join_tokens.contains_key(&self.id) {
            return Err(Refusal::JoinTokenExists(self.id.clone()).into());
        }
        // A used token is kept until it expires, to distinguish it from an unknown one.
        trust.join_tokens.retain(|_, token| token.expires > now);
        let is_counted =
            |token: &&JoinToken| token.used_by.is_none() || context.version < old_rules::UNUSED_JOIN_TOKENS;
        if trust.join_tokens.values().filter(is_counted).count() >= limit::JOIN_TOKENS_MAX {
            return Err(Refusal::JoinTokensFull { max: limit::JOIN_TOKENS_MAX as u64 }.into());
        }
        let token = JoinToken { proof: self.proof, expires: self.expires, used_by: None };
        trust.join_tokens.insert(self.id.clone(), token);
        Ok(((), vec![Effect::Trust(Box::new(trust))]))
    }
}
