//! Both followers acknowledge an entry, and that is long on its way. Meanwhile they hear no more of the leader, elect another, and
//! revoke. Then the old leader is asked, and the acknowledgements come in, one after the other. They were given before the question, so
//! they must not count as proof that it still leads.

use std::time::{Duration, Instant};

use super::super::stage::{Access, Cast, Stage};
use crate::cluster::switch::Slowness;

/// How long each acknowledgement is on its way, in milliseconds: longer than an election and a fence take, and not so long that the
/// connection is given up. Between the two the leader commits, and wants to tell so.
const STALLS_MS: [u32; 2] = [2_600, 2_630];
/// How late everything else is: longer than the scene lasts. A cut would also take what is on its way.
const NEVER_MS: u32 = 60_000;
/// How long an entry takes until followers have said all about it.
const REPLICATED_IN: Duration = Duration::from_millis(60);
/// Until when the old leader is asked, from when the entry was written.
const ASKED_UNTIL: Duration = Duration::from_millis(3_500);

pub(super) async fn play(stage: &Stage, access: Access) -> anyhow::Result<Option<String>> {
    let Cast { leader, holder, other } = stage.cast().await?;
    let old = stage.writer(leader)?;
    access.grant(&old, "").await?;
    tokio::time::sleep(REPLICATED_IN).await;

    let inwards = [(holder, leader), (other, leader)];
    delay(stage, inwards.into_iter().zip(STALLS_MS))?;
    let began = Instant::now();
    // Nobody ever hears what comes of it.
    let _ = tokio::time::timeout(REPLICATED_IN, Access(0).grant(&old, "")).await;
    delay(stage, inwards.into_iter().chain([(leader, holder), (leader, other)]).map(|way| (way, NEVER_MS)))?;
    stage.tell("acknowledgements are on their way, and the leader is heard no more");

    access.revoke(&stage.writer(holder)?, "").await?;
    stage.tell("the revocation has returned");
    let answer = tokio::time::timeout(ASKED_UNTIL.saturating_sub(began.elapsed()), access.check(&old)).await;
    let allowed = answer == Ok(Some(true));
    stage.tell(&format!("the old leader allows: {allowed}"));
    Ok(allowed.then(|| "an allow after the revocation returned".to_owned()))
}

/// Has what is sent from now on be late on these ways, by so many milliseconds.
fn delay(stage: &Stage, ways: impl Iterator<Item = ((u64, u64), u32)>) -> anyhow::Result<()> {
    let late = |(way, delay_ms)| (way, Slowness { delay_ms, jitter_ms: 0, overtake_percent: 0, twice_percent: 0 });
    stage.cluster.network().slow(ways.map(late).collect(), 0)
}
