//! All nodes lose power as soon as a revocation has returned. A majority must have it on disk by then. Randomized runs
//! rarely stop a majority so soon after a revocation.

use super::super::stage::{Access, Stage};

pub(super) async fn play(stage: &mut Stage, access: Access) -> anyhow::Result<Option<String>> {
    let cast = stage.cast().await?;
    let writer = stage.writer(cast.leader)?;
    access.grant(&writer, "").await?;
    access.revoke(&writer, "").await?;
    stage.lose_power()?;
    stage.tell("the revocation returned, and all nodes lost power");
    for node in stage.cluster.ids() {
        stage.cluster.restart(node)?;
    }
    let allowed = stage.first_answer(cast.leader, access).await?;
    stage.tell(&format!("the cluster is back, and it allows: {allowed}"));
    Ok(allowed.then(|| "an allow after the revocation returned".to_owned()))
}
