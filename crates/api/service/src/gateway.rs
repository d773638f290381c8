//! Decides the requests that a gateway forwards, for `ext_authz` and forward-auth.
//!
//! There are two identities. The gateway is the caller: it needs `check`, and selects the tenant. Its user is the subject,
//! and needs no right. If an agent presents the user's token, the user also needs `use` on the agent.
//!
//! INVARIANT: nothing that the user sent is in the headers of the [`Request`]. It is all in [`Forwarded`].

use std::sync::LazyLock;

use http::StatusCode;
use metrics::{Counter, counter};
use portcullis_model::{Contextual, Object, PermissionName, RouteRequest, Routed, Subject, TenantId, Unrouted};
use portcullis_node::{Answer, CheckError, CheckQuery, Decision, Freshness};

use crate::auth::gateway_users::UserCredential;
use crate::call::{Call, CallContext};
use crate::check::Basis;
use crate::{Code, Error, Guarded, Request, Service, error, reason};

/// The header that names the user in an allowed request.
pub const SUBJECT_HEADER: &str = "portcullis-subject";

/// The value of that header on a public route. It is no object's name, and makes every proxy replace the client's value.
const ANONYMOUS: &str = "anonymous";

/// The headers that make an `OPTIONS` request a CORS preflight.
pub const PREFLIGHT_HEADERS: [&str; 2] = ["origin", "access-control-request-method"];

/// The headers with which common frameworks let a client replace the method or the path of its request.
const OVERRIDE_HEADERS: [&str; 5] =
    ["x-http-method-override", "x-http-method", "x-method-override", "x-original-url", "x-rewrite-url"];

/// The values of the metric's label, in the order of [`Verdict`].
const RESULTS: [&str; 7] = ["allow", "public", "deny", "no_route", "ambiguous", "unauthenticated", "error"];

static REQUESTS: LazyLock<[Counter; 7]> =
    LazyLock::new(|| RESULTS.map(|result| counter!("portcullis_gateway_requests_total", "result" => result)));

/// The gateway's own part of a call.
pub struct CheckRouteRequest {
    /// The tenant in the gateway's configuration, or nothing for that of its metadata or its API key.
    pub tenant: String,
}

/// A user's request, as the user sent it.
pub struct Forwarded<'a> {
    /// The host, with or without a port.
    pub host: &'a [u8],
    pub method: &'a [u8],
    /// The path and the query.
    pub target: &'a [u8],
    /// Whether [`is_override`] holds for one of its headers.
    pub has_override: bool,
    /// Whether it has all of [`PREFLIGHT_HEADERS`].
    pub has_preflight_headers: bool,
    pub credential: UserCredential<'a>,
}

/// Why a gateway must not pass a request on.
#[derive(Debug)]
pub struct Rejection {
    /// The status for the user.
    pub status: StatusCode,
    /// The cause. It may name rules and the gateway's rights, so the user gets [`Rejection::body`] instead.
    pub error: Error,
}

#[derive(Clone, Copy)]
enum Verdict {
    Allow,
    Public,
    Deny,
    NoRoute,
    Ambiguous,
    Unauthenticated,
    Error,
}

impl Service {
    /// Returns the user if the route rules and the tenant's data allow its request, or `anonymous` on a public route.
    pub async fn check_route(
        &self,
        mut request: Request<CheckRouteRequest>,
        forwarded: &Forwarded<'_>,
    ) -> Result<Guarded<String>, Rejection> {
        // A gateway copies its user's headers, and a user must not hide its attempts.
        if request.headers.contains_key(portcullis_wire::PURPOSE_HEADER) {
            std::sync::Arc::make_mut(&mut request.headers).remove(portcullis_wire::PURPOSE_HEADER);
        }
        let (call, message) = Call::new(self, request).await.map_err(Rejection::of_gateway)?.split();
        let tenant = portcullis_wire::tenant(&message.tenant).map_err(Error::from)?;
        let rules = call.node.checks().current_routes(&tenant, call.deadline).await;
        let rules = rules.map_err(|problem| call.undecided(&tenant, &problem))?;
        let routed =
            forwarded.parse().and_then(|request| rules.routes(&tenant).ok_or(Unrouted::NoRule)?.resolve(&request));
        let found = match routed {
            Ok(Routed::Public(_)) => {
                REQUESTS[Verdict::Public as usize].increment(1);
                return Ok(
                    call.guard(ANONYMOUS.to_owned(), move |node, _| node.checks().revalidate_routes(&rules, &tenant))
                );
            }
            Ok(Routed::Checked(found)) => Ok(found),
            Err(why) => Err(why),
        };
        // Only a user learns whether a path has a rule.
        let user = self.admit_user(forwarded.credential, &tenant, call.deadline).await.map_err(Rejection::of_user)?;
        let found = found?;
        let subject = user.actor.caller.clone();
        let contextual = match &subject {
            Subject::Object(member) if !user.groups().is_empty() => {
                Contextual::memberships(member, user.groups().iter().cloned())
            }
            Subject::Object(_) | Subject::Userset { .. } | Subject::Wildcard(_) => Contextual::default(),
        };
        let permission = found.route.permission().clone();
        let resource = found.resource;
        let query = CheckQuery { subject, permission, resource, context: <_>::default(), contextual };
        let mut is_allowed = false;
        let mut has_same_rules = false;
        let mut respond = |basis: Basis<'_>, allows: bool| {
            is_allowed = allows;
            // Without a lease nothing is revalidated, and the rules and the data must still be of one version.
            has_same_rules = basis.served.routes(&tenant) == rules.routes(&tenant);
            user.actor.caller.to_string()
        };
        let decided = if let Some(agent) = user.other_party() {
            // Boxed so that it does not enlarge the future of every request.
            Box::pin(decide_with_agent(&call, tenant.clone(), query, agent.subject.clone(), respond)).await?
        } else {
            let respond = |basis: Basis<'_>, answer: &Answer| respond(basis, answer.decision == Decision::Allow);
            self.decide(&call, tenant.clone(), query, Freshness::Linearizable, respond).await?
        };
        if !is_allowed {
            let message =
                "the user lacks the permission that the route rule names, or `use` on its agent: see `route test`"
                    .to_owned();
            return Err(Rejection::new(Verdict::Deny, reason::ACCESS_DENIED.error(message)));
        }
        if !has_same_rules {
            return Err(error::check(&CheckError::Undecided).into());
        }
        REQUESTS[Verdict::Allow as usize].increment(1);
        let node = call.node;
        let deadline = call.deadline;
        Ok(decided.and(move || {
            node.checks().revalidate_routes(&rules, &tenant) && node.auth().revalidate_admission(&user, deadline)
        }))
    }
}

/// Decides the route's check and the user's `use` of the agent at one revision. `respond` learns whether both allow.
async fn decide_with_agent(
    call: &CallContext,
    tenant: TenantId,
    of_route: CheckQuery,
    agent: Object,
    respond: impl FnOnce(Basis<'_>, bool) -> String,
) -> Result<Guarded<String>, Error> {
    let permission = PermissionName::new("use").expect("INVARIANT: the name matches the grammar");
    let of_agent = CheckQuery { permission, resource: agent, ..of_route.clone() };
    let mut failure = None;
    let respond = |basis: Basis<'_>, _: &[CheckQuery], answers: &[Result<Answer, CheckError>]| {
        failure = match answers {
            // A tenant whose schema has no agents lets nobody use one.
            [Ok(_), Err(CheckError::PermissionUnknown { .. })] => None,
            _ => answers.iter().find_map(|answer| answer.as_ref().err()).map(|problem| basis.error(problem)),
        };
        respond(basis, answers.iter().all(|answer| answer.as_ref().is_ok_and(|it| it.decision == Decision::Allow)))
    };
    let decided = call.decide_all((tenant, vec![of_route, of_agent], Freshness::Linearizable), respond).await?;
    failure.map_or(Ok(decided), Err)
}

/// Returns whether an application might take a request's method, path or subject from a client's header with this name.
/// CGI-style servers read `_` and other punctuation as `-`, and a gateway replaces only the exact [`SUBJECT_HEADER`].
pub fn is_override(name: &[u8]) -> bool {
    let fold = |byte: &u8| if byte.is_ascii_alphanumeric() { byte.to_ascii_lowercase() } else { b'-' };
    let reads_as = |known: &str| name.len() == known.len() && name.iter().map(fold).eq(known.bytes());
    OVERRIDE_HEADERS.into_iter().any(reads_as)
        || (reads_as(SUBJECT_HEADER) && !name.eq_ignore_ascii_case(SUBJECT_HEADER.as_bytes()))
}

impl<'a> Forwarded<'a> {
    fn parse(&self) -> Result<RouteRequest<'a>, Unrouted> {
        if self.has_override {
            return Err(Unrouted::Ambiguous("a header overrides its method, its path or its subject"));
        }
        let text = |bytes: &'a [u8]| str::from_utf8(bytes).map_err(|_| Unrouted::Ambiguous("it is not UTF-8"));
        let request = RouteRequest::parse(text(self.host)?, text(self.method)?, text(self.target)?)?;
        Ok(if self.has_preflight_headers { request.with_preflight_headers() } else { request })
    }
}

impl Rejection {
    /// Returns the text for the user: the reason, and the message if it reveals nothing about the tenant.
    pub fn body(&self) -> String {
        let reason = self.error.details().reason.as_deref().unwrap_or("INTERNAL");
        let is_of_setup = ["INVALID_FIELD", "HOST_NOT_ALLOWED", "GATEWAY_NOT_CONFIGURED"].contains(&reason);
        if is_of_setup || self.status == StatusCode::UNAUTHORIZED {
            format!("{reason}: {}\n", self.error)
        } else {
            format!("{reason}\n")
        }
    }

    /// Returns whether the cause lies in this node, so that the gateway should ask another.
    pub fn is_of_node(&self) -> bool {
        let details = self.error.details();
        matches!(details.code, Code::Unavailable | Code::DeadlineExceeded | Code::Internal)
            || details.reason.as_deref() == Some("GATEWAY_NOT_CONFIGURED")
    }

    fn new(verdict: Verdict, error: Error) -> Self {
        REQUESTS[verdict as usize].increment(1);
        let status = match (verdict, error.details().code) {
            (Verdict::Unauthenticated, _) => StatusCode::UNAUTHORIZED,
            (Verdict::Allow | Verdict::Public | Verdict::Deny | Verdict::NoRoute | Verdict::Ambiguous, _) => {
                StatusCode::FORBIDDEN
            }
            (Verdict::Error, Code::Unavailable | Code::DeadlineExceeded) => StatusCode::SERVICE_UNAVAILABLE,
            (Verdict::Error, Code::ResourceExhausted) => StatusCode::TOO_MANY_REQUESTS,
            (Verdict::Error, _) => StatusCode::INTERNAL_SERVER_ERROR,
        };
        Self { status, error }
    }

    /// The user cannot correct the gateway's credential or rights, so those failures are server errors.
    fn of_gateway(error: Error) -> Self {
        match error.details().code {
            Code::Unauthenticated | Code::PermissionDenied | Code::ResourceExhausted => {
                reason::GATEWAY_NOT_AUTHORIZED.error(error.to_string()).into()
            }
            _ => error.into(),
        }
    }

    fn of_user(error: Error) -> Self {
        match error.details().code {
            Code::Unauthenticated => Self::new(Verdict::Unauthenticated, error),
            Code::PermissionDenied => Self::new(Verdict::Deny, reason::ACCESS_DENIED.error(error.to_string())),
            _ => error.into(),
        }
    }
}

impl From<Error> for Rejection {
    fn from(error: Error) -> Self {
        Self::new(Verdict::Error, error)
    }
}

impl From<Unrouted> for Rejection {
    fn from(why: Unrouted) -> Self {
        let (verdict, reason) = match why {
            Unrouted::NoRule | Unrouted::Resource(..) => (Verdict::NoRoute, "ROUTE_NOT_FOUND"),
            _ => (Verdict::Ambiguous, "REQUEST_AMBIGUOUS"),
        };
        Self::new(verdict, reason::named(Code::PermissionDenied, reason, why.to_string()))
    }
}
