//! Failover for streams.

use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, TryFutureExt, stream};
use portcullis_wire::v1;
use portcullis_wire::v1::credentials_client::CredentialsClient;
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status, Streaming};

use crate::calls::{Messages, STREAM_TIMEOUT};
use crate::client::{Client, is_retryable};
use crate::error::Error;
use crate::failover::{LOOKUP_SHARE, Policy};
use crate::identity::is_mismatch;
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

    /// Returns the channel to a node that has just responded, for a request stream, which cannot be sent twice.
    pub(crate) fn responsive_channel(&self) -> BoxFuture<'_, Result<Channel, Error>> {
        async move {
            self.endpoints.resolve(self.options.timeout / LOOKUP_SHARE).await;
            if self.endpoints.nodes().len() == 1 {
                return Ok(self.channel());
            }
            let request = v1::WhoAmIRequest { tenant: self.options.tenant.clone() };
            let (node, ()) = self.call_with(&request, &probe, Policy::UNARY).await?;
            Ok(node.channel.clone())
        }
        .boxed()
    }
}

/// Succeeds if a node responds. A refusal is left for the real call to report.
async fn probe(channel: Channel, request: Request<v1::WhoAmIRequest>) -> Result<Response<()>, Status> {
    match CredentialsClient::new(channel).who_am_i(request).await {
        Ok(response) => Ok(response.map(drop)),
        Err(status) if is_retryable(&status) || is_mismatch(&status) => Err(status),
        Err(_) => Ok(Response::new(())),
    }
}

fn prepend<R: Send + 'static>(first: Option<R>, rest: Streaming<R>) -> Messages<R> {
    let Some(first) = first else { return stream::empty().boxed() };
    stream::iter([Ok(first)]).chain(rest.map(|message| message.map_err(|status| Error::answered(&status)))).boxed()
}
