//! Polls for a condition. This is the only file that sleeps, and only between polls.

use std::time::{Duration, Instant};

use anyhow::bail;

/// The interval between polls.
const PAUSE: Duration = Duration::from_millis(20);

/// Polls until `poll` returns a value. Fails after `timeout`.
pub async fn until<T>(
    what: &str,
    timeout: Duration,
    mut poll: impl AsyncFnMut() -> anyhow::Result<Option<T>>,
) -> anyhow::Result<T> {
    let started = Instant::now();
    loop {
        if let Some(seen) = poll().await? {
            return Ok(seen);
        }
        if started.elapsed() >= timeout {
            bail!("waited {timeout:?} for {what}");
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Polls until `poll` returns true. Fails after `timeout`.
pub async fn until_true(
    what: &str,
    timeout: Duration,
    mut poll: impl AsyncFnMut() -> anyhow::Result<bool>,
) -> anyhow::Result<()> {
    until(what, timeout, async || Ok(poll().await?.then_some(()))).await
}
