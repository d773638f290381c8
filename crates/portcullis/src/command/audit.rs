//! `portcullis audit`.

mod export;
mod prune;
mod records;
mod verify;

use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use clap::{Args, Subcommand};
use portcullis_audit::{Head, PublicKey, tree};
use portcullis_cli::{Global, Output, output};
use portcullis_client::{Client, v1};
use portcullis_model::Object;
use portcullis_service::audit_export::hashes;

use super::shard::Selection;
use super::{all_shards, decisions, witness, write_options};
use crate::args::Write;
pub(super) use records::{first as first_record, read as read_records, warn_of_empty_period};
pub(super) use verify::check as verify_export;
pub(crate) use verify::{Verify, verify};

/// `portcullis audit`.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Print audit log entries: the last 10, or those that match. With `--tenant` or `--shard`, only its entries.
    Tail(records::Tail),
    /// Print the whole record of a command, with the values before and after each change.
    Show {
        /// Index of the leaf, as printed by `audit tail`.
        index: u64,
        #[command(flatten)]
        shard: Selection,
    },
    /// List the recent calls that the nodes in `--endpoint` refused for lack of rights.
    Refused(records::Refused),
    /// Print the log's signed head (leaf count and root hash). Store it where it cannot be modified.
    Head {
        #[command(flatten)]
        shard: Selection,
    },
    /// Print the public key that signs heads.
    Keys {
        /// Also print the previous keys.
        #[arg(long)]
        all: bool,
        #[command(flatten)]
        shard: Selection,
    },
    /// Generate a new key for signing heads. Keep the previous public keys to verify earlier signatures.
    RotateKey {
        #[command(flatten)]
        shard: Selection,
        #[command(flatten)]
        write: Write,
    },
    /// Prove that a leaf is in the log, or that the log has only been appended to.
    Prove(Prove),
    /// Export leaves, followed by the signed head, to a file that `verify` can check.
    Export(export::Export),
    /// Delete the leaves that an export covers, and the pseudonyms that only they use. Keep the export.
    Prune(prune::Prune),
    /// Erase a person who has no remaining grants, relationships, locks or other records. The log keeps its leaves, but
    /// they cannot be linked to the person. The person's deactivations are lifted, so wildcards apply to the name again.
    Erase {
        /// Subjects to erase, such as `user:alice`. Up to 100 share one scan and rewrite of the data.
        #[arg(value_name = "SUBJECT", required = true)]
        subjects: Vec<Object>,
        /// Reason for the erasure. It is stored, so do not name the person.
        #[arg(long, value_name = "TEXT")]
        reason: Option<String>,
        /// Also erase the subject's not-before time. Use it only once all of the subject's tokens and certificates
        /// have expired.
        #[arg(long)]
        forget_not_before: bool,
    },
    /// Verify an export offline. Exit status: 0 intact, 1 modified (the location is printed), 2 cannot tell.
    Verify(Verify),
    /// Query, export and verify the decision log that each node keeps in its data folder.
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
    #[command(flatten)]
    shard: Selection,
}

pub(crate) async fn run(client: &Client, global: &Global, command: Command) -> anyhow::Result<()> {
    let output = global.output;
    let of_log = async |shard: Selection| shard.or_of_tenant(client, global).await?.client(client).await;
    match command {
        Command::Tail(flags) => records::tail(client, global, flags).await,
        Command::Show { index, shard } => records::show(client, global, index, &shard).await,
        Command::Refused(flags) => records::refused(client, global, flags).await,
        Command::Head { shard } => {
            let client = &of_log(shard).await?;
            output::one(output, &head(client).await?, |head| head.checkpoint.trim_end().to_owned());
            Ok(())
        }
        Command::Keys { all: false, shard } => {
            let client = &of_log(shard).await?;
            output::one(output, &head(client).await?, |head| head.public_key.clone());
            Ok(())
        }
        Command::Keys { all: true, shard } => {
            let client = of_log(shard).await?;
            let answer = client.list_signing_keys(v1::ListSigningKeysRequest::default()).await?;
            output::many(output, &answer.keys, &["KEY", "SINCE"], |key| {
                vec![key.public_key.clone(), key.since.as_ref().map_or_else(|| "-".to_owned(), super::grants::time)]
            });
            Ok(())
        }
        Command::RotateKey { shard, write } => {
            let client = of_log(shard).await?;
            let request = v1::RotateSigningKeyRequest { options: Some(write_options(write)) };
            output::one(output, &client.rotate_signing_key(request).await?, |made| made.public_key.clone());
            Ok(())
        }
        Command::Witnessed => {
            let answer = client.list_witnessed_heads(v1::ListWitnessedHeadsRequest::default()).await?;
            output::many(output, &answer.heads, &["LOG", "LEAVES", "ROOT", "SEEN"], |head| {
                let seen = head.seen.as_ref().map_or_default(super::grants::time);
                vec![head.log.clone(), head.tree_size.to_string(), tree::hex(&head.root_hash), seen]
            });
            Ok(())
        }
        Command::Prove(Prove { index: Some(index), shard, .. }) => {
            prove_leaf(&of_log(shard).await?, output, index).await
        }
        Command::Prove(Prove { from, to, shard, .. }) => {
            prove_growth(&of_log(shard).await?, output, from.unwrap_or_default(), to).await
        }
        Command::Export(flags) => {
            if global.has_tenant_flag && global.tenant != "system" {
                eprintln!(
                    "warning: an export covers all tenants of a log; for one, use `audit tail --since 0 --records -o json`"
                );
            }
            export::run(client, global, flags).await
        }
        Command::Prune(flags) => prune::run(client, global, flags).await,
        Command::Erase { subjects, reason, forget_not_before } => {
            let options = v1::WriteOptions { reason: reason.unwrap_or_default(), ..Default::default() };
            let subjects = subjects.iter().map(ToString::to_string).collect();
            let options = Some(options);
            let cursor = Vec::new();
            erase(client, output, v1::EraseSubjectsRequest { subjects, options, cursor, forget_not_before }).await
        }
        Command::Verify(_) | Command::Decisions(_) | Command::Witness(_) | Command::Replay { .. } => {
            unreachable!("INVARIANT: these commands need no client, or create their own")
        }
    }
}

async fn head(client: &Client) -> anyhow::Result<v1::TreeHead> {
    Ok(client.get_tree_head(v1::GetTreeHeadRequest::default()).await?.head.unwrap_or_default())
}

/// Erases subjects and prints the number of affected records.
async fn erase(client: &Client, output: Output, mut request: v1::EraseSubjectsRequest) -> anyhow::Result<()> {
    request.subjects.sort();
    request.subjects.dedup();
    let mut records = 0;
    loop {
        let done = client.erase_subjects(request.clone()).await.inspect_err(|_| {
            if records > 0 {
                eprintln!("warning: the erasure stopped after {records} records: repeat the command to be sure that it completes");
            }
        })?;
        records += done.records;
        if done.next_cursor.is_empty() {
            let erased = v1::EraseSubjectsResponse { records, ..done };
            output::one(output, &erased, |erased| {
                let verb = if request.subjects.len() == 1 { "is" } else { "are" };
                format!("{} {verb} erased, from {} records", request.subjects.join(", "), erased.records)
            });
            for subject in &request.subjects {
                warn_of_leaves(client, subject).await;
            }
            return Ok(());
        }
        request.cursor = done.next_cursor;
    }
}

/// Names the leaves that keep an erased name. The erasure has succeeded, so a failed search is only a warning too.
async fn warn_of_leaves(client: &Client, subject: &str) {
    let shards = match all_shards::list(client, &[]).await {
        Ok(shards) => shards,
        Err(error) => return output::warnings(&[format!("cannot tell which leaves keep the name: {error}")]),
    };
    for shard in &shards {
        let place = if shards.len() > 1 { format!(" of shard `{}`", shard.name) } else { String::new() };
        warn_of_leaves_in(&shard.client(client), subject, &place).await;
    }
}

async fn warn_of_leaves_in(client: &Client, subject: &str, place: &str) {
    let mut indexes = Vec::new();
    let mut next = Some(0);
    while let Some(from) = next {
        match client.list_leaves_with_name(v1::ListLeavesWithNameRequest { subject: subject.to_owned(), from }).await {
            Ok(part) => {
                indexes.extend(part.indexes.iter().map(u64::to_string));
                next = part.next;
            }
            Err(error) => {
                return output::warnings(&[format!("cannot tell which leaves{place} keep the name: {error}")]);
            }
        }
    }
    if !indexes.is_empty() {
        let count = indexes.len();
        let list = indexes.join(", ");
        output::warnings(&[format!("the name remains in {count} leaves{place}, which cannot be changed: {list}")]);
    }
}

async fn prove_leaf(client: &Client, output: Output, index: u64) -> anyhow::Result<()> {
    let proof = client.prove_inclusion(v1::ProveInclusionRequest { index, ..Default::default() }).await?;
    let (key, head) = opened(proof.head.as_ref())?;
    let hash = tree::leaf_hash(proof.leaf.as_bytes());
    ensure!(
        tree::is_included(&hashes(&proof.path)?, (head.size, head.root), index, hash),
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
    let (_, before) = opened(proof.from.as_ref())?;
    let (key, after) = opened(proof.to.as_ref())?;
    ensure!(
        tree::is_consistent(&hashes(&proof.path)?, (after.size, after.root), (before.size, before.root)),
        "the consistency proof from {from} leaves is invalid: this node's replica was modified; export the \
         log from another node"
    );
    output::one(output, &proof, |proof| {
        let path = lines(&proof.path);
        let id = key.id();
        format!("the log of {} leaves extends that of {}, signed by key {id:08x}, by\n{path}", after.size, before.size)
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

fn lines(path: &[Vec<u8>]) -> String {
    path.iter().map(|hash| tree::hex(hash)).collect::<Vec<_>>().join("\n")
}
