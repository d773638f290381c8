//! Restores a dump of a node, replays the later changes onto it, and compares the state hash with the cluster's.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use portcullis_model::GroupId;
use portcullis_node::Node;
use portcullis_storage::state::{ArchivedChange, Chunk, Header, Options, Store};
use tokio::time::Instant;

/// How long a node may take to prove that it is up to date.
const DUMP_TIMEOUT: Duration = Duration::from_secs(1);

/// The contents of a backup.
pub(super) struct Image {
    header: Header,
    chunks: Vec<Chunk>,
}

impl Image {
    pub(super) async fn take(node: &Arc<Node>) -> Result<Self> {
        let dump = node.history().dump(Instant::now() + DUMP_TIMEOUT).await?;
        let (mut chunks, mut after) = (Vec::new(), None);
        while let Some(rows) = dump.next_rows(after.as_deref())? {
            let chunk = Chunk::of_encoded(after, rows, false);
            after = chunk.decode_rows()?.last().map(|(key, _)| key.to_vec());
            chunks.push(chunk);
        }
        Ok(Self { header: dump.header, chunks })
    }

    /// Returns each row as text.
    pub(super) fn texts(&self) -> Result<Vec<String>> {
        let mut texts = Vec::new();
        for chunk in &self.chunks {
            let rows = chunk.decode_rows()?;
            texts.extend(rows.iter().map(|(key, value)| format!("{}={}", key.escape_ascii(), value.escape_ascii())));
        }
        Ok(texts)
    }

    /// Fails unless the image and the changes after it, up to `revision`, give a state with this hash.
    pub(super) fn check(self, changes: &[(GroupId, ArchivedChange)], revision: u64, hash: [u8; 32]) -> Result<()> {
        let folder = crate::run::folder()?;
        let mut store = open_store(&folder.path().join("state"), GroupId::FIRST)?;
        let received = store.inbox().load(&self.header, &mut self.chunks.into_iter())?;
        store.install(&received)?;
        let dumped = store.applied().map_or(0, |applied| applied.index);
        let of_root = changes.iter().filter(|(group, _)| *group == GroupId::FIRST).map(|(_, record)| record);
        for record in of_root.filter(|record| (dumped + 1..=revision).contains(&record.change.revision.0)) {
            store.replay(record)?;
        }
        ensure!(store.state_hash() == hash, "a dump of revision {dumped}, replayed up to {revision}, has another hash");
        Ok(())
    }
}

pub(super) fn open_store(folder: &Path, group: GroupId) -> Result<Store> {
    let options = Options { wal_bytes: 64 * 1_024, opening_threads: 1, ..Options::new(group) };
    Ok(Store::open(folder, &options, &mut |_| ())?)
}
