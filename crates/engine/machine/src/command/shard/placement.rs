//! The root's commands on the tenants of other shards.

use portcullis_model::{Revision, Tenant, TenantId};
use serde::{Deserialize, Serialize};

use super::{Placement, Put, named};
use crate::command::{Context, Decided, DeleteTenant, Stop};
use crate::{Effect, State, WriteSet};

/// Reserves a tenant's name for a shard, which creates the tenant when it copies the change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlaceTenant {
    pub id: TenantId,
    pub shard: String,
}

/// Frees the name of a tenant that its shard has deleted, and removes whatever gives rights over it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReleaseTenant {
    pub id: TenantId,
    pub generation: Revision,
}

impl PlaceTenant {
    #[expect(clippy::unused_self, reason = "every command has this method")]
    pub(crate) fn write_set(&self, _tenant: &TenantId) -> WriteSet {
        WriteSet::default()
    }

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided<Tenant>, Stop> {
        let Context { state, revision, .. } = *context;
        let shard = named(state, &self.shard)?;
        shard.require_serving()?;
        if state.has_tenant(&self.id)? || state.placement(&self.id)?.is_some() {
            return Err(crate::Refusal::TenantExists(self.id.clone()).into());
        }
        super::moves::require_not_moving(context, &self.id)?;
        let placement = Placement { tenant: self.id.clone(), shard: shard.id, generation: revision };
        Ok((Tenant { id: self.id.clone(), created: revision }, vec![Effect::Shard(Put::Placement(placement))]))
    }
}

impl ReleaseTenant {
    fn deletion(&self) -> DeleteTenant {
        DeleteTenant { id: self.id.clone() }
    }

    pub(crate) fn write_set(&self, tenant: &TenantId) -> WriteSet {
        self.deletion().write_set(tenant)
    }

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided, Stop> {
        // A repetition must spare a later tenant of the same name.
        if context.state.placement(&self.id)?.is_none_or(|placement| placement.generation != self.generation) {
            return Ok(((), Vec::new()));
        }
        // The root may be the source, and its fenced copy would pass for the owner.
        if context.version >= crate::old_rules::GENERATIONS
            && context.state.listed_move(&self.id)?.is_some_and(|listed| !listed.phase.is_finished())
        {
            return Err(super::Refusal::MoveUnfinished(self.id.clone()).into());
        }
        let mut effects = self.deletion().remove_rights(context)?;
        effects.push(Effect::Shard(Put::NoPlacement(self.id.clone())));
        Ok(((), effects))
    }
}
