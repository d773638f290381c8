use portcullis_model::{EventKind, GrantFilter, Right, Tenant, TenantId, Webhook, WebhookId, limit};
use serde::{Deserialize, Serialize};

use crate::command::{Context, Decided, Stop};
use crate::rbac::revoke_grants::revoke;
use crate::{Effect, Outcome, Refusal, State, Touch, WebhookEffect, WriteSet, since};

/// Deletes a tenant and all its data except change records, and revokes the rights granted over it. Runs in the
/// `system` tenant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteTenant {
    /// Its id.
    pub id: TenantId,
}

impl DeleteTenant {
    pub(crate) fn write_set(&self, _tenant: &TenantId) -> WriteSet {
        let rights = Touch::Grants(TenantId::system(), self.rights());
        let may_add = (self.id == TenantId::default_tenant()).then(|| Touch::Tenant(self.id.clone()));
        WriteSet { may_add: may_add.into_iter().collect(), may_remove: vec![Touch::Tenant(self.id.clone()), rights] }
    }

    /// Selects the grants of rights over the tenant. A later tenant with the same name must not inherit them.
    fn rights(&self) -> GrantFilter {
        GrantFilter { scope: Some(Right::scope(&self.id)), ..GrantFilter::default() }
    }

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided, Stop> {
        // The default tenant must always exist, so discarding its import leaves it empty.
        if self.id == TenantId::default_tenant()
            && context.state.import(&self.id)?.is_some_and(|progress| progress.is_incomplete())
        {
            let empty = Tenant { id: self.id.clone(), created: context.revision };
            return Ok((Outcome::Done, vec![Effect::DropTenant(self.id.clone()), Effect::PutTenant(empty)]));
        }
        if self.id == TenantId::default_tenant() || self.id == TenantId::system() {
            return Err(Refusal::TenantBuiltIn(self.id.clone()).into());
        }
        if context.state.tenant(&self.id)?.is_none() {
            return Err(Refusal::TenantMissing(self.id.clone()).into());
        }
        let mut effects = if context.version >= since::WEBHOOK_DRAINING { self.drain(context)? } else { Vec::new() };
        effects.push(Effect::DropTenant(self.id.clone()));
        if context.version >= since::CALLERS {
            let max = limit::ENDED_BY_FILTER_MAX;
            let rights = context.state.live_grants(context.tenant, &self.rights(), max + 1)?;
            if rights.len() > max {
                return Err(Refusal::FilterTooWide { max: max as u64 }.into());
            }
            effects.extend(revoke(context, rights).1);
        }
        Ok((Outcome::Done, effects))
    }

    /// Revokes the tenant's grants if a webhook subscribes to revocations, and moves its webhooks to `system`.
    ///
    /// A moved webhook is created at this revision but keeps its earlier progress, which no other webhook can have. It delivers
    /// the tenant's events up to this revision, and is then deleted by `NoteDeliveries`.
    fn drain<S: State>(&self, context: &Context<'_, S>) -> Result<Vec<Effect>, Stop> {
        let Context { state, tenant: system, revision, .. } = *context;
        let webhooks = state.webhooks(&self.id)?;
        let mut effects = Vec::new();
        if webhooks.iter().any(|webhook| webhook.wants(EventKind::GrantRevoked)) {
            let max = limit::ENDED_BY_FILTER_MAX;
            let live = state.live_grants(&self.id, &GrantFilter::default(), max + 1)?;
            if live.len() > max {
                return Err(Refusal::FilterTooWide { max: max as u64 }.into());
            }
            effects = revoke(&Context { tenant: &self.id, ..*context }, live).1;
        }
        let taken: Vec<WebhookId> = state.webhooks(system)?.into_iter().map(|webhook| webhook.id).collect();
        let id = |nth: u64| {
            format!("deleted-tenant-{revision}-{nth}").parse().expect("INVARIANT: the id matches the grammar")
        };
        for (webhook, id) in webhooks.into_iter().zip((1..).map(id).filter(|id: &WebhookId| !taken.contains(id))) {
            let progress = state.webhook_progress(&self.id, &webhook.id)?;
            let letters = state.dead_letters(&self.id, &webhook.id)?;
            let moved = Webhook { id: id.clone(), created: revision, ..webhook };
            let rows = std::iter::once(WebhookEffect::Put(Box::new(moved)))
                .chain(progress.map(WebhookEffect::Told))
                .chain(letters.into_iter().map(|letter| WebhookEffect::PutLetter(Box::new(letter))));
            effects.extend(rows.map(|effect| Effect::webhook(system, &id, effect)));
        }
        Ok(effects)
    }
}
