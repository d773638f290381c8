//! Lookups for an API that has neither conditional results nor cursors, as OpenFGA's.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use portcullis_model::TenantId;
use portcullis_node::{Beginning, CheckError, Found, Freshness, LookupQuery};

use super::ActiveLookup;
use crate::call::CallContext;
use crate::{Error, Guarded, Service, error, reason};

impl Service {
    /// Starts a linearizable lookup that fails at a conditional result.
    pub async fn definite_lookup(
        &self,
        call: &CallContext,
        tenant: TenantId,
        sought: LookupQuery,
    ) -> Result<ActiveLookup, Error> {
        let beginning = Beginning::First(Freshness::Linearizable);
        let lookup = ActiveLookup::begin_at(call, self.cursor_key(), tenant, sought, beginning, 0).await?;
        Ok(ActiveLookup { is_definite: true, ..lookup })
    }
}

impl ActiveLookup {
    /// Returns all results as one message, or fails if there are more than `max`. Those that are revoked meanwhile are left out.
    pub async fn collect<R>(
        mut self,
        max: usize,
        message: impl Fn(&mut dyn Iterator<Item = &Found>) -> R,
    ) -> Result<Guarded<R>, Error> {
        let mut batches = Vec::new();
        let mut count = 0;
        while let Some((found, guard)) = self.batch().await? {
            count += found.len();
            if count > max {
                return Err(reason::TOO_MANY.error(format!("there are more than {max} results")));
            }
            batches.push((found, guard));
        }
        loop {
            let response = message(&mut batches.iter().flat_map(|(found, _)| found));
            let checks = self.call.node.checks();
            if batches.iter_mut().all(|(found, guard)| checks.revalidate_lookup(guard, found)) {
                let batches = Mutex::new(batches);
                return Ok(self.call.guard(response, move |node, _| {
                    let holds = |(found, guard): &mut (Vec<Found>, _)| node.checks().revalidate_lookup(guard, found);
                    batches.lock().is_ok_and(|mut batches| batches.iter_mut().all(holds))
                }));
            }
            if tokio::time::Instant::now() >= self.call.deadline {
                return Err(error::check(&CheckError::Overtaken));
            }
            for (found, guard) in &mut batches {
                *guard = self.confirm(guard.clone(), found).await?;
            }
            tokio::task::yield_now().await;
        }
    }

    pub(super) fn require_definite(&self, found: &[Found]) -> Result<(), Error> {
        if !self.is_definite {
            return Ok(());
        }
        found
            .iter()
            .find(|found| !found.missing.is_empty())
            .map_or(Ok(()), |found| Err(context_missing(&found.missing)))
    }
}

/// Returns the error for a conditional result.
pub fn context_missing(missing: &BTreeSet<Arc<str>>) -> Error {
    error::check(&CheckError::ContextMissing(missing.clone()))
}
