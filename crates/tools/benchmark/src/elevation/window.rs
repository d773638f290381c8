//! Measures, at each endpoint, when a two-second grant starts and stops allowing access.
//!
//! Times run from sending the request to receiving a decision, on a monotonic clock. The grant cannot start before the
//! request is sent, so delays can only make the last allow appear later in the window, never earlier.

use std::time::{Duration, Instant};

use anyhow::Context;
use futures::future::join_all;
use portcullis_cli::{Global, connect};
use portcullis_client::Client;
use serde::Serialize;

use super::usable::{ask, is_allowed};
use crate::calls;

/// The duration of the grant.
const WINDOW_MS: u64 = 2_000;
/// How long polling continues after the grant ends.
const BEYOND: Duration = Duration::from_secs(1);
/// Number of consecutive windows.
const WINDOWS: u32 = 5;
/// The pause between polls.
const PAUSE: Duration = Duration::from_millis(1);

/// The worst margins of all windows at one endpoint.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Margins {
    pub(crate) endpoint: String,
    /// The latest first allow.
    pub(crate) first_allow_ms: f64,
    /// The latest last allow.
    pub(crate) last_allow_ms: f64,
    /// The shortest time between the first and last allow.
    pub(crate) usable_ms: f64,
}

/// Measures at all endpoints.
pub(super) async fn measure(global: &Global, tenant: &str) -> anyhow::Result<Vec<Margins>> {
    let mut clients: Vec<Client> = Vec::new();
    let mut all: Vec<Margins> = Vec::new();
    for endpoint in &global.endpoint {
        clients.push(connect::client(std::slice::from_ref(endpoint), global)?.for_tenant(tenant));
        all.push(Margins::of_nothing(endpoint));
    }
    let run = calls::run();
    for index in 0..WINDOWS {
        let who = format!("user:w{run}-{index}");
        let acting = clients[0].on_behalf_of(&who.parse()?)?;
        let sent_at = Instant::now();
        let until = sent_at + Duration::from_millis(WINDOW_MS) + BEYOND;
        let polls = join_all(clients.iter().map(|client| poll(client, &who, until)));
        let (granted, seen) = tokio::join!(ask(&acting, WINDOW_MS), polls);
        granted?;
        for (margins, seen) in all.iter_mut().zip(seen) {
            let (first, last) =
                seen.with_context(|| format!("`{}` never allowed the granted access", margins.endpoint))?;
            margins.widen(first - sent_at, last - sent_at);
        }
    }
    Ok(all)
}

impl Margins {
    fn of_nothing(endpoint: &str) -> Self {
        Self { endpoint: endpoint.to_owned(), first_allow_ms: 0.0, last_allow_ms: 0.0, usable_ms: f64::INFINITY }
    }

    /// Merges the margins of another window.
    fn widen(&mut self, first: Duration, last: Duration) {
        let ms = |time: Duration| time.as_secs_f64() * 1e3;
        self.first_allow_ms = self.first_allow_ms.max(ms(first));
        self.last_allow_ms = self.last_allow_ms.max(ms(last));
        self.usable_ms = self.usable_ms.min(ms(last.saturating_sub(first)));
    }
}

/// Polls one endpoint, and returns the times of its first and last allow.
async fn poll(client: &Client, who: &str, until: Instant) -> Option<(Instant, Instant)> {
    let mut seen = None;
    while Instant::now() < until {
        // An error is treated as a denial.
        if is_allowed(client, who).await.unwrap_or(false) {
            let now = Instant::now();
            seen = Some((seen.map_or(now, |(first, _)| first), now));
        }
        tokio::time::sleep(PAUSE).await;
    }
    seen
}
