//! Writing one backup, for a caller or for the schedule.

use std::io::{self, Write};

use portcullis_backup::{BackedUpShard, BackupWriter, Manifest, Recipients, Secret, Totals, WriteError};
use portcullis_node::{Dump, Node, ShardIdentity};
use portcullis_pki::tls::Credentials;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::{Error, reason};

/// Added to the niceness of a backup's thread. Under contention, other threads get nine times as much CPU time.
const NICENESS: i32 = 10;

/// A backup whose revision is fixed.
pub struct BackupJob {
    pub manifest: Manifest,
    pub(super) recipients: Recipients,
    dump: Dump,
}

struct Counted<'a> {
    out: &'a mut dyn Write,
    bytes: u64,
}

impl BackupJob {
    /// Fixes a revision that includes every acknowledged write.
    pub async fn open(
        node: &Node,
        credentials: Option<&Credentials>,
        recipients: Recipients,
        deadline: Instant,
    ) -> Result<Self, Error> {
        let dump = node.history().dump(deadline).await?;
        let key = credentials.map(|credentials| Secret(*credentials.node_credentials().cluster_key.reveal()));
        let manifest = Manifest::of(&dump, node.id().0, node.wall().reading, key)
            .ok_or_else(|| reason::BACKUP_INTERRUPTED.error("the cluster is still being initialised".to_owned()))?;
        let shard =
            node.shards().identity().map(|ShardIdentity { id, name, regions }| BackedUpShard { id, name, regions });
        let manifest = Manifest { shard, ..manifest };
        Ok(Self { manifest, recipients, dump })
    }

    /// Writes the file and returns its size. `proceed` is called after each chunk, and may cancel. Blocks.
    pub fn write(self, out: &mut dyn Write, proceed: &dyn Fn(Totals) -> bool) -> Result<u64, WriteError> {
        let mut writer = BackupWriter::new(Counted { out, bytes: 0 }, self.dump, self.manifest, &self.recipients)?;
        while writer.write_chunk()? {
            if !proceed(writer.totals()) {
                return Err(io::Error::other("the backup was interrupted").into());
            }
        }
        let mut out = writer.finish()?;
        out.flush()?;
        Ok(out.bytes)
    }
}

/// Runs a backup's blocking work at a low priority.
pub fn in_background<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<oneshot::Receiver<T>, Error> {
    crate::background::spawn("backup", NICENESS, work)
}

pub fn count(trigger: &'static str, is_ok: bool) {
    for (result, happened) in [("ok", is_ok), ("failed", !is_ok)] {
        metrics::counter!("portcullis_backups_total", "trigger" => trigger, "result" => result)
            .increment(happened.into());
    }
}

impl Write for Counted<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.out.write(bytes)?;
        self.bytes += written as u64;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}
