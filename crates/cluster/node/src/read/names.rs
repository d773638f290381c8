//! Finds subjects and resources by a part of their name.

use std::collections::BTreeSet;

use portcullis_model::TenantId;
use tokio::time::Instant;

use crate::facets::Checks;
use crate::quotas::quota::Load;
use crate::read::check::CheckError;
use crate::read::decide::DecideError;
use crate::read::view::Freshness;

/// The number of names that are compared between looks at the clock.
const NAMES_PER_STEP: usize = 4_096;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FoundNames {
    /// The first matches, in alphabetical order.
    pub names: BTreeSet<String>,
    /// Whether the tenant's relationships are not in memory, so that names which only they use were not searched.
    pub omits_relationships: bool,
}

impl Checks<'_> {
    /// Returns up to `max` names of objects that contain `part`, in any case. It compares every name in the in-memory index.
    pub async fn find_names(
        self,
        tenant: &TenantId,
        part: &str,
        max: usize,
        deadline: Instant,
    ) -> Result<FoundNames, DecideError> {
        self.node.metering().charge(tenant, Load::Checks(1))?;
        let view = self.prove_fresh_with_watermark(Freshness::Linearizable, tenant, deadline).await?.view;
        let part = part.to_ascii_lowercase();
        let of = tenant.clone();
        let search = async move {
            let index = view.tenant(&of).ok_or_else(|| CheckError::unusable(&view, &of))?.index();
            let mut names = BTreeSet::new();
            let mut folded = String::new();
            for (position, (object_type, id)) in index.named_objects().enumerate() {
                if position % NAMES_PER_STEP == 0 && Instant::now() >= deadline {
                    return Err(CheckError::DeadlineExceeded);
                }
                folded.clear();
                folded.extend([object_type, ":", id]);
                folded.make_ascii_lowercase();
                if folded.contains(&part) && names.insert(format!("{object_type}:{id}")) && names.len() > max {
                    names.pop_last();
                }
            }
            Ok(FoundNames { names, omits_relationships: index.is_spilled() })
        };
        Ok(self.node.process.pool.run(tenant, deadline, search).await??)
    }
}
