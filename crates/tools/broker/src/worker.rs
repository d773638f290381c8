//! Keeps one target equal to the desired state, and the cluster's record of it true.
//!
//! Each round removes a batch of access first, which needs no cluster. It then reports, and adds only if no removal is waiting.
//!
//! INVARIANT: access is added only for a grant that the cluster's record lists, and a grant leaves the record only after the
//! target was seen without it. A crash at any step therefore leaves a record that overstates the access.

mod removals;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use portcullis_client::v1;
use portcullis_client::v1::grant_report::Progress;
use portcullis_model::{GrantId, Timestamp, limit};
use tokio::runtime::Handle;
use tokio::sync::watch;

use self::removals::Removals;
use crate::access::{self, Access, ActiveGrant, Key, Mapping, MappingError};
use crate::config::Timing;
use crate::follow::Desired;
use crate::late_writes::{self, LateWrites};
use crate::ledger::{Record, Records};
use crate::target::{BATCH_TIME_MAX, Entry, Failure, Target, refusal};

/// How long a starting broker waits for the cluster before it trusts the ends in the target, which miss later renewals.
const START_WAIT: Duration = Duration::from_secs(3);
/// The first and the longest pause after a failure.
const RETRY_MIN: Duration = Duration::from_millis(100);
const RETRY_MAX: Duration = Duration::from_secs(2);
/// The pause before another attempt to add a grant that was refused.
const RETRY_GRANT: Duration = Duration::from_secs(5);
/// The interval at which a target is read while a late write may give access for an ended grant.
const LATE_WRITE_POLL: Duration = Duration::from_secs(1);
/// The time limit of a call to the cluster. It is shortened, down to the minimum, when access is about to end.
const CALL_TIMEOUT_MAX: Duration = Duration::from_secs(3);
const CALL_TIMEOUT_MIN: Duration = Duration::from_millis(300);
/// The length of a reported error, in characters of up to four bytes.
const ERROR_CHARS_MAX: usize = 250;

pub(crate) struct Worker {
    mapping: Arc<Mapping>,
    target: Box<dyn Target>,
    records: Box<dyn Records>,
    timing: Timing,
    /// What the target holds; `None` if that has to be read.
    actual: Option<BTreeMap<Key, Entry>>,
    /// What the cluster knows; `None` if that has to be read.
    record: Option<Record>,
    /// When both are read again.
    reconcile_at: Option<Instant>,
    /// The grants that could not be added, and when each is tried again. An entry ends with its grant.
    failed: BTreeMap<String, (Failure, Instant)>,
    removals: Removals,
    /// The ended grants that were reported again because their access had come back. Each complete report replaces the set.
    returned: BTreeSet<String>,
    /// The access that the first record listed, by grant, until the grant ends. Someone may have deleted its object while no broker ran.
    inherited: Option<BTreeMap<String, Vec<Access>>>,
    /// The grants that an earlier process may have been writing, until its last write can no longer take effect.
    interrupted: BTreeSet<String>,
    started: Instant,
    /// The target's failure in the last round, empty for none.
    error: String,
    /// The last failure of a call to the cluster.
    cluster_error: String,
    was_silent: bool,
    retry_after: Duration,
}

/// What a target should hold at one moment.
struct Plan {
    /// The access of each grant, or why it has none; `None` until the cluster has answered.
    intended: Option<BTreeMap<String, Result<Vec<Access>, MappingError>>>,
    /// The hashes of the grants that ended last, newest first.
    ended: Vec<String>,
    /// Whether the cluster has been unreachable for longer than `max-silence`.
    is_silent: bool,
    /// When the plan was made, on both clocks.
    now: (Instant, Timestamp),
    /// When the passing of time may change it.
    valid_until: Instant,
}

impl Worker {
    pub(crate) fn new(
        mapping: Arc<Mapping>,
        target: Box<dyn Target>,
        records: Box<dyn Records>,
        timing: Timing,
    ) -> Self {
        Self {
            mapping,
            target,
            records,
            timing,
            actual: None,
            record: None,
            reconcile_at: None,
            failed: BTreeMap::new(),
            removals: Removals::default(),
            returned: BTreeSet::new(),
            inherited: None,
            interrupted: BTreeSet::new(),
            started: Instant::now(),
            error: String::new(),
            cluster_error: String::new(),
            was_silent: false,
            retry_after: RETRY_MIN,
        }
    }

    /// Runs until the sender of `desired` is dropped.
    pub(crate) fn run(mut self, runtime: &Handle, mut desired: watch::Receiver<Desired>) {
        let _span = tracing::error_span!("target", name = %self.mapping.name).entered();
        let mut wake_at = Instant::now() + START_WAIT;
        loop {
            let changed = runtime.block_on(async { tokio::time::timeout_at(wake_at.into(), desired.changed()).await });
            if matches!(changed, Ok(Err(_))) {
                return;
            }
            let plan = self.plan(&desired.borrow_and_update(), (Instant::now(), access::now()));
            wake_at = self.round(&plan);
        }
    }

    fn plan(&self, desired: &Desired, now: (Instant, Timestamp)) -> Plan {
        let silent_at = desired.confirmed + self.timing.max_silence;
        let is_silent = now.0 >= silent_at;
        let mut valid_until = if is_silent { now.0 + self.timing.reconcile_every } else { silent_at };
        let intended = desired.grants.as_ref().map(|grants| {
            let mut intended = BTreeMap::new();
            for active in grants.values() {
                if active.end.is_some_and(|end| end <= now.1) || (is_silent && active.is_elevated) {
                    continue;
                }
                let accesses = self.mapping.accesses(active);
                if !accesses.as_ref().is_ok_and(Vec::is_empty) {
                    valid_until = earlier(valid_until, active.end, now);
                    intended.insert(active.id.clone(), accesses);
                }
            }
            intended
        });
        let ended = desired.ended.iter().map(|grant| self.mapping.grant_hash(grant)).collect();
        Plan { intended, ended, is_silent, now, valid_until }
    }

    /// Moves the target and the record towards the plan, and returns when the next round is due.
    fn round(&mut self, plan: &Plan) -> Instant {
        let now = plan.now.0;
        if self.reconcile_at.is_none_or(|at| at <= now) {
            self.actual = None;
            self.record = None;
            self.reconcile_at = Some(now + self.timing.reconcile_every);
            if now >= self.started + late_writes::DELAY_MAX {
                self.interrupted.clear();
            }
        }
        if plan.is_silent && !self.was_silent {
            tracing::error!("the cluster has been silent for longer than `max-silence`; removing elevated access");
        }
        self.was_silent = plan.is_silent;
        self.failed.retain(|grant, _| plan.intended.as_ref().is_some_and(|intended| intended.contains_key(grant)));
        let (pause, error) = self.reconcile(plan).unwrap_or_else(|failure| (None, Some(failure)));
        let is_failing = error.is_some();
        let is_misconfigured = matches!(error, Some(Failure::Misconfigured(_)));
        let refused = self.failed.values().map(|(failure, _)| failure).find(|one| !matches!(one, Failure::Holder(_)));
        let error = error.as_ref().or(refused).map_or_default(one_line);
        if error != self.error {
            if error.is_empty() {
                tracing::info!("the target works again");
            } else {
                tracing::error!(%error, "TARGET_FAILING: the target cannot be kept up to date");
            }
            self.error = error;
        }
        // After a failed call in this round, a second one would only delay the next removal.
        if self.actual.is_none() || self.record.is_some() {
            self.report(plan, |_, record| if is_misconfigured { no_longer_usable(plan, record) } else { Vec::new() });
        }
        if self.awaits_late_write(plan) {
            self.reconcile_at = self.reconcile_at.map(|at| at.min(now + LATE_WRITE_POLL));
        }
        let mut next = plan.valid_until.min(self.reconcile_at.unwrap_or(now));
        if is_failing || (self.record.is_none() && plan.can_report()) {
            next = next.min(Instant::now() + self.retry_after);
            self.retry_after = (self.retry_after * 2).min(RETRY_MAX);
        } else {
            self.retry_after = RETRY_MIN;
            next = self.failed.values().map(|(_, at)| *at).filter(|at| *at > now).fold(next, Instant::min);
        }
        if plan.intended.is_none() {
            let ends = self.actual.iter().flatten().map(|(_, entry)| entry.end.filter(|end| *end > plan.now.1));
            next = ends.fold(next, |next, end| earlier(next, end, plan.now));
        }
        pause.map_or(next, |pause| next.min(now + pause))
    }

    /// Returns the longest pause before the next round, and a removal or update that the target refused.
    fn reconcile(&mut self, plan: &Plan) -> Result<(Option<Duration>, Option<Failure>), Failure> {
        if plan.intended.is_some() {
            self.target.note_wanted(&mut plan.accesses());
        }
        // Whenever this returns early, the target's state is unknown.
        let mut actual = match self.actual.take() {
            Some(actual) if !self.target.has_changed()? => actual,
            Some(_) | None => self.target.list()?,
        };
        self.recall_ended(plan, &mut actual);
        let refused = self.remove_and_update(plan, &mut actual)?;
        let mut has_more = self.removals.has_waiting();
        // Waiting for an unreachable cluster after each batch would delay the next.
        if has_more && !self.cluster_error.is_empty() {
            self.record = None;
        } else {
            has_more |= self.report_all(plan, &actual);
            has_more |= self.inherited.iter().flatten().any(|(grant, _)| plan.has_ended(grant));
            if self.record.is_some() && !has_more {
                self.returned = ended_grants(plan, &actual).cloned().collect();
            }
        }
        if !self.removals.has_waiting() {
            has_more |= self.add(plan, &mut actual)?;
        }
        let pause = if has_more { Some(Duration::ZERO) } else { self.target.maintain()? };
        self.actual = Some(actual);
        Ok((pause, refused))
    }

    /// Returns whether a late write may give access that is no longer wanted.
    fn awaits_late_write(&self, plan: &Plan) -> bool {
        let mut unwanted: BTreeSet<&Key> = self.late_keys().collect();
        for access in plan.accesses() {
            unwanted.remove(&access.key);
        }
        !unwanted.is_empty() || self.interrupted.iter().any(|grant| plan.has_ended(grant))
    }

    fn late_keys(&self) -> impl Iterator<Item = &Key> {
        self.target.late_writes().into_iter().flat_map(LateWrites::keys)
    }

    fn recall_ended(&mut self, plan: &Plan, actual: &mut BTreeMap<Key, Entry>) {
        let Some(inherited) = &mut self.inherited else { return };
        for access in inherited.extract_if(.., |grant, _| plan.has_ended(grant)).flat_map(|(_, all)| all) {
            if !actual.contains_key(&access.key) && self.target.recall(&access) {
                actual.insert(access.key, Entry::default());
            }
        }
    }

    fn remove_and_update(
        &mut self,
        plan: &Plan,
        actual: &mut BTreeMap<Key, Entry>,
    ) -> Result<Option<Failure>, Failure> {
        let intended: BTreeMap<&Key, &Access> = plan.accesses().map(|access| (&access.key, access)).collect();
        let is_kept = |key: &Key, entry: &Entry| match plan.intended {
            Some(_) => entry.is_intact && intended.contains_key(key),
            None => {
                entry.is_intact
                    && entry.end.is_none_or(|end| end > plan.now.1)
                    && !(plan.is_silent && key.is_elevated())
            }
        };
        let stale = actual.iter().filter(|(key, entry)| !is_kept(key, entry)).map(|(key, _)| key.clone());
        let stale = self.removals.order(stale, &plan.ended);
        let results = if stale.is_empty() { Vec::new() } else { self.target.remove(&stale)? };
        for (key, result) in stale.into_iter().zip(results) {
            if let Err(failure) = result {
                // It may be partly removed.
                actual.entry(key.clone()).or_default().is_intact = false;
                self.removals.note_refused(key, failure);
            } else {
                tracing::info!(%key, "removed access");
                actual.remove(&key);
                self.removals.note_removed(&key);
            }
        }
        let mut refused = self.removals.refusal();
        for access in intended.values() {
            let Some(entry) = actual.get_mut(&access.key).filter(|entry| entry.is_intact && entry.end != access.end)
            else {
                continue;
            };
            match refusal(self.target.set_end(access))? {
                Some(failure) => refused = refused.or(Some(failure)),
                None => entry.end = access.end,
            }
        }
        Ok(refused)
    }

    /// Returns the reports that make the record agree with the target and announce what is about to be added.
    fn reports(&self, plan: &Plan, actual: &BTreeMap<Key, Entry>, record: &Record) -> Vec<v1::GrantReport> {
        let Some(intended) = &plan.intended else { return Vec::new() };
        let report = |grant: &String, progress: Progress, error: String| v1::GrantReport {
            grant_id: grant.clone(),
            progress: progress.into(),
            error,
        };
        let present: BTreeSet<&str> = actual.keys().chain(self.late_keys()).map(Key::grant_hash).collect();
        let is_gone = |grant: &&String| {
            !intended.contains_key(*grant)
                && !self.interrupted.contains(*grant)
                && self.inherited.as_ref().is_none_or(|inherited| !inherited.contains_key(*grant))
                && !present.contains(self.mapping.grant_hash(grant).as_str())
        };
        let gone = record.grants.keys().filter(is_gone);
        let mut reports: Vec<_> = gone.map(|grant| report(grant, Progress::Removed, String::new())).collect();
        // A failover or a restore can bring back access that was shown as removed.
        let returned = ended_grants(plan, actual)
            .filter(|grant| !record.grants.contains_key(*grant) && !self.returned.contains(*grant));
        reports.extend(
            returned.collect::<BTreeSet<_>>().into_iter().map(|grant| report(grant, Progress::Added, String::new())),
        );
        for (grant, accesses) in intended {
            let is_usable = |access: &Access| actual.get(&access.key).is_some_and(|entry| entry.is_intact);
            let new = match (accesses, self.failed.get(grant)) {
                (Err(error), _) => report(grant, Progress::Failed, error.to_string()),
                (Ok(accesses), _) if accesses.iter().all(is_usable) => report(grant, Progress::Added, String::new()),
                (Ok(_), Some((failure, _))) => report(grant, Progress::Failed, one_line(failure)),
                (Ok(_), None) => report(grant, Progress::Adding, String::new()),
            };
            if record.grants.get(grant) != Some(&new) {
                reports.push(new);
            }
        }
        reports
    }

    /// Sends reports for as long as a batch may take. Returns whether some had to be left for later.
    fn report_all(&mut self, plan: &Plan, actual: &BTreeMap<Key, Entry>) -> bool {
        let began = Instant::now();
        while self.report(plan, |worker, record| worker.reports(plan, actual, record)) {
            if began.elapsed() >= BATCH_TIME_MAX {
                return true;
            }
        }
        false
    }

    /// Sends the target's error and the `reports`, if they are news. Returns whether some had to be left for later.
    fn report(&mut self, plan: &Plan, reports: impl FnOnce(&Self, &Record) -> Vec<v1::GrantReport>) -> bool {
        let record = self.record.take();
        if !plan.can_report() {
            return false;
        }
        let timeout =
            || plan.valid_until.saturating_duration_since(Instant::now()).clamp(CALL_TIMEOUT_MIN, CALL_TIMEOUT_MAX);
        let result = record.map_or_else(|| self.records.read(timeout()), Ok).and_then(|mut record| {
            if self.inherited.is_none() && self.target.late_writes().is_some() {
                let everything = self.target.writes_everything();
                let unfinished = record.grants.values().filter(|one| everything || one.progress() != Progress::Added);
                self.interrupted = unfinished.map(|one| one.grant_id.clone()).collect();
            }
            let accesses = |active: &ActiveGrant| Some((active.id.clone(), self.mapping.accesses(active).ok()?));
            self.inherited.get_or_insert_with(|| record.active.iter().filter_map(accesses).collect());
            let mut reports = reports(self, &record);
            let count = reports.len();
            reports.truncate(limit::UPDATES_MAX);
            if reports.is_empty() && record.error.as_ref() == Some(&self.error) {
                return Ok((record, false));
            }
            let recorded = BTreeSet::from_iter(self.records.report(&self.error, &reports, timeout())?);
            record.error = Some(self.error.clone());
            for report in reports {
                if report.progress() == Progress::Removed || !recorded.contains(&report.grant_id) {
                    record.grants.remove(&report.grant_id);
                } else {
                    record.grants.insert(report.grant_id.clone(), report);
                }
            }
            // A grant that was not recorded has ended, and its row, if it has one, must not be forgotten.
            if recorded.len() < count.min(limit::UPDATES_MAX) {
                record = self.records.read(timeout())?;
            }
            Ok((record, count > limit::UPDATES_MAX && !recorded.is_empty()))
        });
        let error = result.as_ref().err().map_or_default(|error| format!("{error:#}"));
        if !error.is_empty() && error != self.cluster_error {
            tracing::error!(%error, "cannot report to the cluster; no access is added meanwhile");
        }
        self.cluster_error = error;
        let Ok((record, has_more)) = result else { return false };
        self.record = Some(record);
        has_more
    }

    /// Adds the access that the record announces. Returns whether it tried to add any, which then has to be reported.
    fn add(&mut self, plan: &Plan, actual: &mut BTreeMap<Key, Entry>) -> Result<bool, Failure> {
        let Some(record) = &self.record else { return Ok(false) };
        let mut missing: Vec<&Access> = Vec::new();
        for (grant, accesses) in plan.intended.iter().flatten() {
            let Some(report) = record.grants.get(grant) else { continue };
            let before = missing.len();
            if report.progress() != Progress::Added {
                if self.failed.get(grant).is_some_and(|(_, at)| *at > plan.now.0) {
                    continue;
                }
                missing.extend(accesses.iter().flatten().filter(|access| !actual.contains_key(&access.key)));
            }
            if missing.len() == before {
                self.failed.remove(grant);
            }
        }
        // Two rules may give the same access.
        let mut seen = BTreeSet::new();
        missing.retain(|access| seen.insert(access.key.clone()));
        if missing.is_empty() {
            return Ok(false);
        }
        // Slow failures would otherwise use up the time of every batch.
        missing.sort_by_key(|access| self.failed.get(&access.grant).map(|(_, at)| *at));
        let results = self.target.add(&missing)?;
        for access in missing.iter().take(results.len()) {
            self.failed.remove(&access.grant);
        }
        for (Access { key, grant, user, end, has_max_uses, .. }, result) in missing.into_iter().zip(results) {
            if let Err(failure) = result {
                tracing::warn!(%grant, %user, %failure, "cannot add access");
                if matches!(failure, Failure::Uncertain(_)) {
                    actual.insert(key.clone(), Entry::default());
                }
                self.failed.insert(grant.clone(), (without_name(failure, user), plan.now.0 + RETRY_GRANT));
            } else {
                tracing::info!(%grant, %user, %key, "added access");
                if *has_max_uses {
                    tracing::warn!(%grant, "targets consume no uses, so `--max-uses` does not limit this access; limit its duration");
                }
                actual.insert(key.clone(), Entry { grant: Some(grant.clone()), end: *end, is_intact: true });
            }
        }
        Ok(true)
    }
}

impl Plan {
    fn accesses(&self) -> impl Iterator<Item = &Access> {
        self.intended.iter().flat_map(BTreeMap::values).flatten().flatten()
    }

    fn has_ended(&self, grant: &str) -> bool {
        self.intended.as_ref().is_some_and(|intended| !intended.contains_key(grant))
    }

    fn can_report(&self) -> bool {
        self.intended.is_some() && !self.is_silent
    }
}

/// Returns the reports that keep the usable grants in the record, as not yet usable.
fn no_longer_usable(plan: &Plan, record: &Record) -> Vec<v1::GrantReport> {
    let usable =
        record.grants.values().filter(|one| one.progress() == Progress::Added && !plan.has_ended(&one.grant_id));
    usable.map(|one| v1::GrantReport { progress: Progress::Adding.into(), ..one.clone() }).collect()
}

/// Returns the grants that have access in the target and are not in effect.
fn ended_grants<'a>(plan: &'a Plan, actual: &'a BTreeMap<Key, Entry>) -> impl Iterator<Item = &'a String> {
    // The text comes from the target, and an invalid ID would fail the whole report.
    let is_valid = |grant: &&String| grant.parse::<GrantId>().is_ok();
    actual.values().filter_map(|entry| entry.grant.as_ref()).filter(|grant| plan.has_ended(grant)).filter(is_valid)
}

/// Returns the earlier of an instant and a time on the wall clock.
fn earlier(instant: Instant, time: Option<Timestamp>, now: (Instant, Timestamp)) -> Instant {
    let left = time.map(|time| Duration::from_millis(u64::try_from(time.0.saturating_sub(now.1.0)).unwrap_or(0)));
    left.and_then(|left| now.0.checked_add(left)).map_or(instant, |at| at.min(instant))
}

/// Removes a quoted user name from a failure, because the cluster cannot erase it from a report.
fn without_name(failure: Failure, user: &str) -> Failure {
    let replace = |text: &str| text.replace(&format!("\"{user}\""), "USER");
    match failure {
        Failure::Refused(text) => Failure::Refused(replace(&text)),
        Failure::Uncertain(text) => Failure::Uncertain(replace(&text)),
        Failure::Holder(_) | Failure::Misconfigured(_) | Failure::Unavailable(_) => failure,
    }
}

fn one_line(failure: &Failure) -> String {
    failure.to_string().replace(char::is_control, " ").chars().take(ERROR_CHARS_MAX).collect()
}
