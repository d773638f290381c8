//! Random packet loss between nodes, and the probe that verifies it.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::net::UdpSocket;
use std::time::Duration;

use anyhow::ensure;

use super::{Namespaces, PacketFilter, host, within};
use crate::cluster::shell;

/// The loss percentage used by the probe.
const PROBE_PERCENT: u8 = 30;
/// The accepted range of measured loss. With 400 packets, chance is very unlikely to fall outside it.
const PROBE_MISSING: std::ops::RangeInclusive<usize> = 15..=45;
/// The number of batches in the probe. Each batch fits in the receive buffer.
const PROBE_PARTS: usize = 8;
/// The number of packets per batch.
const PROBE_PACKETS: usize = 50;
/// The receive timeout for a probe packet. Delivery takes microseconds.
const PROBE_WAIT: Duration = Duration::from_millis(20);
/// The probe's port.
const PROBE_PORT: u16 = 8601;

impl Namespaces {
    /// Returns the result of the packet loss probe.
    pub(in crate::cluster) fn can_lose(&self) -> Result<(), String> {
        self.can_lose.clone()
    }

    /// Sets the packet loss percentage on exactly these directed links, given as (sender, receiver).
    pub(in crate::cluster) fn lose(&mut self, losses: &BTreeMap<(u64, u64), u8>) -> anyhow::Result<()> {
        if self.losses == *losses {
            return Ok(());
        }
        match self.cutter {
            PacketFilter::Nft => {
                shell::run_with(&format!("ip netns exec {} nft -f -", self.bridge()), &script(losses))?;
            }
            PacketFilter::Iptables => {
                for (node, rule) in rules(&self.losses, losses) {
                    shell::run(&format!("ip netns exec {} {rule}", self.name(node)))?;
                }
            }
        }
        self.losses.clone_from(losses);
        Ok(())
    }

    /// Verifies one-way packet loss between two nodes, because an ineffective fault would make every run pass.
    pub(super) fn try_losses(&mut self) -> Result<(), String> {
        let proven = self.prove_losses();
        // Remove the loss rules even if the probe failed.
        let healed = self.lose(&BTreeMap::new());
        proven.and(healed).map_err(|error| format!("packet loss cannot be injected on this machine: {error:#}"))
    }

    fn prove_losses(&mut self) -> anyhow::Result<()> {
        ensure!(self.missing(1, 2)? == 0, "packets are lost between nodes before any loss is injected");
        self.lose(&BTreeMap::from([((1, 2), PROBE_PERCENT)]))?;
        let (there, back) = (self.missing(1, 2)?, self.missing(2, 1)?);
        ensure!(
            PROBE_MISSING.contains(&there),
            "{there} % of packets from node 1 to node 2 were lost, expected {PROBE_PERCENT} %"
        );
        ensure!(back == 0, "{back} % of packets from node 2 to node 1 were lost, expected none");
        self.lose(&BTreeMap::new())?;
        ensure!(self.missing(1, 2)? == 0, "packets are still lost after the loss rules were removed");
        Ok(())
    }

    /// Returns the percentage of probe packets that do not arrive.
    fn missing(&self, from: u64, to: u64) -> anyhow::Result<usize> {
        let address = (host(to), PROBE_PORT);
        let bound = address.clone();
        let listener = within(&self.name(to), move || UdpSocket::bind(bound))??;
        listener.set_read_timeout(Some(PROBE_WAIT))?;
        let speaker = within(&self.name(from), || UdpSocket::bind(("0.0.0.0", 0)))??;
        speaker.connect(address)?;
        let mut arrived = 0;
        for _ in 0..PROBE_PARTS {
            for _ in 0..PROBE_PACKETS {
                speaker.send(b"?")?;
            }
            let in_part = (0..PROBE_PACKETS).take_while(|_| listener.recv(&mut [0]).is_ok());
            arrived += in_part.count();
        }
        let sent = PROBE_PARTS * PROBE_PACKETS;
        Ok((sent - arrived) * 100 / sent)
    }
}

/// Returns the nftables script that atomically replaces the bridge's loss rules.
fn script(losses: &BTreeMap<(u64, u64), u8>) -> String {
    let mut script = "flush chain bridge jepsen lossy\n".to_owned();
    for ((from, to), percent) in losses {
        let way = format!("iifname \"p{from}\" oifname \"p{to}\"");
        writeln!(script, "add rule bridge jepsen lossy {way} numgen random mod 100 < {percent} drop")
            .expect("INVARIANT: a string can be written to");
    }
    script
}

/// Returns the iptables rules to delete and add at each receiver to get from `old` to `new`.
fn rules(old: &BTreeMap<(u64, u64), u8>, new: &BTreeMap<(u64, u64), u8>) -> Vec<(u64, String)> {
    let changed = |one: &BTreeMap<(u64, u64), u8>, other: &BTreeMap<(u64, u64), u8>, change: &str| {
        let differ = one.iter().filter(|(way, percent)| other.get(way) != Some(percent));
        let text = differ.map(|((from, to), percent)| {
            let odds = format!("-m statistic --mode random --probability 0.{percent:02}");
            (*to, format!("iptables -w {change} INPUT -s {} {odds} -j DROP", host(*from)))
        });
        text.collect::<Vec<_>>()
    };
    [changed(old, new, "-D"), changed(new, old, "-A")].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nft_script_has_exactly_the_configured_losses() {
        assert_eq!(script(&BTreeMap::new()), "flush chain bridge jepsen lossy\n");
        let losses = BTreeMap::from([((1, 2), 5), ((2, 1), 30)]);
        assert_eq!(
            script(&losses),
            "flush chain bridge jepsen lossy\n\
             add rule bridge jepsen lossy iifname \"p1\" oifname \"p2\" numgen random mod 100 < 5 drop\n\
             add rule bridge jepsen lossy iifname \"p2\" oifname \"p1\" numgen random mod 100 < 30 drop\n"
        );
    }

    #[test]
    fn only_changed_iptables_rules_are_updated() {
        let (old, new) = (BTreeMap::from([((1, 2), 5), ((3, 2), 7)]), BTreeMap::from([((1, 2), 30), ((3, 2), 7)]));
        let rule = |change, odds| {
            format!("iptables -w {change} INPUT -s 10.77.0.1 -m statistic --mode random --probability {odds} -j DROP")
        };
        assert_eq!(rules(&old, &new), [(2, rule("-D", "0.05")), (2, rule("-A", "0.30"))]);
        assert!(rules(&new, &new).is_empty());
    }
}
