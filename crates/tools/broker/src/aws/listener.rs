//! Hands AWS credentials to the holders of grants.
//!
//! The broker does not authenticate callers itself. It reads the caller's grants from the cluster with the caller's own
//! credential, so credentials are issued only while the cluster accepts the caller and the grant is in effect.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail};
use http::request::Parts;
use http::{Method, Request, Response, StatusCode};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use portcullis_client::{Client, Credential, Kind, v1};
use portcullis_model::BuiltInRole;
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject;
use serde::Deserialize;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;

use super::Issuer;
use crate::access::{self, Access, ActiveGrant};
use crate::https;
use crate::setting_file::read_file;

/// The path of a request is this, followed by the target's name.
pub(super) const PATH: &str = "/v1/aws/";
pub(super) const AS_HEADER: &str = "portcullis-as";
const CONNECTIONS_MAX: usize = 256;
/// The time limit of a connection, which serves one request.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(15);
const ACCEPT_RETRY: Duration = Duration::from_millis(100);

/// The settings under `[listener]`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(crate) struct Settings {
    address: SocketAddr,
    tls_cert_file: Option<PathBuf>,
    tls_key_file: Option<PathBuf>,
}

pub(crate) struct Listener {
    address: SocketAddr,
    tls: Option<TlsAcceptor>,
    issuers: BTreeMap<String, Arc<Issuer>>,
}

trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Socket for T {}

/// The status and the message of a refusal.
type Refusal = (StatusCode, String);

impl Listener {
    pub(crate) fn new(settings: &Settings, issuers: BTreeMap<String, Arc<Issuer>>) -> anyhow::Result<Self> {
        let Settings { address, tls_cert_file, tls_key_file } = settings;
        let tls = match (tls_cert_file, tls_key_file) {
            (Some(chain), Some(key)) => {
                let key = PrivateKeyDer::from_pem_slice(read_file("tls-key-file", key)?.as_bytes()).ok();
                let key = key.context("tls-key-file: give a private key in PEM")?;
                let config = rustls::ServerConfig::builder_with_provider(portcullis_http_client::tls_provider())
                    .with_safe_default_protocol_versions()?
                    .with_no_client_auth()
                    .with_single_cert(https::certificates("tls-cert-file", chain)?, key)
                    .context("`tls-key-file` does not fit `tls-cert-file`")?;
                Some(TlsAcceptor::from(Arc::new(config)))
            }
            (None, None) if address.ip().is_loopback() => None,
            _ => bail!("`{address}` would carry credentials without TLS: set `tls-cert-file` and `tls-key-file`"),
        };
        Ok(Self { address: *address, tls, issuers })
    }

    /// Serves requests until the returned task is dropped.
    pub(crate) async fn start(self, anonymous: Client) -> anyhow::Result<JoinSet<()>> {
        let socket = TcpListener::bind(self.address).await;
        let socket = socket.with_context(|| format!("listener: cannot listen on `{}`", self.address))?;
        let address = socket.local_addr()?;
        tracing::info!(%address, "listening for requests for AWS credentials");
        let listener = Arc::new(self);
        let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
        let mut task = JoinSet::new();
        task.spawn(async move {
            while let Ok(permit) = Arc::clone(&permits).acquire_owned().await {
                let Ok((stream, _)) = socket.accept().await else {
                    tokio::time::sleep(ACCEPT_RETRY).await;
                    continue;
                };
                let served = Arc::clone(&listener).serve(stream, anonymous.clone());
                tokio::spawn(async move {
                    if let Ok(Err(error)) = tokio::time::timeout(CONNECTION_TIMEOUT, served).await {
                        tracing::debug!(%error, "a connection to the listener failed");
                    }
                    drop(permit);
                });
            }
        });
        Ok(task)
    }

    async fn serve(self: Arc<Self>, stream: TcpStream, anonymous: Client) -> anyhow::Result<()> {
        let stream: Box<dyn Socket> = match &self.tls {
            Some(tls) => Box::new(tls.accept(stream).await?),
            None => Box::new(stream),
        };
        let service = hyper::service::service_fn(move |request: Request<Incoming>| {
            let listener = Arc::clone(&self);
            let anonymous = anonymous.clone();
            let (request, _) = request.into_parts();
            async move {
                let answer = listener.answer(&request, anonymous).await;
                let (status, body) = answer.map_or_else(|refusal| refusal, |body| (StatusCode::OK, body));
                let mut response = Response::new(body);
                *response.status_mut() = status;
                response.headers_mut().insert("cache-control", http::HeaderValue::from_static("no-store"));
                Ok::<_, Infallible>(response)
            }
        });
        let connection = hyper::server::conn::http1::Builder::new()
            .keep_alive(false)
            .serve_connection(TokioIo::new(stream), service);
        Ok(connection.await?)
    }

    async fn answer(&self, request: &Parts, anonymous: Client) -> Result<String, Refusal> {
        let name = if request.method == Method::GET { request.uri.path().strip_prefix(PATH) } else { None };
        let name =
            name.ok_or_else(|| (StatusCode::NOT_FOUND, format!("this listener serves only `GET {PATH}TARGET`")))?;
        let client = caller(request, anonymous).map_err(|error| (StatusCode::BAD_REQUEST, format!("{error:#}")))?;
        let actor = client.who_am_i(v1::WhoAmIRequest::default()).await.map_err(refusal)?.actor.unwrap_or_default();
        let subject = if actor.on_behalf_of.is_empty() { actor.caller } else { actor.on_behalf_of };
        refuse_limited_key(&client).await?;
        let issuer = self.issuers.get(name).map(Arc::clone);
        let issuer = issuer.ok_or_else(|| {
            (StatusCode::NOT_FOUND, format!("the broker has no AWS target `{name}`: see `target list`"))
        })?;
        let query = form_urlencoded::parse(request.uri.query().unwrap_or_default().as_bytes());
        let grant = query.filter(|(name, _)| name == "grant").map(|(_, id)| id.into_owned()).last();
        let mut accesses = accesses(&client, &issuer, &subject).await.map_err(refusal)?;
        accesses.retain(|access| grant.as_ref().is_none_or(|grant| access.grant == *grant));
        let longest =
            accesses.into_iter().max_by_key(|access| (issuer.is_usable(access), access.end.is_none(), access.end));
        let Some(access) = longest else {
            let grant = grant.map_or_default(|id| format!(" `{id}`"));
            let problem = format!("`{subject}` has no active grant{grant} for the target `{name}`: request the role");
            return Err((StatusCode::FORBIDDEN, problem));
        };
        if !issuer.is_usable(&access) {
            let cause = issuer.failure().as_ref().map(ToString::to_string);
            let cause = cause.as_deref().unwrap_or("see `grants get`, and retry");
            let problem = format!("grant `{}` is not yet usable in `{name}`: {cause}", access.grant);
            return Err((StatusCode::SERVICE_UNAVAILABLE, problem));
        }
        match tokio::task::spawn_blocking(move || issuer.issue(&access)).await {
            Ok(Ok(credentials)) => Ok(credentials.to_string()),
            Ok(Err(error)) => {
                tracing::error!(name, %error, "cannot assume the role");
                Err((StatusCode::BAD_GATEWAY, format!("cannot assume the role: {error}")))
            }
            Err(error) => Err((StatusCode::INTERNAL_SERVER_ERROR, error.to_string())),
        }
    }
}

/// Returns a client that calls the cluster as the sender of `request`.
fn caller(request: &Parts, mut client: Client) -> anyhow::Result<Client> {
    if let Some(value) = request.headers.get("authorization") {
        let bearer = value.to_str()?.strip_prefix("Bearer ").context("give `Authorization: Bearer CREDENTIAL`")?;
        client = client.with_credential(Credential::new(bearer))?;
    }
    if let Some(value) = request.headers.get(AS_HEADER) {
        client = client.on_behalf_of(&value.to_str()?.parse()?)?;
    }
    Ok(client)
}

/// Fails if the caller uses an API key that was limited to a role. Such a key is meant for less than all of its subject's
/// access, and no role names access to a target.
async fn refuse_limited_key(client: &Client) -> Result<(), Refusal> {
    let key = client.get_current_api_key(v1::GetCurrentApiKeyRequest::default()).await.map_err(refusal)?.api_key;
    let Some(v1::ApiKey { id, role, .. }) = key.filter(|key| key.role != BuiltInRole::Admin.id().as_str()) else {
        return Ok(());
    };
    let remedy = "use a token, or a key that was created without `--role`";
    Err((StatusCode::FORBIDDEN, format!("the API key `{id}` is limited to the role `{role}`: {remedy}")))
}

/// Returns the access that the subject's grants give in the issuer's target.
async fn accesses(client: &Client, issuer: &Issuer, subject: &str) -> Result<Vec<Access>, portcullis_client::Error> {
    let filter = Some(v1::GrantFilter { subject: subject.to_owned(), ..v1::GrantFilter::default() });
    let mut request = v1::ListGrantsRequest { filter, active_only: true, ..v1::ListGrantsRequest::default() };
    let mut found = Vec::new();
    loop {
        let page = client.list_grants(request.clone()).await?;
        let active = page
            .grants
            .iter()
            .filter_map(ActiveGrant::of)
            .filter(|active| active.end.is_none_or(|end| end > access::now()));
        found.extend(active.flat_map(|active| issuer.mapping.accesses(&active).unwrap_or_default()));
        if page.next_page_token.is_empty() {
            return Ok(found);
        }
        request.page_token = page.next_page_token;
    }
}

#[expect(clippy::needless_pass_by_value, reason = "it is an argument of `map_err`")]
fn refusal(error: portcullis_client::Error) -> Refusal {
    let status = match error.kind() {
        Kind::Unavailable | Kind::Internal => StatusCode::SERVICE_UNAVAILABLE,
        Kind::TooMuch => StatusCode::TOO_MANY_REQUESTS,
        Kind::Invalid | Kind::NotFound | Kind::AlreadyExists | Kind::Refused => StatusCode::FORBIDDEN,
    };
    (status, error.to_string())
}
