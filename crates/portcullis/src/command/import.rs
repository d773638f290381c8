//! `portcullis relationship import`: writes a file of relationships in batches.

use std::collections::BTreeMap;
use std::io::Read;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use futures::{TryStreamExt, stream};
use indicatif::ProgressBar;
use portcullis_client::{Client, Error, Kind, v1};
use portcullis_model::{Relationship, Tuple, limit};

use super::{revision, write_options};
use crate::args::{Output, Write};
use crate::output;

/// Maximum bytes per batch, unless a single relationship is longer. A batch is one log entry, and a revocation may have
/// to wait until it has been sent: 13 ms at 20 Mbit/s.
const BATCH_BYTES_MAX: usize = 32 * 1_024;

/// `portcullis relationship import`.
#[derive(Debug, clap::Args)]
pub(crate) struct Import {
    /// Input file, or `-` for standard input.
    file: PathBuf,
    /// Action for relationships that already exist.
    #[arg(long, value_enum, default_value_t = OnConflict::Skip)]
    on_conflict: OnConflict,
    /// Validate the file against the schema without writing; conflicts are not detected.
    #[arg(long)]
    dry_run: bool,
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

/// A line number and its relationship.
type Line = (u64, Tuple);

/// Parses and validates the whole file before anything is written, so that an invalid line changes nothing.
pub(crate) async fn run(client: &Client, output: Output, import: Import) -> anyhow::Result<()> {
    let file = import.file.display();
    let text = read(&import.file).with_context(|| format!("cannot read `{file}`"))?;
    let lines = parse(&text).with_context(|| format!("`{file}`; nothing was written"))?;
    if lines.is_empty() {
        bail!("`{file}` contains no relationships: write one per line, such as `group:eng#member@user:alice`");
    }
    let (mut last, failure) = load(client, &import, &lines, true).await;
    if let Some(error) = failure {
        let is_of_line = last.position.is_some() && error.kind() != Kind::Unavailable;
        let line = usize::try_from(last.written).ok().and_then(|nth| lines.get(nth)).filter(|_| is_of_line);
        let place = line.map(|(number, tuple)| format!("line {number}, `{tuple}`: ")).unwrap_or_default();
        bail!("`{file}`; nothing was written: {place}{error}");
    }
    if import.dry_run {
        output::one(output, &last, |last| format!("{} read, all valid; nothing was written", last.written));
        return Ok(());
    }
    let failure;
    (last, failure) = load(client, &import, &lines, false).await;
    if let Some(error) = failure {
        if last.written == 0 && error.kind() == Kind::Invalid {
            return Err(error.into());
        }
        let remedy = match import.on_conflict {
            OnConflict::Skip => {
                "run the import again, which keeps existing relationships; before cluster version 9, use \
                 `--on-conflict touch`"
            }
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

/// Sends all lines. Returns the last progress report, and the error that ended the stream, if any.
async fn load(
    client: &Client,
    import: &Import,
    lines: &[Line],
    validate_only: bool,
) -> (v1::ImportRelationshipsResponse, Option<Error>) {
    let on_conflict = match import.on_conflict {
        OnConflict::Skip => v1::OnConflict::Skip,
        OnConflict::Touch => v1::OnConflict::Touch,
        OnConflict::Fail => v1::OnConflict::Fail,
    };
    let message = |relationships| v1::LoadRelationshipsRequest {
        tenant: String::new(),
        options: Some(write_options(import.write.clone())),
        relationships,
        on_conflict: on_conflict.into(),
        validate_only,
    };
    let messages: Vec<_> = batches(lines.iter().map(|(_, tuple)| tuple.to_string())).into_iter().map(message).collect();
    let progress = ProgressBar::new(lines.len() as u64);
    let mut last = v1::ImportRelationshipsResponse::default();
    let sent = async {
        let mut reports = client.load_relationships(stream::iter(messages)).await?;
        while let Some(report) = reports.try_next().await? {
            progress.set_position(report.written);
            last = report;
        }
        Ok(())
    };
    let failure = sent.await.err();
    progress.finish_and_clear();
    (last, failure)
}

fn batches(relationships: impl Iterator<Item = String>) -> Vec<Vec<String>> {
    let (mut batches, mut bytes): (Vec<Vec<String>>, _) = (Vec::new(), 0);
    for relationship in relationships {
        bytes += relationship.len();
        match batches.last_mut() {
            Some(batch) if bytes <= BATCH_BYTES_MAX && batch.len() < limit::UPDATES_MAX => batch.push(relationship),
            _ => {
                bytes = relationship.len();
                batches.push(vec![relationship]);
            }
        }
    }
    batches
}

fn read(file: &Path) -> std::io::Result<String> {
    if file == Path::new("-") {
        let mut text = String::new();
        std::io::stdin().read_to_string(&mut text)?;
        return Ok(text);
    }
    std::fs::read_to_string(file)
}

/// Parses one relationship per line, ignoring empty lines and those that begin with `#` or `//`. If a relationship
/// appears more than once, the last occurrence wins.
fn parse(text: &str) -> anyhow::Result<Vec<Line>> {
    let lines = (1..).zip(text.lines().map(str::trim));
    let says_something = |line: &str| !(line.is_empty() || line.starts_with('#') || line.starts_with("//"));
    let mut tuples: BTreeMap<Relationship, Line> = BTreeMap::new();
    for (number, line) in lines.filter(|(_, line)| says_something(line)) {
        let tuple: Tuple = line.parse().with_context(|| format!("line {number}, `{line}`"))?;
        tuples.insert(tuple.relationship.clone(), (number, tuple));
    }
    let mut lines: Vec<Line> = tuples.into_values().collect();
    lines.sort_unstable_by_key(|(number, _)| *number);
    Ok(lines)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_are_bounded_by_count_and_by_bytes() {
        let sizes = |lengths: &[usize]| -> Vec<usize> {
            batches(lengths.iter().map(|length| "x".repeat(*length))).iter().map(Vec::len).collect()
        };
        assert_eq!(sizes(&vec![10; 2_500]), [1_000, 1_000, 500]);
        assert_eq!(sizes(&[1_024; 70]), [32, 32, 6]);
        assert_eq!(sizes(&[10, 2 * BATCH_BYTES_MAX, 10, 10]), [1, 1, 2]);
    }

    #[test]
    fn parse_errors_name_the_line() {
        let text = "# people\n\n  group:eng#member@user:alice\n// more\ndocument:plan#parent@folder:q3";
        assert_eq!(parse(text).unwrap().len(), 2);
        let twice = parse("group:eng#member@user:alice[c]\ngroup:eng#member@user:alice[d]").unwrap();
        assert_eq!(twice, [(2, "group:eng#member@user:alice[d]".parse().unwrap())]);
        let error = format!("{:#}", parse("group:eng#member@user:alice\ngroup:eng@user:bob").unwrap_err());
        assert!(error.starts_with("line 2, `group:eng@user:bob`: "), "{error}");
    }
}
