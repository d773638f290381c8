//! The browser's part in the OIDC authorization code flow. A cookie holds the attempt, so any node can finish it.

use std::sync::Arc;

use axum::http::header::HOST;
use axum::response::Response;
use portcullis_identity::Sanitized;
use portcullis_identity::jwt::{Attempt, SignInClient, SignInError};
use portcullis_service::{Code, Error};
use subtle::ConstantTimeEq;

use crate::cookies::{self, random_token};
use crate::params::{self, Params};
use crate::visit::Visit;

pub(super) const START: &str = "/ui/sign-in/oidc";
pub(super) const CALLBACK: &str = "/ui/callback";

type Exchange = fn(&SignInClient, &Attempt<'_>, &Params) -> Result<String, SignInError>;

pub(super) async fn start(visit: &Visit) -> Result<Response, Error> {
    // The provider accepts only the redirect URIs that were registered with it.
    let host = visit.head.headers.get(HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
    let scheme = if visit.connection().is_some() { "https" } else { "http" };
    let redirect_uri = format!("{scheme}://{host}{}", visit.url(CALLBACK, &[]));
    let [state, nonce, verifier] = std::array::from_fn(|_| random_token());
    let fields = [
        ("issuer", visit.query.get("issuer")),
        ("next", super::next_page(visit.query.get("next"))),
        ("redirect_uri", redirect_uri.as_str()),
        ("state", state.as_str()),
        ("nonce", nonce.as_str()),
        ("verifier", verifier.as_str()),
    ];
    let attempt = Params::parse(params::encode(&fields).as_bytes());
    let url = ask_provider(visit, attempt, |client, attempt, _| client.authorization_url(attempt)).await?;
    let mut response = visit.redirect(&url);
    visit.jar.write(&cookies::ATTEMPT, &fields, response.headers_mut())?;
    Ok(response)
}

pub(super) async fn finish(visit: &Visit) -> Result<Response, Error> {
    let is_answered =
        |attempt: &Params| bool::from(attempt.get("state").as_bytes().ct_eq(visit.query.get("state").as_bytes()));
    let Some(attempt) = visit.jar.read(&cookies::ATTEMPT, &visit.head.headers).filter(is_answered) else {
        return Err(failed("this sign-in has expired, or did not begin in this browser: start again".to_owned()));
    };
    if let Some(code) = visit.query.find("error") {
        let problem = Sanitized::new(visit.query.find("error_description").unwrap_or(code));
        return Err(failed(format!("the identity provider refused the sign-in: {problem}")));
    }
    // The code can be redeemed only once.
    visit.console.service.route_to_tenant(super::next_query(attempt.get("next")).get("tenant")).await?;
    let redeem: Exchange = |client, attempt, query| client.redeem(attempt, query.get("code"), query.get("iss"));
    let token = ask_provider(visit, attempt.clone(), redeem).await?;
    let mut response = super::complete(visit, &token, attempt.get("next")).await?;
    visit.jar.clear(&cookies::ATTEMPT, response.headers_mut());
    Ok(response)
}

/// Runs an exchange with the attempt's provider on a thread that may block.
async fn ask_provider(visit: &Visit, attempt: Params, exchange: Exchange) -> Result<String, Error> {
    let issuer = attempt.get("issuer");
    let client = visit.console.service.sign_in_clients().into_iter().find(|client| client.issuer == issuer);
    let client = client.ok_or_else(|| failed(format!("the console has no client at `{issuer:.200}`: start again")))?;
    let busy = |_| Error::without_reason(Code::ResourceExhausted, "too many sign-ins are in progress: try again");
    let permit = Arc::clone(&visit.console.sign_ins).try_acquire_owned().map_err(busy)?;
    let query = visit.query.clone();
    let exchanged = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        let [redirect_uri, state, nonce, verifier] =
            ["redirect_uri", "state", "nonce", "verifier"].map(|name| attempt.get(name));
        exchange(&client, &Attempt { redirect_uri, state, nonce, verifier }, &query)
    });
    let stopping = |_| Error::without_reason(Code::Unavailable, "the node is stopping: try again");
    exchanged.await.map_err(stopping)?.map_err(|problem| failed(problem.to_string()))
}

fn failed(why: String) -> Error {
    Error::without_reason(Code::Unauthenticated, why)
}
