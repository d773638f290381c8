//! `WatchCheck`: a decision, followed by each change of it and by heartbeats.
//!
//! Every message, a heartbeat included, is a new linearizable check by a caller that was authorized again. The node's
//! wake-ups only make a change arrive before the next heartbeat.

use std::time::Duration;

use futures::stream;
use portcullis_model::{TenantId, limit};
use portcullis_node::{CheckQuery, CheckWaker, Decision, Freshness};
use portcullis_wire::{self as wire, FieldError, v1};
use tokio::time::{Instant, sleep_until};

use super::stream::{Session, stopping_error};
use crate::authorization::{question, response};
use crate::call::Call;
use crate::{Error, Guarded, Request, Service, Stream, meter};

const HEARTBEAT_DEFAULT: Duration = Duration::from_secs(5);
/// Heartbeats are due at multiples of the interval divided by this number, so that those of many streams share a write to
/// the socket.
const HEARTBEAT_SLOTS: u32 = 250;
/// How many streams in a row get the same slot for their first heartbeat.
const STREAMS_PER_SLOT: u64 = 10;

struct Watch {
    session: Session,
    tenant: TenantId,
    query: CheckQuery,
    waker: CheckWaker,
    interval: Duration,
    /// The decision that was last sent, and when the next heartbeat is due.
    sent: Option<(Decision, Instant)>,
}

impl Service {
    pub async fn watch_check(
        &self,
        request: Request<v1::WatchCheckRequest>,
    ) -> Result<Stream<Guarded<v1::WatchCheckResponse>>, Error> {
        let session = Session::new(self, &request);
        let call = Call::new(self, request).await?;
        let tenant = wire::tenant(&call.message.tenant)?;
        let query = question(call.message.item.as_ref())?;
        let interval = interval(call.message.heartbeat_interval.as_ref())?;
        let waker = call.node.watches().check_waker(&tenant, &query)?;
        let watch = Watch { session, tenant, query, waker, interval, sent: None };
        // The stream is evaluated only when the connection asks for a message, so none grows old in a queue.
        Ok(call.unless_moved(Box::pin(stream::try_unfold(watch, async |mut watch| {
            Ok(Some((watch.next().await?, watch)))
        }))))
    }
}

impl Watch {
    async fn next(&mut self) -> Result<Guarded<v1::WatchCheckResponse>, Error> {
        loop {
            if let Some((_, due)) = &self.sent {
                let stopped = &mut self.session.service.stopped;
                tokio::select! {
                    () = self.waker.changed() => {}
                    () = sleep_until(*due) => {}
                    _ = stopped.wait_for(|stopped| *stopped) => return Err(stopping_error()),
                }
            }
            // Boxed, because most of 10,000 streams are idle.
            if let Some(message) = Box::pin(self.evaluate()).await? {
                return Ok(message);
            }
        }
    }

    /// Returns a message if the decision has changed or a heartbeat is due.
    async fn evaluate(&mut self) -> Result<Option<Guarded<v1::WatchCheckResponse>>, Error> {
        let patience = Duration::from_millis(limit::CHECK_DEADLINE_MS);
        // After a failure, the client has the other half of the interval to reach another node.
        let deadline = Instant::now() + if self.sent.is_some() { patience.min(self.interval / 2) } else { patience };
        let Session { service, request } = &self.session;
        let message = v1::CheckRequest { tenant: self.tenant.to_string(), ..v1::CheckRequest::default() };
        let call = Call::within(service, request, message, deadline).await?;
        let answered = call.node.checks().check(Freshness::Linearizable, &self.tenant, &self.query, deadline).await;
        let (answer, served) = answered.map_err(|error| call.undecided(&self.tenant, &error))?;
        let is_heartbeat = match &self.sent {
            Some((sent, due)) if *sent == answer.decision && Instant::now() < *due => return Ok(None),
            Some((sent, _)) => *sent == answer.decision,
            None => false,
        };
        let decision = answer.decision.clone();
        let message = v1::WatchCheckResponse {
            result: Some(response(call.basis(&self.tenant, &served), &answer)),
            is_heartbeat,
            valid_for: wire::Duration::try_from(2 * self.interval).ok(),
        };
        let tenant = self.tenant.clone();
        let query = self.query.clone();
        let message = if is_heartbeat {
            call.guard_decision(message, tenant, query, answer, served)
        } else {
            call.record_and_guard(message, tenant, query, answer, served)
        };
        if !message.may_send() {
            self.waker.wake();
            return Ok(None);
        }
        meter::event_sent();
        let early_by =
            if self.sent.is_none() { head_start(self.waker.number(), self.interval) } else { Duration::ZERO };
        self.sent = Some((decision, next_heartbeat(self.waker.epoch(), Instant::now(), self.interval) - early_by));
        Ok(Some(message))
    }
}

/// Returns the last slot that is at most `interval` after `now`.
fn next_heartbeat(epoch: Instant, now: Instant, interval: Duration) -> Instant {
    let due = now + interval;
    let slot = interval / HEARTBEAT_SLOTS;
    due - Duration::from_nanos_u128((due - epoch).as_nanos() % slot.as_nanos())
}

/// Returns how much earlier a stream's first heartbeat is due. Streams that are opened together, as after a failover, would
/// otherwise send all their heartbeats at once, and delay the report of a revocation.
fn head_start(stream_number: u64, interval: Duration) -> Duration {
    let slots = stream_number / STREAMS_PER_SLOT % u64::from(HEARTBEAT_SLOTS);
    interval / HEARTBEAT_SLOTS * u32::try_from(slots).expect("INVARIANT: it is less than the number of slots")
}

fn interval(given: Option<&wire::Duration>) -> Result<Duration, FieldError> {
    let Some(given) = given else { return Ok(HEARTBEAT_DEFAULT) };
    let least = limit::CHECKPOINT_MS_MIN;
    let max = limit::CHECKPOINT_MS_MAX;
    match wire::duration_ms("heartbeat_interval", given)?.get() {
        ms if (least..=max).contains(&ms) => Ok(Duration::from_millis(ms)),
        ms => {
            let problem = format!("{ms} ms is out of range: use a value from {least} ms to {max} ms");
            Err(FieldError::new("heartbeat_interval", problem))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn heartbeats_share_slots_and_are_never_late() {
        let epoch = Instant::now();
        let due = |ms| next_heartbeat(epoch, epoch + Duration::from_millis(ms), HEARTBEAT_DEFAULT) - epoch;
        assert_eq!([0, 1, 19, 20].map(due), [5_000, 5_000, 5_000, 5_020].map(Duration::from_millis));
    }

    #[test]
    fn streams_that_open_together_spread_their_heartbeats_over_the_interval() {
        let mut streams = std::collections::BTreeMap::<Duration, u32>::new();
        for number in 1..=10_000 {
            *streams.entry(head_start(number, HEARTBEAT_DEFAULT)).or_default() += 1;
        }
        assert!(streams.iter().all(|(early_by, count)| *early_by < HEARTBEAT_DEFAULT && *count == 40), "{streams:?}");
    }
}
