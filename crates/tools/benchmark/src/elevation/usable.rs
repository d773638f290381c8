//! Measures how soon a grant takes effect, when created directly and through an auto-approved request.

use std::time::{Duration, Instant};

use anyhow::ensure;
use hdrhistogram::Histogram;
use portcullis_client::{Client, v1};
use portcullis_wire::wire_duration;
use serde::Serialize;

use super::dataset::{AT_ONCE, ROLE, SHARED};
use crate::{WARM_UP, calls, drive};

/// The duration of each grant, short enough that grants do not accumulate across runs.
const LASTS_MS: u64 = 60_000;
/// Timeout for a grant to take effect.
const PATIENCE: Duration = Duration::from_secs(5);

/// The latencies of both paths, and their ratio.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Compared {
    pub(crate) grant: Took,
    pub(crate) request: Took,
    /// The p50 of requests divided by the p50 of direct grants.
    pub(crate) request_to_grant: f64,
}

/// The time from the call until a check allows the access.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Took {
    pub(crate) p50_us: u64,
    pub(crate) p99_us: u64,
}

/// Creates grants sequentially, alternating between the two paths.
#[expect(clippy::cast_precision_loss, reason = "latencies in microseconds are far below 2^53")]
pub(super) async fn compare(client: &Client, period: Duration) -> anyhow::Result<Compared> {
    let run = calls::run();
    let begun = Instant::now();
    let mut plain = drive::latencies();
    let mut by_request = drive::latencies();
    for index in 0_u64.. {
        let elapsed = begun.elapsed();
        if elapsed >= WARM_UP + period {
            break;
        }
        let granted = granted(client, &format!("user:g{run}-{index}")).await?;
        let requested = requested(client, &format!("user:r{run}-{index}")).await?;
        if elapsed >= WARM_UP {
            for (latencies, took) in [(&mut plain, granted), (&mut by_request, requested)] {
                latencies.saturating_record(u64::try_from(took.as_micros()).unwrap_or(u64::MAX));
            }
        }
    }
    let grant = Took::of(&plain);
    let request = Took::of(&by_request);
    let request_to_grant = request.p50_us as f64 / grant.p50_us.max(1) as f64;
    Ok(Compared { grant, request, request_to_grant })
}

impl Took {
    fn of(latencies: &Histogram<u64>) -> Self {
        Self { p50_us: latencies.value_at_quantile(0.5), p99_us: latencies.value_at_quantile(0.99) }
    }
}

async fn granted(client: &Client, who: &str) -> anyhow::Result<Duration> {
    let request = v1::CreateGrantRequest {
        subject: who.to_owned(),
        role: ROLE.to_owned(),
        scope: SHARED.to_owned(),
        until: Some(v1::create_grant_request::Until::Duration(wire_duration(LASTS_MS))),
        ..v1::CreateGrantRequest::default()
    };
    let begun = Instant::now();
    client.create_grant(request).await?;
    until_allowed(client, who, begun).await
}

async fn requested(client: &Client, who: &str) -> anyhow::Result<Duration> {
    let acting = client.on_behalf_of(&who.parse()?)?;
    let begun = Instant::now();
    ask(&acting, LASTS_MS).await?;
    until_allowed(client, who, begun).await
}

async fn until_allowed(client: &Client, who: &str, begun: Instant) -> anyhow::Result<Duration> {
    while !is_allowed(client, who).await? {
        ensure!(begun.elapsed() < PATIENCE, "`{who}` was granted `{ROLE}` on `{SHARED}`, and is still denied");
    }
    Ok(begun.elapsed())
}

/// Requests the auto-approved role for the given duration.
pub(super) async fn ask(acting: &Client, duration_ms: u64) -> anyhow::Result<()> {
    let request = v1::CreateAccessRequestRequest {
        entitlement: AT_ONCE.to_owned(),
        duration: Some(wire_duration(duration_ms)),
        ..v1::CreateAccessRequestRequest::default()
    };
    let answer = acting.create_access_request(request).await?;
    let state = answer.request.unwrap_or_default().state();
    ensure!(
        state == v1::access_request::State::Approved,
        "the request should have been approved automatically, but is {state:?}"
    );
    Ok(())
}

/// Returns whether a subject currently has the role's permission.
pub(super) async fn is_allowed(client: &Client, who: &str) -> anyhow::Result<bool> {
    let item = v1::CheckItem {
        subject: who.to_owned(),
        permission: "view".to_owned(),
        resource: SHARED.to_owned(),
        context: String::new(),
    };
    let answer = client.check(v1::CheckRequest { item: Some(item), ..v1::CheckRequest::default() }).await?;
    Ok(answer.decision() == v1::Decision::Allow)
}
