//! The deadline of a gRPC call.

use std::pin::Pin;
use std::time::Duration;

use futures::future::poll_immediate;
use http::{HeaderMap, HeaderName};
use tonic::{Code, Status};

use crate::{error, parse_timeout};

static TIMEOUT: HeaderName = HeaderName::from_static("grpc-timeout");

/// Returns how long a call may take before its response starts.
pub(super) fn timeout(headers: &HeaderMap, max: Option<Duration>) -> Option<Duration> {
    let requested = headers.get(&TIMEOUT).and_then(|value| parse_timeout(value.to_str().ok()?));
    [requested, max].into_iter().flatten().min()
}

/// Limits the time of a call's work. Work that need not wait costs no timer.
pub(super) async fn within<F: Future>(timeout: Option<Duration>, mut work: Pin<&mut F>) -> Result<F::Output, Status> {
    match (poll_immediate(work.as_mut()).await, timeout) {
        (Some(output), _) => Ok(output),
        (None, None) => Ok(work.await),
        (None, Some(timeout)) => tokio::time::timeout(timeout, work).await.map_err(|_| late(timeout)),
    }
}

fn late(timeout: Duration) -> Status {
    error::status(Code::DeadlineExceeded, "DEADLINE_EXCEEDED", format!("the request timed out after {timeout:?}"))
}
