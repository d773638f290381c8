//! Failover for response streams.

use futures::future::BoxFuture;
use futures::{StreamExt, TryFutureExt, stream};
use portcullis_wire::rpc::{self, Bytes, Many, Method, One};
use portcullis_wire::{Message, ResumableLookup};
use tokio::time::Instant;
use tonic::{Code, Streaming};

use crate::calls::{Messages, STREAM_TIMEOUT};
use crate::client::Client;
use crate::error::{Error, Kind};
use crate::failover::Policy;
use crate::rpc::Target;
use crate::watch::is_resumable;

/// How often a lookup is resumed without receiving a message.
const RESUMPTIONS_MAX: usize = 8;

impl Client {
    /// Like [`Client::stream`], but also resumes after the last message that was received.
    pub(crate) async fn lookup<M: ResumableLookup + Message>(
        self,
        method: Method<One<M>, Many<M::Response>>,
        request: M,
    ) -> Result<Messages<M::Response>, Error>
    where
        M::Response: Message + Default,
    {
        let deadline = Instant::now() + STREAM_TIMEOUT;
        let messages = self.clone().stream(method, request.clone()).await?;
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
                messages = client.clone().stream(method, request.clone()).await?;
            }
        };
        Ok(stream::try_unfold((self, messages, request, true), next).boxed())
    }

    /// Opens a response stream. If it fails before its first message, it is opened again on another node.
    #[expect(clippy::needless_pass_by_value, reason = "the API methods own their messages")]
    pub(crate) fn stream<M: Message, R: Message + Default + 'static>(
        self,
        method: Method<One<M>, Many<R>>,
        message: M,
    ) -> BoxFuture<'static, Result<Messages<R>, Error>> {
        let message = rpc::encode(&message);
        let messages = self.stream_encoded(Target::new(method.path, method.layout, &message), message);
        let decode = |message: &[u8]| rpc::decode(message).map_err(|status| Error::answered(&status));
        Box::pin(async move { Ok(rpc::decode_stream(messages.await?, decode)) })
    }

    fn stream_encoded(self, target: Target, message: Bytes) -> BoxFuture<'static, Result<Messages<Bytes>, Error>> {
        let open = move |channel, request| {
            let target = target.clone();
            async move { target.open_stream(channel, request).await }
        };
        let policy = Policy { lasting: Some(STREAM_TIMEOUT), ..Policy::UNARY };
        Box::pin(async move {
            let (mut node, mut messages) = self.call_with(&message, &open, policy).await?;
            let mut others = self.endpoints.nodes().len() - 1;
            let begun: BoxFuture<'static, Result<Messages<Bytes>, Error>> = Box::pin(async move {
                loop {
                    let status = match messages.message().await {
                        Ok(first) => return Ok(prepend(first, messages)),
                        Err(status) => status,
                    };
                    if others == 0 || status.code() == Code::DeadlineExceeded || !is_resumable(&status) {
                        return Err(Error::answered(&status));
                    }
                    others -= 1;
                    self.endpoints.failed(&node);
                    (node, messages) = self.call_with(&message, &open, policy).await?;
                }
            });
            Ok(begun.try_flatten_stream().boxed())
        })
    }
}

fn prepend(first: Option<Bytes>, rest: Streaming<Bytes>) -> Messages<Bytes> {
    let Some(first) = first else { return stream::empty().boxed() };
    stream::iter([Ok(first)]).chain(rest.map(|message| message.map_err(|status| Error::answered(&status)))).boxed()
}
