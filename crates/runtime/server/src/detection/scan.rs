//! Runs the detection rules over denials and changes, and raises the resulting alerts.
//!
//! The loop here runs only the rules that read no state. `self-expansion` and the writes of alerts run in other tasks.
//!
//! The start of history serves as the stored cursor, because the leader does not compact changes that it has not judged. A new
//! leader follows new changes at once, with empty counts, while it replays earlier ones. When the replay has caught up, its
//! counts take over.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use portcullis_detection::{Activity, ActivityKind, Denial, Detector, Raised};
use portcullis_machine::{Change, Effect, Gain};
use portcullis_model::{Alert, AlertRule, Revision, Subject, TenantId, Timestamp};
use portcullis_node::{Erased, ErasureSubscription, Node, ViewError, WriteError};
use portcullis_pki::ClusterKey;
use portcullis_pki::tls::Credentials;
use tokio::task::{JoinError, JoinSet};
use tokio::time::{Instant, MissedTickBehavior};

use super::Shared;
use super::activity::{activities, activity};
use super::backlog::Backlog;
use super::loss::{Loss, Losses};
use super::outbox::{Finding, Outbox, identity};
use super::replay::PastAlerts;
use super::triage::Triage;
use super::turn::{Turn, has_moved};
use super::visit::{Disposition, Pass, Visit};
use crate::meter;

const POLL_EVERY: Duration = Duration::from_millis(250);
/// Number of past changes that a new leader always replays, to rebuild the detector's counts.
const REPLAYED_MIN: u64 = 50_000;
/// Number of past changes that do not wait for the replay. The previous leader is most likely to have missed these.
const OVERLAP: u64 = 256;
/// The largest lag that is provided for, in milliseconds: a new leader replays this much more, and compaction waits this long.
const LAG_MS_MAX: u64 = 60 * 60 * 1_000;
/// Maximum number of queued alerts.
const WAITING_MAX: usize = 50_000;
/// Maximum number of alerts that are being written.
const RAISING_MAX: usize = 256;
/// Timeout for raising one alert.
const RAISE_TIMEOUT: Duration = Duration::from_secs(5);

struct Scanner {
    shared: Arc<Shared>,
    secret: [u8; 32],
    /// The time of the last tick.
    now: Timestamp,
    detector: Detector,
    /// The last revision that `detector` has seen.
    counted: Revision,
    /// The revision up to which changes need no judging, as far as this node knows.
    judged: Revision,
    erasures: ErasureSubscription,
    /// When the tenants that the detector has seen were created. Deleted ones are removed whenever the map has doubled.
    tenants: BTreeMap<TenantId, Revision>,
    /// The size of `tenants` after the last removal.
    tenants_kept: usize,
    /// The position among new changes, while this node leads.
    live: Option<Cursor>,
    replay: Option<Replay>,
    past: PastAlerts,
    triage: Triage,
    backlog: Backlog,
    turns: JoinSet<Option<Turn>>,
    outbox: Outbox,
    raising: JoinSet<(Finding, Result<bool, WriteError>)>,
    losses: Losses,
}

#[derive(Clone, Copy)]
struct Cursor {
    reached: Revision,
    /// The revision to reach before the next tick. Waiting for ticks keeps batches large.
    target: Revision,
    /// When `target` was set.
    since: Instant,
}

struct Replay {
    reached: Revision,
    /// Where the live cursor began.
    live_from: Revision,
    /// Judges new changes until the replay has caught up.
    interim: Detector,
    since: Instant,
}

enum Event {
    Tick,
    Raised(Box<(Finding, Result<bool, WriteError>)>),
    Judged(Turn),
    Read,
}

/// Scans until the node is dropped.
pub(super) async fn run_scanner(node: Weak<Node>, shared: Arc<Shared>, credentials: Option<Credentials>) {
    let mut ticks = tokio::time::interval(POLL_EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let Some(mut scanner) = node.upgrade().map(|node| Scanner::new(&node, shared)) else { return };
    let mut may_read = false;
    loop {
        let event = tokio::select! {
            biased;
            _ = ticks.tick() => Some(Event::Tick),
            Some(raised) = scanner.raising.join_next() => joined(raised).map(Box::new).map(Event::Raised),
            Some(turn) = scanner.turns.join_next() => joined(turn).flatten().map(Event::Judged),
            () = tokio::task::yield_now(), if may_read => Some(Event::Read),
        };
        let Some(node) = node.upgrade() else { return };
        let (Some(event), Some(cluster)) = (event, node.cluster()) else { continue };
        match event {
            Event::Tick => {
                scanner.secret = ClusterKey::of(credentials.as_ref(), cluster).derive(cluster, "alert keys");
                scanner.tick(&node);
                may_read = true;
            }
            Event::Raised(raised) => scanner.finish_raising(&node, &raised.0, &raised.1),
            Event::Judged(turn) => scanner.finish_turn(&node, turn).await,
            Event::Read => {}
        }
        if may_read {
            may_read = scanner.read(&node).await.unwrap_or_else(|error| {
                tracing::warn!(%error, "failed to scan changes for alerts, will retry");
                false
            });
        }
        scanner.forget_erased();
        scanner.start_tasks(&node);
    }
}

/// Returns a task's result, or `None` if the runtime is stopping. A task's panic is the scanner's.
fn joined<T>(result: Result<T, JoinError>) -> Option<T> {
    match result.map_err(JoinError::try_into_panic) {
        Ok(done) => Some(done),
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        Err(Err(_)) => None,
    }
}

/// Returns whether an effect is the alert that an update of an entitlement raises itself.
fn is_weakening(effect: &Effect) -> bool {
    matches!(effect, Effect::Alert { alert, .. } if alert.rule == AlertRule::ApprovalWeakened)
}

impl Scanner {
    fn new(node: &Node, shared: Arc<Shared>) -> Self {
        Self {
            detector: Detector::new(&shared.rules),
            shared,
            secret: [0; 32],
            now: Timestamp(0),
            counted: Revision(0),
            judged: Revision(0),
            erasures: node.history().subscribe_to_erasures(),
            tenants: BTreeMap::new(),
            tenants_kept: 0,
            live: None,
            replay: None,
            past: PastAlerts::default(),
            triage: Triage::default(),
            backlog: Backlog::default(),
            turns: JoinSet::new(),
            outbox: Outbox::new(WAITING_MAX),
            raising: JoinSet::new(),
            losses: Losses::new(node.group_id()),
        }
    }

    fn tick(&mut self, node: &Node) {
        self.now = node.wall().reading;
        self.scan_denials(node);
        self.outbox.retry();
        self.publish_progress(node);
        self.losses.log();
        if let Some(live) = self.live.as_mut().filter(|live| live.reached >= live.target) {
            live.target = node.visible();
            live.since = Instant::now();
        }
        if self.replay.is_none() && self.backlog.waiting().next().is_none() {
            self.past = PastAlerts::default();
        }
    }

    fn scan_denials(&mut self, node: &Node) {
        for (tenant, revision, subject, resource) in self.shared.denials.take() {
            let Some(created) = self.creation(node, &tenant, revision) else { continue };
            let denial = Denial { at: self.now, tenant, subject, resource };
            let is_new = |alert: &Alert| {
                !self.outbox.contains(&identity(&denial.tenant, created, alert))
                    && !node.events().was_raised(&denial.tenant, alert, &self.secret).unwrap_or(false)
            };
            let raised = self.detector.denied(&denial, &is_new);
            self.losses.add(Loss::RateLimit, Some(&denial.tenant), self.detector.take_suppressed());
            for Raised { tenant, alert } in raised {
                self.queue(node, Finding { tenant, created, alert, cause: None });
            }
        }
        self.losses.add(Loss::DenialQueue, None, self.shared.denials.take_dropped());
        self.losses.add(Loss::Evicted, None, self.detector.take_evicted());
    }

    /// Publishes the lag, and the revision up to which history may be compacted.
    fn publish_progress(&mut self, node: &Node) {
        let unread = self.live.filter(|live| live.reached < live.target).map(|live| (live.reached, live.since));
        let replayed = self.replay.as_ref().map(|replay| (self.judged, replay.since));
        let before = |cause: Option<Revision>| Revision(cause.map_or(u64::MAX, |cause| cause.0.saturating_sub(1)));
        let alerts = self.outbox.waiting().map(|(cause, since)| (before(cause), since));
        let mut judged = self.live.map_or(self.judged, |live| live.reached);
        let mut lag = Duration::ZERO;
        let now = Instant::now();
        for (revision, since) in self.backlog.waiting().chain(unread).chain(replayed).chain(alerts) {
            judged = judged.min(revision);
            lag = lag.max(now - since);
        }
        self.judged = self.judged.max(judged);
        meter::detection_behind(node.group_id(), lag);
        let lag_max = Duration::from_millis(LAG_MS_MAX);
        // The next leader may skip this work. It cannot tell, and a leader that crashes counts nothing, so it is counted now.
        if lag >= lag_max {
            let cursors = unread.into_iter().chain(replayed).map(|(_, since)| since);
            let alerts = self.outbox.waiting().map(|(_, since)| since);
            let queued_at = self.backlog.queued_at().chain(cursors).chain(alerts);
            self.losses.add_overdue(queued_at.map(|since| since + lag_max), now);
        }
        // A scanner that never catches up must not fill the disk.
        let holds = self.shared.rules.judges_changes() && lag < lag_max;
        node.events().hold_history(holds.then_some(self.judged));
    }

    /// Scans one batch of new changes, or else one of the replay. Returns whether more may be waiting.
    async fn read(&mut self, node: &Node) -> Result<bool, ViewError> {
        if !node.events().runs_detection_rules() {
            self.step_down();
            return Ok(false);
        }
        let Some(live) = self.live else {
            self.take_over(node).await;
            return Ok(true);
        };
        if live.reached < live.target {
            let (changes, reached) = node.watches().changes(live.reached).await?;
            self.count_pruned(node, live.reached)?;
            for change in &changes {
                self.triage.invalidate(change);
                self.scan(node, change, if self.replay.is_some() { Pass::BesideReplay } else { Pass::Live });
            }
            self.live = Some(Cursor { reached, ..live });
            return Ok(reached < live.target || self.replay.is_some());
        }
        let Some(&Replay { reached: after, live_from, .. }) = self.replay.as_ref() else { return Ok(false) };
        let (changes, reached) = node.watches().changes(after).await?;
        self.count_pruned(node, after)?;
        for change in changes.iter().take_while(|change| change.revision <= live.reached) {
            self.scan(node, change, if change.revision <= live_from { Pass::Replay } else { Pass::CatchUp });
        }
        self.replay = self.replay.take().filter(|_| reached < live.reached).map(|replay| Replay { reached, ..replay });
        if self.replay.is_none() {
            for finding in self.past.release() {
                self.queue(node, finding);
            }
        }
        Ok(self.replay.is_some())
    }

    fn count_pruned(&mut self, node: &Node, after: Revision) -> Result<(), ViewError> {
        if self.shared.rules.judges_changes() {
            self.losses.add(Loss::Expired, None, node.history().pruned()?.0.saturating_sub(after.max(self.judged).0));
        }
        Ok(())
    }

    async fn take_over(&mut self, node: &Node) {
        let target = node.visible();
        let since = Instant::now();
        let live_from = Revision(target.0.saturating_sub(OVERLAP)).max(self.counted);
        if self.shared.rules.judges_changes() {
            let recent = Revision(target.0.saturating_sub(REPLAYED_MIN));
            // This is relative to the log and not to the clock, so an outage of any length skips nothing.
            let earlier = node.events().revision_before(recent, LAG_MS_MAX).await.unwrap_or_else(|error| {
                // One damaged old record must not keep new changes from being judged.
                tracing::warn!(%error, "failed to find the start of the replay, will replay all history");
                Revision(0)
            });
            self.judged = self.judged.max(earlier).max(node.history_floor());
            let reached = self.judged.min(recent.max(self.counted));
            self.replay = Some(Replay { reached, live_from, interim: Detector::new(&self.shared.rules), since });
        }
        self.live = Some(Cursor { reached: live_from, target, since });
    }

    /// Leaves the unjudged changes to the next leader. Queued alerts are still written.
    fn step_down(&mut self) {
        if self.live.take().is_none() {
            return;
        }
        self.replay = None;
        self.triage = Triage::default();
        self.backlog = Backlog::default();
        self.turns = JoinSet::new();
        // The detector finds the held alerts again only if it starts afresh.
        if !self.past.release().is_empty() {
            self.detector = Detector::new(&self.shared.rules);
            self.counted = Revision(0);
        }
    }

    fn scan(&mut self, node: &Node, change: &Arc<Change>, pass: Pass) {
        let visit =
            Visit { change, pass, is_judged: change.revision <= self.judged, is_recent: self.is_recent(change) };
        let is_uncounted = change.revision > self.counted;
        if pass != Pass::BesideReplay {
            self.counted = self.counted.max(change.revision);
        }
        if is_uncounted
            && pass.is_first()
            && visit.is_recent
            && visit.is_original()
            && change.effects.iter().any(is_weakening)
        {
            meter::alert_raised(AlertRule::ApprovalWeakened);
        }
        if !self.shared.rules.judges_changes() {
            return;
        }
        let created = self.creation(node, &change.tenant, change.revision);
        match created {
            Some(created) if pass.is_replay() => self.past.note_alerts_of(change, created),
            None if !has_moved(node, &change.tenant) => return,
            Some(_) | None => {}
        }
        let disposition = visit.disposition(created);
        if self.shared.rules.judges_expansions()
            && pass.is_first()
            && self.triage.passes(node, change, created.is_none())
        {
            match disposition {
                Disposition::Raise { .. } => self.backlog.push(change, pass.is_replay()),
                Disposition::Lost(loss) => self.losses.add(loss, Some(&change.tenant), 1),
                Disposition::Ignore => {}
            }
        }
        if is_uncounted {
            self.count(node, change, pass, disposition);
        }
    }

    /// Shows a change to the rules that count. They must see it even if it may not raise an alert.
    fn count(&mut self, node: &Node, change: &Change, pass: Pass, disposition: Disposition) {
        for activity in activities(change) {
            let raised = match &mut self.replay {
                Some(replay) if pass == Pass::BesideReplay => replay.interim.done(&activity),
                Some(_) | None => self.detector.done(&activity),
            };
            match disposition {
                Disposition::Raise { created } => self.found(node, change, created, raised),
                Disposition::Lost(loss) => self.losses.add(loss, Some(&change.tenant), raised.len() as u64),
                Disposition::Ignore => {}
            }
        }
        // The previous leader has reported the evictions that a replay repeats.
        if pass == Pass::Replay {
            self.detector.take_evicted();
        }
    }

    fn is_recent(&self, change: &Change) -> bool {
        self.now < change.at.plus_ms(LAG_MS_MAX)
    }

    /// Returns when the tenant of an event at `revision` was created, or `None` if it has been deleted since.
    fn creation(&mut self, node: &Node, tenant: &TenantId, revision: Revision) -> Option<Revision> {
        let created = node.reads().tenant_created(tenant).filter(|created| *created <= revision)?;
        if self.tenants.get(tenant) == Some(&created) {
            return Some(created);
        }
        if self.tenants.insert(tenant.clone(), created).is_some() {
            self.detectors().for_each(|detector| detector.forget(&|of| of == tenant));
        }
        if self.tenants.len() > 2 * self.tenants_kept {
            let mut tenants = std::mem::take(&mut self.tenants);
            tenants.retain(|known, _| known == tenant || node.reads().tenant_created(known).is_some());
            self.detectors().for_each(|detector| detector.forget(&|of| !tenants.contains_key(of)));
            self.tenants_kept = tenants.len();
            self.tenants = tenants;
        }
        Some(created)
    }

    fn detectors(&mut self) -> impl Iterator<Item = &mut Detector> {
        std::iter::once(&mut self.detector).chain(self.replay.as_mut().map(|replay| &mut replay.interim))
    }

    fn found(&mut self, node: &Node, change: &Change, created: Revision, raised: Vec<Raised>) {
        for Raised { tenant, alert } in raised {
            let finding = Finding { tenant, created, alert, cause: Some(change.revision) };
            if self.is_recent(change) {
                self.queue(node, finding);
            } else if let Some(finding) = self.past.filter(finding, change.at, self.replay.is_some()) {
                self.queue(node, finding);
            }
        }
    }

    fn queue(&mut self, node: &Node, finding: Finding) {
        if !node.events().was_raised(&finding.tenant, &finding.alert, &self.secret).unwrap_or(false)
            && let Some(dropped) = self.outbox.push(finding)
        {
            self.losses.add(Loss::AlertQueue, Some(&dropped.tenant), 1);
        }
    }

    fn start_tasks(&mut self, node: &Arc<Node>) {
        while let Some((key, spans)) = self.backlog.start(self.turns.len()) {
            let node = Arc::clone(node);
            self.turns.spawn(portcullis_consensus::spawn_blocking(move || Turn::run(&node, key, &spans)));
        }
        while self.raising.len() < RAISING_MAX
            && let Some(finding) = self.outbox.start()
        {
            let node = Arc::clone(node);
            let secret = self.secret;
            self.raising.spawn(async move {
                let Finding { tenant, created, alert, .. } = &finding;
                let deadline = Instant::now() + RAISE_TIMEOUT;
                let result = node.events().raise(tenant, *created, alert.clone(), &secret, deadline).await;
                (finding, result)
            });
        }
    }

    async fn finish_turn(&mut self, node: &Node, mut turn: Turn) {
        for (revision, gains) in turn.found {
            let Some(created) = self.creation(node, &turn.key.tenant, revision) else {
                turn.expired += u64::from(has_moved(node, &turn.key.tenant));
                continue;
            };
            // The turn may have judged a copy from before an erasure.
            match node.events().change(revision).await {
                Ok(Some(change)) if change.is_altered() => turn.erased += 1,
                Ok(Some(change)) => {
                    for Gain { who, through } in gains {
                        let gained =
                            Activity { by: Subject::Object(who), ..activity(&change, ActivityKind::Expanded(through)) };
                        let raised = self.detector.expanded(&gained);
                        self.found(node, &change, created, raised);
                    }
                }
                Ok(None) => turn.expired += 1,
                Err(_) => turn.unreadable += 1,
            }
        }
        let tenant = Some(&turn.key.tenant);
        self.losses.add(Loss::Erased, tenant, turn.erased);
        self.losses.add(Loss::Expired, tenant, turn.expired);
        self.losses.add(Loss::Unreadable, tenant, turn.unreadable);
        self.backlog.finish(turn.key, turn.reached, turn.was_slow);
    }

    fn finish_raising(&mut self, node: &Node, finding: &Finding, result: &Result<bool, WriteError>) {
        let tenant = &finding.tenant;
        let rule = finding.alert.rule;
        match result {
            Ok(true) => {
                meter::alert_raised(rule);
                tracing::info!(%tenant, %rule, "an alert was raised");
            }
            Ok(false) if node.reads().tenant_created(tenant) == Some(finding.created) => {}
            Ok(false) => self.losses.add(Loss::Refused, Some(tenant), 1),
            Err(WriteError::Refused { refusal, .. }) => {
                tracing::info!(%tenant, %rule, %refusal, "dropping an alert that was refused");
                self.losses.add(Loss::Refused, Some(tenant), 1);
            }
            Err(error) => {
                tracing::info!(%tenant, %rule, %error, "failed to raise an alert, will retry");
                return self.outbox.fail(finding);
            }
        }
        self.outbox.finish(finding);
    }

    /// Drops the counts and the queued alerts of erased subjects, since an alert would store the name again.
    fn forget_erased(&mut self) {
        let erased = self.erasures.take();
        if erased == Erased::default() {
            return;
        }
        let is_erased = |subject: &Subject| match subject {
            Subject::Object(object) | Subject::Userset { object, .. } => erased.may_include(object),
            Subject::Wildcard(_) => false,
        };
        self.detectors().for_each(|detector| detector.forget_subjects(&is_erased));
        let names_erased = |alert: &Alert| {
            is_erased(&alert.subject) || alert.with.as_ref().is_some_and(|object| erased.may_include(object))
        };
        self.past.remove(&names_erased);
        self.losses.add(Loss::Erased, None, self.outbox.remove(&names_erased));
    }
}
