//! The server version, which SpiceDB's clients request in the metadata of any call.

use axum::extract::Request;
use axum::http::{HeaderMap, HeaderValue};
use axum::middleware::{Next, from_fn};
use axum::response::Response;
use tonic::service::Routes;

const REQUEST_HEADER: &str = "io.spicedb.requestversion";
const RESPONSE_HEADER: &str = "io.spicedb.debug.version";

/// The build suffix names the product, and keeps `zed` from comparing the version with SpiceDB's releases.
const VERSION: &str = concat!("v", env!("CARGO_PKG_VERSION"), "+portcullis");

/// Makes the services that are already in `routes` send the version on request.
pub(super) fn add_to(routes: Routes) -> Routes {
    routes.into_axum_router().layer(from_fn(with_version)).into()
}

pub(super) fn is_requested(headers: &HeaderMap) -> bool {
    headers.contains_key(REQUEST_HEADER)
}

async fn with_version(request: Request, next: Next) -> Response {
    let is_requested = is_requested(request.headers());
    let mut response = next.run(request).await;
    if is_requested {
        response.headers_mut().insert(RESPONSE_HEADER, HeaderValue::from_static(VERSION));
    }
    response
}
