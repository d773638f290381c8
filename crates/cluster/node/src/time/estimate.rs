//! Estimates the time of day from the wall clocks of the voters.
//!
//! Times are kept as offsets, in milliseconds, from this node's `CLOCK_BOOTTIME`. That clock cannot be set and counts through a
//! suspension, so an offset changes only when a wall clock is stepped or runs at a wrong rate.

/// How long a step that no other clock can correct has to persist before it is accepted.
pub(super) const STEP_HOLD_MS: i64 = 60_000;
/// The least difference that counts as a step or a disagreement, however small the configured clock error is.
const TOLERANCE_MS_MIN: i64 = 500;
/// Two clocks are read one after the other and rounded, so their difference varies by this much.
const JITTER_MS: i64 = 2;

/// An inclusive range of offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Range {
    pub(super) low: i64,
    pub(super) high: i64,
}

/// The wall clock of one voter.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sample {
    /// Its offset. The width is the round trip.
    pub(super) offset: Range,
    /// Whether it is another node, whose clock has neither stepped nor been outvoted.
    pub(super) is_steady_peer: bool,
}

/// One comparison of clocks.
pub(super) struct Round<'a> {
    /// The samples of the voters that answered, with this node's if it votes.
    pub(super) samples: &'a [Sample],
    pub(super) voters: usize,
    /// The offset of this node's wall clock.
    pub(super) local: i64,
    pub(super) boot_ms: i64,
}

/// How reliable the time is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Certainty {
    /// A majority of voters has confirmed it.
    Confirmed,
    /// The clocks have not been compared since the node started or its clock stepped.
    Unexamined,
    /// The clocks were compared, but the result was inconclusive.
    Disputed,
}

/// The time, as offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Verdict {
    pub(super) best: i64,
    /// Every offset that may be right, before the configured clock error is added.
    pub(super) possible: Range,
    pub(super) certainty: Certainty,
}

/// The result of the comparisons so far.
#[derive(Clone, Copy, Debug)]
pub(super) struct Estimate {
    tolerance_ms: i64,
    confirmed: Option<Confirmed>,
    dispute: Option<Dispute>,
    /// The offset of the local wall clock at the last comparison.
    local: Option<i64>,
}

#[derive(Clone, Copy, Debug)]
struct Confirmed {
    offset: i64,
    /// The uncertainty of an offset that was taken from other nodes.
    slack_ms: i64,
}

#[derive(Clone, Copy, Debug)]
struct Dispute {
    range: Range,
    since_boot_ms: i64,
}

impl Estimate {
    /// `error_ms` is the maximum error of a correct clock, so two correct clocks differ by at most twice that.
    pub(super) fn new(error_ms: u64) -> Self {
        let tolerance_ms = i64::try_from(error_ms).unwrap_or(i64::MAX).saturating_mul(2).max(TOLERANCE_MS_MIN);
        Self { tolerance_ms, confirmed: None, dispute: None, local: None }
    }

    /// Returns the time, given the offset that the local wall clock has now.
    pub(super) fn verdict(&self, local: i64) -> Verdict {
        let step = self.local.map_or(0, |seen| local - seen);
        let (best, mut possible) = match (self.confirmed, self.dispute) {
            (Some(Confirmed { offset, slack_ms }), _) => (offset, Range::at(offset).widened(slack_ms)),
            (None, Some(dispute)) => (dispute.range.low, dispute.range),
            (None, None) => (local, Range::at(local)),
        };
        // The step may instead be in the boot clock, as in a virtual machine that was paused.
        if step.abs() > JITTER_MS {
            possible = possible.with(Range::at(best + step));
        }
        let certainty = match self.dispute {
            _ if self.local.is_none() || step.abs() > self.tolerance_ms => Certainty::Unexamined,
            Some(_) => Certainty::Disputed,
            None => Certainty::Confirmed,
        };
        Verdict { best, possible: self.dispute.map_or(possible, |dispute| possible.with(dispute.range)), certainty }
    }

    /// Takes a comparison into account. Without samples from a majority it changes nothing.
    pub(super) fn observe(&mut self, round: &Round<'_>) {
        let Some(range) = round.majority_range() else { return };
        self.local = Some(round.local);
        let near = range.widened(self.tolerance_ms);
        let continues = self.confirmed.is_some_and(|confirmed| near.contains(confirmed.offset));
        if !self.agrees(round) {
            // The time that was confirmed before breaks the tie, if a steady clock still shows it.
            let supported = self.confirmed.is_some_and(|confirmed| {
                let shows = |offset: Range| offset.widened(self.tolerance_ms).contains(confirmed.offset);
                round.samples.iter().any(|sample| shows(sample.offset))
            });
            self.dispute = (!supported).then_some(Dispute { range, since_boot_ms: round.boot_ms });
            return;
        }
        let is_vouched_for = round.samples.iter().any(|sample| sample.is_steady_peer && near.overlaps(sample.offset));
        let ongoing =
            self.dispute.filter(|dispute| near.contains(dispute.range.low) && near.contains(dispute.range.high));
        let has_persisted = ongoing.is_some_and(|dispute| round.boot_ms - dispute.since_boot_ms >= STEP_HOLD_MS);
        if self.confirmed.is_none() || continues || is_vouched_for || has_persisted {
            let slack_ms = if near.contains(round.local) { 0 } else { range.high - range.low };
            self.confirmed = Some(Confirmed { offset: round.local.clamp(range.low, range.high), slack_ms });
            self.dispute = None;
        } else {
            self.dispute = ongoing.or(Some(Dispute { range, since_boot_ms: round.boot_ms }));
        }
    }

    /// Returns whether the samples agree as closely as correct clocks would.
    pub(super) fn agrees(&self, round: &Round<'_>) -> bool {
        let round_trip = round.samples.iter().map(|sample| sample.offset.high - sample.offset.low).max().unwrap_or(0);
        round.majority_range().is_some_and(|range| range.high - range.low - round_trip <= self.tolerance_ms)
    }
}

impl Round<'_> {
    /// A majority is no earlier than `low`, and a majority no later than `high`. Each majority includes a correct clock.
    fn majority_range(&self) -> Option<Range> {
        let (mut lows, mut highs): (Vec<i64>, Vec<i64>) =
            self.samples.iter().map(|sample| (sample.offset.low, sample.offset.high)).unzip();
        lows.sort_unstable_by(|a, b| b.cmp(a));
        highs.sort_unstable();
        let rank = self.voters / 2;
        Some(Range::at(*lows.get(rank)?).with(Range::at(*highs.get(rank)?)))
    }
}

impl Range {
    pub(super) fn at(offset: i64) -> Self {
        Self { low: offset, high: offset }
    }

    pub(super) fn with(self, other: Self) -> Self {
        Self { low: self.low.min(other.low), high: self.high.max(other.high) }
    }

    fn widened(self, by_ms: i64) -> Self {
        Self { low: self.low.saturating_sub(by_ms), high: self.high.saturating_add(by_ms) }
    }

    fn contains(self, offset: i64) -> bool {
        (self.low..=self.high).contains(&offset)
    }

    fn overlaps(self, other: Self) -> bool {
        self.low <= other.high && other.low <= self.high
    }
}

#[cfg(test)]
mod tests {
    use super::Certainty::{Confirmed, Disputed, Unexamined};
    use super::*;

    const DAY: i64 = 86_400_000;

    /// Compares the local clock with those of peers, given as offset and whether the peer is steady.
    fn compare(estimate: &mut Estimate, boot_ms: i64, voters: usize, local: i64, peers: &[(i64, bool)]) {
        let sample = |&(offset, is_steady_peer): &(i64, bool)| Sample { offset: Range::at(offset), is_steady_peer };
        let samples: Vec<Sample> = peers.iter().chain([&(local, false)]).map(sample).collect();
        estimate.observe(&Round { samples: &samples, voters, local, boot_ms });
    }

    fn confirmed_at_zero() -> Estimate {
        let mut estimate = Estimate::new(250);
        compare(&mut estimate, 0, 1, 0, &[]);
        estimate
    }

    fn verdict(estimate: &Estimate, local: i64) -> (i64, i64, i64, Certainty) {
        let Verdict { best, possible, certainty } = estimate.verdict(local);
        (possible.low, best, possible.high, certainty)
    }

    #[test]
    fn a_step_is_noticed_before_any_comparison() {
        let estimate = confirmed_at_zero();
        assert_eq!(verdict(&estimate, 1), (0, 0, 0, Confirmed));
        assert_eq!(verdict(&estimate, 100), (0, 0, 100, Confirmed));
        assert_eq!(verdict(&estimate, DAY), (0, 0, DAY, Unexamined));
        assert_eq!(verdict(&estimate, -DAY), (-DAY, 0, 0, Unexamined));
        assert_eq!(Estimate::new(250).verdict(0).certainty, Unexamined);
    }

    #[test]
    fn a_majority_corrects_a_clock_that_stepped_or_started_wrong() {
        for mut estimate in [confirmed_at_zero(), Estimate::new(250)] {
            for wrong in [DAY, -DAY, 400] {
                compare(&mut estimate, 0, 3, wrong, &[(0, true), (0, true)]);
                assert_eq!(verdict(&estimate, wrong), (0, 0, 0, Confirmed));
            }
        }
    }

    #[test]
    fn wrong_peers_in_a_minority_change_nothing() {
        let mut estimate = confirmed_at_zero();
        compare(&mut estimate, 0, 5, 0, &[(DAY, true), (DAY, true), (0, true), (0, true)]);
        assert_eq!(verdict(&estimate, 0), (0, 0, 0, Confirmed));
    }

    #[test]
    fn the_time_confirmed_before_breaks_a_tie() {
        for (local, peer) in [(DAY, 0), (0, DAY)] {
            let mut estimate = confirmed_at_zero();
            compare(&mut estimate, 0, 3, local, &[(peer, true)]);
            assert_eq!(verdict(&estimate, local), (0, 0, 0, Confirmed));
        }
        let mut restarted = Estimate::new(250);
        compare(&mut restarted, 0, 3, DAY, &[(0, true)]);
        assert_eq!(verdict(&restarted, DAY), (0, 0, DAY, Disputed));
    }

    #[test]
    fn a_step_of_every_clock_is_accepted_once_it_has_persisted() {
        for (voters, peers) in [(1, &[][..]), (3, &[(DAY, false), (DAY, false)])] {
            let mut estimate = confirmed_at_zero();
            for boot_ms in [1_000, STEP_HOLD_MS] {
                compare(&mut estimate, boot_ms, voters, DAY, peers);
                assert_eq!(verdict(&estimate, DAY), (0, 0, DAY, Disputed));
            }
            compare(&mut estimate, 1_000 + STEP_HOLD_MS, voters, DAY, peers);
            assert_eq!(verdict(&estimate, DAY), (DAY, DAY, DAY, Confirmed));
        }
    }

    #[test]
    fn a_step_that_is_undone_or_repeated_starts_again() {
        let mut estimate = confirmed_at_zero();
        compare(&mut estimate, 0, 1, DAY, &[]);
        compare(&mut estimate, STEP_HOLD_MS, 1, 2 * DAY, &[]);
        assert_eq!(estimate.verdict(2 * DAY).certainty, Disputed);
        compare(&mut estimate, STEP_HOLD_MS, 1, 0, &[]);
        assert_eq!(verdict(&estimate, 0), (0, 0, 0, Confirmed));
    }

    #[test]
    fn steady_peers_confirm_a_step_at_once() {
        // This node was frozen, so that its boot clock missed a day.
        let mut estimate = confirmed_at_zero();
        compare(&mut estimate, 0, 3, DAY, &[(DAY, true)]);
        assert_eq!(verdict(&estimate, DAY), (DAY, DAY, DAY, Confirmed));
    }

    #[test]
    fn a_minority_of_samples_confirms_nothing() {
        let mut estimate = confirmed_at_zero();
        compare(&mut estimate, 0, 3, DAY, &[]);
        assert_eq!(verdict(&estimate, DAY), (0, 0, DAY, Unexamined));
    }
}
