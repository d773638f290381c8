//! The response guard (R7). An allow is revalidated when the connection polls for it, and again when it is written,
//! however long a slow reader has delayed it. An allow that was revoked since the check becomes an error that is safe
//! to retry.

use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};

use axum::response::IntoResponse;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt, TryStreamExt};

/// A result that may allow access, together with the revalidation that must pass before it is sent.
///
/// Only `transport` may take the value out, which `clippy.toml` enforces. It can be converted, and then turned into a response that carries the revalidation.
#[must_use]
pub struct Guarded<T> {
    value: T,
    guard: Option<ResponseGuard>,
}

impl<T> Guarded<T> {
    /// Wraps a value that may be sent only while `may_send` returns `true`.
    pub fn new(value: T, may_send: impl Fn() -> bool + Send + Sync + 'static) -> Self {
        Self { value, guard: Some(ResponseGuard::new(may_send)) }
    }

    /// Wraps a denial, which is safe to send however late.
    pub fn denial(value: T) -> Self {
        Self { value, guard: None }
    }

    /// Wraps the response of another node, whose guard ran when the response left that node.
    pub fn forwarded(value: T) -> Self {
        Self { value, guard: None }
    }

    /// Joins values into one that may be sent only while all of them may.
    pub fn all(parts: Vec<Self>) -> Guarded<Vec<T>> {
        let (values, guards): (Vec<T>, Vec<_>) = parts.into_iter().map(|part| (part.value, part.guard)).unzip();
        Guarded::new(values, move || guards.iter().flatten().all(ResponseGuard::may_send))
    }

    /// Runs the revalidation now. It is repeated if the value is delayed on its way out.
    pub fn may_send(&self) -> bool {
        self.guard.as_ref().is_none_or(ResponseGuard::may_send)
    }

    /// Adds a further condition to the revalidation.
    pub fn and(self, may_send: impl Fn() -> bool + Send + Sync + 'static) -> Self {
        let Self { value, guard } = self;
        Self::new(value, move || guard.as_ref().is_none_or(ResponseGuard::may_send) && may_send())
    }

    /// Converts the value and keeps its revalidation.
    pub fn map<U>(self, convert: impl FnOnce(T) -> U) -> Guarded<U> {
        Guarded { value: convert(self.value), guard: self.guard }
    }

    /// For the transport, which must run the guard before it writes the value.
    pub fn into_parts(self) -> (T, Option<ResponseGuard>) {
        (self.value, self.guard)
    }
}

/// The revalidation of a list of results that are streamed one by one. Those that leave in the same frame are
/// revalidated together.
pub struct ListGuard(Arc<MaySend>);

impl ListGuard {
    /// Creates a guard from a function that returns whether the results at some positions may be sent.
    pub fn new(may_send: impl Fn(Range<usize>) -> bool + Send + Sync + 'static) -> Self {
        Self(Arc::new(may_send))
    }

    /// Wraps the value for the result at a position.
    pub fn wrap<T>(&self, position: usize, value: T) -> Guarded<T> {
        let guard = ResponseGuard { may_send: Arc::clone(&self.0), positions: position..position + 1 };
        Guarded { value, guard: Some(guard) }
    }
}

/// If the revalidation fails, the caller receives status 503 instead.
impl<T: IntoResponse> IntoResponse for Guarded<T> {
    fn into_response(self) -> axum::response::Response {
        let mut response = self.value.into_response();
        if let Some(guard) = self.guard {
            let guard = match response.extensions_mut().remove::<ResponseGuard>() {
                Some(inner) => ResponseGuard::new(move || guard.may_send() && inner.may_send()),
                None => guard,
            };
            response.extensions_mut().insert(guard);
        }
        response
    }
}

type MaySend = dyn Fn(Range<usize>) -> bool + Send + Sync;

/// Decides whether a response may still be sent.
#[derive(Clone)]
pub struct ResponseGuard {
    may_send: Arc<MaySend>,
    /// The results that it covers, if it is from a [`ListGuard`].
    positions: Range<usize>,
}

impl ResponseGuard {
    pub fn new(may_send: impl Fn() -> bool + Send + Sync + 'static) -> Self {
        Self { may_send: Arc::new(move |_| may_send()), positions: 0..0 }
    }

    pub fn may_send(&self) -> bool {
        (self.may_send)(self.positions.clone())
    }

    /// Returns whether `next` covers the results that follow this guard's in the same list.
    fn precedes(&self, next: &Self) -> bool {
        Arc::ptr_eq(&self.may_send, &next.may_send) && self.positions.end == next.positions.start
    }
}

/// Guards for the individual messages of a streamed response.
#[derive(Clone, Default)]
pub struct StreamGuards(Arc<Mutex<Vec<ResponseGuard>>>);

impl StreamGuards {
    /// Wraps the conversion of the chunk that was polled last in the guards of its messages.
    pub fn wrap<T>(&self, value: T) -> Guarded<T> {
        Guarded { value, guard: self.take() }
    }

    /// Unwraps each message when it is polled, and keeps its guard for the frame that will carry it.
    pub fn open<T: 'static, E: 'static>(
        &self,
        messages: impl Stream<Item = Result<Guarded<T>, E>> + Send + 'static,
    ) -> BoxStream<'static, Result<T, E>> {
        let guards = self.clone();
        let open = move |Guarded { value, guard }| {
            if let Some(guard) = guard {
                guards.add(guard);
            }
            value
        };
        messages.map_ok(open).boxed()
    }

    fn add(&self, guard: ResponseGuard) {
        let mut guards = self.guards();
        match guards.last_mut() {
            Some(last) if last.precedes(&guard) => last.positions.end = guard.positions.end,
            _ => guards.push(guard),
        }
    }

    /// Takes the guards added since the last call, if any, and combines them into one.
    pub fn take(&self) -> Option<ResponseGuard> {
        let mut guards = std::mem::take(&mut *self.guards());
        let last = guards.pop()?;
        Some(if guards.is_empty() {
            last
        } else {
            ResponseGuard::new(move || last.may_send() && guards.iter().all(ResponseGuard::may_send))
        })
    }

    fn guards(&self) -> MutexGuard<'_, Vec<ResponseGuard>> {
        self.0.lock().expect("INVARIANT: nothing panics while holding the guards")
    }
}

#[cfg(test)]
#[expect(clippy::disallowed_methods, reason = "the test stands in for the transport")]
mod tests {
    use std::convert::Infallible;

    use futures::stream;

    use super::*;

    #[tokio::test]
    async fn a_frame_revalidates_exactly_its_results_and_adjacent_ones_together() {
        let calls = Arc::new(Mutex::new(Vec::new()));
        let list = |name: char| {
            let calls = Arc::clone(&calls);
            ListGuard::new(move |positions| {
                let is_revoked = name == 'b' && positions.contains(&6);
                calls.lock().unwrap().push((name, positions.start, positions.end));
                !is_revoked
            })
        };
        let a = list('a');
        let b = list('b');
        let guards = StreamGuards::default();
        let results = [(&a, 0), (&a, 1), (&a, 2), (&a, 4), (&b, 5), (&b, 6), (&b, 7), (&b, 8)];
        let mut messages = guards.open(stream::iter(results.map(|(list, at)| Ok::<_, Infallible>(list.wrap(at, ())))));
        for (count, may_send, expected) in [
            (2, true, vec![('a', 0, 2)]),
            (3, true, vec![('a', 2, 3), ('a', 4, 5), ('b', 5, 6)]),
            (2, false, vec![('b', 6, 8)]),
            (1, true, vec![('b', 8, 9)]),
        ] {
            assert_eq!(messages.by_ref().take(count).count().await, count);
            assert_eq!(guards.take().unwrap().may_send(), may_send);
            let mut calls = std::mem::take(&mut *calls.lock().unwrap());
            calls.sort_unstable();
            assert_eq!(calls, expected);
        }
    }
}
