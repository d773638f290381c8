//! Runs one call as a series of attempts on different nodes.
//!
//! After a failure, the next attempt goes at once to a node that the call has not tried, and backoff begins only when it
//! has tried all. A decision is also hedged: if its node is slow, a second attempt runs beside the first, and the first
//! response wins. Writes are never hedged.
//!
//! A removal that has reached a node gets a later deadline. Its attempts stay as short as those of other calls, so that
//! a hung node delays it no longer.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use portcullis_wire::{FORWARDED_HEADER, LEADER_HEADER};
use tokio::time::{Instant, sleep_until, timeout, timeout_at};
use tonic::metadata::MetadataMap;
use tonic::transport::Channel;
use tonic::{Code, Request, Status};

use crate::client::{Client, is_retryable};
use crate::error::{Error, in_words, is_connect_error};
use crate::identity::is_mismatch;
use crate::node::{HEDGE_DELAY_MIN, Node};
use crate::write::changed_nothing;

/// The initial backoff between attempts. It doubles up to [`PAUSE_MAX`], and half of it is random jitter.
const PAUSE_MIN: Duration = Duration::from_millis(10);
/// The maximum backoff between attempts.
const PAUSE_MAX: Duration = Duration::from_millis(500);
/// One attempt may use the remaining time divided by this number, so that an unresponsive node leaves time to try
/// another.
const ATTEMPT_SHARE: u32 = 2;
/// An attempt needs at least the call's timeout divided by this number. A shorter attempt would time out and hide the
/// previous error.
const LAST_ATTEMPT_SHARE: u32 = 10;
/// The first lookup of a name may use the call's timeout divided by this number.
pub(crate) const LOOKUP_SHARE: u32 = 4;
/// An attempt that used up its time counts as this many, so that nodes that fail quickly are retried first.
const TIMEOUT_WEIGHT: usize = 4;
/// The number of decisions that earn one hedge.
const HEDGE_COST: u32 = 10;
/// The number of hedges that can be saved up.
const HEDGE_BURST: u32 = 100;

/// Sends the call's message on a channel, and returns the metadata of a successful response.
pub(crate) type Sender<'a> = dyn Fn(Channel, Request<()>) -> BoxFuture<'a, Result<MetadataMap, Status>> + Sync + 'a;

/// How a call is attempted.
#[derive(Clone, Copy)]
#[expect(clippy::struct_excessive_bools, reason = "the settings are independent")]
pub(crate) struct Policy {
    pub(crate) is_retryable: fn(&Status) -> bool,
    /// The deadline to send, for a response stream that outlasts its attempt.
    pub(crate) lasting: Option<Duration>,
    pub(crate) is_hedged: bool,
    /// Whether each request carries its node's [`LastProblem`](crate::diagnosis::LastProblem) as an extension.
    pub(crate) is_write: bool,
    pub(crate) is_removal: bool,
    /// Whether an attempt that may have been applied can be followed by another.
    pub(crate) is_repeatable: bool,
}

impl Policy {
    pub(crate) const UNARY: Self =
        Self { is_retryable, lasting: None, is_hedged: false, is_write: false, is_removal: false, is_repeatable: true };
}

/// Limits hedges to a share of the decisions, so that they cannot double the load on a cluster that is slow everywhere.
#[derive(Default)]
pub(crate) struct HedgeBudget {
    debt: AtomicU32,
}

impl HedgeBudget {
    fn earn(&self) {
        // The update fails if the budget is full.
        let _ = self.debt.try_update(Ordering::Relaxed, Ordering::Relaxed, |debt| debt.checked_sub(1));
    }

    fn spend(&self) -> bool {
        let add = |debt: u32| Some(debt + HEDGE_COST).filter(|debt| *debt <= HEDGE_COST * HEDGE_BURST);
        self.debt.try_update(Ordering::Relaxed, Ordering::Relaxed, add).is_ok()
    }
}

impl Client {
    /// Attempts a call until it succeeds, fails for good or times out. Returns the node that responded. No attempt is
    /// polled after the first success.
    pub(crate) fn run<'a>(&'a self, send: &'a Sender<'a>, policy: Policy) -> BoxFuture<'a, Result<Arc<Node>, Error>> {
        Box::pin(async move {
            self.check_credential()?;
            let mut call = Call::new(self, policy);
            self.endpoints.resolve(self.options.timeout / LOOKUP_SHARE).await;
            let mut attempts = FuturesUnordered::new();
            loop {
                if let Some(attempt) = call.start_if_due() {
                    attempts.push(self.attempt(attempt, send, policy));
                }
                let ended = match call.next {
                    Some(at) if attempts.is_empty() => {
                        sleep_until(at).await;
                        continue;
                    }
                    Some(at) => match timeout_at(at, attempts.next()).await {
                        Ok(ended) => ended,
                        Err(_) => continue,
                    },
                    None => attempts.next().await,
                };
                let (attempt, result) = ended.expect("INVARIANT: an attempt is running or scheduled");
                if let Some(result) = call.finish(attempt, result) {
                    return result;
                }
            }
        })
    }

    fn attempt<'a>(
        &'a self,
        attempt: Attempt,
        send: &'a Sender<'a>,
        policy: Policy,
    ) -> BoxFuture<'a, (Attempt, Result<MetadataMap, Status>)> {
        let share = attempt.share;
        let mut request = self.request((), policy.lasting.unwrap_or(share));
        if policy.is_write {
            request.extensions_mut().insert(Arc::clone(&attempt.node.troubles));
        }
        let response = send(attempt.node.channel.clone(), request);
        Box::pin(async move {
            let result = match timeout(share, response).await {
                Ok(result) => result,
                Err(_) => {
                    Err(Status::deadline_exceeded(format!("`{}` did not answer within {share:?}", attempt.node.label)))
                }
            };
            (attempt, result)
        })
    }

    fn gave_up(&self, last: &Status, waited: Duration) -> Error {
        let error = Error::answered(last);
        // A mismatch means that the client's own cluster is not responding, so it is reported as unreachable, not as a
        // refusal.
        if !error.reason().is_empty() && !is_mismatch(last) {
            return error;
        }
        let endpoints = self.options.endpoints.join(",");
        let trouble = self.endpoints.nodes().iter().find_map(|node| node.trouble());
        let last = trouble.map_or_else(|| in_words(last), |trouble| trouble.to_string());
        let last = self.identities.conflict().unwrap_or(last);
        Error::Unreachable { endpoints, waited, last }
    }
}

struct Attempt {
    node: Arc<Node>,
    began: Instant,
    /// The attempt's timeout.
    share: Duration,
}

/// The progress of one call.
struct Call<'a> {
    client: &'a Client,
    policy: Policy,
    began: Instant,
    deadline: Instant,
    /// When the next attempt is due, if one is scheduled.
    next: Option<Instant>,
    pause: Duration,
    /// The nodes with an attempt in flight, earliest first. There are at most two.
    running: Vec<Arc<Node>>,
    /// The nodes of the failed attempts, with their weights.
    failures: Vec<(Arc<Node>, usize)>,
    /// The leader's address, if the last error named it.
    leader: Option<String>,
    /// The last error with a reason, for a stream. The node does not know when its attempt ends, so the last one just times out.
    answered: Option<Status>,
}

impl<'a> Call<'a> {
    fn new(client: &'a Client, policy: Policy) -> Self {
        if policy.is_hedged {
            client.hedges.earn();
        }
        let now = Instant::now();
        let running = Vec::new();
        let failures = Vec::new();
        let deadline = now + client.options.timeout;
        Self {
            client,
            policy,
            began: now,
            deadline,
            next: Some(now),
            pause: PAUSE_MIN,
            running,
            failures,
            leader: None,
            answered: None,
        }
    }

    fn start_if_due(&mut self) -> Option<Attempt> {
        let now = Instant::now();
        self.next.take_if(|at| *at <= now)?;
        let nodes = self.client.endpoints.nodes();
        let node = self.choose(&nodes, now)?;
        if !self.running.is_empty() {
            if self.is_too_late(now) {
                return None;
            }
            if !self.client.hedges.spend() {
                self.next = Some(now + HEDGE_DELAY_MIN);
                return None;
            }
        } else if self.policy.is_hedged && nodes.len() > 1 {
            self.next = Some(now + node.hedge_delay());
        }
        node.attempted(now);
        self.running.push(Arc::clone(&node));
        let left = self.deadline.saturating_duration_since(now).min(self.client.options.timeout);
        // Time is left for another node only if there is one, and if it may be asked after a timeout.
        let share = if nodes.len() == 1 || !self.policy.is_repeatable { left } else { left / ATTEMPT_SHARE };
        Some(Attempt { node, began: now, share })
    }

    /// Prefers the nodes that failed least in this call, then those not avoided, then those that do not forward the
    /// tenant's calls, then the leader, then the nearest.
    fn choose(&self, nodes: &[Arc<Node>], now: Instant) -> Option<Arc<Node>> {
        let idle = nodes.iter().filter(|node| !self.running.iter().any(|running| Arc::ptr_eq(running, node)));
        let best = idle.min_by_key(|node| {
            let (is_avoided, latency) = node.rank(now);
            let is_leader = self.leader.as_deref().is_some_and(|leader| node.is_at(leader));
            let forwards = node.forwarded.contains(self.client.tenant_key, now);
            (self.failures_of(node), is_avoided, forwards, !is_leader, latency)
        });
        best.cloned()
    }

    /// Records the end of an attempt. Returns the result of the call if that ends too.
    fn finish(&mut self, attempt: Attempt, result: Result<MetadataMap, Status>) -> Option<Result<Arc<Node>, Error>> {
        let Attempt { node, began, share } = attempt;
        let position = self.running.iter().position(|running| Arc::ptr_eq(running, &node));
        let position = position.expect("INVARIANT: the attempt was started");
        self.running.remove(position);
        self.client.observe(&node, result.as_ref().unwrap_or_else(Status::metadata));
        let result = match result {
            Ok(response) => {
                node.forwarded.record(self.client.tenant_key, response.contains_key(FORWARDED_HEADER));
                node.answered_in(began.elapsed(), self.policy.is_hedged);
                Ok(node)
            }
            Err(status) if (self.policy.is_retryable)(&status) || is_mismatch(&status) => {
                self.client.endpoints.failed(&node);
                node.report_unreachable(&status);
                if !self.policy.is_repeatable && !changed_nothing(&status) {
                    return Some(Err(Error::answered(&status)));
                }
                // A wrong address or a wrong TLS setting is reported at the usual timeout.
                let is_reached = !is_connect_error(&status) && !is_mismatch(&status) && node.trouble().is_none();
                if self.policy.is_removal && is_reached {
                    self.deadline = self.deadline.max(self.began + self.client.removal_timeout);
                }
                self.failures.push((node, if began.elapsed() >= share / 2 { TIMEOUT_WEIGHT } else { 1 }));
                return self.schedule_retry(&status).map(Err);
            }
            // The extra attempt may be what exceeded the limit, so the other one decides.
            Err(status) if status.code() == Code::ResourceExhausted && !self.running.is_empty() => return None,
            Err(status) => {
                node.refused();
                Err(Error::answered(&status))
            }
        };
        for overtaken in &self.running[..position] {
            self.client.endpoints.failed(overtaken);
        }
        Some(result)
    }

    /// Schedules the next attempt. Returns the call's error if there is no time for one and none is running.
    fn schedule_retry(&mut self, status: &Status) -> Option<Error> {
        self.leader = status.metadata().get(LEADER_HEADER).and_then(|leader| leader.to_str().ok()).map(str::to_owned);
        let mut at = Instant::now();
        if self.choose(&self.client.endpoints.nodes(), at).is_none_or(|node| self.failures_of(&node) > 0) {
            at += self.pause.mul_f64(rand::random_range(0.5..1.0));
            self.pause = (self.pause * 2).min(PAUSE_MAX);
        }
        self.next = (!self.is_too_late(at)).then_some(at);
        if self.policy.lasting.is_some() && !Error::answered(status).reason().is_empty() {
            self.answered = Some(status.clone());
        }
        let last = self.answered.as_ref().unwrap_or(status);
        (self.next.is_none() && self.running.is_empty()).then(|| self.client.gave_up(last, self.deadline - self.began))
    }

    fn failures_of(&self, node: &Arc<Node>) -> usize {
        self.failures.iter().filter(|(failed, _)| Arc::ptr_eq(failed, node)).map(|(_, weight)| *weight).sum()
    }

    fn is_too_late(&self, at: Instant) -> bool {
        at + self.client.options.timeout / LAST_ATTEMPT_SHARE >= self.deadline
    }
}

#[cfg(test)]
mod tests;
