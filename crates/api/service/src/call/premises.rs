//! What a call relies on: its caller's rights, and the facts that its handler read in order to decide.
//!
//! INVARIANT: every write of a call carries all of the call's premises as preconditions. [`CallContext::has`] is the only way to test a
//! right, and makes it a premise. A handler that decides on stored data either copies it into its command, which compares it, or
//! names it with [`CallContext::rely_on`].

use std::sync::{Mutex, MutexGuard, PoisonError};

use portcullis_machine::{Fact, Observed, Outcome, Precondition, Refusal};
use portcullis_model::{Revision, RoleId, Subject, TenantId};
use portcullis_node::{Admission, Freshness, Right, RightsError, WriteError, WriteRequest, Written};
use tokio::time::Instant;

use super::CallContext;
use crate::auth::RequestedGrant;
use crate::{Error, error};

/// Maximum number of privilege-escalation checks for one write while access is concurrently revoked in the tenant. Each
/// attempt costs a log entry.
const ESCALATION_CHECKS_MAX: usize = 8;
/// How long a write may wait for its turn before it is authorized again.
const AUTHORIZATION_AGE_MAX: std::time::Duration = std::time::Duration::from_millis(10);

/// Something that must still be true when a write is applied.
#[derive(Clone)]
pub(crate) enum Premise {
    /// The caller has rights besides those that admitted the call.
    Rights(Admission),
    /// The caller holds what it grants.
    Gives(RequestedGrant),
    /// The caller's credential covers all permissions of a role.
    KeyCovers(RoleId),
    /// The caller may lock or deactivate this target in a tenant: it administers the tenant, or no administrator is affected.
    Restricts(TenantId, Subject),
    /// A fact is as it was read.
    Observed(Observed),
}

/// The premises of a call. A check has none, and then nothing is allocated.
#[derive(Default)]
pub(super) struct Premises(Mutex<Vec<Premise>>);

impl Premises {
    fn lock(&self) -> MutexGuard<'_, Vec<Premise>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn all(&self) -> Vec<Premise> {
        self.lock().clone()
    }
}

impl Clone for Premises {
    fn clone(&self) -> Self {
        Self(Mutex::new(self.all()))
    }
}

impl CallContext {
    /// Adds a premise to the writes of this call, and of the copies that are made of it from now on.
    pub(crate) fn assume(&self, premise: Premise) {
        self.premises.lock().push(premise);
    }

    /// Makes the call's writes depend on a fact that it read. If that changes first, they fail with `RIGHTS_CHANGING`: see
    /// [`CallContext::replanning`].
    pub(crate) fn rely_on(&self, tenant: &TenantId, fact: Fact) {
        self.assume(Premise::Observed(Observed { tenant: tenant.clone(), fact }));
    }

    /// Returns whether the caller has `rights` in `tenant`. If it does, the call's writes depend on that.
    pub(crate) async fn has(&self, rights: &'static [Right], tenant: &TenantId) -> Result<bool, Error> {
        match self.node.auth().admit_to(&self.admission, rights, tenant.clone(), self.deadline).await {
            Ok(admission) => {
                self.assume(Premise::Rights(admission));
                Ok(true)
            }
            Err(problem) if problem.is_denial() => Ok(false),
            Err(problem) => Err(self.record_failure(error::rights(&problem))),
        }
    }

    pub(crate) async fn require(&self, rights: &'static [Right], tenant: &TenantId) -> Result<(), Error> {
        self.assume(Premise::Rights(self.clone().needing(rights, tenant).await?.admission));
        Ok(())
    }

    /// Returns whether the response to a write may show more of a record than the caller sent. It cannot fail, because the write
    /// has committed.
    pub(crate) async fn may_read(&self, tenant: &TenantId) -> bool {
        self.node.auth().admit_to(&self.admission, &[Right::Read], tenant.clone(), self.deadline).await.is_ok()
    }

    /// Returns whether the caller's credential covers all permissions of `role`. An API key may be restricted to fewer.
    pub(crate) async fn key_covers(&self, role: &RoleId) -> Result<bool, Error> {
        let covers =
            self.clone().key_holds(role).await.map_err(|problem| self.record_failure(error::decide(&problem)))?;
        if covers {
            self.assume(Premise::KeyCovers(role.clone()));
        }
        Ok(covers)
    }

    /// Fails unless the caller still has its rights now that `revision` is read. A read can wait for a revision that does not exist
    /// yet, and by then the rights may have ended, or the name may be another tenant's.
    pub(crate) async fn confirm_rights_at(&self, revision: Revision) -> Result<(), Error> {
        if self.admission.revision().is_none_or(|admitted| revision <= admitted) {
            return Ok(());
        }
        let further = self.premises.all().into_iter().filter_map(|premise| match premise {
            Premise::Rights(admission) => Some(admission),
            Premise::Gives(_) | Premise::KeyCovers(_) | Premise::Restricts(..) | Premise::Observed(_) => None,
        });
        let admissions: Vec<Admission> = further.chain([self.admission.clone()]).collect();
        for admission in &admissions {
            let again = self.node.auth().admit_again(admission, self.deadline).await;
            again.map_err(|problem| self.record_failure(error::rights(&problem)))?;
        }
        Ok(())
    }

    /// Runs a handler that reads and then writes, and runs it again for as long as what it read changes before its write.
    pub(crate) async fn replanning<R, F: Future<Output = Result<R, Error>>>(
        &self,
        handle: impl Fn(CallContext) -> F,
    ) -> Result<R, Error> {
        let mut call = self.clone();
        loop {
            match handle(call.context()).await {
                Err(error) if error::is_contended(&error) && Instant::now() < self.deadline => {}
                done => return done,
            }
            let visible = call.node.visible();
            call.reauthorize(visible).await.map_err(|problem| self.record_failure(error::write(&problem)))?;
        }
    }

    /// Returns what a write would answer now, and changes nothing.
    pub(crate) async fn dry_run(&self, write_request: WriteRequest) -> Result<Outcome, Error> {
        self.dry_run_at(Freshness::Linearizable, write_request).await
    }

    pub(crate) async fn dry_run_at(
        &self,
        freshness: Freshness,
        mut write_request: WriteRequest,
    ) -> Result<Outcome, Error> {
        write_request.add_parties(&self.admission).map_err(|problem| self.record_failure(error::write(&problem)))?;
        self.clone()
            .preconditions(&write_request.tenant)
            .await
            .map_err(|problem| self.record_failure(error::write(&problem)))?;
        self.node.metering().check_storage(&write_request).map_err(|problem| error::write(&problem))?;
        let decided = self.node.writes().dry_run(write_request, freshness, self.deadline).await;
        decided.map_err(|problem| self.record_failure(error::view(&problem)))?.map_err(|refusal| {
            error::refused(&refusal).with(|details| details.cause = Some(error::Cause::Refused(refusal)))
        })
    }
}

/// Methods that do not depend on the message type, so that they are compiled only once.
impl CallContext {
    /// Executes a write if all premises hold when it is applied. While one may have changed, tests them again and retries.
    pub(super) async fn write_on_premises(mut self, write_request: WriteRequest) -> Result<Written, WriteError> {
        let gives = self.premises.lock().iter().any(|premise| matches!(premise, Premise::Gives(_)));
        if write_request.tenant.as_str() == "system" {
            self.node.auth().check_blocks(&self.admission, &write_request, self.deadline).await?;
        }
        let arrived = Instant::now();
        let _turn = self.node.writes().turn(&write_request, self.deadline).await;
        // An outdated authorization is refused by `apply`. Behind a long command, that is too late to try again.
        if self.reads_locally || arrived.elapsed() > AUTHORIZATION_AGE_MAX {
            let visible = self.node.visible();
            Box::pin(self.reauthorize(visible)).await?;
        }
        let mut attempts = 0;
        let mut last_change = None;
        loop {
            let mut write_request = write_request.clone();
            let preconditions = self.preconditions(&write_request.tenant).await?;
            write_request.preconditions.extend(preconditions);
            self.wait_for_named_tenants(&write_request).await?;
            let writes = self.node.writes();
            let written = match write_request.add_parties(&self.admission) {
                Ok(()) => writes.write_until(write_request, self.in_force, self.deadline).await,
                Err(refused) => Err(refused),
            };
            let Err(WriteError::Refused { refusal: Refusal::RightsChanged(changed), revision }) = written else {
                return written;
            };
            attempts += 1;
            // The refusal may have overtaken `apply`. Only rights can be tested again before the change is applied.
            let must_apply = last_change.replace(changed) == Some(changed) || gives;
            let again = async {
                if must_apply {
                    self.node.reads().source(Freshness::AtLeast(self.token(revision)), self.deadline).await?;
                }
                self.reauthorize(revision).await
            };
            let again = again.await;
            let is_over = Instant::now() >= self.deadline || (gives && attempts == ESCALATION_CHECKS_MAX);
            match again {
                Ok(()) | Err(WriteError::Failed(_) | WriteError::Unproven(_)) if is_over => {
                    return Err(WriteError::RightsChanging);
                }
                again => again?,
            }
        }
    }

    /// Tests all rights that the call relies on again, once `revision` is published or delayed.
    pub(super) async fn reauthorize(&mut self, revision: Revision) -> Result<(), WriteError> {
        self.admission = self.node.auth().readmit_after(&self.admission, revision, self.deadline).await?;
        let mut premises = self.premises.all();
        for premise in &mut premises {
            if let Premise::Rights(admission) = premise {
                *admission = self.node.auth().readmit_after(admission, revision, self.deadline).await?;
            }
        }
        self.premises = Premises(Mutex::new(premises));
        Ok(())
    }

    /// Tests the premises, and returns the preconditions under which they stay true for a write to a tenant.
    async fn preconditions(&self, written: &TenantId) -> Result<Vec<Precondition>, WriteError> {
        let mut admissions = vec![self.admission.clone()];
        let mut preconditions = Vec::new();
        for premise in self.premises.all() {
            match premise {
                Premise::Rights(admission) => admissions.push(admission),
                Premise::Gives(requested) => preconditions.extend(self.check_escalation(&requested).await?),
                // Narrowing a key's role reduces rights, which the precondition of the admission detects.
                Premise::KeyCovers(role) => {
                    if !self.key_holds(&role).await? {
                        return Err(WriteError::RightLost(format!("the API key no longer covers role `{role}`")));
                    }
                }
                Premise::Restricts(tenant, target) => {
                    match self
                        .node
                        .auth()
                        .admit_to(&self.admission, &[Right::Administer], tenant.clone(), self.deadline)
                        .await
                    {
                        Ok(admission) => admissions.push(admission),
                        Err(problem) => preconditions.extend(self.spare_administrators(tenant, target, problem).await?),
                    }
                }
                Premise::Observed(observed) => {
                    if !self.is_true(&observed).await? {
                        return Err(WriteError::RightsChanging);
                    }
                    preconditions.push(Precondition::Observed(Box::new(observed)));
                }
            }
        }
        for admission in &admissions {
            let auth = self.node.auth();
            let mut unsuspended = auth.unsuspended(admission);
            // A write to `system` that names a tenant makes all others wait for that tenant's long command.
            if written.as_str() == "system" && auth.is_beyond_suspension(admission, self.deadline).await? {
                unsuspended.clear();
            }
            for precondition in auth.rights_unchanged(admission).into_iter().chain(unsuspended) {
                if !preconditions.contains(&precondition) {
                    preconditions.push(precondition);
                }
            }
        }
        Ok(preconditions)
    }

    /// Lets a caller that lacks `administer`, as `problem` says, restrict a target that includes no administrator.
    async fn spare_administrators(
        &self,
        tenant: TenantId,
        target: Subject,
        problem: RightsError,
    ) -> Result<Option<Precondition>, WriteError> {
        if !problem.is_denial() {
            return Err(problem.into());
        }
        self.node.reach_fresh(self.deadline).await?;
        let observed = Observed { tenant, fact: Fact::NoAdministrator(target.clone()) };
        if self.is_true(&observed).await? {
            return Ok(Some(Precondition::Observed(Box::new(observed))));
        }
        Err(WriteError::RightLost(format!("restricting `{target}` would suspend an administrator, and {problem}")))
    }

    /// Tests a fact on the rows that this node has. The state machine tests it again, so only a failure needs fresh ones.
    async fn is_true(&self, observed: &Observed) -> Result<bool, WriteError> {
        if self.node.reads().is_true(observed)? {
            return Ok(true);
        }
        self.node.reads().tenant_rows(&observed.tenant, self.deadline).await?;
        Ok(self.node.reads().is_true(observed)?)
    }
}
