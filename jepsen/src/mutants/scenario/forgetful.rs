//! The leader is partitioned and all other nodes restart, which makes them forget their promises to it. They must not
//! elect a new leader while the old one relies on those promises. Leases are too short to mask the bug.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use tokio::task::JoinSet;

use super::super::stage::{Access, Stage};

/// The number of clients that continuously check on the old leader.
const ASKING: u64 = 8;
/// How long they continue after the revocation has returned.
const ASKED_FOR: Duration = Duration::from_secs(1);
/// The timeout for electing a new leader and completing the revocation.
const REVOKED_IN: Duration = Duration::from_secs(20);

pub(super) async fn play(stage: &mut Stage, access: Access) -> anyhow::Result<Option<String>> {
    let cast = stage.cast().await?;
    access.grant(&stage.writer(cast.leader)?, "").await?;
    let ends = Arc::new(AtomicBool::new(false));
    let mut asking = JoinSet::new();
    for _ in 0..ASKING {
        let (client, ends) = (stage.short_timeout_client(cast.leader)?, Arc::clone(&ends));
        asking.spawn(async move {
            let mut last_allowed = None;
            while !ends.load(Ordering::SeqCst) {
                let asked = Instant::now();
                if access.check(&client).await == Some(true) {
                    last_allowed = Some(asked);
                }
            }
            last_allowed
        });
    }
    stage.cut_off(cast.leader)?;
    for node in [cast.holder, cast.other] {
        stage.cluster.kill(node)?;
        stage.cluster.restart(node)?;
    }
    let (elsewhere, began) = (stage.short_timeout_client(cast.holder)?, Instant::now());
    while access.revoke(&elsewhere, "").await.is_err() && began.elapsed() < REVOKED_IN {}
    let returned = Instant::now();
    tokio::time::sleep(ASKED_FOR).await;
    ends.store(true, Ordering::SeqCst);
    let last_allowed = asking.join_all().await.into_iter().flatten().max();
    stage.tell(&match last_allowed {
        Some(asked) if asked > returned => {
            format!("the old leader allowed a check sent {:?} after the revocation returned", asked - returned)
        }
        Some(asked) => format!(
            "the old leader's last allow was for a check sent {:?} before the revocation returned",
            returned - asked
        ),
        None => "the old leader never allowed".to_owned(),
    });
    stage.heal()?;
    let wrong = last_allowed.is_some_and(|asked| asked > returned);
    Ok(wrong.then(|| "an allow after the revocation returned".to_owned()))
}
