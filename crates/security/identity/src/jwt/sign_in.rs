//! The client side of the OIDC authorization code flow with PKCE (RFC 7636), for the console.
//!
//! The result is an ID token that answers one [`Attempt`]. Its signature, times and subject are verified like those of any
//! other token, on every request. Calls block, so they must run on a thread that is allowed to block.

#![expect(clippy::disallowed_types, reason = "this file does the crate's input and output")]

use std::path::PathBuf;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use portcullis_model::Value;
use serde::Deserialize;
use serde_json::Value as Json;
use sha2::{Digest, Sha256};

use super::agent::{FetchError, TIME_LIMIT, agent, read};
use super::issuers_error::IssuersError;
use super::key_source::{KeySource, Remote, alias, discovery_url, fetchable, is_plain};
use super::token::Unverified;
use crate::Sanitized;

const RESPONSE_BYTES_MAX: u64 = 256 * 1_024;
const SECRET_BYTES_MAX: usize = 4_096;
/// How long a discovery document is reused. Anonymous visitors could otherwise make the node flood the issuer.
const DISCOVERY_LIFETIME: Duration = Duration::from_mins(1);

/// The console's registration at an issuer.
#[derive(Debug)]
pub struct SignInClient {
    /// The issuer URL.
    pub issuer: String,
    /// The name on the sign-in button.
    pub name: String,
    pub(super) id: String,
    secret_file: Option<PathBuf>,
    scope: String,
    discovery: Remote,
    discovered: Mutex<Option<(Instant, Json)>>,
}

/// The values that bind one sign-in to the browser that began it. All but the redirect URI are random.
pub struct Attempt<'a> {
    /// The URL to which the issuer returns the browser.
    pub redirect_uri: &'a str,
    /// The value that the issuer repeats in that URL.
    pub state: &'a str,
    /// The value that the issuer repeats in the ID token.
    pub nonce: &'a str,
    /// The PKCE code verifier.
    pub verifier: &'a str,
}

/// The `console` table of an issuer.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct Written {
    client_id: String,
    client_secret_file: Option<PathBuf>,
    #[serde(default)]
    scopes: Vec<String>,
    name: Option<String>,
}

#[derive(Debug, thiserror::Error)]
pub enum SignInError {
    /// The CA file, the proxy or the file with the client secret is unusable.
    #[error("the issuer's settings are unusable: {0}")]
    Settings(FetchError),
    /// A request failed or timed out.
    #[error("the issuer cannot be reached: {0}")]
    Unreachable(Box<ureq::Error>),
    /// The issuer answered with an error.
    #[error(
        "the issuer answered with status {status} ({problem}): check the console's client id, secret and redirect URI"
    )]
    Refused {
        status: u16,
        /// The issuer's description.
        problem: Sanitized,
    },
    /// A member of the discovery document is missing or unsafe.
    #[error("the issuer's discovery document has no acceptable `{0}`: check the issuer's settings")]
    Discovery(&'static str),
    /// The response does not belong to this attempt.
    #[error("the issuer's response has a missing or wrong `{0}`: sign in again")]
    Mismatch(&'static str),
}

impl SignInClient {
    pub(super) fn new(
        written: Written,
        issuer: &str,
        audiences: &[String],
        keys: &KeySource,
    ) -> Result<Self, IssuersError> {
        let Written { client_id: id, client_secret_file: secret_file, scopes, name } = written;
        let issuer = issuer.to_owned();
        if !audiences.contains(&id) {
            return Err(IssuersError::ConsoleAudience { issuer, client: id });
        }
        let remote = match keys {
            KeySource::Remote(remote) => Some(&**remote),
            KeySource::File(_) => None,
        };
        let url = discovery_url(&issuer);
        let found =
            remote.filter(|remote| remote.is_discovery).map(|remote| remote.url.clone()).or_else(|| fetchable(&url));
        let Some(url) = found else { return Err(IssuersError::Url { issuer, setting: "issuer", url }) };
        let name = name.unwrap_or_else(|| url.host().unwrap_or_default().to_owned());
        let (ca_file, proxy) = remote.map_or_default(|remote| (remote.ca_file.clone(), remote.proxy.clone()));
        let discovery = Remote { url, is_discovery: true, ca_file, proxy, bearer_file: None };
        let scope =
            scopes.iter().filter(|scope| *scope != "openid").fold("openid".to_owned(), |all, one| all + " " + one);
        Ok(Self { issuer, name, id, secret_file, scope, discovery, discovered: Mutex::default() })
    }

    /// Returns the URL at which the user authenticates.
    pub fn authorization_url(&self, attempt: &Attempt<'_>) -> Result<String, SignInError> {
        let endpoint = self.endpoint(&self.discover()?, "authorization_endpoint")?;
        let query = encode(&[
            ("response_type", "code"),
            ("client_id", &self.id),
            ("redirect_uri", attempt.redirect_uri),
            ("scope", &self.scope),
            ("state", attempt.state),
            ("nonce", attempt.nonce),
            ("code_challenge", &URL_SAFE_NO_PAD.encode(Sha256::digest(attempt.verifier))),
            ("code_challenge_method", "S256"),
        ]);
        Ok(format!("{endpoint}{}{query}", if endpoint.contains('?') { '&' } else { '?' }))
    }

    /// Exchanges an authorization code for an ID token, whose signature is not verified yet. `named_issuer` is the
    /// response's `iss` parameter (RFC 9207), or empty.
    pub fn redeem(&self, attempt: &Attempt<'_>, code: &str, named_issuer: &str) -> Result<String, SignInError> {
        let document = self.discover()?;
        let is_named = !named_issuer.is_empty() || document["authorization_response_iss_parameter_supported"] == true;
        if is_named && !self.is_issuer(named_issuer) {
            return Err(SignInError::Mismatch("iss"));
        }
        let mut request = self.agent()?.post(self.endpoint(&document, "token_endpoint")?);
        let mut fields = vec![
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", attempt.redirect_uri),
            ("code_verifier", attempt.verifier),
        ];
        let secret = self.secret_file.as_deref().map(|path| read(path, SECRET_BYTES_MAX)).transpose();
        let secret =
            secret.map_err(SignInError::Settings)?.map(|bytes| String::from_utf8_lossy(&bytes).trim().to_owned());
        let methods = document["token_endpoint_auth_methods_supported"].as_array();
        match &secret {
            Some(secret)
                if methods.is_none_or(|methods| methods.iter().any(|method| method == "client_secret_basic")) =>
            {
                let escaped = |text: &str| form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>();
                let basic = STANDARD.encode(format!("{}:{}", escaped(&self.id), escaped(secret)));
                request = request.header("authorization", format!("Basic {basic}"));
            }
            Some(secret) => fields.extend([("client_id", self.id.as_str()), ("client_secret", secret.as_str())]),
            None => fields.push(("client_id", self.id.as_str())),
        }
        let answer = json(request.content_type("application/x-www-form-urlencoded").send(encode(&fields)))?;
        let token = answer["id_token"].as_str().ok_or(SignInError::Mismatch("id_token"))?;
        self.check_claims(token, attempt.nonce).map_err(SignInError::Mismatch)?;
        Ok(token.to_owned())
    }

    /// Checks that a token was issued to this client for this attempt. The error names the claim.
    fn check_claims(&self, token: &str, nonce: &str) -> Result<(), &'static str> {
        let claims = Unverified::parse(token).map_err(|_| "id_token")?.claims;
        let is = |value: &Value, expected: &str| matches!(value, Value::Text(text) if **text == *expected);
        let is_audience = match claims.get("aud") {
            Some(Value::List(audiences)) => audiences.iter().any(|audience| is(audience, &self.id)),
            audience => audience.is_some_and(|audience| is(audience, &self.id)),
        };
        let checks = [
            ("iss", matches!(claims.get("iss"), Some(Value::Text(issuer)) if self.is_issuer(issuer))),
            ("aud", is_audience),
            ("azp", claims.get("azp").is_none_or(|party| is(party, &self.id))),
            ("nonce", claims.get("nonce").is_some_and(|given| is(given, nonce))),
        ];
        checks.into_iter().find(|(_, holds)| !holds).map_or(Ok(()), |(claim, _)| Err(claim))
    }

    fn discover(&self) -> Result<Json, SignInError> {
        let cached = || self.discovered.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, document)) = cached().as_ref().filter(|(at, _)| at.elapsed() < DISCOVERY_LIFETIME) {
            return Ok(document.clone());
        }
        let document = json(self.agent()?.get(self.discovery.url.to_string()).call())?;
        if !document["issuer"].as_str().is_some_and(|issuer| self.is_issuer(issuer)) {
            return Err(SignInError::Discovery("issuer"));
        }
        *cached() = Some((Instant::now(), document.clone()));
        Ok(document)
    }

    fn endpoint(&self, document: &Json, member: &'static str) -> Result<String, SignInError> {
        let url = document[member].as_str().and_then(fetchable);
        // A remote server must not direct the node to a plaintext port of the node's own machine.
        let url = url.filter(|url| is_plain(&self.discovery.url) || !is_plain(url));
        url.map(|url| url.to_string()).ok_or(SignInError::Discovery(member))
    }

    fn is_issuer(&self, name: &str) -> bool {
        name == self.issuer || alias(name) == Some(self.issuer.as_str())
    }

    fn agent(&self) -> Result<ureq::Agent, SignInError> {
        agent(&self.discovery, TIME_LIMIT).map_err(SignInError::Settings)
    }
}

fn encode(fields: &[(&str, &str)]) -> String {
    form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish()
}

fn json(answer: Result<http::Response<ureq::Body>, ureq::Error>) -> Result<Json, SignInError> {
    let unreachable = |source| SignInError::Unreachable(Box::new(source));
    let mut answer = answer.map_err(unreachable)?;
    let bytes = answer.body_mut().with_config().limit(RESPONSE_BYTES_MAX).read_to_vec().map_err(unreachable)?;
    let document: Json = serde_json::from_slice(&bytes).unwrap_or_default();
    if answer.status() == 200 && document.is_object() {
        return Ok(document);
    }
    let problem = document["error_description"].as_str().or(document["error"].as_str()).unwrap_or("no JSON object");
    Err(SignInError::Refused { status: answer.status().as_u16(), problem: Sanitized::new(problem) })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_token_for_another_issuer_client_or_attempt_is_refused() {
        let written = Written { client_id: "web".into(), client_secret_file: None, scopes: Vec::new(), name: None };
        let client = SignInClient::new(written, "https://a", &["web".into()], &KeySource::File("keys".into())).unwrap();
        for (claim, value, expected) in [
            ("aud", json!(["api", "web"]), Ok(())),
            ("aud", json!("api"), Err("aud")),
            ("azp", json!("api"), Err("azp")),
            ("iss", json!("https://b"), Err("iss")),
            ("nonce", json!("other"), Err("nonce")),
            ("nonce", Json::Null, Err("nonce")),
        ] {
            let mut claims = json!({"iss": "https://a", "aud": "web", "nonce": "n"});
            claims[claim] = value;
            let parts = [json!({"alg": "RS256"}), claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string()));
            assert_eq!(client.check_claims(&format!("{}.AAAA", parts.join(".")), "n"), expected, "{claim}");
        }
    }
}
