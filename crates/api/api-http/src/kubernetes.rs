//! The authorization webhook of the Kubernetes API server. `docs/integrate/kubernetes-authorization.md` describes the mapping.

mod reach;
mod review;

use std::time::Duration;

use axum::extract::Request;
use axum::http::{HeaderValue, Uri};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use portcullis_service::{Answer, Decision, DelegatedCheck, error};
use portcullis_transport::{decide_until_current, may_send_response};
use serde_json::{Value, json};

use crate::authzen::Caller;
use crate::failure::Failure;
use crate::tenant::split_tenant;
use crate::{Api, JSON, body};
use review::Review;

/// The path under which calls are counted.
pub(crate) const METHOD: &str = "/kubernetes/authorize";

/// Returns the cluster in a path of the form `/kubernetes/CLUSTER/authorize`, and whether `/strict` follows.
pub(crate) fn cluster_in(path: &str) -> Option<(&str, bool)> {
    match path.strip_prefix("/kubernetes/")?.split_once('/')? {
        (cluster, "authorize") => Some((cluster, false)),
        (cluster, "authorize/strict") => Some((cluster, true)),
        _ => None,
    }
}

/// Returns the name under which the calls of the webhook are counted.
pub fn kubernetes_method() -> portcullis_wire::MethodName {
    portcullis_wire::MethodName { service: "kubernetes".to_owned(), method: "authorize".to_owned(), streams: false }
}

/// Converts the parameter `timeout`, which the API server adds to every call, to the header that the service layer reads.
pub(crate) fn convert_timeout(request: &mut Request) -> Result<(), Failure> {
    let Some(given) = request.uri().query().and_then(|query| query.strip_prefix("timeout=")) else { return Ok(()) };
    let invalid = || error::invalid("timeout", "it must be the only parameter, and a duration such as `3s` or `500ms`");
    let millis = go_duration(given).ok_or_else(invalid)?.as_millis();
    let timeout = HeaderValue::try_from(format!("{millis}m")).expect("INVARIANT: a number is printable ASCII");
    let path = Uri::try_from(request.uri().path()).expect("INVARIANT: the path of a URI is a URI");
    request.headers_mut().insert("grpc-timeout", timeout);
    *request.uri_mut() = path;
    Ok(())
}

pub(crate) async fn call(api: &Api, request: Request) -> Result<Response, Failure> {
    let (mut head, body) = request.into_parts();
    body::content_type(&head.headers, &[JSON])?;
    let (cluster, is_strict) = cluster_in(split_tenant(head.uri.path()).1).unwrap_or_default();
    let cluster = cluster.to_owned();
    let (body, _charge) = api.budget.read(&head.headers, body).await?;
    let caller = Caller { headers: head.headers.into(), connection: head.extensions.remove(), message: () };
    let decide = || decide(api, caller.clone(), cluster.clone(), is_strict, body.clone());
    decide_until_current(decide, |response: &Response| may_send_response(response.extensions())).await
}

async fn decide(api: &Api, caller: Caller, cluster: String, is_strict: bool, body: Bytes) -> Result<Response, Failure> {
    let Review { version, checks } =
        api.budget.convert(body.len(), move || Review::parse(&cluster, is_strict, &body)).await?;
    let main = &checks.main;
    let description = format!("`{}` on `{}` for `{}`", main.permission, main.resource, main.subject);
    let message = DelegatedCheck { tenant: String::new(), checks };
    let request = portcullis_service::Request { headers: caller.headers, connection: caller.connection, message };
    let respond = |answer: Answer| {
        let review =
            json!({"apiVersion": version, "kind": "SubjectAccessReview", "status": status(&answer, &description)});
        crate::json(review.to_string())
    };
    Ok(api.service.check_delegated(request).await?.map(respond).into_response())
}

/// Builds an error response as a Kubernetes `Status`, whose message the API server passes on.
pub(crate) fn failed(failure: &Failure) -> Response {
    let message = format!("Portcullis: {}", failure.message());
    let code = failure.http.as_u16();
    let status = json!({"apiVersion": "v1", "kind": "Status", "status": "Failure", "message": message, "code": code});
    failure.respond_with(&status)
}

/// Without `denied`, a review that is not allowed means "no opinion", and the next authorizer decides.
fn status(answer: &Answer, description: &str) -> Value {
    match (&answer.decision, &answer.grant) {
        _ if answer.locked => {
            let reason = format!("Portcullis: a lock or a deactivation denies {description}");
            json!({"allowed": false, "denied": true, "reason": reason})
        }
        (Decision::Allow, Some(grant)) => json!({"allowed": true, "reason": format!("Portcullis: grant `{grant}`")}),
        (Decision::Allow, None) => json!({"allowed": true, "reason": "Portcullis: allowed by the schema"}),
        (Decision::Deny | Decision::Conditional(_), _) => {
            json!({"allowed": false, "reason": format!("Portcullis: nothing allows {description}")})
        }
    }
}

/// Parses a duration of less than a minute as Go prints it. The API server allows at most 30 seconds.
fn go_duration(text: &str) -> Option<Duration> {
    let seconds = match text.strip_suffix("ms") {
        Some(millis) => millis.parse::<f64>().ok()? / 1_000.0,
        None => text.strip_suffix('s')?.parse().ok()?,
    };
    Duration::try_from_secs_f64(seconds).ok().filter(|duration| *duration < Duration::from_mins(1))
}
