//! `membership`: transfers leadership, or adds a node that becomes a voter, may lead, and is removed permanently.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use portcullis_client::{Client, v1};
use portcullis_tests::wait;
use rand::RngExt;
use rand::rngs::StdRng;

use super::{Effect, Facility, Fault, Injection, Kind, ResolvedFault};
use crate::cluster::RETRY_PAUSE;
use crate::cluster::membership::{CHANGE_PATIENCE, let_go, promote};
use crate::injector::FaultContext;
use crate::schedule::{Chooser, Target};

pub(super) struct Membership;

#[derive(Clone, Copy, Debug)]
enum Change {
    /// The leader transfers leadership to another node.
    Transfer,
    /// A new node joins, becomes a voter and is removed.
    Vote,
    /// Like `Vote`, and the node also becomes the leader.
    Lead,
    /// Leadership is transferred repeatedly, as fast as possible.
    Dance,
}

impl Kind for Membership {
    fn name(&self) -> &'static str {
        "membership"
    }

    fn describe(&self) -> &'static str {
        "transfers leadership once or repeatedly; adds a node that votes, leads and is removed while leading"
    }

    fn needs(&self) -> &'static [Facility] {
        &[]
    }

    fn lasts_ms(&self) -> (u64, u64) {
        (3_000, 8_000)
    }

    fn draw(&self, target: Target, simple: bool, rng: &mut StdRng) -> Arc<dyn Fault> {
        Arc::new(match (rng.random_range(0..6), target) {
            (_, Target::Leader) if simple => Change::Transfer,
            (_, _) if simple => Change::Lead,
            (0, _) => Change::Transfer,
            (1, _) => Change::Dance,
            (2, _) => Change::Vote,
            (_, _) => Change::Lead,
        })
    }
}

impl Fault for Change {
    fn blow(&self, chooser: &mut Chooser<'_>) -> ResolvedFault {
        let leader = chooser.one(Target::Leader);
        let (what, victims) = match self {
            Self::Transfer => (format!("transfer leadership away from node {leader}"), vec![leader]),
            Self::Dance => ("transfer leadership repeatedly".to_owned(), chooser.all()),
            Self::Vote => ("add a voter, and remove it".to_owned(), chooser.all()),
            Self::Lead => ("add a node, make it the leader, and remove it".to_owned(), chooser.all()),
        };
        ResolvedFault {
            victims,
            what,
            act: Box::new(Changing { change: *self, newcomer: None, done: Arc::default(), ended: Arc::default() }),
        }
    }
}

struct Changing {
    change: Change,
    newcomer: Option<u64>,
    /// Whether a change has taken effect.
    done: Arc<AtomicBool>,
    /// Whether the fault has ended.
    ended: Arc<AtomicBool>,
}

impl Injection for Changing {
    fn strike(&mut self, victims: &mut Vec<u64>, field: &mut FaultContext<'_>) -> anyhow::Result<()> {
        let (change, done, ended) = (self.change, Arc::clone(&self.done), Arc::clone(&self.ended));
        match change {
            Change::Transfer | Change::Dance => {
                let client = field.cluster.changes()?;
                field.later(victims.first().copied().unwrap_or_default(), async move {
                    hand_over(&client, change, &done, &ended).await
                });
            }
            Change::Vote | Change::Lead => {
                let id = field.cluster.add_node()?;
                self.newcomer = Some(id);
                let client = field.cluster.changes()?;
                field.later(id, async move { grow(&client, id, change, &done, &ended).await });
            }
        }
        Ok(())
    }

    fn end(&mut self, _victims: &[u64], field: &mut FaultContext<'_>) -> anyhow::Result<Effect> {
        self.ended.store(true, Ordering::SeqCst);
        if let Some(id) = self.newcomer {
            // The task that added the node also removes it. Only this node may log its removal and exit.
            field.excuse(id)?;
            field.cluster.retire(id, "it was removed");
        }
        if self.done.load(Ordering::SeqCst) {
            Ok(Effect::Bit)
        } else {
            Ok(Effect::Nothing("nothing changed in time".to_owned()))
        }
    }
}

async fn hand_over(client: &Client, change: Change, done: &AtomicBool, ended: &AtomicBool) -> anyhow::Result<()> {
    while !ended.load(Ordering::SeqCst) {
        // This fails while the cluster has no leader.
        if client.transfer_leader(v1::TransferLeaderRequest { to: 0 }).await.is_ok() {
            done.store(true, Ordering::SeqCst);
            match change {
                Change::Dance => {}
                Change::Transfer | Change::Vote | Change::Lead => return Ok(()),
            }
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
    Ok(())
}

async fn grow(client: &Client, id: u64, change: Change, done: &AtomicBool, ended: &AtomicBool) -> anyhow::Result<()> {
    promote(client, id).await?;
    done.store(true, Ordering::SeqCst);
    wait::until_true("the time to remove a node", CHANGE_PATIENCE, async || {
        match change {
            Change::Transfer | Change::Dance | Change::Vote => {}
            Change::Lead => {
                // Another fault may have changed the leader.
                let _ = client.transfer_leader(v1::TransferLeaderRequest { to: id }).await;
            }
        }
        Ok(ended.load(Ordering::SeqCst))
    })
    .await?;
    let_go(client, id).await
}
