//! Whether a node's cluster may serve, given the other clusters of its lineage.
//!
//! A restored cluster has its predecessor's data and keys, so clients cannot tell the two apart, and a revocation at one is not
//! seen at the other. INVARIANT: of the clusters that find each other, at most one goes on serving.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::Context;
use serde::{Deserialize, Serialize};

use crate::durable_file;

/// A node's serving state. It is kept beside the log, so that it ends with the node's membership.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ServingState {
    Serving,
    /// The cluster was restored, and has not served yet.
    Restored,
    /// The cluster has met a rival, and waits for an operator's choice.
    #[serde(rename = "Held")]
    Suspended {
        /// The id of the other cluster.
        rival: String,
        /// Whether this cluster served before they met.
        has_served: bool,
    },
    /// A cluster that was restored from this one has served. That is final.
    Superseded {
        /// The id of the restored cluster.
        by: String,
    },
}

/// What a node tells its peers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Report {
    /// `None` while the node loads its state.
    #[serde(rename = "standing")]
    pub serving_state: Option<ServingState>,
    /// The ids of the clusters whose state its cluster took over.
    pub predecessors: Vec<String>,
    /// The number of its cluster's voters, if it knows that.
    pub voters: Option<usize>,
    /// Whether an operator has chosen its cluster.
    pub is_chosen: bool,
}

/// A node that has answered.
pub(crate) struct Member {
    pub cluster: String,
    pub node: u64,
    pub report: Report,
}

/// What a node knows when it decides.
pub(crate) struct Situation<'a> {
    pub cluster: &'a str,
    pub predecessors: &'a [String],
    /// Whether an operator has chosen this cluster.
    pub is_chosen: bool,
    pub members: &'a [Member],
    /// The number of nodes that there should be, and whether that many have answered.
    pub expected: usize,
    pub is_complete: bool,
}

impl ServingState {
    pub fn read(data_dir: &Path) -> anyhow::Result<Self> {
        let path = path(data_dir);
        let read = match std::fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Self::Serving),
            read => read.and_then(|json| Ok(serde_json::from_slice(&json)?)),
        };
        read.with_context(|| format!("cannot read `{}`", path.display()))
    }

    /// Stores it durably in a data folder.
    pub fn write(&self, data_dir: &Path) -> anyhow::Result<()> {
        let path = path(data_dir);
        let written = std::fs::create_dir_all(data_dir.join("log"));
        let written = written.and_then(|()| durable_file::replace(&path, &serde_json::to_vec(self)?));
        written.with_context(|| format!("cannot write `{}`", path.display()))
    }

    /// Returns why a node of `cluster` refuses to serve, and the remedy.
    pub(crate) fn refusal(&self, cluster: &str) -> Option<String> {
        match self {
            Self::Serving | Self::Restored => None,
            Self::Suspended { rival, .. } => Some(format!(
                "this node belongs to the restored cluster {cluster}, and has found another cluster, {rival}, among its peers: \
                 to keep this one, restart with `--keep-cluster {cluster}`, which the other must not have, and repeat the other's \
                 revocations; to keep the other, move this node's data folder aside"
            )),
            Self::Superseded { by } => Some(format!(
                "this node belongs to cluster {cluster}, and another cluster, {by}, was restored from it and has served: move \
                 this node's data folder aside, so that it joins that one, and keep it, because it may hold later changes"
            )),
        }
    }

    /// Returns the serving state after a survey of the peers.
    pub(crate) fn after(&self, situation: &Situation<'_>) -> Self {
        if matches!(self, Self::Superseded { .. }) {
            return self.clone();
        }
        if let Some(by) = situation.members.iter().find_map(|member| situation.superseding(member)) {
            return Self::Superseded { by };
        }
        let has_served = self.has_served();
        match situation.others().find(|other| situation.is_rival(other, has_served)) {
            Some(other) => Self::Suspended { rival: other.cluster.clone(), has_served },
            None if situation.is_chosen => Self::Serving,
            // A rival that is silent may only be cut off. Emptying its data folders is a choice.
            None if matches!(self, Self::Suspended { .. })
                && (!situation.is_complete || situation.others().next().is_some()) =>
            {
                self.clone()
            }
            None => Self::Serving,
        }
    }

    pub(crate) fn has_served(&self) -> bool {
        match self {
            Self::Serving | Self::Superseded { .. } => true,
            Self::Restored => false,
            Self::Suspended { has_served, .. } => *has_served,
        }
    }
}

impl Member {
    fn serving_state(&self) -> Option<&ServingState> {
        self.report.serving_state.as_ref()
    }

    fn predecessors(&self) -> &[String] {
        &self.report.predecessors
    }

    pub(crate) fn is_superseded(&self) -> bool {
        matches!(self.serving_state(), Some(ServingState::Superseded { .. }))
    }
}

impl Situation<'_> {
    /// Whether a node of another cluster may be about to supersede this one, or may have done so before its restart.
    pub(crate) fn is_undecided(&self) -> bool {
        self.others().any(|other| match other.serving_state() {
            None => true,
            Some(serving_state) => *serving_state == ServingState::Restored && self.is_successor(other),
        })
    }

    /// Whether a node of another cluster still serves, and will stop when it next asks its peers.
    pub(crate) fn is_contested(&self) -> bool {
        self.others().any(|other| other.serving_state() == Some(&ServingState::Serving))
    }

    /// Returns the nodes of other clusters that may still serve.
    fn others(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| member.cluster != self.cluster && !member.is_superseded())
    }

    fn is_successor(&self, member: &Member) -> bool {
        member.predecessors().iter().any(|earlier| earlier == self.cluster)
    }

    /// Returns the cluster that has taken this one's place, according to a member.
    fn superseding(&self, member: &Member) -> Option<String> {
        match member.serving_state()? {
            ServingState::Superseded { by } if member.cluster == self.cluster => Some(by.clone()),
            serving_state => (serving_state.has_served() && self.is_successor(member)).then(|| member.cluster.clone()),
        }
    }

    fn is_rival(&self, other: &Member, has_served: bool) -> bool {
        // Choosing two restores chooses neither. A predecessor's choice is from an earlier recovery.
        let is_chosen_too = other.report.is_chosen;
        if self.is_chosen && (!is_chosen_too || self.predecessors.contains(&other.cluster)) {
            return false;
        }
        if self.predecessors.contains(&other.cluster) {
            let nodes = || self.others().filter(|member| member.cluster == other.cluster);
            let voters = nodes().filter_map(|member| member.report.voters).min().unwrap_or(self.expected);
            return !has_served && nodes().map(|member| member.node).collect::<BTreeSet<_>>().len() > voters / 2;
        }
        let is_sibling = other.predecessors().iter().any(|earlier| self.predecessors.contains(earlier));
        !has_served || (is_sibling && other.serving_state().is_some_and(ServingState::has_served))
    }
}

fn path(data_dir: &Path) -> PathBuf {
    data_dir.join("log/STANDING")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A word is a cluster and a serving state. `b` and `c` were restored from `a`, and `x` is unrelated. `e` is an empty node, and `-`
    /// is silent.
    fn after(own: &str, peers: &str) -> char {
        let predecessors = |word: &str| Vec::from_iter(word.starts_with(['b', 'c']).then(|| "a".to_owned()));
        let serving_state = |word: &str| match &word[1..2] {
            "S" => Some(ServingState::Serving),
            "R" => Some(ServingState::Restored),
            "H" | "h" => Some(ServingState::Suspended { rival: "a".to_owned(), has_served: &word[1..2] == "H" }),
            "X" => Some(ServingState::Superseded { by: "b".to_owned() }),
            _ => None,
        };
        let member = |(word, node): (&str, u64)| {
            let report = Report {
                serving_state: serving_state(word),
                predecessors: predecessors(word),
                voters: None,
                is_chosen: word.ends_with('!'),
            };
            Member { cluster: word[..1].to_owned(), node, report }
        };
        let members: Vec<Member> = peers.split(' ').filter(|word| word.len() > 1).zip(1..).map(member).collect();
        let situation = Situation {
            cluster: &own[..1],
            predecessors: &predecessors(own),
            is_chosen: own.ends_with('!'),
            members: &members,
            expected: 3,
            is_complete: !peers.contains('-'),
        };
        match serving_state(own).unwrap().after(&situation) {
            ServingState::Serving => 'S',
            ServingState::Restored => 'R',
            ServingState::Suspended { .. } => 'H',
            ServingState::Superseded { .. } => 'X',
        }
    }

    #[test]
    fn at_most_one_cluster_of_a_lineage_goes_on() {
        for (own, peers, expected) in [
            ("bR", "e e", 'S'),
            ("bR", "aS -", 'S'),
            ("bR", "aS aS", 'H'),
            ("bR", "a? a?", 'H'),
            ("bR", "aX aX", 'S'),
            ("bR", "cR e", 'H'),
            ("bR", "xS e", 'H'),
            ("bR!", "aS aS", 'S'),
            ("bR!", "aS! aS!", 'S'),
            ("bR!", "cS e", 'S'),
            ("bR!", "cS! e", 'H'),
            ("bS!", "cS! e", 'H'),
            ("bS!", "ch! e", 'S'),
            ("bh", "- -", 'H'),
            ("bh", "aS e", 'H'),
            ("bh", "e e", 'S'),
            ("bS", "aS aS", 'S'),
            ("bS", "ch cR", 'S'),
            ("bS", "cS e", 'H'),
            ("bS", "cH e", 'H'),
            ("aS", "bR bh", 'S'),
            ("aS", "xS xS", 'S'),
            ("aS!", "bS aS", 'X'),
            ("aS", "aX -", 'X'),
            ("aX", "e e", 'X'),
        ] {
            assert_eq!(after(own, peers), expected, "{own} among {peers}");
        }
    }
}
