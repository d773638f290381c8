//! An outgoing response body, revalidated before it is written and accounted for until it is read.

use std::cell::Cell;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, Bytes};
use http::{HeaderMap, Response};
use http_body::{Frame, SizeHint};
use tokio::time::Instant;
use tonic::body::Body;
use tonic::{Code, Status};

use super::account::{Account, InFlightCall};
use super::hold::{self, Hold};
use crate::error;
use crate::response_guard::{self, Guarded, ResponseGuard, StreamGuards};

/// How long a response may wait to be written before it is revalidated again; longer than an unobstructed write takes.
/// If that revalidation fails, the connection is closed, along with its other calls. A response that waits for its
/// flow-control window is revalidated earlier, in `respond.rs`, and fails alone.
const REVALIDATE_AFTER: Duration = Duration::from_millis(1);

/// A response body.
pub(crate) struct Answer {
    body: Body,
    /// Guard for the whole response; `emissions` guards individual messages instead.
    response_guard: Option<ResponseGuard>,
    emissions: Option<StreamGuards>,
    stage: Stage,
    hold: Hold,
    protocol: Protocol,
    call: Arc<InFlightCall>,
}

/// Determines how a response that has begun is ended with an error.
#[derive(Clone, Copy)]
pub(crate) enum Protocol {
    /// The error is sent in the trailers.
    Grpc,
    /// The status line cannot be taken back, so the connection is closed.
    Http1,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// No frame has been polled yet.
    Waits,
    /// The first frame has been polled.
    Leaves,
    /// The body was ended with an error by this layer.
    Refused,
}

impl Answer {
    pub(crate) fn to(call: Arc<InFlightCall>, protocol: Protocol, mut response: Response<Body>) -> Response<Self> {
        let response_guard = response.extensions_mut().remove::<ResponseGuard>();
        let emissions = response.extensions_mut().remove::<StreamGuards>();
        response.map(|body| Self {
            body,
            response_guard,
            emissions,
            stage: Stage::Waits,
            hold: Hold::default(),
            protocol,
            call,
        })
    }

    /// Returns a chunk without bytes, which can end the stream.
    pub(crate) fn empty_chunk(&self) -> Chunk {
        Chunk::new(Bytes::new(), None, Instant::now(), &self.call.account)
    }

    /// Returns whether one guard covers the whole response, which is then complete and has one message.
    pub(crate) fn is_guarded(&self) -> bool {
        self.response_guard.is_some()
    }

    /// Returns the error that ends the response, if too much is unread or revalidation fails.
    fn poll_refusal(&mut self, context: &mut Context<'_>) -> Poll<Option<Status>> {
        if self.call.account.exceeds_unread_limit() {
            return Poll::Ready(Some(unread(self.call.account.limits().unread_bytes)));
        }
        // Frames after the first belong to the same response, which has already been revalidated.
        let (Stage::Waits, Some(guard)) = (self.stage, &self.response_guard) else { return Poll::Ready(None) };
        let may_send = ready!(self.hold.poll_one(context, guard));
        Poll::Ready(if may_send { None } else { Some(response_guard::changed()) })
    }
}

impl http_body::Body for Answer {
    type Data = Chunk;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Chunk>, Self::Error>>> {
        if self.stage == Stage::Refused {
            return Poll::Ready(None);
        }
        if let Some(refusal) = ready!(self.poll_refusal(context)) {
            self.stage = Stage::Refused;
            return Poll::Ready(Some(match self.protocol {
                Protocol::Grpc => trailers(&refusal).map(Frame::trailers),
                Protocol::Http1 => Err(refusal),
            }));
        }
        self.stage = Stage::Leaves;
        // A chunk may hold many messages, of which the first was revalidated when this poll began.
        let began = Instant::now();
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        let response_guard = self.response_guard.clone().or_else(|| self.emissions.as_ref()?.take());
        // HTTP/1 queues a chunk behind earlier bytes without reading it, so `Buf::chunk` may come too late.
        if let (Protocol::Http1, Some(response_guard)) = (self.protocol, &response_guard) {
            self.call.account.write(response_guard);
        }
        let chunk = |bytes| Chunk::new(bytes, response_guard, began, &self.call.account);
        Poll::Ready(frame.map(|frame| frame.map(|frame| frame.map_data(chunk))))
    }

    fn is_end_stream(&self) -> bool {
        match self.stage {
            Stage::Waits => self.response_guard.is_none() && self.body.is_end_stream(),
            Stage::Leaves => self.body.is_end_stream(),
            Stage::Refused => true,
        }
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// A chunk of a response. A slow reader may delay it, so it is revalidated when it is written.
pub(crate) struct Chunk {
    bytes: Bytes,
    response_guard: Option<ResponseGuard>,
    /// The connection's number of flushes when the guard was last registered. The next flush forgets the guard.
    registered_at: Cell<Option<u64>>,
    /// When it was last revalidated.
    revalidated_at: Cell<Instant>,
    account: Arc<Account>,
}

impl Chunk {
    fn new(
        bytes: Bytes,
        response_guard: Option<ResponseGuard>,
        revalidated_at: Instant,
        account: &Arc<Account>,
    ) -> Self {
        account.wait(bytes.len());
        Self {
            bytes,
            response_guard,
            registered_at: Cell::new(None),
            revalidated_at: Cell::new(revalidated_at),
            account: Arc::clone(account),
        }
    }

    /// Returns a whole response as one chunk, or `None` if it fails revalidation.
    pub(super) fn whole(response: Guarded<Bytes>, account: &Arc<Account>) -> Result<Option<Self>, Status> {
        if account.exceeds_unread_limit() {
            return Err(unread(account.limits().unread_bytes));
        }
        let began = Instant::now();
        if !response.may_send() {
            return Ok(None);
        }
        let (bytes, response_guard) = response.into_parts();
        Ok(Some(Self::new(bytes, response_guard, began, account)))
    }

    pub(crate) fn is_guarded(&self) -> bool {
        self.response_guard.is_some()
    }

    /// Returns whether the chunk is guarded and its last revalidation is too old to rely on.
    pub(crate) fn is_stale(&self) -> bool {
        self.is_guarded() && self.revalidated_at.get().elapsed() > REVALIDATE_AFTER
    }

    /// Returns whether the chunk may still be sent.
    pub(crate) async fn revalidate(&mut self) -> bool {
        let Some(response_guard) = &self.response_guard else { return true };
        let may_send = hold::revalidate(response_guard).await;
        self.revalidated_at.set(Instant::now());
        may_send
    }

    /// Removes the first `count` bytes, and returns them under the same guard.
    pub(crate) fn split_to(&mut self, count: usize) -> Self {
        Self {
            bytes: self.bytes.split_to(count),
            response_guard: self.response_guard.clone(),
            registered_at: Cell::new(None),
            revalidated_at: self.revalidated_at.clone(),
            account: Arc::clone(&self.account),
        }
    }

    fn register_write(&self) {
        let Some(response_guard) = &self.response_guard else { return };
        let flushes = Some(self.account.flushes());
        if self.registered_at.replace(flushes) != flushes {
            self.account.write(response_guard);
        }
        let now = Instant::now();
        if now.saturating_duration_since(self.revalidated_at.get()) > REVALIDATE_AFTER {
            self.revalidated_at.set(now);
            self.account.note_delay();
        }
    }
}

impl Buf for Chunk {
    fn remaining(&self) -> usize {
        self.bytes.len()
    }

    fn chunk(&self) -> &[u8] {
        self.register_write();
        &self.bytes
    }

    fn advance(&mut self, count: usize) {
        self.bytes.advance(count);
        self.account.take(count);
    }
}

impl Drop for Chunk {
    fn drop(&mut self) {
        self.account.forget(self.bytes.len());
    }
}

fn unread(max: usize) -> Status {
    let message = format!(
        "this connection has more than {max} bytes of unread responses: read them before sending more requests"
    );
    error::status(Code::ResourceExhausted, "CONNECTION_CROWDED", message)
}

pub(super) fn trailers(status: &Status) -> Result<HeaderMap, Status> {
    let mut trailers = HeaderMap::new();
    status.add_header(&mut trailers)?;
    Ok(trailers)
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

    use http_body::Body as _;
    use tokio::io::AsyncWriteExt;

    use super::super::guarded_io::GuardedIo;
    use super::super::limits::Limits;
    use super::*;

    fn account() -> Arc<Account> {
        Account::open(Arc::new(Limits::of_clients()))
    }

    async fn first_frame(account: &Arc<Account>, response_guard: ResponseGuard) -> Frame<Chunk> {
        let mut response = Response::new(Body::new("allow".to_owned()));
        response.extensions_mut().insert(response_guard);
        let mut body = Answer::to(Arc::new(account.begin_call()), Protocol::Grpc, response).into_body();
        let frame = poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await.unwrap().unwrap();
        assert!(
            poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await.is_none(),
            "expected exactly one frame"
        );
        frame
    }

    #[tokio::test]
    async fn a_revoked_allow_is_sent_as_an_error() {
        let account = account();
        let allowed = first_frame(&account, ResponseGuard::new(|| true)).await.into_data().ok();
        assert_eq!(allowed.map(|chunk| chunk.chunk().to_vec()).as_deref(), Some(b"allow".as_slice()));
        let trailers = first_frame(&account, ResponseGuard::new(|| false)).await.into_trailers();
        assert_eq!(trailers.ok().expect("no data may be sent")["grpc-status"], "14");
        assert!(account.revalidate().is_none(), "the connection stays open");
    }

    #[tokio::test(start_paused = true)]
    async fn an_allow_revoked_while_waiting_for_the_reader_is_not_sent() {
        let account = account();
        let holds = Arc::new(AtomicBool::new(true));
        let response_guard = ResponseGuard::new({
            let holds = Arc::clone(&holds);
            move || holds.load(Ordering::Relaxed)
        });
        let chunk = first_frame(&account, response_guard).await.into_data().ok().expect("the allow is still valid");
        holds.store(false, Ordering::Relaxed);
        let mut socket = GuardedIo::new(Vec::new(), Arc::clone(&account));
        socket.write_all(chunk.chunk()).await.expect("it was just revalidated");
        socket.flush().await.unwrap();
        tokio::time::advance(REVALIDATE_AFTER * 2).await;
        socket.write_all(chunk.chunk()).await.expect_err("the connection must not write it");
    }

    #[tokio::test(start_paused = true)]
    async fn delayed_responses_that_share_a_write_are_revalidated_once_each() {
        let account = account();
        let revalidations = Arc::new(AtomicUsize::new(0));
        let response_guard = ResponseGuard::new({
            let revalidations = Arc::clone(&revalidations);
            move || revalidations.fetch_add(1, Ordering::Relaxed) < usize::MAX
        });
        let chunk = |_| Chunk::new(Bytes::from("allow"), Some(response_guard.clone()), Instant::now(), &account);
        let chunks: Vec<Chunk> = (0..100).map(chunk).collect();
        let mut socket = GuardedIo::new(Vec::new(), Arc::clone(&account));
        // A write to a full socket is repeated without a flush.
        for attempt in 1..=3 {
            tokio::time::advance(REVALIDATE_AFTER * 2).await;
            let buffer: Vec<u8> = chunks.iter().flat_map(Buf::chunk).copied().collect();
            socket.write_all(&buffer).await.unwrap();
            assert_eq!(revalidations.load(Ordering::Relaxed), attempt * chunks.len());
        }
    }

    #[tokio::test]
    async fn responses_over_the_unread_limit_become_errors() {
        let account = account();
        let chunk = first_frame(&account, ResponseGuard::new(|| true)).await;
        account.wait(account.limits().unread_bytes);
        let trailers = first_frame(&account, ResponseGuard::new(|| true)).await.into_trailers();
        assert_eq!(trailers.ok().expect("the unread limit is exceeded")["grpc-status"], "8");
        drop(chunk);
        assert!(!account.exceeds_unread_limit());
    }
}
