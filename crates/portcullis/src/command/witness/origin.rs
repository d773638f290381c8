//! Keeps a witness to the log of one shard.
//!
//! The root's log has the origin `portcullis/CLUSTER`, and that of another shard `portcullis/CLUSTER/shard-ID`. A head of the
//! wrong shard would raise an alarm that persists, so flags that disagree are refused before the first poll.

use std::path::Path;

use anyhow::{bail, ensure};
use futures::future::join_all;
use portcullis_audit::PublicKey;
use portcullis_client::v1;

use super::Watching;
use crate::command::shard::Selection;

const SHARD_INFIX: &str = "/shard-";

impl Watching {
    /// Fails if the keys belong to another shard than the selected one.
    pub(super) async fn require_selected_log(&self, shard: &Selection) -> anyhow::Result<()> {
        let log = self.keys.first().map_or_default(PublicKey::name);
        let Some(name) = shard.other() else {
            ensure!(!log.contains(SHARD_INFIX), "--key: `{log}` is not the root's log: name its shard with --shard");
            return Ok(());
        };
        let requests = self.nodes.iter().map(|node| node.client.get_tree_head(v1::GetTreeHeadRequest::default()));
        let heads: Vec<v1::TreeHead> = join_all(requests).await.into_iter().filter_map(|it| it.ok()?.head).collect();
        // If only some nodes report another log, the flags are right, and the poll raises the alarm.
        let is_mistaken = !heads.is_empty() && heads.iter().all(|head| is_sibling(origin(&head.checkpoint), log));
        if is_mistaken || !log.contains(SHARD_INFIX) {
            bail!(
                "--key: `{log}` is not the log of shard `{name}`: give the key that `audit keys --shard {name}` prints"
            );
        }
        Ok(())
    }
}

/// Fails if the last head in a folder belongs to another shard than the keys.
pub(super) fn require_own_folder(folder: &Path, checkpoint: &str, keys: &[PublicKey]) -> anyhow::Result<()> {
    let kept = origin(checkpoint);
    let log = keys.first().map_or_default(PublicKey::name);
    ensure!(
        !is_sibling(kept, log),
        "`{}` holds the heads of `{kept}`, not of `{log}`: give each shard's witness its own --dir",
        folder.display()
    );
    Ok(())
}

fn origin(checkpoint: &str) -> &str {
    checkpoint.lines().next().unwrap_or_default()
}

/// Returns whether two origins name different shards of one cluster.
pub(in crate::command) fn is_sibling(one: &str, other: &str) -> bool {
    one != other && one.split(SHARD_INFIX).next() == other.split(SHARD_INFIX).next()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_other_shards_of_the_same_cluster_are_siblings() {
        let logs = ["portcullis/a", "portcullis/a/shard-2", "portcullis/a/shard-21", "portcullis/b/shard-3"];
        assert_eq!(logs.map(|log| is_sibling(log, "portcullis/a/shard-2")), [true, false, true, false]);
    }
}
