//! Suspended grants: active grants that give no access while a lock covers their subject or scope.
//!
//! Suspension is not stored. It is derived from the locks when grants are read.

use std::collections::BTreeSet;

use portcullis_eval::{self as eval, Bounds, Budget};
use portcullis_model::{Grant, GrantId, GrantState, TenantId, Token};
use tokio::time::Instant;

use crate::facets::Checks;
use crate::read::check::CheckError;
use crate::read::decide::DecideError;
use crate::read::list::Source;
use crate::read::over::over;

impl Checks<'_> {
    /// Returns the ids of those `grants`, read from `source`, that are active and suspended at its revision.
    pub async fn suspended(
        self,
        source: &Source,
        tenant: &TenantId,
        grants: &[Grant],
        deadline: Instant,
    ) -> Result<BTreeSet<GrantId>, DecideError> {
        let active: Vec<Grant> = grants.iter().filter(|grant| grant.state == GrantState::Active).cloned().collect();
        // Fast path: most tenants have no locks.
        if active.is_empty()
            || (self.node.reads().locks(source, tenant, None, 1)?.found.items.is_empty()
                && self.node.reads().deactivations(source, tenant, None, 1)?.found.items.is_empty())
        {
            return Ok(BTreeSet::new());
        }
        let token = Token { group: self.node.group_id(), revision: source.revision() };
        let served = self.node.exactly(token, tenant, deadline).await?;
        let now = served.then.unwrap_or_else(|| self.node.wall());
        let of = tenant.clone();
        let evaluation = async move {
            let Some(stored) = served.view.tenant(&of) else { return Ok(BTreeSet::new()) };
            let is_late = || Instant::now() >= deadline;
            let budget = Budget::new(&is_late);
            over!(stored, None, |snapshot| {
                let locked = |grant: &Grant| eval::locked(snapshot, (&grant.subject, &grant.scope), Some(now), &budget);
                let suspended = active.iter().filter_map(|grant| match locked(grant) {
                    Ok(Bounds { lower, .. }) => lower.then(|| Ok(grant.id.clone())),
                    Err(error) => Some(Err(error)),
                });
                suspended.collect::<Result<BTreeSet<GrantId>, eval::Error>>()
            })
        };
        let found: Result<BTreeSet<GrantId>, CheckError> =
            self.node.process.pool.run(tenant, deadline, evaluation).await?;
        Ok(found?)
    }
}
