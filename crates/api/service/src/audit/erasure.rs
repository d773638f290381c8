//! `portcullis.v1.Audit/EraseSubjects`.

use portcullis_consensus::Ack;
use portcullis_machine::Operation;
use portcullis_machine::command::ReactivateSubject;
use portcullis_machine::erasure::Erasure;
use portcullis_model::{Object, TenantId};
use portcullis_node::{Erasing, ErasureError, ErasureStep, WriteRequest};
use portcullis_wire::{self as wire, v1};
use tokio::time::Instant;

use crate::call::{CallContext, ack, position};
use crate::{Error, error, reason};

mod stage;

use stage::{Pass, Stage};

/// One call writes a command for each subject.
const SUBJECTS_MAX: usize = 100;

/// Returns the shard in which an erasure goes on.
pub(crate) fn home(message: &v1::EraseSubjectsRequest) -> crate::Home<'_> {
    let stage = Stage::of(&message.cursor).and_then(|(stage, _)| stage);
    crate::Home::Shard(stage.map_or(portcullis_node::ROOT_GROUP, |stage| stage.shard))
}

/// Parses the subjects, and refuses a request that would store one of their names again.
fn subjects(call: &CallContext, message: &v1::EraseSubjectsRequest) -> Result<Vec<Object>, Error> {
    let count = message.subjects.len();
    if !(1..=SUBJECTS_MAX).contains(&count) {
        return Err(error::invalid("subjects", &format!("{count} subjects were given: give 1 to {SUBJECTS_MAX}")));
    }
    let reason = wire::reason(message.options.as_ref())?;
    let mut subjects = Vec::new();
    for subject in &message.subjects {
        let subject: Object = wire::field("subjects", subject)?;
        if call.admission.other_party().is_some_and(|user| user.subject == subject) {
            let problem = "an agent cannot erase its user, whom each of its writes names: use another credential";
            return Err(error::invalid("subjects", problem));
        }
        if reason.as_ref().is_some_and(|reason| Erasure::masking(subject.clone()).is_mentioned(reason.as_str())) {
            let problem = "the reason is kept in the audit log: leave the name out of it";
            return Err(error::invalid("options.reason", problem));
        }
        if !subjects.contains(&subject) {
            subjects.push(subject);
        }
    }
    Ok(subjects)
}

/// Runs one step of an erasure: scans the next part of the stored data and erases the names from it.
pub(crate) async fn erase(
    call: &CallContext,
    message: &v1::EraseSubjectsRequest,
) -> Result<v1::EraseSubjectsResponse, Error> {
    let subjects = subjects(call, message)?;
    let reason = wire::reason(message.options.as_ref())?;
    message.options.as_ref().map_or(Ok(()), refuse_unsupported)?;
    let invalid = || error::invalid("cursor", "the cursor is invalid: use one returned by an erasure");
    let (stage, cursor) = Stage::of(&message.cursor).ok_or_else(invalid)?;
    let pass = stage.map_or(Pass::Erase, |stage| stage.pass);
    let erasing = match (pass, cursor) {
        (Pass::Finish, []) => Erasing::after_search(),
        _ => Erasing::from_bytes(cursor).ok_or_else(invalid)?,
    };
    if message.cursor.is_empty() && !call.node.process().is_sharded() {
        call.node.shards().look_for_shards(call.deadline).await?;
    }
    if message.cursor.is_empty() && call.node.process().is_sharded() {
        return Ok(v1::EraseSubjectsResponse {
            next_cursor: Stage::first(call).await?.cursor(&[]),
            ..Default::default()
        });
    }
    let step = call.node.history().erase(&subjects, erasing, message.forget_not_before, call.deadline).await;
    let step = step.map(|step| if pass == Pass::Rename { step.unfinished() } else { step });
    let ErasureStep { deletions, reactivations, commands, next } = step.map_err(|problem| match &problem {
        ErasureError::InUse(..) => reason::SUBJECT_IN_USE.error(problem.to_string()),
        ErasureError::View(problem) => call.record_failure(error::view(problem)),
    })?;
    if pass == Pass::Search
        && let Some(stage) = stage
    {
        // A cursor is the caller's input, and this stage must not write whatever it says.
        let next_cursor = match next.filter(|next| !next.erases()) {
            Some(next) => stage.cursor(&next.to_bytes()),
            None => stage.next(call).await?.map_or_default(|stage| stage.cursor(&[])),
        };
        return Ok(v1::EraseSubjectsResponse { next_cursor, ..Default::default() });
    }
    // The records of these writes name the subject, and a later scan erases them.
    let failure = |problem| call.record_failure(error::write(&problem));
    for (tenant, deletion) in deletions {
        let request = call.write_request(tenant, None, deletion).await?;
        ErasureStep::may_go_on(call.execute(request).await).map_err(failure)?;
    }
    for (tenant, subject) in reactivations {
        let request = call.write_request(tenant, None, ReactivateSubject { subject }).await?;
        ErasureStep::may_go_on(call.execute(request).await).map_err(failure)?;
    }
    let is_last = next.is_none();
    let next_cursor = match (stage, next) {
        (None, next) => next.map(|next| next.to_bytes()),
        (Some(stage), Some(next)) => Some(stage.cursor(&next.to_bytes())),
        (Some(stage), None) => stage.next(call).await?.map(|stage| stage.cursor(&[])),
    };
    let mut answer = v1::EraseSubjectsResponse { next_cursor: next_cursor.unwrap_or_default(), ..Default::default() };
    let mut revision = None;
    for command in commands {
        answer.records += command.rows.len() as u64;
        let write_request = WriteRequest {
            tenant: TenantId::system(),
            actor: call.admission.actor.clone(),
            // The reason is stored with an audit leaf that names the subject, so on an earlier step it would have to be
            // erased too.
            reason: if command.last { reason.clone() } else { None },
            idempotency_key: None,
            preconditions: Vec::new(),
            ack: Ack::Everywhere,
            metadata: call.metadata(<_>::default(), &[])?,
            proposal: command.proposal(),
        };
        let written =
            call.execute(write_request).await.map_err(|problem| call.record_failure(error::write(&problem)))?;
        answer.position = Some(position(&call.node, &written));
        revision = Some(written.revision);
    }
    if let Some(revision) = revision.filter(|_| is_last) {
        // Half of the remaining time is left for the response.
        let now = Instant::now();
        call.node.history().await_members(revision, now + call.deadline.saturating_duration_since(now) / 2).await;
    }
    Ok(answer)
}

fn refuse_unsupported(options: &v1::WriteOptions) -> Result<(), Error> {
    let v1::WriteOptions { reason: _, idempotency_key, preconditions, ack: _, metadata } = options;
    let unsupported = [
        (
            !idempotency_key.is_empty(),
            "options.idempotency_key",
            "an erasure keeps no idempotency record: omit the key",
        ),
        (
            !preconditions.is_empty(),
            "options.preconditions",
            "an erasure spans several commits and does not support preconditions: omit them",
        ),
        (!metadata.is_empty(), "options.metadata", "metadata would be stored and could identify the subject: omit it"),
        (
            ack(Some(options))? == Ack::Quorum,
            "options.ack",
            "an erasure is always acknowledged everywhere: omit the field",
        ),
    ];
    unsupported
        .into_iter()
        .find(|(is_given, ..)| *is_given)
        .map_or(Ok(()), |(_, field, why)| Err(error::invalid(field, why)))
}
