//! Streams the results of a lookup one per message, as `authzed.api.v1` does.

use std::sync::Arc;

use futures::stream::{self, StreamExt};
use portcullis_call::ListGuard;
use portcullis_node::{Found, LookupGuard};

use super::ActiveLookup;
use crate::{Error, Guarded, Stream};

/// A batch whose results are being sent.
struct Batch {
    found: Arc<Vec<Found>>,
    guard: LookupGuard,
    /// Guards the results that were polled while no write could have revoked any of the batch.
    shared: ListGuard,
    next: usize,
}

struct Each<F> {
    lookup: ActiveLookup,
    batch: Option<Batch>,
    message: F,
}

impl ActiveLookup {
    /// Streams the results, one per message, without those for which `message` returns `None`. A slow reader may delay
    /// them, so each is revalidated when it is polled (R7).
    pub fn each<T: Send + 'static, F>(self, message: F) -> Stream<Guarded<T>>
    where
        F: Fn(&Self, &Found) -> Option<T> + Send + 'static,
    {
        let caller = self.call.context();
        let next = async |mut each: Box<Each<F>>| {
            let Each { lookup, batch, message } = &mut *each;
            // The futures of the rare paths are boxed so that they do not enlarge that of every result.
            loop {
                let is_new = batch.as_ref().is_none_or(|batch| batch.next == batch.found.len());
                if is_new {
                    *batch = Box::pin(lookup.batch()).await?.map(|(found, guard)| lookup.share(found, guard));
                }
                let Some(Batch { found, guard, shared, next }) = batch else { return Ok::<_, Error>(None) };
                let position = std::mem::replace(next, *next + 1);
                let guarded = if is_new || lookup.call.node.checks().is_lookup_unaffected(guard) {
                    message(lookup, &found[position]).map(|value| shared.wrap(position, value))
                } else {
                    let mut one = vec![found[position].clone()];
                    let guard = Box::pin(lookup.confirm(guard.clone(), &mut one)).await?;
                    one.first().and_then(|kept| message(lookup, kept)).map(|value| lookup.guard(value, one, guard))
                };
                if let Some(guarded) = guarded {
                    return Ok(Some((guarded, each)));
                }
            }
        };
        caller.while_admitted(stream::try_unfold(Box::new(Each { lookup: self, batch: None, message }), next).boxed())
    }

    fn share(&self, found: Vec<Found>, guard: LookupGuard) -> Batch {
        let found = Arc::new(found);
        let all = Arc::clone(&found);
        let own = guard.clone();
        let shared = self.call.list_guard(move |node, positions| {
            // Writes are less likely to overtake the evaluation of one result than that of many.
            node.checks().is_lookup_unaffected(&own)
                || all[positions].chunks(1).all(|one| node.checks().revalidate_lookup(&mut own.clone(), one))
        });
        Batch { found, guard, shared, next: 0 }
    }
}
