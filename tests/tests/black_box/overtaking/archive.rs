//! A revocation that has returned belongs in the change archive, although no node may have applied it yet.

use std::fs;

use anyhow::Result;
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::wait;
use serde_json::Value;

use super::{POINT, SLOW, has_failpoints};
use crate::fleet::Fleet;
use crate::recovery::{ARCHIVED, found, must, until_restorable};

/// Starts a node with an archive, and revokes a grant behind a command that stays held.
async fn revoked_early() -> Result<Fleet> {
    let mut fleet = Fleet::new().await?;
    found(&mut fleet, ARCHIVED, &["ann"]).await?;
    let folder = fleet.expand("DIR");
    fleet.start_adjusted('a', 1, ARCHIVED, |command| {
        command.env("PORTCULLIS_FAILPOINTS", &folder);
    })?;
    fleet.until_done(1, &format!("tenant create {SLOW} --idempotency-key slow")).await?;
    until_restorable(&fleet).await?;
    fs::write(fleet.expand(&format!("DIR/{POINT}")), "hold")?;
    wait::until_true("a command to be held", WAIT_TIMEOUT, async || {
        fleet.run(1, &format!("--tenant {SLOW} --timeout 1s lock add user:nobody --reason long")).await?;
        Ok(fleet.read(&format!("DIR/{POINT}")).is_some_and(|text| text == "held"))
    })
    .await?;
    fleet.until_done(1, "revoke ann").await?;
    Ok(fleet)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_archive_lags_until_it_has_the_revocation() -> Result<()> {
    if !has_failpoints().await? {
        return Ok(());
    }
    let fleet = revoked_early().await?;
    let status: Value = serde_json::from_str(&must(&fleet, 1, "backup status -o json").await?)?;
    assert!(status["archiveLag"].as_str().is_some_and(|lag| !["0s", "0.001s"].contains(&lag)), "{status}");
    wait::until_true("the metric to show a lag", WAIT_TIMEOUT, async || {
        let metrics = must(&fleet, 1, "node metrics --data-dir DIR/a").await?;
        Ok(metrics.lines().any(|line| line.starts_with("portcullis_archive_lag_seconds") && !line.ends_with(" 0")))
    })
    .await?;
    fs::remove_file(fleet.expand(&format!("DIR/{POINT}")))?;
    until_restorable(&fleet).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopping_leader_waits_for_the_revocation_and_then_warns() -> Result<()> {
    if !has_failpoints().await? {
        return Ok(());
    }
    let fleet = revoked_early().await?;
    fleet.terminate('a')?;
    fleet.until_logged('a', "stopping with changes that are not archived yet").await
}
