//! Packet delay, reordering and duplication between nodes, and the probe that verifies them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::UdpSocket;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};

use super::{Namespaces, host, within};
use crate::cluster::switch::{Impairment, Switch};

/// The delay and duplication used by the probe.
const PROBE: Impairment = Impairment { delay_ms: 200, jitter_ms: 0, overtake_percent: 0, twice_percent: 100 };
/// The receive timeout for a probe packet.
const PROBE_WAIT: Duration = Duration::from_millis(600);
/// The probe's port.
const PROBE_PORT: u16 = 8603;

impl Namespaces {
    /// Applies these impairments to exactly these directed links, given as (sender, receiver), using this random seed.
    pub(in crate::cluster) fn slow(&self, ways: BTreeMap<(u64, u64), Impairment>, seed: u64) -> anyhow::Result<()> {
        self.switch()?.slow(ways, seed);
        Ok(())
    }

    /// Limits the packet size on exactly these directed links. Returns the number of packets dropped since the last call.
    pub(in crate::cluster) fn limit_size(&self, links: BTreeSet<(u64, u64)>) -> anyhow::Result<u64> {
        Ok(self.switch()?.limit_size(links))
    }

    /// Verifies that packets can be delayed and duplicated on this machine.
    pub(in crate::cluster) fn try_slow(&self) -> anyhow::Result<()> {
        ensure!(self.nodes >= 2, "two nodes are required");
        self.slow(BTreeMap::from([((1, 2), PROBE)]), 0)?;
        let (there, back) = (self.arrivals(1, 2), self.arrivals(2, 1));
        // Remove the delay even if the probe failed.
        self.slow(BTreeMap::new(), 0)?;
        let (there, back, healed) = (there?, back?, self.arrivals(1, 2)?);
        let delay = Duration::from_millis(PROBE.delay_ms.into());
        ensure!(
            there.len() == 2 && there[0] >= delay,
            "a packet that should be delayed and duplicated arrived after {there:?}"
        );
        for (what, arrivals) in [("in the other direction", back), ("after that", healed)] {
            ensure!(arrivals.len() == 1 && arrivals[0] < delay, "{what}, a packet arrived after {arrivals:?}");
        }
        Ok(())
    }

    fn switch(&self) -> anyhow::Result<&Switch> {
        self.switch.as_ref().context("nodes are connected by veth pairs, not by the user-space switch")
    }

    /// Sends one packet and returns the delay of each copy that arrives.
    fn arrivals(&self, from: u64, to: u64) -> anyhow::Result<Vec<Duration>> {
        let address = (host(to), PROBE_PORT);
        let bound = address.clone();
        let listener = within(&self.name(to), move || UdpSocket::bind(bound))??;
        listener.set_read_timeout(Some(PROBE_WAIT))?;
        let speaker = within(&self.name(from), || UdpSocket::bind(("0.0.0.0", 0)))??;
        speaker.connect(address)?;
        let began = Instant::now();
        speaker.send(b"?")?;
        Ok(std::iter::from_fn(|| listener.recv(&mut [0]).ok().map(|_| began.elapsed())).collect())
    }
}
