//! What a handler read in order to decide on a write.
//!
//! If it has changed by the time that the write is applied, the refusal is not recorded under the idempotency key, so the handler can
//! read again and retry.

use std::collections::BTreeSet;

use portcullis_model::{
    Grant, GrantFilter, GrantId, GrantState, Label, LockId, Object, PARENT, PermissionPattern, Revision, Right,
    RiskScore, RoleId, Subject, TenantId, TupleFilter, limit,
};
use serde::{Deserialize, Serialize};

use crate::command::relationships::schemaless::MEMBER;
use crate::elevation::effective_permissions;
use crate::idp::{Kind, Owner, ScimSettings};
use crate::invariant::administrators::{KEY_TYPE, is_key, key_of_secret};
use crate::invariant::custom_roles;
use crate::{Read, State, VERSION_SUPPORTED, old_rules};

/// The maximum number of members or scopes that are followed. Beyond it, an administrator is assumed to be among them.
const REACHED_MAX: usize = 10_000;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Observed {
    pub tenant: TenantId,
    pub fact: Fact,
}

/// Something that was read from the state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Fact {
    /// The revision at which a grant was last changed, or `None` if it does not exist.
    Grant(GrantId, Option<Revision>),
    ScimSettings(Option<ScimSettings>),
    Risk(Object, Option<RiskScore>),
    /// A lock on this target would suspend no administrator of the tenant.
    NoAdministrator(Subject),
    NoLock(LockId),
    /// A provisioned user is active, and no caller has deactivated any of these names itself.
    ActiveUser(Label, BTreeSet<Object>),
    /// A role has exactly these permissions, including inherited ones.
    Permissions(RoleId, BTreeSet<PermissionPattern>),
    /// The right `define_roles` covers these roles.
    CustomRoles(BTreeSet<RoleId>),
}

impl Observed {
    /// Returns whether the fact is true of the state.
    pub fn holds<S: State>(&self, state: &S) -> Read<bool> {
        self.holds_in(state, VERSION_SUPPORTED)
    }

    pub(crate) fn holds_in<S: State>(&self, state: &S, version: u32) -> Read<bool> {
        let tenant = &self.tenant;
        Ok(match &self.fact {
            Fact::Grant(id, modified) => state.grant(tenant, id)?.map(|grant| grant.modified) == *modified,
            Fact::ScimSettings(settings) => state.scim_settings(tenant)? == *settings,
            Fact::Risk(subject, score) => state.risk(tenant, subject)?.map(|risk| risk.score) == *score,
            Fact::NoAdministrator(target) => !suspends_administrator(state, version, tenant, target)?,
            Fact::NoLock(id) => state.lock(tenant, id)?.is_none(),
            Fact::Permissions(role, known) => effective_permissions(role, |role| state.role(tenant, role))? == *known,
            Fact::CustomRoles(roles) => custom_roles::are_independent(state, tenant, roles)?,
            Fact::ActiveUser(id, names) => {
                for name in names {
                    if Owner::of(state, tenant, name)? == Some(Owner::Caller) {
                        return Ok(false);
                    }
                }
                state.scim_entry(tenant, Kind::User, id)?.is_some_and(|user| user.is_active)
            }
        })
    }
}

/// Returns whether a lock on `target` in `tenant` may suspend a holder of `administer` over that tenant.
///
/// In other tenants, only a lock that names an administrator or its API key does. In `system`, so does one on its group or on the
/// scope of its rights.
fn suspends_administrator<S: State>(state: &S, version: u32, tenant: &TenantId, target: &Subject) -> Read<bool> {
    let system = TenantId::system();
    if *tenant != system && !matches!(target, Subject::Object(_)) {
        return Ok(false);
    }
    let scopes = [tenant, &system].map(|tenant| Subject::Object(Right::scope(tenant)));
    let Some(scopes) = reach(state, scopes.into(), PARENT)? else { return Ok(true) };
    let mut targets = BTreeSet::from([target.clone()]);
    if *tenant == system {
        if scopes.contains(target) {
            return Ok(true);
        }
        if matches!(target, Subject::Object(key) if key.object_type.as_str() == KEY_TYPE) {
            let secrets = GrantFilter { subject: Some(target.clone()), ..GrantFilter::default() };
            targets.extend(active(state, &secrets)?.into_iter().map(|secret| Subject::Object(secret.scope)));
        }
    }
    let administrators = reach(state, holders(state, scopes)?, MEMBER)?;
    let covered = reach(state, targets, MEMBER)?;
    let Some((administrators, covered)) = administrators.zip(covered) else { return Ok(true) };
    if version >= old_rules::ADMISSION && is_key(target) {
        for owner in &administrators {
            let Subject::Object(owner) = owner else { continue };
            let secrets = active(state, &GrantFilter { scope: Some(owner.clone()), ..GrantFilter::default() })?;
            if secrets
                .iter()
                .any(|secret| key_of_secret(&secret.subject).is_some_and(|key| Subject::Object(key) == *target))
            {
                return Ok(true);
            }
        }
    }
    let meets = |these: &BTreeSet<Subject>, those: &BTreeSet<Subject>| {
        these.iter().any(|one| {
            those.contains(one)
                || matches!(one, Subject::Object(one) if those.contains(&Subject::Wildcard(one.object_type.clone())))
        })
    };
    Ok(meets(&administrators, &covered) || meets(&covered, &administrators))
}

/// Returns the subjects of the grants that give `administer` on one of the scopes.
fn holders<S: State>(state: &S, scopes: BTreeSet<Subject>) -> Read<BTreeSet<Subject>> {
    let system = TenantId::system();
    let administers = |pattern: &PermissionPattern| {
        *pattern.object_type() == Right::object_type()
            && match pattern {
                PermissionPattern::One(one) => one.name.as_str() == Right::Administer.as_str(),
                PermissionPattern::All(_) => true,
            }
    };
    let mut holders = BTreeSet::new();
    for scope in scopes {
        let Subject::Object(scope) = scope else { continue };
        for grant in active(state, &GrantFilter { scope: Some(scope), ..GrantFilter::default() })? {
            if effective_permissions(&grant.role, |role| state.role(&system, role))?.iter().any(administers) {
                holders.insert(grant.subject);
            }
        }
    }
    Ok(holders)
}

fn active<S: State>(state: &S, filter: &GrantFilter) -> Read<Vec<Grant>> {
    let mut grants = state.live_grants(&TenantId::system(), filter, limit::ENDED_BY_FILTER_MAX)?;
    grants.retain(|grant| grant.state == GrantState::Active);
    Ok(grants)
}

/// Adds the members of usersets, or the parents of objects, in `system`, which has no schema. Returns `None` if there are too many.
fn reach<S: State>(state: &S, mut known: BTreeSet<Subject>, relation: &str) -> Read<Option<BTreeSet<Subject>>> {
    let mut ahead: Vec<Subject> = known.iter().cloned().collect();
    while let Some(subject) = ahead.pop() {
        let ((Subject::Userset { object, .. }, MEMBER) | (Subject::Object(object), PARENT)) = (subject, relation)
        else {
            continue;
        };
        let filter = TupleFilter {
            resource_type: Some(object.object_type),
            resource_key: Some(object.key),
            relation: relation.parse().ok(),
            ..TupleFilter::default()
        };
        let found = state.relationships(&TenantId::system(), &filter, REACHED_MAX + 1)?;
        ahead.extend(found.into_iter().map(|found| found.subject).filter(|next| known.insert(next.clone())));
        if known.len() > REACHED_MAX {
            return Ok(None);
        }
    }
    Ok(Some(known))
}
