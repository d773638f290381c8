//! Runs `object_store` over ureq, for blocking callers.
//!
//! Each operation has a thread and a runtime of its own. The caller may therefore be a worker of another runtime, ureq
//! may block without delaying another operation, and the thread remembers the operation's last exchange. Errors are
//! built from that exchange, because those of `object_store` contain URLs and whole responses, which can hold secrets.

use std::cell::RefCell;
use std::net::IpAddr;
use std::time::Duration;
use std::{fmt, io, panic, thread};

use async_trait::async_trait;
use http_body_util::BodyExt;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use object_store::path::Path;
use object_store::{ClientConfigKey, ClientOptions};
use portcullis_http_client::is_loopback;
use ureq::http::header::CONTENT_LENGTH;
use ureq::http::request::Parts;
use ureq::http::{Method, Request, Response, StatusCode, Uri};
use ureq::tls::Certificate;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const RESPONSE_TIMEOUT: Duration = Duration::from_mins(1);
/// The time limit of one request, including the transfer of a part.
const REQUEST_TIMEOUT: Duration = Duration::from_mins(5);
const RESPONSE_BYTES_MAX: u64 = 32 * 1_024 * 1_024;
const CODE_CHARS_MAX: usize = 64;
const MESSAGE_CHARS_MAX: usize = 300;

thread_local! {
    static LAST: RefCell<Exchange> = const { RefCell::new(Exchange::None) };
}

/// The outcome of an HTTP request, without secrets.
#[derive(Default)]
pub(super) enum Exchange {
    #[default]
    None,
    Succeeded,
    Refused(Refusal),
    /// There was no complete response, for this reason.
    Failed(String),
}

/// An error response. The code and the message are the server's, and may be empty.
pub(super) struct Refusal {
    pub(super) status: u16,
    pub(super) code: String,
    message: String,
}

/// Sends the requests of `object_store`.
#[derive(Clone, Debug)]
pub(super) struct Connector {
    agent: ureq::Agent,
    /// For metadata services, which a proxy would answer with its own machine's credentials, or not at all.
    without_proxy: ureq::Agent,
    allows_http: bool,
}

/// Waits for an operation, and returns its output and its last exchange.
pub(super) fn block_on<T: Send>(operation: impl Future<Output = T> + Send) -> io::Result<(T, Exchange)> {
    thread::scope(|scope| {
        let thread = thread::Builder::new().name("bucket".to_owned()).spawn_scoped(scope, || {
            let output = tokio::runtime::Builder::new_current_thread().enable_time().build()?.block_on(operation);
            Ok((output, LAST.take()))
        })?;
        thread.join().unwrap_or_else(|payload| panic::resume_unwind(payload))
    })
}

/// Whether the server accepted the last request of the calling operation.
pub(super) fn has_succeeded() -> bool {
    LAST.with_borrow(|last| matches!(last, Exchange::Succeeded))
}

impl Connector {
    pub(super) fn new(authorities: Vec<Certificate<'static>>) -> Self {
        let config = |roots| {
            portcullis_http_client::config(roots, None)
                .timeout_connect(Some(CONNECT_TIMEOUT))
                .timeout_recv_response(Some(RESPONSE_TIMEOUT))
                .timeout_global(Some(REQUEST_TIMEOUT))
        };
        let without_proxy = config(authorities.clone()).proxy(None).build().new_agent();
        Self { agent: config(authorities).build().new_agent(), without_proxy, allows_http: false }
    }

    fn send(&self, request: &Parts, body: &[u8]) -> Result<Response<Vec<u8>>, ureq::Error> {
        let host = request.uri.host().unwrap_or_default();
        let address = host.trim_matches(['[', ']']).parse::<IpAddr>().ok();
        if request.uri.scheme_str() == Some("http") && !self.allows_http && !is_loopback(host) {
            return Err(io::Error::other("a token is sent only over https").into());
        }
        let is_metadata = host == "metadata.google.internal"
            || host.starts_with("[fd00:ec2:")
            || matches!(address, Some(IpAddr::V4(address)) if address.is_link_local());
        let agent = if is_metadata { &self.without_proxy } else { &self.agent };
        // `object_store` writes a space in a query as a plus sign, which not every service decodes.
        let mut url = request.uri.to_string();
        if let Some((path, query)) = url.split_once('?') {
            url = format!("{path}?{}", query.replace('+', "%20"));
        }
        let mut builder = Request::builder().method(&request.method).uri(url);
        for (name, value) in request.headers.iter().filter(|(name, _)| **name != CONTENT_LENGTH) {
            builder = builder.header(name, value);
        }
        let response = match request.method {
            Method::PUT | Method::POST => agent.run(builder.body(body)?)?,
            _ => agent.run(builder.body(())?)?,
        };
        let (parts, mut body) = response.into_parts();
        Ok(Response::from_parts(parts, body.with_config().limit(RESPONSE_BYTES_MAX).read_to_vec()?))
    }
}

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let allows_http = options.get_config_value(&ClientConfigKey::AllowHttp).as_deref() == Some("true");
        Ok(HttpClient::new(Self { allows_http, ..self.clone() }))
    }
}

#[async_trait]
impl HttpService for Connector {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (request, body) = request.into_parts();
        let body = body.collect().await?.to_bytes();
        let response = self.send(&request, &body).map_err(|error| {
            let cause = match error {
                ureq::Error::BadUri(_) => "the URL is invalid".to_owned(),
                error => error.to_string(),
            };
            let cause = format!("the request to `{}` failed: {cause}", origin(&request.uri));
            LAST.set(Exchange::Failed(cause.clone()));
            HttpError::new(HttpErrorKind::Request, io::Error::other(cause))
        })?;
        LAST.set(Refusal::of(&request, &response).map_or(Exchange::Succeeded, Exchange::Refused));
        let (mut parts, mut body) = response.into_parts();
        if has_parameter(&request, "list-type=2") {
            let listing = without_foreign_keys(&String::from_utf8_lossy(&body), "Contents", "Key");
            body = without_foreign_keys(&listing, "CommonPrefixes", "Prefix").into_bytes();
        }
        // `object_store` requires the header, which a chunked response lacks.
        parts.headers.insert(CONTENT_LENGTH, body.len().into());
        Ok(HttpResponse::from_parts(parts, body.into()))
    }
}

impl Refusal {
    fn of(request: &Parts, response: &Response<Vec<u8>>) -> Option<Self> {
        let is_success = response.status().is_success();
        // Completing an upload can fail after the status has been sent.
        if is_success && request.method != Method::POST {
            return None;
        }
        let body = String::from_utf8_lossy(response.body());
        // Azure deletes in a batch, whose response contains that of the deletion.
        let is_batch = is_success && has_parameter(request, "comp=batch");
        let inner = |start: &str| body.lines().find_map(|line| line.strip_prefix(start)).filter(|_| is_batch);
        let status =
            inner("HTTP/1.1 ").and_then(|rest| rest.get(..3)?.parse::<StatusCode>().ok()).unwrap_or(response.status());
        if status.is_success() && element(&body, "Code").is_none() {
            return None;
        }
        let header = response.headers().get("x-ms-error-code").and_then(|code| code.to_str().ok());
        let header = header.or_else(|| inner("x-ms-error-code: "));
        // OAuth endpoints answer in JSON.
        let json = serde_json::from_str::<serde_json::Value>(&body).unwrap_or_default();
        let code = element(&body, "Code").or(header).or(json["error"].as_str()).unwrap_or_default();
        let message = element(&body, "Message").or(json["error_description"].as_str()).unwrap_or_default();
        let entities = [("&lt;", "<"), ("&gt;", ">"), ("&quot;", "\""), ("&apos;", "'"), ("&amp;", "&")];
        let message = entities.iter().fold(message.to_owned(), |text, (entity, plain)| text.replace(entity, plain));
        let message = secrets(request).fold(message, |text, secret| text.replace(secret, "…"));
        let line = message.trim().chars().take_while(|letter| !letter.is_control());
        Some(Self {
            status: status.as_u16(),
            code: code.chars().filter(char::is_ascii_graphic).take(CODE_CHARS_MAX).collect(),
            message: line.take(MESSAGE_CHARS_MAX).collect(),
        })
    }
}

/// Writes what follows the status in a message.
impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.code.as_str(), self.message.as_str()) {
            ("", "") => Ok(()),
            (text, "") | ("", text) => write!(f, " ({text})"),
            (code, message) => write!(f, " ({code}: {message})"),
        }
    }
}

/// Returns the tokens in a request, which a server may quote.
fn secrets(request: &Parts) -> impl Iterator<Item = &str> {
    let headers = ["authorization", "x-amz-security-token", "x-aws-ec2-metadata-token"].into_iter();
    let headers = headers.filter_map(|name| request.headers.get(name)?.to_str().ok()?.rsplit(' ').next());
    let pairs = request.uri.query().unwrap_or_default().split('&');
    let parameters = pairs.filter_map(|pair| pair.strip_prefix("WebIdentityToken=").or(pair.strip_prefix("sig=")));
    headers.chain(parameters).filter(|secret| !secret.is_empty())
}

fn has_parameter(request: &Parts, pair: &str) -> bool {
    request.uri.query().is_some_and(|query| query.split('&').any(|found| found == pair))
}

fn origin(uri: &Uri) -> String {
    let port = uri.port().map_or_default(|port| format!(":{port}"));
    format!("{}://{}{port}", uri.scheme_str().unwrap_or_default(), uri.host().unwrap_or_default())
}

/// Removes the rows of a listing that Portcullis cannot have written. `object_store` would report a console's folder
/// marker `a/` as the file `a`, and would fail the whole listing because of a key such as `a//b`.
fn without_foreign_keys(listing: &str, row: &str, field: &str) -> String {
    let start = format!("<{row}>");
    let end = format!("</{row}>");
    let is_own = |key: &str| {
        let key = if field == "Prefix" { key.strip_suffix('/').unwrap_or(key) } else { key };
        Path::parse(key).is_ok_and(|path| path.as_ref() == key)
    };
    let parts = listing.split_inclusive(&end).map(|part| match part.split_once(&start) {
        Some((before, row)) if !element(row, field).is_none_or(is_own) => before,
        _ => part,
    });
    parts.collect()
}

fn element<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    Some(xml.split_once(&format!("<{name}>"))?.1.split_once(&format!("</{name}>"))?.0)
}
