//! A user-space switch that randomly delays, reorders or duplicates frames between nodes, or drops large ones.
//!
//! Instead of a veth pair, each node has one TAP device in its namespace and one on the bridge, and the switch copies
//! frames between them. Frames for another node are queued for their delay. Partitions, packet loss and bandwidth
//! limits are applied on the bridge and the devices, and work unchanged.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::sync::{Arc, Condvar, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::Context;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tun_rs::{DeviceBuilder, Layer, SyncDevice};

/// The largest IP packet that a size-limited link carries.
pub const PACKET_BYTES_LIMITED: usize = 1_400;
const ETHERNET_HEADER_BYTES: usize = 14;
/// The maximum frame size.
const FRAME_BYTES: usize = 2_048;
/// The maximum number of queued frames per node. Further frames are dropped.
const WAITING_MAX: usize = 10_000;
/// The reason why a lock cannot be poisoned.
const UNBROKEN: &str = "INVARIANT: nothing panics while holding it";

/// The impairment of one directed link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Impairment {
    /// The minimum delay, in milliseconds.
    pub delay_ms: u32,
    /// The maximum additional delay, in milliseconds.
    pub jitter_ms: u32,
    /// The percentage of frames that skip the delay and so are reordered.
    pub overtake_percent: u8,
    /// The percentage of frames that are duplicated.
    pub twice_percent: u8,
}

/// The impairment of each (sender, receiver) link, and the random number generator.
#[derive(Debug)]
struct Rules {
    ways: BTreeMap<(u64, u64), Impairment>,
    rng: StdRng,
}

/// The size-limited (sender, receiver) links, and the number of frames that they have dropped.
#[derive(Debug, Default)]
struct SizeLimit {
    links: BTreeSet<(u64, u64)>,
    dropped: u64,
}

/// The switch. Its threads end with the process.
#[derive(Clone, Debug)]
pub(super) struct Switch {
    rules: Arc<Mutex<Rules>>,
    size_limit: Arc<Mutex<SizeLimit>>,
}

impl Switch {
    /// Creates a switch with no nodes.
    pub(super) fn new() -> Self {
        let rules = Rules { ways: BTreeMap::new(), rng: StdRng::seed_from_u64(0) };
        Self { rules: Arc::new(Mutex::new(rules)), size_limit: Arc::default() }
    }

    /// Applies these impairments to exactly these links, using this random seed.
    pub(super) fn slow(&self, ways: BTreeMap<(u64, u64), Impairment>, seed: u64) {
        *self.rules.lock().expect(UNBROKEN) = Rules { ways, rng: StdRng::seed_from_u64(seed) };
    }

    /// Limits the packet size on exactly these links. Returns the number of frames dropped since the last call.
    pub(super) fn limit_size(&self, links: BTreeSet<(u64, u64)>) -> u64 {
        std::mem::replace(&mut *self.size_limit.lock().expect(UNBROKEN), SizeLimit { links, dropped: 0 }).dropped
    }

    /// Connects a node's device to its device on the bridge.
    pub(super) fn join(&self, node: u64, own: SyncDevice, bridge: SyncDevice) -> anyhow::Result<()> {
        let (own, bridge) = (Arc::new(own), Arc::new(bridge));
        let queue = Arc::new(Queue::default());
        let (from, to) = (Arc::clone(&bridge), Arc::clone(&own));
        spawn("switch-in", move || forward(&from, |frame| drop(to.send(frame))))?;
        let (waiting, to) = (Arc::clone(&queue), Arc::clone(&bridge));
        spawn("switch-late", move || waiting.send_when_due(&to))?;
        let (Self { rules, size_limit }, to) = (self.clone(), bridge);
        spawn("switch-out", move || {
            let mut last = BTreeMap::new();
            forward(&own, |frame| match late(&rules, node, frame, &mut last) {
                _ if drops(&size_limit, node, frame) => {}
                // A frame that the kernel rejects is dropped, as on any network.
                None => drop(to.send(frame)),
                Some(dues) => dues.into_iter().for_each(|due| queue.push(due, frame)),
            });
        })
    }
}

/// Creates a TAP device in this thread's namespace.
pub(super) fn device(name: &str) -> anyhow::Result<SyncDevice> {
    let made = DeviceBuilder::new().name(name).layer(Layer::L2).build_sync();
    made.with_context(|| format!("cannot create the device `{name}`"))
}

fn spawn(name: &str, act: impl FnOnce() + Send + 'static) -> anyhow::Result<()> {
    thread::Builder::new().name(name.to_owned()).spawn(act).map(drop).context("a thread cannot be started")
}

/// Forwards frames until the device is removed.
fn forward(from: &SyncDevice, mut give: impl FnMut(&[u8])) {
    let mut frame = vec![0; FRAME_BYTES];
    while let Ok(length) = from.recv(&mut frame) {
        give(frame.get(..length).unwrap_or_default());
    }
}

/// Returns whether a frame is too large for its link, and counts it if so.
fn drops(limit: &Mutex<SizeLimit>, node: u64, frame: &[u8]) -> bool {
    let is_large = frame.len() > ETHERNET_HEADER_BYTES + PACKET_BYTES_LIMITED;
    if !is_large {
        return false;
    }
    let Some(listener) = listener(frame) else { return false };
    let mut limit = limit.lock().expect(UNBROKEN);
    let is_limited = limit.links.contains(&(node, listener));
    limit.dropped += u64::from(is_limited);
    is_limited
}

/// Returns the delivery time of each copy of a frame, or `None` to deliver it immediately.
fn late(rules: &Mutex<Rules>, node: u64, frame: &[u8], last: &mut BTreeMap<u64, Instant>) -> Option<Vec<Instant>> {
    let listener = listener(frame)?;
    let mut rules = rules.lock().expect(UNBROKEN);
    let slowness = *rules.ways.get(&(node, listener))?;
    let now = Instant::now();
    let rng = &mut rules.rng;
    let delay_ms = slowness.delay_ms + rng.random_range(0..=slowness.jitter_ms);
    let due = if rng.random_range(0..100) < slowness.overtake_percent {
        now
    } else {
        // Jitter alone never reorders frames.
        let due = (now + Duration::from_millis(delay_ms.into())).max(last.get(&listener).copied().unwrap_or(now));
        last.insert(listener, due);
        due
    };
    let twice = rng.random_range(0..100) < slowness.twice_percent;
    Some(if twice { vec![due, due] } else { vec![due] })
}

/// Returns a frame's destination node, which is the last octet of its IP address.
fn listener(frame: &[u8]) -> Option<u64> {
    let kind = frame.get(12..14)?;
    let address = frame.get(30..34)?;
    // Only IPv4 packets in the nodes' subnet are delayed. ARP never is.
    (kind == [0x08, 0x00] && address.starts_with(&[10, 77, 0])).then(|| address.last().copied().map(u64::from))?
}

/// Queued frames, ordered by delivery time and then by arrival.
#[derive(Debug, Default)]
struct Waiting {
    frames: BinaryHeap<Reverse<(Instant, u64, Vec<u8>)>>,
    /// The number of frames queued so far.
    come: u64,
}

/// A blocking queue of frames.
#[derive(Debug, Default)]
struct Queue {
    waiting: Mutex<Waiting>,
    comes: Condvar,
}

impl Queue {
    fn push(&self, due: Instant, frame: &[u8]) {
        let mut waiting = self.waiting.lock().expect(UNBROKEN);
        if waiting.frames.len() < WAITING_MAX {
            waiting.come += 1;
            let number = waiting.come;
            waiting.frames.push(Reverse((due, number, frame.to_vec())));
            self.comes.notify_one();
        }
    }

    fn send_when_due(&self, to: &SyncDevice) {
        let mut waiting = self.waiting.lock().expect(UNBROKEN);
        loop {
            let now = Instant::now();
            let due = waiting.frames.peek().map(|Reverse((due, ..))| *due);
            waiting = match due {
                Some(due) if due <= now => {
                    if let Some(Reverse((_, _, frame))) = waiting.frames.pop() {
                        drop(to.send(&frame));
                    }
                    waiting
                }
                Some(due) => self.comes.wait_timeout(waiting, due - now).expect(UNBROKEN).0,
                None => self.comes.wait(waiting).expect(UNBROKEN),
            };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(last: u8) -> Vec<u8> {
        let mut frame = vec![0; 60];
        frame[12] = 0x08;
        frame[30..34].copy_from_slice(&[10, 77, 0, last]);
        frame
    }

    #[test]
    fn only_configured_links_are_delayed_and_jitter_does_not_reorder() {
        let slow = Impairment { delay_ms: 50, jitter_ms: 40, overtake_percent: 0, twice_percent: 100 };
        let rules = Rules { ways: BTreeMap::from([((1, 2), slow)]), rng: StdRng::seed_from_u64(7) };
        let (rules, mut last) = (Mutex::new(rules), BTreeMap::new());
        assert_eq!(late(&rules, 1, &frame(3), &mut last), None);
        assert_eq!(late(&rules, 2, &frame(1), &mut last), None);
        assert_eq!(late(&rules, 1, &[0; 20], &mut last), None);
        let mut before = Instant::now() + Duration::from_millis(50);
        for _ in 0..100 {
            let dues = late(&rules, 1, &frame(2), &mut last).unwrap();
            assert!(dues.len() == 2 && dues.iter().all(|due| *due >= before));
            before = dues[0];
        }
    }

    #[test]
    fn undelayed_frames_overtake_delayed_ones() {
        let slow = Impairment { delay_ms: 1_000, jitter_ms: 0, overtake_percent: 50, twice_percent: 0 };
        let rules = Rules { ways: BTreeMap::from([((1, 2), slow)]), rng: StdRng::seed_from_u64(7) };
        let (rules, mut last) = (Mutex::new(rules), BTreeMap::new());
        let soon = Instant::now() + Duration::from_millis(900);
        let early = (0..100).filter(|_| late(&rules, 1, &frame(2), &mut last).unwrap()[0] < soon).count();
        assert!((30..70).contains(&early), "{early}");
    }
}
