//! `corrupt`: flips a bit in a stopped node's file, or truncates the file.
//!
//! The node must detect the corruption and either recover without losing acknowledged writes, or refuse to start and
//! log why. In the latter case it is removed permanently, as an operator would do, and replaced by a node with a new
//! ID. Only one node is corrupted until it has been replaced, so a majority is always intact.
//!
//! A node is killed before a flip, and shut down before a truncation: after a crash, it cannot notice the loss of the
//! entries that it acknowledged last, and the guarantee assumes that they survive.
//!
//! Clients know only the initial nodes. A majority of those must remain or the workload would stop, so later faults
//! target the newest node instead.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Context;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::{Effect, Facility, Fault, Injection, Kind, Progress, ResolvedFault};
use crate::cluster::membership::{let_go, promote};
use crate::injector::FaultContext;
use crate::schedule::{Chooser, Target};

/// The timeout for a node to shut down, and for a corrupted one to serve reads or refuse to start.
const DECIDE_PATIENCE: Duration = Duration::from_mins(1);
/// How long a node that serves reads is still monitored.
const WATCHED: Duration = Duration::from_secs(4);
/// The range of bytes removed by a short truncation.
const TAIL_BYTES: (u64, u64) = (1, 200);
/// Files whose contents a node never reads: lock files and RocksDB info logs.
const UNREAD: [&str; 2] = ["LOCK", "LOG"];

pub(super) struct Corrupt;

/// The kind of corruption.
#[derive(Clone, Copy, Debug)]
enum Damage {
    /// One bit is flipped.
    Flip,
    /// The last few bytes are removed.
    CutTail,
    /// The file is truncated at a random length.
    Cut,
}

#[derive(Clone, Copy, Debug)]
struct Spoil(Target, Damage);

impl Kind for Corrupt {
    fn name(&self) -> &'static str {
        "corrupt"
    }

    fn describe(&self) -> &'static str {
        "flips a bit in a stopped node's file, or truncates the file; a node that refuses to start is \
         replaced by a new one"
    }

    fn needs(&self) -> &'static [Facility] {
        &[]
    }

    fn lasts_ms(&self) -> (u64, u64) {
        (1_000, 4_000)
    }

    fn draw(&self, target: Target, _simple: bool, rng: &mut StdRng) -> Arc<dyn Fault> {
        Arc::new(Spoil(
            target,
            match rng.random_range(0..4) {
                0 | 1 => Damage::Flip,
                2 => Damage::CutTail,
                _ => Damage::Cut,
            },
        ))
    }
}

impl Fault for Spoil {
    fn blow(&self, chooser: &mut Chooser<'_>) -> ResolvedFault {
        let Self(target, damage) = *self;
        let node = chooser.one(target);
        let rng = chooser.rng.random();
        let act = Spoiling { node, founders: chooser.all(), damage, rng, stage: Stage::Over(None) };
        ResolvedFault { victims: vec![node], what: "damage a file".to_owned(), act: Box::new(act) }
    }
}

struct Spoiling {
    node: u64,
    /// The initial nodes, which the clients know.
    founders: Vec<u64>,
    damage: Damage,
    rng: u64,
    stage: Stage,
}

enum Stage {
    /// The node was stopped, or asked to shut down.
    Stopping { since: Instant },
    /// The node was restarted with a corrupted file.
    Deciding { since: Instant, ready: JoinSet<()> },
    /// The node serves reads.
    Watched { since: Instant },
    /// The node refused to start and is being replaced.
    Replaced { replaced: Arc<AtomicBool> },
    /// The fault is over. Holds the reason if it had no effect.
    Over(Option<String>),
}

impl Injection for Spoiling {
    fn strike(&mut self, victims: &mut Vec<u64>, field: &mut FaultContext<'_>) -> anyhow::Result<()> {
        let lost = self.founders.iter().filter(|node| field.cluster.is_retired(**node)).count();
        if lost >= self.founders.len() / 2 || field.cluster.is_retired(self.node) {
            self.node = field.cluster.ids().filter(|node| field.cluster.runs(*node)).last().unwrap_or(self.node);
            *victims = vec![self.node];
        }
        let node = self.node;
        if !field.cluster.runs(node) {
            victims.clear();
            self.stage = Stage::Over(Some("the node was not running".to_owned()));
            return Ok(());
        }
        match self.damage {
            Damage::Flip => field.cluster.kill(node)?,
            Damage::CutTail | Damage::Cut => field.cluster.terminate(node)?,
        }
        field.observer.forget(node);
        self.stage = Stage::Stopping { since: Instant::now() };
        Ok(())
    }

    fn go_on(&mut self, field: &mut FaultContext<'_>) -> anyhow::Result<Progress> {
        let runs = field.cluster.runs(self.node) || field.is_down(self.node);
        match &mut self.stage {
            Stage::Stopping { since } if field.cluster.is_stopping(self.node) => {
                if since.elapsed() >= DECIDE_PATIENCE {
                    field.cluster.give_up_stopping(self.node, DECIDE_PATIENCE)?;
                }
            }
            Stage::Stopping { .. } if runs => {
                self.stage = Stage::Over(Some("another fault took over the node".to_owned()));
            }
            Stage::Stopping { .. } => self.stage = self.restart_corrupted(field)?,
            Stage::Deciding { .. } | Stage::Watched { .. } if !runs => {
                let why = field.cluster.excused(self.node)?.first().cloned();
                let why = why.unwrap_or_else(|| "it exited without logging a reason".to_owned());
                eprintln!("            node {} refuses: {why}", self.node);
                let replaced = replace(self.node, &why, field)?;
                self.stage = Stage::Replaced { replaced };
            }
            Stage::Deciding { since, ready } => {
                if ready.try_join_next().is_some() {
                    eprintln!("            node {} answers", self.node);
                    self.stage = Stage::Watched { since: Instant::now() };
                } else if since.elapsed() >= DECIDE_PATIENCE {
                    field
                        .cluster
                        .alarm(self.node, "it has a corrupted file, and neither serves reads nor exits".to_owned());
                    self.stage = Stage::Over(None);
                }
            }
            Stage::Watched { since } if since.elapsed() < WATCHED => {}
            Stage::Watched { .. } => self.stage = Stage::Over(None),
            Stage::Replaced { replaced } if replaced.load(Ordering::SeqCst) => self.stage = Stage::Over(None),
            Stage::Replaced { .. } => {}
            Stage::Over(_) => return Ok(Progress::Over),
        }
        Ok(Progress::UnderWay)
    }

    fn end(&mut self, _victims: &[u64], _field: &mut FaultContext<'_>) -> anyhow::Result<Effect> {
        match &self.stage {
            Stage::Over(Some(why)) => Ok(Effect::Nothing(why.clone())),
            Stage::Stopping { .. } => Ok(Effect::Nothing("the node had not stopped".to_owned())),
            Stage::Over(None) | Stage::Deciding { .. } | Stage::Watched { .. } | Stage::Replaced { .. } => {
                Ok(Effect::Bit)
            }
        }
    }
}

impl Spoiling {
    fn restart_corrupted(&self, field: &mut FaultContext<'_>) -> anyhow::Result<Stage> {
        let node = self.node;
        let description = spoil(field.cluster.data_dir(node), self.damage, &mut StdRng::seed_from_u64(self.rng))?;
        eprintln!("            node {node}: {description}");
        // The node may detect the corruption at any time, and must log it then.
        field.excuse(node)?;
        field.cluster.restart(node)?;
        let mut ready = JoinSet::new();
        ready.spawn(field.cluster.readiness(node)?);
        Ok(Stage::Deciding { since: Instant::now(), ready })
    }
}

/// Retires a node and replaces it with a new one. The returned flag is set when the replacement has finished or failed.
fn replace(node: u64, why: &str, field: &mut FaultContext<'_>) -> anyhow::Result<Arc<AtomicBool>> {
    field.cluster.retire(node, why);
    let id = field.cluster.add_node()?;
    let client = field.cluster.changes()?;
    let replaced = Arc::new(AtomicBool::new(false));
    let shared_replaced = Arc::clone(&replaced);
    field.later(id, async move {
        let ended = async {
            let_go(&client, node).await?;
            promote(&client, id).await
        };
        let ended = ended.await;
        shared_replaced.store(true, Ordering::SeqCst);
        ended
    });
    Ok(replaced)
}

/// Corrupts a file in a directory and returns a description.
fn spoil(folder: &Path, damage: Damage, rng: &mut StdRng) -> anyhow::Result<String> {
    let (path, bytes) = choose(folder, rng)?;
    let name = path.strip_prefix(folder).unwrap_or(&path).display().to_string();
    let file = fs::File::options().read(true).write(true).open(&path)?;
    let description = match damage {
        Damage::Flip => {
            let (at, bit) = (rng.random_range(0..bytes), rng.random_range(0..8_u8));
            let mut byte = [0];
            file.read_exact_at(&mut byte, at)?;
            file.write_all_at(&[byte[0] ^ (1 << bit)], at)?;
            format!("flipped bit {bit} of byte {at} of the {bytes} bytes of `{name}`")
        }
        Damage::CutTail | Damage::Cut => {
            let max = if matches!(damage, Damage::Cut) { bytes } else { TAIL_BYTES.1.min(bytes) };
            let cut = rng.random_range(TAIL_BYTES.0..=max);
            file.set_len(bytes - cut)?;
            format!("removed the last {cut} of the {bytes} bytes of `{name}`")
        }
    };
    file.sync_all()?;
    Ok(description)
}

/// Picks a non-empty file, with every kind of file equally likely, and returns it with its size.
fn choose(folder: &Path, rng: &mut StdRng) -> anyhow::Result<(PathBuf, u64)> {
    let mut files = Vec::new();
    list(folder, &mut files)?;
    files.sort();
    let mut kinds: Vec<(PathBuf, String)> = files.iter().map(|(path, _)| kind(path)).collect();
    kinds.sort();
    kinds.dedup();
    let chosen = kinds.choose(rng).with_context(|| format!("`{}` contains no files", folder.display()))?;
    let alike: Vec<_> = files.iter().filter(|(path, _)| kind(path) == *chosen).collect();
    Ok((*alike.choose(rng).context("INVARIANT: every kind has a file")?).clone())
}

fn list(folder: &Path, files: &mut Vec<(PathBuf, u64)>) -> anyhow::Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let (path, name) = (entry.path(), entry.file_name());
        let bytes = entry.metadata()?.len();
        if path.is_dir() {
            list(&path, files)?;
        } else if bytes > 0 && !UNREAD.iter().any(|unread| name.to_string_lossy().starts_with(unread)) {
            files.push((path, bytes));
        }
    }
    Ok(())
}

/// Returns a file's kind: its directory and its name without digits.
fn kind(path: &Path) -> (PathBuf, String) {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let name = name.chars().filter(|letter| !letter.is_ascii_digit()).collect();
    (path.parent().unwrap_or(Path::new("")).to_path_buf(), name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exactly_one_file_is_corrupted_and_never_a_lock_file() {
        for seed in 0..40 {
            let folder = tempfile::tempdir().unwrap();
            let old = [7; 64];
            fs::create_dir(folder.path().join("log")).unwrap();
            let names = ["log/000004.log", "log/000009.log", "log/CURRENT", "log/LOCK", "log/LOG.old.12"];
            for name in names {
                fs::write(folder.path().join(name), old).unwrap();
            }
            let damage = [Damage::Flip, Damage::Cut, Damage::CutTail][seed % 3];
            let description = spoil(folder.path(), damage, &mut StdRng::seed_from_u64(seed as u64)).unwrap();
            let spoilt: Vec<_> =
                names.iter().filter(|name| fs::read(folder.path().join(name)).unwrap() != old).collect();
            assert!(spoilt.len() == 1 && !spoilt[0].contains("LO") && description.contains(spoilt[0]), "{description}");
        }
    }
}
