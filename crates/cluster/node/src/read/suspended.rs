//! Suspended grants: active grants that give no access while a lock covers their holders or their scope.
//!
//! Suspension is not stored. It is derived from the locks when grants are read.

use std::collections::BTreeMap;

use portcullis_eval as eval;
use portcullis_machine::key_of_secret;
use portcullis_model::{Grant, GrantId, GrantState, Subject, TenantId};
use tokio::time::Instant;

use crate::facets::Checks;
use crate::read::check::CheckError;
use crate::read::decide::DecideError;
use crate::read::list::Source;
use crate::read::over::over;

/// Why an active grant must not be relied on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Suspension {
    Certain,
    /// It depends on a caveat or on the member, or a check exceeds a limit before it finds out.
    Possible,
}

impl Checks<'_> {
    /// Returns those `grants`, read from `source`, that are active and may be suspended at its revision.
    pub async fn suspended(
        self,
        source: &Source,
        tenant: &TenantId,
        grants: &[Grant],
        deadline: Instant,
    ) -> Result<BTreeMap<GrantId, Suspension>, DecideError> {
        let active: Vec<Grant> = grants.iter().filter(|grant| grant.state == GrantState::Active).cloned().collect();
        // Fast path: most tenants have no locks.
        if active.is_empty()
            || (self.node.reads().locks(source, tenant, None, 1)?.found.items.is_empty()
                && self.node.reads().deactivations(source, tenant, None, 1)?.found.items.is_empty()
                && self.node.reads().externals(source, tenant, None, 1)?.found.items.is_empty())
        {
            return Ok(BTreeMap::new());
        }
        let is_system = *tenant == TenantId::system();
        self.evaluate_at(source, tenant, deadline, move |stored, now, budget| {
            let mut suspended = BTreeMap::new();
            for Grant { id, subject, scope, .. } in active {
                let is_locked = |holder: &Subject| -> Result<_, CheckError> {
                    over!(stored, None, |snapshot| eval::grant_locked(snapshot, holder, &scope, now, budget))
                };
                let mut locked = is_locked(&subject);
                // The grant of an API key names one of its secrets, and a lock names the key.
                if is_system && let Some(key) = key_of_secret(&subject) {
                    locked = locked.and_then(|locked| Ok(locked.or(is_locked(&Subject::Object(key))?)));
                }
                let suspension = match locked {
                    Ok(locked) if locked.lower => Suspension::Certain,
                    Ok(locked) if !locked.upper => continue,
                    Err(error) if !error.is_local() => return Err(error),
                    Ok(_) | Err(_) => Suspension::Possible,
                };
                suspended.insert(id, suspension);
            }
            Ok(suspended)
        })
        .await
    }
}
