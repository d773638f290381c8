//! `portcullis tenant export`.

use std::fs::File;
use std::io::{self, BufWriter, IsTerminal, Write};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use anyhow::{Context as _, ensure};
use futures::TryStreamExt;
use portcullis_audit::tree::hex;
use portcullis_cli::{Output, output};
use portcullis_client::{Client, v1};
use portcullis_model::TenantId;
use serde_json::json;

use super::file::{Header, Summary};

/// What belongs to a tenant, or refers to it, and stays in its cluster.
const LEFT_OUT: [&str; 5] = [
    "rights over the tenant and API keys",
    "webhook secrets, undelivered events and dead letters",
    "history and the audit log",
    "the decision log",
    "idempotency keys and the IDs of received security events",
];

/// `portcullis tenant export`.
#[derive(Debug, clap::Args)]
pub(crate) struct Export {
    /// Tenant id.
    id: TenantId,
    /// File to create; `-` is standard output.
    file: PathBuf,
    /// Replace the file if it exists.
    #[arg(long)]
    force: bool,
}

pub(super) async fn run(client: &Client, output: Output, Export { id, file, force }: Export) -> anyhow::Result<()> {
    let is_stdout = file == Path::new("-");
    let cannot_write = || format!("cannot write `{}`", file.display());
    let (header, summary) = if is_stdout {
        write(client, id, &mut io::stdout()).await?
    } else if file.metadata().is_ok_and(|found| !found.is_file()) {
        // A pipe or a device must not be replaced.
        write(client, id, &mut File::options().write(true).open(&file).with_context(cannot_write)?).await?
    } else {
        ensure!(
            force || !file.exists(),
            "`{}` exists: choose another name, or replace it with `--force`",
            file.display()
        );
        let folder = file.parent().filter(|folder| *folder != Path::new("")).unwrap_or(Path::new("."));
        let mut partial = tempfile::Builder::new().suffix(".partial").tempfile_in(folder).with_context(cannot_write)?;
        let written = write(client, id, partial.as_file_mut()).await?;
        partial.as_file().sync_all().with_context(cannot_write)?;
        let persisted = if force { partial.persist(&file) } else { partial.persist_noclobber(&file) };
        persisted.map_err(|failed| failed.error).with_context(cannot_write)?;
        File::open(folder).and_then(|folder| folder.sync_all()).with_context(cannot_write)?;
        written
    };
    let Header { tenant, revision, .. } = header;
    let checksum = hex(&summary.checksum());
    let text = format!(
        "tenant {tenant} exported at revision {revision}: {}\nchecksum {checksum}\nnot exported: {}",
        summary.describe(),
        LEFT_OUT.join("; ")
    );
    if is_stdout {
        eprintln!("{text}");
    } else {
        let tenant = tenant.as_str();
        let records = summary.records();
        let counts = &summary.counts;
        let json = json!({
            "tenant": tenant, "revision": revision, "records": records, "counts": counts, "sha256": checksum, "leftOut": LEFT_OUT,
        });
        print(output, &json, &text);
    }
    Ok(())
}

pub(super) fn print(output: Output, json: &serde_json::Value, text: &str) {
    match output {
        Output::Json => output::line(json),
        Output::Table => output::line(text),
        Output::Csv => text.lines().for_each(|line| output::csv_row(&[line])),
    }
}

async fn write(
    client: &Client,
    tenant: TenantId,
    out: &mut (impl Write + IsTerminal),
) -> anyhow::Result<(Header, Summary)> {
    const FAILED: &str = "cannot write the export";
    let exported_at = humantime::format_rfc3339_seconds(SystemTime::now()).to_string();
    let mut messages = client.export_tenant(v1::ExportTenantRequest { id: tenant.to_string() }).await?;
    let position = messages.try_next().await?.and_then(|first| first.position).context("the node sent no revision")?;
    let header = Header { tenant, revision: position.revision, exported_at };
    let mut summary = Summary::default();
    let is_terminal = out.is_terminal();
    let mut out = BufWriter::new(out);
    header.write(&mut out).context(FAILED)?;
    while let Some(message) = messages.try_next().await? {
        for line in message.records {
            let kind = line.strip_prefix(r#"{"type":""#).and_then(|rest| rest.split('"').next());
            summary.add(kind.context("the node sent a record without a type")?, &line);
            let line = if is_terminal { output::inline(&line) } else { line.as_str().into() };
            writeln!(out, "{line}").context(FAILED)?;
        }
    }
    writeln!(out, "{}", summary.trailer()).and_then(|()| out.flush()).context(FAILED)?;
    Ok((header, summary))
}
