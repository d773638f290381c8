//! The status of the queue, and the health and metrics endpoints.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use axum::http::StatusCode;
use axum::routing::get;
use axum::{Router, extract};
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;
use tokio::time::sleep;

use crate::database::Connection;
use crate::{Database, SQL_VERSION, Synchronizer};

const STATUS_EVERY: Duration = Duration::from_secs(1);

/// What this process is doing.
#[derive(Default)]
pub struct Activity {
    pub(crate) is_active: AtomicBool,
    pub(crate) is_ready: AtomicBool,
    pub(crate) updates: AtomicU64,
    pub(crate) errors: AtomicU64,
    /// Absent while the database cannot be read.
    status: Mutex<Option<Status>>,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Status {
    pub state: State,
    /// Why `wait` fails.
    pub reason: Option<String>,
    pub tenant: Option<String>,
    /// Whether any process is working.
    pub active: bool,
    pub relations: Vec<String>,
    /// The entries in the queue, including those that are held.
    pub queued: u64,
    pub held: u64,
    /// The age of the oldest entry that is not held.
    pub oldest_seconds: f64,
    pub drift: u64,
    pub suppressed: u64,
    /// The first 20, and as many rows through which a ban may miss somebody.
    pub held_rows: Vec<HeldRow>,
}

#[derive(Clone, Copy, Deserialize, Serialize, PartialEq, Eq)]
#[serde(rename_all = "snake_case")]
pub enum State {
    Ok,
    Held,
    NeedsRepair,
    Stopped,
}

#[derive(Deserialize, Serialize)]
pub struct HeldRow {
    pub relationship: String,
    pub reason: String,
}

impl Database {
    pub async fn status(&self) -> anyhow::Result<Status> {
        self.connect().await?.status().await
    }
}

impl Connection {
    pub(crate) async fn status(&self) -> anyhow::Result<Status> {
        self.query(&format!("SELECT portcullis.require_version({SQL_VERSION}); SELECT portcullis.status()")).await
    }

    /// Reports the status and pauses, for longer if a backlog makes it costly to count.
    pub(crate) async fn report_status(&self, pause: Duration, report: impl FnOnce(Status)) -> anyhow::Result<()> {
        let began = Instant::now();
        report(self.status().await?);
        sleep(pause.max(began.elapsed() * 10)).await;
        Ok(())
    }
}

impl Synchronizer {
    /// Logs backlogs and held changes, and serves `/healthz`, `/readyz` and `/metrics`. Never returns.
    pub async fn monitor(&self, listener: Option<TcpListener>) {
        if let Some(listener) = listener {
            type Shared = extract::State<Arc<Activity>>;
            let router = Router::new()
                .route("/healthz", get(|| async { "ok\n" }))
                .route("/readyz", get(|activity: Shared| async move { activity.readiness() }))
                .route("/metrics", get(|activity: Shared| async move { activity.metrics() }))
                .with_state(Arc::clone(&self.activity));
            tokio::spawn(async move { axum::serve(listener, router).await });
        }
        loop {
            // The session logs why the database cannot be used.
            if let Ok(database) = self.database.connect().await {
                while database.report_status(STATUS_EVERY, |status| self.activity.publish(status)).await.is_ok() {}
            }
            *self.activity.status() = None;
            sleep(STATUS_EVERY).await;
        }
    }
}

impl Status {
    fn problem(&self) -> Option<&str> {
        self.reason.as_deref().or_else(|| self.held_rows.first().map(|row| row.reason.as_str()))
    }
}

impl Activity {
    fn status(&self) -> MutexGuard<'_, Option<Status>> {
        self.status.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn publish(&self, status: Status) {
        let mut last = self.status();
        if status.problem() != last.as_ref().and_then(Status::problem) {
            if let Some(reason) = status.problem() {
                tracing::warn!(reason, held = status.held, "changes are held");
            } else {
                tracing::info!("no changes are held any more");
            }
        }
        if status.oldest_seconds > STATUS_EVERY.as_secs_f64() && self.is_active.load(Relaxed) {
            tracing::info!(queued = status.queued, written = self.updates.load(Relaxed), "working through a backlog");
        }
        *last = Some(status);
    }

    fn readiness(&self) -> (StatusCode, &'static str) {
        if self.is_ready.load(Relaxed) {
            (StatusCode::OK, "ok\n")
        } else {
            (StatusCode::SERVICE_UNAVAILABLE, "the database or the cluster cannot be used: see the log\n")
        }
    }

    fn metrics(&self) -> String {
        let flag = |is_set: bool| u8::from(is_set).to_string();
        let mut metrics = vec![
            ("active", "Whether this process is the one that writes.", flag(self.is_active.load(Relaxed))),
            ("ready", "Whether this process works or stands by.", flag(self.is_ready.load(Relaxed))),
            ("updates_total", "Updates that this process has written.", self.updates.load(Relaxed).to_string()),
            ("errors_total", "Errors that made this process start again.", self.errors.load(Relaxed).to_string()),
        ];
        if let Some(status) = &*self.status() {
            let needs_repair = status.state == State::NeedsRepair;
            metrics.extend([
                ("needs_repair", "Whether only removals are written until a repair.", flag(needs_repair)),
                (
                    "blocked",
                    "Whether a possible ban is held or suppressed.",
                    flag(status.reason.is_some() && !needs_repair),
                ),
                ("queued_changes", "Changes in the queue, including held ones.", status.queued.to_string()),
                ("held_changes", "Changes that cannot be written.", status.held.to_string()),
                ("oldest_change_age_seconds", "Age of the oldest change not held.", status.oldest_seconds.to_string()),
                ("drift_rows", "Relationships that others have written.", status.drift.to_string()),
                ("suppressed_rows", "Rows that count as absent.", status.suppressed.to_string()),
            ]);
        }
        let render = |(name, help, value): (&str, &str, String)| {
            let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
            let name = format!("portcullis_sync_{name}");
            format!("# HELP {name} {help}\n# TYPE {name} {kind}\n{name} {value}\n")
        };
        metrics.into_iter().map(render).collect()
    }
}
