//! The timing profiles of a group.

use std::time::Duration;

/// Heartbeat and election timeouts. All nodes of a cluster should use the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    pub heartbeat: Duration,
    /// The shortest time without a leader after which a node campaigns.
    pub election_min: Duration,
    /// The longest such time.
    pub election_max: Duration,
}

impl Timing {
    /// For nodes within one region.
    pub const LAN: Self = Self {
        heartbeat: Duration::from_millis(100),
        election_min: Duration::from_millis(300),
        election_max: Duration::from_millis(600),
    };

    /// For nodes in several regions.
    pub const WAN: Self = Self {
        heartbeat: Duration::from_millis(250),
        election_min: Duration::from_secs(1),
        election_max: Duration::from_millis(1_500),
    };

    /// The longest round trip at which elections are reliable. A vote must return within the shortest election timeout, and has
    /// to be written to disk on the way.
    pub fn round_trip_max(&self) -> Duration {
        self.election_min / 2
    }

    /// The time allowed for an election: one timeout to notice the failure, one for the votes, and one for a split vote.
    pub fn election(&self) -> Duration {
        self.election_max * 3
    }

    /// How long to wait for another node's reply to a small query.
    pub fn query_timeout(&self) -> Duration {
        (self.round_trip_max() * 2).max(Duration::from_millis(500))
    }
}
