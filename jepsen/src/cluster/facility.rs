//! The fault-injection facilities that a machine may support. Each is probed before use, because a fault with no effect
//! would make every run pass.

use std::path::Path;

use super::cgroups::Cgroups;
use super::clocks::{self, Which};
use super::disks;
use super::mark::Mark;
use super::network::Network;
use super::{shim, tripwires};

/// A mechanism for injecting faults.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Facility {
    /// Each node has its own network namespace, and links between nodes can be cut.
    Namespaces,
    /// Packets between nodes can be dropped.
    Loss,
    /// A node's CPU can be throttled.
    Cpu,
    /// A node can keep its data on a dedicated disk.
    Disks,
    /// A dedicated disk can lose power.
    Power,
    /// A dedicated disk can be throttled.
    SlowDisk,
    /// A dedicated disk can be frozen.
    HungDisk,
    /// A node's wall clock can be shifted.
    WallClocks,
    /// All of a node's clocks can be shifted.
    Clocks,
    /// A node's `fsync` can be intercepted.
    Fsync,
    /// A node can snapshot and purge its log frequently.
    ShortLogs,
    /// The bandwidth to and from a node can be limited.
    Bandwidth,
    /// Packets between nodes can be delayed, reordered or duplicated.
    Switch,
    /// A node can be frozen at a failpoint.
    Tripwires,
    /// Nodes can be in several regions.
    Regions,
    /// Nodes can use the timing and the leases of `--wide-area`.
    WideArea,
}

/// The environment in which facilities are probed.
pub struct Prober<'a> {
    network: &'a Network,
    lesser: Option<&'a str>,
    mark: Mark,
    folder: &'a Path,
    binary: Option<&'a Path>,
}

impl Facility {
    /// All facilities.
    pub const ALL: [Self; 16] = [
        Self::Namespaces,
        Self::Loss,
        Self::Cpu,
        Self::Disks,
        Self::Power,
        Self::SlowDisk,
        Self::HungDisk,
        Self::WallClocks,
        Self::Clocks,
        Self::Fsync,
        Self::ShortLogs,
        Self::Bandwidth,
        Self::Switch,
        Self::Tripwires,
        Self::Regions,
        Self::WideArea,
    ];

    /// Returns the facility's name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Namespaces => "namespaces",
            Self::Loss => "packet loss",
            Self::Cpu => "processor",
            Self::Disks => "disks",
            Self::Power => "power loss",
            Self::SlowDisk => "slow disk",
            Self::HungDisk => "hung disk",
            Self::WallClocks => "wall clocks",
            Self::Clocks => "clocks",
            Self::Fsync => "fsync",
            Self::ShortLogs => "short logs",
            Self::Bandwidth => "bandwidth",
            Self::Switch => "switch",
            Self::Tripwires => "tripwires",
            Self::Regions => "regions",
            Self::WideArea => "wide area",
        }
    }

    /// Describes what a successful probe observed.
    pub fn proof(self) -> &'static str {
        match self {
            Self::Namespaces => "two namespaces were connected, partitioned and healed",
            Self::Loss => "packets between two namespaces were dropped at the configured rate",
            Self::Cpu => "a busy process in a control group was throttled",
            Self::Disks => "a disk was mounted and filled",
            Self::Power => "synced data survived and unsynced data was lost",
            Self::SlowDisk => "synced writes took longer",
            Self::HungDisk => "a write blocked until the disk was unfrozen",
            Self::WallClocks | Self::Clocks => {
                "a test process's clock was shifted; each node's clock is probed before the node votes"
            }
            Self::Fsync => "a test process's `fsync` failed, and falsely reported success",
            Self::Tripwires => {
                "the binary reports failpoint support; a fault counts once its node reaches the failpoint"
            }
            Self::ShortLogs | Self::Regions | Self::WideArea => "it is a node setting",
            Self::Bandwidth => "a transfer between two namespaces took longer",
            Self::Switch => "packets were delayed and duplicated in one direction only",
        }
    }
}

impl<'a> Prober<'a> {
    /// Creates a lab that probes with this network, directory and node binary. `lesser` is the reason why the network
    /// is the loopback fallback, if it is.
    pub fn new(
        network: &'a Network,
        lesser: Option<&'a str>,
        mark: Mark,
        folder: &'a Path,
        binary: Option<&'a Path>,
    ) -> Self {
        Self { network, lesser, mark, folder, binary }
    }

    /// Probes a facility and returns the reason if it does not work on this machine.
    pub fn probe(&self, facility: Facility) -> Result<(), String> {
        match facility {
            Facility::Namespaces if self.network.can_cut() => Ok(()),
            Facility::Namespaces => Err(self.lesser.unwrap_or("the network cannot be partitioned").to_owned()),
            Facility::Loss => self.network.can_lose(),
            Facility::Cpu => told(Cgroups::try_cpu(self.mark)),
            Facility::Disks => told(disks::try_disks(self.mark, self.folder)),
            Facility::Power => told(disks::try_power(self.mark, self.folder)),
            Facility::SlowDisk => told(disks::try_slow(self.mark, self.folder)),
            Facility::WallClocks => told(clocks::try_clocks(Which::Wall, self.mark, self.folder)),
            Facility::Clocks => told(clocks::try_clocks(Which::All, self.mark, self.folder)),
            Facility::Fsync => told(shim::try_shim(self.mark, &self.folder.join("trial-shim"))),
            Facility::ShortLogs | Facility::Regions | Facility::WideArea => Ok(()),
            Facility::Tripwires => told(tripwires::try_tripwires(self.binary)),
            Facility::Switch => told(self.network.try_slow()),
            Facility::Bandwidth => told(self.network.try_limit()),
            Facility::HungDisk => told(disks::try_hangs(self.mark, self.folder)),
        }
    }

    /// Returns the reason why one of these facilities is unavailable, if any is.
    pub fn obstacle(&self, needs: &[Facility]) -> Option<String> {
        needs.iter().find_map(|facility| self.probe(*facility).err())
    }
}

fn told(tried: anyhow::Result<()>) -> Result<(), String> {
    tried.map_err(|error| format!("{error:#}"))
}
