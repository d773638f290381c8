//! The response guard (R7). An allow is revalidated before its headers, when the connection polls for it, and again when it is
//! written, however long a slow reader has delayed it. An allow that was revoked since the check is
//! [decided again](decide_until_current), or becomes an error that is safe to retry.

use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};

use axum::response::IntoResponse;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt, TryStreamExt};
use tokio::time::Instant;

/// How often one call is decided at most. Each further decision needs a write that arrives just as the last one ends.
pub const DECISIONS_MAX: usize = 8;

/// Decides a call again while its result is outdated before anything was sent. The last result is returned even so, because its
/// guard keeps it from leaving.
pub async fn decide_until_current<T, E, F: Future<Output = Result<T, E>>>(
    mut decide: impl FnMut() -> F,
    may_send: impl Fn(&T) -> bool,
) -> Result<T, E> {
    let mut decisions = 1;
    loop {
        let decided = decide().await?;
        if decisions == DECISIONS_MAX || may_send(&decided) {
            return Ok(decided);
        }
        decisions += 1;
    }
}

/// Returns whether the response with these extensions may be sent now.
pub fn may_send_response(extensions: &axum::http::Extensions) -> bool {
    extensions.get::<ResponseGuard>().is_none_or(ResponseGuard::may_send)
}

/// The test behind a guard.
pub trait Revalidation: Send + Sync {
    /// Returns whether the results at these positions of a list may be sent. A single result ignores the positions.
    fn may_send(&self, positions: Range<usize>) -> bool;

    /// Returns a wait, until `deadline` at most, for the writes that are pending now, if there are any. A pending schema fails every
    /// revalidation in its tenant, although it may turn out to affect nobody.
    fn pending_writes(&self, _deadline: Instant) -> Option<BoxFuture<'static, ()>> {
        None
    }
}

impl<F: Fn(Range<usize>) -> bool + Send + Sync> Revalidation for F {
    fn may_send(&self, positions: Range<usize>) -> bool {
        self(positions)
    }
}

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

    /// Like [`Guarded::new`], for a revalidation that knows of pending writes.
    pub fn by(value: T, revalidation: impl Revalidation + 'static) -> Self {
        Self { value, guard: Some(ResponseGuard::by(revalidation)) }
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
        Guarded::by(values, All(guards.into_iter().flatten().collect()))
    }

    /// Runs the revalidation now. It is repeated if the value is delayed on its way out.
    pub fn may_send(&self) -> bool {
        self.guard.as_ref().is_none_or(ResponseGuard::may_send)
    }

    /// Adds a further condition to the revalidation.
    pub fn and(self, may_send: impl Fn() -> bool + Send + Sync + 'static) -> Self {
        let Self { value, guard } = self;
        Self::by(value, All(guard.into_iter().chain([ResponseGuard::new(may_send)]).collect()))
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
pub struct ListGuard(Arc<dyn Revalidation>);

impl ListGuard {
    pub fn new(revalidation: impl Revalidation + 'static) -> Self {
        Self(Arc::new(revalidation))
    }

    /// Wraps the value for the result at a position.
    pub fn wrap<T>(&self, position: usize, value: T) -> Guarded<T> {
        let guard = ResponseGuard { revalidation: Arc::clone(&self.0), positions: position..position + 1 };
        Guarded { value, guard: Some(guard) }
    }
}

/// If the revalidation fails, the caller receives status 503 instead.
impl<T: IntoResponse> IntoResponse for Guarded<T> {
    fn into_response(self) -> axum::response::Response {
        let mut response = self.value.into_response();
        if let Some(guard) = self.guard {
            let guard = match response.extensions_mut().remove::<ResponseGuard>() {
                Some(inner) => ResponseGuard::by(All(vec![guard, inner])),
                None => guard,
            };
            response.extensions_mut().insert(guard);
        }
        response
    }
}

/// Decides whether a response may still be sent.
#[derive(Clone)]
pub struct ResponseGuard {
    revalidation: Arc<dyn Revalidation>,
    /// The results that it covers, if it is from a [`ListGuard`].
    positions: Range<usize>,
}

impl ResponseGuard {
    pub fn new(may_send: impl Fn() -> bool + Send + Sync + 'static) -> Self {
        Self::by(move |_: Range<usize>| may_send())
    }

    pub fn by(revalidation: impl Revalidation + 'static) -> Self {
        Self { revalidation: Arc::new(revalidation), positions: 0..0 }
    }

    pub fn may_send(&self) -> bool {
        self.revalidation.may_send(self.positions.clone())
    }

    /// See [`Revalidation::pending_writes`].
    pub fn pending_writes(&self, deadline: Instant) -> Option<BoxFuture<'static, ()>> {
        self.revalidation.pending_writes(deadline)
    }

    /// Returns whether `next` covers the results that follow this guard's in the same list.
    fn precedes(&self, next: &Self) -> bool {
        Arc::ptr_eq(&self.revalidation, &next.revalidation) && self.positions.end == next.positions.start
    }
}

/// Passes if all of its guards do.
struct All(Vec<ResponseGuard>);

impl Revalidation for All {
    fn may_send(&self, _: Range<usize>) -> bool {
        self.0.iter().all(ResponseGuard::may_send)
    }

    fn pending_writes(&self, deadline: Instant) -> Option<BoxFuture<'static, ()>> {
        self.0.iter().find_map(|guard| guard.pending_writes(deadline))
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
        if guards.len() > 1 { Some(ResponseGuard::by(All(guards))) } else { guards.pop() }
    }

    fn guards(&self) -> MutexGuard<'_, Vec<ResponseGuard>> {
        self.0.lock().expect("INVARIANT: nothing panics while holding the guards")
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use futures::stream;

    use super::*;

    #[tokio::test]
    async fn an_outdated_result_is_decided_again_a_few_times() {
        for (outdated, expected) in [(0, (1, true)), (2, (3, true)), (usize::MAX, (DECISIONS_MAX, false))] {
            let mut decisions = 0;
            let decide = || {
                decisions += 1;
                let is_current = decisions > outdated;
                std::future::ready(Ok::<_, Infallible>(Guarded::new((), move || is_current)))
            };
            let Ok(decided) = decide_until_current(decide, Guarded::may_send).await;
            assert_eq!((decisions, decided.may_send()), expected);
        }
    }

    #[tokio::test]
    async fn a_frame_revalidates_exactly_its_results_and_adjacent_ones_together() {
        let calls = Arc::new(Mutex::new(Vec::new()));
        let list = |name: char| {
            let calls = Arc::clone(&calls);
            ListGuard::new(move |positions: Range<usize>| {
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
