//! The guard of a call's response: the caller must still be authorized, and the result must still hold.

use std::ops::Range;
use std::sync::Arc;

use futures::future::BoxFuture;
use portcullis_call::{Guarded, ListGuard, Revalidation};
use portcullis_node::{Admission, CallScope, Node};
use tokio::time::Instant;

use super::CallContext;
use crate::shards::routing::Routed;

struct CallGuard<F> {
    node: Arc<Node>,
    admission: Admission,
    deadline: Instant,
    /// A new member of the root may receive its state while a call waits there. Such a call was not routed, so it must be repeated
    /// if that state waits for lost shards.
    is_routed: bool,
    holds: F,
}

impl CallContext {
    /// Guards a response: it is sent only while the caller is still authorized and `holds` returns `true`.
    pub(crate) fn guard<R>(
        &self,
        response: R,
        holds: impl Fn(&Node, Instant) -> bool + Send + Sync + 'static,
    ) -> Guarded<R> {
        let deadline = self.deadline;
        Guarded::by(response, self.call_guard(move |node: &Node, _: Range<usize>| holds(node, deadline)))
    }

    /// Like [`Self::guard`], for a list of results that are sent one by one.
    pub(crate) fn list_guard(&self, holds: impl Fn(&Node, Range<usize>) -> bool + Send + Sync + 'static) -> ListGuard {
        ListGuard::new(self.call_guard(holds))
    }

    fn call_guard<F>(&self, holds: F) -> CallGuard<F> {
        CallGuard {
            node: Arc::clone(&self.node),
            admission: self.admission.clone(),
            deadline: self.deadline,
            is_routed: !matches!(self.routed, Routed::Not),
            holds,
        }
    }
}

impl<F: Fn(&Node, Range<usize>) -> bool + Send + Sync> Revalidation for CallGuard<F> {
    fn may_send(&self, positions: Range<usize>) -> bool {
        (self.is_routed || self.node.shards().may_serve(CallScope::AnyTenant).is_ok())
            && self.node.auth().revalidate_admission(&self.admission, self.deadline)
            && (self.holds)(&self.node, positions)
    }

    fn pending_writes(&self, deadline: Instant) -> Option<BoxFuture<'static, ()>> {
        self.node.pending_writes(deadline)
    }
}
