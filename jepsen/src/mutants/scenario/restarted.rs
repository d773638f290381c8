//! A lease holder is partitioned, and its lease keeps a revocation from becoming visible. Another node that has the
//! revocation in its log is killed and restarted. It must not reveal the revocation, because the holder still allows.

use std::time::Duration;

use super::super::stage::{Access, Stage};

/// The time for the revocation to reach every node but the holder, and for a mutant to include it in a snapshot.
const SPREADS_IN: Duration = Duration::from_millis(500);
/// How long the restarted node is checked. It must not deny during the holder's lease.
const ASKED_FOR: Duration = Duration::from_secs(4);

pub(super) async fn play(stage: &mut Stage, access: Access) -> anyhow::Result<Option<String>> {
    let cast = stage.cast().await?;
    let writer = stage.writer(cast.leader)?;
    access.grant(&writer, "").await?;
    stage.cut_off(cast.holder)?;
    let revoking = tokio::spawn(async move { access.revoke(&writer, "").await });
    tokio::time::sleep(SPREADS_IN).await;
    stage.tell(&format!("killing and restarting node {}", cast.other));
    stage.cluster.kill(cast.other)?;
    stage.cluster.restart(cast.other)?;
    let denied = stage.denies(cast.other, access, ASKED_FOR).await?;
    stage.tell(if denied { "it denies" } else { "it does not deny" });
    let allowed = access.check(&stage.short_timeout_client(cast.holder)?).await == Some(true);
    stage.tell(if allowed { "the holder allows" } else { "the holder does not allow" });
    stage.heal()?;
    revoking.await??;
    let what = "an allow after another check had observed the revocation";
    Ok((denied && allowed).then(|| what.to_owned()))
}
