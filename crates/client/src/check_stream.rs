//! Multiplexes concurrent checks over one `StreamCheck` call.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use futures::channel::mpsc::{UnboundedReceiver, UnboundedSender, unbounded};
use futures::future::BoxFuture;
use futures::{FutureExt, Stream, StreamExt, stream};
use portcullis_wire::v1;
use portcullis_wire::v1::authorization_client::AuthorizationClient;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};
use tonic::transport::Channel;
use tonic::{Request, Status};

use crate::age::ClockReading;
use crate::client::Client;
use crate::error::Error;
use crate::failover::Policy;

/// How long a check waits for the stream before it is sent as a call of its own.
const PATIENCE: Duration = Duration::from_millis(100);
/// The least time between two attempts to open a stream.
const REOPEN_AFTER: Duration = Duration::from_secs(1);
/// The most checks that join another in one write.
const COALESCED_MAX: usize = 1_024;

/// Sends concurrent checks over one stream, which costs much less CPU time than a call for each.
///
/// Decisions have the guarantees of [`Client::check`], and that method takes over whenever the stream is not open, is
/// slow or reports an error. Failover and errors are therefore the same. It is cheap to clone, and the stream closes with
/// the last clone.
#[derive(Clone)]
pub struct CheckStream {
    client: Client,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    requests: Option<UnboundedSender<v1::StreamCheckRequest>>,
    waiting: HashMap<u64, oneshot::Sender<v1::CheckResponse>>,
    last_id: u64,
    /// The number and time of the last attempt to open a stream.
    attempt: Option<(u64, Instant)>,
}

/// Forgets a check whose caller has stopped waiting.
struct Waiting<'a>(&'a Mutex<State>, u64);

impl Client {
    /// Returns a handle that multiplexes checks. Its stream is opened on first use.
    pub fn check_stream(&self) -> CheckStream {
        CheckStream { client: self.clone(), state: Arc::default() }
    }
}

impl CheckStream {
    /// Checks whether a subject has a permission on a resource.
    ///
    /// # Errors
    ///
    /// Those of [`Client::check`]. A denial is not an error.
    pub fn check(&self, message: v1::CheckRequest) -> BoxFuture<'_, Result<v1::CheckResponse, Error>> {
        async move {
            match self.streamed(&message).await {
                Some(response) => Ok(response),
                None => self.client.check(message).await,
            }
        }
        .boxed()
    }

    /// Returns whether the stream is open.
    pub fn is_open(&self) -> bool {
        lock(&self.state).requests.is_some()
    }

    async fn streamed(&self, message: &v1::CheckRequest) -> Option<v1::CheckResponse> {
        let options = &self.client.options;
        let sent = ClockReading::now();
        let (waiting, response) = self.send(message)?;
        let Ok(response) = timeout(PATIENCE.min(options.timeout / 2), response).await else {
            // The node may be paused. The calls that follow find a better one for the next stream.
            lock(&self.state).requests = None;
            return None;
        };
        // The reader has removed it.
        std::mem::forget(waiting);
        let response = response.ok()?;
        // Access may have been revoked while a late response was on its way.
        if sent.age(&ClockReading::now()) > options.max_decision_age {
            return None;
        }
        Some(response)
    }

    fn send(&self, message: &v1::CheckRequest) -> Option<(Waiting<'_>, oneshot::Receiver<v1::CheckResponse>)> {
        let v1::CheckRequest { mut tenant, item, consistency } = message.clone();
        if tenant.is_empty() {
            tenant.clone_from(&self.client.options.tenant);
        }
        let mut state = lock(&self.state);
        state.last_id += 1;
        let id = state.last_id;
        let request = v1::StreamCheckRequest { tenant, item, consistency, id };
        if state.requests.as_ref().is_none_or(|requests| requests.unbounded_send(request).is_err()) {
            if state.attempt.is_none_or(|(_, time)| time.elapsed() >= REOPEN_AFTER) {
                state.attempt = Some((id, Instant::now()));
                tokio::spawn(run(self.client.clone(), Arc::downgrade(&self.state), id));
            }
            return None;
        }
        let (respond, response) = oneshot::channel();
        state.waiting.insert(id, respond);
        Some((Waiting(&self.state, id), response))
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        lock(self.0).waiting.remove(&self.1);
    }
}

/// Opens a stream and delivers its responses, until it ends or a later attempt replaces it.
async fn run(client: Client, state: Weak<Mutex<State>>, attempt: u64) -> Option<()> {
    let open = |channel: Channel, request: Request<()>| async move {
        let (requests, queued) = unbounded();
        let responses = AuthorizationClient::new(channel).stream_check(request.map(|()| coalesced(queued))).await?;
        Ok::<_, Status>(responses.map(|responses| (requests, responses)))
    };
    let client = client.about(&client.options.tenant);
    let (_, (requests, mut responses)) = client.call_with(&(), &open, Policy::UNARY).await.ok()?;
    let is_current = |state: &State| state.attempt.is_some_and(|(current, _)| current == attempt);
    Some(lock(&*state.upgrade()?)).filter(|state| is_current(state))?.requests = Some(requests);
    while let Ok(Some(response)) = responses.message().await {
        let respond = lock(&*state.upgrade()?).waiting.remove(&response.id);
        if let Some((respond, result)) = respond.zip(response.result) {
            // Sending fails only if the caller has just stopped waiting.
            let _ = respond.send(result);
        }
    }
    let state = state.upgrade()?;
    let mut state = Some(lock(&state)).filter(|state| is_current(state))?;
    state.requests = None;
    state.waiting.clear();
    Some(())
}

/// Lets other tasks run before each write, so that the callers which one response woke share the next one.
fn coalesced<T>(queued: UnboundedReceiver<T>) -> impl Stream<Item = T> {
    let next = async |mut queued: UnboundedReceiver<T>| {
        let mut requests = vec![queued.next().await?];
        tokio::task::yield_now().await;
        requests.extend(std::iter::from_fn(|| queued.next().now_or_never()?).take(COALESCED_MAX));
        Some((stream::iter(requests), queued))
    };
    stream::unfold(queued, next).flatten()
}

fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}
