//! Faults of one direction of a link, as TCP shows them to a node: data arrives in order, late or not yet.
//!
//! turmoil's own partitions discard data for good, and its latencies are the same in both directions. These faults are applied by the
//! receiving end of a connection instead, which holds data back until the link would have carried it.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::{Mutex, MutexGuard};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::io::{AsyncRead, ReadBuf};
use turmoil::net::TcpStream;

use crate::time::pass;

/// The largest packet that a size-limited link carries.
const PACKET_BYTES: usize = 1_400;
/// The time after which a lost packet is first sent again.
const RETRANSMIT_AFTER: Duration = Duration::from_millis(200);
/// The most that one read takes from a connection.
const READ_BYTES: usize = 16 * 1_024;

/// The state of one direction of a link.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Impairment {
    /// No fault.
    #[default]
    Fine,
    /// Nothing arrives.
    Cut,
    /// Everything arrives this much later.
    Slow(Duration),
    /// This percentage of the packets is lost. Each further loss of a packet doubles the wait for it.
    Lossy(u32),
    /// Full packets are lost, and block whatever follows them on their connection.
    SizeLimited,
    /// The link is cut and fine in turn, starting when it is impaired.
    Flapping {
        /// How long it is cut.
        down: Duration,
        /// How long it is fine.
        up: Duration,
    },
}

/// The links that lead to one machine.
pub struct Impairments(Mutex<State>);

struct State {
    /// By sender, with the time at which the fault began.
    links: BTreeMap<IpAddr, (Impairment, Duration)>,
    rng: StdRng,
}

impl Impairments {
    pub(crate) fn new(seed: u64) -> Self {
        Self(Mutex::new(State { links: BTreeMap::new(), rng: StdRng::seed_from_u64(seed) }))
    }

    pub(crate) fn set(&self, from: IpAddr, impairment: Impairment, now: Duration) {
        self.state().links.insert(from, (impairment, now));
    }

    /// Whether a write of `bytes` from a machine gets through at this moment.
    pub(crate) fn carries(&self, from: IpAddr, bytes: usize) -> bool {
        let (impairment, since) = self.state().links.get(&from).copied().unwrap_or_default();
        match impairment {
            Impairment::Cut => false,
            Impairment::SizeLimited => bytes <= PACKET_BYTES,
            Impairment::Flapping { down, up } => {
                now().saturating_sub(since).as_millis() % (down + up).as_millis() >= down.as_millis()
            }
            Impairment::Fine | Impairment::Slow(_) | Impairment::Lossy(_) => true,
        }
    }

    fn delay(&self, from: IpAddr, bytes: usize) -> Duration {
        let State { links, rng } = &mut *self.state();
        match links.get(&from).copied().unwrap_or_default().0 {
            Impairment::Slow(delay) => delay,
            Impairment::Lossy(percent) => {
                let losses = |_| (0..5).take_while(|_| rng.random_ratio(percent, 100)).count();
                RETRANSMIT_AFTER * ((1_u32 << (0..bytes.div_ceil(PACKET_BYTES)).map(losses).max().unwrap_or(0)) - 1)
            }
            Impairment::Fine | Impairment::Cut | Impairment::SizeLimited | Impairment::Flapping { .. } => {
                Duration::ZERO
            }
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("INVARIANT: nothing panics while holding the impairments")
    }
}

/// The data that is on its way to the receiving end of a connection.
#[derive(Default)]
pub(crate) struct InTransit {
    /// Each write with the earliest time of its arrival. An empty one is the end of the stream.
    writes: VecDeque<(Duration, VecDeque<u8>)>,
    has_ended: bool,
    timer: Option<BoxFuture<'static, ()>>,
}

impl InTransit {
    /// Reads what has arrived over the link.
    pub(crate) fn poll_read(
        &mut self,
        stream: &mut TcpStream,
        impairments: &Impairments,
        context: &mut Context<'_>,
        bytes: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let from = stream.peer_addr()?.ip();
        if !impairments.state().links.contains_key(&from) {
            return Pin::new(stream).poll_read(context, bytes);
        }
        while !self.has_ended {
            let mut buffer = [std::mem::MaybeUninit::uninit(); READ_BYTES];
            let mut sent = ReadBuf::uninit(&mut buffer);
            // A reset travels over the link like the end of the stream.
            let Poll::Ready(_) = Pin::new(&mut *stream).poll_read(context, &mut sent) else { break };
            let sent = sent.filled();
            self.has_ended = sent.is_empty();
            self.writes.push_back((now() + impairments.delay(from, sent.len()), sent.to_vec().into()));
        }
        loop {
            if let Some(timer) = &mut self.timer {
                ready!(timer.poll_unpin(context));
                self.timer = None;
            }
            let Some((due, write)) = self.writes.front_mut() else { return Poll::Pending };
            // Otherwise a repaired link would stay blocked for as long as its delay was.
            let is_repaired = impairments.state().links.get(&from).is_some_and(|link| link.0 == Impairment::Fine);
            if *due > now() && !is_repaired {
                self.timer = Some(pass(due.saturating_sub(now()).min(RETRANSMIT_AFTER)).boxed());
            } else if impairments.carries(from, write.len()) {
                let read = write.len().min(bytes.remaining());
                io::Read::read_exact(write, bytes.initialize_unfilled_to(read))?;
                bytes.advance(read);
                if read > 0 && write.is_empty() {
                    self.writes.pop_front();
                }
                return Poll::Ready(Ok(()));
            } else {
                self.timer = Some(pass(RETRANSMIT_AFTER).boxed());
            }
        }
    }
}

fn now() -> Duration {
    turmoil::sim_elapsed().unwrap_or_default()
}
