//! A node is partitioned until it needs a snapshot. A call that it missed is then retried, and must be a no-op on every
//! node.

use std::collections::BTreeSet;
use std::time::Duration;

use super::super::stage::{Access, Stage};

/// The number of writes during the partition, several times more than the log retains.
const WRITES: u64 = 200;
/// The timeout for the node to catch up.
const CATCHES_UP_IN: Duration = Duration::from_secs(20);

pub(super) async fn play(stage: &mut Stage, access: Access) -> anyhow::Result<Option<String>> {
    let cast = stage.cast().await?;
    let (writer, key) = (stage.writer(cast.leader)?, format!("key-{}", access.0));
    stage.cut_off(cast.other)?;
    access.grant(&writer, &key).await?;
    for write in 0..WRITES {
        let filler = Access(access.0 * 1_000_000 + write);
        filler.grant(&writer, "").await?;
    }
    access.revoke(&writer, "").await?;
    stage.heal()?;
    let caught_up = stage.denies(cast.other, access, CATCHES_UP_IN).await?;
    stage.tell(if caught_up { "the node has caught up" } else { "the node has not caught up" });
    access.grant(&writer, &key).await?;
    let hashes = stage.cluster.state_hashes().await?;
    let reported: BTreeSet<&str> = hashes.iter().map(|hash| hash.hash.as_str()).collect();
    stage.tell(&format!("{} nodes report {} distinct hashes", hashes.len(), reported.len()));
    Ok((reported.len() > 1).then(|| "nodes that differ at the same revision".to_owned()))
}
