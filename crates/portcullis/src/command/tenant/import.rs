//! `portcullis tenant import`.

use std::fs::File;
use std::io::{self, Seek};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use indicatif::ProgressBar;
use portcullis_cli::Output;
use portcullis_client::{Client, v1};
use portcullis_input::Decoder;
use portcullis_machine::import::{RecordKind, WEIGHT_MAX};
use portcullis_model::TenantId;
use serde_json::json;

use super::export::print;
use super::file::{Header, Reader, Summary};

/// The size of the records in a request, which only a single record exceeds.
const REQUEST_BYTES: usize = 256 * 1_024;

/// `portcullis tenant import`.
#[derive(Debug, clap::Args)]
pub(crate) struct Import {
    /// File that `tenant export` wrote; `-` is standard input.
    file: PathBuf,
    /// Id of the tenant to create, instead of the one in the file.
    #[arg(long, value_name = "ID")]
    name: Option<TenantId>,
    /// Leave out the webhooks, so that a copy sends nothing to the endpoints of the original.
    #[arg(long)]
    without_webhooks: bool,
    /// Verify the syntax and the checksum of the file without calling the cluster.
    #[arg(long)]
    dry_run: bool,
    /// Reason for the import, stored in its change records.
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
}

/// Verifies the whole file before anything is written, so that a damaged one changes nothing.
pub(super) async fn run(client: &Client, output: Output, import: Import) -> anyhow::Result<()> {
    let path = import.file.display();
    let mut file = seekable(&import.file).with_context(|| format!("cannot read `{path}`"))?;
    let (header, mut summary) =
        verify(&file).with_context(|| format!("nothing was written, because `{path}` cannot be imported"))?;
    let skipped = if import.without_webhooks { summary.counts.remove(RecordKind::Webhook.name()) } else { None };
    let tenant = import.name.unwrap_or_else(|| header.tenant.clone());
    let origin = format!(
        "{}, as of {} (revision {} of {})",
        summary.describe(),
        header.exported_at,
        header.revision,
        header.tenant
    );
    let mut json = json!({ "tenant": tenant.as_str(), "records": summary.records(), "counts": summary.counts });
    if import.dry_run {
        print(output, &json, &format!("the export is intact: {origin}; nothing was written"));
        return Ok(());
    }
    let begin = v1::ImportTenantRequest {
        id: tenant.to_string(),
        checksum: summary.checksum().to_vec(),
        total_records: summary.records(),
        reason: import.reason.unwrap_or_default(),
        ..v1::ImportTenantRequest::default()
    };
    let imported = client.import_tenant(begin.clone()).await?.imported_records;
    if imported > 0 {
        eprintln!("note: continuing an interrupted import after record {imported}");
    }
    file.rewind()?;
    let secrets = send(client, &file, &begin, imported).await.with_context(|| {
        format!(
            "the import stopped, and tenant `{tenant}` answers no check until it is complete: after an outage, repeat the command to continue; \
             if a record was refused, discard it with `tenant delete {tenant}`"
        )
    })?;
    let mut lines = vec![format!("tenant {tenant} imported: {origin}")];
    lines.extend(skipped.map(|count| format!("webhooks left out: {count}")));
    lines.extend(
        secrets.iter().map(|new| format!("new secret of webhook {}, shown only once: {}", new.webhook, new.secret)),
    );
    lines.push("rights over the tenant and API keys are not part of an export: grant them in this cluster".to_owned());
    if summary.counts.contains_key(RecordKind::Webhook.name()) && secrets.is_empty() {
        eprintln!(
            "warning: the response with the new webhook secrets was lost: delete the webhooks and create them again"
        );
    }
    json["webhookSecrets"] = secrets.into_iter().map(|new| (new.webhook, new.secret)).collect();
    print(output, &json, &lines.join("\n"));
    Ok(())
}

/// Opens a file that can be read twice. A pipe is copied to a temporary file without a name.
fn seekable(path: &Path) -> io::Result<File> {
    if !portcullis_input::is_stdin(path) && path.metadata()?.is_file() {
        return File::open(path);
    }
    let mut copy = tempfile::tempfile()?;
    io::copy(&mut portcullis_input::open(path)?, &mut copy)?;
    copy.rewind().map(|()| copy)
}

fn verify(file: &File) -> anyhow::Result<(Header, Summary)> {
    let mut reader = Reader::new(Decoder::new(file))?;
    while reader.record()?.is_some() {}
    Ok((reader.header, reader.summary))
}

/// Sends the records after the first `imported`, one request at a time. Returns the new secrets of the webhooks.
async fn send(
    client: &Client,
    file: &File,
    begin: &v1::ImportTenantRequest,
    imported: u64,
) -> anyhow::Result<Vec<v1::WebhookSecret>> {
    let progress = ProgressBar::new(begin.total_records);
    let mut reader = Reader::new(Decoder::new(file))?;
    let mut request = v1::ImportTenantRequest { offset: imported, ..begin.clone() };
    let mut last_kind = None;
    let mut bytes = 0;
    while let Some((kind, line)) = reader.record()? {
        if !(imported + 1..=begin.total_records).contains(&reader.summary.records()) {
            continue;
        }
        let is_full = request.records.len() >= request_records(kind) || bytes + line.len() > REQUEST_BYTES;
        if !request.records.is_empty() && (is_full || last_kind != Some(kind)) {
            let records = std::mem::take(&mut request.records);
            let count = records.len() as u64;
            client.import_tenant(v1::ImportTenantRequest { records, ..request.clone() }).await?;
            request.offset += count;
            bytes = 0;
            progress.set_position(request.offset);
        }
        last_kind = Some(kind);
        bytes += line.len();
        request.records.push(line);
    }
    progress.finish_and_clear();
    // The last request makes the tenant usable, so it waits for the second verification.
    ensure!(reader.summary.checksum()[..] == begin.checksum[..], "the file changed during the import");
    if request.records.is_empty() {
        return Ok(Vec::new());
    }
    Ok(client.import_tenant(request).await?.webhook_secrets)
}

/// Returns how many records a request holds, so that it becomes few commands and meets its deadline in a distant cluster.
fn request_records(kind: RecordKind) -> usize {
    match kind {
        RecordKind::Schema
        | RecordKind::Separation
        | RecordKind::Entitlement
        | RecordKind::AccessReview
        | RecordKind::ScimSettings
        | RecordKind::Transmitter
        | RecordKind::Store
        | RecordKind::Model
        | RecordKind::Assertions
        | RecordKind::Quotas => 1,
        RecordKind::Role
        | RecordKind::ScimResource
        | RecordKind::ScimAlias
        | RecordKind::DeactivationOwner
        | RecordKind::Request
        | RecordKind::RequestTerms
        | RecordKind::RequestGroups
        | RecordKind::Webhook
        | RecordKind::Route => WEIGHT_MAX / 10,
        RecordKind::Grant | RecordKind::ReviewedGrant | RecordKind::Lock => WEIGHT_MAX / 4,
        RecordKind::Relationship | RecordKind::Risk | RecordKind::Deactivation | RecordKind::External => WEIGHT_MAX,
    }
}
