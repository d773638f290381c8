use portcullis_model::{Tenant, TenantId};
use serde::{Deserialize, Serialize};

use super::{Content, Progress, Refusal};
use crate::command::{Context, Decided, Stop};
use crate::outcome::Imported;
use crate::{Effect, State, Touch, WriteSet};

/// Begins an import into a new or empty tenant, or finds where an interrupted one continues. Runs in the `system` tenant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BeginImport {
    pub id: TenantId,
    pub content: Content,
}

impl BeginImport {
    pub(crate) fn write_set(&self, _tenant: &TenantId) -> WriteSet {
        WriteSet { may_add: vec![Touch::Tenant(self.id.clone())], may_remove: vec![Touch::Tenant(self.id.clone())] }
    }

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided<Imported>, Stop> {
        let state = context.state;
        let tenant = self.id.clone();
        if let Some(progress) = state.import(&tenant)?.filter(Progress::is_incomplete) {
            if progress.content != self.content {
                return Err(Refusal::OtherContent(tenant).into());
            }
            return Ok((Imported { records: progress.imported, added: 0 }, Vec::new()));
        }
        // Records carry approvals and authors, so merging them into a tenant would bypass its rules.
        if tenant == TenantId::system() || state.has_contents(&tenant)? {
            return Err(Refusal::NotEmpty(tenant).into());
        }
        let mut effects = Vec::new();
        if !state.has_tenant(&tenant)? {
            // Only the root knows whether a name is free.
            if state.shard_progress()?.is_some() {
                return Err(crate::Refusal::TenantMissing(tenant).into());
            }
            if state.placement(&tenant)?.is_some() {
                return Err(crate::Refusal::TenantExists(tenant).into());
            }
            crate::shard::moves::require_not_moving(context, &tenant)?;
            effects.push(Effect::PutTenant(Tenant { id: tenant.clone(), created: context.revision }));
        }
        let progress = Progress { content: self.content, imported: 0, last_kind: None, awaiting_review: 0 };
        effects.push(Effect::Import { tenant, progress: Box::new(progress) });
        Ok((Imported { records: 0, added: 0 }, effects))
    }
}
