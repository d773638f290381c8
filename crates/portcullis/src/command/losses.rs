//! The check before a recovery commits.
//!
//! INVARIANT: a recovery that knows of a [`Loss`] commits only if the operator has accepted its kind.

mod regained;
mod rewind;

use std::collections::BTreeSet;
use std::fmt;

use anyhow::bail;
use clap::{Args, ValueEnum};
use portcullis_cli::{Output, output};
use portcullis_machine::shard::{Membership, Records};
use portcullis_node::Rebuild;
pub(super) use rewind::{Choices, Rewind};

use super::recovery_goal::Goal;

#[derive(Args, Debug)]
pub(crate) struct LossFlags {
    /// Continue despite these kinds of losses. Without it, the command lists the losses that it finds, and changes nothing.
    #[arg(long, value_name = "KIND,...", value_delimiter = ',')]
    accept_loss: Vec<Kind>,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Loss {
    pub(super) kind: Kind,
    pub(super) text: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(super) enum Kind {
    /// Access that was removed later would return.
    RevivedAccess,
    /// A tenant moved after the chosen point, and would be lost.
    MovedTenants,
    /// Another cluster from the same backup has archived later changes.
    OtherHistory,
    /// `--except` names a change that the restore would not undo.
    UndoesNothing,
    /// A shard in `--running-shards` would lose its majority.
    StoppedShards,
}

impl LossFlags {
    /// Fails unless every loss is accepted. All are listed, because the operator has to repair each.
    pub(super) fn check(&self, losses: Vec<Loss>) -> anyhow::Result<()> {
        let (accepted, refused): (BTreeSet<Loss>, BTreeSet<Loss>) =
            losses.into_iter().partition(|loss| self.accept_loss.contains(&loss.kind));
        for Loss { kind, text } in accepted {
            eprintln!("warning: accepted loss: {kind}: {}", output::block(&text));
        }
        if refused.is_empty() {
            return Ok(());
        }
        let kinds: BTreeSet<Kind> = refused.iter().map(|loss| loss.kind).collect();
        let mut lines: Vec<String> = refused.iter().map(|Loss { kind, text }| format!("  {kind}: {text}")).collect();
        lines.extend(kinds.iter().map(|kind| format!("{kind}: {}", kind.remedy())));
        let names: Vec<String> = kinds.iter().map(ToString::to_string).collect();
        bail!(
            "nothing was changed, because of these losses:\n{}\nto go on regardless, add `--accept-loss {}`",
            lines.join("\n"),
            names.join(",")
        )
    }
}

impl Kind {
    pub(super) fn loss(self, text: String) -> Loss {
        Loss { kind: self, text }
    }

    fn remedy(self) -> &'static str {
        match self {
            Self::RevivedAccess => "accept it, and remove that access again before clients return",
            Self::MovedTenants => "choose a point after the move",
            Self::OtherHistory => {
                "restore a backup of the other cluster, or accept it and repeat that cluster's revocations"
            }
            Self::UndoesNothing => {
                "choose the point just before the mistake, or reapply that revision and repair its damage by hand"
            }
            Self::StoppedShards => "name the shard in `--lost-shards` instead, and recover it after the root",
        }
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.to_possible_value().expect("INVARIANT: no kind is hidden").get_name())
    }
}

/// Finds the running shards that lose their majority, because the members of the old root stop once they hear of the new one. The
/// state must not have its new identity yet.
pub(super) fn stopped_shards(rebuild: &mut Rebuild, goal: &Goal) -> anyhow::Result<Vec<Loss>> {
    let Goal::Root(confirmed) = goal else { return Ok(Vec::new()) };
    let mut former = rebuild.contents()?.members;
    former.remove(&rebuild.node());
    let shards = rebuild.store().state().shards()?;
    let mut losses = Vec::new();
    for name in &confirmed.running {
        let voters: Vec<_> = match shards.iter().find(|shard| shard.name == *name && !shard.is_deleted()) {
            Some(shard) => {
                shard.members.iter().filter(|(_, it)| **it == Membership::Voter).map(|(id, _)| *id).collect()
            }
            // The shard is newer than the state, so only `--running-node` tells of its nodes.
            None => confirmed.nodes.keys().copied().collect(),
        };
        let stopped: Vec<String> =
            voters.iter().filter(|id| former.contains_key(*id)).map(ToString::to_string).collect();
        if !stopped.is_empty() && stopped.len() * 2 >= voters.len() {
            losses.push(Kind::StoppedShards.loss(format!(
                "shard `{name}` loses its majority, because the new root stops the members of the old one: node {}",
                stopped.join(", node ")
            )));
        }
    }
    Ok(losses)
}

/// Prints a line of the report. Scripts take every JSON line of standard output but the last for a later change.
fn report(format: Output, line: &str) {
    if format == Output::Json {
        eprintln!("{line}");
    } else {
        output::line(line);
    }
}
