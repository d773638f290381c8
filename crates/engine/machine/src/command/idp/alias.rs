//! The other names of provisioned users.
//!
//! A user's object never changes, but after a rename its tokens and new grants use another name. Each such name is recorded, and is
//! deactivated and offboarded with the user.
//!
//! INVARIANT: an alias has one owner, and is never the object of a user.
//!
//! INVARIANT: a deactivated alias keeps its owner until it is offboarded or an administrator lifts the deactivation. It may have
//! grants, which another user would inherit or destroy.

use std::collections::BTreeSet;

use portcullis_model::{Label, Object, Subject, TenantId};
use serde::{Deserialize, Serialize};

use super::{Kind, Lookup, Provision, Put};
use crate::command::{Context, Decided, Stop};
use crate::{Effect, Read, State, WriteSet};

/// Another name of a user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alias {
    pub object: Object,
    /// The SCIM ID of the user. An erasure or a restore may have deleted that user.
    pub user: Label,
}

/// Like [`Provision`], and gives the user's aliases the same state as the user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProvisionWithAliases {
    /// The change of the user.
    pub user: Provision,
    /// The names to record and to deactivate or reactivate. Those that another user holds are skipped.
    pub aliases: BTreeSet<Object>,
}

impl ProvisionWithAliases {
    pub(super) fn write_set(&self, tenant: &TenantId) -> WriteSet {
        let mut write_set = self.user.write_set(tenant);
        for alias in &self.aliases {
            self.user.declare_activity(&mut write_set, tenant, alias);
        }
        write_set
    }

    pub(super) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided, Stop> {
        let Context { state, tenant, .. } = *context;
        let (outcome, mut effects) = self.user.decide(context)?;
        for object in self.aliases.iter().filter(|object| **object != self.user.object) {
            let old = state.scim_alias(tenant, object)?;
            if old.as_ref().is_none_or(|old| old.user != self.user.id) {
                let is_retained = old.is_some() && self.is_retained(context, object)?;
                if is_retained || state.scim_id(tenant, Kind::User, &Lookup::Object(object.clone()))?.is_some() {
                    continue;
                }
                effects.push(
                    Put::ScimAlias(Alias { object: object.clone(), user: self.user.id.clone() }).in_tenant(tenant),
                );
            }
            effects.extend(self.user.activity(context, object)?);
        }
        Ok((outcome, effects))
    }

    /// Returns whether another user's alias stays with that user. A locked one does, so that its lock is not taken for this user's,
    /// unless this user has to deactivate it.
    fn is_retained<S: State>(&self, context: &Context<'_, S>, alias: &Object) -> Read<bool> {
        let Context { state, tenant, .. } = *context;
        let target = Subject::Object(alias.clone());
        Ok(state.deactivation(tenant, alias)?.is_some()
            || self.user.is_active && state.locks(tenant)?.on(&target).next().is_some())
    }
}

/// Returns the effect that frees the alias of an inactive user when an administrator lifts its deactivation.
pub(super) fn release<S: State>(context: &Context<'_, S>, subject: &Object) -> Read<Option<Effect>> {
    let Context { state, tenant, .. } = *context;
    let Some(alias) = state.scim_alias(tenant, subject)? else { return Ok(None) };
    let is_active = state.scim_entry(tenant, Kind::User, &alias.user)?.is_some_and(|user| user.is_active);
    Ok((!is_active).then(|| Put::NoScimAlias(alias).in_tenant(tenant)))
}
