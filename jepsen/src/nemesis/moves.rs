//! `move`: moves the workload's tenant from shard to shard, and cancels some of the moves.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use portcullis_client::{Client, v1};
use portcullis_tests::wait;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::{Effect, Facility, Fault, Injection, Kind, ResolvedFault};
use crate::cluster::RETRY_PAUSE;
use crate::cluster::membership::CHANGE_PATIENCE;
use crate::cluster::shard::{PLACED, ROOT_NODE, SPARE};
use crate::injector::FaultContext;
use crate::schedule::{Chooser, Target};
use crate::traffic::CHECK_TIMEOUT;

const DESTINATIONS: [&str; 3] = ["root", PLACED, SPARE];
/// One in this many moves is cancelled.
const CANCELLED_SHARE: u32 = 3;
/// The latest cancellation after the start of a move. Some must come too late.
const CANCEL_AFTER_MS_MAX: u64 = 300;

pub(super) struct Mover;

#[derive(Clone, Copy, Debug)]
struct Moves {
    seed: u16,
}

#[derive(Clone)]
struct Moving {
    seed: u16,
    /// Whether a move has completed.
    done: Arc<AtomicBool>,
    /// Whether the fault has ended.
    ended: Arc<AtomicBool>,
}

impl Kind for Mover {
    fn name(&self) -> &'static str {
        "move"
    }

    fn describe(&self) -> &'static str {
        "moves the tenant between the root and two other shards repeatedly, and cancels some of the moves"
    }

    fn needs(&self) -> &'static [Facility] {
        &[]
    }

    fn lasts_ms(&self) -> (u64, u64) {
        (8_000, 12_000)
    }

    fn draw(&self, _target: Target, _simple: bool, rng: &mut StdRng) -> Arc<dyn Fault> {
        Arc::new(Moves { seed: rng.random() })
    }
}

impl Fault for Moves {
    fn blow(&self, chooser: &mut Chooser<'_>) -> ResolvedFault {
        let act = Box::new(Moving { seed: self.seed, done: Arc::default(), ended: Arc::default() });
        ResolvedFault { victims: chooser.all(), what: "move the tenant repeatedly".to_owned(), act }
    }
}

impl Injection for Moving {
    fn strike(&mut self, _victims: &mut Vec<u64>, field: &mut FaultContext<'_>) -> anyhow::Result<()> {
        let client = field.cluster.client(ROOT_NODE, CHECK_TIMEOUT)?;
        field.later(ROOT_NODE, self.clone().repeat(client));
        Ok(())
    }

    fn end(&mut self, _victims: &[u64], _field: &mut FaultContext<'_>) -> anyhow::Result<Effect> {
        self.ended.store(true, Ordering::SeqCst);
        Ok(if self.done.load(Ordering::SeqCst) { Effect::Bit } else { Effect::Nothing("no move completed".to_owned()) })
    }
}

impl Moving {
    async fn repeat(self, client: Client) -> anyhow::Result<()> {
        let mut rng = StdRng::seed_from_u64(self.seed.into());
        while !self.ended.load(Ordering::SeqCst) {
            let shard = DESTINATIONS[rng.random_range(0..DESTINATIONS.len())].to_owned();
            let request = v1::MoveTenantRequest { id: PLACED.to_owned(), shard, ..<_>::default() };
            // The tenant may be in that shard or still on its way to another, or the root may be down.
            let Ok(v1::MoveTenantResponse { r#move: Some(started) }) = client.move_tenant(request).await else {
                tokio::time::sleep(RETRY_PAUSE).await;
                continue;
            };
            if rng.random_ratio(1, CANCELLED_SHARE) {
                tokio::time::sleep(Duration::from_millis(rng.random_range(0..=CANCEL_AFTER_MS_MAX))).await;
                let request = v1::CancelTenantMoveRequest { id: PLACED.to_owned(), ..<_>::default() };
                // The move must end whether or not the request arrives.
                let _ = client.cancel_tenant_move(request).await;
            }
            if let Some(state) = outcome(&client, started.id).await? {
                eprintln!("move {} from {} to {}: {state:?}", started.id, started.source, started.destination);
                self.done.fetch_or(state == v1::MoveState::Done, Ordering::SeqCst);
            }
        }
        Ok(())
    }
}

/// Waits for a move to end, and returns its last state. Returns `None` if the next fault has already started another.
async fn outcome(client: &Client, id: u64) -> anyhow::Result<Option<v1::MoveState>> {
    let last = wait::until(&format!("move {id} to end"), CHANGE_PATIENCE, async || {
        let response = client.get_tenant_move(v1::GetTenantMoveRequest { id: PLACED.to_owned() }).await;
        let has_ended = |last: &v1::TenantMove| {
            last.id > id || matches!(last.state(), v1::MoveState::Done | v1::MoveState::Cancelled)
        };
        Ok(response.ok().and_then(|response| response.r#move).filter(has_ended))
    })
    .await?;
    Ok((last.id == id).then(|| last.state()))
}
