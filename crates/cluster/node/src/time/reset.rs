//! Reports the records that started or ended early because the log's time is ahead.

use std::sync::Weak;
use std::time::Duration;

use portcullis_machine::command::ResetTime;
use portcullis_machine::elevation::{Elevation, Put};
use portcullis_machine::{Change, Command, Effect};
use portcullis_model::{Grant, GrantState, RequestState, Revision, TenantId, Timestamp};
use portcullis_storage::state::{ReadLimits, Reader, StoreError};
use tokio::time::Instant;

use crate::admin::administer::AdministerError;
use crate::facets::Admin;
use crate::node::Node;
use crate::read::past::blocking;
use crate::tasks::scheduler::propose;

const READ_LIMITS: ReadLimits = ReadLimits { records: 1_000, bytes: 1_024 * 1_024 };
/// How many findings a report lists, so that it fits a message.
const FINDINGS_MAX: usize = 1_000;
/// How long after the start of a node a step back is taken for the machine's first time synchronisation.
const FIRST_SYNC_WINDOW: Duration = Duration::from_hours(1);
/// How often the leader looks for such a step.
const FIRST_SYNC_POLL: Duration = Duration::from_secs(1);
/// How long the leader waits for the report on such a step.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// The changes whose time is ahead of the confirmed time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TimeReport {
    /// The confirmed time.
    pub now: Timestamp,
    /// The time of the last change.
    pub logged: Timestamp,
    /// The last revision whose time is not ahead; `None` if the log is not ahead.
    pub last_correct: Option<Revision>,
    /// The first findings, in the order of the log.
    pub findings: Vec<TimeFinding>,
    /// How many further findings there are.
    pub omitted: u64,
}

/// A record that started or ended at the wrong time, or may do so.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TimeFinding {
    /// What happened, such as `LOCK_ENDED_EARLY`.
    pub kind: &'static str,
    pub tenant: TenantId,
    /// The id or text of the affected record.
    pub name: String,
    /// The start or end that it was given, if that is still known.
    pub due: Option<Timestamp>,
    pub revision: Revision,
}

impl Admin<'_> {
    /// Compares the time of the log with the confirmed time.
    pub async fn time_report(self, deadline: Instant) -> Result<TimeReport, AdministerError> {
        let refused = |error: &dyn std::error::Error| AdministerError::Refused(error.to_string());
        self.node.prove_fresh(deadline).await.map_err(|error| refused(&error))?;
        let now = self.node.examined_now().await;
        if !now.is_confirmed() {
            let why = "the time is unconfirmed: correct the clocks, and try again once the alarm TIME_UNCONFIRMED \
                 has cleared";
            return Err(AdministerError::Refused(why.to_owned()));
        }
        let logged = self.node.last_stamp().unwrap_or(now.best);
        let mut report = TimeReport { now: now.best, logged, last_correct: None, findings: Vec::new(), omitted: 0 };
        if self.node.log_ahead_ms(&now).is_none() {
            return Ok(report);
        }
        let reader = self.node.reader.clone();
        let correct_until = now.latest.plus_ms(self.node.deviation_ms_max());
        let filled = blocking(move || Ok(report.fill(&reader, correct_until).map(|()| report)?));
        filled.await.map_err(|error| refused(&error))
    }

    fn is_log_younger_than(self, age: Duration) -> bool {
        let first =
            self.node.reader.changes(Revision(0), self.node.visible(), ReadLimits { records: 1, ..READ_LIMITS }).ok();
        let first = first.and_then(|read| read.records.first().map(|record| record.change.at));
        first
            .zip(self.node.last_stamp())
            .is_some_and(|(first, last)| Duration::from_millis(last.0.abs_diff(first.0)) < age)
    }
}

/// Resets the time of the log without an operator after a first time synchronisation has stepped the clocks back.
///
/// A log that is ahead may also mean that the clocks are behind. So the leader resets it only if the times that are ahead were all
/// logged since its recent start, and nothing depends on them.
pub(crate) async fn reset_after_first_sync(node: Weak<Node>) {
    let started = Instant::now();
    let Some(logged_at_start) = node.upgrade().and_then(|node| node.last_stamp()) else { return };
    while started.elapsed() < FIRST_SYNC_WINDOW {
        tokio::time::sleep(FIRST_SYNC_POLL).await;
        let Some(node) = node.upgrade() else { return };
        let now = node.now();
        let may_reset = node.leader() == Some(node.id())
            && now.is_confirmed()
            && logged_at_start <= now.latest
            && node.log_ahead_ms(&now).is_some()
            // An empty store may as well have joined an old cluster.
            && (logged_at_start.0 > 0 || node.admin().is_log_younger_than(FIRST_SYNC_WINDOW));
        if !may_reset {
            continue;
        }
        let examined = node.visible();
        let Ok(report) = node.admin().time_report(Instant::now() + REPORT_TIMEOUT).await else { continue };
        if !report.findings.is_empty() {
            return;
        }
        let Some(clock) = node.confirmed_clock() else { continue };
        // The report does not cover a change that was made meanwhile.
        if node.visible() != examined {
            continue;
        }
        if propose(&node, clock, Command::ResetTime(ResetTime)).await {
            tracing::warn!(from = %report.logged, to = %report.now, "the clocks stepped back, and the time of the log was reset");
        }
    }
}

impl TimeReport {
    fn fill(&mut self, reader: &Reader, correct_until: Timestamp) -> Result<(), StoreError> {
        let upto = reader.view().revision;
        let mut after = reader.locate_time(correct_until, upto)?.last;
        self.last_correct = Some(after);
        while after < upto {
            let read = reader.changes(after, upto, READ_LIMITS)?;
            for change in read.records.iter().map(|record| &record.change).filter(|change| change.result.is_ok()) {
                self.examine(reader, change);
            }
            after = read.reached;
        }
        Ok(())
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "the report covers the records that have deadlines")]
    fn examine(&mut self, reader: &Reader, change: &Change) {
        let now = self.now;
        let revision = change.revision;
        let mut found = |kind, tenant: &TenantId, name: String, due: Option<Timestamp>| match due {
            Some(due) if due <= now => {}
            _ if self.findings.len() == FINDINGS_MAX => self.omitted += 1,
            _ => self.findings.push(TimeFinding { kind, tenant: tenant.clone(), name, due, revision }),
        };
        match &change.command {
            Command::ExpireRelationships(command) => {
                for due in &command.due {
                    found("RELATIONSHIP_ENDED_EARLY", &due.tenant, due.relationship.to_string(), Some(due.expires));
                }
            }
            Command::CreateJoinToken(token) => {
                found("JOIN_TOKEN_MAY_END_LATE", &change.tenant, token.id.to_string(), Some(token.expires));
            }
            Command::Elevate(Elevation::ExpireRequests(command)) => {
                for due in &command.due {
                    found("REQUEST_EXPIRED_EARLY", &due.tenant, due.id.to_string(), None);
                }
            }
            Command::Elevate(Elevation::CompleteReview(due)) => {
                found("REVIEW_COMPLETED_EARLY", &due.tenant, due.id.to_string(), None);
            }
            _ => {}
        }
        for effect in &change.effects {
            match effect {
                Effect::PutGrant { tenant, grant } => {
                    for (kind, due) in grant_findings(grant, change) {
                        found(kind, tenant, grant.id.to_string(), Some(due));
                    }
                }
                Effect::PutLock { tenant, lock } if lock.end.is_some() => {
                    found("LOCK_MAY_END_LATE", tenant, format!("{} on {}", lock.id, lock.target), lock.end);
                }
                Effect::DeleteLock { tenant, id, target } if matches!(change.command, Command::ExpireLocks(_)) => {
                    // The history that holds the lock's end may have been deleted by the same wrong clock.
                    let lock = reader.past(Revision(revision.0 - 1)).lock(tenant, id).ok().flatten();
                    found("LOCK_ENDED_EARLY", tenant, format!("{id} on {target}"), lock.and_then(|lock| lock.end));
                }
                Effect::Elevation { tenant, put: Put::Request(request) } if request.state == RequestState::Pending => {
                    found("REQUEST_MAY_EXPIRE_LATE", tenant, request.id.to_string(), None);
                }
                Effect::PutNotBefore { subject, time } => {
                    found("NOT_BEFORE_AHEAD", &change.tenant, subject.to_string(), Some(*time));
                }
                Effect::HistoryFloor(floor) => {
                    found("HISTORY_DELETED_EARLY", &change.tenant, format!("before revision {floor}"), None);
                }
                _ => {}
            }
        }
    }
}

fn grant_findings(grant: &Grant, change: &Change) -> impl Iterator<Item = (&'static str, Timestamp)> {
    let has_run_out = matches!(change.command, Command::ExpireGrants(_));
    let has_begun = grant.state == GrantState::Active;
    let may_end_late = grant.state.is_live() && !matches!(change.command, Command::StartGrants(_));
    let mut findings = Vec::new();
    if has_begun && let Some(start) = grant.window.start {
        findings.push(("GRANT_BEGAN_EARLY", start));
    }
    if has_run_out && let Some(end) = grant.window.end {
        findings.push(("GRANT_ENDED_EARLY", end));
    }
    if may_end_late && let Some(end) = grant.window.end {
        findings.push(("GRANT_MAY_END_LATE", end));
    }
    findings.into_iter()
}
