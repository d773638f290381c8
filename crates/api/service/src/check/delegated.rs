//! Checks for an enforcement point that has other sources of access, and so must be told about locks.

use std::borrow::Cow;

use portcullis_node::{Alternatives, Answer, Decision};
use portcullis_wire as wire;

use crate::call::Call;
use crate::{Error, Guarded, Request, Service};

pub struct DelegatedCheck {
    /// The tenant, or an empty string for the caller's default.
    pub tenant: String,
    pub checks: Alternatives,
}

impl Service {
    /// Decides a request. In the answer, `locked` is set whenever a lock or a deactivation applies.
    pub async fn check_delegated(&self, request: Request<DelegatedCheck>) -> Result<Guarded<Answer>, Error> {
        let (call, DelegatedCheck { tenant, checks }) = Call::new(self, request).await?.split();
        let tenant = wire::tenant(&tenant)?;
        let answered = call.node.checks().check_delegated(&tenant, &checks, call.deadline).await;
        let (query, answered) = match answered {
            Ok((query, answer, served)) => (query, Ok((answer, served))),
            Err(problem) => (Cow::Borrowed(&checks.main), Err(problem)),
        };
        let (answer, served) = call.metered(&tenant, answered)?;
        call.record(&tenant, &query, &answer, &served);
        if answer.locked {
            // Any other denial is routine, so it must not count for the detection rules.
            call.note_denial(&tenant, &query, &answer, &served);
            return Ok(Guarded::denial(answer));
        }
        let is_allowed = answer.decision == Decision::Allow;
        Ok(call.guard(answer, move |node, deadline| {
            node.checks().revalidate_delegated(&served, &tenant, &checks, is_allowed, deadline)
        }))
    }
}
