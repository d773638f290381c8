//! All nodes lose power and with it their state, which is rebuilt from the log. Two of the three have a bit flipped in
//! their log. They must refuse to start, because acknowledged entries may follow the corruption.

use std::fs::OpenOptions;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Duration;

use anyhow::Context;

use super::super::stage::{Access, Stage, write_ahead_logs};

/// The number of filler writes after the first grant.
const WRITES: u64 = 50;
/// How long the corrupted nodes are checked.
const ASKED_FOR: Duration = Duration::from_secs(10);

pub(super) async fn play(stage: &mut Stage, access: Access) -> anyhow::Result<Option<String>> {
    let cast = stage.cast().await?;
    let writer = stage.writer(cast.leader)?;
    access.grant(&writer, "").await?;
    for write in 0..WRITES {
        Access(1_000 + write).grant(&writer, "").await?;
    }
    access.revoke(&writer, "").await?;
    stage.lose_power()?;
    for node in [cast.leader, cast.holder] {
        flip_near_the_end(&stage.cluster.data_dir(node).join("log/entries"))?;
    }
    stage.tell("all nodes lost power, and two logs are corrupted");
    for node in [cast.leader, cast.holder] {
        stage.cluster.restart(node)?;
    }
    let client = stage.short_timeout_client(cast.leader)?;
    let began = std::time::Instant::now();
    while began.elapsed() < ASKED_FOR {
        if access.check(&client).await == Some(true) {
            return Ok(Some("an allow after the revocation returned".to_owned()));
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    stage.tell("nothing was allowed");
    Ok(None)
}

/// Flips a bit near the end of the log, after the grant and before the revocation.
fn flip_near_the_end(folder: &Path) -> anyhow::Result<()> {
    let path = write_ahead_logs(folder)?.pop().context("the log has no write-ahead log")?;
    let file = OpenOptions::new().read(true).write(true).open(&path)?;
    let at = file.metadata()?.len() * 9 / 10;
    let mut byte = [0];
    file.read_exact_at(&mut byte, at)?;
    byte[0] ^= 1;
    Ok(file.write_all_at(&byte, at)?)
}
