//! A lock in a tenant suspends its subject's administrative rights over that tenant, and a deactivation suspends all of them.
//!
//! Two exceptions keep a lock from being a takeover. Rights held on `tenant:system` stay. An administrator of the tenant is
//! suspended only by a lock that names it, because any writer of relationships can add it to a locked group.

use futures::future::BoxFuture;
use portcullis_consensus::{ReadWatermark, View};
use portcullis_eval::{self as eval, Bounds, Budget, Snapshot};
use portcullis_machine::{NotSuspended, Precondition, key_object};
use portcullis_model::{Actor, Contextual, KeyId, Object, Right, Subject, TenantId, Timestamp, Verified};
use tokio::time::Instant;

use super::{Admission, Credential, Decided, Party, Request, RightsError};
use crate::CallScope;
use crate::facets::Auth;
use crate::read::check::CheckError;
use crate::read::contextual;
use crate::read::decide::{DecideError, Evaluated, ReadContext};
use crate::read::over::over;
use crate::read::view::{Freshness, Served};
use crate::shards::{self, Location, Reply, Suspect};

/// A subject whose rights a request uses.
struct Holder<'a> {
    subject: &'a Object,
    groups: &'a [Object],
    needs: &'a [Right],
    /// Whether a lock suspends these rights.
    is_lockable: bool,
    /// The API key of the call.
    key: Option<KeyId>,
}

impl<'a> Holder<'a> {
    /// The party uses no right, so it is tested on every call, and only administrators are exempt.
    fn of_party(Party { subject, groups }: &'a Party) -> Self {
        Self::on_every_call(subject, groups)
    }

    fn on_every_call(subject: &'a Object, groups: &'a [Object]) -> Self {
        Self { subject, groups, needs: &[Right::Administer], is_lockable: true, key: None }
    }

    /// Returns whether the holder or its key is deactivated.
    fn deactivated(&self, node: &crate::Node, read_context: &ReadContext<'_>, tenant: &TenantId) -> Bounds {
        let key = self.key.map_or(Bounds::NO, |id| read_context.deactivated(node, tenant, &key_object(id)));
        read_context.deactivated(node, tenant, self.subject).or(key)
    }

    /// Returns whether a restriction on this object names the holder or its key.
    fn is_named(&self, target: &Subject) -> bool {
        matches!(target, Subject::Object(it) if it == self.subject || self.key.is_some_and(|id| *it == key_object(id)))
    }
}

/// Returns the caller and the subject that it acts for, if they use rights over a tenant other than `system`, and the
/// parties of an agent's token. A lock on an agent is meant to stop it, so it spares no reads.
fn holders<'a>(request: &'a Request, actor: &'a Actor) -> impl Iterator<Item = Holder<'a>> {
    let Request { claim, on_behalf_of, needs, tenant } = request;
    let needs: &[Right] = needs;
    let only_reads = !needs.is_empty() && needs.iter().all(|right| matches!(right, Right::Check | Right::Read));
    // A reviewer is a party, which the state machine refuses without the exceptions for administrators.
    let holder = |subject: &'a Object, groups: &'a [Object], needs: &'a [Right]| Holder {
        subject,
        groups,
        needs,
        is_lockable: !only_reads && *needs != [Right::Review],
        key: key_of(actor),
    };
    let groups = match claim {
        Credential::Proven { groups, .. } => groups.as_slice(),
        Credential::Key(..) => &[],
    };
    let both = match (&actor.caller, on_behalf_of) {
        _ if tenant.as_str() == "system" => [None, None],
        (Subject::Object(caller), None) => [Some(holder(caller, groups, needs)), None],
        (Subject::Object(caller), Some(other)) => {
            [Some(holder(caller, groups, &[Right::Impersonate])), Some(holder(other, &[], needs))]
        }
        (Subject::Userset { .. } | Subject::Wildcard(_), _) => [None, None],
    };
    let agent = match claim {
        Credential::Proven { subject, is_agent: true, .. } => Some(Holder::on_every_call(subject, groups)),
        Credential::Proven { .. } | Credential::Key(..) => None,
    };
    let parties = agent.into_iter().chain(claim.other_party().map(Holder::of_party));
    both.into_iter()
        .flatten()
        .filter(|holder| !holder.needs.is_empty())
        .chain(parties.filter(|_| tenant.as_str() != "system"))
}

pub(super) fn key_of(actor: &Actor) -> Option<KeyId> {
    if let Verified::ApiKey(id) = actor.verified { Some(id) } else { None }
}

impl<'n> Auth<'n> {
    /// Returns the preconditions for a caller's writes: its rights have not been suspended since it was authorized.
    pub fn unsuspended(self, admission: &Admission) -> Vec<Precondition> {
        let Some(decided) = admission.decided.as_ref() else { return Vec::new() };
        let Decided { request, served, is_exempt, .. } = &**decided;
        let since = self.authorized_through(served);
        let mut subjects: Vec<Object> = holders(request, &admission.actor).map(|it| it.subject.clone()).collect();
        subjects.dedup();
        if !subjects.is_empty() {
            subjects.extend(key_of(&admission.actor).map(key_object));
        }
        let condition = |subject| {
            let tenant = request.tenant.clone();
            Precondition::NotSuspended(NotSuspended { tenant, subject, since, is_exempt: *is_exempt })
        };
        subjects.into_iter().map(condition).collect()
    }

    /// Returns whether the caller holds the rights that it uses on `tenant:system`, so that no tenant can suspend them.
    pub fn is_beyond_suspension(
        self,
        admission: &'n Admission,
        deadline: Instant,
    ) -> BoxFuture<'n, Result<bool, RightsError>> {
        Box::pin(async move {
            let Some(decided) = &admission.decided else { return Ok(true) };
            let holders: Vec<Holder<'_>> = holders(&decided.request, &admission.actor).collect();
            for holder in &holders {
                if !self.holds_over_system(holder, deadline).await? {
                    return Ok(false);
                }
            }
            Ok(true)
        })
    }

    /// Returns a not-before time, with the freshness of a check.
    pub async fn not_before(self, subject: &Object, deadline: Instant) -> Result<Option<Timestamp>, DecideError> {
        let evaluate = |read_context: &ReadContext<'_>| {
            Ok(Evaluated { value: read_context.not_before(self.node, subject)?, allows: true })
        };
        Ok(self.node.checks().decide(Freshness::Linearizable, &TenantId::system(), deadline, evaluate).await?.0)
    }

    /// Returns a not-before time as published on this node.
    pub fn published_not_before(self, subject: &Object) -> Option<Timestamp> {
        self.node.reader.view().resident.not_before(subject)
    }

    /// Fails if a console session that began at `began` has ended although its credential is valid: the user has a later
    /// not-before time, or is locked or deactivated in `tenant` and not exempt.
    pub fn check_session(
        self,
        admission: &'n Admission,
        tenant: &'n TenantId,
        began: Timestamp,
        deadline: Instant,
    ) -> BoxFuture<'n, Result<(), RightsError>> {
        Box::pin(async move {
            let (Some(decided), Subject::Object(subject)) = (&admission.decided, &admission.actor.caller) else {
                return Ok(());
            };
            let holder = Holder {
                subject,
                groups: admission.groups(),
                needs: &[Right::Administer],
                is_lockable: true,
                key: key_of(&admission.actor),
            };
            let mut holders = vec![holder];
            holders.extend(admission.other_party().map(Holder::of_party));
            for holder in &holders {
                if self.not_before(holder.subject, deadline).await?.is_some_and(|time| began < time) {
                    return Err(RightsError::Outdated(holder.subject.clone()));
                }
                self.check_holder(holder, tenant, &decided.served, deadline).await?;
            }
            Ok(())
        })
    }

    /// Fails if a lock or a deactivation suspends a right that the request needs. Returns whether one covers a holder that is
    /// exempt from it. `served` is the version that authorized the request.
    pub(super) async fn check_suspension(
        self,
        request: &Request,
        actor: &Actor,
        served: &Served,
        deadline: Instant,
    ) -> Result<bool, RightsError> {
        let holders: Vec<Holder<'_>> = holders(request, actor).collect();
        let mut is_exempt = false;
        for holder in &holders {
            is_exempt |= self.check_holder(holder, &request.tenant, served, deadline).await?;
        }
        Ok(is_exempt)
    }

    /// Returns whether the holders of a cached admission, which nothing covered at `counted`, are certainly still not covered.
    pub(super) fn stays_unsuspended(
        self,
        request: &Request,
        actor: &Actor,
        view: &View,
        counted: ReadWatermark,
    ) -> bool {
        let tenant = &request.tenant;
        holders(request, actor).all(|holder| {
            if view.state.resident.is_elsewhere(tenant) {
                return false;
            }
            let read_context = || ReadContext::with_pending(view, tenant, false);
            if holder.is_lockable {
                // Membership of a locked group can depend on the time, so it is evaluated even if nothing was written.
                self.locked(&read_context(), tenant, &holder, &|| false).is_ok_and(|locked| !locked.upper)
            } else {
                let may_end =
                    view.state.resident.tenant(tenant).is_some_and(|it| it.contract_end(holder.subject).is_some());
                !(may_end || view.may_revoke(counted, tenant))
                    || !holder.deactivated(self.node, &read_context(), tenant).upper
            }
        })
    }

    /// Returns whether an admitted caller has certainly not been suspended since. An exempt one relies only on rights in `system`.
    pub(super) fn revalidate_suspension(self, decided: &Decided, actor: &Actor) -> bool {
        let Decided { request, served, is_exempt, .. } = decided;
        let tenant = &request.tenant;
        let is_free = |read_context: &ReadContext<'_>, holder: Holder<'_>| {
            if holder.is_lockable {
                self.locked(read_context, tenant, &holder, &|| false).is_ok_and(|locked| !locked.upper)
            } else {
                !holder.deactivated(self.node, read_context, tenant).upper
            }
        };
        *is_exempt
            || self.node.checks().revalidate(served, tenant, |read_context| {
                holders(request, actor).all(|holder| is_free(read_context, holder))
            })
    }

    async fn check_holder(
        self,
        holder: &Holder<'_>,
        tenant: &TenantId,
        served: &Served,
        deadline: Instant,
    ) -> Result<bool, RightsError> {
        // Asked before the owner, because a recovery that ends in between may give the tenant to another shard.
        let serving = self.node.shards().may_serve(CallScope::Tenant(tenant));
        if self.node.is_root() && !(served.view.resident.owns(tenant) && self.node.reader.view().resident.owns(tenant))
        {
            let placed = self.node.shards().placement(tenant).map_err(DecideError::from)?;
            let transit = served.view.resident.transit(tenant).filter(|transit| transit.stage.is_held());
            // The shard that is asked passes the question on if a move has overtaken this.
            let location = match (transit, placed) {
                (Some(transit), None) => {
                    Some(Location { epoch: transit.tenant_move.id, shard: transit.tenant_move.to })
                }
                (_, placed) => placed.map(|placed| Location { epoch: placed.generation, shard: placed.shard }),
            };
            if let Some(location) = location {
                return self.check_in_shard(holder, tenant, location, deadline).await.map(|()| true);
            }
        }
        // During a recovery, the rows here may lack a lock.
        if let Err(error) = serving {
            return if self.holds_over_system(holder, deadline).await? { Ok(true) } else { Err(error.into()) };
        }
        // Behind a long command, whether a lock covers the holder may stay undecided. An administrator's removal must not wait to
        // find out about a lock that cannot suspend it.
        let may_be_covered = holder.is_lockable && {
            let view = self.node.group.newest();
            let read_context = ReadContext::with_pending(&view, tenant, false);
            match self.locked(&read_context, tenant, holder, &|| Instant::now() >= deadline) {
                Ok(locked) => locked.upper,
                Err(error) => matches!(error, CheckError::Undecided),
            }
        };
        if may_be_covered
            && (self.holds_over_system(holder, deadline).await?
                || self.is_unnamed_administrator(holder, tenant, deadline).await?)
        {
            return Ok(true);
        }
        if !self.is_deactivated(holder, tenant, served, deadline).await? {
            if !holder.is_lockable || !self.is_locked(holder, tenant, deadline).await? {
                return Ok(false);
            }
            if self.is_unnamed_administrator(holder, tenant, deadline).await? {
                return Ok(true);
            }
        }
        if !self.holds_over_system(holder, deadline).await? {
            return Err(RightsError::Suspended(holder.subject.clone(), tenant.clone()));
        }
        Ok(true)
    }

    /// Returns whether the holder has all the rights that it needs on `tenant:system`.
    async fn holds_over_system(self, holder: &Holder<'_>, deadline: Instant) -> Result<bool, RightsError> {
        for right in holder.needs {
            if !self.holds_right((holder.subject, holder.groups), *right, &TenantId::system(), None, deadline).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Like [`Self::check_holder`], in the root for a tenant of another shard. The result must not be cached, because this
    /// replica does not see the tenant change.
    fn check_in_shard<'a>(
        self,
        holder: &'a Holder<'a>,
        tenant: &'a TenantId,
        location: Location,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<(), RightsError>>
    where
        'n: 'a,
    {
        Box::pin(async move {
            let Holder { subject, groups, needs, is_lockable, key } = *holder;
            // The cluster's administrators must not depend on the shard.
            if self.holds_over_system(holder, deadline).await? {
                return Ok(());
            }
            let suspect = Suspect {
                tenant: tenant.clone(),
                subject: subject.clone(),
                groups: groups.to_vec(),
                needs: needs.iter().map(|right| right.as_str().to_owned()).collect(),
                is_lockable,
                key: key.map(key_object),
                location,
            };
            if self.ask_owner(suspect, deadline).await? {
                return Err(RightsError::Suspended(subject.clone(), tenant.clone()));
            }
            Ok(())
        })
    }

    pub(super) async fn ask_owner(self, suspect: Suspect, deadline: Instant) -> Result<bool, RightsError> {
        let shard = suspect.location.shard;
        let reply = self.node.shards().call(shard, shards::Request::IsSuspended(suspect.into()), deadline).await?;
        Ok(reply != Reply::IsSuspended(false))
    }

    /// Answers the root's question about a holder of rights over a tenant, or passes it on to the tenant's shard.
    pub(crate) async fn is_suspended(self, suspect: &Suspect, deadline: Instant) -> Result<bool, RightsError> {
        let shards = self.node.shards();
        let tenant = &suspect.tenant;
        // This asks only about the shard's blocks, whatever has become of the tenant.
        if suspect.needs.is_empty() && self.node.reader.view().resident.is_withheld(tenant) {
            return self.is_suspended_here(suspect, deadline).await;
        }
        loop {
            let location = shards.locate(tenant, Some(suspect.location), false, deadline).await;
            let location = location.map_err(DecideError::from)?;
            if location.shard != self.node.group_id {
                return self.ask_owner(Suspect { location, ..suspect.clone() }, deadline).await;
            }
            // During a recovery, the rows here may be missing or old.
            if shards.may_serve(CallScope::Tenant(tenant)).is_err() {
                return Err(DecideError::from(crate::ViewError::Moving(tenant.clone())).into());
            }
            let residence = shards.residence(tenant);
            let is_suspended = self.is_suspended_here(suspect, deadline).await;
            if shards.residence(tenant) == residence {
                return is_suspended;
            }
        }
    }

    async fn is_suspended_here(self, suspect: &Suspect, deadline: Instant) -> Result<bool, RightsError> {
        let Suspect { tenant, subject, groups, needs, is_lockable, key, location: _ } = suspect;
        // A blocked caller could otherwise give its rights over the tenant to another.
        let source =
            self.node.reads().tenant_rows(&TenantId::system(), deadline).await.map_err(DecideError::from)?.into();
        let blocks = self.node.shards().copy_status(&source).map_err(DecideError::from)?.blocks;
        let is_needed = |right: &Right| needs.iter().any(|name| name == right.as_str());
        let needs: Vec<Right> = Right::ALL.iter().copied().filter(is_needed).collect();
        let key = key.as_ref().and_then(|key| key.key.as_str().parse().ok());
        let holder = Holder { subject, groups, needs: &needs, is_lockable: *is_lockable, key };
        if blocks.iter().any(|block| holder.is_named(block.target.as_subject())) {
            return Ok(true);
        }
        if needs.is_empty() {
            return Ok(false);
        }
        let nothing = |_: &ReadContext<'_>| Ok(Evaluated { value: (), allows: false });
        let ((), served) = self.node.checks().decide(Freshness::Linearizable, tenant, deadline, nothing).await?;
        match self.check_holder(&holder, tenant, &served, deadline).await {
            Err(RightsError::Suspended(..)) => Ok(true),
            checked => checked.map(|_| false),
        }
    }

    /// Returns whether the holder administers the tenant, and no lock or deactivation names it or its key.
    async fn is_unnamed_administrator(
        self,
        holder: &Holder<'_>,
        tenant: &TenantId,
        deadline: Instant,
    ) -> Result<bool, RightsError> {
        if !self.holds_right((holder.subject, holder.groups), Right::Administer, tenant, None, deadline).await? {
            return Ok(false);
        }
        let evaluate = |read_context: &ReadContext<'_>| {
            let may_be_named = read_context.may_restrict_by_name(self.node, tenant, holder.subject)
                || holder.key.is_some_and(|id| read_context.may_restrict_by_name(self.node, tenant, &key_object(id)));
            Ok(Evaluated { value: !may_be_named, allows: !may_be_named })
        };
        if self.node.checks().decide(Freshness::Linearizable, tenant, deadline, evaluate).await?.0 {
            return Ok(true);
        }
        // A pending entry may have lifted the restriction, or been refused.
        Ok(!self.is_named_in_tenant(holder, tenant, deadline).await?)
    }

    async fn is_named_in_tenant(
        self,
        holder: &Holder<'_>,
        tenant: &TenantId,
        deadline: Instant,
    ) -> Result<bool, DecideError> {
        let source = self.node.reads().tenant_rows(tenant, deadline).await?.into();
        let locks = self.node.reads().locks(&source, tenant, None, usize::MAX)?.found.items;
        let mut is_named = locks.iter().any(|lock| holder.is_named(lock.target.as_subject()));
        let contract_end =
            self.node.reader.view().resident.tenant(tenant).and_then(|it| it.contract_end(holder.subject));
        is_named |= contract_end.is_some_and(|end| self.node.wall().latest() >= end);
        for name in [holder.subject.clone()].into_iter().chain(holder.key.map(key_object)) {
            is_named |= self.node.reads().deactivation(&source, tenant, &name)?.found.is_some();
        }
        Ok(is_named)
    }

    async fn is_deactivated(
        self,
        holder: &Holder<'_>,
        tenant: &TenantId,
        served: &Served,
        deadline: Instant,
    ) -> Result<bool, DecideError> {
        // Without a lease, the version is fresh for all tenants, and another read would cost a round trip to the leader.
        if served.counted.is_none() && served.overtaken.is_none() {
            return Ok(holder.deactivated(self.node, &ReadContext::served(served), tenant).upper);
        }
        let evaluate = |read_context: &ReadContext<'_>| {
            let deactivated = holder.deactivated(self.node, read_context, tenant);
            // A contract that may have ended counts as ended.
            let value = if read_context.is_certain() { Some(deactivated.upper) } else { deactivated.decided() };
            let value = value.ok_or(CheckError::Undecided)?;
            Ok(Evaluated { value, allows: !value })
        };
        Ok(self.node.checks().decide(Freshness::Linearizable, tenant, deadline, evaluate).await?.0)
    }

    async fn is_locked(self, holder: &Holder<'_>, tenant: &TenantId, deadline: Instant) -> Result<bool, DecideError> {
        let evaluate = |read_context: &ReadContext<'_>| {
            let value = match self.locked(read_context, tenant, holder, &|| Instant::now() >= deadline) {
                // Without pending writes, what is uncertain depends on a caveat or an expiry, and a lock that may apply does.
                Ok(locked) if read_context.is_certain() => locked.upper,
                Ok(locked) => locked.decided().ok_or(CheckError::Undecided)?,
                Err(CheckError::TenantMissing(_) | CheckError::TenantImporting(_)) => false,
                Err(
                    error @ (CheckError::DeadlineExceeded
                    | CheckError::Unreadable
                    | CheckError::Undecided
                    | CheckError::TenantMoving(_)),
                ) => {
                    return Err(error);
                }
                // Data that cannot be evaluated fails closed, but must not keep administrators from repairing it.
                Err(_) => true,
            };
            Ok(Evaluated { value, allows: !value })
        };
        Ok(self.node.checks().decide(Freshness::Linearizable, tenant, deadline, evaluate).await?.0)
    }

    /// Returns whether a lock or a deactivation in the tenant covers the holder.
    fn locked(
        self,
        read_context: &ReadContext<'_>,
        tenant: &TenantId,
        holder: &Holder<'_>,
        is_late: &dyn Fn() -> bool,
    ) -> Result<Bounds, CheckError> {
        let Holder { subject, groups, key, .. } = holder;
        let is_beyond_locks = |object: &Object| read_context.is_beyond_locks(tenant, object);
        if is_beyond_locks(subject) && key.is_none_or(|id| is_beyond_locks(&key_object(id))) {
            return Ok(holder.deactivated(self.node, read_context, tenant));
        }
        let (stored, overlay) = read_context.tenant(tenant)?;
        let extended =
            contextual::overlay((stored, overlay), &Contextual::memberships(subject, groups.iter().cloned()))?;
        let overlay = extended.as_ref().or(overlay);
        let clock = read_context.now(self.node);
        let budget = Budget::new(is_late);
        let is_locked =
            |who: &Object| over!(stored, overlay, |snapshot| eval::subject_locked(snapshot, who, clock, &budget));
        let mut locked = is_locked(subject)?;
        if let Some(id) = key {
            locked = locked.or(is_locked(&key_object(*id))?);
        }
        // A lock on a group of the token applies even if the schema does not allow that membership.
        let is_final = extended.is_some_and(|overlay| overlay.stays_uncertain());
        Ok(if is_final && locked.upper { Bounds::YES } else { locked })
    }
}
