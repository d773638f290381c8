//! Per-call context: the deadline and the authorized caller.

mod caller;
mod guard;
mod guarded;
mod metadata;
mod preconditions;
mod premises;
pub(crate) mod tenant_reads;

use std::borrow::Borrow;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, TryStreamExt};
use portcullis_call::{DEADLINE_MAX, parse_timeout};
use portcullis_consensus::{Ack, Acked};
use portcullis_decisions::{Log, Purpose};
use portcullis_machine::{Guards, Operation, Output, Precondition, Refusal};
use portcullis_model::{ConsistencyToken, Revision, Subject, TenantId, limit};
use portcullis_node::{
    Admission, CallScope, Freshness, InForce, Node, Part, Right, ServeState, Source, Withheld, WriteError,
    WriteRequest, Written,
};
use portcullis_wire::{self as wire, FieldError, v1};
use tokio::time::Instant;

use crate::auth::Handle;
use crate::auth::refusals::Origin;
use crate::auth::required_permissions::{self, RequiresPermissions};
use crate::check::denials::Denials;
use crate::relationships::fencing;
use crate::shards::routing::{Home, Routed};
use crate::{Code, Error, Request, Service, Stream, Transaction, error, meter, reason};
pub(crate) use caller::Caller;
use preconditions::preconditions;
pub(crate) use premises::Premise;
use premises::Premises;

const TIMEOUT_HEADER: &str = "grpc-timeout";
/// Divisor that gives the share of a call's timeout reserved for sending the response, up to [`ANSWER_TIME_MAX`].
const ANSWER_SHARE: u32 = 10;
const ANSWER_TIME_MAX: Duration = Duration::from_millis(100);

/// An authorized request. It dereferences to its [`CallContext`].
pub struct Call<T> {
    pub(crate) context: CallContext,
    pub message: T,
}

/// The caller and the deadline of an authorized request. It has no message, so that its methods are compiled only once.
#[derive(Clone)]
pub struct CallContext {
    pub(crate) node: Handle,
    pub(crate) admission: Admission,
    pub(crate) deadline: Instant,
    premises: Premises,
    pub(crate) decisions: Log,
    pub(crate) denials: Option<Arc<Denials>>,
    pub(crate) purpose: Option<Purpose>,
    origin: Origin,
    in_force: InForce,
    /// Whether [`Self::source`] returns this node's rows without waiting.
    pub(crate) reads_locally: bool,
    routed: Routed,
}

impl<T: RequiresPermissions> Call<T> {
    /// Authenticates and authorizes a request. Without a `grpc-timeout`, the default check deadline applies.
    pub async fn new(service: &Service, request: Request<T>) -> Result<Self, Error> {
        let Request { headers, connection, mut message } = request;
        let request = Request { headers, connection, message: () };
        let context = CallContext::admit(service, &request, &mut message, deadline(&request)).await?;
        Ok(Self { context, message })
    }

    /// Authenticates and authorizes a message that arrived with the metadata of `request`.
    pub(crate) async fn within(
        service: &Service,
        request: &Request<()>,
        mut message: T,
        deadline: Instant,
    ) -> Result<Self, Error> {
        let context = CallContext::admit(service, request, &mut message, deadline).await?;
        Ok(Self { context, message })
    }

    /// Like [`Call::new`], for streaming methods, which have a longer default deadline.
    pub async fn streamed(service: &Service, request: Request<T>) -> Result<Self, Error> {
        let is_timed = request.headers.contains_key(TIMEOUT_HEADER);
        let mut call = Self::new(service, request).await?;
        if !is_timed {
            call.context.deadline = Instant::now() + Duration::from_millis(limit::STREAM_DEADLINE_MS);
        }
        Ok(call)
    }
}

impl<T> Call<T> {
    /// Wraps a request without authenticating the caller. The handler must authorize the request itself.
    pub(crate) fn unauthenticated(node: &Handle, request: Request<T>, caller: Subject) -> Result<Self, Error> {
        check_serves(node)?;
        let context = CallContext {
            node: node.clone(),
            admission: Admission::assumed(caller),
            deadline: deadline(&request),
            premises: Premises::default(),
            denials: None,
            purpose: None,
            origin: Origin::of(&request),
            decisions: Log::default(),
            in_force: InForce::InAllShards,
            reads_locally: false,
            routed: Routed::ToShard,
        };
        Ok(Self { context, message: request.message })
    }

    pub fn split(self) -> (CallContext, T) {
        (self.context, self.message)
    }

    /// See [`CallContext::needing`].
    pub(crate) async fn needing(self, rights: &'static [Right], tenant: &TenantId) -> Result<Self, Error> {
        Ok(Self { context: self.context.needing(rights, tenant).await?, message: self.message })
    }
}

impl<T> Borrow<CallContext> for Call<T> {
    fn borrow(&self) -> &CallContext {
        &self.context
    }
}

impl<T> Deref for Call<T> {
    type Target = CallContext;

    fn deref(&self) -> &CallContext {
        &self.context
    }
}

impl CallContext {
    async fn admit(
        service: &Service,
        request: &Request<()>,
        message: &mut dyn RequiresPermissions,
        deadline: Instant,
    ) -> Result<Self, Error> {
        check_serves(&service.node)?;
        let is_read = service.is_read(message);
        let is_ready = service.node.shards().serve_state() == ServeState::Ready;
        if !is_ready && !service.is_sharded() && service.may_belong_to_shard(message, &request.headers) {
            Box::pin(service.learn_of_shards(request, message.is_read(), deadline)).await?;
        }
        if let Some(tenant) = message.tenant_field() {
            service.fill_tenant(tenant, &request.headers, request.connection.as_ref(), is_read, deadline).await?;
        }
        if !service.is_sharded() && service.lacks_home(message, &request.headers) {
            Box::pin(service.node.shards().look_for_shards(deadline)).await?;
        }
        let routed = if service.is_sharded() || request.headers.contains_key(wire::SHARD_HEADER) {
            // Boxed so that it does not enlarge the future of every call.
            Box::pin(service.route_message(message, &request.headers, deadline)).await?
        } else {
            Routed::Not
        };
        // The reads about a Raft group, such as `Status`, tell an operator why the version does not rise.
        if !(is_ready || message.is_read() && matches!(message.home(), Home::Selected | Home::Named(_))) {
            Box::pin(service.wait_for_upgrade(deadline)).await?;
        }
        let needed = || required_permissions::needed(message, &request.headers);
        let origin = Origin::of(request).with_message(message);
        let admission = service
            .admit(request, origin, &needed, deadline)
            .await
            .map_err(|error| with_leader_hint(&service.node, error))?;
        let node = service.node.clone();
        let decisions = service.decisions.clone();
        let denials = service.denials.clone();
        let premises = Premises::default();
        let in_force = InForce::InAllShards;
        Ok(Self {
            node,
            admission,
            deadline,
            premises,
            decisions,
            denials,
            purpose: crate::check::purpose::of(message, &request.headers)?,
            origin,
            in_force,
            reads_locally: false,
            routed,
        })
    }

    pub(crate) fn context(&self) -> Self {
        self.clone()
    }

    pub(crate) fn with<T>(&self, message: T) -> Call<T> {
        Call { context: self.clone(), message }
    }

    /// Returns a copy whose writes to `system` do not wait for other shards. [`InForce::Here`] says when that is safe.
    pub(crate) fn in_force_here(&self) -> Self {
        Self { in_force: InForce::Here, ..self.clone() }
    }

    /// Returns the consistency token of a revision at which a tenant satisfies `freshness` and can be read as a snapshot.
    pub async fn snapshot_token(&self, tenant: &TenantId, freshness: Freshness) -> Result<ConsistencyToken, Error> {
        let source = if matches!(freshness, Freshness::Linearizable | Freshness::FailClosed) {
            self.applied_source(Part::Tenant(tenant)).await?
        } else {
            self.whole_source(freshness).await?
        };
        Ok(self.token(source.revision()))
    }

    /// Fails unless a consistency token is from the history of the call's tenant.
    pub async fn validate_token(&self, tenant: &TenantId, token: ConsistencyToken) -> Result<(), Error> {
        let validated = self.node.validate_token(token, tenant, self.deadline).await;
        validated.map_err(|error| self.record_failure(error::view(&error)))
    }

    async fn checked_source(
        &self,
        freshness: Freshness,
        source: Result<Source, portcullis_node::ViewError>,
    ) -> Result<Source, Error> {
        self.check_moves(freshness, source.as_ref().ok())?;
        let source = source.map_err(|error| self.record_failure(error::view(&error)))?;
        self.confirm_rights_at(source.revision()).await?;
        Ok(source)
    }

    /// Fails if a read is from before the call's tenant moved here, or the call was not routed although tenants may have moved.
    fn check_moves(&self, freshness: Freshness, source: Option<&Source>) -> Result<(), Error> {
        let shards = self.node.shards();
        match (&self.routed, freshness, source) {
            (Routed::Not, ..) if shards.has_moved_tenants() || shards.may_serve(CallScope::AnyTenant).is_err() => {
                Err(just_learnt_of_shards())
            }
            (Routed::ToTenant(tenant), Freshness::AtLeast(token), Some(_)) => {
                Ok(shards.require_not_lost(tenant, token)?)
            }
            (Routed::ToTenant(tenant), Freshness::Exactly(token), _) => {
                Ok(shards.require_since_arrival(tenant, token, false)?)
            }
            (Routed::ToTenant(tenant), Freshness::ExactlyAt(_), Some(source)) => {
                Ok(shards.require_since_arrival(tenant, self.token(source.revision()), true)?)
            }
            (Routed::ToTenant(tenant), Freshness::ExactlyAt(time), None) => {
                Ok(shards.require_after_arrival(tenant, time)?)
            }
            _ => Ok(()),
        }
    }

    /// Fails if the tenant does not exist. An empty list would make a misspelt tenant look like one without grants or locks.
    ///
    /// A caller that may not read the tenant must not learn whether it exists, and gets the empty list.
    pub(crate) async fn require_tenant(&self, source: &Source, tenant: &TenantId) -> Result<(), Error> {
        let is_missing = self.node.reads().tenant(source, tenant)?.found.is_none();
        if is_missing && self.has(&[Right::Read], tenant).await? {
            return Err(error::refused(&Refusal::TenantMissing(tenant.clone())));
        }
        Ok(())
    }

    /// Authorizes the call again with a different set of required permissions.
    pub(crate) async fn needing(mut self, rights: &'static [Right], tenant: &TenantId) -> Result<Self, Error> {
        let admitted = self.node.auth().admit_to(&self.admission, rights, tenant.clone(), self.deadline).await;
        self.admission = admitted.map_err(|problem| {
            let error = error::rights(&problem);
            self.origin.refused(&self.node, &self.admission.actor, Some(tenant), &error);
            with_leader_hint(&self.node, error)
        })?;
        Ok(self)
    }

    /// Wraps a stream so that the caller's permissions are rechecked before each message is sent.
    pub(crate) fn while_admitted<M: Send + 'static>(&self, messages: Stream<M>) -> Stream<M> {
        let messages = self.unless_moved(messages);
        if !self.admission.is_proven() {
            return messages;
        }
        let node = Arc::clone(&self.node);
        let admission = self.admission.clone();
        let messages = messages.then(move |message| {
            let node = Arc::clone(&node);
            let admission = admission.clone();
            async move {
                let deadline = Instant::now() + Duration::from_millis(limit::CHECK_DEADLINE_MS);
                check_serves(&node)?;
                node.auth().admit_again(&admission, deadline).await?;
                message
            }
        });
        // The stream ends after the first error.
        Box::pin(until_error(messages))
    }

    /// Keeps a stream from saying that its tenant does not exist when it has moved. The listener repeats such a call only until its
    /// stream begins.
    pub(crate) fn unless_moved<M: Send + 'static>(&self, messages: Stream<M>) -> Stream<M> {
        let began = match &self.routed {
            Routed::ToShard => return messages,
            Routed::ToTenant(tenant) => Some((tenant.clone(), self.node.shards().whereabouts(tenant))),
            Routed::Not => None,
        };
        // A watch must not keep a stopped node alive.
        let node = Arc::downgrade(&self.node);
        Box::pin(messages.map_err(move |error| {
            let is_missing = error.details().reason.as_deref() == Some("TENANT_NOT_FOUND");
            let Some(node) = node.upgrade().filter(|_| is_missing) else { return error };
            match &began {
                Some((tenant, earlier)) if node.shards().whereabouts(tenant).has_moved_since(*earlier) => {
                    error::view(&portcullis_node::ViewError::Moving(tenant.clone()))
                }
                None if node.shards().has_moved_tenants() => just_learnt_of_shards(),
                Some(_) | None => error,
            }
        }))
    }

    /// Executes a write, provided that the caller is still authorized when it is applied.
    pub(crate) fn execute<O: Output>(
        &self,
        write_request: WriteRequest<O>,
    ) -> impl Future<Output = Result<Written<O>, WriteError>> + use<O> {
        self.clone().try_write(write_request.untyped()).map(|written| written?.typed())
    }

    /// Like [`Self::execute`], for a long-running call during which the credential may have expired.
    pub(crate) fn reauthorize_and_execute<O: Output>(
        &self,
        write_request: WriteRequest<O>,
    ) -> BoxFuture<'static, Result<Written<O>, WriteError>> {
        let mut call = self.clone();
        async move {
            let visible = call.node.visible();
            call.reauthorize(visible).await?;
            call.execute(write_request).await
        }
        .boxed()
    }

    /// Executes a write on behalf of the caller.
    pub(crate) async fn write<C: Operation>(
        &self,
        tenant: TenantId,
        options: Option<&v1::WriteOptions>,
        command: C,
    ) -> Result<Written<C::Output>, Error> {
        let write_request = self.write_request(tenant, options, command).await?;
        let to_error = if write_request.idempotency_key.is_some() { error::keyed_write } else { error::write };
        self.execute(write_request).await.map_err(|error| self.record_failure(to_error(&error)))
    }

    /// Executes a write with a generated idempotency key, so that it can be retried during a leader election.
    pub(crate) async fn write_with_new_key<C: Operation>(
        &self,
        tenant: TenantId,
        Transaction { preconditions, metadata }: Transaction,
        command: C,
    ) -> Result<Written<C::Output>, Error> {
        let write_request = WriteRequest {
            tenant,
            actor: self.admission.actor.clone(),
            reason: None,
            idempotency_key: Some(self.node.process().new_key()),
            metadata: self.metadata(metadata, &preconditions)?,
            preconditions,
            ack: Ack::Everywhere,
            proposal: command.proposal(),
        };
        self.check_may_require(&write_request).await?;
        self.execute(write_request).await.map_err(|error| self.record_failure(error::write(&error)))
    }

    pub(crate) fn token(&self, revision: Revision) -> ConsistencyToken {
        ConsistencyToken { group: self.node.group_id(), revision }
    }

    pub(crate) async fn write_request<C: Operation>(
        &self,
        tenant: TenantId,
        options: Option<&v1::WriteOptions>,
        command: C,
    ) -> Result<WriteRequest<C::Output>, Error> {
        let preconditions = preconditions(options)?;
        let write_request = WriteRequest {
            tenant,
            actor: self.admission.actor.clone(),
            reason: wire::reason(options)?,
            idempotency_key: wire::idempotency_key(options)?,
            ack: ack(options)?,
            metadata: self.metadata(wire::metadata(options)?, &preconditions)?,
            preconditions,
            proposal: command.proposal(),
        };
        self.check_may_require(&write_request).await?;
        fencing::check_not_restored(&self.node, &write_request.preconditions)?;
        Ok(write_request)
    }

    /// Requires `read` for a write with preconditions other than guards, because their results reveal the tenant's data.
    pub(crate) async fn check_may_require<O>(&self, write_request: &WriteRequest<O>) -> Result<(), Error> {
        let WriteRequest { tenant, preconditions, actor, proposal, .. } = write_request;
        // A shard stamps its copy of `system` with its own revisions, which callers never see.
        if preconditions.iter().any(|it| matches!(it, Precondition::At(..)))
            && *tenant == TenantId::system()
            && !self.node.is_root()
            && !proposal.command().belongs_to_root(tenant)
        {
            let problem = "a shard executes this call, and cannot compare a revision of `system`: omit `AT_REVISION`";
            return Err(error::invalid("options.preconditions", problem));
        }
        if Guards::among(preconditions).is_some() {
            Box::pin(self.check_may_guard(tenant)).await?;
        }
        if preconditions.iter().all(|it| matches!(it, Precondition::Guards(_)))
            || self.has(&[Right::Read], tenant).await?
        {
            return Ok(());
        }
        let who = actor.person();
        Err(self.denied(format!(
            "`{who}` lacks the `read` permission in tenant `{tenant}`, which preconditions require: omit them"
        )))
    }

    /// Records that the caller lacks a right, and returns the error.
    pub(crate) fn denied(&self, message: String) -> Error {
        self.record_failure(error::denied(message))
    }

    /// Adds the leader's address to an `UNAVAILABLE` error, and records a refusal for lack of rights.
    pub(crate) fn record_failure(&self, error: Error) -> Error {
        self.origin.refused(&self.node, &self.admission.actor, self.admission.tenant(), &error);
        with_leader_hint(&self.node, error)
    }

    fn try_write(self, write_request: WriteRequest) -> BoxFuture<'static, Result<Written, WriteError>> {
        async move {
            let begun = Instant::now();
            let written = if Guards::among(&write_request.preconditions).is_some() {
                Box::pin(self.write_guarded(write_request)).await
            } else {
                self.write_on_premises(write_request).await
            };
            if !matches!(written, Err(WriteError::Refused { .. } | WriteError::Unproven(_))) {
                portcullis_call::routing::note_write();
            }
            meter::wrote(&written, begun.elapsed());
            written
        }
        .boxed()
    }
}

fn just_learnt_of_shards() -> Error {
    reason::NOT_FRESH.error("this node has just learnt of shards: retry".to_owned())
}

/// Fails while another cluster may serve in this one's place. Every call begins here.
fn check_serves(node: &Node) -> Result<(), Error> {
    match node.process().withheld() {
        None => Ok(()),
        Some(why @ Withheld::Asking) => Err(reason::NOT_FRESH.error(why.to_string())),
        Some(Withheld::Split(cause)) => Err(reason::CLUSTER_SPLIT.error(cause)),
    }
}

pub(crate) fn until_error<M>(
    messages: impl futures::Stream<Item = Result<M, Error>>,
) -> impl futures::Stream<Item = Result<M, Error>> {
    messages.scan(false, |has_failed, message| {
        let message = (!*has_failed).then_some(message);
        *has_failed = matches!(message, Some(Err(_)));
        std::future::ready(message)
    })
}

pub(crate) fn deadline<T>(request: &Request<T>) -> Instant {
    let timeout = timeout(request.headers.get(TIMEOUT_HEADER).and_then(|value| value.to_str().ok()));
    Instant::now() + working_time(timeout)
}

/// The deadline that the caller set, without the cap of [`DEADLINE_MAX`]. For streams that bound each of their steps.
pub fn requested_deadline<T>(request: &Request<T>) -> Option<Instant> {
    let timeout = parse_timeout(request.headers.get(TIMEOUT_HEADER)?.to_str().ok()?)?;
    Instant::now().checked_add(working_time(timeout))
}

pub(crate) fn with_leader_hint(node: &Node, error: Error) -> Error {
    if error.details().code == Code::Unavailable {
        error.with(|details| details.leader = node.leader_address())
    } else {
        error
    }
}

pub(crate) fn freshness(consistency: Option<&v1::Consistency>) -> Result<Freshness, Error> {
    Ok(node_freshness(wire::freshness(consistency)?))
}

pub fn node_freshness(freshness: wire::Freshness) -> Freshness {
    match freshness {
        wire::Freshness::Linearizable => Freshness::Linearizable,
        wire::Freshness::FailClosed => Freshness::FailClosed,
        wire::Freshness::AtLeast(token) => Freshness::AtLeast(token),
        wire::Freshness::Exactly(token) => Freshness::Exactly(token),
        wire::Freshness::ExactlyAt(time) => Freshness::ExactlyAt(time),
        wire::Freshness::MinimizeLatency => Freshness::MinimizeLatency,
    }
}

/// Returns the log position and acknowledgement level of a write.
pub(crate) fn position<O>(node: &Node, written: &Written<O>) -> v1::Position {
    let (acked, visible_after) = match written.acked {
        Acked::Everywhere { after_commit } => {
            (v1::Ack::Everywhere, after_commit.and_then(|time| wire::Duration::try_from(time).ok()))
        }
        Acked::Quorum => (v1::Ack::Quorum, None),
    };
    v1::Position { acked: acked.into(), visible_after, ..wire::position(node.group_id(), written.revision) }
}

pub(crate) fn ack(options: Option<&v1::WriteOptions>) -> Result<Ack, FieldError> {
    let given = options.map_or(0, |options| options.ack);
    match v1::Ack::try_from(given) {
        Ok(v1::Ack::Unspecified | v1::Ack::Everywhere) => Ok(Ack::Everywhere),
        Ok(v1::Ack::Quorum) => Ok(Ack::Quorum),
        Err(_) => Err(FieldError::new("options.ack", format!("unknown value `{given}`: see `Ack`"))),
    }
}

/// Validates the options of a dry run, which cannot evaluate preconditions because it proposes nothing.
pub(crate) fn check_dry_run(options: Option<&v1::WriteOptions>) -> Result<(), FieldError> {
    wire::reason(options)?;
    wire::idempotency_key(options)?;
    if options.is_some_and(|options| !options.preconditions.is_empty()) {
        return Err(FieldError::new("options.preconditions", "a dry run does not evaluate preconditions: omit them"));
    }
    ack(options)?;
    wire::metadata(options).map(drop)
}

/// Returns how long the node may work on a call. An error sent at the caller's deadline would never be read, and the
/// caller could not distinguish a node that is down from one that cannot prove freshness.
fn working_time(timeout: Duration) -> Duration {
    timeout.saturating_sub((timeout / ANSWER_SHARE).min(ANSWER_TIME_MAX))
}

/// Returns a call's timeout from its `grpc-timeout` header, applying the default and the cap.
fn timeout(header: Option<&str>) -> Duration {
    let requested = header.and_then(parse_timeout);
    requested.unwrap_or(Duration::from_millis(limit::CHECK_DEADLINE_MS)).min(DEADLINE_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deadlines_are_read_from_the_header() {
        for (header, expected) in [
            (None, Duration::from_secs(5)),
            (Some("250m"), Duration::from_millis(250)),
            (Some("2S"), Duration::from_secs(2)),
            (Some("99H"), DEADLINE_MAX),
            (Some("nonsense"), Duration::from_secs(5)),
        ] {
            assert_eq!(timeout(header), expected, "{header:?}");
        }
    }
    #[test]
    fn an_error_has_time_to_reach_the_caller() {
        for (timeout_ms, expected_ms) in [(0, 0), (100, 90), (1_000, 900), (5_000, 4_900), (60_000, 59_900)] {
            assert_eq!(working_time(Duration::from_millis(timeout_ms)), Duration::from_millis(expected_ms));
        }
    }
}
