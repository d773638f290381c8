//! The receiver of pushed security events (RFC 8935). `docs/integrate/identity-providers.md` describes it.

pub(crate) mod receiver;
pub(crate) mod rules;
mod subject;

use std::time::Duration;

use portcullis_consensus::Ack;
use portcullis_identity::jwt::SecurityEvent;
use portcullis_machine::idp::{AdvanceNotBefore, Reaction, ReceiveDatedSignal, ReceiveSignal, Received, Transmitter};
use portcullis_machine::{Fact, Operation};
use portcullis_model::{Object, Reason, Subject, TenantId, Verified, limit};
use portcullis_node::{LatestReader, Right, WriteRequest};
use portcullis_wire as wire;
use sha2::{Digest, Sha256};
use tokio::time::Instant;

use crate::auth::{AUTHORIZATION, default_caller};
use crate::call::tenant_reads::with_next_if_late;
use crate::call::{Call, CallContext};
use crate::identity_providers::{is_outdated, read};
use crate::scim::{names_beside, restrictions};
use crate::{Code, Error, Request, Service, error, reason};
use receiver::Receiver;
use rules::Actions;
use subject::Subjects;

/// The key of the error code of RFC 8935 in the metadata of an error.
pub const SIGNAL_ERROR: &str = "err";
/// The resolution of `iat`. Credentials from the same second as an event may be older than it.
const SECOND_MS: u64 = 1_000;

/// A pushed Security Event Token.
pub struct SignalRequest {
    /// The tenant; empty for the caller's default.
    pub tenant: String,
    pub transmitter: String,
    pub token: String,
}

/// A subject to which an event has yet to be applied.
struct Pending {
    subject: Object,
    /// The hash to record.
    hash: [u8; 32],
    reaction: Reaction,
    /// What the reaction was computed from.
    fact: Option<Fact>,
}

impl Service {
    /// Verifies and applies a token, and returns once its effects are visible on every node.
    pub async fn receive_signal(&self, request: Request<SignalRequest>) -> Result<(), Error> {
        let has_certificate = request.connection.as_ref().is_some_and(|connection| connection.certificate.is_some());
        let is_anonymous =
            self.callers.are_authenticated() && !has_certificate && !request.headers.contains_key(AUTHORIZATION);
        let (call, message) = if is_anonymous {
            let deadline = crate::call::deadline(&request);
            Box::pin(self.learn_of_shards_for_anybody(false, deadline)).await?;
            self.route(crate::Home::Tenant(&request.message.tenant), &request.headers, false, deadline).await?;
            Call::unauthenticated(&self.node, request, default_caller())?.split()
        } else {
            Call::new(self, request).await?.split()
        };
        let tenant = wire::tenant(&message.tenant)?;
        if let Some(early) = call.if_held_up(&tenant).await? {
            // The second pass completes the event, and reports any problem. It does not repeat what this one has written.
            drop(Box::pin(self.receive(early, &tenant, &message, is_anonymous)).await);
        }
        Box::pin(self.receive(call, &tenant, &message, is_anonymous)).await
    }

    async fn receive(
        &self,
        mut call: CallContext,
        tenant: &TenantId,
        message: &SignalRequest,
        is_anonymous: bool,
    ) -> Result<(), Error> {
        let transmitter = find(&call, tenant, message.transmitter.clone(), is_anonymous).await?;
        let receiver = self.receivers.of(tenant, &transmitter)?;
        let event = receiver.verify(message.token.clone(), self.node.wall()).await?;
        // Fetching keys may have used up the deadline.
        call.deadline = call.deadline.max(Instant::now() + Duration::from_millis(limit::CHECK_DEADLINE_MS));
        if !call.admission.is_proven() {
            let caller = format!("transmitter:{}", transmitter.id).parse::<Subject>();
            call.admission.actor.caller = caller.expect("INVARIANT: a label is the key of an object");
            call.admission.actor.verified = Verified::Token;
        }
        call.replanning(|call| apply(call, tenant.clone(), &receiver, &event)).await
    }
}

/// Returns a transmitter. A caller without a credential does not learn what else exists.
async fn find(call: &CallContext, tenant: &TenantId, id: String, is_anonymous: bool) -> Result<Transmitter, Error> {
    let found = read(call, tenant, move |rows, tenant| {
        let message = || format!("transmitter `{id:.100}` does not exist: create it with `transmitter set`");
        let found = rows.transmitters(tenant)?.into_iter().find(|transmitter| transmitter.id.as_str() == id);
        found.ok_or_else(|| reason::TRANSMITTER_NOT_FOUND.error(message()))
    });
    match found.await {
        Ok(transmitter) if transmitter.signature_only => Ok(transmitter),
        Err(problem) if problem.details().code != Code::NotFound => Err(problem),
        _ if is_anonymous => {
            let remedy = "send an API key as a bearer token, or set the transmitter up with `--signature-only`";
            Err(error::unauthenticated(format!("no credential was presented: {remedy}")))
        }
        found => found,
    }
}

async fn apply(call: CallContext, tenant: TenantId, receiver: &Receiver, event: &SecurityEvent) -> Result<(), Error> {
    let Transmitter { id, issuer, modified, .. } = &receiver.transmitter;
    let Some(Actions { reaction, not_before, happened, types }) = receiver.rules.actions(event)? else {
        tracing::debug!(%tenant, transmitter = %id, "no rule applies to a security event");
        return Ok(());
    };
    let hash = Sha256::new().chain_update(issuer).chain_update([0]).chain_update(&*event.id);
    let mapping = receiver.mapping.clone();
    let mut identifiers = subject::identifiers(event);
    if let Some(issuers) = &receiver.subject_issuers {
        identifiers = subject::of_issuers(identifiers, issuers)?;
    }
    let is_early = call.reads_locally;
    let (subjects, pending) = read(&call, &tenant, move |rows, tenant| {
        let subjects = mapping.subjects(&identifiers, rows, tenant)?;
        let pending = pending(rows, tenant, &subjects, &hash, reaction, is_early)?;
        Ok((subjects, pending))
    })
    .await?;
    let Some(subject) = subjects.names.first().cloned() else {
        tracing::info!(%tenant, transmitter = %id, "the subject of a security event is not a provisioned user");
        return Ok(());
    };
    let reason = Reason::new(&format!("{:.1000} from transmitter {id}", types.join(", "))).ok();
    let react = async {
        for Pending { subject, hash, reaction, fact } in pending {
            let call = call.context();
            if let Some(fact) = fact {
                call.rely_on(&tenant, fact);
            }
            let transmitter = id.clone();
            let version = *modified;
            let seen = Received { issued: event.issued, event: hash };
            let signal = ReceiveSignal { transmitter, version, received: seen, subject, reaction };
            let step = if reaction.risk.is_some() {
                ReceiveDatedSignal { signal, happened }.proposal()
            } else {
                signal.proposal()
            };
            write(&call, tenant.clone(), reason.clone(), step).await?;
        }
        // A repeated token gets here too, because its first delivery may have ended between the commits.
        if reaction.lock.is_some() || reaction.deactivates {
            for name in &subjects.names {
                restrictions::copy(&call, &tenant, name).await?;
            }
        }
        Ok::<_, Error>(())
    };
    let end_tokens = async {
        if !not_before {
            return Ok(());
        }
        let mut call = call.context().needing(&[Right::Signal], &TenantId::system()).await?;
        if !call.node.is_root() && !call.admission.is_proven() {
            call.admission.actor.caller = default_caller();
        }
        let advance = AdvanceNotBefore { subject, time: event.issued.plus_ms(SECOND_MS) };
        // The event's types and its transmitter stay in the tenant's shard.
        let reason = if call.node.is_root() { reason.clone() } else { None };
        write(&call, TenantId::system(), reason, advance).await
    };
    if is_early {
        // If the tokens are not ended here, the second pass ends them.
        return with_next_if_late(react, end_tokens).await.0;
    }
    react.await?;
    end_tokens.await
}

/// Returns the subjects to which an event has yet to be applied.
///
/// The last subject records the event's own hash, so a delivery that was interrupted resumes, and a complete one is never repeated.
/// An early pass may have read outdated names. It therefore has hashes of its own, and lowers no score.
fn pending(
    rows: &LatestReader,
    tenant: &TenantId,
    Subjects { names, is_ambiguous }: &Subjects,
    event_hasher: &Sha256,
    reaction: Reaction,
    is_early: bool,
) -> Result<Vec<Pending>, Error> {
    let event: [u8; 32] = event_hasher.clone().finalize().into();
    let mut pending = Vec::new();
    if rows.is_received(tenant, &event)? {
        return Ok(pending);
    }
    let is_ambiguous = *is_ambiguous || is_early;
    // An unknown score satisfies no condition, so a low first one would give access to a user whom the event may not be about.
    let risk = reaction.risk.filter(|score| !is_ambiguous || u32::from(*score) > rules::LOW_SCORE);
    let reaction = Reaction { risk, ..reaction };
    let mut all = names.clone();
    for name in names {
        all.extend(names_beside(rows, tenant, name)?);
    }
    for subject in &all {
        // The other names get copies of the lock and the deactivation, which are lifted with them.
        let reaction =
            if names.contains(subject) { reaction } else { Reaction { lock: None, deactivates: false, ..reaction } };
        // This becomes the id of a lock. Its salt is the event's id, which is not stored, unlike the event's hash.
        let [own, early]: [[u8; 32]; 2] = [0_u8, 1]
            .map(|pass| event_hasher.clone().chain_update([pass]).chain_update(subject.to_string()).finalize().into());
        let hash = if all.last() == Some(subject) { event } else { own };
        let is_restricted = rows.is_received(tenant, &early)?;
        let reaction = if is_restricted { Reaction { risk: reaction.risk, ..Reaction::default() } } else { reaction };
        // An event that may be about another user must not lower this one's score.
        let has_floor = is_ambiguous && reaction.risk.is_some();
        let floor = if has_floor { rows.risk(tenant, subject)?.map(|risk| risk.score) } else { None };
        let risk = reaction.risk.filter(|score| floor.is_none_or(|floor| *score > floor));
        if !rows.is_received(tenant, &hash)? {
            let fact = has_floor.then(|| Fact::Risk(subject.clone(), floor));
            let hash = if is_early { early } else { hash };
            pending.push(Pending { subject: subject.clone(), hash, reaction: Reaction { risk, ..reaction }, fact });
        }
    }
    Ok(pending)
}

async fn write(
    call: &CallContext,
    tenant: TenantId,
    reason: Option<Reason>,
    step: impl Operation,
) -> Result<(), Error> {
    let actor = call.admission.actor.clone();
    let metadata = call.metadata(<_>::default(), &[])?;
    let idempotency_key = Some(call.node.process().new_key());
    let preconditions = Vec::new();
    let ack = Ack::Everywhere;
    let proposal = step.proposal();
    let written = call
        .execute(WriteRequest { tenant, actor, reason, idempotency_key, preconditions, ack, metadata, proposal })
        .await;
    written.map(drop).map_err(|problem| {
        let error = call.record_failure(error::keyed_write(&problem));
        // The transmitter was changed meanwhile. It repeats an event only after a server error.
        if is_outdated(&error) { error.with(|details| details.code = Code::Unavailable) } else { error }
    })
}

/// Returns the error for a token that will never be accepted. `code` is one of RFC 8935, section 2.4.
fn rejected(code: &str, message: String) -> Error {
    reason::SIGNAL_INVALID.error(message).with(|details| {
        details.metadata.insert(SIGNAL_ERROR.to_owned(), code.to_owned());
    })
}
