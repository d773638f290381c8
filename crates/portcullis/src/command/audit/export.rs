//! `portcullis audit export`.

use std::collections::HashSet;
use std::io::{BufWriter, Write as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use clap::Args;
use futures::TryStreamExt;
use portcullis_audit::{Leaf, Opening, export, record};
use portcullis_client::{Client, v1};
use tempfile::NamedTempFile;
use v1::audit_record::Verification;
use v1::{read_leaves_request, read_records_request};

use super::{head, path, records};
use crate::output;

/// Number of written openings (names and reasons) that are tracked to skip duplicates.
const OPENED_MAX: usize = 100_000;
/// Number of leaves that are held in memory while their records are read.
const BATCH_LEAVES: u64 = 2_000;

/// `portcullis audit export`.
#[derive(Args, Debug)]
pub(crate) struct Export {
    /// Output file, which must not exist.
    #[arg(long, value_name = "FILE")]
    out: PathBuf,
    /// Index of the first leaf.
    #[arg(long, value_name = "INDEX", default_value_t = 0)]
    from: u64,
    /// Index to stop before; by default the end of the log.
    #[arg(long, value_name = "INDEX")]
    to: Option<u64>,
    /// The whole record of each leaf too, with the values before and after the change.
    #[arg(long)]
    records: bool,
}

struct Writer {
    file: BufWriter<NamedTempFile>,
    opened: HashSet<String>,
    /// Whether a record was omitted as erased, and no erasure has been written since.
    needs_erasure: bool,
}

pub(super) async fn run(client: &Client, flags: Export) -> anyhow::Result<()> {
    let Export { out, from, to, records } = flags;
    let unmade = || format!("cannot create `{}`", out.display());
    ensure!(!out.exists(), "{}: the file exists, so choose another name", unmade());
    // The file gets its final name only once it is complete.
    let folder = out.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let file = BufWriter::new(NamedTempFile::new_in(folder).with_context(unmade)?);
    let mut writer = Writer { file, opened: HashSet::new(), needs_erasure: false };
    let (head, before) = if records {
        writer.leaves_and_records(client, from, to).await?
    } else {
        writer.leaves(client, from, to, None).await?
    };
    writer.line(&export::last_line(&head.checkpoint, &path(&before)?))?;
    let file = writer.file.into_inner()?;
    file.as_file().sync_all()?;
    file.persist_noclobber(&out).with_context(unmade)?;
    let what = if records { "leaves with their records" } else { "leaves" };
    output::line(format!("{} {what}, signed by key {}", head.tree_size - from, head.key_id));
    Ok(())
}

impl Writer {
    /// Writes a range of leaves, or collects them in `held`. Returns their head and the hashes before them.
    async fn leaves(
        &mut self,
        client: &Client,
        from: u64,
        to: Option<u64>,
        mut held: Option<&mut Vec<String>>,
    ) -> anyhow::Result<(v1::TreeHead, Vec<Vec<u8>>)> {
        let from = Some(read_leaves_request::From::Index(from));
        let mut messages = client.read_leaves(v1::ReadLeavesRequest { from, to, consistency: None }).await?;
        while let Some(message) = messages.try_next().await? {
            for v1::Opening { stands, salt, value } in message.openings {
                // Duplicates are harmless, and the full set may not fit in memory.
                if self.opened.len() == OPENED_MAX {
                    self.opened.clear();
                }
                if self.opened.insert(stands.clone()) {
                    let opening = Opening { stands: stands.into(), salt: salt.into(), value: value.into() };
                    self.line(&export::opening_line(&opening))?;
                }
            }
            for leaf in message.leaves {
                match &mut held {
                    Some(held) => held.push(leaf),
                    None => self.line(&export::leaf_line(leaf.as_bytes()))?,
                }
            }
            if let Some(head) = message.head {
                return Ok((head, message.before));
            }
        }
        bail!("the stream ended before the last leaf: retry the export")
    }

    async fn leaves_and_records(
        &mut self,
        client: &Client,
        from: u64,
        to: Option<u64>,
    ) -> anyhow::Result<(v1::TreeHead, Vec<Vec<u8>>)> {
        let to = match to {
            Some(to) => to,
            None => head(client).await?.tree_size,
        };
        let (mut signed, before) = self.leaves(client, from, Some(from.min(to)), None).await?;
        while signed.tree_size < to {
            let (start, end, mut held) = (signed.tree_size, to.min(signed.tree_size + BATCH_LEAVES), Vec::new());
            signed = self.leaves(client, start, Some(end), Some(&mut held)).await?.0;
            let from = Some(read_records_request::From::Index(start));
            let request = v1::ReadRecordsRequest { from, to: Some(end), evidence: true, ..Default::default() };
            let mut leaves = held.iter();
            let write = |record| self.record(leaves.next().context("the node returned too many records")?, &record);
            records::read(client, request, write).await?;
            ensure!(leaves.next().is_none(), "the stream ended before the last record: retry the export");
        }
        if self.needs_erasure {
            self.later_erasure(client, to).await?;
        }
        Ok((signed, before))
    }

    fn record(&mut self, leaf: &str, whole: &v1::AuditRecord) -> anyhow::Result<()> {
        self.line(&export::leaf_line(leaf.as_bytes()))?;
        self.needs_erasure &= !record::is_erasure(&Leaf::from_bytes(leaf.as_bytes())?);
        match whole.verification() {
            Verification::Verifiable => self.line(&record::record_line(&whole.json, &whole.evidence)),
            Verification::Secret => self.line(record::SECRET_LINE),
            Verification::Erased => {
                self.needs_erasure = true;
                self.line(record::ERASED_LINE)
            }
            Verification::Unspecified => bail!("record {} is in an unknown form: upgrade this program", whole.index),
        }
    }

    /// Writes the proof of an erasure after the exported range, which explains the omitted records.
    async fn later_erasure(&mut self, client: &Client, to: u64) -> anyhow::Result<()> {
        let (from, command) = (Some(read_records_request::From::Index(to)), record::ERASE_COMMAND.to_owned());
        let mut found = None;
        let note = |erasure: v1::AuditRecord| {
            if record::is_erasure(&Leaf::from_bytes(erasure.leaf.as_bytes())?) {
                found = Some(erasure.index);
            }
            Ok(())
        };
        records::read(client, v1::ReadRecordsRequest { from, command, ..Default::default() }, note).await?;
        let index = found.context("a record was modified, but no erasure follows it: export from another node")?;
        let proof = client.prove_inclusion(v1::ProveInclusionRequest { index, ..Default::default() }).await?;
        let head = proof.head.context("the node returned no signed head")?;
        self.line(&record::erasure_line(&proof.leaf, &path(&proof.path)?, &head.checkpoint))
    }

    fn line(&mut self, line: &[u8]) -> anyhow::Result<()> {
        self.file.write_all(line)?;
        Ok(self.file.write_all(b"\n")?)
    }
}
