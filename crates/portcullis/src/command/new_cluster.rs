//! The steps that `backup restore` and `cluster force-new` share.
//!
//! 1. [`confine`] protects the files and keys that the process is about to handle.
//! 2. The command stages a state in a [`Rebuild`], inside [`interruptibly`].
//! 3. [`NewCluster::prepare`] gives that state its new identity, and records the recovery in the audit log.
//! 4. [`NewCluster::commit`] adds the node's credentials, and moves the state into place.
//!
//! INVARIANT: new credentials are staged with the state, so that both are committed together.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::ExitCode;
use std::time::SystemTime;

use anyhow::{Context, bail};
use portcullis_bootstrap::serving_state::ServingState;
use portcullis_cli::values::now;
use portcullis_cli::{hardening, output};
use portcullis_model::{CertificateAuthority, ClusterId, NodeId, Reason, Revision, limit};
use portcullis_node::{Contents, Rebuild, ShardPlace};
use portcullis_pki::{ClusterKey, NodeName, PendingKey, authority};
use portcullis_storage::state::{ReadLimits, Reader};
use serde_json::{Value, json};
use tokio::signal::unix::{SignalKind, signal};

use super::recovery_goal::Goal;

const LOSSES_ARE_LOGGED: &str = "once all shards have reported, the root's leader logs each tenant that is empty, dropped or older, and each right that has ended";

/// A staged state that has taken a new identity.
pub(super) struct NewCluster {
    /// The id in the names of its backups, which is the cluster id if that is new.
    id: ClusterId,
    pub(super) goal: Goal,
    node: NodeId,
    /// The state that was taken over.
    pub(super) previous: Contents,
    /// The index of the audit leaf that records the restore.
    leaf: u64,
    /// The cluster key, if the cluster has TLS.
    key: Option<ClusterKey>,
    /// A retention that keeps the history, if the state does not know its own.
    retention_s: Option<u64>,
    /// What happens to the tenants of a shard.
    losses: Vec<String>,
}

/// Prepares the process for writing a node's files and handling its keys.
pub(super) fn confine(data_dir: &Path) -> anyhow::Result<()> {
    hardening::confine_files();
    hardening::leave_no_dumps()?;
    hardening::open_many_files()?;
    hardening::check_folder(data_dir).context("run this command as the user that runs the node")
}

/// Runs blocking work on a [`Rebuild`]. A signal removes its uncommitted files and ends the process.
pub(super) async fn interruptibly(work: Box<dyn FnOnce() -> anyhow::Result<()> + Send>) -> anyhow::Result<ExitCode> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    tokio::select! {
        done = tokio::task::spawn_blocking(work) => return done?.map(|()| ExitCode::SUCCESS),
        _ = interrupt.recv() => {}
        _ = terminate.recv() => {}
    }
    eprintln!("error: interrupted");
    Rebuild::abandon(output::FAILED)
}

impl NewCluster {
    /// Gives the staged state its new identity. `how` begins the reason in the audit record.
    pub(super) fn prepare(
        rebuild: &mut Rebuild,
        goal: Goal,
        key: Option<ClusterKey>,
        how: &str,
    ) -> anyhow::Result<Self> {
        let previous = rebuild.contents()?;
        // The node of a shard has its credentials already.
        let key = if matches!(goal, Goal::Shard(_)) { None } else { key };
        let Contents { cluster, last, changed_at, .. } = &previous;
        if *changed_at > now() {
            eprintln!(
                "warning: the last change was made at {changed_at}, and this machine's clock shows {}: if the clock is \
                 behind, correct it before you start the node, or access that has expired since may be allowed",
                now()
            );
        }
        let reason = Reason::new(&format!("{how} of cluster {cluster}, with its changes up to revision {last}"))?;
        let retention_s = unknown_retention_s(&rebuild.store().reader(), previous.last)?;
        let losses = if let Goal::Shard(place) = &goal { losses(rebuild, place)? } else { Vec::new() };
        let (id, leaf) = match &goal {
            Goal::Cluster(lost) => {
                let id = ClusterId(rand::random());
                let authorities = reseal(&previous, key.as_ref(), id)?;
                (id, rebuild.take_new_identity(id, authorities, lost, Some(reason))?)
            }
            Goal::Root(shards) => {
                reseal(&previous, key.as_ref(), previous.cluster)?;
                rebuild.recover_root(shards, reason)?
            }
            Goal::Shard(place) => rebuild.recover_shard(place, reason)?,
        };
        Ok(Self { id, goal, node: rebuild.node(), previous, leaf, key, retention_s, losses })
    }

    /// Issues the node's credentials, and replaces the contents of the data folder.
    pub(super) fn commit(&self, mut rebuild: Rebuild) -> anyhow::Result<()> {
        let authorities = rebuild.contents()?.authorities;
        if let (Some(key), Some(signer)) = (&self.key, authorities.last()) {
            // The node adds its host names when it starts.
            let applicant = PendingKey::new()?;
            let name = NodeName { cluster: self.cluster(), node: self.node };
            let certificate = authority::issue(signer, key, name, &[], &applicant.request, SystemTime::now())?;
            applicant.admitted(name, certificate, &authorities, key.clone()).write(&rebuild.staged_dir())?;
        }
        if matches!(self.goal, Goal::Cluster(_)) {
            ServingState::Restored.write(&rebuild.staged_dir())?;
        }
        Ok(rebuild.commit()?)
    }

    fn cluster(&self) -> ClusterId {
        match &self.goal {
            Goal::Cluster(_) => self.id,
            Goal::Root(_) => self.previous.cluster,
            Goal::Shard(place) => place.cluster,
        }
    }

    /// Returns the result for `-o json`.
    pub(super) fn json(&self) -> Value {
        json!({
            "clusterId": self.cluster().to_string(),
            "previousClusterId": self.previous.cluster.to_string(),
            "nodeId": self.node.0,
            "revision": self.previous.last.0,
            "changedAt": self.previous.changed_at.to_string(),
            "tls": self.key.is_some(),
            "losses": self.losses,
            "acceptRestore": format!("{}:{}", self.leaf, self.id),
        })
    }

    /// Returns the new identity and the next steps.
    pub(super) fn text(&self, data_dir: &Path) -> String {
        let Self { id, node, leaf, .. } = self;
        let tls = if self.key.is_some() { " --tls" } else { "" };
        let retention = self.retention_s.map_or_default(|seconds| format!(" --history-retention-s {seconds}"));
        let start = format!(
            "start it with: portcullis serve --data-dir {} --node-id {node}{tls}{retention}",
            data_dir.display()
        );
        let next = |lost: &BTreeSet<String>| {
            lost.iter().map(|name| format!("then recover shard `{name}` with `--shard {name}`")).collect::<Vec<_>>()
        };
        let mut lines = match &self.goal {
            Goal::Cluster(lost) => [vec![format!("node {node} is the only voter of the new cluster {id}"), start], next(lost)].concat(),
            Goal::Root(shards) => {
                [vec![format!("node {node} is the only voter of the root of cluster {}", self.cluster()), start], next(&shards.lost)].concat()
            }
            Goal::Shard(place) => vec![
                format!("node {node} is the only voter of shard `{}`", place.shard.name),
                "start the node if it is stopped, wait until `shard list` no longer shows `recovering`, and add voters with `shard add-node`".to_owned(),
            ],
        };
        lines.splice(..0, self.losses.iter().cloned());
        if !matches!(&self.goal, Goal::Cluster(lost) if lost.is_empty()) {
            lines.push(LOSSES_ARE_LOGGED.to_owned());
        }
        let shard =
            if let Goal::Shard(place) = &self.goal { format!("--shard {} ", place.shard.name) } else { String::new() };
        lines.push(format!("restart audit witnesses with: {shard}--accept-restore {leaf}:{id}"));
        lines.join("\n")
    }
}

/// Compares the tenants of a restored shard with those that the cluster lists in it. Only the root can tell which copy is the newest.
fn losses(rebuild: &mut Rebuild, place: &ShardPlace) -> anyhow::Result<Vec<String>> {
    let changed_at = rebuild.contents()?.changed_at;
    let own: BTreeSet<_> = rebuild.store().reader().present()?.report()?.claim.tenants.into_keys().collect();
    let expected = place.expected_tenants().unwrap_or_else(|| own.clone());
    let describe = |tenant| match (own.contains(tenant), expected.contains(tenant)) {
        (true, true) => {
            format!("tenant `{tenant}` lacks any changes after {changed_at}, or is empty if it was created again")
        }
        (true, false) => format!("tenant `{tenant}` is dropped here, unless it has moved and no shard has newer data"),
        (false, _) => format!("tenant `{tenant}` starts empty, unless another shard has an older copy"),
    };
    Ok(own.union(&expected).map(describe).collect())
}

/// Returns the certificate authorities with their keys encrypted for a cluster id.
fn reseal(previous: &Contents, key: Option<&ClusterKey>, id: ClusterId) -> anyhow::Result<Vec<CertificateAuthority>> {
    match (key, previous.authorities.as_slice()) {
        (None, []) => Ok(Vec::new()),
        (None, _) => bail!("the cluster has TLS, but its cluster key is missing, so no certificate can be issued"),
        (Some(_), []) => bail!("the node has TLS, but its cluster has no certificate authority yet"),
        (Some(key), all) => {
            let resealed = all.iter().map(|authority| {
                let private = key.open(previous.cluster, &authority.sealed_key)?;
                anyhow::Ok(CertificateAuthority { sealed_key: key.seal(id, &private), ..authority.clone() })
            });
            resealed.collect::<Result<_, _>>().context("cannot decrypt the key of the certificate authority")
        }
    }
}

/// Returns the age of the history in whole days and one more, if the default retention would shorten it and the state is from
/// before the retention was stored.
fn unknown_retention_s(reader: &Reader, last: Revision) -> anyhow::Result<Option<u64>> {
    const DAY_S: u64 = 24 * 60 * 60;
    if reader.stores_retention()? {
        return Ok(None);
    }
    let first = reader.changes(reader.history_floor()?, last, ReadLimits { records: 1, bytes: 0 })?;
    let elapsed_ms = first.records.first().map_or(0, |record| now().0 - record.change.at.0);
    let age_s = u64::try_from(elapsed_ms / 1_000).unwrap_or(0);
    Ok((age_s > limit::HISTORY_RETENTION_S).then(|| (age_s.div_ceil(DAY_S) + 1) * DAY_S))
}
