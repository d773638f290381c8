//! Models configuration changes, and the lease bounds that a new leader must assume (R8, R10).

use std::collections::BTreeSet;

use portcullis_lease::{AssumedBounds, Configuration, Fault, LeaseBounds, Parameters, Roster, Wait};

use crate::node::{Entry, EntryKind, Node};
use crate::slice::parameters;
use crate::state::NOW;
use crate::step::Rules;

impl Rules<'_> {
    /// Returns the configuration as of `index` in a node's log.
    pub(crate) fn configuration(&self, node: &Node, index: u64) -> Configuration {
        let entries = (1..=index).zip(&node.log);
        entries.fold(self.slice.configuration(), |before, (index, entry)| self.configured(&before, index, entry))
    }

    fn configured(&self, before: &Configuration, index: u64, entry: &Entry) -> Configuration {
        let roster = before.roster().clone();
        match entry.what {
            EntryKind::Length(length) => before.changed(parameters(length), roster, index),
            EntryKind::Remove(node) => {
                let rest = roster.of(self.slice.node_ids()).into_iter().filter(|id| *id != node).collect();
                before.changed(before.parameters(), Roster::Only(rest), index)
            }
            // An unsettled change may lie between this entry and the change that it settles.
            EntryKind::Settled(changed_at)
                if changed_at == before.changed_at() || self.fault == Some(Fault::SettledForLater) =>
            {
                before.settled()
            }
            EntryKind::Nothing | EntryKind::Key(_) | EntryKind::Settled(_) | EntryKind::Voters(_) => before.clone(),
        }
    }

    /// Adopts the configuration that a node has applied and, on a leader, passes it to the lease rules.
    pub(crate) fn configure(&self, node: &mut Node) {
        let before = self.configuration(node, node.configured);
        node.configured = node.applied;
        let configuration = self.configuration(node, node.configured);
        let granted = self.granted_by(node);
        let Some(leads) = &mut node.leads else { return };
        let has_changed = configuration != before;
        if has_changed || leads.grants_less {
            leads.grants_less = granted != configuration.parameters();
            leads.rules.configured(granted);
        }
        if has_changed {
            leads.rules.rostered(configuration.roster().of(self.slice.node_ids()));
            leads.settles = configuration.settles_after().map(|after| Wait::new(&NOW, after));
        }
    }

    /// Whether a node's applied index matters while it is a follower.
    pub(crate) fn applies(&self, id: usize) -> bool {
        let is_voter = !self.slice.changes.is_empty() && id < self.slice.voters;
        self.slice.readers.contains(&id) || (is_voter && !self.slice.behind)
    }

    /// Whether a leader may propose that its applied configuration is settled, and has not yet done so.
    pub(crate) fn may_settle(&self, node: &Node) -> bool {
        let wait = node.leads.as_ref().and_then(|leads| leads.settles);
        let is_over = wait.is_some_and(|wait| wait.is_over(&NOW) || self.fault == Some(Fault::SettledEarly));
        let settled = self.settled(node);
        is_over && !node.log.iter().any(|entry| entry.what == settled)
    }

    /// Returns the entry that settles a leader's applied configuration.
    pub(crate) fn settled(&self, node: &Node) -> EntryKind {
        EntryKind::Settled(self.configuration(node, node.configured).changed_at())
    }

    /// Returns bounds on the leases that may remain when a node becomes leader.
    pub(crate) fn fenced_terms(&self, node: &Node) -> LeaseBounds {
        self.assumed_bounds(node, self.fault != Some(Fault::FenceIgnoresLog)).terms()
    }

    /// Returns the parameters with which a node grants leases as leader.
    pub(crate) fn granted_by(&self, node: &Node) -> Parameters {
        let applied = self.configuration(node, node.configured).parameters();
        self.assumed_bounds(node, self.fault != Some(Fault::GrantByApplied)).granted_by(applied)
    }

    /// Returns the bounds that a leader must assume, from its applied state and, except in a mutant, every later entry.
    fn assumed_bounds(&self, node: &Node, with_log: bool) -> AssumedBounds {
        let applied = self.configuration(node, node.configured);
        let is_lowered_at_once = self.fault == Some(Fault::LoweredAtOnce);
        let applied = if is_lowered_at_once { applied.settled().assumed_bounds() } else { applied.assumed_bounds() };
        if !with_log {
            return applied;
        }
        let later = node.log.iter().skip(node.configured as usize);
        later.fold(applied, |assumed_bounds, entry| match entry.what {
            EntryKind::Length(length) => assumed_bounds.with_change(Some(length), None),
            EntryKind::Nothing
            | EntryKind::Key(_)
            | EntryKind::Remove(_)
            | EntryKind::Settled(_)
            | EntryKind::Voters(_) => assumed_bounds,
        })
    }

    /// Returns the nodes that may hold leases of an older epoch when a node becomes leader: all that were ever on the
    /// roster.
    pub(crate) fn holding(&self, node: &Node) -> BTreeSet<u64> {
        let mut holding: BTreeSet<u64> = self.slice.holders.iter().map(|id| *id as u64).collect();
        let is_removed = |id: u64| node.log.iter().any(|entry| entry.what == EntryKind::Remove(id));
        if self.fault == Some(Fault::FenceForgetsHolders) {
            holding.clear();
        }
        if self.fault == Some(Fault::FenceForgetsRemoved) {
            holding.retain(|id| !is_removed(*id));
        }
        &holding | &self.slice.voter_ids()
    }
}
