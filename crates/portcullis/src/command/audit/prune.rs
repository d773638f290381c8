//! `portcullis audit prune`.

use std::collections::HashSet;
use std::io::BufRead as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use clap::Args;
use futures::TryStreamExt;
use portcullis_audit::PublicKey;
use portcullis_audit::export::{self, Verified};
use portcullis_cli::{Global, output};
use portcullis_client::{Client, v1};
use v1::read_leaves_request::From;

use crate::command::shard::Selection;

/// `portcullis audit prune`.
#[derive(Args, Debug)]
pub(crate) struct Prune {
    /// Index of the first leaf to keep. The change records of the earlier ones must have been pruned.
    #[arg(long, value_name = "INDEX")]
    before: u64,
    /// A file from `audit export` that has every leaf to delete. It is verified first.
    #[arg(long, value_name = "FILE")]
    export: PathBuf,
    /// Reason, which is stored in the audit log.
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
    #[command(flatten)]
    shard: Selection,
}

pub(super) async fn run(client: &Client, global: &Global, flags: Prune) -> anyhow::Result<()> {
    let Prune { before, export, reason, shard } = flags;
    let client = shard.or_of_tenant(client, global).await?.client(client).await?;
    let keys = client.list_signing_keys(v1::ListSigningKeysRequest::default()).await?.keys;
    let keys = keys.iter().map(|key| key.public_key.parse()).collect::<Result<Vec<PublicKey>, _>>()?;
    let (verified, contents) = super::verify::check(&export, &keys, None)?
        .with_context(|| format!("`{}` is not an intact export of this log, so nothing is pruned", export.display()))?;
    if contents.omitted_names + contents.omitted_reasons > 0 {
        require_openings(&client, &export, verified).await?;
    }
    let request = v1::PruneAuditLogRequest {
        before,
        export_from: verified.from,
        export_size: verified.head.size,
        export_root: verified.head.root.to_vec(),
        options: Some(v1::WriteOptions { reason: reason.unwrap_or_default(), ..Default::default() }),
    };
    let mut step = client.prune_audit_log(request.clone()).await?;
    while step.position.is_some() {
        step = client.prune_audit_log(request.clone()).await.context("pruning has stopped: repeat the command")?;
    }
    output::one(global.output, &step, |step| format!("the log begins at leaf {}", step.first_index));
    Ok(())
}

/// An export verifies without its names and reasons, because an erasure removes them. It may lack only those that the cluster lacks.
async fn require_openings(client: &Client, file: &Path, verified: Verified) -> anyhow::Result<()> {
    let mut opened = HashSet::new();
    for line in portcullis_input::open(file)?.with_one_final_newline().split(b'\n') {
        opened.extend(export::opened(&line?));
    }
    let read =
        |from| client.read_leaves(v1::ReadLeavesRequest { from, to: Some(verified.head.size), ..<_>::default() });
    let mut messages = match read(Some(From::Index(verified.from))).await {
        Err(error) if error.reason() == "LEAVES_PRUNED" => read(None).await?,
        messages => messages?,
    };
    while let Some(message) = messages.try_next().await? {
        if let Some(lost) = message.openings.iter().find(|opening| !opened.contains(opening.stands.as_str())) {
            bail!(
                "`{}` lacks the name or reason behind `{}`, which pruning would lose: make a new export",
                file.display(),
                lost.stands
            );
        }
    }
    Ok(())
}
