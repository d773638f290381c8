//! Follows one decision, and treats silence as denial.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use portcullis_wire::v1;
use portcullis_wire::v1::authorization_client::AuthorizationClient;
use tokio::sync::watch;
use tokio::task::AbortHandle;
use tokio::time::timeout;
use tonic::transport::Channel;
use tonic::{Request, Response, Status, Streaming};

use crate::age::ClockReading;
use crate::client::Client;
use crate::endpoints::Endpoints;
use crate::error::Error;
use crate::failover::Policy;
use crate::node::Node;
use crate::watch::is_resumable;

/// The most watches that share a connection. A node allows 1,000 calls on one.
const WATCHES_PER_CONNECTION: usize = 500;

/// The connections for the next watches, and how many watches have been given them.
pub(crate) type Connections = Mutex<(Weak<Endpoints>, usize)>;

/// Picks the result to return, given the latest decision.
type Select<'a> = dyn Fn(&Received, &v1::CheckResponse) -> Option<v1::CheckResponse> + Sync + 'a;

/// A decision and its changes. A task receives the messages, so they are dated when they arrive, whether or not the watch is
/// being awaited.
pub struct CheckWatch {
    client: Client,
    request: v1::WatchCheckRequest,
    /// The task and what it has received, until it fails.
    running: Option<(AbortHandle, watch::Receiver<Received>)>,
    /// The last result of [`CheckWatch::changed`].
    returned: Option<v1::CheckResponse>,
}

/// What the task has received.
#[derive(Default)]
struct Received {
    latest: Option<Result<Known, Error>>,
    /// The last decision that was not an allow, and its number among the messages.
    denial: Option<(v1::CheckResponse, u64)>,
    /// The number of messages, and how many of them [`CheckWatch::changed`] has seen.
    count: u64,
    seen: AtomicU64,
}

/// A decision, and for how long it may be relied on.
struct Known {
    result: v1::CheckResponse,
    since: ClockReading,
    valid_for: Duration,
}

/// The stream from whichever node answers.
struct Source {
    client: Client,
    request: v1::WatchCheckRequest,
    stream: Option<(Arc<Node>, Streaming<v1::WatchCheckResponse>)>,
}

impl Client {
    /// Creates a watch of one check. Watches use connections of their own, so they do not delay other calls. No request is
    /// sent until the watch is awaited.
    pub fn watch_check(&self, mut message: v1::WatchCheckRequest) -> CheckWatch {
        if message.tenant.is_empty() {
            message.tenant.clone_from(&self.options.tenant);
        }
        let (shared, watches) = &mut *self.watch_connections.lock().unwrap_or_else(PoisonError::into_inner);
        let endpoints = if *watches < WATCHES_PER_CONNECTION
            && let Some(endpoints) = shared.upgrade()
        {
            endpoints
        } else {
            *watches = 0;
            self.endpoints.with_new_connections()
        };
        *shared = Arc::downgrade(&endpoints);
        *watches += 1;
        let mut client = self.clone();
        client.endpoints = endpoints;
        CheckWatch { client, request: message, running: None, returned: None }
    }
}

impl CheckWatch {
    /// Returns the current decision, and on each later call waits until it differs from the last one returned. Cancel-safe.
    ///
    /// Treat an error as a denial. If a node fails, the watch moves to another, but only while the last message is valid:
    /// after that, this method returns an error. The next call then starts again with the current decision.
    ///
    /// # Errors
    ///
    /// [`Error::TooOld`] if no node renews the decision in time, `TOO_MANY_WATCHERS` if no node has room, and those of
    /// [`Client::check`].
    pub fn changed(&mut self) -> BoxFuture<'_, Result<v1::CheckResponse, Error>> {
        async move {
            let before = self.returned.as_ref().map(|before| (before.decision, before.missing.clone()));
            let differs = |received: &Received, result: &v1::CheckResponse| {
                let differs =
                    before.as_ref().is_none_or(|before| (before.0, &before.1) != (result.decision, &result.missing));
                differs.then(|| {
                    received.seen.store(received.count, Ordering::Relaxed);
                    result.clone()
                })
            };
            let result = self.wait(&differs).await?;
            Ok(self.returned.insert(result).clone())
        }
        .boxed()
    }

    /// Waits until the decision is not an allow, or is unknown. End the session that depends on it in either case. It also
    /// returns a denial that has come and gone since [`CheckWatch::changed`] last returned. Cancel-safe.
    ///
    /// # Errors
    ///
    /// Those of [`CheckWatch::changed`]. Treat each as a denial.
    pub fn denied(&mut self) -> BoxFuture<'_, Result<v1::CheckResponse, Error>> {
        let denial = |received: &Received, _: &v1::CheckResponse| {
            let (denial, number) = received.denial.as_ref()?;
            (*number >= received.seen.load(Ordering::Relaxed)).then(|| denial.clone())
        };
        async move { self.wait(&denial).await }.boxed()
    }

    /// Waits until `select` returns a result for a valid decision.
    async fn wait(&mut self, select: &Select<'_>) -> Result<v1::CheckResponse, Error> {
        let (_, received) = self.running.get_or_insert_with(|| {
            let (sender, receiver) = watch::channel(Received::default());
            let source = Source { client: self.client.clone(), request: self.request.clone(), stream: None };
            (tokio::spawn(source.follow(sender)).abort_handle(), receiver)
        });
        let result = loop {
            if let Some(result) = received.borrow_and_update().select(select) {
                break result;
            }
            if received.changed().await.is_err() {
                break Err(Error::answered(&Status::unavailable("the runtime of the watch has stopped")));
            }
        };
        result.inspect_err(|_| self.stop())
    }

    fn stop(&mut self) {
        self.returned = None;
        if let Some((task, _)) = self.running.take() {
            task.abort();
        }
    }
}

impl Drop for CheckWatch {
    fn drop(&mut self) {
        self.stop();
    }
}

impl Received {
    fn select(&self, select: &Select<'_>) -> Option<Result<v1::CheckResponse, Error>> {
        match self.latest.as_ref()? {
            Err(error) => Some(Err(error.clone())),
            Ok(known) => match known.since.age(&ClockReading::now()) {
                age if age >= known.valid_for => Some(Err(Error::TooOld { age, most: known.valid_for })),
                _ => select(self, &known.result).map(Ok),
            },
        }
    }
}

impl Source {
    /// Publishes each message, until the first error.
    async fn follow(mut self, sender: watch::Sender<Received>) {
        let mut next = self.open().await;
        loop {
            let validity = next.as_ref().ok().map(|known| (known.since, known.valid_for));
            sender.send_modify(|received| {
                received.count += 1;
                if let Some(known) = next.as_ref().ok().filter(|known| known.result.decision() != v1::Decision::Allow) {
                    received.denial = Some((known.result.clone(), received.count));
                }
                received.latest = Some(next);
            });
            let Some((since, valid_for)) = validity else { return };
            next = self.receive(since, valid_for).await;
        }
    }

    /// Receives the next message from any node, while the last one is valid.
    async fn receive(&mut self, since: ClockReading, most: Duration) -> Result<Known, Error> {
        let age = || since.age(&ClockReading::now());
        if let Some((node, stream)) = &mut self.stream {
            // A heartbeat is due after half of the time. The last quarter is for another node.
            match timeout((most / 4 * 3).saturating_sub(age()), stream.message()).await {
                // Timers do not count the time for which this machine was suspended.
                Ok(Ok(Some(message))) if age() < most => return Ok(Known::new(message, ClockReading::now())),
                Ok(Err(status)) if !is_resumable(&status) => return Err(Error::answered(&status)),
                _ => self.client.endpoints.failed(node),
            }
        }
        timeout(most.saturating_sub(age()), self.open())
            .await
            .unwrap_or_else(|_| Err(Error::TooOld { age: age(), most }))
    }

    async fn open(&mut self) -> Result<Known, Error> {
        self.stream = None;
        let method = |channel: Channel, request: Request<v1::WatchCheckRequest>| async move {
            let sent = ClockReading::now();
            let (metadata, mut stream, extensions) =
                AuthorizationClient::new(channel).watch_check(request).await?.into_parts();
            let first = stream.message().await?.ok_or_else(|| Status::unavailable("the node sent no decision"))?;
            Ok::<_, Status>(Response::from_parts(metadata, (stream, Known::new(first, sent)), extensions))
        };
        let policy = Policy { is_retryable: is_resumable, is_hedged: true, ..Policy::UNARY };
        let (node, (stream, first)) =
            self.client.about(&self.request.tenant).call_with(&self.request, &method, policy).await?;
        let age = first.since.age(&ClockReading::now());
        if age >= first.valid_for {
            return Err(Error::TooOld { age, most: first.valid_for });
        }
        self.stream = Some((node, stream));
        Ok(first)
    }
}

impl Known {
    fn new(message: v1::WatchCheckResponse, since: ClockReading) -> Self {
        let valid_for = message.valid_for.and_then(|valid_for| valid_for.try_into().ok()).unwrap_or_default();
        Self { result: message.result.unwrap_or_default(), since, valid_for }
    }
}
