//! `portcullis audit decisions`. All but `list` read files, and need no server.

pub(super) mod list;

use std::fs::OpenOptions;
use std::io::{BufWriter, Write as _};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context as _, ensure};
use clap::{Subcommand, ValueEnum};
use portcullis_cli::{Output, output};
use portcullis_decisions::folder::{self, SegmentPath};
use portcullis_decisions::{End, Export, Intact, Verifier, VerifyError};
use portcullis_model::GroupId;

use super::finding::Finding;
use super::now;

/// The subfolder of a data folder that has one folder for each shard but the root, named after its id.
const SHARDS: &str = "shards";

/// `portcullis audit decisions`.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List the decisions that all nodes have recorded for a tenant, in order of time. Exit status: 2 if some may be missing.
    List(list::Flags),
    #[command(flatten)]
    Local(Local),
}

#[derive(Debug, Subcommand)]
pub(crate) enum Local {
    /// Export a node's decision log to a file. Exit status: 1 if the log was modified.
    Export {
        /// Data folder of the node, which may be running. For a shard other than the root, its subfolder `shards/ID`.
        #[arg(long, value_name = "DIR", env = "PORTCULLIS_DATA_DIR")]
        data_dir: PathBuf,
        /// Output file, which must not exist.
        #[arg(long, value_name = "FILE")]
        out: PathBuf,
        /// Format of each line.
        #[arg(long, value_name = "FORMAT", default_value = "jsonl")]
        format: Format,
    },
    /// Verify that a decision log is unmodified. Exit status: 0 intact, 1 modified (the location is printed), 2 cannot tell.
    Verify {
        /// A JSON Lines export, a segment, a node's data folder, or its `decisions` subfolder.
        #[arg(value_name = "FILE|FOLDER")]
        path: PathBuf,
    },
}

/// The line format of an export.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    /// An entry and its hash, which `verify` checks.
    Jsonl,
    /// A `CloudEvents` 1.0 event.
    Cloudevents,
    /// An OTLP log export request, readable by the OpenTelemetry Collector's file receiver.
    Otlp,
    /// An Open Cybersecurity Schema Framework 1.3 API Activity event.
    Ocsf,
}

pub(crate) fn run(output: Output, command: &Local) -> anyhow::Result<ExitCode> {
    let (Local::Export { data_dir: given, .. } | Local::Verify { path: given }) = command;
    mention_shards(given);
    let found = match command {
        Local::Export { data_dir, out, format } => export(data_dir, out, *format)?,
        Local::Verify { path } if path.is_dir() => verify_folder(path)?,
        Local::Verify { path } => {
            let mut verifier = Verifier::default();
            let read = verifier.read(open(path)?);
            read.and_then(|()| verifier.finish(end_of(path))).map_err(|flaw| (path.clone(), flaw))
        }
    };
    let finding = Finding::of(found.as_ref().err().map(|(_, flaw)| flaw.shows_change()));
    print(output, &found, finding);
    Ok(finding.exit_code())
}

/// Names the logs of other shards in a node's data folder, which a command that is given that folder does not read.
pub(super) fn mention_shards(data_dir: &Path) {
    let shards = std::fs::read_dir(data_dir.join(SHARDS)).into_iter().flatten().flatten().map(|entry| entry.path());
    let mut logged: Vec<PathBuf> = shards.filter(|shard| shard.join(folder::NAME).is_dir()).collect();
    logged.sort_unstable();
    for shard in logged {
        output::warnings(&[format!("another shard has its own log: repeat the command with `{}`", shard.display())]);
    }
}

/// Returns the shard whose folder is or contains a path, unless that is the root.
pub(super) fn group_of(path: &Path) -> Option<GroupId> {
    let path = path.canonicalize().ok()?;
    let log = path.ancestors().take(2).find(|log| log.ends_with(folder::NAME));
    let shard = log.and_then(Path::parent).unwrap_or(&path);
    let id = shard.file_name()?.to_str()?.parse().ok()?;
    shard.parent()?.ends_with(SHARDS).then_some(GroupId(id))
}

/// Returns how the log at a path must end. Only a folder, and the segment that a node is writing, have no seal.
pub(super) fn end_of(path: &Path) -> End {
    if path.is_dir() || folder::is_open_segment(path) { End::Open } else { End::Sealed }
}

/// The verification summary, or the first flaw and its file.
type Found = Result<Intact, (PathBuf, VerifyError)>;

fn export(data_dir: &Path, out: &Path, format: Format) -> anyhow::Result<Found> {
    let segments = segments(&data_dir.join(folder::NAME))?;
    let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(out);
    let file = file.with_context(|| format!("cannot create `{}`", out.display()))?;
    let format = match format {
        Format::Jsonl => portcullis_decisions::Format::Lines,
        Format::Cloudevents => portcullis_decisions::Format::CloudEvents,
        Format::Otlp => portcullis_decisions::Format::Otlp,
        Format::Ocsf => portcullis_decisions::Format::Ocsf,
    };
    let mut export = Export::new(BufWriter::new(file), format);
    for segment in segments {
        let copied = segment.open().and_then(|lines| export.segment(lines));
        copied.with_context(|| format!("cannot copy `{}`", segment.path().display()))?;
    }
    let (mut file, found) = export.finish(now().to_string())?;
    file.flush()?;
    file.get_ref().sync_all()?;
    Ok(found.map_err(|flaw| (data_dir.join(folder::NAME), flaw)))
}

fn verify_folder(folder: &Path) -> anyhow::Result<Found> {
    let mut verifier = Verifier::default();
    for segment in segments_of(folder)? {
        let lines = segment.open().with_context(|| unreadable(&segment.path()))?;
        if let Err(flaw) = verifier.read(lines) {
            return Ok(Err((segment.path(), flaw)));
        }
    }
    Ok(verifier.finish(End::Open).map_err(|flaw| (folder.to_owned(), flaw)))
}

/// Opens an export or a segment, or standard input.
pub(super) fn open(path: &Path) -> anyhow::Result<impl std::io::BufRead + use<>> {
    let opened = if path.is_file() && !portcullis_input::is_stdin(path) {
        folder::open(path).map(|file| portcullis_input::Decoder::new(Box::new(file) as Box<dyn std::io::Read>))
    } else {
        portcullis_input::open(path)
    };
    Ok(opened.with_context(|| unreadable(path))?.with_one_final_newline())
}

/// Lists the segments, given a node's data folder or its `decisions` subfolder.
pub(super) fn segments_of(folder: &Path) -> anyhow::Result<Vec<SegmentPath>> {
    let within = folder.join(folder::NAME);
    segments(if within.is_dir() { &within } else { folder })
}

fn segments(folder: &Path) -> anyhow::Result<Vec<SegmentPath>> {
    let segments = folder::segments(folder).with_context(|| unreadable(folder))?;
    ensure!(!segments.is_empty(), "`{}` contains no decisions: specify a node's data folder", folder.display());
    Ok(segments)
}

pub(super) fn unreadable(path: &Path) -> String {
    format!("cannot read `{}`", path.display())
}

fn print(output: Output, found: &Found, finding: Finding) {
    match (output, found) {
        (Output::Json, Ok(Intact { from, entries, decisions, dropped, gaps, sealed, hash })) => {
            output::line(serde_json::json!({
                "intact": true,
                "status": finding.status(),
                "from": from,
                "entries": entries,
                "decisions": decisions,
                "dropped": dropped,
                "gaps": gaps,
                "sealed": sealed,
                "hash": hash,
            }));
        }
        (Output::Json, Err((path, flaw))) => {
            let status = finding.status();
            let problem = flaw.to_string();
            output::line(serde_json::json!({"intact": false, "status": status, "file": path, "problem": problem}));
        }
        (Output::Table | Output::Csv, Ok(intact)) => output::line(words(intact)),
        (Output::Table | Output::Csv, Err((path, flaw))) => {
            output::line(format!("{}: {}: {flaw}", finding.label(), path.display()));
        }
    }
}

fn words(found: &Intact) -> String {
    let Intact { from, entries, decisions, dropped, gaps, sealed, hash } = found;
    let lines = [
        Some(format!("intact: {decisions} decisions in {entries} entries from {from} on, up to {hash}")),
        (*dropped > 0)
            .then(|| format!("{dropped} decisions were dropped because the queue was full; the log marks where")),
        (*gaps > 0).then(|| {
            format!("the node was killed {gaps} times, and its last decisions may be missing at those points")
        }),
        (!sealed).then(|| "there is no seal at the end: the node is running, or was killed".to_owned()),
    ];
    lines.into_iter().flatten().collect::<Vec<_>>().join("\n")
}
