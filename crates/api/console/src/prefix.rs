//! The path under which a proxy serves the console. The proxy removes it from requests, and the console adds it to every URL.

use axum::http::header::HOST;
use axum::http::{HeaderMap, Uri};
use portcullis_model::is_path_prefix;
use portcullis_service::{Error, error};

use crate::Console;

const FORWARDED_PREFIX: &str = "x-forwarded-prefix";

/// Empty, or a path without a final slash.
#[derive(Clone, Default)]
pub(crate) struct Prefix(String);

impl Prefix {
    /// Returns the prefix that the proxy names, or else that of the setting `console-url` if the request is for its host.
    ///
    /// The header needs no trust: it changes only the links in its own response, which is not cached, and cannot lead elsewhere.
    pub(crate) fn of(console: &Console, headers: &HeaderMap) -> Result<Self, Error> {
        let Some(given) = headers.get(FORWARDED_PREFIX) else {
            return Ok(Self::configured(console, headers).unwrap_or_default());
        };
        let given = given.to_str().ok().map(|text| text.strip_suffix('/').unwrap_or(text));
        let invalid = || error::invalid("X-Forwarded-Prefix", "the proxy must send one path, such as `/portcullis`");
        given.filter(|text| is_path_prefix(text)).map(|text| Self(text.to_owned())).ok_or_else(invalid)
    }

    fn configured(console: &Console, headers: &HeaderMap) -> Option<Self> {
        let url: Uri = console.service.console_url()?.parse().ok()?;
        let default_port = if url.scheme_str() == Some("https") { ":443" } else { ":80" };
        let hosts = [url.authority()?.as_str(), headers.get(HOST)?.to_str().ok()?];
        let [own, asked] = hosts.map(|host| host.strip_suffix(default_port).unwrap_or(host));
        own.eq_ignore_ascii_case(asked).then(|| Self(url.path().trim_end_matches('/').to_owned()))
    }

    /// Returns the URL by which a browser reaches a path of the console.
    pub(crate) fn before(&self, path: &str) -> String {
        format!("{}{path}", self.0)
    }
}
