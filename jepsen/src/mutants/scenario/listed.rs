//! A node is partitioned and its lease expires. A node outside the leader's region receives a revocation. The first
//! node reconnects, is granted a lease and is partitioned again. The revocation must not be acknowledged until that
//! lease has expired too.

use std::time::{Duration, Instant};

use super::super::stage::{Access, Stage};

/// The duration of the first partition, which is longer than a lease.
const AWAY_FOR: Duration = Duration::from_secs(3);
/// The time from sending the revocation to the second partition. The mutant appends the entry later than this.
const CUT_AFTER: Duration = Duration::from_millis(2_700);

pub(super) async fn play(stage: &mut Stage, access: Access) -> anyhow::Result<Option<String>> {
    let cast = stage.cast().await?;
    access.grant(&stage.writer(cast.leader)?, "").await?;
    stage.cut_off(cast.holder)?;
    tokio::time::sleep(AWAY_FOR).await;
    let taker = stage.writer(cast.other)?;
    let sent = Instant::now();
    let revoking = tokio::spawn(async move { (access.revoke(&taker, "").await, Instant::now()) });
    stage.heal()?;
    let look = stage.short_timeout_client(cast.holder)?;
    stage.until_leased(cast.holder, &look).await?;
    stage.tell(&format!("node {} holds a lease {:?} after the revocation was sent", cast.holder, sent.elapsed()));
    tokio::time::sleep(CUT_AFTER.saturating_sub(sent.elapsed())).await;
    stage.cut_off(cast.holder)?;
    let (revoked, returned) = revoking.await?;
    let allowed = access.check(&look).await == Some(true);
    stage.tell(&format!("the revocation returned after {:?}, and the node allows: {allowed}", returned - sent));
    stage.heal()?;
    revoked?;
    Ok(allowed.then(|| "an allow after the revocation returned".to_owned()))
}
