//! Sends one event over HTTP. This is the only I/O in the crate.
//!
//! The host name is resolved, the address is checked, and that same address is connected to, which defeats DNS
//! rebinding. A configured proxy only tunnels to that address. Redirects are not followed, and only the response
//! status and `Retry-After` are read. One timeout covers the whole exchange.

#![expect(clippy::disallowed_types, reason = "this file does the crate's input and output")]

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, Request, StatusCode, Uri, header, request};
use http_body_util::Full;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use portcullis_model::WebhookUrl;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, RootCertStore};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpStream, lookup_host};
use tokio::sync::Semaphore;
use tokio_rustls::TlsConnector;

use crate::proxy::host_and_port;
use crate::{Allowed, Forbidden, Proxy, Secrets};

/// The timeout for a delivery, from name resolution to the response status.
pub const TIME_LIMIT: Duration = Duration::from_secs(10);
/// The timeout for connecting to one of the host's addresses.
const CONNECT_LIMIT: Duration = Duration::from_secs(4);
/// The maximum number of concurrent DNS lookups. Each occupies a thread while it runs.
const LOOKUPS_MAX: usize = 128;
/// The maximum size of a proxy's response to `CONNECT`.
const PROXY_RESPONSE_BYTES_MAX: usize = 8 * 1_024;
/// The content type of event bodies: `CloudEvents` in JSON.
const CONTENT_TYPE: HeaderValue = HeaderValue::from_static("application/cloudevents+json");

/// An event as it is sent.
#[derive(Clone, Debug)]
pub struct Message {
    /// The event ID, which is the same for every attempt.
    pub id: String,
    /// The send time, in seconds since the Unix epoch.
    pub timestamp_s: i64,
    pub body: Bytes,
}

#[derive(Clone)]
pub struct Sender(Arc<SenderInner>);

struct SenderInner {
    allowed: Allowed,
    proxy: Option<Proxy>,
    tls: OnceLock<TlsConnector>,
    lookups: Arc<Semaphore>,
}

/// The reason a delivery failed. It reveals neither the URL nor any part of the response except the status.
#[derive(Debug, thiserror::Error)]
pub enum SendError {
    #[error("the URL has no host and port that can be connected to: correct it")]
    Url,
    #[error(transparent)]
    Forbidden(#[from] Forbidden),
    #[error("the name of the host cannot be resolved")]
    Unresolved,
    #[error("cannot connect to the host: {}", .0.kind())]
    Unreachable(io::Error),
    /// The proxy is unreachable, or its response is invalid.
    #[error("the connection to the proxy failed: {}", .0.kind())]
    Proxy(io::Error),
    #[error("the proxy refused the tunnel with status {}", .0.as_u16())]
    ProxyStatus(StatusCode),
    /// The TLS handshake failed.
    #[error("the host's TLS certificate is not accepted: {0}")]
    Tls(io::Error),
    #[error("the connection ended before there was an answer")]
    Ended(#[source] hyper::Error),
    #[error("there was no answer within {TIME_LIMIT:?}")]
    Late,
    #[error("the endpoint answered with status {}", .0.status.as_u16())]
    Status(Reply),
    /// The endpoint accepted the event but has not finished processing it.
    #[error("the endpoint is not done yet: it answered with status 202")]
    Unfinished(Reply),
}

/// The part of a response that is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reply {
    pub status: StatusCode,
    /// The wait that the header `Retry-After` asks for.
    pub retry_after: Option<Duration>,
}

impl From<SendError> for crate::Failure {
    fn from(error: SendError) -> Self {
        let retry_after =
            if let SendError::Status(reply) | SendError::Unfinished(reply) = error { reply.retry_after } else { None };
        Self { error: error.to_string(), retry_after }
    }
}

/// A parsed endpoint URL.
struct Endpoint {
    host: String,
    port: u16,
    is_plain: bool,
    uri: Uri,
}

impl Endpoint {
    fn of(url: &WebhookUrl) -> Option<Self> {
        let uri: Uri = url.as_str().parse().ok()?;
        let is_plain = uri.scheme_str() == Some("http");
        let (host, port) = host_and_port(&uri)?;
        Some(Self { host, port, is_plain, uri })
    }

    /// Starts a POST request with an origin-form target.
    fn request(&self, content_type: HeaderValue) -> Option<request::Builder> {
        // Unlike `path_and_query`, `path` returns `/` for a URL that has only a query.
        let path = self.uri.path();
        let target = self.uri.query().map_or_else(|| path.to_owned(), |query| format!("{path}?{query}"));
        let request = Request::builder()
            .method(Method::POST)
            .uri(target)
            .header(header::HOST, self.uri.authority()?.as_str())
            .header(header::CONTENT_TYPE, content_type)
            .header(header::USER_AGENT, HeaderValue::from_static("portcullis"))
            .header(header::CONNECTION, HeaderValue::from_static("close"));
        Some(request)
    }

    /// Builds the signed request that delivers an event.
    fn event_request(&self, message: Message, secret: &Secrets) -> Option<Request<Full<Bytes>>> {
        let Message { id, timestamp_s, body } = message;
        let signature = secret.sign(&id, timestamp_s, &body);
        self.request(CONTENT_TYPE)?
            .header("webhook-id", id)
            .header("webhook-timestamp", timestamp_s)
            .header("webhook-signature", signature)
            .body(Full::new(body))
            .ok()
    }
}

impl Sender {
    /// Creates a sender that may also connect to the otherwise forbidden addresses in `allowed`.
    pub fn new(allowed: Allowed) -> Self {
        Self::with_proxy(allowed, None)
    }

    /// Like [`Sender::new`], but connects through `proxy` if there is one.
    pub fn with_proxy(allowed: Allowed, proxy: Option<Proxy>) -> Self {
        let lookups = Arc::new(Semaphore::new(LOOKUPS_MAX));
        Self(Arc::new(SenderInner { allowed, proxy, tls: OnceLock::new(), lookups }))
    }

    /// Rejects a URL to which no event could ever be sent, as far as can be determined without resolving its host.
    pub fn check(&self, url: &WebhookUrl) -> Result<(), SendError> {
        let endpoint = Endpoint::of(url).ok_or(SendError::Url)?;
        match endpoint.host.parse::<IpAddr>() {
            Ok(address) => Ok(self.0.allowed.check(address, endpoint.is_plain)?),
            Err(_) if endpoint.is_plain && self.0.allowed.is_empty() => Err(Forbidden::Plain.into()),
            Err(_) => Ok(()),
        }
    }

    /// Delivers an event. A 2xx status means success and is returned.
    pub async fn send(&self, url: &WebhookUrl, message: Message, secret: &Secrets) -> Result<Reply, SendError> {
        let endpoint = Endpoint::of(url).ok_or(SendError::Url)?;
        let request = endpoint.event_request(message, secret).ok_or(SendError::Url)?;
        self.deliver(endpoint, request).await
    }

    /// Posts a text that carries its own signature, so no webhook signature is added.
    pub async fn publish(&self, url: &WebhookUrl, text: String) -> Result<(), SendError> {
        self.post(url, "text/plain; charset=utf-8", text).await
    }

    /// Posts JSON to a URL that is itself the secret, so no signature is added.
    pub async fn post_json(&self, url: &WebhookUrl, json: String) -> Result<(), SendError> {
        self.post(url, "application/json", json).await
    }

    async fn post(&self, url: &WebhookUrl, content_type: &'static str, text: String) -> Result<(), SendError> {
        let endpoint = Endpoint::of(url).ok_or(SendError::Url)?;
        let request = endpoint.request(HeaderValue::from_static(content_type)).ok_or(SendError::Url)?;
        let request = request.body(Full::new(text.into())).map_err(|_| SendError::Url)?;
        self.deliver(endpoint, request).await.map(|_| ())
    }

    async fn deliver(&self, endpoint: Endpoint, request: Request<Full<Bytes>>) -> Result<Reply, SendError> {
        let sent = tokio::time::timeout(TIME_LIMIT, self.try_send(endpoint, request)).await;
        let reply = sent.map_err(|_| SendError::Late)??;
        if reply.status.is_success() { Ok(reply) } else { Err(SendError::Status(reply)) }
    }

    async fn try_send(&self, endpoint: Endpoint, request: Request<Full<Bytes>>) -> Result<Reply, SendError> {
        let stream = self.connect(&endpoint).await?;
        if endpoint.is_plain {
            return ask(stream, request).await;
        }
        let name = ServerName::try_from(endpoint.host).map_err(|_| SendError::Url)?;
        let stream = self.0.tls.get_or_init(connector).connect(name, stream).await.map_err(SendError::Tls)?;
        ask(stream, request).await
    }

    /// Connects to the first address that is allowed and reachable.
    async fn connect(&self, endpoint: &Endpoint) -> Result<TcpStream, SendError> {
        let mut failed = SendError::Unresolved;
        for address in self.addresses(&endpoint.host, endpoint.port).await? {
            if let Err(forbidden) = self.0.allowed.check(address.ip(), endpoint.is_plain) {
                failed = forbidden.into();
                continue;
            }
            match tokio::time::timeout(CONNECT_LIMIT, self.open(address)).await {
                Ok(Ok(stream)) => return Ok(stream),
                Ok(Err(error)) => failed = error,
                Err(_) => failed = SendError::Unreachable(io::ErrorKind::TimedOut.into()),
            }
        }
        Err(failed)
    }

    /// Connects to an address that has been checked, directly or through the proxy.
    async fn open(&self, address: SocketAddr) -> Result<TcpStream, SendError> {
        let Some(proxy) = &self.0.proxy else {
            return TcpStream::connect(address).await.map_err(SendError::Unreachable);
        };
        // The operator chose the proxy, so its own address is not restricted.
        let found = self.addresses(&proxy.host, proxy.port).await;
        let found = found.map_err(|_| SendError::Proxy(io::ErrorKind::NotFound.into()))?;
        let mut stream = TcpStream::connect(found.as_slice()).await.map_err(SendError::Proxy)?;
        let status = tunnel(&mut stream, &proxy.tunnel_request(address)).await.map_err(SendError::Proxy)?;
        if status.is_success() { Ok(stream) } else { Err(SendError::ProxyStatus(status)) }
    }

    async fn addresses(&self, host: &str, port: u16) -> Result<Vec<SocketAddr>, SendError> {
        if let Ok(address) = host.parse::<IpAddr>() {
            return Ok(vec![SocketAddr::new(address, port)]);
        }
        let permit = Arc::clone(&self.0.lookups).acquire_owned().await;
        let name = (host.to_owned(), port);
        // A system lookup continues after its delivery has timed out, so it holds its permit until it finishes.
        let found = tokio::spawn(async move {
            let found = lookup_host(name).await.map(Iterator::collect);
            drop(permit);
            found
        });
        found.await.ok().and_then(Result::ok).ok_or(SendError::Unresolved)
    }
}

/// Sends a `CONNECT` request and returns the status. It reads single bytes, because what follows belongs to the tunnel.
async fn tunnel(stream: &mut TcpStream, request: &str) -> io::Result<StatusCode> {
    stream.write_all(request.as_bytes()).await?;
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        if head.len() == PROXY_RESPONSE_BYTES_MAX {
            return Err(io::ErrorKind::InvalidData.into());
        }
        head.push(stream.read_u8().await?);
    }
    let code = head.strip_prefix(b"HTTP/1.").and_then(|rest| rest.get(2..5));
    code.and_then(|code| StatusCode::from_bytes(code).ok()).ok_or_else(|| io::ErrorKind::InvalidData.into())
}

/// Sends a request over a dedicated connection and returns the response status.
async fn ask<S>(stream: S, request: Request<Full<Bytes>>) -> Result<Reply, SendError>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let (mut requests, connection) = http1::handshake(TokioIo::new(stream)).await.map_err(SendError::Ended)?;
    let mut answer = std::pin::pin!(requests.send_request(request));
    let answer = tokio::select! {
        biased;
        answer = &mut answer => answer,
        // The connection may have closed after the response arrived.
        _ = connection => answer.await,
    };
    let answer = answer.map_err(SendError::Ended)?;
    Ok(Reply { status: answer.status(), retry_after: retry_after(answer.headers()) })
}

/// Reads `Retry-After`, which is a number of seconds or a date. A date counts from the endpoint's own clock if it shows that.
fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let text = |name| Some(headers.get(name)?.to_str().ok()?.trim());
    let date = |name| httpdate::parse_http_date(text(name)?).ok();
    if let Ok(seconds) = text(header::RETRY_AFTER)?.parse() {
        return Some(Duration::from_secs(seconds));
    }
    date(header::RETRY_AFTER)?.duration_since(date(header::DATE).unwrap_or_else(SystemTime::now)).ok()
}

/// Returns a connector that uses the system trust store, skipping unreadable certificates. If the store is empty, every
/// handshake fails.
fn connector() -> TlsConnector {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    trusting(roots)
}

fn trusting(roots: RootCertStore) -> TlsConnector {
    let provider = portcullis_http_client::tls_provider();
    let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let builder = builder.expect("INVARIANT: ring has what the default versions of TLS need");
    Arc::new(builder.with_root_certificates(roots).with_no_client_auth()).into()
}

#[cfg(test)]
mod tests;
