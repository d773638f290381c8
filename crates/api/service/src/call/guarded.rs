//! Admits the guards of a write, and records them as decisions. The leader's evaluation alone decides the write.

use futures::future::join_all;
use portcullis_machine::Guards;
use portcullis_model::TenantId;
use portcullis_node::{CheckQuery, Freshness, Right, WriteError, WriteRequest, Written};

use super::CallContext;
use crate::{Error, error};

impl CallContext {
    /// Requires `check`, because the result of a guard is a decision.
    pub(super) async fn check_may_guard(&self, tenant: &TenantId) -> Result<(), Error> {
        if *tenant == TenantId::system() {
            let problem = "this call writes to `system`, which takes no guards: omit them, because the caller's own rights are \
                tested when the write is applied";
            return Err(error::invalid("options.preconditions", problem));
        }
        if !self.has(&[Right::Check], tenant).await? {
            let who = self.admission.actor.person();
            let message = format!("`{who}` lacks the `check` permission in tenant `{tenant}`, which guards require");
            return Err(self.denied(message));
        }
        Ok(())
    }

    /// Like [`Self::write_on_premises`]. Meanwhile, this node checks the guards on its own state for the decision log and for detection.
    pub(super) async fn write_guarded(self, write_request: WriteRequest) -> Result<Written, WriteError> {
        let guards = Guards::among(&write_request.preconditions).into_iter().flat_map(|guards| &guards.checks);
        let is_recorded = self.decisions.is_on() || self.denials.is_some();
        let queries: Vec<CheckQuery> = guards.filter(|_| is_recorded).map(CheckQuery::from).collect();
        let (call, tenant) = (self.clone(), write_request.tenant.clone());
        let (call, tenant) = (&call, &tenant);
        let record = |query| async move {
            let checked = call.node.checks().check_unmetered(Freshness::MinimizeLatency, tenant, query, call.deadline);
            if let Ok((answer, served)) = checked.await {
                call.record(tenant, query, &answer, &served);
                call.note_denial(tenant, query, &answer, &served);
            }
        };
        // All of them begin before the write, which may change their answers.
        let recorded = join_all(queries.iter().map(record));
        tokio::join!(biased; recorded, self.write_on_premises(write_request)).1
    }
}
