use std::collections::BTreeMap;

use portcullis_model::{Quota, TenantId};
use serde::{Deserialize, Serialize};

use crate::command::{Context, Decided, Stop};
use crate::{Effect, Refusal, State, WriteSet};

/// Changes a tenant's quotas. Runs in the `system` tenant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigureTenant {
    pub id: TenantId,
    /// The quotas to change; `None` removes one. Omitted quotas are unchanged.
    pub quotas: BTreeMap<Quota, Option<u64>>,
}

impl ConfigureTenant {
    /// Empty, because quotas affect no decision: existing data stays, and additions are refused before they are
    /// proposed.
    #[expect(clippy::unused_self, reason = "every command has this method")]
    pub(crate) fn write_set(&self, _tenant: &TenantId) -> WriteSet {
        WriteSet::default()
    }

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided, Stop> {
        if self.id == TenantId::system() {
            return Err(Refusal::QuotaOfSystem.into());
        }
        if !context.state.has_tenant(&self.id)? {
            return Err(Refusal::TenantMissing(self.id.clone()).into());
        }
        let before = context.state.quotas(&self.id)?;
        let mut quotas = before.clone();
        for (quota, max) in &self.quotas {
            match max {
                Some(max) => quotas.insert(*quota, *max),
                None => quotas.remove(quota),
            };
        }
        let changed = (quotas != before).then(|| Effect::PutQuotas { tenant: self.id.clone(), quotas });
        Ok(((), changed.into_iter().collect()))
    }
}
