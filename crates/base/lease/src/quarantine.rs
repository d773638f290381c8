//! Tracks holders that have blocked writes, and when they may hold leases again (R3, R10).
//!
//! A lost holder blocks writes until its session expires, and one that acknowledges slowly delays every write. Either gets no lease
//! until it has been healthy for a while without interruption: it asks regularly, keeps up with the log and answers heartbeats in time.
//! A link that keeps failing therefore costs one stall, however long its cycle is compared with a fixed wait.
//!
//! One slow acknowledgement stops renewals at once, but only briefly. A holder that recovers is renewed before its lease ends, and one
//! that stays slow stops delaying writes after one lease length.
//!
//! The quarantine is local to the leader and not replicated. Refusing a lease is always safe, and a new leader starts
//! with no node quarantined.

use std::collections::BTreeMap;
use std::time::Duration;

use portcullis_fault::{Fault, Faults};

use crate::clock::{Reading, Wait};
use crate::parameters::Parameters;

/// For how many lease lengths a holder must be healthy after its first loss.
const HEALTHY_LEASES: u32 = 4;
/// How often further losses double that.
const DOUBLINGS_MAX: u32 = 3;
/// The healthy time after a first loss if the node has restarted since, because a crash says nothing about its link.
const HEALTHY_AFTER_RESTART: Duration = Duration::from_secs(1);
/// How long after its quarantine a holder must stay healthy for its losses to be forgotten.
const FORGIVEN_AFTER: Duration = Duration::from_mins(5);

/// A node and the incarnation of its process.
type Holder = (u64, u64);

/// A leader's record of holders that have blocked writes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Quarantine {
    nodes: BTreeMap<u64, Record>,
    faults: Faults,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Record {
    losses: u32,
    /// The time for which recent slow acknowledgements have delayed writes, and how long they count as recent.
    delays: (Duration, Wait),
    /// The node gets no lease while this is set.
    probation: Option<Probation>,
    /// Without a probation, the record is dropped once this wait is over.
    forgiven: Wait,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Probation {
    /// How long the node must be healthy.
    length: Duration,
    /// The incarnation that was lost; `None` after a slow acknowledgement.
    lost: Option<u64>,
    /// The first and the last request of the current healthy period.
    healthy: Option<(Reading, Reading)>,
    has_requested: bool,
    /// The probation is not reported until this wait is over, because it may end before the node's lease does.
    harmless: Wait,
}

impl Quarantine {
    /// Records that a holder's session expired while it was blocking an entry.
    pub(crate) fn lost(&mut self, (node, incarnation): Holder, now: &Reading, parameters: &Parameters) {
        self.interrupted(node);
        let record = self.record(node, now);
        // One outage counts once, even if it shows both as slow acknowledgements and as an expired session.
        if record.probation.is_some_and(|probation| probation.lost.is_some()) {
            return;
        }
        let length = parameters.length() * (HEALTHY_LEASES << record.losses.min(DOUBLINGS_MAX));
        record.losses = record.losses.saturating_add(1);
        let lost = Some(incarnation);
        let harmless = Wait::default();
        record.probation = Some(Probation { length, lost, healthy: None, has_requested: false, harmless });
    }

    /// Records that a holder delayed a write by more than the lag. Delays that add up to half a lease are a loss.
    pub(crate) fn slow(&mut self, holder: Holder, delay: Duration, now: &Reading, parameters: &Parameters) {
        if self.faults.has(Fault::SlowHolderRenewed) {
            return;
        }
        self.interrupted(holder.0);
        let record = self.record(holder.0, now);
        let (earlier, recent) = record.delays;
        let delays = if recent.is_over(now) { delay } else { earlier.saturating_add(delay) };
        record.delays = (delays, Wait::new(now, parameters.length() * HEALTHY_LEASES));
        let length = parameters.length() / 4;
        let harmless = Wait::new(now, parameters.length());
        // A probation that is already running may be the longer one for a loss, and must not be replaced.
        record.probation.get_or_insert(Probation { length, lost: None, healthy: None, has_requested: false, harmless });
        if delays >= parameters.length() / 2 {
            self.lost(holder, now, parameters);
        }
    }

    /// Ends a node's healthy period, if it is quarantined.
    pub(crate) fn interrupted(&mut self, node: u64) {
        if let Some(probation) = self.nodes.get_mut(&node).and_then(|record| record.probation.as_mut()) {
            probation.healthy = None;
        }
    }

    /// Records a lease request. Returns how much longer the holder must be healthy; zero if it may hold a lease.
    pub(crate) fn requested(
        &mut self,
        (node, incarnation): Holder,
        now: &Reading,
        parameters: &Parameters,
    ) -> Duration {
        let Some(record) = self.nodes.get_mut(&node) else { return Duration::ZERO };
        let Some(probation) = &mut record.probation else { return Duration::ZERO };
        // Only a first loss is excused, or a node in a crash loop would stall writes on every restart.
        let has_restarted = record.losses == 1 && probation.lost.is_some_and(|lost| lost != incarnation);
        if has_restarted || self.faults.has(Fault::ShortQuarantine) {
            probation.length = probation.length.min(HEALTHY_AFTER_RESTART);
        }
        probation.has_requested = !has_restarted;
        // A gap between requests suggests that the link failed again, so the healthy period starts over.
        let pause_max = parameters.renewal().saturating_add(parameters.lag());
        let regular = probation.healthy.filter(|(_, last)| now.lazy_since(last) <= pause_max);
        let since = regular.map_or(*now, |(first, _)| first);
        probation.healthy = Some((since, *now));
        let left = probation.length.saturating_sub(now.lazy_since(&since));
        if left.is_zero() {
            // The record outlives the probation, so that another loss soon afterwards doubles the next one.
            record.probation = None;
            record.forgiven = Wait::new(now, FORGIVEN_AFTER);
        }
        left
    }

    /// Returns the holders that ask in vain and have no lease left, each with the healthy time that it needs.
    pub(crate) fn refused(&self, now: &Reading) -> impl Iterator<Item = (u64, Duration)> {
        let probations = self.nodes.iter().filter_map(|(node, record)| Some((*node, record.probation?)));
        let refused = probations.filter(|(_, probation)| probation.has_requested && probation.harmless.is_over(now));
        refused.map(|(node, probation)| (node, probation.length))
    }

    /// Drops the records that are obsolete at `now`.
    pub(crate) fn forget(&mut self, now: &Reading) {
        self.nodes.retain(|_, record| record.probation.is_some() || !record.forgiven.is_over(now));
    }

    /// Shifts all times into the past; see [`Reading::aged`].
    pub(crate) fn aged(mut self, by: &Reading) -> Self {
        for record in self.nodes.values_mut() {
            record.delays.1 = record.delays.1.aged(by);
            record.forgiven = record.forgiven.aged(by);
            if let Some(probation) = &mut record.probation {
                probation.harmless = probation.harmless.aged(by);
                probation.healthy = probation.healthy.map(|(first, last)| (first.aged(by), last.aged(by)));
            }
        }
        self
    }

    /// Enables the mutants in `faults`.
    pub(crate) fn with_mutants(self, faults: Faults) -> Self {
        Self { faults, ..self }
    }

    fn record(&mut self, node: u64, now: &Reading) -> &mut Record {
        self.forget(now);
        self.nodes.entry(node).or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Plays one character for each half second, with leases of 2 s, and returns `+` for each request that may be granted and `-` for
    /// each that is refused. `.` is a request, `x` an outage, `L` a loss, `s` an acknowledgement that is 0.6 s late, `h` a late
    /// heartbeat, and `R` a restart.
    fn check(script: &str) -> String {
        let (mut quarantine, parameters, mut holder) = (Quarantine::default(), Parameters::local(), (2, 7));
        let play = |(step, event): (u32, char)| {
            let time = Duration::from_millis(500) * step;
            let now = Reading { boot: time, raw: time, monotonic: time };
            match event {
                '.' => return if quarantine.requested(holder, &now, &parameters).is_zero() { '+' } else { '-' },
                'L' => quarantine.lost(holder, &now, &parameters),
                's' => quarantine.slow(holder, Duration::from_millis(600), &now, &parameters),
                'h' => quarantine.interrupted(holder.0),
                'R' => holder.1 += 1,
                _ => {}
            }
            event
        };
        (0..).zip(script.chars()).map(play).collect()
    }

    /// Returns the seconds for which a healthy holder is refused after the script.
    fn refused_s(script: &str) -> usize {
        check(&format!("{script}{}", ".".repeat(200)))[script.len()..].matches('-').count() / 2
    }

    #[test]
    fn r10_a_lost_holder_must_be_healthy_for_four_leases() {
        assert_eq!(refused_s(""), 0);
        assert_eq!(refused_s("L"), 8);
        assert_eq!(refused_s(&format!("L{}", "x".repeat(1_000))), 8, "time away does not count");
        assert_eq!(refused_s("L..........x"), 8, "nor does time before an outage");
        assert_eq!(refused_s("L..........h"), 8, "or before a late heartbeat");
        assert!(!check(&format!("L{}", "............xxxxxxxxxxxx".repeat(100))).contains('+'));
    }

    #[test]
    fn r10_each_loss_doubles_the_healthy_time_until_it_is_forgiven() {
        let back = format!("L{}", ".".repeat(200));
        assert_eq!([1, 2, 3, 4].map(|losses| refused_s(&format!("{}L", back.repeat(losses)))), [16, 32, 64, 64]);
        assert_eq!(refused_s("LsL"), 8, "one outage is one loss");
        assert_eq!(refused_s(&format!("{back}{}L", ".".repeat(600))), 8);
    }

    #[test]
    fn r10_only_the_first_crash_is_forgiven_at_once() {
        assert_eq!(refused_s("LR"), 1);
        assert_eq!(refused_s("LR....LR"), 16);
    }

    #[test]
    fn r3_one_slow_acknowledgement_pauses_renewals_and_two_are_a_loss() {
        assert_eq!(check(".s..."), "+s-++");
        assert_eq!(check("s.h.h.."), "s-h-h-+");
        assert_eq!(refused_s("s....s"), 8);
        assert_eq!(refused_s(&format!("s{}s", ".".repeat(20))), 0, "the first is no longer recent");
    }
}
