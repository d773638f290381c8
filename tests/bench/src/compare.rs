//! Compares a load with its reference.
//!
//! A shared machine changes its speed from second to second, so that two long samples of the same load can differ by a quarter. The
//! sides therefore take many short turns, and each ratio is formed within one round.

use std::time::Duration;

use anyhow::Result;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use crate::drive::{Load, Sample};

const ROUNDS: usize = 50;
/// The number of rounds of a measurement that cannot be cut into slices.
pub(crate) const LONG_ROUNDS: usize = 7;
const WARM_UP: Duration = Duration::from_secs(1);
const SLICE_MIN: Duration = Duration::from_millis(200);
/// The calls that each caller makes in a slice, at least. With fewer, its start and end would decide the rate.
const CALLS_PER_SLICE: u32 = 10;

/// The samples of a load and of its reference, by round.
pub(crate) struct Rounds(Vec<(Sample, Sample)>);

/// The geometric means of one quantity.
pub(crate) struct Estimate {
    pub(crate) ours: f64,
    pub(crate) theirs: f64,
    /// Two standard errors of their ratio, as a share of it.
    pub(crate) error: f64,
}

/// Runs a load and its reference in turns. The order is random, so that neither always inherits the other's background work.
pub(crate) async fn compare(load: &Load, reference: &Load, callers: usize) -> Result<Rounds> {
    let slice = |warm_up: Sample| SLICE_MIN.max(warm_up.median * CALLS_PER_SLICE);
    let our_slice = slice(load.run(callers, WARM_UP).await?);
    let their_slice = slice(reference.run(callers, WARM_UP).await?);
    let mut rng = StdRng::seed_from_u64(0);
    let round = async || {
        let ours = load.run(callers, our_slice);
        let theirs = reference.run(callers, their_slice);
        if rng.random() {
            return Ok((ours.await?, theirs.await?));
        }
        let theirs = theirs.await?;
        Ok((ours.await?, theirs))
    };
    repeat(ROUNDS, round).await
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
}
