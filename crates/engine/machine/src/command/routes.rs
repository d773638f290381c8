//! The command that changes a tenant's route rules.

use std::collections::{BTreeMap, BTreeSet};

use portcullis_model::{Route, RouteId, TenantId, limit};
use serde::{Deserialize, Serialize};

use crate::command::{Context, Decided, Stop};
use crate::{Effect, Refusal, State, Touch, WriteSet};

/// Writes and deletes route rules in one step.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteRoutes {
    /// The rules to create or replace. Their IDs differ from each other and from those in `delete`.
    pub put: Vec<Route>,
    /// The rules to delete, which must exist.
    pub delete: BTreeSet<RouteId>,
    /// Whether to also delete every rule that is not in `put`.
    pub replaces_all: bool,
}

impl WriteRoutes {
    /// Any change of the rules can both add and remove access, because one rule can hide another.
    #[expect(clippy::unused_self, reason = "every command has this method")]
    pub(crate) fn write_set(&self, tenant: &TenantId) -> WriteSet {
        let touch = Touch::Routes(tenant.clone());
        WriteSet { may_add: vec![touch.clone()], may_remove: vec![touch] }
    }

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided, Stop> {
        let stored = context.state.routes(context.tenant)?;
        let stored: BTreeMap<&RouteId, &Route> = stored.iter().map(|route| (route.id(), route)).collect();
        if let Some(id) = self.delete.iter().find(|id| !stored.contains_key(id)) {
            return Err(Refusal::RouteMissing(id.clone()).into());
        }
        let written: BTreeSet<&RouteId> = self.put.iter().map(Route::id).collect();
        let others = stored.values().copied().filter(|route| !written.contains(route.id()));
        let (deleted, kept): (Vec<&Route>, Vec<&Route>) =
            others.partition(|route| self.replaces_all || self.delete.contains(route.id()));
        let count = kept.len() + written.len();
        if count > limit::ROUTES_MAX.max(stored.len()) {
            return Err(Refusal::RoutesFull { max: limit::ROUTES_MAX as u64 }.into());
        }
        let mut claimed = BTreeMap::new();
        for route in kept.into_iter().chain(&self.put) {
            for claim in route.claims() {
                if let Some(other) = claimed.insert(claim, route.id())
                    && written.contains(route.id())
                {
                    return Err(Refusal::RouteConflict { id: route.id().clone(), other: other.clone() }.into());
                }
            }
        }
        let tenant = || context.tenant.clone();
        let deletions =
            deleted.into_iter().map(|route| Effect::DeleteRoute { tenant: tenant(), id: route.id().clone() });
        let changed = self.put.iter().filter(|route| stored.get(route.id()) != Some(route));
        let puts = changed.map(|route| Effect::PutRoute { tenant: tenant(), route: Box::new(route.clone()) });
        Ok(((), deletions.chain(puts).collect()))
    }
}
