//! Declared write sets: what a command may change, computed without reading any state.
//!
//! A reader must know which decisions a pending command may change. It cannot run the command, because the state that
//! it will be applied to is not yet known. Each command therefore declares, from its own content, what it may add and
//! remove. Declaring too much makes readers wait. Declaring too little would make them wrong, so `apply` refuses a
//! command whose effects do not lie within the declared set.

use std::collections::BTreeSet;
use std::sync::Arc;

use portcullis_model::{
    Grant, GrantFilter, GrantId, LockId, LockTarget, Object, Relationship, RoleId, Subject, TenantId, TupleFilter,
};

use crate::openfga::Put;
use crate::{Effect, inert_effect};

mod exact;

/// A command's declared write set. Locks are inverted: deleting a lock adds access, and creating one removes it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WriteSet {
    /// What the command may add.
    pub may_add: Vec<Touch>,
    /// What the command may remove.
    pub may_remove: Vec<Touch>,
}

/// An item, or a set of items, that a command may change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Touch {
    Tenant(TenantId),
    /// A role: every check that reads it.
    Role(TenantId, RoleId),
    /// A grant by its id alone.
    Grant(TenantId, GrantId),
    /// A grant with all the fields that checks read.
    WholeGrant {
        tenant: TenantId,
        id: GrantId,
        subject: Subject,
        role: RoleId,
        scope: Object,
    },
    /// Every grant that matches.
    Grants(TenantId, GrantFilter),
    Relationship(TenantId, Relationship),
    /// A relationship that the command may create, but never replaces.
    NewRelationship(TenantId, Relationship),
    /// Every relationship that matches.
    Relationships(TenantId, TupleFilter),
    /// The schema: every check of the tenant.
    Schema(TenantId),
    /// A store's next model, with the text of its schema.
    Model(TenantId, Arc<str>),
    /// A lock by its id alone.
    Lock(TenantId, LockId),
    /// A lock with all the fields that checks read.
    WholeLock {
        tenant: TenantId,
        id: LockId,
        target: LockTarget,
    },
    /// A subject's risk score: every condition that reads it.
    Risk(TenantId, Object),
    /// A subject's deactivation: every check of that subject. Inverted, like a lock.
    Deactivation(TenantId, Object),
    /// A caller's not-before time, in `system`: its tokens, certificates and sessions.
    NotBefore(TenantId, Object),
    /// Every grant under a strict entitlement.
    StrictGrants(TenantId),
    /// The route rules: every decision for a gateway.
    Routes(TenantId),
    /// Every grant to a userset of this object.
    UsersetGrants(TenantId, Object),
    /// Every grant that was made under an entitlement. All of them have an end.
    RequestedGrants(TenantId),
}

/// The holders of grants under strict entitlements that a removal may affect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum StrictHolders<'a> {
    None,
    One(&'a Object),
    /// Any holder in the tenant.
    All,
}

impl Touch {
    pub fn tenant(&self) -> &TenantId {
        match self {
            Self::Tenant(tenant)
            | Self::Role(tenant, _)
            | Self::Grant(tenant, _)
            | Self::WholeGrant { tenant, .. }
            | Self::Grants(tenant, _)
            | Self::Relationship(tenant, _)
            | Self::Relationships(tenant, _)
            | Self::NewRelationship(tenant, _)
            | Self::Schema(tenant)
            | Self::Model(tenant, _)
            | Self::Routes(tenant)
            | Self::StrictGrants(tenant)
            | Self::RequestedGrants(tenant)
            | Self::UsersetGrants(tenant, _)
            | Self::Lock(tenant, _)
            | Self::Risk(tenant, _)
            | Self::NotBefore(tenant, _)
            | Self::Deactivation(tenant, _)
            | Self::WholeLock { tenant, .. } => tenant,
        }
    }

    /// Returns the holders whose grants under strict entitlements may end if this item is removed. Removing a relationship can take
    /// its subject, or the members of its subject, out of an eligible group.
    pub fn strict_holders(&self) -> StrictHolders<'_> {
        match self {
            Self::Relationship(_, Relationship { subject: Subject::Object(holder), .. }) => StrictHolders::One(holder),
            Self::Tenant(_) | Self::Relationship(..) | Self::Relationships(..) | Self::StrictGrants(_) => {
                StrictHolders::All
            }
            Self::Role(..)
            | Self::Grant(..)
            | Self::WholeGrant { .. }
            | Self::Grants(..)
            | Self::UsersetGrants(..)
            | Self::RequestedGrants(_)
            | Self::NewRelationship(..)
            | Self::Schema(_)
            | Self::Model(..)
            | Self::Lock(..)
            | Self::WholeLock { .. }
            | Self::Risk(..)
            | Self::NotBefore(..)
            | Self::Deactivation(..)
            | Self::Routes(_) => StrictHolders::None,
        }
    }

    fn covers_grant(&self, owner: &TenantId, grant: &Grant) -> bool {
        match self {
            Self::Tenant(tenant) | Self::StrictGrants(tenant) => tenant == owner,
            Self::RequestedGrants(tenant) => tenant == owner && grant.window.end.is_some(),
            Self::Grant(tenant, id) => tenant == owner && *id == grant.id,
            Self::WholeGrant { tenant, id, subject, role, scope } => {
                tenant == owner
                    && *id == grant.id
                    && *subject == grant.subject
                    && *role == grant.role
                    && *scope == grant.scope
            }
            Self::Grants(tenant, filter) => tenant == owner && filter.matches(grant),
            Self::UsersetGrants(tenant, of) => {
                tenant == owner && matches!(&grant.subject, Subject::Userset { object, .. } if object == of)
            }
            Self::Role(..)
            | Self::Relationship(..)
            | Self::Relationships(..)
            | Self::NewRelationship(..)
            | Self::Schema(_)
            | Self::Model(..)
            | Self::Lock(..)
            | Self::Deactivation(..)
            | Self::Routes(_)
            | Self::Risk(..)
            | Self::NotBefore(..)
            | Self::WholeLock { .. } => false,
        }
    }

    fn covers_relationship(&self, owner: &TenantId, changed: &Relationship) -> bool {
        self.covers_tenant(owner)
            || matches!(self, Self::Relationship(tenant, relationship) | Self::NewRelationship(tenant, relationship) if tenant == owner && relationship == changed)
            || matches!(self, Self::Relationships(tenant, filter) if tenant == owner && filter.matches(changed))
    }

    fn covers_role(&self, owner: &TenantId, changed: &RoleId) -> bool {
        self.covers_tenant(owner) || matches!(self, Self::Role(tenant, role) if tenant == owner && role == changed)
    }

    fn covers_lock(&self, owner: &TenantId, changed: &LockId, on: &LockTarget) -> bool {
        self.covers_tenant(owner)
            || matches!(self, Self::Lock(tenant, id) if tenant == owner && id == changed)
            || matches!(self, Self::WholeLock { tenant, id, target } if tenant == owner && id == changed && target == on)
    }

    fn covers_risk(&self, owner: &TenantId, of: &Object) -> bool {
        self.covers_tenant(owner) || matches!(self, Self::Risk(tenant, subject) if tenant == owner && subject == of)
    }

    fn covers_not_before(&self, of: &Object) -> bool {
        let system = TenantId::system();
        self.covers_tenant(&system)
            || matches!(self, Self::NotBefore(tenant, subject) if *tenant == system && subject == of)
    }

    fn covers_deactivation(&self, owner: &TenantId, of: &Object) -> bool {
        matches!(self, Self::Deactivation(tenant, subject) if tenant == owner && subject == of)
    }

    fn covers_schema(&self, owner: &TenantId) -> bool {
        matches!(self, Self::Schema(tenant) | Self::Model(tenant, _) | Self::Tenant(tenant) if tenant == owner)
    }

    fn covers_tenant(&self, target: &TenantId) -> bool {
        matches!(self, Self::Tenant(tenant) if tenant == target)
    }
}

/// The declared items, with a cursor after the last match. Effects come in declaration order, and a command may have
/// thousands.
struct Declared<'a> {
    touches: &'a [Touch],
    next: usize,
}

impl Declared<'_> {
    fn any(&mut self, covers: impl Fn(&Touch) -> bool) -> bool {
        let (before, after) = self.touches.split_at(self.next);
        let found = after.iter().chain(before).position(covers);
        if let Some(found) = found {
            self.next = (self.next + found + 1) % self.touches.len();
        }
        found.is_some()
    }
}

impl WriteSet {
    /// Returns whether an effect was declared. Effects that no decision depends on need no declaration.
    pub fn covers(&self, effect: &Effect) -> bool {
        self.first_not_covered(std::slice::from_ref(effect)).is_none()
    }

    /// Returns the holders whose grants under strict entitlements the command may end.
    pub fn strict_holders(&self, tenant: &TenantId) -> BTreeSet<StrictHolders<'_>> {
        self.may_remove.iter().filter(|touch| touch.tenant() == tenant).map(Touch::strict_holders).collect()
    }

    /// Returns the first undeclared effect.
    pub fn first_not_covered<'a>(&self, effects: &'a [Effect]) -> Option<&'a Effect> {
        let mut adds = Declared { touches: &self.may_add, next: 0 };
        let mut removes = Declared { touches: &self.may_remove, next: 0 };
        effects.iter().find(|effect| !is_declared(effect, &mut adds, &mut removes))
    }
}

fn is_declared<'a>(effect: &Effect, adds: &mut Declared<'a>, removes: &mut Declared<'a>) -> bool {
    match effect {
        Effect::PutTenant(tenant) => adds.any(|touch| touch.covers_tenant(&tenant.id)),
        Effect::DropTenant(tenant) => removes.any(|touch| touch.covers_tenant(tenant)),
        Effect::PutRole { tenant, role } => {
            let is_new = role.created == role.modified;
            adds.any(|touch| touch.covers_role(tenant, &role.id))
                && (is_new || removes.any(|touch| touch.covers_role(tenant, &role.id)))
        }
        Effect::DeleteRole { tenant, role } => removes.any(|touch| touch.covers_role(tenant, role)),
        Effect::PutGrant { tenant, grant } => {
            let declared = if grant.state.gives() { adds } else { removes };
            declared.any(|touch| touch.covers_grant(tenant, grant))
        }
        Effect::PutRelationship { tenant, relationship } => {
            adds.any(|touch| touch.covers_relationship(tenant, relationship))
        }
        // A marked relationship is between a stored and a deleted one, and a pending removal stands for both.
        Effect::PutTuple { tenant, tuple } => {
            let covers = |touch: &Touch| touch.covers_relationship(tenant, &tuple.relationship);
            adds.any(covers) || (tuple.qualifier.is_kept() && removes.any(covers))
        }
        Effect::PutSchema { tenant, .. } => {
            adds.any(|touch| touch.covers_schema(tenant)) && removes.any(|touch| touch.covers_schema(tenant))
        }
        Effect::OpenFga { tenant, put: Put::Store(_) | Put::Model(_) } => adds.any(|touch| touch.covers_schema(tenant)),
        Effect::DeleteRelationship { tenant, relationship } => {
            removes.any(|touch| touch.covers_relationship(tenant, relationship))
        }
        Effect::PutLock { tenant, lock } => removes.any(|touch| touch.covers_lock(tenant, &lock.id, &lock.target)),
        Effect::DeleteLock { tenant, id, target } => adds.any(|touch| touch.covers_lock(tenant, id, target)),
        Effect::PutDeactivation { tenant, deactivation } => {
            removes.any(|touch| touch.covers_deactivation(tenant, &deactivation.subject))
        }
        Effect::DeleteDeactivation { tenant, subject } => adds.any(|touch| touch.covers_deactivation(tenant, subject)),
        Effect::PutRoute { tenant, .. } | Effect::DeleteRoute { tenant, .. } => {
            let covers = |touch: &Touch| matches!(touch, Touch::Routes(of) | Touch::Tenant(of) if of == tenant);
            adds.any(covers) && removes.any(covers)
        }
        Effect::PutNotBefore { subject, .. } => removes.any(|touch| touch.covers_not_before(subject)),
        Effect::PutRisk { tenant, risk } => changes_risk(tenant, &risk.subject, adds, removes),
        Effect::DeleteRisk { tenant, subject } => changes_risk(tenant, subject, adds, removes),
        Effect::EraseSubject { .. }
        | Effect::Trust(_)
        | Effect::Import { .. }
        | Effect::Idp { .. }
        | Effect::OpenFga { put: Put::Assertions(_), .. }
        | Effect::Move { .. }
        | Effect::PutQuotas { .. }
        | Effect::Elevation { .. }
        | Effect::Webhook { .. }
        | inert_effect!() => true,
    }
}

/// Returns whether a risk score change was declared in both directions, since conditions may then add or remove access.
fn changes_risk<'a>(tenant: &TenantId, subject: &Object, adds: &mut Declared<'a>, removes: &mut Declared<'a>) -> bool {
    let covers = |declared: &mut Declared<'a>| declared.any(|touch| touch.covers_risk(tenant, subject));
    covers(adds) && covers(removes)
}
