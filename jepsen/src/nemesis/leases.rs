//! `leases`: changes the read lease configuration and roster while leases are in use.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use portcullis_client::{Client, v1};
use portcullis_tests::wait;
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

use super::{Effect, Facility, Fault, Injection, Kind, ResolvedFault};
use crate::cluster::membership::CHANGE_PATIENCE;
use crate::injector::FaultContext;
use crate::schedule::{Chooser, Target};

/// The initial lease length and renewal interval, in milliseconds.
const BEGINS_MS: (u64, u64) = (2_000, 100);
/// The alternative lease lengths and renewal intervals, in milliseconds.
const CHANGES_MS: [(u64, u64); 6] = [(200, 50), (500, 100), (1_000, 200), (1_500, 20), (4_000, 500), (8_000, 100)];

pub(super) struct Leases;

/// Sets the lease length and renewal interval, and optionally removes a node from the roster.
#[derive(Clone, Copy, Debug)]
struct Change((u64, u64), Option<Target>);

impl Kind for Leases {
    fn name(&self) -> &'static str {
        "leases"
    }

    fn describe(&self) -> &'static str {
        "shortens or lengthens leases while they are in use, and removes the leader, a holder or any node \
         from the roster"
    }

    fn needs(&self) -> &'static [Facility] {
        &[]
    }

    fn lasts_ms(&self) -> (u64, u64) {
        (2_000, 8_000)
    }

    fn draw(&self, target: Target, simple: bool, rng: &mut StdRng) -> Arc<dyn Fault> {
        let lengths = *CHANGES_MS.choose(rng).expect("INVARIANT: there is a choice");
        let off_roster = simple || rng.random_bool(0.5);
        Arc::new(Change(lengths, off_roster.then_some(target)))
    }
}

impl Fault for Change {
    fn blow(&self, chooser: &mut Chooser<'_>) -> ResolvedFault {
        let Self((length_ms, renewal_ms), off) = *self;
        let off = off.map(|target| chooser.one(target));
        let roster = chooser.all().into_iter().filter(|node| Some(*node) != off).collect();
        let off_text = off.map_or_else(String::new, |node| format!(", and remove node {node} from the roster"));
        let what = format!("set leases to {length_ms} ms, renewed every {renewal_ms} ms{off_text}");
        let victims = off.map_or_else(|| chooser.all(), |node| vec![node]);
        let changed = request((length_ms, renewal_ms), off.map(|_| roster));
        ResolvedFault { victims, what, act: Box::new(Changing { changed, accepted: Arc::default() }) }
    }
}

struct Changing {
    changed: v1::SetLeaseConfigRequest,
    accepted: Arc<AtomicBool>,
}

impl Injection for Changing {
    fn strike(&mut self, victims: &mut Vec<u64>, field: &mut FaultContext<'_>) -> anyhow::Result<()> {
        let (client, changed, accepted) = (field.cluster.changes()?, self.changed.clone(), Arc::clone(&self.accepted));
        field.later(one(victims), async move {
            set(&client, changed).await?;
            accepted.store(true, Ordering::SeqCst);
            Ok(())
        });
        Ok(())
    }

    fn end(&mut self, victims: &[u64], field: &mut FaultContext<'_>) -> anyhow::Result<Effect> {
        let (client, accepted) = (field.cluster.changes()?, Arc::clone(&self.accepted));
        let bit = accepted.load(Ordering::SeqCst);
        field.later(one(victims), async move {
            // Wait for the change first, or it could be applied after the reset.
            wait::until_true("a change of leases", CHANGE_PATIENCE, async || Ok(accepted.load(Ordering::SeqCst)))
                .await?;
            set(&client, request(BEGINS_MS, None)).await
        });
        if bit { Ok(Effect::Bit) } else { Ok(Effect::Nothing("the change was not accepted in time".to_owned())) }
    }
}

/// Returns the node to blame if the change is never accepted.
fn one(victims: &[u64]) -> u64 {
    victims.first().copied().unwrap_or_default()
}

async fn set(client: &Client, request: v1::SetLeaseConfigRequest) -> anyhow::Result<()> {
    let take = async || Ok(client.set_lease_config(request.clone()).await.is_ok());
    wait::until_true("leases to be changed", CHANGE_PATIENCE, take).await
}

fn request((length_ms, renewal_ms): (u64, u64), roster: Option<Vec<u64>>) -> v1::SetLeaseConfigRequest {
    let all = roster.is_none();
    v1::SetLeaseConfigRequest {
        length: Duration::from_millis(length_ms).try_into().ok(),
        renewal: Duration::from_millis(renewal_ms).try_into().ok(),
        roster: Some(v1::LeaseRoster { all, nodes: roster.unwrap_or_default() }),
        ..v1::SetLeaseConfigRequest::default()
    }
}
