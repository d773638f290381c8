//! Lets a witness accept an intentional restore, and no other change to the log's past.
//!
//! A restore from a backup drops the leaves that were appended since. The witness accepts this once, if the log proves the
//! restore's leaf, and still extends the newest stored head that the restore did not drop.

use std::str::FromStr;

use anyhow::{Context as _, bail, ensure};
use portcullis_audit::witness::{ReportedHead, Witness};
use portcullis_audit::{Leaf, tree};
use portcullis_cli::{Output, output};
use portcullis_client::{Client, v1};
use portcullis_model::ClusterId;
use portcullis_service::audit_export::hashes;
use serde_json::json;

use super::{Watching, folder};

/// The name of the command in a restore's leaf.
const COMMAND: &str = "RestoreCluster";

/// Names a restore by the index of its leaf and the new cluster id.
#[derive(Clone, Copy, Debug)]
pub(super) struct Restore {
    leaf: u64,
    cluster: ClusterId,
}

impl FromStr for Restore {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parse =
            |(leaf, cluster): (&str, &str)| Some(Self { leaf: leaf.parse().ok()?, cluster: cluster.parse().ok()? });
        text.split_once(':')
            .and_then(parse)
            .ok_or("give the value that `backup restore` or `cluster force-new` printed")
    }
}

impl Watching {
    /// Continues from the restored log. Does nothing if this restore has been accepted before.
    pub(super) async fn accept(&mut self, restore: Restore) -> anyhow::Result<()> {
        let Restore { leaf, cluster } = restore;
        if self.folder.has_accepted(cluster) {
            return Ok(());
        }
        let head =
            self.restored_head(restore).await.with_context(|| format!("cannot accept restore {leaf}:{cluster}"))?;
        if self.has_followed(&head).await {
            // Recorded, so that the flag cannot excuse a later rollback.
            return self.folder.accept(cluster, false);
        }
        let dropped = self.witness.last().map_or(0, |last| last.head.size.saturating_sub(leaf));
        self.witness = Witness::new(self.keys.clone())?;
        self.witness.take(head, &[])?;
        self.keep()?;
        self.folder.accept(cluster, true)?;
        let text = format!(
            "accepted the restore as cluster {cluster} at leaf {leaf}, which dropped {dropped} witnessed leaves"
        );
        output::line(match self.output {
            Output::Json => json!({"notice": text}).to_string(),
            Output::Table | Output::Csv => text,
        });
        Ok(())
    }

    /// Returns the verified head that ends with the restore's leaf, from the first node that can prove it.
    async fn restored_head(&self, restore: Restore) -> anyhow::Result<ReportedHead> {
        let mut problems = Vec::new();
        for node in &self.nodes {
            match self.verify(&node.address, &node.client, restore).await {
                Ok(head) => return Ok(head),
                Err(problem) => problems.push(format!("{}: {problem:#}", node.address)),
            }
        }
        bail!("{}", problems.join("; "))
    }

    /// Returns whether the last stored head already includes the restore, which therefore dropped nothing that was witnessed.
    async fn has_followed(&self, restored: &ReportedHead) -> bool {
        let node = self.nodes.iter().find(|node| node.address == restored.node);
        let Some((last, node)) = self.witness.last().zip(node) else { return false };
        let old = (restored.head.size, restored.head.root);
        let new = (last.head.size, last.head.root);
        let request = v1::ProveConsistencyRequest { from: old.0, to: Some(new.0), consistency: None };
        let proof = node.client.prove_consistency(request).await.ok().and_then(|proof| hashes(&proof.path).ok());
        proof.is_some_and(|proof| tree::is_consistent(&proof, new, old))
    }

    async fn verify(&self, node: &str, client: &Client, restore: Restore) -> anyhow::Result<ReportedHead> {
        let index = restore.leaf;
        let size = restore.leaf.saturating_add(1);
        let request = v1::ProveInclusionRequest { index, tree_size: Some(size), consistency: None };
        let proof = client.prove_inclusion(request).await?;
        let shown = self.witness.open(node, &proof.head.unwrap_or_default().checkpoint)?;
        let bytes = proof.leaf.as_bytes();
        let tree = (size, shown.head.root);
        let is_included = tree::is_included(&hashes(&proof.path)?, tree, index, tree::leaf_hash(bytes));
        ensure!(is_included && shown.head.size == size, "the proof of leaf {index} is invalid");
        let leaf = Leaf::from_bytes(bytes)?;
        let records = |command: &str, text: &str| {
            leaf.command == command && leaf.changes.contains(&format!("{text} {}", restore.cluster))
        };
        let is_restore = records(COMMAND, "cluster") || records("RecoverGroup", "recovered as");
        ensure!(is_restore, "leaf {index} is not that restore: see `audit tail --command {COMMAND}`");

        let Some(kept) = folder::newest_within(self.folder.path(), index)? else {
            eprintln!(
                "warning: no stored head is as old as the backup, so the log before leaf {index} is not verified"
            );
            return Ok(shown);
        };
        let kept =
            self.witness.open(&kept.node, &kept.checkpoint).context("also pass the keys that signed earlier heads")?;
        let from = kept.head.size;
        let proof = match from {
            0 => Vec::new(),
            _ => {
                client
                    .prove_consistency(v1::ProveConsistencyRequest { from, to: Some(size), consistency: None })
                    .await?
                    .path
            }
        };
        let extends = tree::is_consistent(&hashes(&proof)?, tree, (from, kept.head.root));
        ensure!(extends, "the restored log does not extend the stored head of {from} leaves: its past was rewritten");
        Ok(shown)
    }
}
