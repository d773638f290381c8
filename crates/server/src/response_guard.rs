//! The response guard (R7). An allow is revalidated when the connection polls for it, and again when it is written,
//! however long a slow reader has delayed it. An allow that was revoked since the check becomes an error that is safe
//! to retry.

use std::sync::{Arc, Mutex, MutexGuard};

use tonic::{Code, Status};

use crate::error;

/// Decides whether a response may still be sent.
#[derive(Clone)]
pub(crate) struct ResponseGuard(Arc<dyn Fn() -> bool + Send + Sync>);

impl ResponseGuard {
    pub(crate) fn new(may_send: impl Fn() -> bool + Send + Sync + 'static) -> Self {
        Self(Arc::new(may_send))
    }

    pub(crate) fn may_send(&self) -> bool {
        (self.0)()
    }
}

/// Attaches a guard that revalidates the response before it is sent.
pub(crate) fn guard<T>(response: &mut tonic::Response<T>, may_send: impl Fn() -> bool + Send + Sync + 'static) {
    response.extensions_mut().insert(ResponseGuard::new(may_send));
}

/// Guards for the individual messages of a streamed response.
#[derive(Clone, Default)]
pub(crate) struct StreamGuards(Arc<Mutex<Vec<ResponseGuard>>>);

impl StreamGuards {
    /// Attaches a guard to the next message of the stream.
    pub(crate) fn guard_next(&self, may_send: impl Fn() -> bool + Send + Sync + 'static) {
        self.told().push(ResponseGuard::new(may_send));
    }

    /// Takes the guards added since the last call, if any, and combines them into one.
    pub(crate) fn take(&self) -> Option<ResponseGuard> {
        let mut told = std::mem::take(&mut *self.told());
        let last = told.pop()?;
        Some(if told.is_empty() {
            last
        } else {
            ResponseGuard::new(move || last.may_send() && told.iter().all(ResponseGuard::may_send))
        })
    }

    fn told(&self) -> MutexGuard<'_, Vec<ResponseGuard>> {
        self.0.lock().expect("INVARIANT: nothing panics while holding the guards")
    }
}

/// Builds a streamed response that is guarded by `emissions`.
pub(crate) fn streamed<T>(answers: T, emissions: StreamGuards) -> tonic::Response<T> {
    let mut response = tonic::Response::new(answers);
    response.extensions_mut().insert(emissions);
    response
}

/// Returns the error that replaces an allow that failed revalidation.
pub(crate) fn changed() -> Status {
    let why = "access was revoked or the node's read lease expired before the response was sent: retry the request";
    error::status(Code::Unavailable, "ANSWER_CHANGING", why.to_owned())
}
