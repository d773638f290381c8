//! A no-op service. Benchmarks use it as a baseline for the cost of the listener and its messages, so its `Check` takes
//! the same inline route as a node's.

use std::net::SocketAddr;

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt, future, stream};
use http::HeaderMap;
use portcullis_wire::v1::authorization_server::{Authorization, AuthorizationServer};
use portcullis_wire::{Message, v1};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tonic::service::Routes;
use tonic::{Request, Response, Status, Streaming};

use crate::listen::serve_grpc;
use crate::serving::Limits;
use crate::{Encoded, Guarded, InlineMethod, InlineRequest, Services};

/// Listens on a free loopback port. Returns the address and a future that serves it until dropped.
pub fn serve() -> BoxFuture<'static, std::io::Result<(SocketAddr, BoxFuture<'static, ()>)>> {
    async {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?;
        let served = async move {
            let (_stop, stopped) = watch::channel(false);
            let services = Services::from(Routes::new(AuthorizationServer::new(Empty))).with_inline(Empty);
            let serving = serve_grpc("empty", listener, None, Limits::of_clients(), services, stopped);
            if let Err(error) = serving.await {
                tracing::error!(%error, "the empty service did not stop cleanly");
            }
        };
        Ok((address, served.boxed()))
    }
    .boxed()
}

pub(crate) struct Empty;

impl InlineMethod for Empty {
    fn serves(&self, path: &str, _: &HeaderMap) -> bool {
        path == "/portcullis.v1.Authorization/Check"
    }

    fn call(&self, request: InlineRequest) -> BoxFuture<'_, Result<Guarded<Encoded>, Status>> {
        let decoded = v1::CheckRequest::decode(request.message).map_err(|error| Status::internal(error.to_string()));
        future::ready(decoded.map(|_| Guarded::denial(Encoded::new(&denial())))).boxed()
    }
}

fn denial() -> v1::CheckResponse {
    v1::CheckResponse { decision: v1::Decision::Deny.into(), ..v1::CheckResponse::default() }
}

type Messages<T> = BoxStream<'static, Result<T, Status>>;

#[tonic::async_trait]
impl Authorization for Empty {
    type LookupResourcesStream = Messages<v1::LookupResourcesResponse>;
    type LookupSubjectsStream = Messages<v1::LookupSubjectsResponse>;
    type LookupPastSubjectsStream = Messages<v1::LookupPastSubjectsResponse>;
    type StreamCheckStream = Messages<v1::StreamCheckResponse>;
    type WatchCheckStream = Messages<v1::WatchCheckResponse>;

    async fn stream_check(
        &self,
        _: Request<Streaming<v1::StreamCheckRequest>>,
    ) -> Result<Response<Self::StreamCheckStream>, Status> {
        nothing().await
    }

    async fn watch_check(&self, _: Request<v1::WatchCheckRequest>) -> Result<Response<Self::WatchCheckStream>, Status> {
        nothing().await
    }

    async fn lookup_resources(
        &self,
        _: Request<v1::LookupResourcesRequest>,
    ) -> Result<Response<Self::LookupResourcesStream>, Status> {
        Ok(Response::new(stream::empty().boxed()))
    }

    async fn lookup_subjects(
        &self,
        _: Request<v1::LookupSubjectsRequest>,
    ) -> Result<Response<Self::LookupSubjectsStream>, Status> {
        Ok(Response::new(stream::empty().boxed()))
    }

    async fn lookup_past_subjects(
        &self,
        _: Request<v1::LookupPastSubjectsRequest>,
    ) -> Result<Response<Self::LookupPastSubjectsStream>, Status> {
        Ok(Response::new(stream::empty().boxed()))
    }

    async fn check(&self, _request: Request<v1::CheckRequest>) -> Result<Response<v1::CheckResponse>, Status> {
        Ok(Response::new(denial()))
    }

    async fn batch_check(
        &self,
        _request: Request<v1::BatchCheckRequest>,
    ) -> Result<Response<v1::BatchCheckResponse>, Status> {
        nothing().await
    }

    async fn lookup_permissions(
        &self,
        _request: Request<v1::LookupPermissionsRequest>,
    ) -> Result<Response<v1::LookupPermissionsResponse>, Status> {
        nothing().await
    }

    async fn explain(&self, _request: Request<v1::ExplainRequest>) -> Result<Response<v1::ExplainResponse>, Status> {
        nothing().await
    }
}

fn nothing<T>() -> future::Ready<Result<Response<T>, Status>> {
    future::ready(Err(Status::unimplemented("the empty service does not implement this method: call `Check`")))
}
