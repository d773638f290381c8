//! The HTTP listener: liveness, readiness and metrics.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::routing::get;
use metrics_exporter_prometheus::PrometheusHandle;
use portcullis_consensus::LeaseStatus;
use portcullis_node::{Node, TypeErased};
use portcullis_service::{Code, Request, Service};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::{ready, replication, tenant_metrics};

/// Timeout for authorizing a metrics request.
const ADMITTED_WITHIN: Duration = Duration::from_secs(1);

#[derive(Clone)]
struct Watched {
    node: TypeErased<Arc<Node>>,
    service: Service,
    metrics: PrometheusHandle,
    stopping: watch::Receiver<bool>,
}

pub(crate) fn router(
    node: &Arc<Node>,
    service: Service,
    metrics: PrometheusHandle,
    stopping: watch::Receiver<bool>,
) -> Router {
    Router::new()
        .route("/livez", get(|| async { "ok\n" }))
        .route("/readyz", get(ready))
        .route("/metrics", get(show_metrics))
        .with_state(Watched { node: Arc::clone(node).into(), service, metrics, stopping })
}

async fn ready(State(watched): State<Watched>) -> (StatusCode, String) {
    match ready::look(&watched.node, &watched.stopping).await {
        Ok(()) => (StatusCode::OK, "ok\n".to_owned()),
        Err(why) => (StatusCode::SERVICE_UNAVAILABLE, format!("{why}\n")),
    }
}

/// Serves the metrics to callers with `read` on the `system` tenant.
async fn show_metrics(State(watched): State<Watched>, headers: HeaderMap) -> Result<String, (StatusCode, String)> {
    let request = Request { headers, connection: None, message: () };
    let admitted = watched.service.authorize_monitoring(&request, Instant::now() + ADMITTED_WITHIN).await;
    admitted.map_err(|error| {
        let code = match error.details().code {
            Code::Unauthenticated => StatusCode::UNAUTHORIZED,
            Code::PermissionDenied => StatusCode::FORBIDDEN,
            _ => StatusCode::SERVICE_UNAVAILABLE,
        };
        (code, format!("{error}\n"))
    })?;
    Ok(metrics(&watched.node, &watched.metrics))
}

fn metrics(node: &Node, recorded: &PrometheusHandle) -> String {
    let status = node.group_status();
    let group = node.group_id().to_string();
    let gauge = |name: &'static str, value: u64| {
        #[expect(clippy::cast_precision_loss, reason = "a gauge is a float, and exact up to 2^53")]
        metrics::gauge!(name, "group" => group.clone()).set(value as f64);
    };
    gauge("portcullis_raft_term", status.term);
    gauge("portcullis_raft_is_leader", u64::from(status.leads));
    gauge("portcullis_raft_last_log_index", status.last_log.unwrap_or(0));
    gauge("portcullis_raft_purged_index", status.purged.unwrap_or(0));
    gauge("portcullis_applied_revision", status.applied.unwrap_or(0));
    gauge("portcullis_disk_free_bytes", node.disk_free_bytes().unwrap_or(0));
    gauge("portcullis_resident_bytes", node.resident_bytes());
    gauge("portcullis_spilled_tenants", node.spilled_tenants());
    let report = node.own_replication();
    gauge("portcullis_alarms", (node.alarms().len() + report.as_ref().map_or(0, |report| report.alarms.len())) as u64);
    gauge("portcullis_history_floor_revision", node.history_floor().0);
    if let Some(ends) = node.certificate_ends() {
        #[expect(clippy::cast_precision_loss, reason = "a gauge is a float, and exact up to 2^53")]
        metrics::gauge!("portcullis_certificate_ends_timestamp_seconds").set(ends.0 as f64 / 1_000.0);
    }
    gauge("portcullis_watchers", node.watchers() as u64);
    gauge("portcullis_visible_revision", node.visible().0);
    show_lease_metrics(node, &group);
    let replication = report.map(|report| replication::render(&group, &report)).unwrap_or_default();
    recorded.render() + &replication + &tenant_metrics::render(&group, node.all_tenant_usage())
}

fn show_lease_metrics(node: &Node, group: &str) {
    let LeaseStatus { left, visible, registered, fenced_for, sessions, counts, .. } = node.lease_status();
    let gauge = |name: &'static str, value: f64| metrics::gauge!(name, "group" => group.to_owned()).set(value);
    #[expect(clippy::cast_precision_loss, reason = "a gauge is a float, and exact up to 2^53")]
    let count = |count: u64| count as f64;
    gauge("portcullis_lease_seconds_left", left.as_secs_f64());
    gauge("portcullis_lease_pending_entries", count(registered.saturating_sub(visible)));
    gauge("portcullis_lease_fence_seconds_left", fenced_for.as_secs_f64());
    gauge("portcullis_lease_sessions", count(sessions.len() as u64));
    let counter = |name: &'static str, label: &'static str, value: u64| {
        metrics::counter!(name, "group" => group.to_owned(), "reason" => label).absolute(value);
    };
    metrics::counter!("portcullis_leases_granted_total", "group" => group.to_owned()).absolute(counts.granted);
    for (reason, refused) in [
        ("unconfirmed", counts.refused_unconfirmed),
        ("roster", counts.refused_roster),
        ("lag", counts.refused_lag),
        ("quarantine", counts.refused_quarantine),
        ("stale", counts.refused_stale),
    ] {
        counter("portcullis_leases_refused_total", reason, refused);
    }
    for (node, stalls) in counts.stalls {
        let labels = [("group", group.to_owned()), ("holder", node.to_string())];
        metrics::counter!("portcullis_lease_stalls_total", &labels).absolute(stalls);
    }
}
