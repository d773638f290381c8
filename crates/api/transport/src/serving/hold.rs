//! Holds a response back while pending writes keep it from passing its revalidation.
//!
//! A pending write that could revoke an allow fails its revalidation, even if it then affects nobody, as most schemas do. Once the
//! headers have left, no client retries the call, and once the allow is in the connection's buffers, only closing the connection
//! withdraws it. So the response first waits for those writes, and is revalidated again.
//!
//! INVARIANT: a hold succeeds only with a revalidation that has passed in the same poll.

use std::future::poll_fn;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::time::Instant;

use crate::response_guard::ResponseGuard;

/// The longest hold. A hold at the socket delays the connection's other responses.
const HOLD_MAX: Duration = Duration::from_secs(1);
/// The most waits of one hold. In a busy cluster, some write is always pending.
const WAITS_MAX: usize = 8;

#[derive(Default)]
pub(super) struct Hold(Option<Waiting>);

struct Waiting {
    writes: BoxFuture<'static, ()>,
    deadline: Instant,
    waits: usize,
}

impl Hold {
    pub(super) fn is_waiting(&self) -> bool {
        self.0.is_some()
    }

    /// Returns whether the responses may be sent. `failed` revalidates them, and returns a guard that has failed.
    pub(super) fn poll(&mut self, context: &mut Context<'_>, failed: impl Fn() -> Option<ResponseGuard>) -> Poll<bool> {
        loop {
            if let Some(waiting) = &mut self.0 {
                ready!(waiting.writes.as_mut().poll(context));
            }
            let waited = self.0.take();
            let Some(guard) = failed() else { return Poll::Ready(true) };
            let (deadline, waits) = match waited {
                Some(Waiting { deadline, waits, .. }) => (deadline, waits),
                None => (Instant::now() + HOLD_MAX, 0),
            };
            if waits == WAITS_MAX || Instant::now() >= deadline {
                return Poll::Ready(false);
            }
            // The writes may have ended since the revalidation.
            let Some(writes) = guard.pending_writes(deadline) else { return Poll::Ready(failed().is_none()) };
            self.0 = Some(Waiting { writes, deadline, waits: waits + 1 });
        }
    }

    /// Like [`Self::poll`], for one response.
    pub(super) fn poll_one(&mut self, context: &mut Context<'_>, guard: &ResponseGuard) -> Poll<bool> {
        self.poll(context, || if guard.may_send() { None } else { Some(guard.clone()) })
    }
}

/// Returns whether a response may be sent, after a hold if it needs one.
pub(super) async fn revalidate(guard: &ResponseGuard) -> bool {
    let mut hold = Hold::default();
    poll_fn(|context| hold.poll_one(context, guard)).await
}

#[cfg(test)]
pub(super) mod tests {
    use std::ops::Range;

    use portcullis_call::Revalidation;

    use super::*;

    /// Fails while a write is pending, and afterwards if that write revokes.
    struct BehindWrite {
        visible_at: Instant,
        revokes: bool,
    }

    impl Revalidation for BehindWrite {
        fn may_send(&self, _: Range<usize>) -> bool {
            Instant::now() >= self.visible_at && !self.revokes
        }

        fn pending_writes(&self, deadline: Instant) -> Option<BoxFuture<'static, ()>> {
            if Instant::now() >= self.visible_at {
                return None;
            }
            let visible = tokio::time::timeout_at(deadline.min(self.visible_at), std::future::pending::<()>());
            Some(Box::pin(async move { drop(visible.await) }))
        }
    }

    pub(in crate::serving) fn behind_write(pending_ms: u64, revokes: bool) -> ResponseGuard {
        ResponseGuard::by(BehindWrite { visible_at: Instant::now() + Duration::from_millis(pending_ms), revokes })
    }

    #[tokio::test(start_paused = true)]
    async fn a_response_waits_only_while_a_write_is_pending_and_never_for_long() {
        for (pending_ms, revokes, expected) in [
            (0, false, (true, 0)),
            (0, true, (false, 0)),
            (5, false, (true, 5)),
            (5, true, (false, 5)),
            (5_000, false, (false, 1_000)),
        ] {
            let began = Instant::now();
            let may_send = revalidate(&behind_write(pending_ms, revokes)).await;
            assert_eq!((may_send, began.elapsed().as_millis()), expected);
        }
    }
}
