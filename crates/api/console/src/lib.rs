//! The web console: server-rendered pages over the service layer.
//!
//! This crate is internal to Portcullis and has no stable API. A session is an encrypted cookie that holds the user's
//! own credential, so it works at every node. A page is a function from a [`Context`] to a [`Reply`].
//!
//! INVARIANT: every call to the service presents the user's credential, and nothing that it returns is cached. This crate
//! cannot name the node, so it has no other way to data.
//!
//! INVARIANT: only `POST` writes, and only with the session's CSRF token. Templates escape every value.

mod assets;
mod context;
mod cookies;
mod failure;
mod layout;
mod notices;
mod pages;
mod params;
mod prefix;
mod reply;
mod serve;
mod session;
mod sign_in;
mod times;
mod ui;
mod visit;
mod warnings;
mod wording;

use std::sync::Arc;

use axum::Router;
use axum::extract::State;
use axum::http::HeaderMap;
use axum::response::Redirect;
use axum::routing::{any, get};
use futures::future::BoxFuture;
// Linking it lets this crate reuse its compiled copies of the service's futures.
use portcullis_api_grpc as _;
use portcullis_service::Service;
use tokio::sync::Semaphore;

use context::Context;
use pages::Route;
use prefix::Prefix;
use reply::{Outcome, Page, Reply};
use sign_in::SignOuts;

const HOME: &str = "/ui/";
const SIGN_OUT: &str = "/ui/sign-out";
/// The maximum number of concurrent requests to identity providers.
const SIGN_INS_MAX: usize = 16;

/// The listener that serves the console.
pub trait Listener: Send + Sync {
    /// Returns why a request with this `Host` and `Origin` may not be served, if it may not.
    fn refusal(&self, headers: &HeaderMap) -> Option<String>;

    /// Returns what the monitoring routes show to a caller with these headers, or to anyone.
    fn health(&self, headers: Option<HeaderMap>) -> BoxFuture<'_, Health>;
}

/// What a node reports about itself without a majority.
pub struct Health {
    /// Why the node is not ready, if it is not.
    pub unready: Option<String>,
    /// The document of `/status`, if the caller may see it.
    pub status: Option<serde_json::Value>,
}

struct Console {
    service: Service,
    listener: Box<dyn Listener>,
    sign_ins: Arc<Semaphore>,
    sign_outs: SignOuts,
}

/// Returns the routes under `/ui/`, and a redirect to them from `/`.
pub fn router(service: Service, listener: Box<dyn Listener>) -> Router {
    let sign_ins = Arc::new(Semaphore::new(SIGN_INS_MAX));
    let console = Console { service, listener, sign_ins, sign_outs: SignOuts::default() };
    let home = get(|State(console): State<Arc<Console>>, headers: HeaderMap| async move {
        Redirect::temporary(&Prefix::of(&console, &headers).unwrap_or_default().before(HOME))
    });
    let serve = any(serve::serve);
    Router::new()
        .route("/", home.clone())
        .route("/ui", home)
        .route(HOME, serve.clone())
        .route("/ui/{*path}", serve)
        .with_state(Arc::new(console))
}
