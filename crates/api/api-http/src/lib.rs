//! The HTTP adapters: the JSON API by the Connect protocol, the routes of SpiceDB's gateway and of OpenFGA, and AuthZEN.
//!
//! This crate is internal to Portcullis and has no stable API. The first three adapters are derived from the protobuf
//! descriptors and call the gRPC services in process, so a new RPC needs no code here. AuthZEN and the usual
//! `Check` call the service layer.
//!
//! INVARIANT: a converted response keeps the extensions of the gRPC response, which hold its revalidation, and a
//! streamed message leaves in the poll that produced it.

mod authzen;
mod body;
mod browser;
mod codec;
mod envelope;
mod failure;
mod forward_auth;
mod idp;
mod kubernetes;
mod metadata;
mod methods;
mod openapi;
mod openfga;
mod route;
mod tenant;
mod transcode;

use std::pin::pin;
use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::header::{ALLOW, CACHE_CONTROL, CONTENT_TYPE, X_CONTENT_TYPE_OPTIONS};
use axum::http::{HeaderName, HeaderValue, Method, StatusCode};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures::future::BoxFuture;
use portcullis_service::{Service, reason};
use portcullis_transport::{HttpHandler, MeasuredCall, Replacement};
use tonic::service::Routes;

pub use authzen::authzen_methods;
pub use browser::Hosts;
pub use forward_auth::forward_auth_method;
pub use idp::idp_methods;
pub use kubernetes::kubernetes_method;

use body::Budget;
use failure::{Failure, Style};
use route::{Route, Target};

const REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");
const JSON: &str = "application/json";
/// The paths of checks, which skip the router. No other route begins with one of these.
const API_PREFIXES: [&str; 5] = ["/t/", "/portcullis.v1.", "/access/", "/v1/", "/stores/"];

struct Api {
    service: Service,
    grpc: Routes,
    hosts: Hosts,
    budget: Budget,
}

struct Handler {
    api: Arc<Api>,
    /// The routes that are not APIs, with the APIs as their fallback.
    router: Router,
}

/// Returns a handler that serves `others`, and the HTTP APIs on every other path. `grpc` must contain the services of both
/// gRPC APIs.
pub fn handler(others: Router, service: Service, grpc: Routes, hosts: Hosts) -> Arc<dyn HttpHandler> {
    let api = Arc::new(Api { service, grpc: grpc.prepare(), hosts, budget: Budget::default() });
    let fallback = async |State(api): State<Arc<Api>>, request: Request| serve(&api, request).await;
    let router = others.merge(Router::new().fallback(fallback).with_state(Arc::clone(&api)));
    Arc::new(Handler { api, router })
}

impl HttpHandler for Handler {
    fn call(&self, request: Request) -> BoxFuture<'_, Response> {
        let path = request.uri().path();
        if request.method() == Method::POST && API_PREFIXES.iter().any(|prefix| path.starts_with(prefix)) {
            serve(&self.api, request)
        } else {
            self.router.call(request)
        }
    }
}

fn serve(api: &Api, request: Request) -> BoxFuture<'_, Response> {
    Box::pin(respond(api, request))
}

async fn respond(api: &Api, request: Request) -> Response {
    let id = request.headers().get(REQUEST_ID).cloned();
    let mut response = match Route::of(request.uri().path()) {
        Ok(route) => {
            let style = route.target.style();
            let mut response = api.answer(route, request).await.unwrap_or_else(|failure| failure.respond(style));
            // A response without extensions has no guard.
            if !response.extensions().is_empty() {
                response.extensions_mut().insert(Replacement(match style {
                    Style::Connect => |status| Failure::from(status).respond(Style::Connect),
                    Style::Gateway => |status| Failure::from(status).respond(Style::Gateway),
                    Style::OpenFga => |status| Failure::from(status).respond(Style::OpenFga),
                }));
            }
            response
        }
        Err((failure, style)) => failure.respond(style),
    };
    let headers = response.headers_mut();
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.extend(id.map(|id| (REQUEST_ID, id)));
    response
}

impl Api {
    fn backend(&self) -> transcode::Backend<'_> {
        transcode::Backend { grpc: &self.grpc, budget: &self.budget, service: Some(&self.service) }
    }

    async fn answer(&self, route: Route, mut request: Request) -> Result<Response, Failure> {
        if let Target::ForwardAuth(endpoint) = route.target {
            return Ok(Box::pin(forward_auth::call(self, endpoint, route.tenant.as_ref(), request)).await);
        }
        let host = self.hosts.admit(request.headers())?;
        if matches!(route.target, Target::Idp) {
            return Ok(Box::pin(idp::call(self, &host, request)).await);
        }
        if matches!(route.target, Target::OpenFga) {
            return Box::pin(openfga::call(self, request)).await;
        }
        let method = route.target.http_method();
        if request.method() != method {
            let message = format!("this route does not accept {}: use {method}", request.method());
            let failure = if route.target.style() == Style::Gateway {
                Failure::from(tonic::Status::unimplemented(message))
            } else {
                Failure::new(reason::METHOD_NOT_ALLOWED, message).with_http(StatusCode::METHOD_NOT_ALLOWED)
            };
            let response = failure.respond(route.target.style());
            return Ok(([(ALLOW, method.as_str())], response).into_response());
        }
        route.prepare(&mut request)?;
        match route.target {
            Target::Method(method, style) => Box::pin(transcode::call(self.backend(), method, style, request)).await,
            Target::Authzen(endpoint) => {
                let measured = MeasuredCall::begin(endpoint.path(), request.headers());
                measured.run(pin!(authzen::call(self, endpoint, request)), Failure::code_of).await
            }
            Target::Kubernetes => {
                let measured = MeasuredCall::begin(kubernetes::METHOD, request.headers());
                let answered = measured.run(Box::pin(kubernetes::call(self, request)).as_mut(), Failure::code_of).await;
                Ok(answered.unwrap_or_else(|failure| kubernetes::failed(&failure)))
            }
            Target::ForwardAuth(_) => unreachable!("INVARIANT: it was answered above"),
            Target::Idp | Target::OpenFga => unreachable!("INVARIANT: these routes were served above"),
            Target::AuthzenDiscovery => Ok(authzen::discovery(&host, &request)),
            Target::OpenApi => Ok(json(body::blocking(openapi::document).await)),
        }
    }
}

fn json(body: impl Into<Bytes>) -> Response {
    let mut response = Response::new(body.into().into());
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(JSON));
    response
}
