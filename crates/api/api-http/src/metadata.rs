//! The gRPC metadata that HTTP responses keep.

use axum::http::HeaderMap;

/// Copies the metadata of a gRPC response that means something over HTTP.
pub(crate) fn copy_metadata(from: &HeaderMap, to: &mut HeaderMap) {
    let is_kept = |name: &str| {
        name.starts_with("portcullis-")
            || name.starts_with("io.spicedb.")
            || name == "grpc-retry-pushback-ms"
            || name == portcullis_wire::openfga::MODEL_HEADER
    };
    let kept = from.iter().filter(|(name, _)| is_kept(name.as_str()) && !INTERNAL.contains(&name.as_str()));
    to.extend(kept.map(|(name, value)| (name.clone(), value.clone())));
}

/// What the status and the body of a response already say.
const INTERNAL: [&str; 2] = [portcullis_transport::STATUS_OVERRIDE, portcullis_openfga::CODE_HEADER];
