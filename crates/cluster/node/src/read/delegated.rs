//! Checks for an enforcement point that has other sources of access, such as Kubernetes with its own roles.
//!
//! Such a caller treats a plain denial as "no opinion", and may then allow the request by its own rules. So a denial
//! says whether a lock applies even if nothing here would have allowed access, and one without a lock is revalidated
//! like an allow.

use std::borrow::Cow;
use std::sync::{Arc, Once};

use portcullis_eval::{self as eval, Budget, NodeKey, RelationKey, Snapshot};
use portcullis_model::{Object, TenantId};
use tokio::time::Instant;

use crate::facets::Checks;
use crate::quotas::quota::Load;
use crate::read::check::{Answer, CheckError, CheckQuery, Decision, answer, eval_context, query, settled};
use crate::read::decide::{DecideError, Evaluated, ReadContext};
use crate::read::over::over;
use crate::read::view::{Freshness, Served};

/// The checks of one request. Access is allowed if either allows it.
#[derive(Clone, Debug)]
pub struct Alternatives {
    /// The check whose subject and resource are tested for locks.
    pub main: CheckQuery,
    /// A check for a broader permission, on a resource at or below that of `main`.
    pub fallback: Option<CheckQuery>,
    /// The other objects whose locks deny the request. They never give access.
    pub reach: Option<Arc<dyn Reach>>,
    /// Whether the subject has not authenticated.
    pub is_anonymous: bool,
    /// Whether wildcards give an anonymous subject no access, and a lock on a [listed](Contact::Listed) object denies.
    pub is_strict: bool,
}

/// The objects that a request touches, besides its resource and the scopes of that.
pub trait Reach: std::fmt::Debug + Send + Sync {
    /// Returns how the request touches an object, which is given as `type:id`.
    fn contact(&self, object: &str) -> Option<Contact>;
}

/// How a request touches an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Contact {
    /// It names the object in another way, or changes it.
    Direct,
    /// It reads a collection that contains the object.
    Listed,
}

const DENIED: Answer = Answer {
    decision: Decision::Deny,
    grant: None,
    other_grants: Vec::new(),
    locked: false,
    in_doubt: false,
    visited: 0,
    ends: false,
};

impl Checks<'_> {
    /// Returns the check that allows the request, one on a locked object, or else the main one, with its
    /// linearizable answer. A permission that the schema does not know is denied.
    pub async fn check_delegated<'a>(
        self,
        tenant: &TenantId,
        checks: &'a Alternatives,
        deadline: Instant,
    ) -> Result<(Cow<'a, CheckQuery>, Answer, Served), DecideError> {
        self.node.metering().charge(tenant, Load::Checks(1))?;
        let evaluate = |read_context: &ReadContext<'_>| {
            let value = self.evaluate_delegated(read_context, tenant, checks, deadline)?;
            Ok(Evaluated { allows: !value.1.locked, value })
        };
        let ((query, answer), served) = self.decide(Freshness::Linearizable, tenant, deadline, evaluate).await?;
        Ok((query, answer, served))
    }

    /// Revalidates an answer without a lock just before it is sent: there is still no lock, and an allow still holds.
    pub fn revalidate_delegated(
        self,
        served: &Served,
        tenant: &TenantId,
        checks: &Alternatives,
        is_allowed: bool,
        deadline: Instant,
    ) -> bool {
        self.revalidate(served, tenant, |read_context| {
            let again = self.evaluate_delegated(read_context, tenant, checks, deadline);
            again.is_ok_and(|(_, again)| !again.locked && (!is_allowed || again.decision == Decision::Allow))
        })
    }

    fn evaluate_delegated<'a>(
        self,
        read_context: &ReadContext<'_>,
        tenant: &TenantId,
        checks: &'a Alternatives,
        deadline: Instant,
    ) -> Result<(Cow<'a, CheckQuery>, Answer), CheckError> {
        let main = &checks.main;
        let mut denial = None;
        if let Some(resource) = locked_in_reach(read_context, tenant, checks)? {
            return Ok((Cow::Owned(CheckQuery { resource, ..main.clone() }), Answer { locked: true, ..DENIED }));
        }
        for question in std::iter::once(main).chain(&checks.fallback) {
            let mut answer = match self.evaluate_on(read_context, tenant, question, deadline) {
                Err(CheckError::PermissionUnknown { .. }) => DENIED,
                evaluated => evaluated?,
            };
            if answer.decision == Decision::Allow && checks.is_anonymous {
                match self.evaluate_by_name(read_context, tenant, question, deadline) {
                    by_name if checks.is_strict => answer = by_name?,
                    Ok(by_name) if by_name.decision != Decision::Allow => {
                        static WARNED: Once = Once::new();
                        warn_once(&WARNED, tenant, "a wildcard allowed an anonymous Kubernetes request");
                    }
                    Ok(_) | Err(_) => {}
                }
            }
            if answer.decision == Decision::Allow {
                return Ok((Cow::Borrowed(question), Answer { locked: false, ..answer }));
            }
            denial.get_or_insert(answer);
        }
        let (stored, overlay) = read_context.tenant(tenant)?;
        let extended = read_context.contextual.overlay((stored, overlay), &main.contextual)?;
        let overlay = extended.as_deref().or(overlay);
        let is_late = || Instant::now() >= deadline;
        let now = eval_context(read_context.now(self.node), &main.context);
        let budget = Budget::new(&is_late);
        let ends = (&main.subject, &main.resource);
        let locked = over!(stored, overlay, |snapshot| eval::locked(snapshot, ends, now, &budget))?;
        if locked.decided().is_none() && !read_context.is_certain() {
            return Err(CheckError::Undecided);
        }
        // What remains uncertain depends on a caveat or an expiry, and a lock that may apply does.
        Ok((Cow::Borrowed(main), Answer { locked: locked.upper, ..denial.unwrap_or(DENIED) }))
    }

    fn evaluate_by_name(
        self,
        read_context: &ReadContext<'_>,
        tenant: &TenantId,
        question: &CheckQuery,
        deadline: Instant,
    ) -> Result<Answer, CheckError> {
        let (stored, overlay) = read_context.tenant(tenant)?;
        let extended = read_context.contextual.overlay((stored, overlay), &question.contextual)?;
        let overlay = extended.as_deref().or(overlay);
        let is_late = || Instant::now() >= deadline;
        let now = eval_context(read_context.now(self.node), &question.context);
        let budget = Budget::new(&is_late);
        let outcome = over!(stored, overlay, |snapshot| eval::check_by_name(snapshot, query(question), now, &budget))?;
        answer(read_context, settled(outcome, overlay))
    }
}

/// Returns a locked object that the request touches. It reads every lock on an object, whose number is limited.
fn locked_in_reach(
    read_context: &ReadContext<'_>,
    tenant: &TenantId,
    Alternatives { reach, is_strict, .. }: &Alternatives,
) -> Result<Option<Object>, CheckError> {
    let Some(reach) = reach else { return Ok(None) };
    let (stored, overlay) = read_context.tenant(tenant)?;
    let denies = |name: &str| match reach.contact(name) {
        Some(Contact::Listed) if !is_strict => {
            static WARNED: Once = Once::new();
            warn_once(&WARNED, tenant, "a lock did not stop a Kubernetes list or watch that includes its object");
            false
        }
        contact => contact.is_some(),
    };
    let found = over!(stored, overlay, |snapshot| {
        let locks = snapshot.locks(NodeKey::all_of(RelationKey::NONE));
        let locks = locks.map(|row| (row.certainty.lower, snapshot.name(row.target)));
        Ok::<_, eval::Error>(locks.filter(|(_, name)| denies(name)).max())
    })?;
    match found {
        None => Ok(None),
        Some((true, name)) => name.parse().map(Some).map_err(|_| CheckError::Unreadable),
        Some((false, _)) => Err(CheckError::Undecided),
    }
}

fn warn_once(warned: &Once, tenant: &TenantId, what: &str) {
    warned.call_once(|| tracing::warn!(%tenant, what, "unsafe webhook address: end it with `/authorize/strict`"));
}
