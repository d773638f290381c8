//! `portcullis audit replay`: re-evaluates a node's logged decisions and compares the results.

mod erased;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::BufRead;
use std::path::Path;
use std::process::ExitCode;

use anyhow::{Context as _, ensure};
use futures::{StreamExt, TryStreamExt, stream};
use portcullis_cli::{Global, Output, connect, output};
use portcullis_client::{Client, Error, Kind as ErrorKind, Options, v1};
use portcullis_decisions::replay::{Compared, ReplayPoint, Replayed};
use portcullis_decisions::{Answer, Kind, Recorded, Verifier};
use portcullis_model::limit::CONTEXT_BYTES_MAX as STORED_BYTES_MAX;
use portcullis_model::{ConsistencyToken, Contextual, GroupId, Revision};
use portcullis_node::ROOT_GROUP;
use portcullis_wire::{timestamp, wire_timestamp};
use serde_json::json;
use v1::consistency::Mode;

use super::decisions::{segments_of, unreadable};
use super::finding::Finding;

/// Maximum decisions buffered at a time.
const BUFFERED_MAX: usize = 2_000;
/// Maximum checks per call.
const QUESTIONS_MAX: usize = 500;
/// Maximum total context size per call, in bytes. A node accepts messages of up to 4 MiB.
const CONTEXT_BYTES_MAX: usize = 1_024 * 1_024;
/// Maximum concurrent calls. Each may make the node rebuild a historical view.
const CALLS_MAX: usize = 4;
/// Maximum times that a call waits for its tenant's quota, which other callers may keep exhausted.
const WAITS_MAX: usize = 100;

struct LoggedDecision {
    number: u64,
    time: String,
    recorded: Recorded,
}

enum ReplayResult {
    Same,
    /// The decision differs; describes the new one.
    Differs(String),
    /// The decision cannot be compared.
    Unasked(SkipReason),
}

/// Why a decision cannot be compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum SkipReason {
    NotKept,
    TenantGone,
    InDoubt,
    ClockAhead,
    Unanswered,
    Erased,
    Contextual,
}

#[derive(Default)]
struct Tally {
    same: u64,
    differ: u64,
    unasked: BTreeMap<SkipReason, u64>,
}

struct Replay {
    client: Client,
    output: Output,
    /// The shard that wrote the log, if its path tells. An export does not record it.
    group: Option<GroupId>,
    /// For each tenant, its shard and a revision that the shard has reached.
    reached: RefCell<BTreeMap<String, ConsistencyToken>>,
}

pub(super) async fn run(global: &Global, path: &Path) -> anyhow::Result<ExitCode> {
    // A historical decision does not become stale, however long the call takes.
    let options = Options { max_decision_age: global.timeout, ..connect::options(&global.endpoint, global)? };
    let replay = Replay {
        client: connect::client_with(options, global)?,
        output: global.output,
        group: super::decisions::group_of(path),
        reached: RefCell::default(),
    };
    super::decisions::mention_shards(path);
    let mut verifier = Verifier::default();
    let mut tally = Tally::default();
    let mut flaw = None;
    let end = super::decisions::end_of(path);
    if path.is_dir() {
        for segment in segments_of(path)? {
            let lines = segment.open().with_context(|| unreadable(&segment.path()))?;
            flaw = replay.segment(&mut verifier, lines, &mut tally).await?;
            if flaw.is_some() {
                break;
            }
        }
    } else {
        let lines = super::decisions::open(path)?;
        flaw = replay.segment(&mut verifier, lines, &mut tally).await?;
    }
    let flaw = flaw.or_else(|| verifier.finish(end).err());
    let finding = Finding::of(flaw.as_ref().map(portcullis_decisions::VerifyError::shows_change));
    tally.print(global.output, flaw.as_ref().map(ToString::to_string), finding);
    Ok(if tally.differ > 0 { Finding::Changed } else { finding }.exit_code())
}

impl Replay {
    /// Replays a segment, and returns its first flaw.
    async fn segment(
        &self,
        verifier: &mut Verifier,
        lines: impl BufRead,
        tally: &mut Tally,
    ) -> anyhow::Result<Option<portcullis_decisions::VerifyError>> {
        let mut buffered = Vec::new();
        for entry in verifier.entries(lines) {
            let entry = match entry {
                Ok(entry) => entry,
                Err(flaw) => {
                    self.ask_all(buffered, tally).await?;
                    return Ok(Some(flaw));
                }
            };
            let Kind::Decision(recorded) = entry.kind else { continue };
            buffered.push(LoggedDecision { number: entry.number, time: entry.time, recorded: *recorded });
            if buffered.len() == BUFFERED_MAX {
                self.ask_all(std::mem::take(&mut buffered), tally).await?;
            }
        }
        self.ask_all(buffered, tally).await?;
        Ok(None)
    }

    /// Replays decisions, batched by revision and time, and prints the differences in log order.
    async fn ask_all(&self, buffered: Vec<LoggedDecision>, tally: &mut Tally) -> anyhow::Result<()> {
        let replays = stream::iter(batches(buffered)).map(|(point, made)| self.ask(point, made));
        let came: Vec<Vec<(LoggedDecision, ReplayResult)>> = replays.buffer_unordered(CALLS_MAX).try_collect().await?;
        let mut came: Vec<_> = came.into_iter().flatten().collect();
        came.sort_by_key(|(made, _)| made.number);
        self.mark_erased(&mut came).await?;
        for (made, came) in came {
            match came {
                ReplayResult::Same => tally.same += 1,
                ReplayResult::Unasked(why) => *tally.unasked.entry(why).or_default() += 1,
                ReplayResult::Differs(now) => {
                    tally.differ += 1;
                    print(self.output, &made, &now);
                }
            }
        }
        Ok(())
    }

    /// Replays decisions that were made at the same revision and time.
    async fn ask(
        &self,
        point: ReplayPoint,
        made: Vec<LoggedDecision>,
    ) -> anyhow::Result<Vec<(LoggedDecision, ReplayResult)>> {
        let items: Vec<v1::CheckItem> = made.iter().map(|made| question(&made.recorded)).collect();
        let needs_openfga = point.model.is_some() || point.relationships.iter().any(|tuple| tuple.ends_with(']'));
        // A long context has a batch of its own.
        let needs_openfga = needs_openfga || items.iter().any(|item| item.context.len() > STORED_BYTES_MAX);
        if needs_openfga || point.relationships.len() > Contextual::MAX {
            return Ok(made.into_iter().map(|made| (made, ReplayResult::Unasked(SkipReason::Contextual))).collect());
        }
        let answered = self.answers(&point, &items).await;
        let came: Vec<ReplayResult> = match answered {
            // The name now belongs to a new tenant in another shard.
            Ok(None) if self.is_elsewhere(&point.tenant) => {
                made.iter().map(|_| ReplayResult::Unasked(SkipReason::TenantGone)).collect()
            }
            Ok(None) => {
                let never = format!("revision {}, which the cluster has not reached", point.revision);
                made.iter().map(|_| ReplayResult::Differs(never.clone())).collect()
            }
            Ok(Some(answer)) => {
                let as_of = answer.evaluation.and_then(|evaluation| evaluation.as_of);
                let as_of = as_of.map(|time| timestamp("as_of", &time)).transpose()?;
                ensure!(answer.results.len() == made.len(), "the node returned the wrong number of results");
                let both = made.iter().zip(answer.results);
                both.map(|(made, result)| compare(made, result, as_of)).collect()
            }
            Err(error) if !point.relationships.is_empty() && error.reason() == "PERMISSION_DENIED" => {
                made.iter().map(|_| ReplayResult::Unasked(SkipReason::Contextual)).collect()
            }
            Err(error) => match (why(&error), error.kind()) {
                (Some(why), _) => made.iter().map(|_| ReplayResult::Unasked(why)).collect(),
                // One of the checks is invalid, so no node can have decided it.
                (None, ErrorKind::Invalid) if made.len() > 1 => {
                    let alone = made.into_iter().map(|made| Box::pin(self.ask(point.clone(), vec![made])));
                    let came: Vec<_> = stream::iter(alone).buffered(1).try_collect().await?;
                    return Ok(came.into_iter().flatten().collect());
                }
                (None, ErrorKind::Invalid) => vec![ReplayResult::Differs(error.to_string())],
                (None, _) => {
                    let number = made.first().map_or(0, |made| made.number);
                    return Err(error).with_context(|| format!("cannot replay entry {number}"));
                }
            },
        };
        Ok(made.into_iter().zip(came).collect())
    }

    /// Evaluates checks at a point in history. Returns `None` if the tenant's shard has not reached that revision, or did not
    /// write the log.
    async fn answers(
        &self,
        point: &ReplayPoint,
        items: &[v1::CheckItem],
    ) -> Result<Option<v1::BatchCheckResponse>, Error> {
        if self.position(&point.tenant).is_none_or(|reached| point.revision > reached.revision.0) {
            // A linearizable read reflects every revision at which any node has made a decision.
            let fresh = self.call(point, &[], Mode::Linearizable(true)).await?;
            let token = fresh.evaluation.and_then(|evaluation| evaluation.position).map(|position| position.token);
            let Some(reached) = token.and_then(|token| token.parse::<ConsistencyToken>().ok()) else { return Ok(None) };
            self.reached.borrow_mut().insert(point.tenant.clone(), reached);
            if point.revision > reached.revision.0 {
                return Ok(None);
            }
        }
        if self.is_elsewhere(&point.tenant) {
            return Ok(None);
        }
        // A read by time uses the last change at that time. If the decision used another revision, read by revision
        // instead.
        if let Some(Ok(time)) = point.as_of.as_ref().map(|time| time.parse()) {
            let answer = self.call(point, items, Mode::AtExactTime(wire_timestamp(time))).await?;
            let position = answer.evaluation.as_ref().and_then(|evaluation| evaluation.position.as_ref());
            if position.is_some_and(|position| position.revision == point.revision) {
                return Ok(Some(answer));
            }
        }
        let token = ConsistencyToken { group: self.group_of(&point.tenant), revision: Revision(point.revision) };
        self.call(point, items, Mode::AtExact(token.to_string())).await.map(Some)
    }

    fn position(&self, tenant: &str) -> Option<ConsistencyToken> {
        self.reached.borrow().get(tenant).copied()
    }

    /// Returns the shard of a tenant whose decisions have been replayed.
    fn group_of(&self, tenant: &str) -> GroupId {
        self.position(tenant).map_or(ROOT_GROUP, |position| position.group)
    }

    fn is_elsewhere(&self, tenant: &str) -> bool {
        self.group.zip(self.position(tenant)).is_some_and(|(group, position)| group != position.group)
    }

    async fn call(
        &self,
        point: &ReplayPoint,
        items: &[v1::CheckItem],
        mode: Mode,
    ) -> Result<v1::BatchCheckResponse, Error> {
        let consistency = Some(v1::Consistency { mode: Some(mode) });
        let request = v1::BatchCheckRequest { tenant: point.tenant.clone(), items: items.to_vec(), consistency };
        let send = || {
            if point.relationships.is_empty() || items.is_empty() {
                return self.client.batch_check(request.clone());
            }
            self.client.batch_check_contextual(request.clone().with_relationships(point.relationships.clone()))
        };
        for _ in 0..WAITS_MAX {
            let answered = send().await;
            let too_much = answered.as_ref().err().filter(|error| error.kind() == ErrorKind::TooMuch);
            // The node reports when quota will be available.
            let Some(wait) = too_much.and_then(Error::retry_after) else { return answered };
            tokio::time::sleep(wait).await;
        }
        send().await
    }
}

/// Groups decisions with the same revision and time into batches that fit in one call.
fn batches(mut buffered: Vec<LoggedDecision>) -> Vec<(ReplayPoint, Vec<LoggedDecision>)> {
    buffered.sort_by_cached_key(|made| made.recorded.replay_point());
    let mut batches: Vec<(ReplayPoint, Vec<LoggedDecision>)> = Vec::new();
    let mut bytes: usize = 0;
    for made in buffered {
        let point = made.recorded.replay_point();
        let size = question(&made.recorded).context.len();
        let size = if size > STORED_BYTES_MAX { CONTEXT_BYTES_MAX + 1 } else { size };
        bytes += size;
        match batches.last_mut() {
            Some((of, batch)) if *of == point && batch.len() < QUESTIONS_MAX && bytes <= CONTEXT_BYTES_MAX => {
                batch.push(made);
            }
            Some(_) | None => {
                batches.push((point, vec![made]));
                bytes = size;
            }
        }
    }
    batches
}

fn question(recorded: &Recorded) -> v1::CheckItem {
    v1::CheckItem {
        subject: recorded.subject.clone(),
        permission: recorded.permission.clone(),
        resource: recorded.resource.clone(),
        context: recorded.context.as_ref().map_or_default(ToString::to_string),
    }
}

/// Returns why a decision cannot be replayed, if the error does not indicate a fault in the cluster.
fn why(error: &Error) -> Option<SkipReason> {
    match error.reason() {
        "REVISION_NOT_RETAINED" | "TIME_NOT_RETAINED" => Some(SkipReason::NotKept),
        "TENANT_NOT_FOUND" => Some(SkipReason::TenantGone),
        "CONTEXTUAL_RELATIONSHIP_INVALID" => Some(SkipReason::Contextual),
        "PAST_TOO_LARGE" | "ERASURE_INCOMPLETE" => Some(SkipReason::Unanswered),
        _ => None,
    }
}

fn is_anonymous(Recorded { subject, resource, relationships, .. }: &Recorded) -> bool {
    let is_unauthenticated = |one: &String| one.starts_with("group:system:unauthenticated#member@");
    resource.starts_with("k8s/") && (subject == "user:system:anonymous" || relationships.iter().any(is_unauthenticated))
}

fn compare(
    made: &LoggedDecision,
    result: v1::BatchCheckResult,
    as_of: Option<portcullis_model::Timestamp>,
) -> ReplayResult {
    let decision = match result.decision() {
        // The strict Kubernetes webhook ignores wildcards for these, which no other call can.
        v1::Decision::Allow if made.recorded.decision == Answer::Deny && is_anonymous(&made.recorded) => {
            return ReplayResult::Unasked(SkipReason::Contextual);
        }
        v1::Decision::Allow => Answer::Allow,
        v1::Decision::Deny => Answer::Deny,
        v1::Decision::Conditional => Answer::Conditional,
        // The Kubernetes webhook denies a permission that the schema lacks.
        v1::Decision::Unspecified
            if result.error_reason == "PERMISSION_NOT_FOUND" && !made.recorded.relationships.is_empty() =>
        {
            Answer::Deny
        }
        // These errors follow from the state, so the original check could not have had a decision either.
        v1::Decision::Unspecified
            if matches!(result.error_reason.as_str(), "PERMISSION_NOT_FOUND" | "CAVEAT_EVALUATION_FAILED") =>
        {
            return ReplayResult::Differs(format!("no answer: {}", result.error_message));
        }
        v1::Decision::Unspecified => return ReplayResult::Unasked(SkipReason::Unanswered),
    };
    let again = Replayed { decision, missing: result.missing, as_of };
    match made.recorded.compare(&made.time, &again) {
        Compared::Same => ReplayResult::Same,
        Compared::Differs => ReplayResult::Differs(decision_text(again.decision, &again.missing)),
        Compared::InDoubt => ReplayResult::Unasked(SkipReason::InDoubt),
        Compared::ClockAhead => ReplayResult::Unasked(SkipReason::ClockAhead),
    }
}

fn decision_text<T: AsRef<str>>(decision: Answer, missing: &[T]) -> String {
    match decision {
        Answer::Allow => "allow".to_owned(),
        Answer::Deny => "deny".to_owned(),
        Answer::Conditional => {
            let missing: Vec<&str> = missing.iter().map(AsRef::as_ref).collect();
            format!("conditional (missing: {})", missing.join(", "))
        }
    }
}

fn print(output: Output, made: &LoggedDecision, now: &str) {
    let LoggedDecision { number, recorded, .. } = made;
    let Recorded { tenant, subject, permission, resource, revision, as_of, .. } = recorded;
    let then = decision_text(recorded.decision, &recorded.missing);
    match output {
        Output::Json => output::line(json!({
            "entry": number, "tenant": tenant, "subject": subject, "permission": permission, "resource": resource,
            "context": recorded.context, "revision": revision, "asOf": as_of, "then": then, "now": now,
        })),
        Output::Table | Output::Csv => output::line(format!(
            "DIFFERS: entry {number}: {subject} {permission} {resource} in tenant {tenant} at revision {revision}: then {then}, now {now}"
        )),
    }
}

impl SkipReason {
    const ALL: [Self; 7] = [
        Self::NotKept,
        Self::TenantGone,
        Self::InDoubt,
        Self::ClockAhead,
        Self::Unanswered,
        Self::Erased,
        Self::Contextual,
    ];

    fn name(self) -> &'static str {
        match self {
            Self::NotKept => "notKept",
            Self::TenantGone => "tenantGone",
            Self::InDoubt => "inDoubt",
            Self::ClockAhead => "clockAhead",
            Self::Unanswered => "unanswered",
            Self::Erased => "erased",
            Self::Contextual => "contextual",
        }
    }

    fn words(self) -> &'static str {
        match self {
            Self::NotKept => "were not asked again: their revisions are older than the setting `history-retention-s`",
            Self::TenantGone => "were not replayed: their tenants were deleted, with their history",
            Self::InDoubt => "were denials during a pending write, which cannot be replayed",
            Self::ClockAhead => "cannot be compared: the clock of the leader was ahead of that of the node",
            Self::Unanswered => "cannot be compared: the check exceeds the limits on historical reads",
            Self::Erased => "cannot be compared: their subjects have been erased",
            Self::Contextual => {
                "were not replayed: their contextual relationships need the right `contextualize`, exceed 100, are not allowed \
                 by the schema, or are those of an anonymous Kubernetes request; or they used an OpenFGA model, condition or long context"
            }
        }
    }
}

impl Tally {
    fn print(&self, output: Output, flaw: Option<String>, finding: Finding) {
        let Self { same, differ, unasked } = self;
        let count = |why: &SkipReason| unasked.get(why).copied().unwrap_or_default();
        if output == Output::Json {
            let mut summary = json!({"same": same, "different": differ, "problem": flaw});
            for why in SkipReason::ALL {
                summary[why.name()] = count(&why).into();
            }
            return output::line(summary);
        }
        output::line(format!("{same} decisions match on replay, and {differ} differ"));
        for why in SkipReason::ALL.iter().filter(|why| count(why) > 0) {
            output::line(format!("{} {}", count(why), why.words()));
        }
        if let Some(flaw) = flaw {
            output::line(format!("{}: {flaw}; later entries were not replayed", finding.label()));
        }
    }
}
