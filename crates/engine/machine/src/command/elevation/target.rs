//! Targets: the outside systems to which a broker mirrors grants, and each grant's progress there.
//!
//! INVARIANT: a grant without a [`Mirror`] is not in the target. A broker records [`Progress::Adding`] before it changes the
//! target, and that is recorded only for an active grant. So once a grant has ended and has no mirror, it never gets there.

use std::collections::{BTreeMap, BTreeSet};

use portcullis_model::{Grant, GrantId, GrantState, Label, Object, RoleId, TenantId, Timestamp};
use serde::{Deserialize, Serialize};

use super::{Put, locked};
use crate::command::{Context, Decided, Stop};
use crate::{Effect, State, WriteSet};

/// An outside system to which a broker mirrors grants.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Target {
    pub id: Label,
    /// The roles and exact scopes of the grants that are mirrored.
    pub selectors: BTreeSet<(RoleId, Object)>,
    /// Why the broker cannot keep it up to date.
    pub error: Option<String>,
    /// When the selectors or the error last changed.
    pub changed_at: Timestamp,
}

/// A grant that may be present in a target.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mirror {
    pub target: Label,
    pub grant: GrantId,
    pub progress: Progress,
}

/// The progress of a grant in a target.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Progress {
    /// The broker is about to add it.
    Adding,
    /// It is usable.
    Added,
    /// It could not be added, for this reason.
    Failed(String),
}

/// Records a broker's report. The outcome lists the grants whose progress was recorded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportTarget {
    /// The target, which is created if it does not exist.
    pub id: Label,
    pub selectors: BTreeSet<(RoleId, Object)>,
    pub error: Option<String>,
    /// The progress of grants; `None` for those that were removed.
    pub grants: BTreeMap<GrantId, Option<Progress>>,
}

/// Deletes a target, if it exists. The outcome lists the grants that may be left in it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteTarget {
    pub id: Label,
}

impl Target {
    /// Returns whether the target mirrors a grant.
    pub fn selects(&self, grant: &Grant) -> bool {
        self.selectors.contains(&(grant.role.clone(), grant.scope.clone()))
    }
}

impl ReportTarget {
    #[expect(clippy::unused_self, reason = "every step has this method")]
    pub(super) fn write_set(&self, _tenant: &TenantId) -> WriteSet {
        WriteSet::default()
    }

    pub(super) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided<Vec<GrantId>>, Stop> {
        let Context { state, tenant, clock, .. } = context;
        let Self { id, selectors, error, grants } = self;
        let mut recorded = Vec::new();
        let mut puts = Vec::new();
        if state.target(tenant, id)?.is_none_or(|old| old.selectors != *selectors || old.error != *error) {
            let id = id.clone();
            let selectors = selectors.clone();
            let error = error.clone();
            puts.push(Put::Target(Box::new(Target { id, selectors, error, changed_at: clock.reading })));
        }
        for (grant, progress) in grants {
            let Some(found) = state.grant(tenant, grant)? else { continue };
            if *progress == Some(Progress::Adding) && !is_in_effect(context, &found)? {
                continue;
            }
            recorded.push(grant.clone());
            if state.mirror(tenant, id, grant)?.map(|old| old.progress) != *progress {
                let target = id.clone();
                let grant = grant.clone();
                puts.push(match progress.clone() {
                    Some(progress) => Put::Mirror(Box::new(Mirror { target, grant, progress })),
                    None => Put::NoMirror(target, grant),
                });
            }
        }
        Ok((recorded, effects(tenant, puts)))
    }
}

impl DeleteTarget {
    #[expect(clippy::unused_self, reason = "every step has this method")]
    pub(super) fn write_set(&self, _tenant: &TenantId) -> WriteSet {
        WriteSet::default()
    }

    pub(super) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided<Vec<GrantId>>, Stop> {
        let Context { state, tenant, .. } = context;
        let left: Vec<GrantId> = state.mirrors(tenant, &self.id)?.into_iter().map(|mirror| mirror.grant).collect();
        let mut puts: Vec<Put> = left.iter().map(|grant| Put::NoMirror(self.id.clone(), grant.clone())).collect();
        puts.extend(state.target(tenant, &self.id)?.map(|target| Put::NoTarget(target.id)));
        Ok((left, effects(tenant, puts)))
    }
}

fn is_in_effect<S: State>(context: &Context<'_, S>, grant: &Grant) -> Result<bool, Stop> {
    if grant.state != GrantState::Active {
        return Ok(false);
    }
    match locked::check_holder_and_scope(context, &grant.subject, &grant.scope) {
        Ok(()) => Ok(true),
        Err(Stop::Refused(_)) => Ok(false),
        Err(unreadable) => Err(unreadable),
    }
}

fn effects(tenant: &TenantId, puts: Vec<Put>) -> Vec<Effect> {
    puts.into_iter().map(|put| Effect::Elevation { tenant: tenant.clone(), put }).collect()
}
