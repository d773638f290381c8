//! The gRPC health service. It reports [readiness](crate::ready), and a watch receives only changes.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use futures::StreamExt;
use futures::stream::{self, BoxStream};
use tokio::sync::watch;
use tonic::{Request, Response, Status};
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse, health_server};

#[derive(Clone)]
pub(crate) struct Health {
    /// The result of the latest readiness check. It is false before the first.
    pub(crate) ready: watch::Receiver<bool>,
    /// Whether the node has begun to stop. It still answers calls.
    pub(crate) stopping: watch::Receiver<bool>,
    /// Whether the listener is closing. Watches end then and not earlier, because clients reopen them at once.
    pub(crate) stopped: watch::Receiver<bool>,
}

impl Health {
    fn current(&self) -> HealthCheckResponse {
        let is_serving = *self.ready.borrow() && !*self.stopping.borrow() && !*self.stopped.borrow();
        let status = if is_serving { ServingStatus::Serving } else { ServingStatus::NotServing };
        HealthCheckResponse { status: status.into() }
    }

    /// Waits for a status other than `last`. Returns `None` once the listener is closing.
    async fn next(&mut self, last: Option<HealthCheckResponse>) -> Option<HealthCheckResponse> {
        loop {
            let is_stopped = *self.stopped.borrow();
            let current = self.current();
            if last != Some(current) {
                return Some(current);
            }
            if is_stopped {
                return None;
            }
            let changed = tokio::select! {
                changed = self.ready.changed() => changed,
                changed = self.stopping.changed() => changed,
                changed = self.stopped.changed() => changed,
            };
            if changed.is_err() {
                return Some(self.current()).filter(|current| last != Some(*current));
            }
        }
    }
}

#[tonic::async_trait]
impl health_server::Health for Health {
    type WatchStream = BoxStream<'static, Result<HealthCheckResponse, Status>>;

    async fn check(&self, request: Request<HealthCheckRequest>) -> Result<Response<HealthCheckResponse>, Status> {
        require_known_service(request.get_ref())?;
        Ok(Response::new(self.current()))
    }

    async fn watch(&self, request: Request<HealthCheckRequest>) -> Result<Response<Self::WatchStream>, Status> {
        require_known_service(request.get_ref())?;
        let changes = stream::unfold((self.clone(), None), |(mut health, last)| async move {
            let next = health.next(last).await?;
            Some((Ok(next), (health, Some(next))))
        });
        Ok(Response::new(changes.boxed()))
    }
}

/// Every service has the health of the whole node.
fn require_known_service(request: &HealthCheckRequest) -> Result<(), Status> {
    static SERVICES: LazyLock<BTreeSet<String>> = LazyLock::new(|| {
        portcullis_api_grpc::methods()
            .into_iter()
            .chain([portcullis_api_grpc::ext_authz_method()])
            .map(|method| method.service)
            .collect()
    });
    if request.service.is_empty() || SERVICES.contains(&request.service) {
        return Ok(());
    }
    Err(Status::not_found(format!(
        "`{:.100}` is not served here: correct the name, or leave it empty",
        request.service
    )))
}
