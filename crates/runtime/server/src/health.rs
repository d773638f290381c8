//! The gRPC health service. It reports [readiness](crate::ready), and a watch receives only changes.

use std::collections::BTreeSet;
use std::sync::{LazyLock, Weak};
use std::time::Duration;

use futures::StreamExt;
use futures::stream::{self, BoxStream};
use portcullis_node::Node;
use portcullis_transport::Readiness;
use tokio::sync::watch;
use tonic::{Request, Response, Status};
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse, health_server};

use crate::ready;

/// The service name `shard/NAME` asks for this node's replica of one shard.
const SHARD_PREFIX: &str = "shard/";
const SHARD_POLL_EVERY: Duration = Duration::from_secs(1);

#[derive(Clone)]
pub(crate) struct Health {
    pub(crate) root: Weak<Node>,
    pub(crate) ready: Readiness,
    /// Whether the node has begun to stop. It still answers calls.
    pub(crate) stopping: watch::Receiver<bool>,
    /// Whether the listener is closing. Watches end then and not earlier, because clients reopen them at once.
    pub(crate) stopped: watch::Receiver<bool>,
}

impl Health {
    fn current(&self) -> HealthCheckResponse {
        response(self.ready.is_ready() && !*self.stopping.borrow() && !*self.stopped.borrow())
    }

    async fn of_shard(&self, name: &str) -> HealthCheckResponse {
        let Some(root) = self.root.upgrade() else { return response(false) };
        response(Box::pin(ready::check_shard(&root, name, &self.stopping)).await.is_ok())
    }

    /// Like [`Self::next`], for one shard.
    async fn next_of_shard(&mut self, name: &str, last: Option<HealthCheckResponse>) -> Option<HealthCheckResponse> {
        loop {
            let current = self.of_shard(name).await;
            if last != Some(current) {
                return Some(current);
            }
            if tokio::time::timeout(SHARD_POLL_EVERY, self.stopped.wait_for(|stopped| *stopped)).await.is_ok() {
                return None;
            }
        }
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
        Ok(Response::new(match requested_shard(request.get_ref())? {
            Some(name) => self.of_shard(&name).await,
            None => self.current(),
        }))
    }

    async fn watch(&self, request: Request<HealthCheckRequest>) -> Result<Response<Self::WatchStream>, Status> {
        let shard = requested_shard(request.get_ref())?;
        let changes = stream::unfold((self.clone(), shard, None), |(mut health, shard, last)| async move {
            let next = match &shard {
                Some(name) => health.next_of_shard(name, last).await?,
                None => health.next(last).await?,
            };
            Some((Ok(next), (health, shard, Some(next))))
        });
        Ok(Response::new(changes.boxed()))
    }
}

fn response(is_serving: bool) -> HealthCheckResponse {
    let status = if is_serving { ServingStatus::Serving } else { ServingStatus::NotServing };
    HealthCheckResponse { status: status.into() }
}

/// Returns the shard that a request asks for. Every gRPC service has the health of the whole node.
fn requested_shard(request: &HealthCheckRequest) -> Result<Option<String>, Status> {
    static SERVICES: LazyLock<BTreeSet<String>> = LazyLock::new(|| {
        portcullis_api_grpc::methods()
            .into_iter()
            .chain([portcullis_api_grpc::ext_authz_method()])
            .map(|method| method.service)
            .collect()
    });
    if request.service.is_empty() || SERVICES.contains(&request.service) {
        return Ok(None);
    }
    if let Some(name) = request.service.strip_prefix(SHARD_PREFIX) {
        return Ok(Some(name.to_owned()));
    }
    Err(Status::not_found(format!(
        "`{:.100}` is not served here: correct the name, or leave it empty",
        request.service
    )))
}
