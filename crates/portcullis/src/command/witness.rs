//! `portcullis audit witness`: stores audit log heads outside the cluster, and raises an alarm when a node returns a
//! conflicting log.

mod export;
mod folder;
mod origin;
mod publish;
mod restore;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use clap::Args;
use futures::future::join_all;
use portcullis_audit::witness::{Alarm, LivenessTracker, Notice, ReportedHead, Witness};
use portcullis_audit::{Hash, PublicKey};
use portcullis_cli::values::duration;
use portcullis_cli::{Global, Output, connect, output};
use portcullis_client::{Client, Error, Kind, v1};
use portcullis_service::audit_export::hashes;
use portcullis_webhook::Allowed;
use portcullis_webhook::send::Sender;
use serde_json::json;
use tokio::time::MissedTickBehavior;

pub(super) use folder::newest;
use folder::{AuditReader, Folder, Kept};
pub(super) use origin::is_sibling;
use publish::{Publisher, Refused};

use super::finding::NOT_INTACT;
use super::now;
use super::shard::Selection;

/// `portcullis audit witness`.
#[derive(Args, Debug)]
pub(crate) struct Flags {
    /// Folder for the heads of one shard's log. Keep it where the cluster's administrators cannot modify it.
    #[arg(long, value_name = "DIR")]
    dir: PathBuf,
    /// Public key of the log, as printed by `audit keys`; repeatable, to accept heads signed by any of the keys.
    #[arg(long = "key", value_name = "PUBLIC_KEY", required = true)]
    keys: Vec<PublicKey>,
    /// Poll interval.
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = duration)]
    every: Duration,
    /// Poll once, then exit. Exit status 2 if no node responds or a head cannot be published.
    #[arg(long)]
    once: bool,
    #[command(flatten)]
    publish: publish::Flags,
    /// Time that a node or publish target may be unresponsive before an alarm is raised.
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = duration)]
    silence: Duration,
    /// Id of a restore that you expect, as printed by `backup restore` or `cluster force-new`. It clears the alarm that it caused.
    #[arg(long, value_name = "LEAF:CLUSTER")]
    accept_restore: Option<restore::Restore>,
    /// An export that leads from the last stored head past the leaves that have been pruned; repeatable, oldest first.
    #[arg(long = "export", value_name = "FILE")]
    exports: Vec<PathBuf>,
    #[command(flatten)]
    shard: Selection,
}

/// A node, and a client connected only to it.
struct Node {
    address: String,
    client: Client,
}

/// The alarm that stops the witness.
enum StopReason {
    /// A node returned an invalid or conflicting head: the alarm, that head, and any head stored elsewhere that it
    /// contradicts.
    Log(Alarm, String, Option<Kept>),
    /// A node or publish target stopped responding.
    Silent(String),
}

struct Watching {
    output: Output,
    nodes: Vec<Node>,
    keepers: Vec<Publisher>,
    keys: Vec<PublicKey>,
    witness: Witness,
    folder: Folder,
    silence: LivenessTracker,
    begun: Instant,
}

pub(super) async fn run(global: &Global, flags: Flags) -> anyhow::Result<ExitCode> {
    let mut watching = Watching::new(global, &flags, Folder::open(&flags.dir)?)?;
    watching.require_selected_log(&flags.shard).await?;
    if let Some(restore) = flags.accept_restore {
        watching.accept(restore).await?;
    }
    if let Some(AuditReader { time, problem, node, shown, signed, .. }) = watching.folder.alarm()? {
        // An alarm persists until an operator clears it, unless it was caused by a missing key that has since been
        // supplied.
        if signed || watching.witness.open(&node, &shown).is_err() {
            return Ok(print_alarm(global.output, &format!("{problem} (since {time})"), Some(&watching.folder)));
        }
        watching.folder.clear_alarm()?;
    }
    for file in &flags.exports {
        if let Some(problem) = watching.follow_export(file)? {
            return Ok(print_alarm(global.output, &problem, None));
        }
    }
    let mut ticks = tokio::time::interval(flags.every);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let (is_whole, cry) = watching.poll().await?;
        match cry {
            Some(StopReason::Log(alarm, shown, elsewhere)) => return watching.cry(&alarm, shown, elsewhere),
            Some(StopReason::Silent(problem)) => return Ok(print_alarm(global.output, &problem, None)),
            None if flags.once => return Ok(if is_whole { ExitCode::SUCCESS } else { ExitCode::from(output::FAILED) }),
            None => {}
        }
    }
}

impl Watching {
    fn new(global: &Global, flags: &Flags, folder: Folder) -> anyhow::Result<Self> {
        let mut witness = Witness::new(flags.keys.clone())?;
        if let Some(kept) = newest(&flags.dir)? {
            origin::require_own_folder(&flags.dir, &kept.checkpoint, &flags.keys)?;
            let last = witness.open(&kept.node, &kept.checkpoint);
            let last = last.context("cannot verify the last stored head: also pass the key that signed it")?;
            witness.take(last, &[])?;
        }
        let node = |address: &String| {
            let client = flags.shard.unverified_client(&connect::client(std::slice::from_ref(address), global)?);
            anyhow::Ok(Node { address: address.clone(), client })
        };
        // The operator chooses the addresses, so none is forbidden.
        let everywhere = ["0.0.0.0/0", "::/0"].map(|range| range.parse().expect("INVARIANT: these are ranges"));
        Ok(Self {
            output: global.output,
            nodes: global.endpoint.iter().map(node).collect::<Result<_, _>>()?,
            keepers: flags.publish.keepers(global, &Sender::new(Allowed::new(everywhere)))?,
            keys: flags.keys.clone(),
            witness,
            folder,
            silence: LivenessTracker::new(flags.silence),
            begun: Instant::now(),
        })
    }

    /// Polls all nodes, then stores and publishes new heads. Returns whether any node responded and every target
    /// accepted the head.
    async fn poll(&mut self) -> anyhow::Result<(bool, Option<StopReason>)> {
        let requests = self.nodes.iter().map(|node| node.client.get_tree_head(v1::GetTreeHeadRequest::default()));
        let answers = join_all(requests).await;
        let mut text = Vec::new();
        let mut has_answered = false;
        for (index, answer) in answers.into_iter().enumerate() {
            let node = self.nodes[index].address.clone();
            let cry = match answer {
                Err(error) => self.note(&node, Some(&error.to_string())),
                Ok(answer) => {
                    let checkpoint = answer.head.unwrap_or_default().checkpoint;
                    let opened = self.witness.open(&node, &checkpoint);
                    opened
                        .map(|head| text.push((index, head)))
                        .err()
                        .map(|alarm| StopReason::Log(alarm, checkpoint, None))
                }
            };
            if cry.is_some() {
                return Ok((false, cry));
            }
        }
        // The nodes were polled concurrently, so each head must extend the next smaller one.
        text.sort_by_key(|(_, text)| text.head.size);
        for (index, head) in text {
            let node = head.node.clone();
            let cry = match self.prove(index, &head).await {
                Err(error) if export::is_needed(&error) => anyhow::bail!(
                    "{node} has pruned leaves after the last stored head, which has {}: pass the exports from that leaf on with --export",
                    self.witness.last().map_or(0, |last| last.head.size)
                ),
                Err(error) => self.note(&node, Some(&error.to_string())),
                Ok(proof) => {
                    has_answered = true;
                    self.take(head, &proof)?.or_else(|| self.note(&node, None))
                }
            };
            if cry.is_some() {
                return Ok((false, cry));
            }
        }
        let (is_published, cry) = self.publish().await;
        Ok((has_answered && is_published, cry))
    }

    /// Verifies a head, and stores it if it is new.
    fn take(&mut self, head: ReportedHead, proof: &[Hash]) -> anyhow::Result<Option<StopReason>> {
        let checkpoint = head.checkpoint.clone();
        match self.witness.take(head, proof) {
            Ok(true) => self.keep()?,
            Ok(false) => {}
            Err(alarm) => return Ok(Some(StopReason::Log(alarm, checkpoint, None))),
        }
        Ok(None)
    }

    /// Requests a consistency proof from the last head. A refusal or a malformed response becomes an empty proof, which
    /// is then verified like any other.
    async fn prove(&self, index: usize, head: &ReportedHead) -> Result<Vec<Hash>, Error> {
        let Some(from) = self.witness.to_prove(head) else { return Ok(Vec::new()) };
        let request = v1::ProveConsistencyRequest { from, to: Some(head.head.size), consistency: None };
        match self.nodes[index].client.prove_consistency(request).await {
            Ok(proof) => Ok(hashes(&proof.path).unwrap_or_default()),
            Err(error) if error.kind() == Kind::Invalid && !export::is_needed(&error) => Ok(Vec::new()),
            Err(error) => Err(error),
        }
    }

    /// Stores the last head before it is reported or published.
    fn keep(&mut self) -> anyhow::Result<()> {
        let Some(ReportedHead { node, checkpoint, head }) = self.witness.last().cloned() else { return Ok(()) };
        let kept = Kept { time: now().to_string(), node, tree_size: head.size, checkpoint };
        self.folder.keep(&kept)?;
        match self.output {
            Output::Json => output::line(json!({"kept": kept})),
            Output::Table | Output::Csv => output::line(format!("{} leaves, shown by {}", kept.tree_size, kept.node)),
        }
        Ok(())
    }

    /// Publishes the last head to the targets that have not accepted it yet.
    async fn publish(&mut self) -> (bool, Option<StopReason>) {
        let Some(last) = self.witness.last().cloned() else { return (true, None) };
        // A head stored by an earlier run may come from a node that is not among the endpoints.
        let shown_by = self.nodes.iter().find(|node| node.address == last.node).or(self.nodes.first());
        let Some(Node { client, .. }) = shown_by else { return (true, None) };
        let waiting: Vec<usize> =
            (0..self.keepers.len()).filter(|index| self.keepers[*index].taken != Some(last.head.size)).collect();
        let sent = waiting.iter().map(|index| self.keepers[*index].keep(&last, &self.keys, client));
        let sent = join_all(sent).await;
        let mut is_whole = true;
        for (index, sent) in waiting.into_iter().zip(sent) {
            let problem = match sent {
                Ok(()) => {
                    self.keepers[index].taken = Some(last.head.size);
                    None
                }
                Err(Refused::Yet(problem)) => Some(problem),
                Err(Refused::Contradicted(found)) => {
                    return (false, Some(StopReason::Log(found.alarm, found.shown, Some(found.kept))));
                }
            };
            is_whole &= problem.is_none();
            let name = self.keepers[index].name.clone();
            if let Some(cry) = self.note(&name, problem.as_deref()) {
                return (false, Some(cry));
            }
        }
        (is_whole, None)
    }

    /// Reports once when a node or target stops responding, and once when it recovers.
    fn note(&mut self, name: &str, problem: Option<&str>) -> Option<StopReason> {
        let problem = problem.map(|problem| format!("{name} does not answer: {problem}"));
        let text = match self.silence.note(name, problem.is_none(), self.begun.elapsed())? {
            Notice::Lost => problem.unwrap_or_default(),
            Notice::Back => format!("{name} answers again"),
            Notice::TooLong => return Some(StopReason::Silent(problem.unwrap_or_default())),
        };
        match self.output {
            Output::Json => output::line(json!({"notice": text})),
            Output::Table | Output::Csv => output::line(text),
        }
        None
    }

    /// Stores both heads as evidence, and returns the exit status.
    fn cry(&self, alarm: &Alarm, shown: String, elsewhere: Option<Kept>) -> anyhow::Result<ExitCode> {
        let (node, signed) = match alarm {
            Alarm::Unsigned { node, .. } => (node.clone(), false),
            Alarm::RolledBack { node, .. } | Alarm::Forked { node, .. } => (node.clone(), true),
        };
        let kept = match elsewhere {
            Some(kept) => Some(kept),
            None => newest(self.folder.path())?,
        };
        let time = now().to_string();
        let problem = alarm.to_string();
        let evidence = AuditReader { time, problem, node, shown, signed, kept };
        self.folder.cry(&evidence)?;
        Ok(print_alarm(self.output, &evidence.problem, Some(&self.folder)))
    }
}

/// Prints the cause of an alarm and the location of its evidence.
fn print_alarm(output: Output, problem: &str, folder: Option<&Folder>) -> ExitCode {
    let evidence = folder.map(Folder::alarm_path);
    match output {
        Output::Json => output::line(json!({"alarm": problem, "evidence": evidence})),
        Output::Table | Output::Csv => {
            let both = evidence.map(|path| format!("; both heads are in `{}`", path.display()));
            output::line(format!("ALARM: {problem}{}", both.unwrap_or_default()));
        }
    }
    ExitCode::from(NOT_INTACT)
}
