//! The gRPC metadata that HTTP responses keep.

use axum::http::HeaderMap;

/// Copies the metadata of a gRPC response that means something over HTTP.
pub(crate) fn copy_metadata(from: &HeaderMap, to: &mut HeaderMap) {
    let is_kept = |name: &str| {
        name.starts_with("portcullis-") || name.starts_with("io.spicedb.") || name == "grpc-retry-pushback-ms"
    };
    let kept = from.iter().filter(|(name, _)| is_kept(name.as_str()));
    to.extend(kept.map(|(name, value)| (name.clone(), value.clone())));
}
