use portcullis_model::{SigningKey, SigningKeys, TenantId, limit};
use serde::{Deserialize, Serialize};

use crate::command::{Context, Decided, Stop};
use crate::{Effect, Refusal, State, WriteSet};

/// Rotates the key that signs audit log heads. Runs in the `system` tenant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RotateSigningKey {
    /// The cluster's initial public key, which is not stored until the first rotation.
    pub first: [u8; 32],
    pub public: [u8; 32],
    /// The new private key, encrypted.
    pub sealed: Vec<u8>,
}

impl RotateSigningKey {
    #[expect(clippy::unused_self, reason = "every command has this method")]
    pub(crate) fn write_set(&self, _tenant: &TenantId) -> WriteSet {
        WriteSet::default()
    }

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided, Stop> {
        let mut keys = context.state.signing_keys()?.keys;
        if keys.is_empty() {
            keys.push(SigningKey { public: self.first, since: None });
        }
        if keys.len() >= limit::SIGNING_KEYS_MAX {
            return Err(Refusal::SigningKeysFull { max: limit::SIGNING_KEYS_MAX as u64 }.into());
        }
        keys.push(SigningKey { public: self.public, since: Some(context.clock.reading) });
        let rotated = SigningKeys { keys, sealed: self.sealed.clone() };
        Ok(((), vec![Effect::SigningKeys(Box::new(rotated))]))
    }
}
