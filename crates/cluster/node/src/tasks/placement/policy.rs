//! Decides when the leader hands over to a voter in a better region.

use std::collections::BTreeMap;
use std::time::Duration;

use portcullis_model::{NodeId, Region};
use tokio::time::Instant;

/// How long a voter has to be healthy without interruption before the first handover to it.
const HEALTHY_MIN: Duration = Duration::from_secs(5);
/// The cap on the required healthy time, which doubles with each handover.
const HEALTHY_MAX: Duration = Duration::from_mins(5);
/// How long a handover counts against its target.
const HANDOVER_MEMORY: Duration = Duration::from_mins(15);

/// Returns the position of a region in the preference. Lower is better, and regions that are not named come last.
pub(crate) fn rank(preference: &[Region], region: Option<&Region>) -> usize {
    preference.iter().position(|preferred| Some(preferred) == region).unwrap_or(preference.len())
}

/// A healthy voter in a better region than the leader's.
#[derive(Clone, Copy, Debug)]
pub(super) struct Candidate {
    pub(super) rank: usize,
    pub(super) id: NodeId,
}

#[derive(Debug, Default)]
pub(super) struct Policy {
    preference: Vec<Region>,
    /// Only the candidates of the last round.
    healthy_since: BTreeMap<NodeId, Instant>,
    /// When this node last handed over to a voter, and how long that voter has to be healthy for the next time.
    /// Kept for [`HANDOVER_MEMORY`].
    handovers: BTreeMap<NodeId, (Instant, Duration)>,
}

impl Policy {
    /// Records one round of probes, which is empty on a non-leader. Returns the voter to hand over to, if any.
    pub(super) fn observe(&mut self, now: Instant, preference: &[Region], healthy: &[Candidate]) -> Option<NodeId> {
        if self.preference != preference {
            *self = Self { preference: preference.to_vec(), ..Self::default() };
        }
        self.handovers.retain(|_, (at, _)| now - *at < HANDOVER_MEMORY);
        let since = |id| self.healthy_since.get(&id).copied().unwrap_or(now);
        self.healthy_since = healthy.iter().map(|candidate| (candidate.id, since(candidate.id))).collect();

        // Only the best region is considered, so that leadership does not move twice in a row.
        let best = healthy.iter().map(|candidate| candidate.rank).min()?;
        let (to, required) = healthy.iter().filter(|candidate| candidate.rank == best).find_map(|candidate| {
            let required = self.handovers.get(&candidate.id).map_or(HEALTHY_MIN, |(_, required)| *required);
            (now - self.healthy_since[&candidate.id] >= required).then_some((candidate.id, required))
        })?;
        self.healthy_since.clear();
        self.handovers.insert(to, (now, (required * 2).min(HEALTHY_MAX)));
        Some(to)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST: Candidate = Candidate { rank: 0, id: NodeId(1) };
    const SECOND: Candidate = Candidate { rank: 1, id: NodeId(2) };

    /// Probes once a second, and returns the second and the target of each handover.
    fn handovers(seconds: u64, healthy: impl Fn(u64) -> Vec<Candidate>) -> Vec<(u64, u64)> {
        let (start, mut policy) = (Instant::now(), Policy::default());
        let mut probe = |second| policy.observe(start + Duration::from_secs(second), &[], &healthy(second));
        (0..seconds).filter_map(|second| Some((second, probe(second)?.0))).collect()
    }

    #[test]
    fn the_best_healthy_region_gets_leadership_in_one_move() {
        assert_eq!(handovers(6, |_| vec![SECOND]), [(5, 2)]);
        assert_eq!(handovers(9, |second| if second < 3 { vec![SECOND] } else { vec![SECOND, FIRST] }), [(8, 1)]);
    }

    #[test]
    fn a_voter_that_keeps_failing_probes_never_gets_leadership() {
        assert_eq!(handovers(600, |second| if second % 5 == 0 { vec![] } else { vec![FIRST] }), []);
        assert_eq!(handovers(6, |second| if second % 5 == 0 { vec![SECOND] } else { vec![FIRST, SECOND] }), [(5, 2)]);
    }

    #[test]
    fn a_voter_that_keeps_losing_leadership_waits_longer_each_time() {
        let seconds: Vec<u64> = handovers(1_000, |_| vec![FIRST]).into_iter().map(|(second, _)| second).collect();
        assert_eq!(seconds, [5, 16, 37, 78, 159, 320, 621, 922]);
        let after_a_quiet_hour = |second| if (6..3_600).contains(&second) { vec![] } else { vec![FIRST] };
        assert_eq!(handovers(3_606, after_a_quiet_hour), [(5, 1), (3_605, 1)]);
    }

    #[test]
    fn regions_that_are_not_named_come_last() {
        let [a, b, c] = ["a", "b", "c"].map(|name| Region::new(name).unwrap());
        let preference = [a.clone(), b.clone()];
        assert_eq!([Some(&a), Some(&b), Some(&c), None].map(|region| rank(&preference, region)), [0, 1, 2, 2]);
    }
}
