//! Failover for response streams.

use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, TryFutureExt, stream};
use portcullis_wire::ResumableLookup;
use tokio::time::Instant;
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status, Streaming};

use crate::calls::{Messages, STREAM_TIMEOUT};
use crate::client::Client;
use crate::error::{Error, Kind};
use crate::failover::Policy;
use crate::watch::is_resumable;

/// How often a lookup is resumed without receiving a message.
const RESUMPTIONS_MAX: usize = 8;

impl Client {
    /// Like [`Client::stream`], but also resumes after the last message that was received.
    pub(crate) async fn lookup<M, F, Fut>(&self, request: M, method: F) -> Result<Messages<M::Response>, Error>
    where
        M: ResumableLookup,
        F: Fn(Channel, Request<M>) -> Fut + Copy + Send + Sync + 'static,
        Fut: Future<Output = Result<Response<Streaming<M::Response>>, Status>> + Send + 'static,
    {
        let deadline = Instant::now() + STREAM_TIMEOUT;
        let messages = self.stream(request.clone(), method).boxed().await?;
        let next = move |(client, mut messages, mut request, has_more): (Self, Messages<M::Response>, M, bool)| async move {
            let mut resumptions = 0;
            loop {
                let error = match messages.next().await {
                    Some(Ok(message)) => {
                        let has_more = request.advance(&message);
                        return Ok(Some((message, (client, messages, request, has_more))));
                    }
                    Some(Err(error)) if has_more => error,
                    Some(Err(_)) | None => return Ok(None),
                };
                let is_broken = error.kind() == Kind::Internal && error.reason().is_empty();
                let is_transient = is_broken || error.kind() == Kind::Unavailable;
                if !is_transient || resumptions == RESUMPTIONS_MAX || Instant::now() >= deadline {
                    return Err(error);
                }
                resumptions += 1;
                // A node of an earlier release calls the request invalid, because it cannot resume safely.
                let resumed = client.stream(request.clone(), method).boxed().await;
                messages = resumed.map_err(|later| if later.kind() == Kind::Invalid { error } else { later })?;
            }
        };
        Ok(stream::try_unfold((self.clone(), messages, request, true), next).boxed())
    }

    /// Opens a response stream. If it fails before its first message, it is opened again on another node.
    pub(crate) async fn stream<M, R, F, Fut>(&self, message: M, method: F) -> Result<Messages<R>, Error>
    where
        M: Clone + Send + Sync + 'static,
        R: Send + 'static,
        F: Fn(Channel, Request<M>) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<Response<Streaming<R>>, Status>> + Send + 'static,
    {
        let policy = Policy { lasting: Some(STREAM_TIMEOUT), ..Policy::UNARY };
        let (mut node, mut messages) = self.call_with(&message, &method, policy).await?;
        let client = self.clone();
        let mut others = self.endpoints.nodes().len() - 1;
        let begun: BoxFuture<'static, Result<Messages<R>, Error>> = Box::pin(async move {
            loop {
                let status = match messages.message().await {
                    Ok(first) => return Ok(prepend(first, messages)),
                    Err(status) => status,
                };
                if others == 0 || status.code() == Code::DeadlineExceeded || !is_resumable(&status) {
                    return Err(Error::answered(&status));
                }
                others -= 1;
                client.endpoints.failed(&node);
                (node, messages) = client.call_with(&message, &method, policy).await?;
            }
        });
        Ok(begun.try_flatten_stream().boxed())
    }
}

fn prepend<R: Send + 'static>(first: Option<R>, rest: Streaming<R>) -> Messages<R> {
    let Some(first) = first else { return stream::empty().boxed() };
    stream::iter([Ok(first)]).chain(rest.map(|message| message.map_err(|status| Error::answered(&status)))).boxed()
}
