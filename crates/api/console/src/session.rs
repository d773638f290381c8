//! Sessions. The cookie holds the credential, which the service verifies on every request. The cluster stores only sign-outs.

use std::time::Duration;

use axum::http::header::AUTHORIZATION;
use axum::http::{HeaderMap, HeaderName, HeaderValue};
use portcullis_model::Timestamp;
use portcullis_service::{Code, Error, Request, SessionId, SessionUser, error};
use portcullis_wire::v1;
use subtle::ConstantTimeEq;

use crate::cookies::{self, random_token};
use crate::visit::Visit;

/// The form field that holds the CSRF token.
pub(crate) const CSRF: &str = "_csrf";
const ACTING_AS: HeaderName = HeaderName::from_static("portcullis-as");
/// Outlasts an election, and keeps a page from hanging without a majority.
const VERIFY_TIMEOUT: Duration = Duration::from_secs(4);
const END_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct Session {
    /// The user, as of the sign-in.
    pub(crate) subject: String,
    pub(crate) csrf: String,
    /// An API key or a token; without authentication, the subject to act as.
    credential: HeaderValue,
    began: Timestamp,
}

impl Session {
    /// Returns a session that has not been verified yet.
    pub(crate) fn begin(visit: &Visit, credential: &str) -> Result<Self, Error> {
        let service = &visit.console.service;
        let (field, credential) = if service.requires_credentials() {
            ("key", format!("Bearer {credential}"))
        } else {
            ("subject", credential.to_owned())
        };
        let credential = HeaderValue::try_from(credential).ok().filter(|value| value.to_str().is_ok());
        let credential =
            credential.ok_or_else(|| error::invalid(field, "it has characters outside printable ASCII: check it"))?;
        Ok(Self { subject: String::new(), csrf: random_token(), credential, began: service.wall_time() })
    }

    pub(crate) fn read(visit: &Visit) -> Option<Self> {
        let fields = visit.jar.read(&cookies::SESSION, &visit.head.headers)?;
        Some(Self {
            subject: fields.get("subject").to_owned(),
            csrf: fields.get("csrf").to_owned(),
            credential: fields.find(header(visit).as_str())?.parse().ok()?,
            began: Timestamp(fields.get("began").parse().ok()?),
        })
    }

    pub(crate) fn write(&self, visit: &Visit, response: &mut HeaderMap) -> Result<(), Error> {
        let header = header(visit);
        let began = self.began.0.to_string();
        let credential = (header.as_str(), self.credential.to_str().unwrap_or_default());
        let fields = [("subject", self.subject.as_str()), ("csrf", &self.csrf), credential, ("began", &began)];
        visit.jar.write(&cookies::SESSION, &fields, response)
    }

    pub(crate) async fn verify(&self, visit: &Visit, tenant: &str) -> Result<SessionUser, Error> {
        let request = self.request(visit, v1::WhoAmIRequest { tenant: tenant.to_owned() }, VERIFY_TIMEOUT);
        visit.console.service.verify_session(request, self.id()).await
    }

    /// Ends the session on every node.
    pub(crate) async fn end(&self, visit: &Visit) -> Result<(), Error> {
        if !visit.console.sign_outs.admit(&self.subject, self.began, visit.console.service.wall_time()) {
            let message = "you have signed out too often within a minute";
            return Err(Error::without_reason(Code::ResourceExhausted, message));
        }
        Box::pin(visit.console.service.end_session(self.request(visit, (), END_TIMEOUT), self.id())).await
    }

    fn id(&self) -> SessionId<'_> {
        SessionId { subject: &self.subject, began: self.began }
    }

    pub(crate) fn check_csrf(&self, visit: &Visit) -> Result<(), Error> {
        if !visit.is_post() || bool::from(visit.form.get(CSRF).as_bytes().ct_eq(self.csrf.as_bytes())) {
            return Ok(());
        }
        let message = "this form belongs to another session, so nothing was changed: reload the page";
        Err(Error::without_reason(Code::PermissionDenied, message))
    }

    /// Returns a request with the user's credential. No header of the browser's request reaches the service.
    pub(crate) fn request<M>(&self, visit: &Visit, message: M, timeout: Duration) -> Request<M> {
        Request { headers: self.headers(visit, timeout).into(), connection: visit.connection().cloned(), message }
    }

    fn headers(&self, visit: &Visit, timeout: Duration) -> HeaderMap {
        let timeout =
            HeaderValue::try_from(format!("{}m", timeout.as_millis())).expect("INVARIANT: a number is printable");
        HeaderMap::from_iter([
            (header(visit), self.credential.clone()),
            (HeaderName::from_static("grpc-timeout"), timeout),
        ])
    }
}

/// Returns whether a failure to verify a session means that it has ended, rather than that the node cannot tell.
pub(crate) fn has_ended(error: &Error) -> bool {
    let details = error.details();
    matches!(details.code, Code::Unauthenticated | Code::PermissionDenied)
        || details.reason.as_deref() == Some("TOO_MANY_FAILURES")
}

/// Returns the header that identifies callers to this node. The cookie names it too, so a session from before
/// authentication was enabled is not read.
fn header(visit: &Visit) -> HeaderName {
    if visit.console.service.requires_credentials() { AUTHORIZATION } else { ACTING_AS }
}
