//! Recovers a shard, or the root, into a cluster that keeps its id. `docs/internals/decisions/0013-shard-recovery.md` has the rules.
//!
//! [`AwaitShards`] and [`RecoverGroup`] are never proposed: they are applied to a data folder that no node has opened yet.

use std::collections::{BTreeMap, BTreeSet};

use portcullis_model::{ClusterId, GroupId, NodeId, Region, Revision, TenantId, Trust};
use serde::{Deserialize, Serialize};

use super::copy::Row;
use super::moves::{ListedMove, Stage};
use super::{Membership, Phase, Placement, Progress, Put, ROOT_NAME, Refusal, Registration, Shard, directory, live};
use crate::command::cluster::restore_cluster::restart_group;
use crate::command::{Context, Decided, Stop, Succession};
use crate::{Effect, Read, State, Touch, WriteSet};

/// Tells a recovered Raft group from its earlier members, whose logs may differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Incarnation {
    /// Its first revision, so a later one has a higher number.
    pub number: Revision,
    /// Takes the place of the cluster id in the names of its backups, which do not continue the earlier ones.
    pub series: ClusterId,
}

/// The last recovery of a root whose shards may know more than it does.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RootRecovery {
    /// The root may lack the changes after `known` and before `first`.
    pub known: Revision,
    pub first: Revision,
    /// The newest position that it has, from its own state or from a copy.
    pub adopted: Revision,
    /// The shards without whose reports it serves no call. The root's own name stands for the directories of other nodes.
    pub running: BTreeSet<String>,
    /// The shards without whose reports it serves only the tenants that cannot have moved.
    pub lost: BTreeSet<String>,
    /// Its earlier members, which must be able to connect in order to learn that they are superseded.
    pub former: BTreeSet<NodeId>,
}

/// Begins the recovery of a root.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AwaitShards {
    pub known: Revision,
    pub running: BTreeSet<String>,
    pub lost: BTreeSet<String>,
    /// The nodes to list outside the root. `None` if the cluster takes a new id, which none of its nodes survives.
    pub nodes: Option<Vec<Registration>>,
    pub former: BTreeSet<NodeId>,
}

/// Starts a new incarnation of a group, with a single member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecoverGroup {
    /// The running cluster, which may be a successor of the one that the state is from.
    pub cluster: ClusterId,
    pub node: NodeId,
    pub succession: Succession,
    pub series: ClusterId,
}

/// Lists a new incarnation of a shard, which serves nothing yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReclaimShard {
    pub id: GroupId,
    pub name: String,
    /// Used if the root has never listed the shard.
    pub regions: BTreeSet<Region>,
    pub node: NodeId,
    pub incarnation: Revision,
}

/// Takes what shards have reported into the root. Only its leader proposes it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reconcile {
    /// The differences to the newest directory.
    Directory {
        shards: Vec<Shard>,
        nodes: Vec<Registration>,
        retired: Vec<NodeId>,
        version: u32,
    },
    Authorities(Trust),
    /// The differences to the newest copy of `system`, as of the root's `head`.
    Rights {
        head: Revision,
        position: Revision,
        rows: Vec<Row>,
    },
    Owners(Owners),
    /// The incarnations that may serve now.
    Serve(Vec<(GroupId, Revision)>),
}

/// The owners of tenants, and the shards that have reported them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Owners {
    pub assignments: Vec<Assignment>,
    pub reported: BTreeSet<String>,
}

/// Replaces what the root lists for a tenant, unless that has changed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Assignment {
    pub tenant: TenantId,
    pub before: Ownership,
    pub after: Ownership,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ownership {
    /// The shard, which may be the root, and the tenant's generation.
    pub owner: Option<(GroupId, Revision)>,
    pub listed: Option<ListedMove>,
}

impl RootRecovery {
    pub fn is_pending(&self) -> bool {
        !self.running.is_empty() || !self.lost.is_empty()
    }

    /// Returns whether the root may lack a change, and has yet to hear from a shard.
    pub fn may_lack(&self, revision: Revision) -> bool {
        self.is_pending() && self.known < revision && revision < self.first
    }

    pub fn awaited(&self) -> Vec<String> {
        self.running.union(&self.lost).filter(|name| *name != ROOT_NAME).cloned().collect()
    }

    fn put(self) -> Effect {
        Effect::Shard(Put::Recovery(Box::new(self)))
    }
}

impl AwaitShards {
    #[expect(clippy::unused_self, reason = "every command has this method")]
    pub(crate) fn write_set(&self, _tenant: &TenantId) -> WriteSet {
        WriteSet::default()
    }

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided, Stop> {
        let state = context.state;
        self.running.union(&self.lost).try_for_each(|name| directory::check_name(name))?;
        let shards = live(state)?;
        let is_named = |shard: &Shard| self.running.contains(&shard.name) || self.lost.contains(&shard.name);
        if let Some(shard) = shards.iter().find(|shard| shard.state != Phase::Forming && !is_named(shard)) {
            return Err(Refusal::NotConfirmed(shard.name.clone()).into());
        }
        let mut effects = end_moves(state)?;
        for node in self.nodes.iter().flatten() {
            effects.extend(register(state, node)?);
        }
        for shard in shards.into_iter().filter(|_| self.nodes.is_none()) {
            let state = if is_named(&shard) { Phase::Recovering } else { Phase::Deleted };
            effects.push(Shard { state, ..shard.without_members() }.put());
        }
        let earlier = state.root_recovery()?.unwrap_or_default();
        let known = if earlier.is_pending() { earlier.known } else { self.known };
        let recovery = RootRecovery {
            known,
            first: context.revision,
            adopted: if earlier.is_pending() { earlier.adopted } else { known },
            running: self.running.iter().cloned().chain(self.nodes.as_ref().map(|_| ROOT_NAME.to_owned())).collect(),
            lost: self.lost.clone(),
            former: self.former.union(&earlier.former).copied().collect(),
        };
        effects.extend([recovery.put(), Effect::RightsReduced(context.revision)]);
        Ok(((), effects))
    }
}

impl RecoverGroup {
    #[expect(clippy::unused_self, reason = "every command has this method")]
    pub(crate) fn write_set(&self, _tenant: &TenantId) -> WriteSet {
        WriteSet::default()
    }

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided, Stop> {
        let state = context.state;
        let mut effects = restart_group(context, self.cluster, self.node, state.trust()?.authorities)?;
        let incarnation = Incarnation { number: self.succession.first, series: self.series };
        effects.push(Effect::Shard(Put::Incarnation(incarnation)));
        if let Some(progress) = state.shard_progress()? {
            effects.extend(end_moves(state)?);
            effects.push(Effect::Shard(Put::Progress(Progress { is_serving: false, ..progress })));
        }
        Ok(((), effects))
    }
}

impl ReclaimShard {
    #[expect(clippy::unused_self, reason = "every command has this method")]
    pub(crate) fn write_set(&self, _tenant: &TenantId) -> WriteSet {
        WriteSet::default()
    }

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided, Stop> {
        let state = context.state;
        directory::check_name(&self.name)?;
        directory::require_node(state, self.node)?;
        let all = state.shards()?;
        let mut effects = Vec::new();
        let before = match all.iter().find(|shard| shard.id == self.id) {
            Some(shard) if shard.is_deleted() || shard.name != self.name => {
                return Err(Refusal::Missing(self.name.clone()).into());
            }
            Some(shard) if shard.incarnation >= self.incarnation => return Ok(((), effects)),
            Some(shard) => shard.clone(),
            None => {
                // Only a root that was recovered can have forgotten a shard.
                let is_taken = all.iter().any(|shard| shard.name == self.name && !shard.is_deleted());
                let recovery = state.root_recovery()?.filter(|_| !is_taken && self.id != GroupId::FIRST);
                let mut recovery = recovery.ok_or_else(|| Refusal::Missing(self.name.clone()))?;
                recovery.lost.insert(self.name.clone());
                effects.push(recovery.put());
                Shard::new(self.id, self.name.clone(), self.regions.clone(), self.node)
            }
        };
        let shard = Shard {
            members: BTreeMap::from([(self.node, Membership::Voter)]),
            replacements: BTreeMap::new(),
            state: Phase::Recovering,
            incarnation: self.incarnation,
            former: before.former.iter().chain(before.members.keys()).copied().collect(),
            ..before
        };
        effects.push(shard.put());
        Ok(((), effects))
    }
}

impl Reconcile {
    pub(crate) fn write_set(&self, _tenant: &TenantId) -> WriteSet {
        let mut write_set = WriteSet::default();
        match self {
            Self::Rights { rows, .. } => rows.iter().for_each(|row| row.declare(&mut write_set)),
            Self::Owners(Owners { assignments, .. }) => {
                write_set.may_remove.extend(assignments.iter().map(|it| Touch::Tenant(it.tenant.clone())));
            }
            Self::Directory { .. } | Self::Authorities(_) | Self::Serve(_) => {}
        }
        write_set
    }

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided, Stop> {
        let state = context.state;
        let before = state.root_recovery()?.unwrap_or_default();
        let mut recovery = before.clone();
        let mut effects = Vec::new();
        match self {
            Self::Directory { shards, nodes, retired, version } => {
                for shard in shards {
                    if shard.state == Phase::Serving && !recovery.lost.contains(&shard.name) {
                        recovery.running.insert(shard.name.clone());
                    }
                    effects.push(shard.clone().put());
                }
                for node in nodes {
                    effects.extend(register(state, node)?);
                }
                effects.extend(retired.iter().copied().map(Effect::RetireNode));
                effects.extend((*version > state.active_version()?).then_some(Effect::ActiveVersion(*version)));
            }
            Self::Authorities(trust) => effects.push(Effect::Trust(Box::new(trust.clone()))),
            Self::Rights { head, position, rows } => {
                if state.shard_head()? != Some(*head) || *position <= recovery.adopted {
                    return Err(Refusal::CopyOutOfStep.into());
                }
                for row in rows {
                    row.write_right(context, &mut effects)?;
                }
                effects.push(Effect::RightsReduced(context.revision));
                recovery.adopted = *position;
            }
            Self::Owners(Owners { assignments, reported }) => {
                for assignment in assignments {
                    assignment.write(state, &mut effects)?;
                }
                recovery.running.retain(|name| !reported.contains(name));
                recovery.lost.retain(|name| !reported.contains(name));
            }
            Self::Serve(incarnations) => {
                let is_named = |shard: &Shard| incarnations.contains(&(shard.id, shard.incarnation));
                let shards = live(state)?.into_iter().filter(|shard| shard.state == Phase::Recovering);
                effects.extend(shards.filter(is_named).map(|shard| Shard { state: Phase::Serving, ..shard }.put()));
            }
        }
        effects.extend((recovery != before).then(|| recovery.put()));
        Ok(((), effects))
    }

    pub(crate) fn blank_secrets(&mut self) {
        if let Self::Authorities(trust) = self {
            trust.authorities.iter_mut().for_each(|authority| authority.sealed_key.clear());
        }
    }
}

impl Assignment {
    fn write<S: State>(&self, state: &S, effects: &mut Vec<Effect>) -> Result<(), Stop> {
        let Self { tenant, before, after } = self;
        if Ownership::read(state, tenant)? != *before {
            return Err(Refusal::CopyOutOfStep.into());
        }
        let listed = after.listed.clone().filter(|_| after.listed != before.listed);
        effects.extend(listed.map(|listed| Effect::Shard(Put::Move(Box::new(listed)))));
        if after.owner == before.owner {
            return Ok(());
        }
        // A shard sees no placement in another, so this is what takes the tenant from it.
        effects.push(Effect::Shard(Put::NoPlacement(tenant.clone())));
        if let Some((shard, generation)) = after.owner.filter(|(shard, _)| *shard != GroupId::FIRST) {
            effects.push(Effect::Shard(Put::Placement(Placement { tenant: tenant.clone(), shard, generation })));
        }
        let stays = after.owner.is_some_and(|(shard, _)| shard == GroupId::FIRST)
            || state.transit(tenant)?.is_some_and(|transit| transit.stage.is_held());
        effects.extend((!stays && state.has_tenant(tenant)?).then(|| Effect::DropTenant(tenant.clone())));
        Ok(())
    }
}

impl Ownership {
    /// Returns what the root lists for a tenant.
    pub fn read<S: State>(state: &S, tenant: &TenantId) -> Read<Self> {
        let listed = state.listed_move(tenant)?;
        let owner = match (state.placement(tenant)?, state.tenant(tenant)?) {
            (Some(placed), _) => Some((placed.shard, placed.generation)),
            (None, Some(own)) => {
                let arrived = state.arrival(tenant)?.and(listed.as_ref());
                Some((GroupId::FIRST, arrived.map_or(own.created, |listed| listed.of.generation)))
            }
            (None, None) => None,
        };
        Ok(Self { owner, listed })
    }
}

/// Fails while a shard may yet report tenants or shards that the root does not know.
pub(super) fn require_recovered<S: State>(state: &S) -> Result<(), Stop> {
    match state.root_recovery()?.filter(RootRecovery::is_pending) {
        Some(recovery) => Err(Refusal::AwaitsShards(recovery.awaited()).into()),
        None => Ok(()),
    }
}

/// The other party may have gone on since this state, so only the root can say who owns these tenants.
fn end_moves<S: State>(state: &S) -> Read<Vec<Effect>> {
    let mut effects = Vec::new();
    for transit in state.transits()?.into_iter().filter(|transit| !transit.stage.is_finished()) {
        effects.extend(matches!(transit.stage, Stage::Arriving(_)).then(|| transit.of.deletion()));
        effects.push(transit.of.at(if transit.stage == Stage::Arrived { Stage::Settled } else { Stage::Cancelled }));
    }
    Ok(effects)
}

fn register<S: State>(state: &S, node: &Registration) -> Read<Vec<Effect>> {
    let admission = (!state.is_admitted(node.node)?).then_some(Effect::AdmitNode(node.node));
    Ok(admission.into_iter().chain([Effect::Shard(Put::Node(Box::new(node.clone())))]).collect())
}
