//! Records decisions in the decision log.
//!
//! An allow that the response guard withdraws is also recorded: the decision was made, even though the caller is asked
//! to retry.

use portcullis_decisions::{Answer as Decision, Decided};
use portcullis_model::TenantId;
use portcullis_node::{self as node, Answer, CheckError, CheckQuery, Served};

use crate::call::CallContext;

impl CallContext {
    pub(crate) fn record(&self, tenant: &TenantId, question: &CheckQuery, answer: &Answer, served: &Served) {
        if !self.decisions.is_on() {
            return;
        }
        let (decision, missing) = match &answer.decision {
            node::Decision::Allow => (Decision::Allow, None),
            node::Decision::Deny => (Decision::Deny, None),
            node::Decision::Conditional(missing) => (Decision::Conditional, Some(missing)),
        };
        // Only allows through expiring grants use this. A version that was rebuilt from the history lacks it.
        let created = if answer.ends { served.view.resident.created(tenant) } else { None };
        self.decisions.note(&Decided {
            tenant,
            generation: created.unwrap_or(served.view.revision),
            subject: &question.subject,
            permission: &question.permission,
            resource: &question.resource,
            context: &question.context,
            contextual: &question.contextual,
            answer: decision,
            missing,
            grant: answer.grant.as_ref(),
            other_grants: &answer.other_grants,
            purpose: self.purpose,
            may_expire: answer.ends,
            locked: answer.locked,
            // An uncertain historical result never resolves: repeating the check gives the same denial.
            in_doubt: answer.in_doubt && served.as_of().is_none(),
            revision: served.view.revision,
            as_of: served.as_of(),
            actor: &self.admission.actor,
        });
    }

    /// Records the decisions of a batch, skipping checks that failed.
    pub(super) fn record_all<'a>(
        &self,
        tenant: &TenantId,
        answered: impl Iterator<Item = (&'a CheckQuery, &'a Result<Answer, CheckError>)>,
        served: &Served,
    ) {
        if self.decisions.is_on() {
            answered
                .filter_map(|(question, answer)| Some((question, answer.as_ref().ok()?)))
                .for_each(|(question, answer)| self.record(tenant, question, answer, served));
        }
    }
}
