//! Refuses client calls that are meant for another cluster. See [`CLUSTER_HEADER`].

use std::sync::Arc;

use axum::extract::Request;
use axum::middleware::{Next, from_fn};
use axum::response::Response;
use http::{HeaderMap, HeaderName, HeaderValue};
use portcullis_node::Node;
use portcullis_wire::{ANY_CLUSTER, CLUSTER_HEADER};
use tonic::service::Routes;
use tonic::{Code, Status};

use crate::error;

static HEADER: HeaderName = HeaderName::from_static(CLUSTER_HEADER);

/// Makes every service refuse calls that name another cluster.
pub fn require_own_cluster(node: &Arc<Node>, services: Routes) -> Routes {
    let node = Arc::clone(node);
    let layer = from_fn(move |request: Request, next: Next| run(own(&node, request.headers()), request, next));
    services.into_axum_router().layer(layer).into()
}

async fn run(own: Option<HeaderValue>, request: Request, next: Next) -> Response {
    let mut response = match check(own.as_ref(), request.headers()) {
        Ok(()) => next.run(request).await,
        Err(mismatch) => mismatch.into_http(),
    };
    announce(own.as_ref(), response.headers_mut());
    response
}

/// Returns the node's cluster, if it has one and the call names one.
pub(crate) fn own(node: &Node, headers: &HeaderMap) -> Option<HeaderValue> {
    let own = headers.contains_key(&HEADER).then(|| node.cluster())??;
    Some(HeaderValue::try_from(own.to_string()).expect("INVARIANT: a cluster identity is printed in ASCII"))
}

/// Fails if a call names a cluster other than the result of [`own`].
pub(crate) fn check(own: Option<&HeaderValue>, headers: &HeaderMap) -> Result<(), Status> {
    let Some((own, expected)) = own.and_then(|own| Some((own, headers.get(&HEADER)?))) else { return Ok(()) };
    if expected == ANY_CLUSTER || expected == own {
        return Ok(());
    }
    let [own, expected] = [own, expected].map(|value| String::from_utf8_lossy(value.as_bytes()));
    let message = format!(
        "the cluster identities differ: this node belongs to cluster {own}, but the call is for cluster \
         `{expected:.64}`: use the endpoints of one cluster only"
    );
    Err(error::status(Code::FailedPrecondition, "CLUSTER_MISMATCH", message))
}

/// Adds the result of [`own`] to the metadata of a response.
pub(crate) fn announce(own: Option<&HeaderValue>, headers: &mut HeaderMap) {
    if let Some(own) = own {
        headers.insert(&HEADER, own.clone());
    }
}
