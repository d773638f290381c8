//! Compares a load with its reference.
//!
//! A shared machine changes its speed from second to second, so that two long samples of the same load can differ by a quarter. The
//! sides therefore take many short turns, and each ratio is formed within one round.

use std::time::Duration;

use anyhow::Result;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::drive::{Load, Sample};

/// The number of rounds of a measurement that cannot be cut into slices.
pub(crate) const LONG_ROUNDS: usize = 7;
const SLICE_MIN: Duration = Duration::from_millis(200);
/// The calls that each caller makes in a slice, at least. With fewer, its start and end would decide the rate.
const CALLS_PER_SLICE: u32 = 10;

/// The length of a comparison.
#[derive(Clone, Copy)]
pub(crate) struct Schedule {
    pub(crate) rounds: usize,
    pub(crate) warm_up: Duration,
}

/// The samples of a load and of its reference, by round.
pub(crate) struct Rounds(pub(crate) Vec<(Sample, Sample)>);

/// The means of one quantity.
pub(crate) struct Estimate {
    pub(crate) ours: f64,
    pub(crate) theirs: f64,
    /// Two standard errors of their ratio, as a share of it.
    pub(crate) error: f64,
}

pub(crate) async fn compare(load: &Load, reference: &Load, callers: usize) -> Result<Rounds> {
    Schedule::FULL.compare(load, reference, callers).await
}

impl Schedule {
    pub(crate) const FULL: Self = Self { rounds: 50, warm_up: Duration::from_secs(1) };

    /// Runs a load and its reference in alternating slices.
    pub(crate) async fn compare(self, load: &Load, reference: &Load, callers: usize) -> Result<Rounds> {
        let slice = |warm_up: Sample| SLICE_MIN.max(warm_up.median * CALLS_PER_SLICE);
        let our_slice = slice(load.run(callers, self.warm_up).await?);
        let their_slice = slice(reference.run(callers, self.warm_up).await?);
        let ours = async || load.run(callers, our_slice).await;
        let theirs = async || reference.run(callers, their_slice).await;
        alternate(self.rounds, ours, theirs).await.map(Rounds)
    }
}

/// Gives each side one turn a round. The order is random, so that neither always inherits the other's background work.
pub(crate) async fn alternate<T>(
    count: usize,
    mut ours: impl AsyncFnMut() -> Result<T>,
    mut theirs: impl AsyncFnMut() -> Result<T>,
) -> Result<Vec<(T, T)>> {
    let mut rng = StdRng::seed_from_u64(0);
    let mut rounds = Vec::new();
    for _ in 0..count {
        if rng.random() {
            rounds.push((ours().await?, theirs().await?));
        } else {
            let first = theirs().await?;
            rounds.push((ours().await?, first));
        }
    }
    Ok(rounds)
}

pub(crate) async fn repeat(count: usize, mut round: impl AsyncFnMut() -> Result<(Sample, Sample)>) -> Result<Rounds> {
    let mut rounds = Vec::new();
    for _ in 0..count {
        rounds.push(round().await?);
    }
    Ok(Rounds(rounds))
}

impl Rounds {
    /// Turns rates of calls into rates of items, given how many a call of each side has.
    pub(crate) fn of_items(mut self, ours: usize, theirs: usize) -> Self {
        for round in &mut self.0 {
            round.0.rate *= ours as f64;
            round.1.rate *= theirs as f64;
        }
        self
    }

    /// Returns geometric means.
    pub(crate) fn estimate(self, quantity: impl Fn(Sample) -> f64) -> Estimate {
        let logs: Vec<_> =
            self.0.into_iter().map(|(ours, theirs)| (quantity(ours).ln(), quantity(theirs).ln())).collect();
        let count = logs.len() as f64;
        let ours = logs.iter().map(|round| round.0).sum::<f64>() / count;
        let theirs = logs.iter().map(|round| round.1).sum::<f64>() / count;
        let variance =
            logs.iter().map(|round| (round.0 - round.1 - (ours - theirs)).powi(2)).sum::<f64>() / (count - 1.0);
        Estimate { ours: ours.exp(), theirs: theirs.exp(), error: 2.0 * (variance / count).sqrt() }
    }
}

impl Estimate {
    /// Returns arithmetic means. Geometric ones would discount work that falls into few rounds, such as a compaction.
    pub(crate) fn of_costs(rounds: &[(f64, f64)]) -> Self {
        let count = rounds.len() as f64;
        let ours = rounds.iter().map(|round| round.0).sum::<f64>() / count;
        let theirs = rounds.iter().map(|round| round.1).sum::<f64>() / count;
        let squares = rounds.iter().map(|round| (round.0 / ours - round.1 / theirs).powi(2)).sum::<f64>();
        Self { ours, theirs, error: 2.0 * (squares / (count - 1.0) / count).sqrt() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_differences_within_rounds_count_as_error() {
        let sample = |rate| Sample { rate, median: Duration::ZERO };
        let estimate = |rates: [(f64, f64); 2]| {
            let found =
                Rounds(rates.map(|(ours, theirs)| (sample(ours), sample(theirs))).into()).estimate(|it| it.rate);
            format!("{:.2} {:.2}", found.ours / found.theirs, found.error)
        };
        assert_eq!(estimate([(1.0, 2.0), (50.0, 100.0)]), "0.50 0.00");
        assert_eq!(estimate([(110.0, 100.0), (100.0, 110.0)]), "1.00 0.19");
    }

    #[test]
    fn a_rare_cost_counts_in_full() {
        let found = Estimate::of_costs(&[(1.0, 1.0), (1.0, 1.0), (10.0, 1.0)]);
        assert_eq!(format!("{:.2} {:.2}", found.ours / found.theirs, found.error), "4.00 1.50");
    }
}
