//! Bandwidth limits on a node's links, and the probe that verifies them.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};

use super::{Namespaces, host, within};
use crate::cluster::shell;

/// The token bucket's burst size and maximum queueing delay.
const BUCKET: &str = "burst 15kb latency 400ms";
/// The probe's rate in kilobits per second, and its size in bytes.
const PROBE: (u32, usize) = (500, 100_000);
/// The minimum duration of the limited transfer. An unlimited transfer must take less than half as long.
const PROBE_TAKES: Duration = Duration::from_secs(1);
/// The probe's timeout.
const PROBE_PATIENCE: Duration = Duration::from_secs(5);
/// The probe's port.
const PROBE_PORT: u16 = 8602;

impl Namespaces {
    /// Limits a node's inbound and outbound traffic to this many kilobits per second each. `None` removes the limit.
    pub(in crate::cluster) fn limit(&self, node: u64, kilobits: Option<u32>) -> anyhow::Result<()> {
        for device in [
            format!("-n {} qdisc replace dev p{node}", self.bridge()),
            format!("-n {} qdisc replace dev eth0", self.name(node)),
        ] {
            match kilobits {
                Some(rate) => shell::run(&format!("tc {device} root tbf rate {rate}kbit {BUCKET}"))?,
                // These devices start without any traffic shaping.
                None => shell::run(&format!("tc {device} root pfifo"))?,
            };
        }
        Ok(())
    }

    /// Verifies that bandwidth can be limited on this machine.
    pub(in crate::cluster) fn try_limit(&self) -> anyhow::Result<()> {
        ensure!(shell::has("tc"), "`tc` not found: install iproute2");
        ensure!(self.nodes >= 2, "two nodes are required");
        let usual = self.transfer()?;
        self.limit(2, Some(PROBE.0))?;
        let limited = self.transfer();
        // Remove the limit even if the transfer failed.
        self.limit(2, None)?;
        let (limited, again) = (limited?, self.transfer()?);
        ensure!(limited >= PROBE_TAKES, "a limited transfer should take at least {PROBE_TAKES:?} but took {limited:?}");
        ensure!(
            usual.max(again) < PROBE_TAKES / 2,
            "an unlimited transfer is too slow: {usual:?} before the limit and {again:?} after it"
        );
        Ok(())
    }

    /// Returns the duration of the probe transfer from node 1 to node 2.
    fn transfer(&self) -> anyhow::Result<Duration> {
        let address = (host(2), PROBE_PORT);
        let bound = address.clone();
        let listener = within(&self.name(2), move || TcpListener::bind(bound))??;
        let mut speaker = within(&self.name(1), move || TcpStream::connect(address))??;
        let (mut heard, _) = listener.accept()?;
        heard.set_read_timeout(Some(PROBE_PATIENCE))?;
        let began = Instant::now();
        let sends = std::thread::spawn(move || speaker.write_all(&vec![0; PROBE.1]));
        heard.read_exact(&mut vec![0; PROBE.1]).context("nothing arrives")?;
        sends.join().expect("INVARIANT: the sender does not panic")?;
        Ok(began.elapsed())
    }
}
