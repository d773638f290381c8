//! What a page knows about its request and its user.

use std::time::Duration;

use axum::http::HeaderMap;
use axum::http::header::AUTHORIZATION;
use portcullis_model::parse;
use portcullis_service::{Error, Request, Service, SessionUser, error};
use portcullis_wire::{self as wire, v1};

use crate::Health;
use crate::notices::Notices;
use crate::session::Session;
use crate::visit::Visit;

/// The form field that holds the idempotency key.
pub(crate) const KEY: &str = "_key";
const DEFAULT_TENANT: &str = "default";
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct Context {
    pub(crate) service: Service,
    pub(crate) tenant: String,
    /// The signed-in user.
    pub(crate) subject: String,
    /// Why the session could not be verified. The page must then not call the service.
    pub(crate) unavailable: Option<Error>,
    pub(crate) session: Session,
    pub(crate) visit: Visit,
    /// `None` if they were not read for this page.
    pub(crate) notices: Option<Notices>,
    rights: Vec<&'static str>,
}

impl Context {
    pub(crate) fn new(visit: Visit, session: Session, verified: Result<SessionUser, Error>) -> Self {
        let (SessionUser { subject, tenant, rights }, unavailable) = match verified {
            Ok(user) => (user, None),
            Err(error) => {
                let tenant = Some(visit.query.get("tenant")).filter(|tenant| !tenant.is_empty());
                let tenant = tenant.unwrap_or(DEFAULT_TENANT).to_owned();
                (SessionUser { subject: session.subject.clone(), tenant, rights: Vec::new() }, Some(error))
            }
        };
        Self {
            service: visit.console.service.clone(),
            tenant,
            subject,
            unavailable,
            session,
            visit,
            notices: None,
            rights,
        }
    }

    /// Returns a request with the user's credential.
    pub(crate) fn request<M>(&self, message: M) -> Request<M> {
        self.request_within(message, CALL_TIMEOUT)
    }

    pub(crate) fn request_within<M>(&self, message: M, timeout: Duration) -> Request<M> {
        self.session.request(&self.visit, message, timeout)
    }

    /// Returns the form's reason and idempotency key, so that a form that is sent twice acts once.
    pub(crate) fn options(&self) -> v1::WriteOptions {
        let reason = self.param("reason").to_owned();
        let idempotency_key = self.param(KEY).to_owned();
        v1::WriteOptions { reason, idempotency_key, ..Default::default() }
    }

    /// Returns whether the user has a right over the tenant. This only decides what is shown; the service authorizes.
    pub(crate) fn may(&self, right: &str) -> bool {
        self.rights.contains(&right)
    }

    /// Returns a field of the form or else of the query, or an empty string.
    pub(crate) fn raw(&self, name: &str) -> &str {
        self.visit.form.find(name).or_else(|| self.visit.query.find(name)).unwrap_or_default()
    }

    /// Like [`Context::raw`], without surrounding whitespace.
    pub(crate) fn param(&self, name: &str) -> &str {
        self.raw(name).trim()
    }

    /// Returns every value of a repeated field.
    pub(crate) fn params(&self, name: &str) -> Vec<String> {
        let fields = self.visit.form.pairs().chain(self.visit.query.pairs());
        fields.filter(|(given, _)| *given == name).map(|(_, value)| value.trim().to_owned()).collect()
    }

    pub(crate) fn required(&self, name: &str) -> Result<&str, Error> {
        Some(self.param(name))
            .filter(|value| !value.is_empty())
            .ok_or_else(|| error::invalid(name, "a value is required"))
    }

    pub(crate) fn duration(&self, name: &str) -> Result<Option<wire::Duration>, Error> {
        let Ok(text) = self.required(name) else { return Ok(None) };
        let duration = parse::duration(text).map_err(|problem| error::invalid(name, &problem.to_string()))?;
        let too_long = |_| error::invalid(name, &format!("`{text}` is too long: give a shorter duration"));
        wire::Duration::try_from(duration).map(Some).map_err(too_long)
    }

    pub(crate) fn path(&self) -> &str {
        self.visit.head.uri.path()
    }

    /// Returns the URL of a page in this tenant. Empty fields are left out.
    pub(crate) fn url(&self, path: &str, fields: &[(&str, &str)]) -> String {
        self.visit.url(path, &[fields, &[("tenant", self.tenant_in_urls())]].concat())
    }

    /// Returns this page's URL with one field changed.
    pub(crate) fn url_with(&self, name: &str, value: &str) -> String {
        let others = self.visit.query.pairs().filter(|(given, _)| *given != name);
        self.visit.url(self.path(), &others.chain([(name, value)]).collect::<Vec<_>>())
    }

    /// Returns the tenant that links must name, or an empty string.
    pub(crate) fn tenant_in_urls(&self) -> &str {
        if self.tenant == DEFAULT_TENANT { self.visit.query.get("tenant") } else { &self.tenant }
    }

    /// Returns the node's own health. It includes the status if callers are not authenticated, or if the form's field
    /// `monitoring_token` holds that token.
    pub(crate) async fn health(&self) -> Health {
        let token = Some(self.visit.form.get("monitoring_token")).filter(|token| !token.is_empty());
        let bearer = token.and_then(|token| format!("Bearer {token}").parse().ok());
        let headers = bearer.map(|bearer| HeaderMap::from_iter([(AUTHORIZATION, bearer)]));
        let headers = headers.or_else(|| (!self.service.requires_credentials()).then(HeaderMap::new));
        self.visit.console.listener.health(headers).await
    }
}
