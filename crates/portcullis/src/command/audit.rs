//! `portcullis audit`.

use std::collections::{HashMap, HashSet};
use std::io::{BufWriter, Write as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use clap::{Args, Subcommand};
use futures::TryStreamExt;
use portcullis_audit::export::{self, Verified, VerifyError};
use portcullis_audit::{Hash, Head, Leaf, Opening, PublicKey, tree};
use portcullis_client::{Client, v1};
use portcullis_model::Object;
use portcullis_wire::wire_timestamp;
use tempfile::NamedTempFile;
use v1::read_leaves_request::From;

use super::{decisions, token, witness, write_options};
use crate::args::{Output, Write};
use crate::{output, values};

/// Number of leaves that `tail` prints by default.
const TAIL: u64 = 10;
/// Number of written openings (names and reasons) that `export` tracks to skip duplicates.
const OPENED_MAX: usize = 100_000;
/// Poll interval of `tail --follow`.
const LOOK_AGAIN: Duration = Duration::from_secs(1);
/// The exit status of `verify` when it detects tampering.
pub(super) const NOT_INTACT: u8 = 1;

/// `portcullis audit`.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Print recent audit log entries: the last 10 commands, or those since a given point.
    Tail {
        /// Starting point: a leaf index, a write's consistency token, or a time such as `2026-12-01T09:00:00Z`.
        #[arg(long, value_name = "INDEX|TOKEN|TIME")]
        since: Option<String>,
        /// Continuous output of new entries, until Ctrl-C.
        #[arg(long, short)]
        follow: bool,
    },
    /// Print the log's signed head (leaf count and root hash). Store it where it cannot be modified.
    Head,
    /// Print the public key that signs heads.
    Keys {
        /// All signing keys, including previous ones.
        #[arg(long)]
        all: bool,
    },
    /// Generate a new key for signing heads. Keep the previous public keys to verify earlier signatures.
    RotateKey {
        #[command(flatten)]
        write: Write,
    },
    /// Prove that a leaf is in the log, or that the log has only been appended to.
    Prove(Prove),
    /// Export leaves, followed by the signed head, to a file that `verify` can check.
    Export {
        /// Output file, which must not exist.
        #[arg(long, value_name = "FILE")]
        out: PathBuf,
        /// Index of the first leaf.
        #[arg(long, value_name = "INDEX", default_value_t = 0)]
        from: u64,
        /// Index to stop before; by default the end of the log.
        #[arg(long, value_name = "INDEX")]
        to: Option<u64>,
    },
    /// Erase a person who has no remaining grants, relationships, locks or other records. The log keeps its leaves, but
    /// they cannot be linked to the person.
    Erase {
        /// Subject to erase, such as `user:alice`.
        #[arg(value_name = "SUBJECT")]
        subject: Object,
        /// Reason for the erasure. It is stored, so do not name the person.
        #[arg(long, value_name = "TEXT")]
        reason: Option<String>,
        /// Erasure of the subject's not-before time too. Use it only once all of the subject's tokens and certificates
        /// have expired.
        #[arg(long)]
        forget_not_before: bool,
    },
    /// Verify an export offline. Exit status: 0 intact, 1 modified (the location is printed), 2 error.
    Verify(Verify),
    /// Export and verify the decision log that each node keeps in its data folder.
    #[command(subcommand)]
    Decisions(decisions::Command),
    /// Store signed heads outside the cluster, and detect a log that was rolled back, forked or rewritten. Exit status:
    /// 1 if detected, 2 error.
    Witness(witness::Flags),
    /// List the latest head of each external log that this cluster has witnessed.
    Witnessed,
    /// Re-evaluate a node's logged decisions, each at its original revision. Exit status: 0 all match, 1 some differ, 2
    /// error.
    Replay {
        /// A JSON Lines export, a segment, a node's data folder, or its `decisions` subfolder.
        #[arg(value_name = "DECISIONS")]
        decisions: PathBuf,
    },
}

/// `portcullis audit prove`.
#[derive(Args, Debug)]
pub(crate) struct Prove {
    /// Index of the leaf.
    #[arg(required_unless_present = "from", conflicts_with_all = ["from", "to"])]
    index: Option<u64>,
    /// Earlier size of the log, in leaves.
    #[arg(long, value_name = "SIZE")]
    from: Option<u64>,
    /// Later size of the log; by default its current size.
    #[arg(long, value_name = "SIZE", requires = "from")]
    to: Option<u64>,
}

/// `portcullis audit verify`.
#[derive(Args, Debug)]
pub(crate) struct Verify {
    /// Export file.
    file: PathBuf,
    /// Public key of the log, as printed by `audit keys`. Use your own copy, not one supplied with the export. If the
    /// key was rotated, repeat the flag for each signing key.
    #[arg(long = "key", value_name = "PUBLIC_KEY", required = true)]
    keys: Vec<PublicKey>,
    /// A saved head from `audit head`, or a witness folder; the log must be unchanged up to that head.
    #[arg(long, value_name = "FILE|DIR")]
    previous_head: Option<PathBuf>,
}

/// Runs the command.
pub(crate) async fn run(client: &Client, output: Output, command: Command) -> anyhow::Result<()> {
    match command {
        Command::Tail { since, follow } => tail(client, output, since.as_deref(), follow).await,
        Command::Head => {
            output::one(output, &head(client).await?, |head| head.checkpoint.trim_end().to_owned());
            Ok(())
        }
        Command::Keys { all: false } => {
            output::one(output, &head(client).await?, |head| head.public_key.clone());
            Ok(())
        }
        Command::Keys { all: true } => {
            let answer = client.list_signing_keys(v1::ListSigningKeysRequest::default()).await?;
            output::many(output, &answer.keys, &["KEY", "SINCE"], |key| {
                vec![key.public_key.clone(), key.since.as_ref().map_or_else(|| "-".to_owned(), super::grants::time)]
            });
            Ok(())
        }
        Command::RotateKey { write } => {
            let request = v1::RotateSigningKeyRequest { options: Some(write_options(write)) };
            output::one(output, &client.rotate_signing_key(request).await?, |made| made.public_key.clone());
            Ok(())
        }
        Command::Witnessed => {
            let answer = client.list_witnessed_heads(v1::ListWitnessedHeadsRequest::default()).await?;
            output::many(output, &answer.heads, &["LOG", "LEAVES", "ROOT", "SEEN"], |head| {
                let seen = head.seen.as_ref().map(super::grants::time).unwrap_or_default();
                vec![head.log.clone(), head.tree_size.to_string(), tree::hex(&head.root_hash), seen]
            });
            Ok(())
        }
        Command::Prove(Prove { index: Some(index), .. }) => prove_leaf(client, output, index).await,
        Command::Prove(Prove { from, to, .. }) => prove_growth(client, output, from.unwrap_or_default(), to).await,
        Command::Export { out, from, to } => export(client, &out, from, to).await,
        Command::Erase { subject, reason, forget_not_before } => {
            let options = v1::WriteOptions { reason: reason.unwrap_or_default(), ..Default::default() };
            let subject = subject.to_string();
            let (options, cursor) = (Some(options), Vec::new());
            erase(client, output, v1::EraseSubjectRequest { subject, options, cursor, forget_not_before }).await
        }
        Command::Verify(_) | Command::Decisions(_) | Command::Witness(_) | Command::Replay { .. } => {
            unreachable!("INVARIANT: these commands need no client, or create their own")
        }
    }
}

async fn head(client: &Client) -> anyhow::Result<v1::TreeHead> {
    Ok(client.get_tree_head(v1::GetTreeHeadRequest::default()).await?.head.unwrap_or_default())
}

async fn tail(client: &Client, output: Output, since: Option<&str>, follow: bool) -> anyhow::Result<()> {
    let mut from = match since {
        Some(since) => moment(since)?,
        None => From::Index(head(client).await?.tree_size.saturating_sub(TAIL)),
    };
    if matches!(output, Output::Csv) {
        output::csv_row(&["index", "time", "tenant", "caller", "on behalf of", "command", "changes", "reason"]);
    }
    loop {
        let mut leaves = client.read_leaves(v1::ReadLeavesRequest { from: Some(from), ..Default::default() }).await?;
        while let Some(some) = leaves.try_next().await? {
            let known: HashMap<&str, &str> =
                some.openings.iter().map(|opening| (&*opening.stands, &*opening.value)).collect();
            for leaf in &some.leaves {
                let leaf = Leaf::from_bytes(leaf.as_bytes())?.told(|stands| known.get(stands).copied());
                match output {
                    Output::Json => output::line(String::from_utf8(leaf.to_bytes())?),
                    Output::Table => output::line(words(&leaf)),
                    Output::Csv => output::csv_row(&cells(&leaf).each_ref().map(String::as_str)),
                }
            }
            from = From::Index(some.next_index);
        }
        if !follow {
            return Ok(());
        }
        tokio::time::sleep(LOOK_AGAIN).await;
    }
}

/// Parses the starting point of `tail`.
fn moment(since: &str) -> anyhow::Result<From> {
    if let Ok(index) = since.parse::<u64>() {
        values::warn_of_unix_time(index, "a leaf index");
        return Ok(From::Index(index));
    }
    if let Ok(token) = token(since) {
        return Ok(From::Revision(token.revision.0));
    }
    let time = values::time(since).map_err(|cause| {
        anyhow!("`{since}` is not a leaf index, token or time: use a number, a write's consistency token, or a time; {cause}")
    })?;
    Ok(From::Time(wire_timestamp(time)))
}

/// Formats a leaf for display.
fn words(leaf: &Leaf) -> String {
    let [index, time, tenant, caller, _, command, changes, _] = cells(leaf);
    let whom = leaf.on_behalf_of.as_ref().map(|whom| format!(" for {whom}")).unwrap_or_default();
    let reason = leaf.reason.as_ref().map(|reason| format!(" ({reason})")).unwrap_or_default();
    format!("{index}  {time}  {tenant}  {caller}{whom}  {command}  {changes}{reason}")
}

fn cells(leaf: &Leaf) -> [String; 8] {
    let Leaf { index, time, tenant, caller, on_behalf_of, command, changed, reason, .. } = leaf.clone();
    let named = leaf.changes.join("; ");
    let changes = match (leaf.refused, changed.saturating_sub(leaf.changes.len() as u64)) {
        (true, _) => "refused".to_owned(),
        (false, 0) => named,
        (false, more) => format!("{named}; and {more} more"),
    };
    let [on_behalf_of, reason] = [on_behalf_of, reason].map(Option::unwrap_or_default);
    [index.to_string(), time, tenant, caller, on_behalf_of, command, changes, reason]
}

/// Erases a subject and prints the number of affected records.
async fn erase(client: &Client, output: Output, mut request: v1::EraseSubjectRequest) -> anyhow::Result<()> {
    let mut records = 0;
    loop {
        let done = client.erase_subject(request.clone()).await?;
        records += done.records;
        if done.next_cursor.is_empty() {
            let erased = v1::EraseSubjectResponse { records, ..done };
            output::one(output, &erased, |erased| {
                format!("{} is erased, from {} records", request.subject, erased.records)
            });
            return Ok(());
        }
        request.cursor = done.next_cursor;
    }
}

async fn prove_leaf(client: &Client, output: Output, index: u64) -> anyhow::Result<()> {
    let proof = client.prove_inclusion(v1::ProveInclusionRequest { index, ..Default::default() }).await?;
    let (key, head) = opened(proof.head.as_ref())?;
    let hash = tree::leaf_hash(proof.leaf.as_bytes());
    ensure!(
        tree::is_included(&path(&proof.path)?, (head.size, head.root), (index, hash)),
        "the inclusion proof for leaf {index} is invalid: this node's replica was modified; export the log \
         from another node"
    );
    output::one(output, &proof, |proof| {
        let path = lines(&proof.path);
        format!("{}\nis leaf {index} of {}, signed by key {:08x}, by\n{path}", proof.leaf, head.size, key.id())
    });
    Ok(())
}

async fn prove_growth(client: &Client, output: Output, from: u64, to: Option<u64>) -> anyhow::Result<()> {
    let proof = client.prove_consistency(v1::ProveConsistencyRequest { from, to, ..Default::default() }).await?;
    let ((_, before), (key, after)) = (opened(proof.from.as_ref())?, opened(proof.to.as_ref())?);
    ensure!(
        tree::is_consistent(&path(&proof.path)?, (after.size, after.root), (before.size, before.root)),
        "the consistency proof from {from} leaves is invalid: this node's replica was modified; export the \
         log from another node"
    );
    output::one(output, &proof, |proof| {
        let path = lines(&proof.path);
        let id = key.id();
        format!(
            "the log of {} leaves is that of {} and what came since, signed by key {id:08x}, by\n{path}",
            after.size, before.size
        )
    });
    Ok(())
}

/// Verifies a signed head against the key that the node reports, and returns both.
fn opened(head: Option<&v1::TreeHead>) -> anyhow::Result<(PublicKey, Head)> {
    let head = head.context("the node returned no signed head")?;
    let key: PublicKey = head.public_key.parse()?;
    let opened = key.open(&head.checkpoint)?;
    Ok((key, opened))
}

pub(super) fn path(hashes: &[Vec<u8>]) -> anyhow::Result<Vec<Hash>> {
    let hash = |hash: &Vec<u8>| hash.as_slice().try_into().context("the node returned an invalid hash");
    hashes.iter().map(hash).collect()
}

/// Formats the hashes of a proof for display.
fn lines(path: &[Vec<u8>]) -> String {
    path.iter().map(|hash| tree::hex(hash)).collect::<Vec<_>>().join("\n")
}

async fn export(client: &Client, out: &Path, from: u64, to: Option<u64>) -> anyhow::Result<()> {
    let request = v1::ReadLeavesRequest { from: Some(From::Index(from)), to, consistency: None };
    let mut messages = client.read_leaves(request).await?;
    let unmade = || format!("cannot create `{}`", out.display());
    ensure!(!out.exists(), "{}: the file exists, so choose another name", unmade());
    // The file gets its final name only once it is complete.
    let folder = out.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let mut file = BufWriter::new(NamedTempFile::new_in(folder).with_context(unmade)?);
    let (mut count, mut opened) = (0, HashSet::new());
    while let Some(message) = messages.try_next().await? {
        for v1::Opening { stands, salt, value } in message.openings {
            // Duplicates are harmless, and the full set may not fit in memory.
            if opened.len() == OPENED_MAX {
                opened.clear();
            }
            if opened.insert(stands.clone()) {
                let opening = Opening { stands: stands.into(), salt: salt.into(), value: value.into() };
                file.write_all(&export::opening_line(&opening))?;
                file.write_all(b"\n")?;
            }
        }
        for leaf in &message.leaves {
            file.write_all(&export::leaf_line(leaf.as_bytes()))?;
            file.write_all(b"\n")?;
            count += 1;
        }
        if let Some(head) = message.head {
            file.write_all(&export::last_line(&head.checkpoint, &path(&message.before)?))?;
            file.write_all(b"\n")?;
            let file = file.into_inner()?;
            file.as_file().sync_all()?;
            file.persist_noclobber(out).with_context(unmade)?;
            output::line(format!("{count} leaves, signed by key {}", head.key_id));
            return Ok(());
        }
    }
    Err(anyhow!("the stream ended before the last leaf: retry the export"))
}

/// Runs `portcullis audit verify`.
pub(crate) fn verify(output: Output, verify: &Verify) -> anyhow::Result<ExitCode> {
    let Verify { file, keys, previous_head } = verify;
    let earlier = previous_head.as_ref().map(|path| kept_head(path, keys)).transpose()?;
    let opened = portcullis_input::open(file).with_context(|| format!("cannot read `{}`", file.display()))?;
    let found = match export::verify(opened.with_one_final_newline(), keys, earlier) {
        Err(VerifyError::Unreadable(error)) => {
            return Err(error).with_context(|| format!("cannot read `{}`", file.display()));
        }
        found => found,
    };
    match output {
        Output::Json => output::line(serde_json::json!({
            "intact": found.is_ok(),
            "from": found.as_ref().ok().map(|verified| verified.from),
            "treeSize": found.as_ref().ok().map(|verified| verified.head.size),
            "problem": found.as_ref().err().map(ToString::to_string),
        })),
        Output::Table | Output::Csv => match &found {
            Ok(Verified { from, head, key }) => {
                let count = head.size - from;
                output::line(format!("intact: {count} leaves from {from} on, signed by key {key:08x}"));
            }
            Err(flaw) => output::line(format!("NOT INTACT: {flaw}")),
        },
    }
    Ok(if found.is_ok() { ExitCode::SUCCESS } else { ExitCode::from(NOT_INTACT) })
}

fn kept_head(path: &Path, keys: &[PublicKey]) -> anyhow::Result<Head> {
    let text = if path.is_dir() {
        let kept = witness::newest(path)?;
        kept.with_context(|| format!("`{}` contains no heads: specify a witness folder", path.display()))?.checkpoint
    } else {
        let text = portcullis_input::read(path, portcullis_input::SMALL_BYTES_MAX);
        format!("{}\n", text.with_context(|| format!("cannot read `{}`", path.display()))?.trim())
    };
    let opened = PublicKey::open_by(keys, &text).with_context(|| format!("--previous-head `{}`", path.display()))?;
    Ok(opened.0)
}
