//! Polls for a condition. This is the only file that sleeps, and only between polls.

use std::time::{Duration, Instant};

use anyhow::bail;

/// The limits of the pause between polls. Within them, it is a tenth of the time waited so far, because polls take CPU time
/// from the nodes.
const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_millis(200);
/// The longest pause of [`closely_until_true`].
const CLOSE_PAUSE_MAX: Duration = Duration::from_millis(20);

/// Polls until `poll` returns a value. Fails after `timeout`.
pub async fn until<T>(
    what: &str,
    timeout: Duration,
    poll: impl AsyncFnMut() -> anyhow::Result<Option<T>>,
) -> anyhow::Result<T> {
    repeat(what, timeout, PAUSE_MAX, poll).await
}

/// Polls until `poll` returns true. Fails after `timeout`.
pub async fn until_true(
    what: &str,
    timeout: Duration,
    mut poll: impl AsyncFnMut() -> anyhow::Result<bool>,
) -> anyhow::Result<()> {
    until(what, timeout, async || Ok(poll().await?.then_some(()))).await
}

/// Like [`until_true`], but does not slow down. It suits a `poll` that asserts something about the moment of the change.
pub async fn closely_until_true(
    what: &str,
    timeout: Duration,
    mut poll: impl AsyncFnMut() -> anyhow::Result<bool>,
) -> anyhow::Result<()> {
    repeat(what, timeout, CLOSE_PAUSE_MAX, async || Ok(poll().await?.then_some(()))).await
}

async fn repeat<T>(
    what: &str,
    timeout: Duration,
    pause_max: Duration,
    mut poll: impl AsyncFnMut() -> anyhow::Result<Option<T>>,
) -> anyhow::Result<T> {
    let started = Instant::now();
    loop {
        if let Some(seen) = poll().await? {
            return Ok(seen);
        }
        let waited = started.elapsed();
        if waited >= timeout {
            bail!("waited {timeout:?} for {what}");
        }
        tokio::time::sleep((waited / 10).clamp(PAUSE_MIN, pause_max)).await;
    }
}
