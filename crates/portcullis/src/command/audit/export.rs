//! `portcullis audit export`.

use std::io::{BufWriter, Write as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Error, ensure};
use clap::Args;
use futures::{FutureExt, StreamExt, TryFutureExt, TryStreamExt};
use portcullis_cli::{Global, Output, output};
use portcullis_client::{Client, v1};
use portcullis_service::audit_export::{self, Io, Messages, Pending};
use serde_json::json;
use tempfile::NamedTempFile;

use crate::command::all_shards;
use crate::command::shard::Selection;
use crate::command::warnings::or_unknown;

/// `portcullis audit export`.
#[derive(Args, Debug)]
pub(crate) struct Export {
    /// Output file, which must not exist.
    #[arg(long, value_name = "FILE")]
    out: PathBuf,
    /// Index of the first leaf. With 0, an export begins after the pruned leaves.
    #[arg(long, value_name = "INDEX", default_value_t = 0)]
    from: u64,
    /// Index to stop before; by default the end of the log.
    #[arg(long, value_name = "INDEX")]
    to: Option<u64>,
    /// Also export the whole record of each leaf, with the values before and after the change.
    #[arg(long)]
    records: bool,
    #[command(flatten)]
    shard: Selection,
}

struct ToFile<'a> {
    client: &'a Client,
    file: BufWriter<NamedTempFile>,
}

pub(super) async fn run(client: &Client, global: &Global, flags: Export) -> anyhow::Result<()> {
    let Export { out, from, to, records, shard } = flags;
    let shard = shard.or_of_tenant(client, global).await?;
    let unmade = || format!("cannot create `{}`", out.display());
    ensure!(!out.exists(), "{}: the file exists, so choose another name", unmade());
    // The file gets its final name only once it is complete.
    let folder = out.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let file = BufWriter::new(NamedTempFile::new_in(folder).with_context(unmade)?);
    let mut io = ToFile { client: &shard.client(client).await?, file };
    let (from, head) = audit_export::write::<Error>(&mut io, (from, to), records).await?;
    let file = io.file.into_inner()?;
    file.as_file().sync_all()?;
    file.persist_noclobber(&out).with_context(unmade)?;
    let leaves = head.tree_size - from;
    match global.output {
        Output::Json => output::line(json!({
            "file": out.to_string_lossy(), "from": from, "treeSize": head.tree_size, "leaves": leaves,
            "withRecords": records, "keyId": head.key_id,
        })),
        Output::Table | Output::Csv => {
            let what = if records { "leaves with their records" } else { "leaves" };
            output::line(format!("{leaves} {what}, signed by key {}", head.key_id));
        }
    }
    if shard.shard.is_none()
        && let shards = or_unknown(all_shards::list(client, &[]).await, "there are other shards")
        && shards.len() > 1
    {
        let others: Vec<&str> = shards.iter().skip(1).map(|shard| shard.name.as_str()).collect();
        eprintln!("warning: this is only the root's log: export those of `{}` with --shard", others.join("`, `"));
    }
    Ok(())
}

impl Io<Error> for ToFile<'_> {
    fn get_tree_head(&self) -> Pending<'_, v1::GetTreeHeadResponse, Error> {
        self.client.get_tree_head(v1::GetTreeHeadRequest::default()).err_into().boxed()
    }

    fn read_leaves(
        &self,
        request: v1::ReadLeavesRequest,
    ) -> Pending<'_, Messages<v1::ReadLeavesResponse, Error>, Error> {
        self.client.read_leaves(request).map_ok(|messages| messages.err_into().boxed()).err_into().boxed()
    }

    fn read_records(
        &self,
        request: v1::ReadRecordsRequest,
    ) -> Pending<'_, Messages<v1::ReadRecordsResponse, Error>, Error> {
        self.client.read_records(request).map_ok(|messages| messages.err_into().boxed()).err_into().boxed()
    }

    fn prove_inclusion(&self, request: v1::ProveInclusionRequest) -> Pending<'_, v1::ProveInclusionResponse, Error> {
        self.client.prove_inclusion(request).err_into().boxed()
    }

    fn write(&mut self, line: Vec<u8>) -> Pending<'_, (), Error> {
        std::future::ready(self.file.write_all(&line).map_err(Error::from)).boxed()
    }
}
