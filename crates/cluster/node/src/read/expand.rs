//! Permission expansion.

use portcullis_eval::{self as eval, Budget, Expanded};
use portcullis_model::{Object, PermissionName, TenantId};
use tokio::time::Instant;

use crate::facets::Checks;
use crate::quotas::quota::Load;
use crate::read::check::CheckError;
use crate::read::decide::DecideError;
use crate::read::over::over;
use crate::read::view::{Freshness, Served};

impl Checks<'_> {
    /// Expands a permission of an object; `None` for one that only roles name.
    pub async fn expand(
        self,
        freshness: Freshness,
        tenant: &TenantId,
        resource: &Object,
        permission: &PermissionName,
        deadline: Instant,
    ) -> Result<(Option<Expanded>, Served), DecideError> {
        self.node.metering().charge(tenant, Load::Checks(1))?;
        let served = self.prove_fresh_with_watermark(freshness, tenant, deadline).await?;
        let missing = || CheckError::unusable(&served.view, tenant);
        let stored = served.view.tenant(tenant).ok_or_else(missing)?;
        let is_late = || Instant::now() >= deadline;
        let budget = Budget::new(&is_late);
        let expanded = over!(stored, None, |snapshot| eval::expand(snapshot, resource, permission, &budget))?;
        Ok((expanded, served))
    }

    /// Returns whether an expansion may still be sent.
    pub fn revalidate_expansion(self, served: &Served, tenant: &TenantId) -> bool {
        self.revalidate(served, tenant, |_| false)
    }
}
