//! The root's commands on shards and nodes. Each may be repeated, because it is one step of a longer operation.

use std::collections::BTreeSet;

use portcullis_model::{GroupId, NodeId, Region, TenantId};
use serde::{Deserialize, Serialize};

use super::{Membership, Phase, Put, ROOT_NAME, Refusal, Registration, Shard, live, named};
use crate::command::{Context, Decided, Stop};
use crate::{Effect, State, WriteSet};

const SHARDS_MAX: usize = 1_000;
const NAME_BYTES_MAX: usize = 63;

/// Records the addresses of an admitted node that is no member of the root.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegisterNode(pub Registration);

/// Lists a new shard, which is forming.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateShard {
    pub name: String,
    pub regions: BTreeSet<Region>,
    pub voters: BTreeSet<NodeId>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeShard {
    /// The shard's id, so that a late step does not change a later shard of the same name.
    pub id: GroupId,
    pub name: String,
    pub change: ShardChange,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ShardChange {
    /// Its Raft group has all of its first members.
    Formed,
    AddNode(NodeId, Membership),
    /// The node has left the shard's Raft group.
    RemoveNode(NodeId),
    Delete,
    /// Adds the second node as a learner, to take the place of the first.
    Replace(NodeId, NodeId),
}

impl RegisterNode {
    #[expect(clippy::unused_self, reason = "every command has this method")]
    pub(crate) fn write_set(&self, _tenant: &TenantId) -> WriteSet {
        WriteSet::default()
    }

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided, Stop> {
        require_node(context.state, self.0.node)?;
        Ok(((), vec![Effect::Shard(Put::Node(Box::new(self.0.clone())))]))
    }
}

impl CreateShard {
    #[expect(clippy::unused_self, reason = "every command has this method")]
    pub(crate) fn write_set(&self, _tenant: &TenantId) -> WriteSet {
        WriteSet::default()
    }

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided, Stop> {
        let state = context.state;
        check_name(&self.name)?;
        super::recovery::require_recovered(state)?;
        // A copy has no schema. Only a cluster version from before authentication could write one.
        if state.schema(context.tenant)?.is_some() {
            return Err(crate::Refusal::SchemaOfSystem.into());
        }
        let others = live(state)?;
        if let Some(same) = others.iter().find(|shard| shard.name == self.name) {
            let is_repeated = same.regions == self.regions && same.members.keys().eq(&self.voters);
            return if is_repeated { Ok(((), Vec::new())) } else { Err(Refusal::Exists(self.name.clone()).into()) };
        }
        // The founder is the first leader, so this spreads the leaders of shards that share nodes.
        let led_by = |node: &&NodeId| others.iter().filter(|shard| shard.founder == **node).count();
        let founder = *self.voters.iter().min_by_key(led_by).ok_or(Refusal::NoVoter)?;
        self.voters.iter().try_for_each(|node| require_node(state, *node))?;
        let last = state.shards()?.last().map_or(GroupId::FIRST, |shard| shard.id);
        let id = match next_id(context, last) {
            Some(id) if others.len() < SHARDS_MAX => id,
            Some(_) | None => return Err(Refusal::TooMany { max: SHARDS_MAX as u64 }.into()),
        };
        let members = self.voters.iter().map(|node| (*node, Membership::Voter)).collect();
        let shard = Shard { members, ..Shard::new(id, self.name.clone(), self.regions.clone(), founder) };
        // A node that has not seen the shard would not wait for it, so it must authorize its writes again.
        Ok(((), vec![shard.put(), Effect::RightsReduced(context.revision)]))
    }
}

impl ChangeShard {
    #[expect(clippy::unused_self, reason = "every command has this method")]
    pub(crate) fn write_set(&self, _tenant: &TenantId) -> WriteSet {
        WriteSet::default()
    }

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided, Stop> {
        let state = context.state;
        let name = || self.name.clone();
        if context.version < crate::old_rules::SHARD_BY_ID && named(state, &self.name)?.id != self.id {
            return Err(Refusal::Missing(name()).into());
        }
        let listed = state.listed_shard(self.id)?.filter(|shard| !shard.is_deleted() && shard.name == self.name);
        let before = listed.ok_or_else(|| Refusal::Missing(name()))?;
        let mut shard = before.clone();
        let mut effects = Vec::new();
        match self.change {
            ShardChange::Formed if shard.state == Phase::Forming => shard.state = Phase::Serving,
            ShardChange::Formed => shard.require_serving()?,
            ShardChange::AddNode(..) | ShardChange::RemoveNode(_) | ShardChange::Replace(..)
                if let Err(refusal) = shard.require_serving() =>
            {
                return Err(refusal.into());
            }
            ShardChange::AddNode(node, _) | ShardChange::Replace(_, node) if shard.removed.contains(&node) => {
                return Err(Refusal::NodeRemoved { node, shard: name() }.into());
            }
            ShardChange::AddNode(node, membership) => {
                require_node(state, node)?;
                // Raft has no demotion, so a voter stays one.
                let current = shard.members.entry(node).or_insert(membership);
                if membership == Membership::Voter {
                    *current = membership;
                }
            }
            ShardChange::Replace(old, new) => {
                require_node(state, new)?;
                if shard.members.contains_key(&old) && old != new {
                    shard.members.entry(new).or_insert(Membership::Learner);
                    shard.replacements.insert(old, new);
                }
            }
            ShardChange::RemoveNode(node) => {
                shard.replacements.retain(|old, new| *old != node && *new != node);
                shard.removed.extend(shard.members.remove(&node).map(|_| node));
                if !shard.members.values().any(|membership| *membership == Membership::Voter) {
                    return Err(Refusal::NoVoter.into());
                }
            }
            ShardChange::Delete => {
                if let Some(placement) = state.placements()?.into_iter().find(|placed| placed.shard == shard.id) {
                    return Err(Refusal::NotEmpty { shard: name(), tenant: placement.tenant }.into());
                }
                let mut moves = state.listed_moves()?.into_iter().filter(|listed| !listed.phase.is_finished());
                if let Some(listed) =
                    moves.find(|listed| [listed.tenant_move.from, listed.tenant_move.to].contains(&shard.id))
                {
                    return Err(Refusal::MoveUnfinished(listed.tenant_move.tenant).into());
                }
                // A shard that has yet to report may have tenants that the root does not know.
                if shard.state != Phase::Forming && !shard.members.is_empty() {
                    super::recovery::require_recovered(state)?;
                }
                // It may have the only copy.
                if let Some(tenant) = state.recoveries()?.withheld_by(shard.id).next()
                    && shard.state == Phase::Serving
                {
                    return Err(Refusal::Disputed(tenant.clone()).into());
                }
                if let Some(mut recovery) = state.root_recovery()?
                    && context.version >= crate::old_rules::GENERATIONS
                    && recovery.lost.contains(&shard.name)
                {
                    recovery.give_up(&shard.name);
                    effects.push(recovery.put());
                }
                shard = Shard { state: Phase::Deleted, ..shard.without_members() };
            }
        }
        if shard != before {
            effects.push(shard.put());
        }
        Ok(((), effects))
    }
}

/// A restored root may have forgotten shards, whose tokens and backups must not be taken for those of a new one. Its revisions are
/// the Unix time in microseconds, so the time in seconds is an id that no earlier shard had.
fn next_id<S>(context: &Context<'_, S>, last: GroupId) -> Option<GroupId> {
    const RESTORED_REVISION_MIN: u64 = 1 << 40;
    let is_restored = context.version >= crate::old_rules::GENERATIONS && context.revision.0 >= RESTORED_REVISION_MIN;
    let lowest = if is_restored { u32::try_from(context.revision.0 / 1_000_000).unwrap_or_default() } else { 0 };
    Some(GroupId(last.0.checked_add(1)?.max(lowest)))
}

pub(super) fn require_node<S: State>(state: &S, node: NodeId) -> Result<(), Stop> {
    if state.is_admitted(node)? && !state.is_retired(node)? { Ok(()) } else { Err(Refusal::NodeUnknown(node).into()) }
}

/// Names appear in headers, metric labels and the origin of an audit log.
pub(super) fn check_name(name: &str) -> Result<(), Refusal> {
    let is_valid = name != ROOT_NAME
        && name.len() <= NAME_BYTES_MAX
        && name.starts_with(|first: char| first.is_ascii_lowercase())
        && name.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-');
    if is_valid { Ok(()) } else { Err(Refusal::NameInvalid(name.chars().take(2 * NAME_BYTES_MAX).collect())) }
}
