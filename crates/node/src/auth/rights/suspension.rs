//! A lock in a tenant suspends its subject's administrative rights over that tenant.
//!
//! Two exceptions keep a lock from being a takeover. Rights held on `tenant:system` stay. An administrator of the tenant is
//! suspended only by a lock that names it, because any writer of relationships can add it to a locked group.

use portcullis_eval::{self as eval, Budget};
use portcullis_model::{Actor, Object, Right, Subject, TenantId, limit};
use tokio::time::Instant;

use super::{Credential, Request, RightsError};
use crate::node::Node;
use crate::read::check::CheckError;
use crate::read::decide::{DecideError, Evaluated, ReadContext};
use crate::read::over::over;
use crate::read::view::Freshness;

/// A placeholder resource, for when only the subject's locks matter.
const NO_RESOURCE: &str = "portcullis:caller";

impl Node {
    /// Fails if a lock suspends a right that the request needs. Returns whether the request needs any right that can be suspended.
    pub(super) async fn check_suspension(
        &self,
        request: &Request,
        actor: &Actor,
        deadline: Instant,
    ) -> Result<bool, RightsError> {
        let Request { claim, on_behalf_of, needs, tenant } = request;
        let only_reads = !needs.is_empty() && needs.iter().all(|right| matches!(right, Right::Check | Right::Read));
        let Subject::Object(caller) = &actor.caller else { return Ok(false) };
        if only_reads || *tenant == TenantId::system() {
            return Ok(false);
        }
        let groups = match claim {
            Credential::Proven { groups, .. } => groups.as_slice(),
            Credential::Key(..) => &[],
        };
        // The state machine refuses a locked reviewer, with an error that names the lock.
        let needs = if *needs == [Right::Review] { &[] } else { *needs };
        match on_behalf_of {
            None if needs.is_empty() => return Ok(false),
            None => self.check_subject((caller, groups), needs, tenant, deadline).await?,
            Some(other) => {
                self.check_subject((caller, groups), &[Right::Impersonate], tenant, deadline).await?;
                self.check_subject((other, &[]), needs, tenant, deadline).await?;
            }
        }
        Ok(true)
    }

    async fn check_subject(
        &self,
        holder: (&Object, &[Object]),
        needs: &[Right],
        tenant: &TenantId,
        deadline: Instant,
    ) -> Result<(), RightsError> {
        let (subject, system) = (Subject::Object(holder.0.clone()), TenantId::system());
        if needs.is_empty() || !self.is_locked(&subject, tenant, deadline).await? {
            return Ok(());
        }
        if self.holds_right(holder, (Right::Administer, tenant), None, deadline).await? {
            let source = self.source(Freshness::Linearizable, deadline).await.map_err(DecideError::from)?;
            let locks = self.locks(&source, tenant, None, limit::LOCKS_MAX).map_err(DecideError::from)?.found.items;
            if !locks.iter().any(|lock| *lock.target.as_subject() == subject) {
                return Ok(());
            }
        }
        for right in needs {
            if !self.holds_right(holder, (*right, &system), None, deadline).await? {
                return Err(RightsError::Suspended(holder.0.clone(), tenant.clone()));
            }
        }
        Ok(())
    }

    async fn is_locked(&self, subject: &Subject, tenant: &TenantId, deadline: Instant) -> Result<bool, DecideError> {
        let resource: Object = NO_RESOURCE.parse().expect("INVARIANT: the name matches the grammar");
        let judge = |ground: &ReadContext<'_>| {
            let (stored, doubts) = ground.tenant(tenant)?;
            let is_late = || Instant::now() >= deadline;
            let (clock, budget) = (Some(ground.now(self)), Budget::new(&is_late));
            let locked = over!(stored, doubts, |snapshot| eval::locked(snapshot, (subject, &resource), clock, &budget));
            let value = match locked {
                Ok(locked) => locked.decided().ok_or(CheckError::Undecided)?,
                Err(error @ (CheckError::DeadlineExceeded | CheckError::Unreadable)) => return Err(error),
                // Data that cannot be evaluated fails closed, but must not keep administrators from repairing it.
                Err(_) => true,
            };
            Ok(Evaluated { value, allows: !value })
        };
        match self.decide(Freshness::Linearizable, tenant, deadline, judge).await {
            Ok((is_locked, _)) => Ok(is_locked),
            Err(DecideError::Check(CheckError::TenantMissing(_))) => Ok(false),
            Err(error) => Err(error),
        }
    }
}
