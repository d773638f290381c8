//! Signing in and out.

mod oidc;
mod picker;
mod sign_outs;

use axum::http::StatusCode;
use axum::response::Response;
use maud::{Html, html};
use portcullis_identity::api_key;
use portcullis_service::{Error, error};

use crate::params::{self, Params};
use crate::session::Session;
use crate::ui::{self, Tone};
use crate::visit::Visit;
use crate::{HOME, Page, SIGN_OUT, cookies, failure, layout, wording};
pub(crate) use sign_outs::SignOuts;

const SIGN_IN: &str = "/ui/sign-in";

/// A request that needs no verified session.
#[derive(Clone, Copy)]
pub(crate) enum SessionAction {
    Choose,
    Submit,
    LeaveForProvider,
    ReturnFromProvider,
    SignOut,
}

impl SessionAction {
    pub(crate) fn of(visit: &Visit) -> Option<Self> {
        match (visit.is_post(), visit.head.uri.path()) {
            (false, SIGN_IN) => Some(Self::Choose),
            (true, SIGN_IN) => Some(Self::Submit),
            (false, oidc::START) => Some(Self::LeaveForProvider),
            (false, oidc::CALLBACK) => Some(Self::ReturnFromProvider),
            (true, SIGN_OUT) => Some(Self::SignOut),
            _ => None,
        }
    }

    pub(crate) async fn run(self, visit: &Visit) -> Response {
        let result = match self {
            Self::Choose => Ok(choose(visit).await),
            Self::Submit => submit(visit).await,
            Self::LeaveForProvider => oidc::start(visit).await,
            Self::ReturnFromProvider => oidc::finish(visit).await,
            Self::SignOut => sign_out(visit).await,
        };
        result.unwrap_or_else(|error| failure::signed_out(&visit.prefix, Some(visit), &error))
    }
}

/// Sends a visitor without a valid session to the sign-in page. `ended` says why a session is no longer valid.
pub(crate) fn require(visit: &Visit, ended: Option<&Error>) -> Response {
    let next = if visit.is_post() {
        params::url(HOME, &[("tenant", visit.query.get("tenant"))])
    } else {
        visit.target().to_owned()
    };
    let url = visit.url(SIGN_IN, &[("next", if next == HOME { "" } else { next.as_str() })]);
    let mut response = if visit.is_post() && visit.is_scripted() {
        // Leaving the page would lose what the user has typed.
        let text = html! { "Your session has ended. Copy what you typed, then " a href=(url) { "sign in again" } "." };
        failure::fragment(StatusCode::UNAUTHORIZED, ui::notice(Tone::Bad, &text), "")
    } else {
        visit.redirect(&url)
    };
    if let Some(error) = ended {
        visit.jar.clear(&cookies::SESSION, response.headers_mut());
        visit.leave_message(
            Tone::Warn,
            &format!("Your session has ended: {}", wording::message(error)),
            response.headers_mut(),
        );
    }
    response
}

async fn choose(visit: &Visit) -> Response {
    let next = next_page(visit.query.get("next"));
    let action = visit.url(SIGN_IN, &[("next", next)]);
    let page = if visit.console.service.requires_credentials() {
        Page::new("Sign in", credentials(visit, &action, next))
    } else {
        let lead = "This cluster does not authenticate callers, so you can act as anyone.";
        Page::new("Choose a user", picker::render(visit, &action).await).lead(lead)
    };
    layout::signed_out(&visit.prefix, Some(visit), &page)
}

fn credentials(visit: &Visit, action: &str, next: &str) -> Html {
    let clients = visit.console.service.sign_in_clients();
    html! {
        @for client in &clients {
            a.button.primary href=(visit.url(oidc::START, &[("issuer", &client.issuer), ("next", next)])) {
                "Continue with " (client.name)
            }
        }
        @if !clients.is_empty() { p.divider { "or" } }
        form.stack method="post" action=(action) {
            (ui::field("API key", "key", "").kind("password").placeholder("pcl_…").required())
            (ui::submit("Sign in with the key", if clients.is_empty() { Tone::Info } else { Tone::Neutral }))
        }
    }
}

async fn submit(visit: &Visit) -> Result<Response, Error> {
    let is_secured = visit.console.service.requires_credentials();
    let credential = visit.form.get(if is_secured { "key" } else { "subject" });
    if is_secured && !credential.starts_with(api_key::PREFIX) {
        return Err(error::invalid(
            "key",
            &format!("an API key begins with `{}`: paste the whole key", api_key::PREFIX),
        ));
    }
    if !is_secured {
        portcullis_wire::field::<portcullis_model::Object>("subject", credential).map_err(error::field)?;
    }
    complete(visit, credential, visit.query.get("next")).await
}

/// Verifies a credential, and begins a session with it.
async fn complete(visit: &Visit, credential: &str, next: &str) -> Result<Response, Error> {
    let next = next_page(next);
    let query = next_query(next);
    let mut session = Session::begin(visit, credential)?;
    session.subject = session.verify(visit, query.get("tenant")).await?.subject;
    let mut response = visit.redirect(&visit.url(next, &[]));
    session.write(visit, response.headers_mut())?;
    tracing::info!(subject = session.subject, "signed in to the console");
    Ok(response)
}

async fn sign_out(visit: &Visit) -> Result<Response, Error> {
    let mut response = visit.redirect(&visit.url(SIGN_IN, &[]));
    if let Some(session) = Session::read(visit) {
        session.check_csrf(visit)?;
        // The cookie goes in any case, because the user may be about to leave a shared computer.
        if let Err(error) = session.end(visit).await {
            let text = format!(
                "This browser is signed out, but the cluster did not confirm it, so a copy of the session may work until it expires: {}",
                wording::message(&error)
            );
            visit.leave_message(Tone::Warn, &text, response.headers_mut());
        }
        visit.jar.clear(&cookies::SESSION, response.headers_mut());
    }
    Ok(response)
}

fn next_query(given: &str) -> Params {
    Params::parse(next_page(given).split_once('?').unwrap_or_default().1.as_bytes())
}

/// Returns the page to open after the sign-in. It is always one of the console's, whatever the link says.
fn next_page(given: &str) -> &str {
    let path = given.split('?').next().unwrap_or_default();
    let is_page = crate::pages::find(false, path).is_some() && given.bytes().all(|byte| byte.is_ascii_graphic());
    if is_page { given } else { HOME }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sign_in_leads_only_to_a_page_of_the_console() {
        assert_eq!(next_page("/ui/tenants?tenant=a"), "/ui/tenants?tenant=a");
        for other in
            ["", "https://other.test/ui/", "//other.test", "/ui/../metrics", "/ui/\\other.test", "/ui/tenants?a\nb"]
        {
            assert_eq!(next_page(other), HOME, "{other}");
        }
    }
}
