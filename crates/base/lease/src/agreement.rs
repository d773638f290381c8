//! Checks that a node's own clocks run at the same rate.
//!
//! Lease safety assumes bounded clock drift, which a single clock cannot reveal. However, each machine has two clocks
//! that are driven differently: the time daemon adjusts one and not the other. If they drift apart by more than the
//! bound, one of them is wrong, and there is no way to know which.
//!
//! A step in only one clock is different: the machine was suspended, or a clock was set. Leases expire by the clock
//! that advanced further, and a step says nothing about clock rates, so steps are excluded from the comparison.

use std::time::Duration;

use crate::clock::Reading;
use crate::parameters::Drift;

/// The shortest interval over which the clocks are compared, because reading both also takes time.
const COMPARED_MIN: Duration = Duration::from_secs(5);
/// The longest interval, so that old history does not mask recent drift.
const COMPARED_MAX: Duration = Duration::from_mins(1);
/// The tolerated delay between reading one clock and the other on a busy machine.
const READ_GAP_MAX: Duration = Duration::from_millis(100);

/// Tracks the relative rate of this node's clocks.
#[derive(Clone, Copy, Debug, Default)]
pub struct Agreement {
    /// The start of the current comparison interval.
    since: Option<Reading>,
    /// The latest reading.
    seen: Option<Reading>,
    found: Option<Disagreement>,
}

/// The clocks have drifted apart by more than the bound.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the clocks of this node disagree: {boot:?} by CLOCK_BOOTTIME are {raw:?} by CLOCK_MONOTONIC_RAW")]
pub struct Disagreement {
    /// The elapsed time by `CLOCK_BOOTTIME`.
    pub boot: Duration,
    /// The elapsed time by `CLOCK_MONOTONIC_RAW`.
    pub raw: Duration,
}

impl Agreement {
    /// Records a reading and returns whether the clocks agree as far as is known. Must be called often: if the clocks
    /// diverge by more than [`READ_GAP_MAX`] between two calls, that is treated as a step.
    pub fn observe(&mut self, now: &Reading, drift: Drift) -> Result<(), Disagreement> {
        let is_step = self.seen.replace(*now).and_then(|seen| passed(&seen, now)).is_none_or(|passed| {
            let Disagreement { boot, raw } = passed;
            boot.abs_diff(raw) > READ_GAP_MAX
        });
        let compared = if is_step { None } else { self.since.and_then(|since| passed(&since, now)) };
        let Some(Disagreement { boot, raw }) = compared else {
            // A step, such as a suspend, says nothing about rates. The interval restarts, and the last verdict stands.
            self.since = Some(*now);
            return self.known();
        };
        let shorter = boot.min(raw);
        let longer = boot.max(raw);
        if shorter >= COMPARED_MIN {
            let disagrees = longer > drift.longest(shorter) + READ_GAP_MAX;
            self.found = disagrees.then_some(Disagreement { boot, raw });
        }
        if shorter >= COMPARED_MAX {
            self.since = Some(*now);
        }
        self.known()
    }

    fn known(&self) -> Result<(), Disagreement> {
        self.found.map_or(Ok(()), Err)
    }
}

/// Returns the elapsed time by each clock; `None` if one went backwards.
fn passed(since: &Reading, now: &Reading) -> Option<Disagreement> {
    Some(Disagreement { boot: now.boot.checked_sub(since.boot)?, raw: now.raw.checked_sub(since.raw)? })
}

#[cfg(test)]
mod tests {
    use super::*;

    const SAMPLE_INTERVAL_MS: u64 = 100;

    /// Simulated clocks whose rates are given in percent.
    struct Clocks {
        agreement: Agreement,
        now: Reading,
    }

    impl Clocks {
        fn new() -> Self {
            Self { agreement: Agreement::default(), now: Reading::default() }
        }

        fn run(&mut self, seconds: u64, boot: u32, raw: u32) -> Result<(), Disagreement> {
            let step = Duration::from_millis(SAMPLE_INTERVAL_MS);
            let mut known = Ok(());
            for _ in 0..seconds * 1_000 / SAMPLE_INTERVAL_MS {
                self.now.boot += step * boot / 100;
                self.now.raw += step * raw / 100;
                known = self.agreement.observe(&self.now, Drift::DEFAULT);
            }
            known
        }
    }

    #[test]
    fn clocks_that_drift_apart_by_more_than_the_bound_disagree() {
        let mut clocks = Clocks::new();
        assert_eq!(clocks.run(4, 100, 105), Ok(()), "too soon to say");
        let disagreement = clocks.run(6, 100, 105).unwrap_err();
        assert!(disagreement.to_string().starts_with("the clocks of this node disagree: 9."), "{disagreement}");
        assert!(Clocks::new().run(30, 105, 100).is_err(), "either may be the one that is wrong");
        assert_eq!(Clocks::new().run(200, 101, 100), Ok(()), "as far as they may");
    }

    #[test]
    fn clocks_agree_again_once_their_rates_match() {
        let mut clocks = Clocks::new();
        assert!(clocks.run(20, 110, 100).is_err());
        assert_eq!(clocks.run(130, 100, 100), Ok(()));
    }

    #[test]
    fn a_step_of_one_clock_is_no_disagreement() {
        let mut clocks = Clocks::new();
        assert_eq!(clocks.run(20, 100, 100), Ok(()));
        // The machine was suspended, which only one clock counts.
        clocks.now.boot += Duration::from_hours(1);
        assert_eq!(clocks.run(20, 100, 100), Ok(()));
        // One clock was set back.
        clocks.now.raw -= Duration::from_secs(5);
        assert_eq!(clocks.run(20, 100, 100), Ok(()));
        assert!(clocks.run(20, 100, 107).is_err(), "it is noticed afterwards, too");
    }
}
