//! A request body that can be read again from its start.

use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, ready};

use axum::body::Body;
use bytes::Bytes;
use http_body::{Frame, SizeHint};
use portcullis_model::limit;
use tokio::time::Instant;

/// The most bytes that are kept. A handler finds its shard after at most one message, which JSON may inflate.
const RECORDED_BYTES_MAX: usize = 4 * limit::MESSAGE_BYTES_MAX;

pub(super) struct Replay(Arc<Mutex<Shared>>);

struct Shared {
    source: Body,
    /// The size of the whole body, as far as it was known at the start.
    size: SizeHint,
    /// The chunks read so far; `None` once they are no longer kept.
    recorded: Option<Vec<Bytes>>,
    recorded_bytes: usize,
    /// The number of chunks read from the source.
    read: usize,
    /// The only reader that may go on. An abandoned one must not take chunks from its successor.
    current: u64,
    has_failed: bool,
    has_ended: bool,
    received_at: Instant,
}

struct Reader {
    shared: Arc<Mutex<Shared>>,
    id: u64,
    position: usize,
}

impl Replay {
    pub(super) fn new(source: Body) -> Self {
        let size = http_body::Body::size_hint(&source);
        let recorded = Some(Vec::new());
        let shared = Shared {
            source,
            size,
            recorded,
            recorded_bytes: 0,
            read: 0,
            current: 0,
            has_failed: false,
            has_ended: false,
            received_at: Instant::now(),
        };
        Self(Arc::new(Mutex::new(shared)))
    }

    /// Returns the body from its start, and ends all earlier readers. It fails if the start is no longer kept.
    pub(super) fn reader(&self) -> Body {
        let mut shared = lock(&self.0);
        shared.current += 1;
        Body::new(Reader { shared: Arc::clone(&self.0), id: shared.current, position: 0 })
    }

    /// Returns when the client's latest part was first read: the headers, a chunk or the end.
    pub(super) fn received_at(&self) -> Instant {
        lock(&self.0).received_at
    }

    pub(super) fn is_whole(&self) -> bool {
        lock(&self.0).recorded.is_some()
    }

    /// Keeps no further chunks. The current reader still gets those that it has not read.
    pub(super) fn stop_recording(&self) {
        lock(&self.0).recorded_bytes = RECORDED_BYTES_MAX;
    }
}

impl http_body::Body for Reader {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let Self { shared, id, position } = self.get_mut();
        let mut shared = lock(shared);
        let lost = || Poll::Ready(Some(Err(axum::Error::new("the request cannot be read again"))));
        if shared.current != *id || shared.has_failed {
            return lost();
        }
        if *position < shared.read {
            let Some(chunk) = shared.recorded.as_ref().and_then(|chunks| chunks.get(*position)) else { return lost() };
            *position += 1;
            return Poll::Ready(Some(Ok(Frame::data(chunk.clone()))));
        }
        let frame = ready!(Pin::new(&mut shared.source).poll_frame(context));
        if !shared.has_ended {
            shared.received_at = Instant::now();
            shared.has_ended = frame.is_none();
        }
        shared.has_failed = matches!(frame, Some(Err(_)));
        if let Some(chunk) = frame.as_ref().and_then(|frame| frame.as_ref().ok()?.data_ref()) {
            *position += 1;
            shared.read += 1;
            shared.recorded_bytes = shared.recorded_bytes.saturating_add(chunk.len());
            let has_room = shared.recorded_bytes < RECORDED_BYTES_MAX;
            match &mut shared.recorded {
                Some(chunks) if has_room => chunks.push(chunk.clone()),
                recorded => *recorded = None,
            }
        }
        Poll::Ready(frame)
    }

    fn size_hint(&self) -> SizeHint {
        if self.position == 0 { lock(&self.shared).size } else { SizeHint::default() }
    }
}

fn lock(shared: &Mutex<Shared>) -> MutexGuard<'_, Shared> {
    shared.lock().expect("INVARIANT: nothing panics while holding a request body")
}

#[cfg(test)]
mod tests {
    use futures::stream;
    use http_body_util::BodyExt;

    use super::*;

    fn replay(chunks: Vec<Result<&'static str, &'static str>>) -> Replay {
        Replay::new(Body::from_stream(stream::iter(chunks)))
    }

    async fn whole(body: Body) -> Option<Bytes> {
        body.collect().await.ok().map(http_body_util::Collected::to_bytes)
    }

    #[tokio::test]
    async fn a_later_reader_gets_the_whole_body_and_an_earlier_one_nothing_more() {
        let replay = replay(vec![Ok("a"), Ok("b"), Ok("c")]);
        let mut first = replay.reader();
        first.frame().await.unwrap().unwrap();
        let second = replay.reader();
        replay.stop_recording();
        assert_eq!(whole(first).await, None);
        assert_eq!(whole(second).await, Some("abc".into()));
        assert_eq!(whole(replay.reader()).await, None, "a part must not pass for the whole");
    }

    #[tokio::test]
    async fn a_body_that_was_cut_off_never_looks_complete() {
        let replay = replay(vec![Ok("a"), Err("reset")]);
        assert_eq!(whole(replay.reader()).await, None);
        assert_eq!(whole(replay.reader()).await, None);
    }
}
