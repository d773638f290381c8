//! Both followers acknowledge an entry, and the acknowledgements are delayed. Meanwhile the followers lose contact with
//! the leader, elect a new one and complete a revocation. The old leader then receives a check, followed by the two
//! acknowledgements. They predate the check, so they must not confirm its leadership.

use std::time::{Duration, Instant};

use super::super::stage::{Access, Roles, Stage};
use crate::cluster::switch::Impairment;

/// The delay of each acknowledgement, in milliseconds: longer than an election, but shorter than the lease length, after which
/// a node without contact gives up its reads. Between the two, the leader commits and tries to announce it.
const STALLS_MS: [u32; 2] = [1_700, 1_730];
/// The delay of all other traffic, which outlasts the scenario. A partition would also drop the packets in flight.
const NEVER_MS: u32 = 60_000;
/// The time for followers to finish acknowledging an entry.
const REPLICATED_IN: Duration = Duration::from_millis(60);
/// The deadline of the check on the old leader, measured from the write.
const ASKED_UNTIL: Duration = Duration::from_millis(3_500);

pub(super) async fn play(stage: &Stage, access: Access) -> anyhow::Result<Option<String>> {
    let Roles { leader, holder, other } = stage.cast().await?;
    let old = stage.writer(leader)?;
    access.grant(&old, "").await?;
    tokio::time::sleep(REPLICATED_IN).await;

    let inwards = [(holder, leader), (other, leader)];
    delay(stage, inwards.into_iter().zip(STALLS_MS))?;
    let began = Instant::now();
    // This write never gets a response.
    let _ = tokio::time::timeout(REPLICATED_IN, Access(0).grant(&old, "")).await;
    delay(stage, inwards.into_iter().chain([(leader, holder), (leader, other)]).map(|way| (way, NEVER_MS)))?;
    stage.tell("acknowledgements are delayed, and the followers have lost contact with the leader");

    access.revoke(&stage.writer(holder)?, "").await?;
    stage.tell("the revocation has returned");
    let answer = tokio::time::timeout(ASKED_UNTIL.saturating_sub(began.elapsed()), access.check(&old)).await;
    let allowed = answer == Ok(Some(true));
    stage.tell(&format!("the old leader allows: {allowed}"));
    Ok(allowed.then(|| "an allow after the revocation returned".to_owned()))
}

/// Delays packets sent from now on over these links, each by its number of milliseconds.
fn delay(stage: &Stage, ways: impl Iterator<Item = ((u64, u64), u32)>) -> anyhow::Result<()> {
    let late = |(way, delay_ms)| (way, Impairment { delay_ms, jitter_ms: 0, overtake_percent: 0, twice_percent: 0 });
    stage.cluster.network().slow(ways.map(late).collect(), 0)
}
