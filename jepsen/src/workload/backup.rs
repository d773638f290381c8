//! The `backup` workload: the `revocation` workload, during which backups are taken from every node.
//!
//! After the final reads, the cluster is destroyed. Some of the backups are restored, and each must show what the cluster
//! showed at its revision. The last backup is taken after all writes. The other nodes join its restore, and the final reads
//! are repeated, so that the checkers of `revocation` also cover the restored cluster.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use futures::future::join_all;
use portcullis_client::{Client, v1};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::{Kind, revocation};
use crate::checker::{self, Checker, Findings};
use crate::cluster::{Cluster, PATIENCE, RETRY_PAUSE};
use crate::history::{self, EventOutcome, History};
use crate::messages::revision;
use crate::traffic::{FINAL_TIMEOUT, SharedState};

/// The workload.
pub const KIND: Kind = Kind {
    name: "backup",
    what: "like `revocation`, while backups are taken; then the cluster is destroyed, restored and compared",
    checkers: &[checker::revocation::CHECKER, checker::linearizable::CHECKER, checker::by_revision::CHECKER, COVERAGE],
    make: revocation::KIND.make,
};

const COVERAGE: Checker =
    Checker { name: "backup", what: "backups were taken during the run, and restored", analyse: coverage };

/// The pause between two backups of a node.
const PAUSE: Duration = Duration::from_secs(2);
/// The time after which a backup during the faults is killed.
const BACKUP_TIMEOUT: Duration = Duration::from_secs(5);
/// The number of backups from during the faults that are restored.
const RESTORED_MAX: usize = 4;
const PAGE_SIZE: u32 = 1_000;

/// An operation of the command line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "f", content = "value", rename_all = "snake_case")]
pub enum ClientAction {
    /// One backup.
    Backup,
    /// One restore that matched the original.
    Restore,
}

impl history::Request for ClientAction {
    type Answer = ();

    fn writes(&self) -> bool {
        false
    }
}

/// The backups of one run.
pub struct Backups {
    tool: Tool,
    stop: watch::Sender<bool>,
    taking: JoinHandle<Vec<Vec<Backup>>>,
}

#[derive(Clone)]
struct Tool {
    binary: PathBuf,
    folder: PathBuf,
    desk: Arc<SharedState>,
}

struct Backup {
    file: PathBuf,
    node: u64,
    /// A revision that was visible before the backup began.
    includes: u64,
}

/// The roles, grants and relationships at one revision.
#[derive(Debug, Default, PartialEq)]
struct Contents {
    roles: Vec<v1::Role>,
    grants: Vec<(String, i32)>,
    relationships: Vec<String>,
}

impl Backups {
    /// Starts taking backups into `folder`.
    pub fn start(cluster: &Cluster, desk: &Arc<SharedState>, binary: &Path, folder: &Path) -> Self {
        let tool = Tool { binary: binary.to_owned(), folder: folder.to_owned(), desk: Arc::clone(desk) };
        let (stop, stopped) = watch::channel(false);
        let of_node = |id| tool.clone().keep_backing_up(id, cluster.client_address(id), stopped.clone());
        let taking = tokio::spawn(join_all(cluster.ids().map(of_node)));
        Self { tool, stop, taking }
    }

    /// Takes no further backup.
    pub fn stop(&self) {
        self.stop.send_replace(true);
    }

    /// Destroys the idle cluster, compares its restores with it, and rebuilds it from a last backup. Each difference is an
    /// alarm.
    pub async fn restore(self, cluster: &mut Cluster) -> anyhow::Result<()> {
        let Self { tool, taking, .. } = self;
        let taken: Vec<Backup> = taking.await?.into_iter().flatten().collect();
        let step = taken.len().div_ceil(RESTORED_MAX).max(1);
        let mut backups: Vec<Backup> = taken.into_iter().rev().step_by(step).collect();
        backups.push(tool.back_up(1, &cluster.client_address(1), "last", PATIENCE).await?);
        let (original, mut expected) = (cluster.client(1, FINAL_TIMEOUT)?, Vec::new());
        for backup in &backups {
            let verified =
                tool.run(&["backup", "verify", &backup.file.display().to_string(), "-o", "json"], PATIENCE).await?;
            let verified: serde_json::Value = serde_json::from_str(&verified)?;
            let revision = verified["revision"].as_u64().context("`backup verify` shows no revision")?;
            if revision < backup.includes {
                cluster.alarm(
                    backup.node,
                    format!("its backup of revision {revision} lacks revision {}", backup.includes),
                );
            }
            expected.push((revision, contents(&original, Some(exactly(revision))).await?));
        }
        for (backup, (revision, expected)) in backups.iter().zip(expected) {
            cluster.destroy()?;
            let asked = tool.desk.recorder.ask(0, 1, &ClientAction::Restore);
            let (file, data_dir) = (backup.file.display().to_string(), cluster.data_dir(1).display().to_string());
            tool.run(&["backup", "restore", &file, "--data-dir", &data_dir, "--node-id", "1"], PATIENCE).await?;
            cluster.restart(1)?;
            cluster.until_all_ready().await?;
            let restored = cluster.client(1, FINAL_TIMEOUT)?;
            if contents(&restored, None).await? != expected {
                cluster.alarm(backup.node, format!("`{file}` does not restore the state of revision {revision}"));
            }
            let later = contents(&restored, Some(exactly(revision + 1))).await;
            if !later.is_err_and(|error| error.reason() == "REVISION_LOST") {
                cluster.alarm(1, format!("restored from `{file}`, it accepts the token of a later revision"));
            }
            asked.end(done(revision));
        }
        cluster.regrow().await
    }
}

impl Tool {
    async fn keep_backing_up(self, node: u64, address: String, stopped: watch::Receiver<bool>) -> Vec<Backup> {
        let mut taken = Vec::new();
        for nth in 0_u32.. {
            tokio::time::sleep(PAUSE).await;
            if *stopped.borrow() {
                break;
            }
            let asked = self.desk.recorder.ask(0, node, &ClientAction::Backup);
            let backup = self.back_up(node, &address, &format!("{node}-{nth}"), BACKUP_TIMEOUT).await;
            asked.end(match &backup {
                Ok(backup) => done(backup.includes),
                Err(error) => EventOutcome::Fail { reason: String::new(), error: format!("{error:#}") },
            });
            taken.extend(backup);
        }
        taken
    }

    async fn back_up(&self, node: u64, address: &str, name: &str, timeout: Duration) -> anyhow::Result<Backup> {
        let at = self.desk.nodes.iter().find(|at| at.node != node).unwrap_or(&self.desk.nodes[0]);
        let visible = at.check.list_tenants(v1::ListTenantsRequest::default()).await;
        let includes = visible.map_or(0, |listed| revision(listed.position));
        let file = self.folder.join(format!("backup-{name}.pcb"));
        self.run(&["backup", "create", &file.display().to_string(), "--endpoint", address], timeout).await?;
        Ok(Backup { file, node, includes })
    }

    /// Runs the binary, and returns its standard output, which must be short.
    async fn run(&self, arguments: &[&str], timeout: Duration) -> anyhow::Result<String> {
        let mut command = Command::new(&self.binary);
        let mut child =
            command.args(arguments).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
        let deadline = tokio::time::Instant::now() + timeout;
        while child.try_wait()?.is_none() {
            if tokio::time::Instant::now() > deadline {
                child.kill()?;
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        let output = child.wait_with_output()?;
        let said = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "`{}` ended with {}: {}", arguments.join(" "), output.status, said.trim());
        Ok(String::from_utf8(output.stdout)?)
    }
}

fn done(revision: u64) -> EventOutcome {
    EventOutcome::Ok { answer: serde_json::Value::Null, revision }
}

fn exactly(revision: u64) -> v1::Consistency {
    v1::Consistency { mode: Some(v1::consistency::Mode::AtExact(format!("0100000001{revision:016x}"))) }
}

async fn contents(client: &Client, consistency: Option<v1::Consistency>) -> Result<Contents, portcullis_client::Error> {
    let mut contents = Contents::default();
    let mut next = Some(String::new());
    while let Some(page_token) = next {
        let request = v1::ListRolesRequest {
            consistency: consistency.clone(),
            page_size: PAGE_SIZE,
            page_token,
            ..<_>::default()
        };
        let page = client.list_roles(request).await?;
        contents.roles.extend(page.roles);
        next = Some(page.next_page_token).filter(|token| !token.is_empty());
    }
    next = Some(String::new());
    while let Some(page_token) = next {
        let request = v1::ListGrantsRequest {
            consistency: consistency.clone(),
            page_size: PAGE_SIZE,
            page_token,
            ..<_>::default()
        };
        let page = client.list_grants(request).await?;
        contents.grants.extend(page.grants.into_iter().map(|grant| (grant.id, grant.state)));
        next = Some(page.next_page_token).filter(|token| !token.is_empty());
    }
    next = Some(String::new());
    while let Some(page_token) = next {
        let request = v1::ReadRelationshipsRequest {
            consistency: consistency.clone(),
            page_size: PAGE_SIZE,
            page_token,
            ..<_>::default()
        };
        let page = client.read_relationships(request).await?;
        contents.relationships.extend(page.relationships);
        next = Some(page.next_page_token).filter(|token| !token.is_empty());
    }
    Ok(contents)
}

fn coverage(history: &History) -> Findings {
    let mut findings = Findings::default();
    for name in ["backup", "restore"] {
        let attempts = || history.events.iter().filter(|event| event.f == name);
        let completed = attempts().filter(|event| event.is_ok()).count();
        findings.facts.push(format!("backup: {completed} of {} {name}s completed", attempts().count()));
        if completed < 2 {
            findings.untried.push(format!("fewer than two {name}s completed"));
        }
    }
    findings
}
