//! The fault-injection layer between nodes and the machine. Only the facilities that a nemesis needs are set up.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::Context;

use super::cgroups::{Cgroups, Controller};
use super::clocks::{Clocks, Which};
use super::disks::Disks;
use super::facility::Facility;
use super::mark::Mark;
use super::shim::Shim;
use super::tripwires::Tripwires;

/// The fault-injection facilities of a run.
#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "each is an independent option of a run")]
pub struct Rig {
    cpu: Option<Cgroups>,
    io: Option<Cgroups>,
    disks: Option<Disks>,
    clocks: Option<Clocks>,
    shim: Option<Shim>,
    tripwires: Option<Tripwires>,
    has_regions: bool,
    is_wide_area: bool,
    /// The number of initial nodes, from the last, that stay learners.
    pub learners: u64,
    /// Whether the cluster has the [layout](super::shard) with a shard.
    pub has_shard: bool,
    /// Whether nodes serve the HTTP APIs. Without authentication, a node that is not on loopback must be told to.
    pub serves_http: bool,
    /// The number of entries after which a node snapshots and purges its log, if not the default.
    snapshot_every: Option<u32>,
    /// The failpoint configuration of each node.
    plans: BTreeMap<u64, &'static str>,
}

/// The environment variable that configures failpoints. Only nodes built with `planted-faults` read it.
const FAILPOINTS: &str = "PORTCULLIS_FAILPOINTS";

/// The snapshot interval, in entries, for runs with short logs.
pub const SNAPSHOT_EVERY: u32 = 200;

/// Returns a node's region, for runs that use regions.
pub fn region_of(node: u64) -> &'static str {
    match node % 3 {
        1 => "west",
        2 => "east",
        _ => "south",
    }
}

impl Rig {
    /// Sets up these facilities, keeping their files in `folder`.
    pub fn make(needs: &BTreeSet<Facility>, mark: Mark, folder: &Path) -> anyhow::Result<Self> {
        let mut rig = Self::default();
        for need in needs {
            match need {
                Facility::Namespaces
                | Facility::Loss
                | Facility::Bandwidth
                | Facility::Switch
                | Facility::Power
                | Facility::HungDisk => {}
                Facility::Cpu => rig.cpu = Some(Cgroups::find(Controller::Cpu, mark)?),
                Facility::Disks => rig.disks = Some(Disks::make(mark, folder)?),
                Facility::ShortLogs => rig.snapshot_every = Some(SNAPSHOT_EVERY),
                Facility::WallClocks => rig.clocks = Some(Clocks::make(Which::Wall, folder)?),
                Facility::Clocks => rig.clocks = Some(Clocks::make(Which::All, folder)?),
                Facility::Tripwires => rig.tripwires = Some(Tripwires::new(folder)),
                Facility::Regions => rig.has_regions = true,
                Facility::WideArea => rig.is_wide_area = true,
                Facility::Fsync => rig.shim = Some(Shim::make(folder)?),
                Facility::SlowDisk => rig.io = Some(Cgroups::find(Controller::Io, mark)?),
            }
        }
        Ok(rig)
    }

    /// Returns the control groups that limit CPU.
    pub fn cpu(&self) -> anyhow::Result<&Cgroups> {
        self.cpu.as_ref().context("CPU control groups are not set up")
    }

    /// Returns the control groups that limit disk writes.
    pub fn io(&self) -> anyhow::Result<&Cgroups> {
        self.io.as_ref().context("I/O control groups are not set up")
    }

    /// Returns the nodes' disks.
    pub fn disks(&mut self) -> anyhow::Result<&mut Disks> {
        self.disks.as_mut().context("nodes have no dedicated disks")
    }

    /// Returns the nodes' clocks.
    pub fn clocks(&mut self) -> anyhow::Result<&mut Clocks> {
        self.clocks.as_mut().context("node clocks cannot be shifted")
    }

    /// Returns whether node clocks can be shifted.
    pub(super) fn moves_clocks(&self) -> bool {
        self.clocks.is_some()
    }

    /// Returns the `fsync` shim.
    pub fn shim(&mut self) -> anyhow::Result<&mut Shim> {
        self.shim.as_mut().context("the `fsync` shim is not set up")
    }

    /// Returns the tripwires that freeze nodes at failpoints.
    pub fn tripwires(&self) -> anyhow::Result<&Tripwires> {
        self.tripwires.as_ref().context("tripwires are not set up")
    }

    /// Returns whether a node's `fsync` currently reports success without syncing.
    pub fn lies(&self, node: u64) -> bool {
        self.shim.as_ref().is_some_and(|shim| shim.lies(node))
    }

    /// Prepares a node for its first start and returns its data directory.
    pub(super) fn prepare(&mut self, node: u64, folder: &Path) -> anyhow::Result<PathBuf> {
        match &mut self.disks {
            Some(disks) => disks.add(node),
            None => Ok(folder.join(format!("node-{node}"))),
        }
    }

    /// Sets a node's failpoint configuration, effective from its next start.
    pub fn plan(&mut self, node: u64, plans: &'static str) {
        self.plans.insert(node, plans);
    }

    /// Returns the environment variables for a node that is about to start.
    pub(super) fn environment(&mut self, node: u64) -> anyhow::Result<Vec<(&'static str, String)>> {
        let mut variables = Vec::new();
        let mut libraries = Vec::new();
        if let Some(clocks) = &mut self.clocks {
            clocks.begins(node)?;
            libraries.push(clocks.library().display().to_string());
            variables.extend(clocks.variables(node));
        }
        if let Some(shim) = &self.shim {
            libraries.push(shim.library().display().to_string());
            variables.extend(shim.variables(node));
        }
        // The last release has no such flag.
        variables.extend(self.snapshot_every.map(|_| ("PORTCULLIS_LOG_RETENTION_S", "0".to_owned())));
        variables.extend(self.plans.get(&node).map(|plans| (FAILPOINTS, (*plans).to_owned())));
        variables.extend(self.tripwires.as_ref().map(|wires| (FAILPOINTS, wires.folder(node).display().to_string())));
        if !libraries.is_empty() {
            variables.push(("LD_PRELOAD", libraries.join(":")));
        }
        Ok(variables)
    }

    /// Returns the flags for a node that is about to start.
    pub(super) fn arguments(&self, node: u64) -> Vec<String> {
        let snapshots = self.snapshot_every.map(|entries| format!("--snapshot-every={entries}"));
        let region = self.has_regions.then(|| format!("--region={}", region_of(node)));
        let http = self.serves_http.then(|| "--http-api-host=localhost".to_owned());
        let wide_area = self.is_wide_area.then(|| "--wide-area".to_owned());
        let outside = (self.has_shard && node != super::shard::ROOT_NODE).then(|| "--without-root".to_owned());
        snapshots.into_iter().chain(region).chain(wide_area).chain(http).chain(outside).collect()
    }

    /// Moves a newly started node into its control groups.
    pub(super) fn adopt(&mut self, node: u64, pid: u32) -> anyhow::Result<()> {
        self.cpu.iter_mut().chain(&mut self.io).try_for_each(|groups| groups.put(node, pid))
    }

    /// Unfreezes a node's disk, because a process blocked on a frozen disk cannot be killed.
    pub(super) fn let_go(&mut self, node: u64) -> anyhow::Result<()> {
        match &mut self.disks {
            Some(disks) if disks.is_hung(node) => disks.go_on(node),
            Some(_) | None => Ok(()),
        }
    }

    /// Returns the disk images, if nodes have dedicated disks.
    pub(super) fn images(&self) -> Option<Vec<PathBuf>> {
        self.disks.as_ref().map(Disks::images)
    }
}
