//! Authorization of callers. Rights are checked in the `system` tenant with the same freshness as any other check: once
//! a key or right is revoked, no node honours it.
//!
//! A right over a tenant is a permission on that tenant's object, or on the object for `system`, which applies to all
//! tenants. A caller acting on behalf of another subject has that subject's rights, and needs only the right to act for
//! it.

mod blocks;
mod credential;
mod error;
mod named;
mod suspension;

use std::cell::{Cell, RefCell};
use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use portcullis_consensus::ReadWatermark;
use portcullis_eval::{self as eval, Bounds, Budget, KeyBinding, Query, Scratch, Snapshot};
use portcullis_lease::{Fault, Faults};
use portcullis_machine::{Precondition, key_object};
use portcullis_model::{
    Actor, Clock, Context, GrantId, KeyId, Object, Permission, PermissionName, RelationName, Revision, Right, RoleId,
    Subject, TenantId, Timestamp, Verified,
};
use tokio::time::Instant;

pub use self::credential::{Credential, Party};
pub use self::error::RightsError;
use crate::facets::Auth;
use crate::read::check::{CheckError, eval_context};
use crate::read::decide::{DecideError, Evaluated, ReadContext};
use crate::read::over::over;
use crate::read::view::{Freshness, Served, ServedBy};
use crate::type_erased::TypeErased;
use crate::write::propose::WriteError;

thread_local! {
    /// Separate from the scratch memory of checks, which may already be borrowed.
    static SCRATCH: RefCell<Scratch> = RefCell::default();
}

/// The expiry of an authorization that never expires.
const NEVER: Timestamp = Timestamp(i64::MAX);
/// The expiry of an authorization that may end at any time.
const ANY_TIME: Timestamp = Timestamp(i64::MIN);

/// An authorization request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    pub claim: Credential,
    pub on_behalf_of: Option<Object>,
    /// The required rights. The caller needs all of them.
    pub needs: &'static [Right],
    /// The tenant that the rights apply to.
    pub tenant: TenantId,
}

/// An authorized caller.
#[derive(Clone, Debug)]
pub struct Admission {
    pub actor: Actor,
    /// The request and the version that authorized it; `None` on a listener without authentication.
    decided: Option<TypeErased<Decided>>,
}

#[derive(Debug)]
struct Decided {
    request: Arc<Request>,
    served: Served,
    until: Timestamp,
    /// Whether the request was authorized despite a lock or a deactivation in its tenant.
    is_exempt: bool,
}

/// A cached authorization, for repeats of the same request. It holds no reference to the state.
#[derive(Clone, Debug)]
pub struct CachedAdmission {
    actor: Actor,
    request: Arc<Request>,
    counted: ReadWatermark,
    /// It does not expire before this time.
    until: Timestamp,
}

/// Whether a subject holds everything that a role would grant.
#[derive(Clone, Debug)]
pub enum Holding {
    /// It does. A write that relies on this requires that no access in the tenant has been lost since. In `system`,
    /// [`Auth::rights_unchanged`] covers that.
    All(Option<Precondition>),
    /// It does not.
    Less,
    /// The role does not exist at this revision. No subject is assumed to hold what it may grant later.
    NoRole(Revision),
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Finding {
    Allowed(Actor),
    KeyUnknown(KeyId),
    KeyNarrow(KeyId, Right),
    Outdated(Object),
    Expired(Object),
    Missing(Object, Right),
    Locked(Object),
}

impl Admission {
    /// Accepts the caller's stated identity, on a listener without authentication.
    pub fn assumed(caller: Subject) -> Self {
        Self { actor: Actor { caller, on_behalf_of: None, verified: Verified::Assumed }, decided: None }
    }

    /// Returns a cache entry for [`Auth::admit_cached`], or `None` if the result cannot be cached. The token
    /// verifier must still check that a token is valid, because its issuer may have revoked a key.
    pub fn cached(&self) -> Option<CachedAdmission> {
        let Decided { request, served, until, .. } = &**self.decided.as_ref()?;
        if *until <= ANY_TIME {
            return None;
        }
        let counted = served.counted?;
        Some(CachedAdmission { actor: self.actor.clone(), request: Arc::clone(request), counted, until: *until })
    }

    /// Returns the revision that authorized the caller; `None` on a listener without authentication.
    pub fn revision(&self) -> Option<Revision> {
        self.decided.as_ref().map(|decided| decided.served.view.revision)
    }

    /// Returns whether the caller is authenticated.
    pub fn is_proven(&self) -> bool {
        self.decided.is_some()
    }

    /// Returns the verified attributes of the caller's credential.
    pub fn identity(&self) -> Context {
        match self.claim() {
            Some(Credential::Proven { context, .. }) => context.clone(),
            Some(Credential::Key(..)) | None => Context::default(),
        }
    }

    /// Returns the tenant that the caller was authorized for; `None` on a listener without authentication.
    pub fn tenant(&self) -> Option<&TenantId> {
        self.decided.as_ref().map(|decided| &decided.request.tenant)
    }

    /// Returns the groups that the caller's credential gives to the acting subject. There are none when it acts for another.
    pub fn groups(&self) -> &[Object] {
        if self.actor.on_behalf_of.is_none() { self.token_groups() } else { &[] }
    }

    /// Returns the groups in the caller's token, also if it acts for another subject.
    pub fn token_groups(&self) -> &[Object] {
        match self.claim() {
            Some(Credential::Proven { groups, .. }) => groups,
            Some(Credential::Key(..)) | None => &[],
        }
    }

    /// Returns the other party of an agent's token. For a caller of the API, that is the agent's user.
    pub fn other_party(&self) -> Option<&Party> {
        self.claim()?.other_party()
    }

    /// Returns the caller's credential; `None` on a listener without authentication.
    pub fn claim(&self) -> Option<&Credential> {
        self.decided.as_ref().map(|decided| &decided.request.claim)
    }
}

impl CachedAdmission {
    /// Moves the watermark to that of an admission that [`Auth::admit_cached`] returned for this entry.
    pub fn advance(&mut self, admission: &Admission) {
        self.counted = admission.decided.as_ref().and_then(|decided| decided.served.counted).unwrap_or(self.counted);
    }
}

impl<'n> Auth<'n> {
    pub fn admit(self, request: Request, deadline: Instant) -> BoxFuture<'n, Result<Admission, RightsError>> {
        // Boxed for the same reason as `write`.
        self.authorize(request, deadline).boxed()
    }

    /// Returns the precondition for a caller's writes: no caller has lost a right since this one was authorized.
    pub fn rights_unchanged(self, admission: &Admission) -> Option<Precondition> {
        Some(Precondition::RightsSince(self.authorized_through(&admission.decided.as_ref()?.served)))
    }

    fn authorized_through(self, Served { view, counted, overtaken, .. }: &Served) -> Revision {
        let through =
            counted.or(*overtaken).map(|counted| self.node.group.authorized_through(view.revision.0, counted));
        through.map_or(view.revision, Revision)
    }

    /// Reuses a cached authorization. Returns `None` if it must be re-evaluated because it may have been revoked or has
    /// expired.
    pub fn admit_cached(self, cached: &CachedAdmission) -> Option<Admission> {
        let CachedAdmission { actor, request, counted, until } = cached;
        let (began, _) = self.node.group.begin_read().ok()?;
        let last = self.node.group.emit().ok()?;
        let now = self.node.wall();
        if last.may_revoke(*counted, &TenantId::system())
            || now.latest() >= *until
            || self.node.shards().may_be_deleted()
            || !self.stays_unsuspended(request, actor, &last, *counted)
        {
            return None;
        }
        if let Credential::Key(id, _) = &request.claim {
            self.node.process.uses.note(*id, now.reading);
        }
        let served = Served::by_lease(&began, &last, ServedBy::Lease, last.counted());
        let decided = Decided { request: Arc::clone(request), served, until: *until, is_exempt: false };
        Some(Admission { actor: actor.clone(), decided: Some(decided.into()) })
    }

    async fn authorize(self, request: Request, deadline: Instant) -> Result<Admission, RightsError> {
        let system = TenantId::system();
        if request.claim.other_party().is_some() {
            // The agent could otherwise take its user's name, and the user could approve its own request through the agent.
            let mut used =
                request.needs.iter().copied().chain(request.on_behalf_of.is_some().then_some(Right::Impersonate));
            if let Some(right) = used.find(|right| matches!(right, Right::Impersonate | Right::Review)) {
                return Err(RightsError::Delegated(right));
            }
        }
        let evaluate = |read_context: &ReadContext<'_>| {
            let value = self.find(read_context, &request, deadline)?;
            let allows = matches!(value.0, Finding::Allowed(_));
            Ok(Evaluated { value, allows })
        };
        let ((found, until), served) =
            self.node.checks().decide(Freshness::Linearizable, &system, deadline, evaluate).await?;
        match found {
            Finding::Allowed(actor) => {
                if self.node.shards().may_be_deleted() {
                    self.node.shards().require_listed(deadline).await?;
                }
                let is_exempt = self.check_suspension(&request, &actor, &served, deadline).await?;
                // An exemption rests on further rights, whose expiry is unknown, so it is not cached.
                let until = if is_exempt { ANY_TIME } else { until };
                if let Credential::Key(id, _) = &request.claim {
                    self.node.process.uses.note(*id, self.node.wall().reading);
                }
                let decided = Decided { request: request.into(), served, until, is_exempt };
                Ok(Admission { actor, decided: Some(decided.into()) })
            }
            Finding::KeyUnknown(id) => Err(RightsError::KeyUnknown(id)),
            Finding::Outdated(who) => Err(RightsError::Outdated(who)),
            Finding::Expired(who) => Err(RightsError::Expired(who)),
            Finding::KeyNarrow(id, right) => Err(RightsError::KeyNarrow { id, right }),
            Finding::Missing(who, right) => Err(RightsError::Missing { who, right, tenant: request.tenant }),
            Finding::Locked(who) => Err(RightsError::Locked(who, request.tenant)),
        }
    }

    pub async fn admit_again(self, admission: &Admission, deadline: Instant) -> Result<Admission, RightsError> {
        match &admission.decided {
            Some(decided) => self.admit((*decided.request).clone(), deadline).await,
            None => Ok(admission.clone()),
        }
    }

    /// Re-authorizes the same request once `revision` is published or delayed.
    pub async fn readmit_after(
        self,
        admission: &Admission,
        revision: Revision,
        deadline: Instant,
    ) -> Result<Admission, WriteError> {
        let reached = self.node.group.unless_cut_off(self.node.group.wait_reached(revision.0, deadline)).await;
        reached.map_err(crate::ViewError::from)?;
        Ok(self.admit_again(admission, deadline).await?)
    }

    /// Authorizes the same caller for other rights or another tenant.
    pub async fn admit_to(
        self,
        admission: &Admission,
        needs: &'static [Right],
        tenant: TenantId,
        deadline: Instant,
    ) -> Result<Admission, RightsError> {
        let on_behalf_of = admission.decided.as_ref().and_then(|decided| decided.request.on_behalf_of.clone());
        self.admit_as(admission, on_behalf_of, needs, tenant, deadline).await
    }

    /// Like [`Auth::admit_to`], for the same caller acting for `on_behalf_of`.
    pub async fn admit_as(
        self,
        admission: &Admission,
        on_behalf_of: Option<Object>,
        needs: &'static [Right],
        tenant: TenantId,
        deadline: Instant,
    ) -> Result<Admission, RightsError> {
        match admission.claim().cloned() {
            Some(claim) => self.admit(Request { claim, on_behalf_of, needs, tenant }, deadline).await,
            None => Ok(admission.clone()),
        }
    }

    /// Revalidates a caller's authorization just before a response is sent.
    pub fn revalidate_admission(self, admission: &Admission, deadline: Instant) -> bool {
        let Some(decided) = &admission.decided else { return true };
        let allowed = Finding::Allowed(admission.actor.clone());
        self.node.checks().revalidate(&decided.served, &TenantId::system(), |read_context| {
            self.find(read_context, &decided.request, deadline).is_ok_and(|(found, _)| found == allowed)
        }) && self.revalidate_suspension(decided, &admission.actor)
    }

    /// Returns whether a subject holds a right over a tenant now and, if `until` is given, keeps it up to that time.
    pub fn holds_right(
        self,
        (who, groups): (&'n Object, &'n [Object]),
        right: Right,
        tenant: &'n TenantId,
        until: Option<Timestamp>,
        deadline: Instant,
    ) -> BoxFuture<'n, Result<bool, DecideError>> {
        let evaluate = move |read_context: &ReadContext<'_>| {
            let system = TenantId::system();
            let (stored, overlay) = read_context.tenant(&system)?;
            let is_late = || Instant::now() >= deadline;
            let budget = Budget::new(&is_late);
            let ends = Cell::new(NEVER);
            let holds = |clock| {
                over!(stored, overlay, |snapshot| {
                    Authorizer { snapshot, clock, budget: &budget, until: &ends }.holds(who, groups, right, tenant)
                })
            };
            let mut value = holds(read_context.now(self.node))?.decided().ok_or(CheckError::Undecided)?;
            if value && let Some(until) = until {
                value = holds(just_before(until))?.lower;
            }
            Ok(Evaluated { value, allows: value })
        };
        async move {
            Ok(self.node.checks().decide(Freshness::Linearizable, &TenantId::system(), deadline, evaluate).await?.0)
        }
        .boxed()
    }

    /// Returns whether a subject holds, by grants, all that a role gives on a scope, and keeps it up to `until` if that is given.
    /// A grant with a limit on its uses does not count, because any use may end it.
    pub fn holds_role(
        self,
        who: &'n Subject,
        tenant: &'n TenantId,
        given: (&'n RoleId, &'n Object),
        until: Option<Timestamp>,
        deadline: Instant,
    ) -> BoxFuture<'n, Result<Holding, DecideError>> {
        self.covers(who, tenant, given.0, given.1, until, deadline).boxed()
    }

    async fn covers(
        self,
        who: &Subject,
        tenant: &TenantId,
        role: &RoleId,
        scope: &Object,
        until: Option<Timestamp>,
        deadline: Instant,
    ) -> Result<Holding, DecideError> {
        let nothing = Context::default();
        let is_unlimited = |grant: &GrantId| {
            let terms = self.node.reader.present().and_then(|present| present.terms(tenant, grant));
            terms.is_ok_and(|terms| terms.is_none_or(|terms| terms.uses_left.is_none()))
        };
        let evaluate = |read_context: &ReadContext<'_>| {
            let (stored, overlay) = read_context.tenant(tenant)?;
            let is_late = || Instant::now() >= deadline;
            let budget = Budget::new(&is_late);
            let covers = |clock| {
                over!(stored, overlay, |snapshot| {
                    eval::covers_by(snapshot, who, role, scope, &is_unlimited, eval_context(clock, &nothing), &budget)
                        .map(|coverage| (coverage, snapshot.role(role).is_some()))
                })
            };
            let (coverage, exists) = covers(read_context.now(self.node))?;
            let mut is_all = coverage.decided().ok_or(CheckError::Undecided)?;
            if is_all && let Some(until) = until {
                is_all = covers(just_before(until))?.0.lower;
            }
            Ok(Evaluated { value: (exists, is_all), allows: is_all })
        };
        let ((exists, is_all), served) =
            self.node.checks().decide(Freshness::Linearizable, tenant, deadline, evaluate).await?;
        let checked_at = served.view.revision;
        let is_guarded = *tenant != TenantId::system();
        Ok(match (exists, is_all) {
            (false, _) => Holding::NoRole(checked_at),
            (true, false) => Holding::Less,
            (true, true) => Holding::All(is_guarded.then(|| Precondition::HoldingsSince(tenant.clone(), checked_at))),
        })
    }

    /// Evaluates an authorization request, and returns the result with its earliest possible expiry.
    fn find(
        self,
        read_context: &ReadContext<'_>,
        request: &Request,
        deadline: Instant,
    ) -> Result<(Finding, Timestamp), CheckError> {
        let system = TenantId::system();
        let (stored, overlay) = read_context.tenant(&system)?;
        let is_late = || Instant::now() >= deadline;
        let clock = read_context.now(self.node);
        let budget = Budget::new(&is_late);
        let until = Cell::new(NEVER);
        if let Credential::Proven { subject, issued, expires, .. } = &request.claim {
            for subject in std::iter::once(subject).chain(request.claim.other_party().map(|party| &party.subject)) {
                if read_context
                    .not_before(self.node, subject)?
                    .is_some_and(|time| issued.is_none_or(|issued| issued < time))
                {
                    return Ok((Finding::Outdated(subject.clone()), NEVER));
                }
            }
            if expires.is_some_and(|expires| clock.latest() >= expires) {
                return Ok((Finding::Expired(subject.clone()), NEVER));
            }
            until.set(expires.unwrap_or(NEVER));
        }
        let found = over!(stored, overlay, |snapshot| Authorizer { snapshot, clock, budget: &budget, until: &until }
            .find(request, self.node.process.faults))?;
        Ok((found.ok_or(CheckError::Undecided)?, until.get()))
    }
}

/// Evaluates authorization against one snapshot of the `system` tenant.
struct Authorizer<'a, S> {
    snapshot: &'a S,
    clock: Clock,
    budget: &'a Budget<'a>,
    /// The earliest possible expiry of anything read so far.
    until: &'a Cell<Timestamp>,
}

impl<S: Snapshot> Authorizer<'_, S> {
    /// Evaluates a request; `None` while the result is changing.
    fn find(&self, request: &Request, faults: Faults) -> Result<Option<Finding>, eval::Error> {
        let (caller, groups, verified) = match &request.claim {
            Credential::Proven { subject, groups, verified, .. } => (subject.clone(), groups.as_slice(), *verified),
            Credential::Key(id, key) => match self.whose(*id, key, request) {
                Some(Ok(subject)) => {
                    // A lock, a deactivation or a block may name the key instead of its owner.
                    if self.snapshot.has_locks() && !faults.has(Fault::KeyLockIgnored) {
                        match self.lacks(&key_object(*id), &[], &[], &request.tenant)? {
                            Lacks::Nothing => {}
                            Lacks::Unclear => return Ok(None),
                            Lacks::Everything(key) | Lacks::This(key, _) => return Ok(Some(Finding::Locked(key))),
                        }
                    }
                    (subject, [].as_slice(), Verified::ApiKey(*id))
                }
                Some(Err(finding)) => return Ok(Some(finding)),
                None => return Ok(None),
            },
        };
        if let Some(party) = request.claim.other_party() {
            match self.lacks(&party.subject, &party.groups, &[], &request.tenant)? {
                Lacks::Nothing => {}
                Lacks::Unclear => return Ok(None),
                Lacks::Everything(who) | Lacks::This(who, _) => return Ok(Some(Finding::Locked(who))),
            }
        }
        let lacks = match &request.on_behalf_of {
            None => self.lacks(&caller, groups, request.needs, &request.tenant)?,
            Some(other) => match self.lacks(&caller, groups, &[Right::Impersonate], &request.tenant)? {
                Lacks::Nothing => self.lacks(other, &[], request.needs, &request.tenant)?,
                lacks @ (Lacks::Everything(_) | Lacks::This(..) | Lacks::Unclear) => lacks,
            },
        };
        Ok(match lacks {
            Lacks::Unclear => None,
            Lacks::This(who, right) => Some(Finding::Missing(who, right)),
            Lacks::Everything(who) => Some(Finding::Locked(who)),
            Lacks::Nothing => Some(Finding::Allowed(Actor {
                caller: Subject::Object(caller),
                on_behalf_of: request.on_behalf_of.clone().map(Subject::Object),
                verified,
            })),
        })
    }

    /// Returns an API key's owner, if the key is valid and its scope covers the required rights, including
    /// impersonation if requested.
    fn whose(
        &self,
        id: KeyId,
        key: &Object,
        Request { needs, on_behalf_of, .. }: &Request,
    ) -> Option<Result<Object, Finding>> {
        let purpose = |right: Right| Permission { object_type: Right::object_type(), name: right.permission() };
        // Any right will do for finding the key's owner.
        let first = purpose(needs.first().copied().unwrap_or(Right::Check));
        let Some(KeyBinding { of, counts, end, .. }) = eval::key_binding(self.snapshot, key, &first, self.clock) else {
            return Some(Err(Finding::KeyUnknown(id)));
        };
        self.until.set(self.until.get().min(end.unwrap_or(NEVER)));
        if !counts.decided()? {
            return Some(Err(Finding::KeyUnknown(id)));
        }
        for right in needs.iter().chain(on_behalf_of.is_some().then_some(&Right::Impersonate)) {
            let serves = eval::key_binding(self.snapshot, key, &purpose(*right), self.clock)
                .map(|key_binding| key_binding.serves);
            if !serves.unwrap_or(Bounds::NO).decided()? {
                return Some(Err(Finding::KeyNarrow(id, *right)));
            }
        }
        Some(Ok(of))
    }

    /// Returns the first right that a subject lacks over a tenant. A locked subject lacks all rights, whatever their
    /// source, and is refused even if none is required.
    fn lacks(&self, who: &Object, groups: &[Object], needs: &[Right], tenant: &TenantId) -> Result<Lacks, eval::Error> {
        let scope = Right::scope(tenant);
        for subject in subjects(who, groups) {
            let locked = eval::locked(self.snapshot, (&subject, &scope), Some(self.clock), self.budget)?;
            match locked.decided() {
                Some(false) => {}
                Some(true) => return Ok(Lacks::Everything(who.clone())),
                None => return Ok(Lacks::Unclear),
            }
        }
        for right in needs {
            match self.holds(who, groups, *right, tenant)?.decided() {
                Some(true) => {}
                Some(false) => return Ok(Lacks::This(who.clone(), *right)),
                None => return Ok(Lacks::Unclear),
            }
        }
        Ok(Lacks::Nothing)
    }

    fn holds(&self, who: &Object, groups: &[Object], right: Right, tenant: &TenantId) -> Result<Bounds, eval::Error> {
        self.holds_named(who, groups, &right.permission(), tenant)
    }

    fn holds_named(
        &self,
        who: &Object,
        groups: &[Object],
        permission: &PermissionName,
        tenant: &TenantId,
    ) -> Result<Bounds, eval::Error> {
        let nothing = Context::default();
        let mut coverage = Bounds::NO;
        for subject in subjects(who, groups) {
            for scope in [Right::scope(tenant), Right::scope(&TenantId::system())] {
                let query = Query { subject: &subject, permission, resource: &scope };
                let now = eval_context(self.clock, &nothing);
                let outcome = SCRATCH
                    .with_borrow_mut(|scratch| eval::check_with(scratch, self.snapshot, query, now, self.budget))?;
                coverage = coverage.or(outcome.bounds);
                if outcome.ends {
                    // The expiring grant and its expiry time are unknown.
                    self.until.set(ANY_TIME);
                }
                if coverage.lower {
                    return Ok(coverage);
                }
            }
        }
        Ok(coverage)
    }
}

/// Returns the last moment of something that ends at `end`.
fn just_before(end: Timestamp) -> Clock {
    Clock { reading: end.minus_ms(1), error_ms: 0 }
}

/// Returns the subjects through which a caller holds rights: itself, and the member usersets of its credential's
/// groups.
fn subjects(who: &Object, groups: &[Object]) -> impl Iterator<Item = Subject> {
    let members = RelationName::new("member").expect("INVARIANT: the name matches the grammar");
    let of_groups =
        groups.iter().map(move |group| Subject::Userset { object: group.clone(), relation: members.clone() });
    std::iter::once(Subject::Object(who.clone())).chain(of_groups)
}

/// The rights that a subject lacks.
enum Lacks {
    Nothing,
    Everything(Object),
    This(Object, Right),
    /// The result is changing.
    Unclear,
}
