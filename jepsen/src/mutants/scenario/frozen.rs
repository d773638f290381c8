//! A lease holder is frozen while many checks are in flight. Its lease expires and a revocation returns. When it
//! resumes, it must not send the decisions that it made earlier.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use tokio::task::JoinSet;

use super::super::stage::{Access, Stage};

/// The number of clients.
const ASKING: u64 = 32;
/// How long they check before the node is frozen.
const ASKED_FOR: Duration = Duration::from_millis(300);
/// The tolerated number of responses that were already revalidated but not yet sent. A node has fewer threads than
/// this.
const EXCUSED_MAX: usize = 8;
/// The time allowed for the node to stop completely.
const STOPS_IN: Duration = Duration::from_millis(50);
/// The response timeout, which is longer than the freeze.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(20);

pub(super) async fn play(stage: &mut Stage, access: Access) -> anyhow::Result<Option<String>> {
    let cast = stage.cast().await?;
    let writer = stage.writer(cast.leader)?;
    access.grant(&writer, "").await?;
    let ends = Arc::new(AtomicBool::new(false));
    let mut asking = JoinSet::new();
    for _ in 0..ASKING {
        let (client, ends) = (stage.cluster.client(cast.holder, ANSWER_TIMEOUT)?, Arc::clone(&ends));
        asking.spawn(async move {
            let mut last = None;
            while !ends.load(Ordering::SeqCst) {
                last = access.check(&client).await.map(|allowed| (allowed, Instant::now()));
            }
            last
        });
    }
    tokio::time::sleep(ASKED_FOR).await;
    stage.cluster.freeze(cast.holder)?;
    // When CPUs are scarce, a process's threads do not all stop at once.
    tokio::time::sleep(STOPS_IN).await;
    let frozen = Instant::now();
    let revoked = access.revoke(&writer, "").await;
    let returned = Instant::now();
    ends.store(true, Ordering::SeqCst);
    let frozen_for = returned - frozen;
    stage.tell(&format!("node {} was frozen for {frozen_for:?}, until the revocation had returned", cast.holder));
    stage.cluster.thaw(cast.holder)?;
    let last = asking.join_all().await;
    revoked?;
    // Each client had at most this one response in flight, and the node was frozen before the revocation was sent.
    let answered = last.iter().flatten().count();
    let late = last.iter().flatten().filter(|(allowed, at)| *allowed && *at > returned).count();
    stage.tell(&format!("of {answered} answers that were under way, {late} allow"));
    Ok((late > EXCUSED_MAX).then(|| format!("{late} allows left a node after the revocation had returned")))
}
