//! Lease grants reach a node late, and it is then partitioned. The leader measures the lease from before it responded,
//! and the revocation returns when that period ends. The node must have started its own measurement no later.

use super::super::stage::{Access, Stage};

/// The failpoint configuration of the node.
const LATE: &str = "lease.grant.received=sleep:1500ms";

pub(super) async fn play(stage: &mut Stage, access: Access) -> anyhow::Result<Option<String>> {
    let cast = stage.cast().await?;
    let writer = stage.writer(cast.leader)?;
    access.grant(&writer, "").await?;
    stage.restart_with(cast.holder, LATE)?;
    // The node reports nothing about its lease while a grant is delayed.
    stage.until_leased(cast.holder, &stage.writer(cast.holder)?).await?;
    stage.cut_off(cast.holder)?;
    let look = stage.short_timeout_client(cast.holder)?;
    let leased = access.check(&look).await == Some(true);
    stage.tell(if leased {
        "the node is partitioned and allows"
    } else {
        "the node is partitioned and does not allow"
    });
    let revoked = access.revoke(&writer, "").await;
    let allowed = access.check(&look).await == Some(true);
    stage.tell(&format!("the revocation has returned, and the node allows: {allowed}"));
    stage.heal()?;
    revoked?;
    Ok(allowed.then(|| "an allow after the revocation returned".to_owned()))
}
