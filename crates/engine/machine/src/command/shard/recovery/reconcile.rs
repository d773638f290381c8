//! The command with which the root takes over what shards have reported. [`plan`](super::plan) makes its decisions.
//!
//! A recovered root first adopts the newest directory (V2). Each round then ends with a [`Decision`], which changes
//! rights and owners, and lets restored shards serve.
//!
//! INVARIANT: a decision is planned outside the log, so it is refused if the rights or owners that it replaces have
//! changed since.

use std::collections::BTreeSet;

use portcullis_model::{GroupId, NodeId, Revision, Tenant, TenantId, TrustBundle};
use serde::{Deserialize, Serialize};

use super::{Recoveries, register};
use crate::command::{Context, Decided, DeleteTenant, Stop};
use crate::elevation::DeleteEntitlement;
use crate::shard::copy::Row;
use crate::shard::moves::ListedMove;
use crate::shard::{Phase, Placement, Put, Records, Refusal, Registration, Shard, live};
use crate::{Effect, Read, State, Touch, WriteSet, old_rules};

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
    Authorities(TrustBundle),
    /// This and the next two are the parts of a [`Decision`] under cluster version 10.
    Rights {
        head: Revision,
        position: Revision,
        rows: Vec<Row>,
    },
    Owners(Owners),
    Serve(Vec<(GroupId, Revision)>),
    Decision(Box<Decision>),
}

/// The outcome of one round of a recovery.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Decision {
    /// The root's head on which it is based.
    pub head: Revision,
    /// The new [`RootRecovery::known`] and [`RootRecovery::adopted`].
    pub known: Revision,
    pub adopted: Revision,
    /// The changes to `system`.
    pub rows: Vec<Row>,
    pub owners: Owners,
    /// The tenants whose rows the root deletes, and those that then start empty in it.
    pub dropped: BTreeSet<TenantId>,
    pub created: BTreeSet<TenantId>,
    pub recoveries: Recoveries,
    /// The incarnations that may serve now.
    pub serving: Vec<(GroupId, Revision)>,
}

/// The owners of tenants, and the shards that have reported them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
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

impl Reconcile {
    pub(crate) fn write_set(&self, _tenant: &TenantId) -> WriteSet {
        let mut write_set = WriteSet::default();
        match self {
            Self::Rights { rows, .. } => rows.iter().for_each(|row| row.declare(&mut write_set)),
            Self::Owners(Owners { assignments, .. }) => {
                write_set.may_remove.extend(assignments.iter().map(|it| Touch::Tenant(it.tenant.clone())));
            }
            Self::Decision(decision) => {
                decision.rows.iter().for_each(|row| row.declare(&mut write_set));
                write_set.may_remove.extend(decision.dropped.iter().cloned().map(Touch::Tenant));
                write_set.may_add.extend(decision.created.iter().cloned().map(Touch::Tenant));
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
                    // The operator may not have named a shard that is newer than the backup, and its report is needed
                    // too.
                    if shard.state == Phase::Serving && !recovery.lost.contains(&shard.name) {
                        recovery.running.insert(shard.name.clone());
                    }
                    effects.push(shard.clone().put());
                }
                if context.version >= old_rules::GENERATIONS {
                    // A shard that was deleted after the backup will never report.
                    let mut names = live(state)?;
                    names.retain(|own| shards.iter().all(|shard| shard.id != own.id));
                    names.extend(shards.iter().filter(|shard| !shard.is_deleted()).cloned());
                    let gone = shards.iter().filter(|shard| names.iter().all(|live| live.name != shard.name));
                    gone.for_each(|shard| recovery.give_up(&shard.name));
                }
                for node in nodes {
                    effects.extend(register(state, node)?);
                }
                effects.extend(retired.iter().copied().map(Effect::RetireNode));
                if *version > state.active_version()? {
                    effects.push(Effect::ActiveVersion(*version));
                }
            }
            Self::Authorities(trust) => effects.push(Effect::Trust(Box::new(trust.clone()))),
            Self::Rights { head, position, rows } => {
                if state.shard_head()? != Some(*head) || *position <= recovery.adopted {
                    return Err(Refusal::CopyOutOfStep.into());
                }
                write_rights(context, rows, &mut effects)?;
                recovery.adopted = *position;
            }
            Self::Owners(Owners { assignments, reported }) => {
                for assignment in assignments {
                    assignment.write_for_version_10(state, &mut effects)?;
                }
                // From version 11, only `shard delete` proposes this.
                if context.version >= old_rules::GENERATIONS {
                    for name in reported {
                        recovery.give_up(name);
                    }
                } else {
                    recovery.note_reported(reported);
                }
            }
            Self::Serve(incarnations) => effects = serve(state, incarnations)?,
            Self::Decision(decision) => {
                effects = decision.effects(context)?;
                recovery.known = decision.known;
                recovery.adopted = decision.adopted;
                recovery.note_reported(&decision.owners.reported);
            }
        }
        if recovery != before {
            effects.push(recovery.put());
        }
        Ok(((), effects))
    }

    pub(crate) fn blank_secrets(&mut self) {
        if let Self::Authorities(trust) = self {
            trust.authorities.iter_mut().for_each(|authority| authority.sealed_key.clear());
        }
    }
}

impl Decision {
    fn effects<S: State>(&self, context: &Context<'_, S>) -> Result<Vec<Effect>, Stop> {
        let state = context.state;
        // Only a recovered root decides about rights. Each assignment has a condition of its own.
        if !self.owners.reported.is_empty() && state.shard_head()?.unwrap_or_default() != self.head {
            return Err(Refusal::CopyOutOfStep.into());
        }
        let mut effects = Vec::new();
        if !self.rows.is_empty() {
            write_rights(context, &self.rows, &mut effects)?;
        }
        effects.extend(self.dropped.iter().cloned().map(Effect::DropTenant));
        for assignment in &self.owners.assignments {
            self.assign(context, assignment, &mut effects)?;
        }
        // No copy has entitlements. One whose role is gone was deleted first, and a new role of that name would revive it.
        for entitlement in state.entitlements(&TenantId::system())? {
            if self.rows.contains(&Row::Role(entitlement.policy.role, None)) {
                let ((), mut deleted) = DeleteEntitlement { id: entitlement.id }.decide(context)?;
                deleted.retain(|effect| matches!(effect, Effect::Elevation { .. }) && !effects.contains(effect));
                effects.extend(deleted);
            }
        }
        if self.recoveries != state.recoveries()? {
            effects.push(Effect::Shard(Put::Recoveries(Box::new(self.recoveries.clone()))));
        }
        effects.extend(serve(state, &self.serving)?);
        Ok(effects)
    }

    fn assign<S: State>(
        &self,
        context: &Context<'_, S>,
        assignment: &Assignment,
        effects: &mut Vec<Effect>,
    ) -> Result<(), Stop> {
        let Assignment { tenant, before, after } = assignment;
        effects.extend(assignment.listing(context.state)?);
        let generation = |ownership: &Ownership| ownership.owner.map(|(_, generation)| generation);
        if generation(before).is_some_and(|old| generation(after) != Some(old)) {
            // The rows end the rights. No copy has the entitlements and requests that could give new ones.
            let references = DeleteTenant { id: tenant.clone() }.remove_references(context)?;
            effects.extend(references.into_iter().filter(|effect| matches!(effect, Effect::Elevation { .. })));
        }
        let is_created = self.created.contains(tenant);
        if after.owner == before.owner && !is_created {
            return Ok(());
        }
        // A shard sees no placement in another, so this is what takes the tenant from it.
        effects.push(Effect::Shard(Put::NoPlacement(tenant.clone())));
        let Some((shard, generation)) = after.owner else { return Ok(()) };
        let has_rows = context.state.has_tenant(tenant)? && !self.dropped.contains(tenant);
        if is_created {
            effects.push(Effect::PutTenant(Tenant { id: tenant.clone(), created: generation }));
        } else if shard != GroupId::FIRST || !has_rows {
            // A placement in the root keeps the name and the generation of a tenant whose data a lost shard may have.
            effects.push(Effect::Shard(Put::Placement(Placement { tenant: tenant.clone(), shard, generation })));
        }
        Ok(())
    }
}

impl Assignment {
    /// Fails if the root lists something else by now. Returns the change to the tenant's move.
    pub(crate) fn listing<S: State>(&self, state: &S) -> Result<Option<Effect>, Stop> {
        if Ownership::read(state, &self.tenant)? != self.before {
            return Err(Refusal::CopyOutOfStep.into());
        }
        if self.after.listed == self.before.listed {
            return Ok(None);
        }
        Ok(self.after.listed.clone().map(|listed| Effect::Shard(Put::Move(Box::new(listed)))))
    }
}

impl Ownership {
    /// Returns what the root lists for a tenant.
    pub fn read<S: Records>(state: &S, tenant: &TenantId) -> Read<Self> {
        let listed = state.listed_move(tenant)?;
        let owner = match (state.placement(tenant)?, state.own_tenant(tenant)?) {
            (Some(placed), _) => Some((placed.shard, placed.generation)),
            (None, Some(own)) => {
                let arrived = state.arrival(tenant)?.and(listed.as_ref());
                Some((GroupId::FIRST, arrived.map_or(own.created, |listed| listed.tenant_move.generation)))
            }
            (None, None) => None,
        };
        Ok(Self { owner, listed })
    }
}

fn write_rights<S: State>(context: &Context<'_, S>, rows: &[Row], effects: &mut Vec<Effect>) -> Read<()> {
    for row in rows {
        row.write_right(context, effects)?;
    }
    effects.push(Effect::RightsReduced(context.revision));
    Ok(())
}

fn serve<S: State>(state: &S, incarnations: &[(GroupId, Revision)]) -> Read<Vec<Effect>> {
    let is_named = |shard: &Shard| incarnations.contains(&(shard.id, shard.incarnation));
    let shards = live(state)?.into_iter().filter(|shard| shard.state == Phase::Recovering);
    Ok(shards.filter(is_named).map(|shard| Shard { state: Phase::Serving, ..shard }.put()).collect())
}
