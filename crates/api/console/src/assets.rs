//! The stylesheet, the script and the icon, embedded in the binary.

use std::sync::LazyLock;

use axum::http::Uri;
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE};
use axum::response::{IntoResponse, Response};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::digest::{self, SHA256};

use crate::Prefix;

const FOLDER: &str = "/ui/assets/";

/// The name, the media type and the content of each asset.
static ASSETS: [(&str, &str, &str); 3] = [
    (
        "console.css",
        "text/css; charset=utf-8",
        concat!(
            include_str!("../assets/console.css"),
            include_str!("../assets/components.css"),
            include_str!("../assets/pages.css")
        ),
    ),
    (
        "console.js",
        "text/javascript; charset=utf-8",
        concat!(include_str!("../assets/console.js"), include_str!("../assets/pages.js")),
    ),
    ("icon.svg", "image/svg+xml", include_str!("../assets/icon.svg")),
];

/// Changes with the content of any asset.
static VERSION: LazyLock<String> = LazyLock::new(|| {
    let content = ASSETS.map(|(_, _, content)| content).concat();
    URL_SAFE_NO_PAD.encode(&digest::digest(&SHA256, content.as_bytes()).as_ref()[..9])
});

pub(crate) fn url(prefix: &Prefix, name: &str) -> String {
    prefix.before(&format!("{FOLDER}{name}?{}", *VERSION))
}

pub(crate) fn find(uri: &Uri) -> Option<Response> {
    let requested = uri.path().strip_prefix(FOLDER)?;
    let (_, media_type, content) = ASSETS.iter().find(|(name, ..)| *name == requested)?;
    // During a rolling upgrade, a page of one version may ask a node of another.
    let cache = if uri.query() == Some(VERSION.as_str()) { "max-age=31536000, immutable" } else { "no-store" };
    Some(([(CONTENT_TYPE, *media_type), (CACHE_CONTROL, cache)], *content).into_response())
}
