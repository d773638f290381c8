//! `snapshot`: makes a node fall so far behind that it needs a snapshot, while writes continue.
//!
//! In these runs nodes purge their logs after few entries. The target stays down, frozen or partitioned until more
//! entries were written than the others retain; the nemesis speeds this up by creating and deleting unused tenants. It
//! then waits for the new state generation that installing a snapshot creates.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use portcullis_client::v1;
use rand::RngExt;
use rand::rngs::StdRng;
use tokio::time::Instant;

use super::{DirectedLinks, Effect, Facility, Fault, Injection, Kind, Progress, ResolvedFault, between, ways};
use crate::cluster::rig::SNAPSHOT_EVERY;
use crate::injector::FaultContext;
use crate::schedule::{Chooser, Target};

/// The number of entries that the node must miss, which is more than the others can retain.
const MISSED: u64 = 3 * SNAPSHOT_EVERY as u64;
/// The timeout for writing that many entries.
const MISS_PATIENCE: Duration = Duration::from_secs(30);
/// The timeout for installing the snapshot.
const TAKE_PATIENCE: Duration = Duration::from_secs(20);
/// The number of filler writers per other node.
const WRITERS: u64 = 3;
/// The timeout for one filler write.
const WRITE_TIMEOUT: Duration = Duration::from_secs(1);
/// The name prefix of generations in the state directory.
const GENERATION: &str = "gen-";

pub(super) struct Snapshot;

/// How the node is kept from receiving entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kept {
    Down,
    Frozen,
    CutOff,
}

#[derive(Clone, Copy, Debug)]
struct Miss(Target, Kept);

impl Kind for Snapshot {
    fn name(&self) -> &'static str {
        "snapshot"
    }

    fn describe(&self) -> &'static str {
        "keeps the leader, a lease holder or any node down, frozen or partitioned until it needs a snapshot; \
         logs are short"
    }

    fn needs(&self) -> &'static [Facility] {
        &[Facility::Namespaces, Facility::ShortLogs]
    }

    fn lasts_ms(&self) -> (u64, u64) {
        // An estimate: the fault ends when the snapshot is installed.
        (8_000, 15_000)
    }

    fn draw(&self, target: Target, _simple: bool, rng: &mut StdRng) -> Arc<dyn Fault> {
        Arc::new(Miss(
            target,
            match rng.random_range(0..3) {
                0 => Kept::Down,
                1 => Kept::Frozen,
                _ => Kept::CutOff,
            },
        ))
    }
}

impl Fault for Miss {
    fn blow(&self, chooser: &mut Chooser<'_>) -> ResolvedFault {
        let Self(target, kept) = *self;
        let node = chooser.one(target);
        let how = match kept {
            Kept::Down => "down",
            Kept::Frozen => "frozen",
            Kept::CutOff => "cut off",
        };
        let what = format!("keep node {node} {how} until it misses {MISSED} entries");
        let cuts = ways(between(&[node], &chooser.all()));
        ResolvedFault {
            victims: vec![node],
            what,
            act: Box::new(Missing { node, kept, cuts, stage: Stage::Over(None) }),
        }
    }
}

struct Missing {
    node: u64,
    kept: Kept,
    cuts: DirectedLinks,
    stage: Stage,
}

enum Stage {
    /// The node receives nothing.
    Away { generation: u64, visible: u64, since: Instant, enough: Arc<AtomicBool> },
    /// The node is reachable again.
    Back { generation: u64, since: Instant },
    /// The fault is over. Holds the reason if no snapshot was installed.
    Over(Option<String>),
}

impl Injection for Missing {
    fn strike(&mut self, victims: &mut Vec<u64>, field: &mut FaultContext<'_>) -> anyhow::Result<()> {
        if !field.cluster.runs(self.node) {
            victims.clear();
            self.stage = Stage::Over(Some("the node was not running".to_owned()));
            return Ok(());
        }
        let generation = generation(field.cluster.data_dir(self.node))?;
        let enough = self.write(field)?;
        let (visible, since) = (field.observer.visible(), Instant::now());
        self.stage = Stage::Away { generation, visible, since, enough };
        match self.kept {
            Kept::Down => field.kill(self.node),
            Kept::Frozen => field.freeze(self.node),
            Kept::CutOff => field.cut(&self.cuts),
        }
    }

    fn go_on(&mut self, field: &mut FaultContext<'_>) -> anyhow::Result<Progress> {
        match &self.stage {
            Stage::Away { generation, visible, since, enough } => {
                let missed = field.observer.visible().saturating_sub(*visible);
                enough.store(missed >= MISSED || since.elapsed() >= MISS_PATIENCE, Ordering::SeqCst);
                if missed >= MISSED {
                    self.stage = Stage::Back { generation: *generation, since: Instant::now() };
                    self.back(field)?;
                } else if since.elapsed() >= MISS_PATIENCE {
                    self.stage = Stage::Over(Some(format!("only {missed} entries were written meanwhile")));
                    self.back(field)?;
                }
            }
            Stage::Back { generation: old, since } => {
                if generation(field.cluster.data_dir(self.node))? > *old {
                    self.stage = Stage::Over(None);
                } else if since.elapsed() >= TAKE_PATIENCE {
                    self.stage = Stage::Over(Some("the node installed no snapshot".to_owned()));
                }
            }
            Stage::Over(_) => return Ok(Progress::Over),
        }
        Ok(Progress::UnderWay)
    }

    fn end(&mut self, _victims: &[u64], field: &mut FaultContext<'_>) -> anyhow::Result<Effect> {
        match &self.stage {
            Stage::Over(None) => Ok(Effect::Bit),
            Stage::Over(Some(why)) => Ok(Effect::Nothing(why.clone())),
            Stage::Back { .. } => Ok(Effect::Nothing("the fault phase ended first".to_owned())),
            Stage::Away { enough, .. } => {
                enough.store(true, Ordering::SeqCst);
                self.back(field)?;
                Ok(Effect::Nothing("the fault phase ended first".to_owned()))
            }
        }
    }
}

impl Missing {
    /// Writes through the other nodes until the returned flag is set.
    fn write(&self, field: &mut FaultContext<'_>) -> anyhow::Result<Arc<AtomicBool>> {
        let enough = Arc::new(AtomicBool::new(false));
        let others: Vec<u64> = field.cluster.ids().filter(|id| *id != self.node && field.cluster.runs(*id)).collect();
        for (id, writer) in others.into_iter().flat_map(|id| (0..WRITERS).map(move |writer| (id, writer))) {
            let (client, enough) = (field.cluster.client(id, WRITE_TIMEOUT)?, Arc::clone(&enough));
            field.later(id, async move {
                let mut written = 0_u64;
                while !enough.load(Ordering::SeqCst) {
                    let tenant = format!("filler-{id}-{writer}-{written}");
                    written += 1;
                    // Errors are ignored, because the only goal is to append entries.
                    let _ =
                        client.create_tenant(v1::CreateTenantRequest { id: tenant.clone(), ..<_>::default() }).await;
                    let _ = client.delete_tenant(v1::DeleteTenantRequest { id: tenant, options: None }).await;
                }
                Ok(())
            });
        }
        Ok(enough)
    }

    fn back(&self, field: &mut FaultContext<'_>) -> anyhow::Result<()> {
        match self.kept {
            Kept::Down => field.revive(self.node),
            Kept::Frozen => field.thaw(self.node),
            Kept::CutOff => field.join_again(),
        }
    }
}

/// Returns the newest state generation in a data directory.
fn generation(data: &Path) -> anyhow::Result<u64> {
    let mut newest = 0;
    for entry in fs::read_dir(data.join("state"))? {
        let name = entry?.file_name();
        let number = name.to_str().and_then(|name| name.strip_prefix(GENERATION)?.parse().ok());
        newest = newest.max(number.unwrap_or(0));
    }
    Ok(newest)
}
