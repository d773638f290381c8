use portcullis_model::{JoinTokenId, NodeId, TenantId};
use serde::{Deserialize, Serialize};

use crate::command::{AdmitNode, Context, Decided, Stop};
use crate::{Effect, Refusal, State, WriteSet};

/// Admits a node that knows the secret of a join token, and consumes the token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdmitByToken {
    pub node: NodeId,
    pub token: JoinTokenId,
    /// SHA-256 of the secret that the node presented.
    pub proof: [u8; 32],
    /// SHA-256 of the public key to certify. It is part of the request, so that replaying the request cannot obtain a
    /// certificate for another key.
    pub applicant: [u8; 32],
}

impl AdmitByToken {
    #[expect(clippy::unused_self, reason = "every command has this method")]
    pub(crate) fn write_set(&self, _tenant: &TenantId) -> WriteSet {
        WriteSet::default()
    }

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided, Stop> {
        let mut trust = context.state.trust()?;
        // A caller without the secret must not learn whether the token exists.
        let known = trust.join_tokens.get_mut(&self.token).filter(|token| token.proof == self.proof);
        let token = known.ok_or_else(|| Refusal::JoinTokenMissing(self.token.clone()))?;
        if let Some(node) = token.used_by {
            return Err(Refusal::JoinTokenUsed { id: self.token.clone(), node }.into());
        }
        if token.expires <= context.clock.latest() {
            return Err(Refusal::JoinTokenExpired { id: self.token.clone(), expires: token.expires }.into());
        }
        token.used_by = Some(self.node);
        let (outcome, mut effects) = AdmitNode { node: self.node }.admit(context)?;
        effects.push(Effect::Trust(Box::new(trust)));
        Ok((outcome, effects))
    }
}
