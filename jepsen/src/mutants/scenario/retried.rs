//! A lease holder is partitioned, and its lease keeps a revocation from becoming visible. The client times out and
//! retries with the same idempotency key. It must not get the outcome while the holder still allows.

use super::super::stage::{Access, Stage};

pub(super) async fn play(stage: &mut Stage, access: Access) -> anyhow::Result<Option<String>> {
    let cast = stage.cast().await?;
    let (impatient, key) = (stage.short_timeout_client(cast.leader)?, format!("key-{}", access.0));
    access.grant(&stage.writer(cast.leader)?, "").await?;
    stage.cut_off(cast.holder)?;
    let mut returned = false;
    for _ in 0..2 {
        returned = access.revoke(&impatient, &key).await.is_ok();
        stage.tell(if returned { "the revocation returned" } else { "the revocation did not return" });
    }
    let allowed = access.check(&stage.short_timeout_client(cast.holder)?).await == Some(true);
    stage.tell(if allowed { "the holder allows" } else { "the holder does not allow" });
    stage.heal()?;
    // The revocation eventually succeeds.
    access.revoke(&stage.writer(cast.leader)?, &key).await?;
    Ok((returned && allowed).then(|| "an allow after the revocation returned".to_owned()))
}
