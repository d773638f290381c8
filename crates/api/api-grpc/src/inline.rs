//! The single checks of every API, as [inline methods](InlineMethod). The router still answers the same methods
//! for callers in this process.
//!
//! An inline call skips axum, tonic and their layers, and usually begins on its connection's task.
//!
//! - INVARIANT: it calls the same function as the router's method. Authentication, authorization, quotas and the decision
//!   log belong to the service layer, so neither route can skip them.
//! - INVARIANT: its result stays [`Guarded`]. [`encoded`] only maps the value, and the transport revalidates it before sending.
//! - INVARIANT: it never blocks or computes for long in one poll, which would stall the connection's other streams. The
//!   transport checks its time budget only between calls; the node bounds the tuples that a check visits on this thread.
//! - INVARIANT: it does not rely on the waker of its first poll, which may do nothing. A pending call moves to its own task
//!   and is polled again there.
//! - INVARIANT: `serves` declines a call that needs a skipped layer, such as one that requests SpiceDB's version header. The
//!   transport applies the cluster check, the deadline, the size limits, decompression and the call metrics itself
//!   (`transport/src/serving/inline.rs`). A new layer of the general route must be added there too.

use futures::future::BoxFuture;
use portcullis_service::{Guarded, Request, Service};
use portcullis_transport::{Encoded, InlineMethod, InlineRequest};
use portcullis_wire::{Message, rpc};
use tonic::Status;
use tonic::codegen::http::HeaderMap;

use crate::{router, status};

/// The result of an inline method.
pub(crate) type Answered<'a> = BoxFuture<'a, Result<Guarded<Encoded>, Status>>;

/// `portcullis.v1.Authorization/Check`.
pub(crate) struct Check(pub(crate) Service);

impl InlineMethod for Check {
    fn serves(&self, path: &str, _: &HeaderMap) -> bool {
        path == crate::INLINE_PATHS[0]
    }

    fn call(&self, request: InlineRequest) -> Answered<'_> {
        Box::pin(async move {
            let InlineRequest { headers, connection, message } = request;
            let message = router::decode(rpc::Authorization::check().layout, &message).map_err(status::of)?;
            self.0.check(Request { headers, connection, message }).await.map(encoded).map_err(status::of)
        })
    }
}

/// Decodes a request of another API than the native one, and ignores unknown fields.
pub(crate) fn decoded<T: Message + Default>(request: InlineRequest) -> Result<Request<T>, Status> {
    let InlineRequest { headers, connection, message } = request;
    Ok(Request { headers, connection, message: rpc::decode(&message)? })
}

pub(crate) fn encoded<T: Message>(response: Guarded<T>) -> Guarded<Encoded> {
    response.map(|message| Encoded::new(&message))
}
