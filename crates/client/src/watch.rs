//! Watches that resume on another node after a failure.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use portcullis_model::limit;
use portcullis_wire::v1;
use portcullis_wire::v1::watch_client::WatchClient;
use tokio::time::timeout;
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status, Streaming};

use crate::client::{Client, is_retryable};
use crate::error::Error;
use crate::failover::Policy;
use crate::node::Node;

/// How long a stream may be silent, beyond the checkpoint interval, before the client switches to another node.
const SILENCE_MAX: Duration = Duration::from_secs(5);

/// Error reasons after which a watch can be resumed later or on another node.
const ELSEWHERE: [&str; 2] = ["TOO_MANY_WATCHERS", "WATCHER_TOO_SLOW"];

/// A stream of committed changes. Each change is delivered once, even if nodes fail.
pub struct Watch {
    client: Client,
    request: v1::WatchRequest,
    stream: Option<Stream>,
}

/// The stream from one node.
struct Stream {
    node: Arc<Node>,
    parts: Streaming<v1::WatchPart>,
    /// The first message, until it is returned to the caller.
    first: Option<v1::WatchResponse>,
    /// The changes received so far of a commit that is incomplete.
    changes: Vec<v1::Change>,
}

impl Client {
    /// Creates a watch on its own connection, so that unread messages do not block other calls. No request is sent
    /// until [`Watch::message`] is called.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// use portcullis_client::v1;
    ///
    /// # async fn example(client: portcullis_client::Client) -> Result<(), portcullis_client::Error> {
    /// let mut watch = client.watch(v1::WatchRequest::default());
    /// loop {
    ///     let message = watch.message().await?;
    ///     println!("{} changes; resume from {}", message.changes.len(), watch.token());
    /// }
    /// # }
    /// ```
    pub fn watch(&self, mut message: v1::WatchRequest) -> Watch {
        if message.tenant.is_empty() {
            message.tenant.clone_from(&self.options.tenant);
        }
        Watch { client: self.anew(), request: message, stream: None }
    }
}

impl Watch {
    /// Returns the token from which a later watch resumes without gaps or duplicates. Before the first message, it
    /// is the request's `since`.
    pub fn token(&self) -> &str {
        &self.request.since
    }

    /// Waits for the next message. The first message is a checkpoint.
    ///
    /// When a node fails, the watch resumes on another node, retrying until the client's timeout. After a timeout
    /// error, calling this method again continues to retry. The method is cancel-safe.
    ///
    /// # Errors
    ///
    /// `REVISION_NOT_RETAINED` or `REVISION_LOST` if the watch cannot resume from its token, `TENANT_NOT_FOUND` if the
    /// tenant was deleted, and `TOO_MANY_WATCHERS` if no node has room. Also the [common errors](Error#common-errors).
    pub fn message(&mut self) -> BoxFuture<'_, Result<v1::WatchResponse, Error>> {
        async move {
            loop {
                let stream = match &mut self.stream {
                    Some(stream) => stream,
                    None => self.stream.insert(open(&self.client, &self.request).await?),
                };
                match stream.next(silence_max(&self.request)).await {
                    Ok(message) => {
                        let position = message.position.as_ref();
                        self.request.since = position.map_or_default(|position| position.token.clone());
                        return Ok(message);
                    }
                    Err(status) => {
                        let stream = self.stream.take().expect("INVARIANT: it was there");
                        if !is_resumable(&status) {
                            return Err(Error::answered(&status));
                        }
                        self.client.endpoints.failed(&stream.node);
                    }
                }
            }
        }
        .boxed()
    }
}

/// Opens a stream and waits for its first message. A stream that ends earlier is treated as a failed attempt, so that
/// backoff applies.
async fn open(client: &Client, request: &v1::WatchRequest) -> Result<Stream, Error> {
    let method = |channel: Channel, request: Request<v1::WatchRequest>| async move {
        let mut client = WatchClient::new(channel).max_decoding_message_size(limit::EVENT_BYTES_MAX);
        let mut parts = client.watch_in_parts(request).await?.into_inner();
        let (first, _) = next_part(&mut parts).await?;
        Ok::<_, Status>(Response::new((parts, first)))
    };
    let (node, (parts, first)) = client
        .about(&request.tenant)
        .call_with(request, &method, Policy { is_retryable: is_resumable, ..Policy::UNARY })
        .await?;
    Ok(Stream { node, parts, first: Some(first), changes: Vec::new() })
}

fn ended() -> Status {
    Status::unavailable("the node ended the watch without an error status")
}

impl Stream {
    async fn next(&mut self, silence_max: Duration) -> Result<v1::WatchResponse, Status> {
        if let Some(first) = self.first.take() {
            return Ok(first);
        }
        loop {
            let Ok(part) = timeout(silence_max, next_part(&mut self.parts)).await else {
                return Err(Status::unavailable(format!("`{}` sent nothing for {silence_max:?}", self.node.label)));
            };
            let (mut response, more) = part?;
            self.changes.append(&mut response.changes);
            if !more {
                return Ok(v1::WatchResponse { changes: std::mem::take(&mut self.changes), ..response });
            }
        }
    }
}

/// Returns the next message, and whether its commit continues.
async fn next_part(parts: &mut Streaming<v1::WatchPart>) -> Result<(v1::WatchResponse, bool), Status> {
    parts.message().await?.and_then(|part| Some((part.response?, part.more))).ok_or_else(ended)
}

/// Returns whether resuming a stream, possibly on another node, may succeed.
pub(crate) fn is_resumable(status: &Status) -> bool {
    let reason = Error::answered(status).reason().to_owned();
    // A connection that breaks mid-stream is reported as `Internal` without a reason.
    let is_broken = status.code() == Code::Internal && reason.is_empty();
    is_retryable(status) || is_broken || ELSEWHERE.contains(&reason.as_str())
}

fn silence_max(request: &v1::WatchRequest) -> Duration {
    let every = request.checkpoint_every.and_then(|every| Duration::try_from(every).ok());
    every.unwrap_or(Duration::from_millis(limit::CHECKPOINT_MS)) + SILENCE_MAX
}
