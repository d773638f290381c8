//! Reads one store of an OpenFGA server over HTTP.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use portcullis_wire::Message;
use portcullis_wire::openfga::{Name, from_json, to_json, v1};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use ureq::http::Uri;
use ureq::tls::Certificate;

use super::Import;

const TIMEOUT: Duration = Duration::from_secs(30);
/// How often a request is sent while the server is unreachable or overloaded.
const ATTEMPTS_MAX: u32 = 5;
const RESPONSE_BYTES_MAX: u64 = 256 * 1_024 * 1_024;
pub(super) const PAGE_SIZE: i32 = 100;

pub(super) struct Source {
    agent: ureq::Agent,
    url: String,
    token_file: Option<PathBuf>,
    pub(super) store: v1::GetStoreResponse,
}

/// The server has refused a request as invalid.
#[derive(Debug, thiserror::Error)]
#[error("the source answered {status}: {body:.500}")]
pub(super) struct Refused {
    pub(super) status: u16,
    body: String,
}

impl Source {
    pub(super) async fn open(flags: &Import) -> anyhow::Result<Self> {
        let url = flags.from.trim_end_matches('/');
        let uri = url.parse::<Uri>().unwrap_or_default();
        let is_tls = uri.scheme_str() == Some("https");
        ensure!(
            (is_tls || uri.scheme_str() == Some("http")) && !url.contains(['?', '#', '@']),
            "--from: `{url}` is not a usable URL: give `https://HOST[:PORT]` or `http://HOST[:PORT]`"
        );
        ensure!(is_tls || flags.from_ca_file.is_none(), "--from-ca-file needs an `https://` URL in --from");
        let roots = if is_tls { authorities(flags.from_ca_file.as_deref())? } else { Vec::new() };
        let mut config = portcullis_http_client::config(roots, None).timeout_global(Some(TIMEOUT));
        if uri.host().is_some_and(portcullis_http_client::is_loopback) {
            config = config.proxy(None);
        }
        let agent = config.build().into();
        let token_file = flags.from_token_file.clone();
        let mut source =
            Self { agent, url: format!("{url}/stores"), token_file, store: v1::GetStoreResponse::default() };
        let id = match &flags.store {
            Some(id) => id.to_string(),
            None => source.only_store().await?,
        };
        source.url = format!("{}/{id}", source.url);
        source.store = source.get("", &[]).await?;
        ensure!(source.store.id == id, "`{url}` does not answer like OpenFGA: give the URL of its HTTP API");
        Ok(source)
    }

    async fn only_store(&self) -> anyhow::Result<String> {
        let stores = self.get::<v1::ListStoresResponse>("", &[]).await?.stores;
        if let [only] = &stores[..] {
            return Ok(only.id.clone());
        }
        ensure!(!stores.is_empty(), "the source has no store: check --from");
        let listed: Vec<String> =
            stores.iter().take(20).map(|store| format!("{} ({})", store.id, store.name)).collect();
        bail!("the source has several stores: choose one with --store, such as {}", listed.join(", "))
    }

    /// Reads a path below the store. Empty parameters are left out.
    pub(super) async fn get<R: Message + Name + Default>(
        &self,
        path: &str,
        query: &[(&'static str, &str)],
    ) -> anyhow::Result<R> {
        let query =
            query.iter().filter(|(_, value)| !value.is_empty()).map(|(name, value)| (*name, (*value).to_owned()));
        self.send(path, query.collect(), None).await
    }

    pub(super) async fn post<R: Message + Name + Default>(&self, path: &str, message: &impl Name) -> anyhow::Result<R> {
        self.send(path, Vec::new(), Some(to_json(message).context("a request cannot be written as JSON")?)).await
    }

    async fn send<R: Message + Name + Default>(
        &self,
        path: &str,
        query: Vec<(&'static str, String)>,
        body: Option<String>,
    ) -> anyhow::Result<R> {
        let url = format!("{}{path}", self.url);
        let mut attempts = 0;
        loop {
            attempts += 1;
            let token = self.token_file.as_deref().map(token).transpose()?;
            let agent = self.agent.clone();
            let to = url.clone();
            let query = query.clone();
            let body = body.clone();
            let answer = tokio::task::spawn_blocking(move || exchange(&agent, &to, &query, token, body)).await?;
            match answer {
                Ok((200, text)) => {
                    return from_json(&text).with_context(|| format!("`{url}` does not answer like OpenFGA"));
                }
                Ok((status @ (401 | 403), _)) => {
                    bail!("`{url}` answered {status}: pass a valid key with --from-token-file")
                }
                Ok((429 | 500.., _)) | Err(_) if attempts < ATTEMPTS_MAX => {
                    tokio::time::sleep(Duration::from_millis(100) * 2_u32.pow(attempts)).await;
                }
                Ok((404, body)) => {
                    let remedy = "give --from the server's URL without a path, and --store the ID of one of its stores";
                    return Err(Refused { status: 404, body })
                        .with_context(|| format!("`{url}` is not found: {remedy}"));
                }
                Ok((status, body)) => {
                    return Err(Refused { status, body }).with_context(|| format!("cannot read `{url}`"));
                }
                Err(error) => {
                    let remedy = if error.to_string().contains("certificate") {
                        "give the authority that signed its certificate with --from-ca-file"
                    } else {
                        "check --from, which needs the scheme and the port of the HTTP API"
                    };
                    return Err(error).with_context(|| format!("cannot reach `{url}`: {remedy}"));
                }
            }
        }
    }
}

/// Returns the status and the body of the response.
fn exchange(
    agent: &ureq::Agent,
    url: &str,
    query: &[(&str, String)],
    token: Option<String>,
    body: Option<String>,
) -> Result<(u16, String), ureq::Error> {
    let mut request = agent.get(url).query_pairs(query.iter().map(|(name, value)| (*name, value.as_str())));
    let mut post = agent.post(url).content_type("application/json");
    if let Some(token) = token {
        let header = format!("Bearer {token}");
        request = request.header("authorization", &header);
        post = post.header("authorization", &header);
    }
    let mut response = body.map_or_else(|| request.call(), |body| post.send(body))?;
    Ok((response.status().as_u16(), response.body_mut().with_config().limit(RESPONSE_BYTES_MAX).read_to_string()?))
}

fn token(path: &Path) -> anyhow::Result<String> {
    let text = portcullis_input::read_file(path, portcullis_input::SMALL_BYTES_MAX);
    let text = text.with_context(|| format!("--from-token-file: cannot read `{}`", path.display()))?;
    let token = text.trim();
    let is_valid = !token.is_empty() && token.bytes().all(|byte| byte.is_ascii_graphic());
    ensure!(is_valid, "--from-token-file: `{}` must contain only the key, on one line", path.display());
    Ok(token.to_owned())
}

fn authorities(file: Option<&Path>) -> anyhow::Result<Vec<Certificate<'static>>> {
    let found = match file {
        None => rustls_native_certs::load_native_certs().certs,
        Some(path) => {
            let unreadable = || format!("--from-ca-file: cannot read `{}`", path.display());
            let text = portcullis_input::read_file(path, portcullis_input::SMALL_BYTES_MAX).with_context(unreadable)?;
            CertificateDer::pem_slice_iter(text.as_bytes()).collect::<Result<_, _>>().with_context(unreadable)?
        }
    };
    ensure!(!found.is_empty(), "no certificate authority was found: pass a PEM file with --from-ca-file");
    Ok(found.iter().map(|root| Certificate::from_der(root).to_owned()).collect())
}
