//! The leader and one follower are partitioned and append entries that never commit. The majority elects a new leader
//! and completes a revocation. The follower then reconnects with a log that is longer than the new leader's but lacks
//! its entries, and must not serve from a lease until it has them. It is then partitioned again. Entries that it
//! registered from the old leader must not count for the new one, whose next revocation must wait for the follower's
//! lease.

use std::time::{Duration, Instant};

use anyhow::ensure;
use futures::future::join_all;
use tokio::task::JoinSet;

use super::super::stage::{Access, Stage};

/// The number of uncommitted writes, which exceeds the number of a new leader's initial entries.
const WRITES: u64 = 50;
/// The timeout for electing a new leader and completing the revocation.
const REVOKED_IN: Duration = Duration::from_secs(20);
/// The number of clients that check on the reconnected node.
const ASKING: u64 = 16;
/// How long they check.
const ASKED_FOR: Duration = Duration::from_secs(3);
/// The timeout per check. It is short because the lease may be usable only briefly.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(50);
/// The failpoint configuration of the follower. It can ask for a lease only if a heartbeat names the new leader before an
/// append truncates its log. Both arrive together when it reconnects, so random delays let the heartbeat win.
const REORDERED: &str = "transport.append.received=sleep:300ms:50%";

pub(super) async fn play(stage: &mut Stage, access: Access) -> anyhow::Result<Option<String>> {
    let cast = stage.cast().await?;
    let later = Access(access.0 * 1_000_000 + WRITES);
    for given in [access, later] {
        given.grant(&stage.writer(cast.leader)?, "").await?;
    }
    stage.restart_with(cast.holder, REORDERED)?;
    stage.until_leased(cast.holder, &stage.short_timeout_client(cast.holder)?).await?;
    stage.split(&[cast.leader, cast.holder])?;
    let outvoted = stage.short_timeout_client(cast.leader)?;
    let writes = (0..WRITES).map(|write| Access(access.0 * 1_000_000 + write));
    let written = join_all(writes.map(async |write| write.grant(&outvoted, "").await)).await;
    ensure!(written.iter().all(Result::is_err), "a minority of the nodes accepted a write");
    let (elsewhere, began) = (stage.writer(cast.other)?, Instant::now());
    while access.revoke(&elsewhere, "").await.is_err() {
        ensure!(began.elapsed() < REVOKED_IN, "the majority did not accept the revocation");
    }
    stage.tell(&format!("the revocation returned, and node {} reconnects", cast.holder));
    let back = Instant::now();
    let mut asking = JoinSet::new();
    for _ in 0..ASKING {
        let client = stage.cluster.client(cast.holder, ANSWER_TIMEOUT)?;
        asking.spawn(async move {
            let mut allowed = 0_u64;
            while back.elapsed() < ASKED_FOR {
                allowed += u64::from(access.check(&client).await == Some(true));
            }
            allowed
        });
    }
    stage.cut_off(cast.leader)?;
    let allowed: u64 = asking.join_all().await.into_iter().sum();
    stage.tell(&format!("it allowed {allowed} times"));
    if allowed > 0 {
        return Ok(Some("an allow after the revocation returned".to_owned()));
    }
    let look = stage.short_timeout_client(cast.holder)?;
    stage.until_leased(cast.holder, &look).await?;
    stage.split(&[cast.leader, cast.holder])?;
    later.revoke(&elsewhere, "").await?;
    let allowed = later.check(&look).await == Some(true);
    stage.tell(&format!("a later revocation returned while the node was partitioned again, and it allows: {allowed}"));
    stage.heal()?;
    Ok(allowed.then(|| "an allow after a later revocation returned".to_owned()))
}
