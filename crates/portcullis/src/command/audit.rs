//! `portcullis audit`.

use std::collections::{HashMap, HashSet};
use std::fs::File;
use std::io::{BufReader, BufWriter, Write as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use clap::{Args, Subcommand};
use futures::TryStreamExt;
use portcullis_audit::export::{self, Flaw, Verified};
use portcullis_audit::{Hash, Head, Leaf, Opening, PublicKey, tree};
use portcullis_client::{Client, v1};
use portcullis_model::{Object, Timestamp};
use portcullis_wire::wire_timestamp;
use tempfile::NamedTempFile;
use v1::read_leaves_request::From;

use super::{decisions, token, witness, write_options};
use crate::args::{Output, Write};
use crate::output;

/// How many leaves `tail` begins with.
const TAIL: u64 = 10;
/// How many names and reasons `export` knows that it has written.
const OPENED_MAX: usize = 100_000;
/// How often `tail --follow` looks for more.
const LOOK_AGAIN: Duration = Duration::from_secs(1);
/// The exit status of `verify` where something was changed.
pub(super) const NOT_INTACT: u8 = 1;

/// `portcullis audit`.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Print what was done, by whom and why: the last 10 commands, or those since some moment.
    Tail {
        /// From here on: the number of a leaf, the token of a write, or a time such as `2026-12-01T09:00:00Z`.
        #[arg(long, value_name = "INDEX|TOKEN|TIME")]
        since: Option<String>,
        /// Go on as more is done, until Ctrl-C.
        #[arg(long, short)]
        follow: bool,
    },
    /// Print the signed head of the log: how many leaves there are, and their root. Keep it where nobody can change it.
    Head,
    /// Print the public key that heads are signed with.
    Keys {
        /// List those that have signed before, too.
        #[arg(long)]
        all: bool,
    },
    /// Have another key sign heads, made by the cluster. What was signed before stays signed: keep the keys before, too.
    RotateKey {
        #[command(flatten)]
        write: Write,
    },
    /// Prove that a leaf is in the log, or that the log has only grown.
    Prove(Prove),
    /// Write leaves to a file that `verify` checks, with the signed head behind them.
    Export {
        /// The file, which must not exist.
        #[arg(long, value_name = "FILE")]
        out: PathBuf,
        /// From this leaf on.
        #[arg(long, value_name = "INDEX", default_value_t = 0)]
        from: u64,
        /// Up to the leaf before this one; by default all that there are.
        #[arg(long, value_name = "INDEX")]
        to: Option<u64>,
    },
    /// Erase a person who has nothing any more: no grant, no relationship, no lock, nothing. The log keeps its leaves, and nobody can
    /// tell whom they mean.
    Erase {
        /// Who, such as `user:alice`.
        #[arg(value_name = "SUBJECT")]
        subject: Object,
        /// Why. It is kept, so do not name the person.
        #[arg(long, value_name = "TEXT")]
        reason: Option<String>,
        /// Also forget before when its tokens and certificates count no more. Say so once all of them have expired.
        #[arg(long)]
        forget_not_before: bool,
    },
    /// Check an export, without any server. Exit status 0 intact, 1 changed, and where, 2 error.
    Verify(Verify),
    /// What a node has decided: each keeps a log of its own, in its data folder.
    #[command(subcommand)]
    Decisions(decisions::Command),
    /// Keep heads outside of the cluster, and cry out when a node shows a log that was rolled back, forked or written anew. Exit status
    /// 1 then, and 2 on error.
    Witness(witness::Flags),
    /// List what this cluster has witnessed of others: the last head of each log.
    Witnessed,
    /// Ask again what a node has decided, each question as of its revision. Exit status 0 all is decided as it was, 1 something is not,
    /// 2 error.
    Replay {
        /// An export in lines, a segment, the data folder of a node, or the folder `decisions` in it.
        #[arg(value_name = "DECISIONS")]
        decisions: PathBuf,
    },
}

/// `portcullis audit prove`.
#[derive(Args, Debug)]
pub(crate) struct Prove {
    /// The number of the leaf.
    #[arg(required_unless_present = "from", conflicts_with_all = ["from", "to"])]
    index: Option<u64>,
    /// How many leaves the log had.
    #[arg(long, value_name = "SIZE")]
    from: Option<u64>,
    /// How many it had later; by default as many as it has.
    #[arg(long, value_name = "SIZE", requires = "from")]
    to: Option<u64>,
}

/// `portcullis audit verify`.
#[derive(Args, Debug)]
pub(crate) struct Verify {
    /// The export.
    file: PathBuf,
    /// The public key of the log, as `audit keys` prints it. Take it from where you keep it, not from who gave you the export.
    /// Repeat it for each key that has signed, where it was rotated.
    #[arg(long = "key", value_name = "PUBLIC_KEY", required = true)]
    keys: Vec<PublicKey>,
    /// A head that was kept, as `audit head` prints it, or the folder of a witness: the log must not have changed up to there.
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
            unreachable!("INVARIANT: these need no client, or one of their own")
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

/// From where on to print.
fn moment(since: &str) -> anyhow::Result<From> {
    if let Ok(index) = since.parse() {
        return Ok(From::Index(index));
    }
    if let Ok(time) = since.parse::<Timestamp>() {
        return Ok(From::Time(wire_timestamp(time)));
    }
    let token = token(since).map_err(|_| {
        anyhow!("`{since}` is no leaf, token or time: give a number, the token of a write, or `2026-12-01T09:00:00Z`")
    })?;
    Ok(From::Revision(token.revision.0))
}

/// A leaf for people.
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

/// Erases somebody, and says how much there was.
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
        "the proof of leaf {index} is wrong: the node's copy was changed; ask another node, and export the log there"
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
        "the proof from {from} leaves on is wrong: the node's copy was changed; ask another node, and export the log there"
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

/// What a node has signed, and the key that it says it has signed with.
fn opened(head: Option<&v1::TreeHead>) -> anyhow::Result<(PublicKey, Head)> {
    let head = head.context("the node has signed no head")?;
    let key: PublicKey = head.public_key.parse()?;
    let opened = key.open(&head.checkpoint)?;
    Ok((key, opened))
}

pub(super) fn path(hashes: &[Vec<u8>]) -> anyhow::Result<Vec<Hash>> {
    let hash = |hash: &Vec<u8>| hash.as_slice().try_into().context("the node has sent something that is no hash");
    hashes.iter().map(hash).collect()
}

/// The hashes of a proof for people.
fn lines(path: &[Vec<u8>]) -> String {
    path.iter().map(|hash| tree::hex(hash)).collect::<Vec<_>>().join("\n")
}

async fn export(client: &Client, out: &Path, from: u64, to: Option<u64>) -> anyhow::Result<()> {
    let request = v1::ReadLeavesRequest { from: Some(From::Index(from)), to, consistency: None };
    let mut messages = client.read_leaves(request).await?;
    let unmade = || format!("`{}` cannot be made", out.display());
    ensure!(!out.exists(), "{}: it exists, so choose another name", unmade());
    // It gets its name once it is whole.
    let folder = out.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let mut file = BufWriter::new(NamedTempFile::new_in(folder).with_context(unmade)?);
    let (mut count, mut opened) = (0, HashSet::new());
    while let Some(message) = messages.try_next().await? {
        for v1::Opening { stands, salt, value } in message.openings {
            // Writing one again does no harm, and there may be more than memory holds.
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
    Err(anyhow!("the node ended before the last leaf: export again"))
}

/// Runs `portcullis audit verify`.
pub(crate) fn verify(output: Output, verify: &Verify) -> anyhow::Result<ExitCode> {
    let Verify { file, keys, previous_head } = verify;
    let earlier = previous_head.as_ref().map(|path| kept_head(path, keys)).transpose()?;
    let opened = File::open(file).with_context(|| format!("`{}` cannot be read", file.display()))?;
    let found = match export::verify(BufReader::new(opened), keys, earlier) {
        Err(Flaw::Unreadable(error)) => {
            return Err(error).with_context(|| format!("`{}` cannot be read", file.display()));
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
        kept.with_context(|| format!("`{}` holds no heads: name the folder of a witness", path.display()))?.checkpoint
    } else {
        std::fs::read_to_string(path).with_context(|| format!("`{}` cannot be read", path.display()))?
    };
    let opened = PublicKey::open_by(keys, &text).with_context(|| format!("--previous-head `{}`", path.display()))?;
    Ok(opened.0)
}
