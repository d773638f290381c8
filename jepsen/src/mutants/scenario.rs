//! Scripted scenarios on real nodes, for mutants that matter only in situations that randomized runs rarely reach.
//!
//! A scenario reports any violation that it observes. With correct nodes it never reports one.

mod blackout;
mod damaged;
mod forgetful;
mod frozen;
mod late_grant;
mod left_behind;
mod listed;
mod overwritten;
mod restarted;
mod retried;
mod stalled;

use std::path::Path;
use std::time::Duration;

use crate::cluster::facility::Facility;
use crate::cluster::mark::Mark;
use crate::cluster::network::{LinkKind, Network};
use crate::cluster::rig::Rig;

use super::stage::{Access, Stage};

/// A scripted scenario.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scenario {
    /// A lease holder is frozen while responding, until its decisions are stale.
    Frozen,
    /// A node restarts while a partitioned holder keeps an entry from becoming visible.
    Restarted,
    /// A blocked revocation is retried with the same idempotency key.
    Retried,
    /// A node is partitioned until it needs a snapshot, and then an earlier call is retried.
    LeftBehind,
    /// All nodes lose power as soon as a revocation has returned.
    Blackout,
    /// All nodes lose power, and a majority have corrupted logs.
    Damaged,
    /// The leader is partitioned, and all other nodes restart.
    Forgetful,
    /// A write is received in another region, and a node acquires a lease only after the write was proposed.
    Listed,
    /// Lease grants reach a node late, and it is then partitioned.
    LateGrant,
    /// A node whose log ends with uncommitted entries is granted a lease before they are truncated.
    Overwritten,
    /// Acknowledgements reach a leader only after it has been replaced.
    Stalled,
}

impl Scenario {
    /// All scenarios.
    pub const ALL: [Self; 11] = [
        Self::Frozen,
        Self::Restarted,
        Self::Retried,
        Self::LeftBehind,
        Self::Blackout,
        Self::Damaged,
        Self::Forgetful,
        Self::Listed,
        Self::LateGrant,
        Self::Overwritten,
        Self::Stalled,
    ];

    /// Returns the scenario's name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Frozen => "frozen",
            Self::Restarted => "restarted",
            Self::Retried => "retried",
            Self::LeftBehind => "left-behind",
            Self::Blackout => "blackout",
            Self::Damaged => "damaged",
            Self::Forgetful => "forgetful",
            Self::Listed => "listed",
            Self::LateGrant => "late-grant",
            Self::Overwritten => "overwritten",
            Self::Stalled => "stalled",
        }
    }

    /// Returns the number of nodes required.
    pub fn nodes(self) -> u64 {
        match self {
            // The minority must have two nodes.
            Self::Overwritten => 5,
            Self::Frozen
            | Self::Restarted
            | Self::Retried
            | Self::LeftBehind
            | Self::Blackout
            | Self::Damaged
            | Self::Forgetful
            | Self::Listed
            | Self::LateGrant
            | Self::Stalled => 3,
        }
    }

    /// Returns how the nodes are attached to the bridge.
    pub fn wires(self) -> LinkKind {
        if self == Self::Stalled { LinkKind::Switch } else { LinkKind::Kernel }
    }

    /// Returns whether nodes that make no progress are refused leases and a leader that makes none gives way, as in a
    /// normal build.
    pub fn has_gates(self) -> bool {
        !matches!(self, Self::Overwritten | Self::Stalled)
    }

    /// Returns the environment variables that configure the nodes.
    pub fn environment(self) -> &'static [(&'static str, &'static str)] {
        match self {
            Self::LeftBehind => &[("PORTCULLIS_SNAPSHOT_EVERY", "20"), ("PORTCULLIS_LOG_RETENTION_S", "0")],
            // This lengthens elections relative to process startup.
            Self::Forgetful => &[("PORTCULLIS_WIDE_AREA", "true")],
            Self::Frozen
            | Self::Restarted
            | Self::Retried
            | Self::Blackout
            | Self::Damaged
            | Self::Listed
            | Self::LateGrant
            | Self::Overwritten
            | Self::Stalled => &[],
        }
    }

    /// Returns the lease length, if not the default: either long enough to span the scenario, or too short to matter.
    fn leases(self) -> Option<Duration> {
        match self {
            Self::Restarted | Self::Retried | Self::LateGrant => Some(Duration::from_secs(8)),
            Self::Forgetful => Some(Duration::from_millis(40)),
            Self::Stalled => Some(Duration::from_millis(400)),
            // Clients consider a node dead if it is silent for longer.
            Self::Frozen => Some(Duration::from_millis(500)),
            Self::LeftBehind | Self::Blackout | Self::Damaged | Self::Listed | Self::Overwritten => None,
        }
    }

    /// Returns the number of repetitions per cluster. It is limited because a node that repeatedly blocks writes waits
    /// longer for each new lease, and because corruption and failpoints are permanent.
    fn times(self) -> u64 {
        match self {
            Self::Frozen | Self::Restarted | Self::Retried | Self::LeftBehind | Self::Forgetful => 4,
            Self::Blackout | Self::Damaged | Self::Listed | Self::LateGrant | Self::Overwritten | Self::Stalled => 1,
        }
    }

    /// Repeats the scenario on one cluster and returns the first violation.
    pub async fn play(self, network: Network, binary: &Path, folder: &Path) -> anyhow::Result<Option<String>> {
        let regions = (self == Self::Listed).then_some(Facility::Regions);
        let rig = Rig::make(&regions.into_iter().collect(), Mark::own()?, folder)?;
        let mut stage = Stage::set(network, rig, self.nodes(), binary, folder).await?;
        if let Some(length) = self.leases() {
            stage.set_leases(length).await?;
        }
        for time in 1..=self.times() {
            let access = Access(time);
            stage.tell(&format!("scenario {}, repetition {time}", self.name()));
            if time > 1 && matches!(self, Self::Restarted | Self::Retried | Self::LeftBehind) {
                stage.end_quarantines().await?;
            }
            let wrong = match self {
                Self::Frozen => frozen::play(&mut stage, access).await?,
                Self::Restarted => restarted::play(&mut stage, access).await?,
                Self::Retried => retried::play(&mut stage, access).await?,
                Self::LeftBehind => left_behind::play(&mut stage, access).await?,
                Self::Blackout => blackout::play(&mut stage, access).await?,
                Self::Damaged => damaged::play(&mut stage, access).await?,
                Self::Forgetful => forgetful::play(&mut stage, access).await?,
                Self::Listed => listed::play(&mut stage, access).await?,
                Self::LateGrant => late_grant::play(&mut stage, access).await?,
                Self::Overwritten => overwritten::play(&mut stage, access).await?,
                Self::Stalled => stalled::play(&stage, access).await?,
            };
            if wrong.is_some() {
                return Ok(wrong);
            }
        }
        Ok(None)
    }
}
