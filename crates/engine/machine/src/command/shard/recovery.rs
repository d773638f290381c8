//! Recovers a shard, or the root, into a cluster that keeps its id.
//!
//! 1. An offline command applies [`RecoverGroup`] to the restored state, and for the root also [`AwaitShards`]. These two are never
//!    proposed.
//! 2. A restored shard asks the root to list it with [`ReclaimShard`], and serves nothing yet.
//! 3. The root's leader collects the shards' [`Report`]s, has a [`Round`] plan the outcome, and proposes it as [`Reconcile`].
//! 4. The shards copy the outcome with `system`. That drops, creates or withholds their tenants, and lets them serve.
//!
//! A tenant is its name and its *generation*, the root's revision that created it. A shard is its name and its id.
//!
//! A restored cluster keeps its old nodes out by taking a new id, which a single shard cannot do. A shard's backup is
//! also older than what the other shards know, and a tenant's name in it may have been given to another customer since.
//!
//! # Rules
//!
//! `tests/shard-model` checks these rules on the state machine.
//!
//! * V1. A recovered group has a higher [`Incarnation`], which every message between nodes names. A replica that learns
//!   of a later one stops for good, so that an old majority cannot go on serving. The group serves nothing until the
//!   root has decided and has supplied a dump.
//! * V2. A recovered root first adopts the newest directory. It serves no tenant that can move until every shard has
//!   reported, because its copy may be of a tenant that has left.
//! * V3. A recovered root takes the newest copy of `system`, and repeats its own later changes on it. Where neither of
//!   two versions includes the other, the removals of both hold, so that no revocation is undone.
//! * V4. That copy says which generations survive. A right stays only if some copy has it together with the surviving
//!   generation of each tenant that it names. Otherwise a new customer could read the previous one's data.
//! * V5. A tenant goes to the shard that serves it, or else to the one that held it last, and every other copy is
//!   dropped. While a shard that may have a newer copy has not reported, the tenant is *disputed*, and the restored
//!   shards *withhold* it.
//! * V6. A recovery ends the moves in its own state, and a destination discards what it was copying from a restored
//!   source. Only then does a fenced source resume, or both parties could own the tenant.
//! * V7. Every shard learns which revisions each recovery has lost, and which tenants have returned to an older copy.
//!   Otherwise it would accept the token of a lost revocation.
//!
//! Copies from cluster version 10 have the generations only of their own shard's tenants, so V4 ends more rights.

mod evidence;
mod plan;
mod reconcile;

use std::collections::{BTreeMap, BTreeSet};

use portcullis_model::{ClusterId, GroupId, NodeId, Region, Revision, TenantId};
use serde::{Deserialize, Serialize};

pub use evidence::{Claim, CopyRank, Directory, Gap, Recoveries, Report, Rollback, TenantCopy, directory};
pub use plan::{Evidence, Fork, Loss, Plan, Round};
pub use reconcile::{Assignment, Decision, Owners, Ownership, Reconcile};

use super::directory::{check_name, require_node};
use super::moves::Stage;
use super::{Membership, Phase, Progress, Put, ROOT_NAME, Refusal, Registration, Shard, live};
use crate::command::cluster::restore_cluster::restart_group;
use crate::command::{Context, Decided, Stop, Succession};
use crate::{Effect, Read, State, WriteSet, old_rules};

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

    /// Returns whether it had finished, and only waits for a shard that the operator had not named.
    pub fn is_late(&self) -> bool {
        self.adopted >= self.first
    }

    /// Returns whether a backup of a shard that the root does not know may take the place of one that it lists under that name.
    pub fn may_replace(&self, listed: &Shard, later: GroupId) -> bool {
        let is_restored = listed.state == Phase::Recovering && !listed.members.is_empty();
        self.lost.contains(&listed.name) && listed.id < later && !is_restored
    }

    fn note_reported(&mut self, shards: &BTreeSet<String>) {
        self.running.retain(|name| !shards.contains(name));
        self.lost.retain(|name| !shards.contains(name));
    }

    /// Stops waiting for a lost shard. The root's own name keeps the recovery pending until a last round has decided without it.
    pub(super) fn give_up(&mut self, name: &str) {
        if self.lost.remove(name) && self.lost.is_empty() {
            self.lost.insert(ROOT_NAME.to_owned());
        }
    }

    pub(super) fn put(self) -> Effect {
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
        self.running.union(&self.lost).try_for_each(|name| check_name(name))?;
        let shards = live(state)?;
        let is_named = |shard: &Shard| self.running.contains(&shard.name) || self.lost.contains(&shard.name);
        if let Some(shard) = shards.iter().find(|shard| shard.state != Phase::Forming && !is_named(shard)) {
            return Err(Refusal::NotConfirmed(shard.name.clone()).into());
        }
        let mut effects = end_moves(state)?;
        for node in self.nodes.iter().flatten() {
            effects.extend(register(state, node)?);
        }
        // No node survives a new cluster id, so every shard loses its members.
        if self.nodes.is_none() {
            for shard in shards {
                let state = if is_named(&shard) { Phase::Recovering } else { Phase::Deleted };
                effects.push(Shard { state, ..shard.without_members() }.put());
            }
        }
        // A state from the middle of an earlier recovery still lacks what that one lacked.
        let earlier = state.root_recovery()?.unwrap_or_default();
        let continues = earlier.is_pending() && !(context.version >= old_rules::GENERATIONS && earlier.is_late());
        let known = if continues { earlier.known } else { self.known };
        let recovery = RootRecovery {
            known,
            first: context.revision,
            adopted: if continues { earlier.adopted } else { known },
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
        // V1 and V6. In the root, `AwaitShards` has already ended the moves and stopped the serving.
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
        check_name(&self.name)?;
        require_node(state, self.node)?;
        let all = state.shards()?;
        let mut effects = Vec::new();
        let before = match all.iter().find(|shard| shard.id == self.id) {
            Some(shard) if shard.is_deleted() || shard.name != self.name => {
                return Err(Refusal::Missing(self.name.clone()).into());
            }
            // The shard repeats its request until it sees itself listed.
            Some(shard) if shard.incarnation >= self.incarnation => return Ok(((), effects)),
            Some(shard) => shard.clone(),
            None => {
                // Only a root that was recovered can have forgotten a shard.
                let recovery = if self.id == GroupId::FIRST { None } else { state.root_recovery()? };
                let mut recovery = recovery.ok_or_else(|| Refusal::Missing(self.name.clone()))?;
                let knows_generations = context.version >= old_rules::GENERATIONS;
                if let Some(earlier) = all.iter().find(|shard| shard.name == self.name && !shard.is_deleted()) {
                    // That one was deleted before this one was created.
                    if !(knows_generations && recovery.may_replace(earlier, self.id)) {
                        return Err(Refusal::Missing(self.name.clone()).into());
                    }
                    effects.push(Shard { state: Phase::Deleted, ..earlier.clone().without_members() }.put());
                }
                // The root has served since, so nothing that this shard has copied is newer.
                if knows_generations && !recovery.is_pending() {
                    recovery.adopted = recovery.first;
                }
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

/// Fails while a shard may yet report tenants or shards that the root does not know.
pub(super) fn require_recovered<S: State>(state: &S) -> Result<(), Stop> {
    match state.root_recovery()?.filter(RootRecovery::is_pending) {
        Some(recovery) => Err(Refusal::AwaitsShards(recovery.awaited()).into()),
        None => Ok(()),
    }
}

/// Fails while a recovery has not decided who owns a tenant.
pub(super) fn require_decided<S: State>(state: &S, tenant: &TenantId) -> Result<(), Stop> {
    if state.recoveries()?.disputes.contains_key(tenant) {
        return Err(Refusal::Disputed(tenant.clone()).into());
    }
    require_recovered(state)
}

/// The other party may have gone on since this state, so only the root can say who owns these tenants.
fn end_moves<S: State>(state: &S) -> Read<Vec<Effect>> {
    let mut effects = Vec::new();
    for transit in state.transits()?.into_iter().filter(|transit| !transit.stage.is_finished()) {
        if matches!(transit.stage, Stage::Arriving(_)) {
            effects.push(transit.tenant_move.deletion());
        }
        let last_stage = if transit.stage == Stage::Arrived { Stage::Settled } else { Stage::Cancelled };
        effects.push(transit.tenant_move.at(last_stage));
    }
    Ok(effects)
}

fn register<S: State>(state: &S, node: &Registration) -> Read<Vec<Effect>> {
    let admission = (!state.is_admitted(node.node)?).then_some(Effect::AdmitNode(node.node));
    Ok(admission.into_iter().chain([Effect::Shard(Put::Node(Box::new(node.clone())))]).collect())
}
