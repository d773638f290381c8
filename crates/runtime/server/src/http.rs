//! The monitoring routes of the HTTP listener: liveness, readiness, status and metrics.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{Path, State};
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use metrics_exporter_prometheus::PrometheusHandle;
use portcullis_consensus::LeaseStatus;
use portcullis_node::{Node, TypeErased};
use portcullis_service::{Code, Request, Service, bearer};
use portcullis_transport::Readiness;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::Instant;

use crate::monitoring::{Monitoring, help, recorder, resources, status};
use crate::{ready, replication, tenant_metrics};

/// Timeout for authorizing a request.
const ADMITTED_WITHIN: Duration = Duration::from_secs(1);

#[derive(Clone)]
pub(crate) struct Watched {
    pub(crate) node: TypeErased<Arc<Node>>,
    pub(crate) service: Service,
    /// From [`recorder::install_recorder`]. Another recorder would keep the series of shards that the node has left.
    pub(crate) recorded: PrometheusHandle,
    pub(crate) monitoring: Monitoring,
    /// The result of the last readiness check.
    pub(crate) ready: Readiness,
    pub(crate) stopping: watch::Receiver<bool>,
}

/// What a caller may see.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Access {
    /// Only what concerns the node.
    Node,
    /// The names and usage of tenants as well.
    Tenants,
}

type Refusal = (StatusCode, String);

pub(crate) fn router(watched: Watched) -> Router {
    Router::new()
        .route("/livez", get(|| async { "ok\n" }))
        .route("/readyz", get(ready))
        .route("/readyz/{shard}", get(shard_ready))
        .route("/healthz", get(health))
        .route("/status", get(show_status))
        .route("/metrics", get(show_metrics))
        .with_state(watched)
}

async fn ready(State(watched): State<Watched>, uri: Uri) -> (StatusCode, String) {
    let checked = ready::check(&watched.node, &watched.stopping).await;
    readiness(checked.and_then(|()| ready::check_query(&watched.node, None, uri.query())))
}

async fn shard_ready(State(watched): State<Watched>, Path(shard): Path<String>, uri: Uri) -> (StatusCode, String) {
    let checked = ready::check_shard(&watched.node, &shard, &watched.stopping).await;
    readiness(checked.and_then(|()| ready::check_query(&watched.node, Some(&shard), uri.query())))
}

fn readiness(checked: Result<(), ready::Unready>) -> (StatusCode, String) {
    match checked {
        Ok(()) => (StatusCode::OK, "ok\n".to_owned()),
        Err(why) => (StatusCode::SERVICE_UNAVAILABLE, format!("{why}\n")),
    }
}

/// Reports readiness as SpiceDB's gateway does.
async fn health(watched: State<Watched>) -> Response {
    let status = ready(watched, Uri::default()).await.0;
    let body = if status.is_success() { r#"{"status":"SERVING"}"# } else { r#"{"status":"NOT_SERVING"}"# };
    (status, [(CONTENT_TYPE, "application/json")], body).into_response()
}

async fn show_status(State(watched): State<Watched>, headers: HeaderMap) -> Result<Response, Refusal> {
    watched.authorize(headers).await?;
    Ok(([(CONTENT_TYPE, "application/json")], watched.status().await).into_response())
}

async fn show_metrics(State(watched): State<Watched>, headers: HeaderMap) -> Result<Response, Refusal> {
    let metrics = watched.metrics(watched.authorize(headers).await? == Access::Tenants).await;
    let metrics = metrics.map_err(|error| (StatusCode::SERVICE_UNAVAILABLE, format!("{error}\n")))?;
    Ok(([(CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], metrics).into_response())
}

impl Watched {
    /// Admits the monitoring token, and callers with `read` on the `system` tenant.
    async fn authorize(&self, headers: HeaderMap) -> Result<Access, Refusal> {
        let mut hint = "";
        if let (Some(token), Some(presented)) = (self.monitoring.token.clone(), bearer(&headers).map(str::to_owned)) {
            match spawn_blocking(move || token.holds(&presented)).await {
                Ok(Ok(true)) => return Ok(Access::Node),
                Ok(Ok(false)) => hint = "; it is not this node's monitoring token either",
                Ok(Err(_)) | Err(_) => {
                    hint = "; this node's `monitoring-token-file` is unreadable or holds no valid token";
                }
            }
        }
        let request = Request { headers: headers.into(), connection: None, message: () };
        let Err(error) = self.service.authorize_monitoring(&request, Instant::now() + ADMITTED_WITHIN).await else {
            return Ok(Access::Tenants);
        };
        Err(match error.details().code {
            Code::Unauthenticated => (StatusCode::UNAUTHORIZED, format!("{error}{hint}\n")),
            Code::PermissionDenied => (StatusCode::FORBIDDEN, format!("{error}\n")),
            Code::ResourceExhausted => (StatusCode::SERVICE_UNAVAILABLE, format!("{error}{hint}\n")),
            _ => {
                let remedy = "the monitoring token and `portcullis node` work without a majority";
                (StatusCode::SERVICE_UNAVAILABLE, format!("{error}; {remedy}\n"))
            }
        })
    }

    /// Returns whether a caller with these headers may see the node's status.
    pub(crate) async fn admits(&self, headers: HeaderMap) -> bool {
        self.authorize(headers).await.is_ok()
    }

    /// Returns the node's status as JSON.
    pub(crate) async fn status(&self) -> String {
        let unready = ready::check(&self.node, &self.stopping).await.err().map(|why| why.to_string());
        status::json(&self.node, unready.as_deref())
    }

    /// Renders the metrics on a thread that may block. Fails if the node is stopping.
    pub(crate) async fn metrics(&self, with_tenants: bool) -> std::io::Result<String> {
        let watched = self.clone();
        Ok(spawn_blocking(move || watched.render(with_tenants)).await?)
    }

    pub(crate) fn forget_left_shards(&self) {
        recorder::retain(|group| self.node.process().replica(group).is_some());
    }

    fn render(&self, with_tenants: bool) -> String {
        let node: &Node = &self.node;
        metrics::gauge!("portcullis_ready", "group" => node.group_id().to_string())
            .set(u8::from(self.ready.is_ready()));
        metrics::gauge!("portcullis_build_info", "id" => node.id().to_string(), "version" => env!("CARGO_PKG_VERSION"))
            .set(1);
        let mut replicas = node.process().replicas();
        if replicas.is_empty() {
            // The alarms about the machine and its certificates are every replica's.
            replicas.push(Arc::clone(&self.node));
        }
        let of_replica = |replica: &Arc<Node>| {
            let group = replica.group_id().to_string();
            let tenants = with_tenants.then(|| tenant_metrics::render(&group, replica.metering().all_tenant_usage()));
            let alarms = status::render_alarms(replica, &group);
            [metrics(replica), alarms, resources::render_databases(replica, &group), tenants.unwrap_or_default()]
                .concat()
        };
        let of_replicas: String = replicas.iter().map(of_replica).collect();
        // The workers of a replica may record once more after it has left.
        self.forget_left_shards();
        let parts = [
            merge_families(&(recorder::render(&self.recorded) + &of_replicas)),
            status::render_shards(node),
            portcullis_transport::render_calls(),
            resources::render_process(self.monitoring.started),
        ];
        help::add(&parts.concat())
    }
}

/// Gathers the samples of each metric under one `# TYPE` line, as the text format requires.
fn merge_families(text: &str) -> String {
    let mut families: Vec<(&str, String)> = Vec::new();
    let mut current = 0;
    for line in text.split_inclusive('\n').filter(|line| *line != "\n") {
        if line.starts_with("# TYPE ") {
            current = families.iter().position(|(head, _)| *head == line).unwrap_or(families.len());
            if current == families.len() {
                families.push((line, String::new()));
            }
        } else if let Some((_, samples)) = families.get_mut(current) {
            samples.push_str(line);
        }
    }
    families.iter().flat_map(|(head, samples)| [*head, samples]).collect()
}

/// Records a replica's gauges, and renders those that bypass the recorder.
fn metrics(node: &Node) -> String {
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
    gauge("portcullis_disk_free_bytes", node.monitor().disk_free_bytes().unwrap_or(0));
    gauge("portcullis_resident_bytes", node.monitor().resident_bytes());
    gauge("portcullis_loading_relationships", node.monitor().load_progress().relationships);
    gauge("portcullis_spilled_tenants", node.monitor().spilled_tenants());
    let report = node.monitor().own_replication();
    gauge(
        "portcullis_alarms",
        (node.monitor().alarms().len() + report.as_ref().map_or(0, |report| report.alarms.len())) as u64,
    );
    gauge("portcullis_history_floor_revision", node.history_floor().0);
    if let Some(ends) = node.process().certificate_ends() {
        #[expect(clippy::cast_precision_loss, reason = "a gauge is a float, and exact up to 2^53")]
        metrics::gauge!("portcullis_certificate_ends_timestamp_seconds").set(ends.0 as f64 / 1_000.0);
    }
    gauge("portcullis_watchers", node.watches().watchers() as u64);
    gauge("portcullis_visible_revision", node.visible().0);
    metrics::counter!("portcullis_early_answers_total", "group" => group.clone()).absolute(node.early_answers());
    lease_metrics(node, &group) + &report.map_or_default(|report| replication::render(&group, &report))
}

/// Records the metrics of leases, and renders those of single holders, which the recorder would keep after their removal.
fn lease_metrics(node: &Node, group: &str) -> String {
    const STALLS: &str = "portcullis_lease_stalls_total";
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
    let members = node.group_status().nodes.into_iter().map(|member| member.id);
    let series: String = members
        .filter_map(|id| Some(format!("{STALLS}{{group=\"{group}\",holder=\"{id}\"}} {}\n", counts.stalls.get(&id.0)?)))
        .collect();
    if series.is_empty() { series } else { format!("# TYPE {STALLS} counter\n{series}") }
}
