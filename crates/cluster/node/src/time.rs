//! The time of day, confirmed by a majority of voters.
//!
//! A node never acts on its wall clock alone. It compares the wall clocks of all voters in the background and carries
//! the result forward on its boot clock, so a check needs no round trip and a step is detected by the first reading
//! after it. While the time is unconfirmed, checks assume the least favourable time, nothing is scheduled early, and
//! writes that grant time-limited access are refused. Revocations and locks always commit.

mod estimate;
mod reset;

use std::sync::Weak;
use std::time::{Duration, SystemTime};

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use portcullis_consensus::{NodeRole, NodeStatus};
use portcullis_machine::Command;
use portcullis_machine::command::{TimeUse, Update};
use portcullis_machine::idp::SIGNAL_RETENTION_MS;
use portcullis_machine::import::Record;
use portcullis_model::{Clock, Timestamp};
use tokio::sync::{Notify, watch};

use crate::node::Node;
use crate::tasks::health::Alarm;
use estimate::{Certainty, Estimate, Range, Round, Sample};
pub(crate) use reset::reset_after_first_sync;
pub use reset::{TimeFinding, TimeReport};

/// How often the clocks are compared while the time is confirmed.
const COMPARE_EVERY: Duration = Duration::from_secs(2);
/// How often the node checks for a step, and compares the clocks while the time is unconfirmed.
const POLL_EVERY: Duration = Duration::from_millis(200);
/// How long a write waits for the first comparison after a start or a step.
const COMPARISON_TIMEOUT: Duration = Duration::from_secs(2);
/// How far a clock or the log may be from the confirmed time without an alarm, in milliseconds.
const DEVIATION_MS_MAX: u64 = 2_000;

/// A node's estimate of the time.
pub(crate) struct Time {
    estimate: watch::Sender<Estimate>,
    compare_now: Notify,
}

/// One reading of the time.
struct Now {
    best: Timestamp,
    /// The range of readings that may be right, before the configured clock error is added.
    earliest: Timestamp,
    latest: Timestamp,
    local: Timestamp,
    certainty: Certainty,
}

impl Now {
    fn is_confirmed(&self) -> bool {
        self.certainty == Certainty::Confirmed
    }
}

impl Time {
    pub(crate) fn new(error_ms: u64) -> Self {
        Self { estimate: watch::Sender::new(Estimate::new(error_ms)), compare_now: Notify::new() }
    }
}

impl Node {
    /// Returns the time and a bound on its error. While the time is unconfirmed, the bound covers every reading that may be right.
    pub fn wall(&self) -> Clock {
        self.covering(&self.now())
    }

    /// Returns the time if a majority of voters has confirmed it. Use it for anything that is issued or deleted.
    pub fn confirmed_time(&self) -> Option<SystemTime> {
        if self.is_outside() {
            return self.shards().time_outside();
        }
        let since_epoch = u64::try_from(self.confirmed_clock()?.reading.0).ok()?;
        Some(SystemTime::UNIX_EPOCH + Duration::from_millis(since_epoch))
    }

    pub(crate) fn confirmed_clock(&self) -> Option<Clock> {
        let now = self.now();
        now.is_confirmed().then(|| self.covering(&now))
    }

    /// Returns the confirmed time, or else one that has certainly been reached.
    pub(crate) fn reached_clock(&self) -> Clock {
        let now = self.now();
        if now.is_confirmed() { self.covering(&now) } else { self.plain(self.reached(&now)) }
    }

    /// Returns the clock used for expiries. After a step back, grants still expire when they would have without it.
    pub(crate) fn ending_clock(&self) -> Clock {
        let now = self.now();
        if now.certainty == Certainty::Disputed { self.plain(now.best) } else { self.reached_clock() }
    }

    /// Returns the clock with which the leader stamps a command, or the uncertainty in milliseconds if it cannot.
    pub(crate) async fn clock_for(&self, command: &Command) -> Result<Clock, i64> {
        let now = self.examined_now().await;
        if let Some(ahead_ms) = self.premature_expiry_ms(command, &now) {
            return Err(ahead_ms);
        }
        match (command.declaration().time, now.is_confirmed()) {
            // The state machine counts from the last stamp of the log if that is later.
            (TimeUse::Grants, true) => self.log_ahead_ms(&now).map_or(Ok(self.covering(&now)), Err),
            (TimeUse::Grants | TimeUse::Resets, false) => Err(now.latest.0 - now.earliest.0),
            (TimeUse::Restricts, false) => {
                // The state machine counts the error from the last stamp of the log if that is later.
                let best = self.reached(&now).max(self.last_stamp().unwrap_or(now.earliest));
                Ok(self.covering(&Now { best, earliest: best, ..now }))
            }
            (TimeUse::Stamps, false) => Ok(self.plain(self.reached(&now))),
            (TimeUse::Resets | TimeUse::Restricts | TimeUse::Stamps, true) => Ok(self.covering(&now)),
        }
    }

    /// Returns how far the local wall clock is ahead of the confirmed time, in milliseconds, if that is too much either way.
    pub(crate) fn clock_deviation_ms(&self) -> Option<i64> {
        let now = self.now();
        let by_ms = now.local.0 - now.best.0;
        (now.is_confirmed() && by_ms.unsigned_abs() > self.deviation_ms_max()).then_some(by_ms)
    }

    pub(crate) fn time_alarms(&self) -> impl Iterator<Item = Alarm> {
        let now = self.now();
        let by_ms = now.latest.0 - now.earliest.0;
        let is_confirmed = now.is_confirmed();
        let alarms = [
            self.clock_deviation_ms().map(|by_ms| Alarm::ClockDeviates { by_ms }),
            (!is_confirmed && by_ms > 0).then_some(Alarm::TimeUnconfirmed { by_ms }),
            if is_confirmed { self.log_ahead_ms(&now).map(|by_ms| Alarm::TimeAhead { by_ms }) } else { None },
        ];
        alarms.into_iter().flatten()
    }

    /// Returns the time after waiting briefly for the first comparison since a start or a step.
    async fn examined_now(&self) -> Now {
        let now = self.now();
        if now.certainty != Certainty::Unexamined {
            return now;
        }
        let mut changes = self.time.estimate.subscribe();
        self.time.compare_now.notify_one();
        let examined =
            async { while self.now().certainty == Certainty::Unexamined && changes.changed().await.is_ok() {} };
        // After a timeout the time is still unconfirmed, which the caller handles.
        let _ = tokio::time::timeout(COMPARISON_TIMEOUT, examined).await;
        self.now()
    }

    /// Returns a time that has been reached whichever clock is right.
    fn reached(&self, now: &Now) -> Timestamp {
        // Before the first comparison, only the log can corroborate the local clock.
        let logged = self.last_stamp().filter(|logged| logged.0 > 0 && now.certainty == Certainty::Unexamined);
        logged.map_or(now.earliest, |logged| logged.min(now.earliest))
    }

    fn log_ahead_ms(&self, now: &Now) -> Option<i64> {
        let ahead_ms = self.last_stamp()?.0 - now.latest.0;
        (ahead_ms > 0 && ahead_ms.unsigned_abs() > self.deviation_ms_max()).then_some(ahead_ms)
    }

    /// Returns how far the log is ahead, if the command has a relationship, an event or an imported grant that has expired only by
    /// the time of the log. The state machine would drop the relationship, which may be an exclusion, reject the event for good,
    /// and overlook the grant when its entitlement is narrowed.
    fn premature_expiry_ms(&self, command: &Command, now: &Now) -> Option<i64> {
        let expires = first_expiry(command, now.earliest)?;
        let ahead_ms = self.last_stamp().filter(|logged| expires <= *logged)?.0 - now.earliest.0;
        (ahead_ms.unsigned_abs() > self.deviation_ms_max()).then_some(ahead_ms)
    }

    pub(crate) fn last_stamp(&self) -> Option<Timestamp> {
        self.reader.last_stamp().ok()
    }

    fn deviation_ms_max(&self) -> u64 {
        DEVIATION_MS_MAX.max(self.process.config.max_clock_error_ms.saturating_mul(2))
    }

    fn now(&self) -> Now {
        let boot_ms = self.boot_ms();
        let local = self.process.clock.wall();
        let verdict = self.time.estimate.borrow().verdict(local.0 - boot_ms);
        let at = |offset: i64| Timestamp(boot_ms + offset);
        let earliest = at(verdict.possible.low);
        let latest = at(verdict.possible.high);
        Now { best: at(verdict.best), earliest, latest, local, certainty: verdict.certainty }
    }

    fn covering(&self, now: &Now) -> Clock {
        let uncertainty_ms = now.best.0.abs_diff(now.earliest.0).max(now.best.0.abs_diff(now.latest.0));
        Clock { reading: now.best, error_ms: self.process.config.max_clock_error_ms.saturating_add(uncertainty_ms) }
    }

    fn plain(&self, reading: Timestamp) -> Clock {
        Clock { reading, error_ms: self.process.config.max_clock_error_ms }
    }

    fn boot_ms(&self) -> i64 {
        i64::try_from(self.process.clock.read().boot.as_millis())
            .expect("INVARIANT: the uptime in milliseconds fits an i64")
    }
}

/// Returns the first expiration after a time among the relationships that a command writes or the live grants that it imports, or
/// that of its security event.
#[expect(clippy::wildcard_enum_match_arm, reason = "no other command compares a given time with its stamp")]
fn first_expiry(command: &Command, after: Timestamp) -> Option<Timestamp> {
    let expiry = |update: &Update| match update {
        Update::CreateQualified(tuple) | Update::TouchQualified(tuple) | Update::CreateIfAbsent(tuple) => {
            tuple.qualifier.expires
        }
        Update::Create(_) | Update::Touch(_) | Update::Delete(_) => None,
    };
    let end = |record: &Record| {
        if let Record::Grant(record) = record
            && record.grant.state.is_live()
        {
            record.grant.window.end
        } else {
            None
        }
    };
    match command {
        Command::ImportRecords(import) => import.records.iter().filter_map(end).filter(|ends| *ends > after).min(),
        Command::Idp(step) if let Some(signal) = step.signal() => {
            Some(signal.received.issued.plus_ms(SIGNAL_RETENTION_MS)).filter(|expires| *expires > after)
        }
        _ => command.updates().iter().filter_map(expiry).filter(|expires| *expires > after).min(),
    }
}

/// Keeps the time confirmed. Ends when the node is dropped.
pub(crate) async fn confirm_time(node: Weak<Node>) {
    let mut compared = tokio::time::Instant::now();
    let mut was_disputed = false;
    loop {
        let Some(node) = node.upgrade() else { return };
        let before = node.now();
        if !before.is_confirmed() || compared.elapsed() >= COMPARE_EVERY {
            compare(&node).await;
            compared = tokio::time::Instant::now();
        }
        let now = node.now();
        let is_disputed = now.certainty == Certainty::Disputed;
        if is_disputed && !was_disputed {
            let earliest = now.earliest;
            let latest = now.latest;
            tracing::warn!(%earliest, %latest, "the time is unconfirmed; time-limited access may be denied");
        } else if was_disputed && now.is_confirmed() {
            tracing::warn!(from = %before.best, to = %now.best, "the time is confirmed again");
        }
        was_disputed = is_disputed;
        // Timing out is the normal case.
        let _ = tokio::time::timeout(POLL_EVERY, node.time.compare_now.notified()).await;
    }
}

async fn compare(node: &Node) {
    let members = node.group_status().nodes;
    let voters: Vec<&NodeStatus> = members.iter().filter(|member| member.role != NodeRole::Learner).collect();
    let before = node.boot_ms();
    let wall = node.process.clock.wall().0;
    let own = Sample { offset: Range { low: wall - node.boot_ms(), high: wall - before }, is_steady_peer: false };
    let local = own.offset.low;
    let mut samples = Vec::from_iter(voters.iter().any(|voter| voter.id == node.id()).then_some(own));
    let peers = voters.iter().filter(|voter| voter.id != node.id());
    let mut answers: FuturesUnordered<_> = peers.map(|peer| sample(node, peer)).collect();
    loop {
        let round = Round { samples: &samples, voters: voters.len(), local, boot_ms: node.boot_ms() };
        // Do not wait for an unresponsive voter if the others can confirm the time.
        let settles = node.now().certainty == Certainty::Unexamined && node.time.estimate.borrow().agrees(&round);
        if settles || answers.is_empty() {
            node.time.estimate.send_modify(|estimate| estimate.observe(&round));
        }
        let Some(answer) = answers.next().await else { return };
        samples.extend(answer);
    }
}

async fn sample(node: &Node, peer: &NodeStatus) -> Option<Sample> {
    let sent_ms = node.boot_ms();
    let about = node.fetch_status(peer).await?;
    let wall = about.wall_ms.clamp(0, Timestamp::MAX.0);
    let offset = Range::at(wall - node.boot_ms()).with(Range::at(wall - sent_ms));
    let is_unsteady = |alarm: &Alarm| matches!(alarm, Alarm::ClockDeviates { .. } | Alarm::TimeUnconfirmed { .. });
    Some(Sample { offset, is_steady_peer: !about.alarms.iter().any(is_unsteady) })
}
