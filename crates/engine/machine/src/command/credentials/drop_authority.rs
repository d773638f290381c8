use portcullis_model::{Fingerprint, TenantId};
use serde::{Deserialize, Serialize};

use crate::command::{Context, Decided, Stop};
use crate::{Effect, Refusal, State, WriteSet};

/// Removes a certificate authority from the trust bundle.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DropAuthority {
    pub fingerprint: Fingerprint,
}

impl DropAuthority {
    #[expect(clippy::unused_self, reason = "every command has this method")]
    pub(crate) fn write_set(&self, _tenant: &TenantId) -> WriteSet {
        WriteSet::default()
    }

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided, Stop> {
        let mut trust = context.state.trust()?;
        let is_meant = |authority: &portcullis_model::CertificateAuthority| authority.fingerprint == self.fingerprint;
        match trust.authorities.iter().position(is_meant) {
            None => return Err(Refusal::AuthorityMissing(self.fingerprint).into()),
            // The newest authority signs certificates, so it cannot be removed.
            Some(index) if index + 1 == trust.authorities.len() => {
                return Err(Refusal::AuthoritySigns(self.fingerprint).into());
            }
            Some(index) => trust.authorities.remove(index),
        };
        Ok(((), vec![Effect::Trust(Box::new(trust))]))
    }
}
