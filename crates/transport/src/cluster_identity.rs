//! Refuses client calls that are meant for another cluster. See [`CLUSTER_HEADER`].

use std::sync::Arc;

use axum::extract::Request;
use axum::middleware::{Next, from_fn};
use axum::response::Response;
use http::HeaderValue;
use portcullis_model::ClusterId;
use portcullis_node::Node;
use portcullis_wire::{ANY_CLUSTER, CLUSTER_HEADER};
use tonic::Code;
use tonic::service::Routes;

use crate::error;

/// Makes every service refuse calls that name another cluster.
pub fn require_own_cluster(node: &Arc<Node>, services: Routes) -> Routes {
    let node = Arc::clone(node);
    let layer = from_fn(move |request: Request, next: Next| {
        let own = request.headers().contains_key(CLUSTER_HEADER).then(|| node.cluster()).flatten();
        check(own, request, next)
    });
    services.into_axum_router().layer(layer).into()
}

async fn check(own: Option<ClusterId>, request: Request, next: Next) -> Response {
    let (Some(own), Some(expected)) = (own, request.headers().get(CLUSTER_HEADER)) else {
        return next.run(request).await;
    };
    let own = own.to_string();
    let mut response = if expected == ANY_CLUSTER || *expected == own {
        next.run(request).await
    } else {
        let expected = String::from_utf8_lossy(expected.as_bytes());
        let message = format!(
            "the cluster identities differ: this node belongs to cluster {own}, but the call is for cluster \
             `{expected:.64}`: use the endpoints of one cluster only"
        );
        error::status(Code::FailedPrecondition, "CLUSTER_MISMATCH", message).into_http()
    };
    let own = HeaderValue::try_from(own).expect("INVARIANT: a cluster identity is printed in ASCII");
    response.headers_mut().insert(CLUSTER_HEADER, own);
    response
}
