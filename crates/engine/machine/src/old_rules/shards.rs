//! Blocks and recoveries in cluster version 10.

use portcullis_model::{GroupId, Lock, LockId, Object};
use sha2::{Digest, Sha256};

use crate::command::{Context, Stop};
use crate::shard::block::ID_PREFIX;
use crate::shard::recovery::Assignment;
use crate::shard::{Placement, Put};
use crate::{Effect, Read, State};

/// Returns the id of a caller's block, and the block if it exists.
pub(crate) fn block<S: State>(context: &Context<'_, S>, caller: &Object) -> Read<(LockId, Vec<Lock>)> {
    let id = block_id(caller);
    let existing = Vec::from_iter(context.state.lock(context.tenant, &id)?);
    Ok((id, existing))
}

pub(crate) fn block_id(caller: &Object) -> LockId {
    let digest = Sha256::digest(caller.to_string());
    let number = digest.iter().take(16).fold(0, |number: u128, byte| number << 8 | u128::from(*byte));
    format!("{ID_PREFIX}{number:032x}").parse().expect("INVARIANT: the id matches the grammar")
}

impl Assignment {
    pub(crate) fn write_for_version_10<S: State>(&self, state: &S, effects: &mut Vec<Effect>) -> Result<(), Stop> {
        let Self { tenant, before, after } = self;
        effects.extend(self.listing(state)?);
        if after.owner == before.owner {
            return Ok(());
        }
        effects.push(Effect::Shard(Put::NoPlacement(tenant.clone())));
        if let Some((shard, generation)) = after.owner.filter(|(shard, _)| *shard != GroupId::FIRST) {
            effects.push(Effect::Shard(Put::Placement(Placement { tenant: tenant.clone(), shard, generation })));
        }
        let stays = after.owner.is_some_and(|(shard, _)| shard == GroupId::FIRST)
            || state.transit(tenant)?.is_some_and(|transit| transit.stage.is_held());
        if !stays && state.has_tenant(tenant)? {
            effects.push(Effect::DropTenant(tenant.clone()));
        }
        Ok(())
    }
}
