//! Failover for response streams.

use futures::future::BoxFuture;
use futures::{StreamExt, TryFutureExt, stream};
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status, Streaming};

use crate::calls::{Messages, STREAM_TIMEOUT};
use crate::client::Client;
use crate::error::Error;
use crate::failover::Policy;
use crate::watch::is_resumable;

impl Client {
    /// Opens a response stream. If it fails before its first message, it is opened again on another node.
    ///
    /// It is not resumed later: a cursor reads the original revision, and would deliver results that were revoked since.
    pub(crate) async fn stream<M, R, F, Fut>(&self, message: M, method: F) -> Result<Messages<R>, Error>
    where
        M: Clone + Send + Sync + 'static,
        R: Send + 'static,
        F: Fn(Channel, Request<M>) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<Response<Streaming<R>>, Status>> + Send + 'static,
    {
        let policy = Policy { lasting: Some(STREAM_TIMEOUT), ..Policy::UNARY };
        let (mut node, mut messages) = self.call_with(&message, &method, policy).await?;
        let (client, mut others) = (self.clone(), self.endpoints.nodes().len() - 1);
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
