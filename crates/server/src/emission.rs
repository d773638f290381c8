//! The response guard (R7). An allow is revalidated when the connection polls for it, and again when it is written,
//! however long a slow reader has delayed it. An allow that was revoked since the check becomes an error that is safe
//! to retry.

use std::sync::{Arc, Mutex, MutexGuard};

use tonic::{Code, Status};

use crate::error;

/// Decides whether a response may still be sent.
#[derive(Clone)]
pub(crate) struct Emission(Arc<dyn Fn() -> bool + Send + Sync>);

impl Emission {
    pub(crate) fn new(may_leave: impl Fn() -> bool + Send + Sync + 'static) -> Self {
        Self(Arc::new(may_leave))
    }

    pub(crate) fn may_leave(&self) -> bool {
        (self.0)()
    }
}

/// Attaches a guard that revalidates the response before it is sent.
pub(crate) fn guard<T>(response: &mut tonic::Response<T>, may_leave: impl Fn() -> bool + Send + Sync + 'static) {
    response.extensions_mut().insert(Emission::new(may_leave));
}

/// Guards for the individual messages of a streamed response.
#[derive(Clone, Default)]
pub(crate) struct Emissions(Arc<Mutex<Vec<Emission>>>);

impl Emissions {
    /// Attaches a guard to the next message of the stream.
    pub(crate) fn guard_next(&self, may_leave: impl Fn() -> bool + Send + Sync + 'static) {
        self.told().push(Emission::new(may_leave));
    }

    /// Takes the guards added since the last call, if any, and combines them into one.
    pub(crate) fn take(&self) -> Option<Emission> {
        let mut told = std::mem::take(&mut *self.told());
        let last = told.pop()?;
        Some(if told.is_empty() {
            last
        } else {
            Emission::new(move || last.may_leave() && told.iter().all(Emission::may_leave))
        })
    }

    fn told(&self) -> MutexGuard<'_, Vec<Emission>> {
        self.0.lock().expect("INVARIANT: nothing panics while holding the guards")
    }
}

/// Builds a streamed response that is guarded by `emissions`.
pub(crate) fn streamed<T>(answers: T, emissions: Emissions) -> tonic::Response<T> {
    let mut response = tonic::Response::new(answers);
    response.extensions_mut().insert(emissions);
    response
}

/// Returns the error that replaces an allow that failed revalidation.
pub(crate) fn changed() -> Status {
    let why = "access was revoked or the node's read lease expired before the response was sent: retry the request";
    error::status(Code::Unavailable, "ANSWER_CHANGING", why.to_owned())
}
