//! `StreamCheck`: many checks over one call.
//!
//! Each check is authorized, decided, recorded and guarded like a call of `Check`, after its message has arrived. Only the
//! HTTP/2 stream and its metadata are shared.

use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures::stream::{self, FuturesUnordered};
use futures::{FutureExt, StreamExt};
use portcullis_call::decide_until_current;
use portcullis_call::routing::routed;
use portcullis_eval::PREFETCH;
use portcullis_model::limit;
use portcullis_node::CheckError;
use portcullis_wire::v1;
use tokio::time::Instant;

use crate::call::{Call, Caller, until_error};
use crate::{Code, Error, Guarded, Request, Service, Stream, Streamed, error, reason};

use crate::Router;

/// The most checks of one stream that may wait at once, for a pending write or the worker pool.
const WAITING_MAX: usize = 256;

/// The service and the metadata of a long-lived call, from which each of its checks is authorized again.
pub(super) struct Session {
    pub(super) service: Service,
    pub(super) request: Request<()>,
}

impl Service {
    pub async fn stream_check(
        &self,
        request: Request<Streamed<v1::StreamCheckRequest>>,
    ) -> Result<Stream<Guarded<v1::StreamCheckResponse>>, Error> {
        let session = Arc::new(Session::new(self, &request));
        // With shards, this replica may be unable to authenticate a caller whose checks others can answer.
        let requests = if self.is_sharded() { request.message } else { Caller::new(self, request).await?.1 };
        let mut stopping = self.stopped.clone();
        let stopped = self.stopped.clone();
        let stop = async move { stopping.wait_for(|stopped| *stopped).await.is_ok() };
        let service = self.clone();
        let requests = requests.into_stream().ready_chunks(PREFETCH / 2).take_until(stop).flat_map(move |requests| {
            service.prefetch(&requests);
            stream::iter(requests)
        });
        let answers = answers(session, requests.boxed());
        let end = stream::iter([stopped]).filter_map(async |stopped| {
            let is_stopping = *stopped.borrow();
            is_stopping.then(|| Err(stopping_error()))
        });
        Ok(Box::pin(until_error(answers.chain(end))))
    }

    /// Prefetches the objects of checks that arrived together.
    fn prefetch(&self, requests: &[Result<v1::StreamCheckRequest, Error>]) {
        let [Ok(first), _, ..] = requests else { return };
        let Ok(tenant) = portcullis_wire::tenant(&first.tenant) else { return };
        let items = requests.iter().flatten().filter_map(|request| request.item.as_ref());
        let objects = items.flat_map(|item| [&item.subject, &item.resource]);
        self.node.checks().prefetch(&tenant, objects.filter_map(|object| object.split_once(':')));
    }
}

/// Answers checks in the order in which they are decided. Only a check that must wait is queued.
fn answers(
    session: Arc<Session>,
    requests: Stream<v1::StreamCheckRequest>,
) -> impl futures::Stream<Item = Result<Guarded<v1::StreamCheckResponse>, Error>> {
    let mut requests = requests.fuse();
    let mut waiting = FuturesUnordered::new();
    stream::poll_fn(move |context| {
        loop {
            if !waiting.is_empty() {
                let answered = waiting.poll_next_unpin(context);
                if answered.is_ready() || waiting.len() == WAITING_MAX {
                    return answered;
                }
            }
            let Some(request) = std::task::ready!(requests.poll_next_unpin(context)) else {
                return if waiting.is_empty() { Poll::Ready(None) } else { Poll::Pending };
            };
            let mut answer = Box::pin(answer(Arc::clone(&session), request));
            match answer.poll_unpin(context) {
                Poll::Ready(answered) => return Poll::Ready(Some(answered)),
                Poll::Pending => waiting.push(answer),
            }
        }
    })
}

/// Answers one check. Only a failure of the stream, of the caller's authorization or of the whole node ends the stream.
async fn answer(
    session: Arc<Session>,
    request: Result<v1::StreamCheckRequest, Error>,
) -> Result<Guarded<v1::StreamCheckResponse>, Error> {
    let v1::StreamCheckRequest { tenant, item, consistency, id } = request?;
    let deadline = Instant::now() + Duration::from_millis(limit::CHECK_DEADLINE_MS);
    let response = v1::StreamCheckResponse { id, ..v1::StreamCheckResponse::default() };
    match session.check(v1::CheckRequest { tenant, item, consistency }, deadline).await {
        Ok(result) => Ok(result.map(|result| v1::StreamCheckResponse { result: Some(result), ..response })),
        Err(error) if matches!(error.details().code, Code::Unauthenticated | Code::PermissionDenied) => Err(error),
        // A stream outlasts the draining of its connection, and would fail every further check here.
        Err(error) if error.details().code == Code::Unavailable && session.service.readiness.is_draining() => {
            Err(error)
        }
        Err(error) => {
            let error::Details { code, reason, message, .. } = error.into_details();
            let error_reason = reason.unwrap_or_default();
            let is_retryable = code == Code::Unavailable;
            Ok(Guarded::denial(v1::StreamCheckResponse {
                error_reason,
                error_message: message,
                is_retryable,
                ..response
            }))
        }
    }
}

impl Session {
    pub(super) fn new<T>(service: &Service, request: &Request<T>) -> Self {
        let request = Request { headers: request.headers.clone(), connection: request.connection.clone(), message: () };
        Self { service: service.clone(), request }
    }

    /// Decides a check, and revalidates it together with the caller's rights, which may have ended while it waited.
    async fn check(&self, message: v1::CheckRequest, deadline: Instant) -> Result<Guarded<v1::CheckResponse>, Error> {
        if let Some(router) = &self.service.router
            && self.service.is_sharded()
            && let Some(router) = router.upgrade()
        {
            return Box::pin(self.check_in_any_shard(&*router, message, deadline)).await;
        }
        self.check_at(&self.service, message, deadline).await
    }

    async fn check_in_any_shard(
        &self,
        router: &dyn Router,
        message: v1::CheckRequest,
        deadline: Instant,
    ) -> Result<Guarded<v1::CheckResponse>, Error> {
        let mut to = match routed(None, self.check_at(&self.service, message.clone(), deadline)).await {
            Ok(checked) => return checked,
            Err(redirect) => redirect,
        };
        if let Some(service) = router.service(to.shard) {
            to = match routed(Some(to), self.check_at(&service, message.clone(), deadline)).await {
                Ok(checked) => return checked,
                Err(redirect) => redirect,
            };
        }
        let Request { headers, connection, message: () } = self.request.clone();
        router.forward_check(to, Request { headers, connection, message }).await.map(Guarded::forwarded)
    }

    async fn check_at(
        &self,
        service: &Service,
        message: v1::CheckRequest,
        deadline: Instant,
    ) -> Result<Guarded<v1::CheckResponse>, Error> {
        let call = Call::within(service, &self.request, message, deadline).await?;
        let response = service.check_admitted(&call).await?;
        if response.may_send() {
            return Ok(response);
        }
        let again = || async {
            service.check_admitted(&Call::within(service, &self.request, call.message.clone(), deadline).await?).await
        };
        let response = Box::pin(decide_until_current(again, Guarded::may_send)).await?;
        if response.may_send() { Ok(response) } else { Err(error::check(&CheckError::Undecided)) }
    }
}

pub(super) fn stopping_error() -> Error {
    reason::NODE_STOPPING.error("the node is stopping: open the stream on another node".to_owned())
}
