use std::collections::BTreeSet;

use portcullis_model::{
    EventKind, GrantFilter, Object, Right, Subject, SubjectFilter, Tenant, TenantId, TupleFilter, Webhook, WebhookId,
    limit,
};
use serde::{Deserialize, Serialize};

use crate::command::rbac::revoke_grants::revoke;
use crate::command::{Context, Decided, Stop};
use crate::elevation::{DeleteEntitlement, Put};
use crate::shard::moves;
use crate::{Effect, Read, Refusal, State, Touch, WebhookEffect, WriteSet, old_rules};

/// Deletes a tenant and all its data except change records, and removes whatever gives rights over it. Runs in
/// the `system` tenant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteTenant {
    pub id: TenantId,
}

impl DeleteTenant {
    pub(crate) fn write_set(&self, _tenant: &TenantId) -> WriteSet {
        let rights = Touch::Grants(TenantId::system(), self.rights());
        let may_add = (self.id == TenantId::default_tenant()).then(|| Touch::Tenant(self.id.clone()));
        let mut may_remove = vec![Touch::Tenant(self.id.clone()), rights, Touch::StrictGrants(TenantId::system())];
        // Its entitlements may have given rights over tenants below it. Callers that requested no rights need not wait.
        may_remove.push(Touch::RequestedGrants(TenantId::system()));
        may_remove.extend(self.relationships().map(|filter| Touch::Relationships(TenantId::system(), filter)));
        WriteSet { may_add: may_add.into_iter().collect(), may_remove }
    }

    /// Selects the relationships in `system` that have the tenant at either end.
    fn relationships(&self) -> [TupleFilter; 2] {
        let scope = Right::scope(&self.id);
        let subject = Some(SubjectFilter::from(&Subject::Object(scope.clone())));
        let Object { object_type, key } = scope;
        [
            TupleFilter { resource_type: Some(object_type), resource_key: Some(key), ..TupleFilter::default() },
            TupleFilter { subject, ..TupleFilter::default() },
        ]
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
            return Ok(((), vec![Effect::DropTenant(self.id.clone()), Effect::PutTenant(empty)]));
        }
        if self.id == TenantId::default_tenant() || self.id == TenantId::system() {
            return Err(Refusal::TenantBuiltIn(self.id.clone()).into());
        }
        if context.state.tenant(&self.id)?.is_none() {
            return Err(Refusal::TenantMissing(self.id.clone()).into());
        }
        moves::require_not_moving(context, &self.id)?;
        let mut effects =
            if context.version >= old_rules::WEBHOOK_DRAINING { self.drain(context)? } else { Vec::new() };
        effects.push(Effect::DropTenant(self.id.clone()));
        // Another shard leaves that to `ReleaseTenant` in the root.
        if context.state.shard_progress()?.is_none() {
            effects.extend(self.remove_rights(context)?);
        }
        Ok(((), effects))
    }

    /// Removes whatever gives rights over the tenant.
    pub(crate) fn remove_rights<S: State>(&self, context: &Context<'_, S>) -> Result<Vec<Effect>, Stop> {
        let mut effects = Vec::new();
        if context.version >= old_rules::CALLERS {
            let rights = all(|max| context.state.live_grants(context.tenant, &self.rights(), max))?;
            effects.extend(revoke(context, rights).1);
        }
        if context.version >= old_rules::TENANT_REFERENCES {
            effects.extend(self.remove_references(context)?);
        }
        Ok(effects)
    }

    /// Removes the rows of `system` through which somebody could get rights over a later tenant of the same name, or its
    /// administrators over other tenants.
    pub(crate) fn remove_references<S: State>(&self, context: &Context<'_, S>) -> Result<Vec<Effect>, Stop> {
        let Context { state, tenant: system, .. } = *context;
        let scope = Right::scope(&self.id);
        let mut effects = Vec::new();
        for request in all(|max| state.pending_requests_on(system, &scope, max))? {
            effects.push(crate::elevation::cancel(context, request));
        }
        for id in state.entitlements(system)?.into_iter().filter(|it| it.policy.scope == scope).map(|it| it.id) {
            // Its grants on this tenant are revoked already. Older versions let those on tenants below it run out.
            let ends_others = context.version >= old_rules::COMPLETE_REMOVALS || state.is_strict(system, &id)?;
            let ((), deleted) = DeleteEntitlement { id }.decide(context)?;
            effects.extend(deleted.into_iter().filter(|effect| {
                if let Effect::Elevation { put: Put::Request(request), .. } = effect {
                    // The requests for this tenant are cancelled above.
                    return request.scope != scope;
                }
                if let Effect::PutGrant { grant, .. } = effect { ends_others && grant.scope != scope } else { true }
            }));
        }
        let mut relationships = BTreeSet::new();
        for filter in self.relationships() {
            relationships.extend(all(|max| state.relationships(system, &filter, max))?);
        }
        let delete = |relationship| Effect::DeleteRelationship { tenant: system.clone(), relationship };
        effects.extend(relationships.into_iter().map(delete));
        Ok(effects)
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
            let live = all(|max| state.live_grants(&self.id, &GrantFilter::default(), max))?;
            effects = revoke(&Context { tenant: &self.id, ..*context }, live).1;
        }
        let taken: Vec<WebhookId> = state.webhooks(system)?.into_iter().map(|webhook| webhook.id).collect();
        let id = |index: u64| {
            format!("deleted-tenant-{revision}-{index}").parse().expect("INVARIANT: the id matches the grammar")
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

/// Returns all that `read` finds, unless that is more than one command may end.
fn all<T>(read: impl FnOnce(usize) -> Read<Vec<T>>) -> Result<Vec<T>, Stop> {
    let max = limit::ENDED_BY_FILTER_MAX;
    let found = read(max + 1)?;
    if found.len() > max { Err(Refusal::FilterTooWide { max: max as u64 }.into()) } else { Ok(found) }
}
