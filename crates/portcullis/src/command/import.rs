//! `portcullis relationship import`: writes a file of relationships in batches.

mod order;
mod parse;
mod spool;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use anyhow::{Context, bail};
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt, stream};
use indicatif::ProgressBar;
use portcullis_cli::{Global, output};
use portcullis_client::{Client, Error, Kind, v1};
use portcullis_machine::Command;
use portcullis_machine::command::{Update, WriteRelationships};
use portcullis_model::limit;
use portcullis_wire::Message;
use sha2::{Digest, Sha256};

use super::tenant_copy::check_quotas;
use super::{revision, write_options};
use crate::args::Write;
use order::{Order, Phase};
use parse::Format;
pub(super) use parse::TableOptions;
use spool::Spool;

/// Maximum bytes per batch, unless a single relationship is longer. A batch is one log entry, and a revocation may have
/// to wait until it has been sent: 13 ms at 20 Mbit/s.
const BATCH_BYTES_MAX: usize = 32 * 1_024;
/// Maximum bytes per call where a proxy cuts a longer one off. nginx counts a whole stream as one request, and allows 1 MiB.
const PROXIED_CALL_BYTES_MAX: usize = 960 * 1_024;
/// The reasons with which a tenant that has no marks refuses one, with and without a schema.
const REFUSALS_OF_MARKS: [&str; 2] = ["SUBJECT_NOT_ALLOWED", "SCHEMA_REQUIRED"];

/// How an import is divided into calls.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Calls {
    /// One stream is fastest, and the node keeps all of it in the tenant in which it began.
    One,
    Short,
}

/// `portcullis relationship import`.
#[derive(Debug, clap::Args)]
pub(crate) struct Import {
    /// File with one relationship per line, a table with the columns resource, relation and subject, a JSON array, or a
    /// validation file; `-` is standard input.
    file: PathBuf,
    /// What to do with a relationship that already exists.
    #[arg(long, value_enum, default_value_t = OnConflict::Skip)]
    on_conflict: OnConflict,
    /// Validate the file against the schema without writing; conflicts are not detected.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    table: TableOptions,
    #[command(flatten)]
    write: Write,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum OnConflict {
    /// Keep it, with its caveat and expiration.
    Skip,
    /// Replace its caveat and expiration with those in the file.
    Touch,
    /// Stop. Batches that were already written are kept.
    Fail,
}

/// Parses and validates the whole file before anything is written, so that an invalid line changes nothing.
pub(crate) async fn run(client: &Client, global: &Global, import: Import) -> anyhow::Result<()> {
    let output = global.output;
    let (spool, format) = parse(&import.file, &import.table)?;
    if format == (Format::ValidationFile { has_schema: true }) {
        let file = import.file.display();
        eprintln!("note: only the relationships are imported; `portcullis schema write {file}` writes the schema");
    }
    let on_conflict = match import.on_conflict {
        OnConflict::Skip => v1::OnConflict::Skip,
        OnConflict::Touch => v1::OnConflict::Touch,
        OnConflict::Fail => v1::OnConflict::Fail,
    };
    let options = Some(write_options(import.write));
    let template = v1::LoadRelationshipsRequest { options, on_conflict: on_conflict.into(), ..Default::default() };
    let (mut last, calls) = validate(client, &import.file, &spool, format, template.clone()).await?;
    let order = Order::new(client, &spool).await?;
    if import.dry_run {
        // Quotas count only new relationships, whatever happens to existing ones.
        let command = || {
            let updates = spool.relationships().map(|record| Ok(Update::touch(record?.1.parse()?)));
            Ok(Command::WriteRelationships(WriteRelationships { updates: updates.collect::<anyhow::Result<_>>()? }))
        };
        Box::pin(check_quotas(client, global, spool.count, command)).await?;
        output::one(output, &last, |last| format!("{} read, all valid; nothing was written", last.written));
        return Ok(());
    }
    let mut failure = None;
    if spool.count > 0 {
        (last, failure) = load(client, &spool, &order, template, calls).await?;
    }
    if let Some(error) = failure {
        if last.written == 0 && error.kind() == Kind::Invalid {
            return Err(error.into());
        }
        let remedy = match import.on_conflict {
            OnConflict::Skip => "run the import again, which keeps existing relationships",
            OnConflict::Touch | OnConflict::Fail => {
                "use `--on-conflict skip` to write the rest and keep existing relationships"
            }
        };
        bail!("{error}; at least {} relationships were written: {remedy}", last.written);
    }
    output::one(output, &last, |last| {
        let at = revision(last.position.as_ref());
        format!("{} read, {} created at revision {at}", last.written, last.created)
    });
    Ok(())
}

/// Parses a whole file into a spool.
pub(super) fn parse(path: &Path, table: &TableOptions) -> anyhow::Result<(Spool, Format)> {
    let file = path.display();
    let text = portcullis_input::open(path).with_context(|| format!("cannot read `{file}`"))?;
    let mut writer = spool::Writer::new().map_err(|error| in_spool(&error))?;
    let format = parse::read(text, table, |line, tuple| writer.push(line, &tuple).map_err(|error| in_spool(&error)));
    let format = format.with_context(|| format!("`{file}`; nothing was written"))?;
    Ok((writer.finish().map_err(|error| in_spool(&error))?, format))
}

/// Has the cluster check every relationship against the schema. An error names the line. That sends as much as the import does, so
/// it also finds out which calls reach the cluster.
pub(super) async fn validate(
    client: &Client,
    path: &Path,
    spool: &Spool,
    format: Format,
    template: v1::LoadRelationshipsRequest,
) -> anyhow::Result<(v1::ImportRelationshipsResponse, Calls)> {
    let template = v1::LoadRelationshipsRequest { validate_only: true, ..template };
    let mut calls = Calls::One;
    let (mut last, mut failure) = load(client, spool, &Order::default(), template.clone(), calls).await?;
    // Once the response has begun, a proxy can only reset the stream, which gives no reason.
    let may_be_cut_off = |error: &Error| matches!(error.reason(), "" | "MESSAGE_TOO_LARGE");
    // The node numbers the writes of each call, so a retry in other calls would not find the records of its key.
    let has_key = template.options.as_ref().is_some_and(|options| !options.idempotency_key.is_empty());
    if failure.as_ref().is_some_and(may_be_cut_off) && spool.bytes > PROXIED_CALL_BYTES_MAX as u64 && !has_key {
        calls = Calls::Short;
        (last, failure) = load(client, spool, &Order::default(), template, calls).await?;
    }
    if failure.as_ref().is_some_and(|error| error.reason().is_empty()) && spool.bytes > BATCH_BYTES_MAX as u64 {
        let remedy = if has_key { ", or omit `--idempotency-key`, which needs one call" } else { "" };
        output::warnings(&[format!(
            "a proxy may have cut the import off: raise its limit for a request, such as nginx's `client_max_body_size`{remedy}"
        )]);
    }
    let Some(error) = failure else { return Ok((last, calls)) };
    let is_of_line = last.position.is_some() && error.kind() != Kind::Unavailable && !may_be_cut_off(&error);
    let written = usize::try_from(last.written)?;
    let line = if is_of_line { spool.relationships().nth(written).transpose()? } else { None };
    let location = line.map_or_default(|(number, tuple)| format!("{}: ", format.location(number, &tuple)));
    bail!("`{}`; nothing was written: {location}{error}", path.display());
}

fn in_spool(error: &io::Error) -> io::Error {
    let folder = std::env::temp_dir();
    io::Error::other(format!("cannot keep a copy in `{}`: {error}; set `TMPDIR` to another folder", folder.display()))
}

/// Sends all lines, in messages like `template`. Returns the last progress report, and the error that ended the stream, if any.
async fn load(
    client: &Client,
    spool: &Spool,
    order: &Order,
    template: v1::LoadRelationshipsRequest,
    calls: Calls,
) -> io::Result<(v1::ImportRelationshipsResponse, Option<Error>)> {
    let unreadable = Arc::new(OnceLock::new());
    let messages = |order: &Order, phase| {
        let unreadable = Arc::clone(&unreadable);
        let batches = order.batches(spool, phase);
        let batches = batches.map_while(move |batch| batch.map_err(|error| drop(unreadable.set(error))).ok());
        let template = for_phase(template.clone(), phase);
        let message = move |relationships| v1::LoadRelationshipsRequest { relationships, ..template.clone() };
        // An empty file still has its tenant and the caller's access checked.
        batches.fuse().chain((spool.count == 0).then(Vec::new)).map(message)
    };
    let progress = ProgressBar::new(spool.count);
    let mut last = v1::ImportRelationshipsResponse::default();
    let mut send = async |phase: Phase, messages: BoxStream<'static, v1::LoadRelationshipsRequest>| {
        let (written, created) = (last.written, last.created);
        let mut reports = client.load_relationships(messages).await?;
        while let Some(report) = reports.try_next().await? {
            // These relationships are counted when they lose their marks.
            if phase.is_marked() {
                continue;
            }
            last = v1::ImportRelationshipsResponse {
                written: written + report.written,
                created: created + report.created,
                ..report
            };
            progress.set_position(last.written);
        }
        Ok::<_, Error>(())
    };
    let mut send_phase = async |order: &Order, phase| {
        if calls == Calls::One {
            return send(phase, stream::iter(messages(order, phase)).boxed()).await;
        }
        for call in groups(messages(order, phase), usize::MAX, PROXIED_CALL_BYTES_MAX, |it| (1, it.encoded_len())) {
            send(phase, stream::iter(call).boxed()).await?;
        }
        Ok(())
    };
    let send_all = async {
        let mut order = order.clone();
        let mut waiting = order.phases();
        while let Some(phase) = waiting.pop_front()
            && unreadable.get().is_none()
        {
            match send_phase(&order, phase).await {
                // The file is valid, so it is the mark that the tenant refuses.
                Err(error) if phase.is_marked() && REFUSALS_OF_MARKS.contains(&error.reason()) => {
                    order = order.without_marks();
                    waiting = order.phases();
                    waiting.retain(|phase| *phase != Phase::Bans);
                }
                result => result?,
            }
        }
        Ok(())
    };
    let failure = send_all.await.err();
    progress.finish_and_clear();
    unreadable.get().map_or(Ok((last, failure)), |error| Err(in_spool(error)))
}

/// Gives each phase before the last its own idempotency key, because the node numbers the writes of each call from zero.
fn for_phase(mut template: v1::LoadRelationshipsRequest, phase: Phase) -> v1::LoadRelationshipsRequest {
    if let Some(options) = &mut template.options
        && !options.idempotency_key.is_empty()
        && phase != Phase::Rest
    {
        let digest = data_encoding::HEXLOWER.encode(&Sha256::digest(&options.idempotency_key));
        options.idempotency_key = format!("{digest}-{}", phase as u8);
    }
    // A mark must not replace a relationship that gives access.
    if phase.is_marked() {
        template.set_on_conflict(v1::OnConflict::Skip);
    }
    template
}

/// Packs sets of relationships into writes, which only a single set makes exceed the limits.
fn batches(sets: impl Iterator<Item = io::Result<Vec<String>>>) -> impl Iterator<Item = io::Result<Vec<String>>> {
    let size = |set: &io::Result<Vec<String>>| {
        set.as_ref().map_or((1, 0), |set| (set.len(), set.iter().map(String::len).sum()))
    };
    let writes = groups(sets, limit::UPDATES_MAX, BATCH_BYTES_MAX, size);
    writes.map(|sets| Ok(sets.into_iter().collect::<io::Result<Vec<_>>>()?.into_iter().flatten().collect()))
}

/// Divides items into groups within two limits, which only a single item exceeds. `size` returns an item's count and bytes.
fn groups<T>(
    items: impl Iterator<Item = T>,
    count_max: usize,
    bytes_max: usize,
    size: fn(&T) -> (usize, usize),
) -> impl Iterator<Item = Vec<T>> {
    let mut items = items.peekable();
    std::iter::from_fn(move || {
        let mut group = vec![items.next()?];
        let (mut count, mut bytes) = size(&group[0]);
        while let Some((more_count, more_bytes)) = items.peek().map(size) {
            count += more_count;
            bytes += more_bytes;
            if count > count_max || bytes > bytes_max {
                break;
            }
            group.extend(items.next());
        }
        Some(group)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_are_bounded_by_count_and_by_bytes() {
        let sizes = |lengths: &[usize]| -> Vec<usize> {
            let sets = lengths.iter().map(|length| Ok(vec!["x".repeat(*length)]));
            batches(sets).map(|batch| batch.unwrap().len()).collect()
        };
        assert_eq!(sizes(&vec![10; 2_500]), [1_000, 1_000, 500]);
        assert_eq!(sizes(&[1_024; 70]), [32, 32, 6]);
        assert_eq!(sizes(&[10, 2 * BATCH_BYTES_MAX, 10, 10]), [1, 1, 2]);
    }
}
