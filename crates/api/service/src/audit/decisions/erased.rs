//! Masks erased names in the answer to a query.
//!
//! Each member knows the erasures that it has applied itself. The node that answers joins their lists, so it does not matter which
//! member was down during an erasure, or has joined since.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use portcullis_decisions::Recorded;
use portcullis_decisions::query::{Reply, Request};
use portcullis_machine::erasure::Erasure;
use portcullis_model::{NodeId, Object, Revision};
use portcullis_node::{ErasureCount, Node, erased_digest};

use super::members::ask;
use crate::Error;

#[derive(Default)]
pub(super) struct ErasedNames {
    /// The latest erasure that no member knows, or 0. All later ones are in `completed`.
    pub(super) unknown: Revision,
    /// By digest, the last revision at which a name was erased. A later use of the name is another person.
    completed: BTreeMap<String, Revision>,
    /// The last erasure at the last refresh.
    latest: Revision,
    unfinished: BTreeSet<Object>,
    count: Option<ErasureCount>,
}

impl ErasedNames {
    /// Learns of every erasure that this node has published.
    pub(super) async fn refresh(&mut self, node: &Node, members: &[NodeId]) -> Result<(), Error> {
        loop {
            let count = Some(node.history().erasure_count());
            if std::mem::replace(&mut self.count, count) == count {
                return Ok(());
            }
            let (unfinished, latest) = node.history().erasure_progress()?;
            self.unfinished = unfinished.into_iter().collect();
            if latest == self.latest {
                return Ok(());
            }
            let reached = self.follow(node, members, latest).await;
            if reached != self.latest {
                self.unknown = reached;
            }
            self.latest = latest;
        }
    }

    /// Follows the chain of erasures back to those that are known already, and returns the first that it did not pass.
    async fn follow(&mut self, node: &Node, members: &[NodeId], mut upto: Revision) -> Revision {
        while upto > self.latest {
            let request = Request::Erasures { upto };
            let replies = join_all(members.iter().map(|member| ask(node, *member, &request))).await;
            let lists = replies
                .into_iter()
                .filter_map(|reply| if let Some(Reply::Erasures(list)) = reply { Some(list) } else { None });
            let mut known: BTreeMap<_, _> = lists.flatten().map(|erasure| (erasure.revision, erasure)).collect();
            if !known.contains_key(&upto) {
                break;
            }
            while upto > self.latest
                && let Some(erasure) = known.remove(&upto)
            {
                let last = self.completed.entry(erasure.digest).or_default();
                *last = upto.max(*last);
                upto = erasure.previous.min(Revision(upto.0 - 1));
            }
        }
        upto
    }

    pub(super) fn mask(&self, recorded: &mut Recorded) {
        if self.completed.is_empty() && self.unfinished.is_empty() {
            return;
        }
        let Recorded { subject, resource, caller, on_behalf_of, revision, .. } = recorded;
        for name in [subject, resource, caller].into_iter().chain(on_behalf_of) {
            let end = name.find('#').unwrap_or(name.len());
            let Ok(object) = name[..end].parse::<Object>() else { continue };
            let is_erased = self.completed.get(&erased_digest(&object)).is_some_and(|erased| *revision < erased.0);
            if is_erased || self.unfinished.contains(&object) {
                name.replace_range(..end, &Erasure::masking(object).stand_in().to_string());
            }
        }
    }
}
