//! Lets the candidates that can replicate go first.
//!
//! Votes are small, so a node whose links drop large packets can win an election and then commit nothing. A candidate therefore pads
//! its pre-vote and sends it the way that its entries would take. A node that has just given way as leader sends none, and nor does one
//! whose disk is too slow to store a vote in time, which would only depose a leader. Any of them may be the only node with every entry,
//! so after a while it campaigns like any other. Skipping a pre-vote is always safe.

use std::sync::Mutex;
use std::time::Duration;

use tokio::time::Instant;

use crate::timing::Timing;

/// Larger than a packet on an ordinary link, and within the first window of a TCP connection.
pub(crate) const PADDING_BYTES: usize = 4 * 1_024;

/// How a pre-vote is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PreVote {
    Padded,
    Skipped,
    Plain,
}

pub(crate) struct Candidacy {
    timing: Timing,
    /// The first and the last pre-vote of this node's current campaign.
    campaign: Mutex<Option<(Instant, Instant)>>,
}

impl Candidacy {
    pub(crate) fn new(timing: Timing) -> Self {
        Self { timing, campaign: Mutex::new(None) }
    }

    /// Whether a sync that takes this long would make a vote miss its deadline.
    pub(crate) fn is_too_slow(&self, sync: Duration) -> bool {
        sync > self.timing.election_min
    }

    /// Records that this node's election timer has fired, and returns how to send the pre-vote.
    pub(crate) fn pre_vote(&self, now: Instant, is_unfit: bool) -> PreVote {
        let mut campaign = self.campaign.lock().expect("INVARIANT: nothing panics while holding the campaign");
        // A campaign repeats within one timeout and a tick. After a leader has been heard, the timer takes at least this long.
        let pause_max = self.timing.election_max + self.timing.election_min;
        let first = campaign.filter(|(_, last)| now - *last <= pause_max).map_or(now, |(first, _)| first);
        *campaign = Some((first, now));
        if now - first >= self.timing.election_max * 2 {
            PreVote::Plain
        } else if is_unfit {
            PreVote::Skipped
        } else {
            PreVote::Padded
        }
    }
}

#[cfg(test)]
mod tests {
    use super::PreVote::{Padded, Plain, Skipped};
    use super::*;

    #[test]
    fn a_doubtful_candidate_waits_two_timeouts_in_each_campaign() {
        for (is_unfit, first) in [(false, Padded), (true, Skipped)] {
            let (candidacy, start) = (Candidacy::new(Timing::LAN), Instant::now());
            let at = |ms| candidacy.pre_vote(start + Duration::from_millis(ms), is_unfit);
            assert_eq!([0, 0, 600, 1_200, 1_950, 5_000].map(at), [first, first, first, Plain, Plain, first]);
        }
    }
}
