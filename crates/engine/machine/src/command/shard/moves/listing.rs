//! The root's commands on its list of moves.
//!
//! A move goes from `Copying`, possibly through `Cancelling`, either to `Cancelled` or through `Releasing` to `Done`.
//!
//! INVARIANT: a tenant has at most one unfinished move.

use portcullis_model::{GrantFilter, GroupId, Object, Revision, TenantId};
use serde::{Deserialize, Serialize};

use super::{ListedMove, Move, MovePhase};
use crate::command::{Context, Decided, Stop, revoke};
use crate::shard::recovery::{Ownership, require_decided};
use crate::shard::{Placement, Put, ROOT_NAME, Refusal, Shard, live, named, relayed_tenant};
use crate::{Effect, State, Touch, WriteSet};

/// Lists a move. It changes nothing if the tenant is in that shard or on its way there.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StartMove {
    pub tenant: TenantId,
    pub to: String,
}

/// Gives a move its next phase. It changes nothing if the move is past that.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdvanceMove {
    pub tenant: TenantId,
    pub id: Revision,
    pub phase: MovePhase,
}

impl StartMove {
    #[expect(clippy::unused_self, reason = "every command has this method")]
    pub(crate) fn write_set(&self, tenant: &TenantId) -> WriteSet {
        WriteSet { may_add: Vec::new(), may_remove: vec![Touch::Grants(tenant.clone(), GrantFilter::default())] }
    }

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided, Stop> {
        let Context { state, revision, .. } = *context;
        let tenant = self.tenant.clone();
        if tenant == TenantId::system() || tenant == TenantId::default_tenant() {
            return Err(Refusal::Immovable(tenant).into());
        }
        let to = if self.to == ROOT_NAME {
            GroupId::FIRST
        } else {
            let shard = named(state, &self.to)?;
            shard.require_serving()?;
            shard.id
        };
        require_decided(state, &tenant)?;
        let Ownership { owner, listed: last } = Ownership::read(state, &tenant)?;
        match last.as_ref().filter(|listed| !listed.phase.is_finished()) {
            Some(ListedMove { tenant_move, phase }) if tenant_move.to == to && *phase != MovePhase::Cancelling => {
                return Ok(((), Vec::new()));
            }
            Some(_) => return Err(Refusal::MoveUnfinished(tenant).into()),
            None => {}
        }
        let (from, generation) = owner.ok_or_else(|| crate::Refusal::TenantMissing(tenant.clone()))?;
        live(state)?.iter().filter(|shard| shard.id == from).try_for_each(Shard::require_serving)?;
        if from == to {
            return Ok(((), Vec::new()));
        }
        let mut effects = revoke_void_relays(context, &tenant, generation)?;
        let tenant_move = Move { tenant, id: revision, generation, from, to };
        effects.push(Effect::Shard(Put::Move(Box::new(ListedMove { tenant_move, phase: MovePhase::Copying }))));
        Ok(((), effects))
    }
}

/// A relay's grant is void if it is older than its tenant. After a move their revisions cannot be compared, so every live one counts.
fn revoke_void_relays<S: State>(
    context: &Context<'_, S>,
    tenant: &TenantId,
    generation: Revision,
) -> Result<Vec<Effect>, Stop> {
    let is_relay = |scope: &Object| relayed_tenant(scope).as_ref() == Some(tenant);
    let mut grants = context.state.live_grants(context.tenant, &GrantFilter::default(), usize::MAX)?;
    grants.retain(|grant| grant.created < generation && is_relay(&grant.scope));
    Ok(revoke(context, grants).1)
}

impl AdvanceMove {
    #[expect(clippy::unused_self, reason = "every command has this method")]
    pub(crate) fn write_set(&self, _tenant: &TenantId) -> WriteSet {
        WriteSet::default()
    }

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided, Stop> {
        use MovePhase::{Cancelled, Cancelling, Copying, Done, Releasing};
        let is_next = |listed: &ListedMove| {
            listed.tenant_move.id == self.id
                && matches!(
                    (listed.phase, self.phase),
                    (Copying, Cancelling) | (Copying | Cancelling, Cancelled | Releasing) | (Releasing, Done)
                )
        };
        let Some(ListedMove { tenant_move, .. }) = context.state.listed_move(&self.tenant)?.filter(is_next) else {
            return Ok(((), Vec::new()));
        };
        let Move { tenant, generation, to: shard, .. } = tenant_move.clone();
        // The root lists the new owner only after the takeover. Its own tenants have no placement.
        let placed = (self.phase == Releasing).then(|| {
            if shard == GroupId::FIRST {
                Put::NoPlacement(tenant)
            } else {
                Put::Placement(Placement { tenant, shard, generation })
            }
        });
        let puts = [Put::Move(Box::new(ListedMove { tenant_move, phase: self.phase }))].into_iter().chain(placed);
        Ok(((), puts.map(Effect::Shard).collect()))
    }
}
