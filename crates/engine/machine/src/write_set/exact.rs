//! The write set of a command whose effects are known.
//!
//! A declaration such as "any grant of the tenant" makes every check wait until the command is applied. That is harmless for a
//! millisecond, but not behind another tenant's long command.

use portcullis_model::{Grant, GrantFilter, Revision, TenantId};

use super::{Touch, WriteSet};
use crate::{Effect, elevation, inert_effect, openfga, shard};

impl WriteSet {
    /// Returns whether the command's effects may be much narrower than this declaration.
    pub fn is_coarse(&self) -> bool {
        let is_set = |touch: &Touch| {
            matches!(
                touch,
                Touch::Tenant(_)
                    | Touch::Schema(_)
                    | Touch::Grants(..)
                    | Touch::StrictGrants(_)
                    | Touch::RequestedGrants(_)
                    | Touch::UsersetGrants(..)
                    | Touch::Relationships(..)
            )
        };
        self.may_add.iter().chain(&self.may_remove).any(is_set)
    }

    /// Returns what the effects of the change at `revision` touch, or `None` if only its declaration says so.
    pub fn of_effects(revision: Revision, effects: &[Effect]) -> Option<Self> {
        let mut exact = Self::default();
        for effect in effects {
            exact.include(revision, effect)?;
        }
        Some(exact)
    }

    fn either(&mut self, touch: Touch) {
        self.may_add.push(touch.clone());
        self.may_remove.push(touch);
    }

    fn include(&mut self, revision: Revision, effect: &Effect) -> Option<()> {
        match effect.clone() {
            Effect::PutTenant(tenant) => self.may_add.push(Touch::Tenant(tenant.id)),
            Effect::DropTenant(tenant) => self.may_remove.push(Touch::Tenant(tenant)),
            Effect::PutRole { tenant, role } => self.either(Touch::Role(tenant, role.id)),
            Effect::DeleteRole { tenant, role } => self.either(Touch::Role(tenant, role)),
            Effect::PutGrant { tenant, grant } => {
                // A stored grant that still gives access may end sooner than before.
                if grant.created != revision || !grant.state.gives() {
                    self.may_remove.push(Touch::Grant(tenant.clone(), grant.id.clone()));
                }
                if grant.state.gives() {
                    let Grant { id, subject, role, scope, .. } = *grant;
                    self.may_add.push(Touch::WholeGrant { tenant, id, subject, role, scope });
                }
            }
            Effect::PutRelationship { tenant, relationship } => {
                self.may_add.push(Touch::Relationship(tenant, relationship));
            }
            Effect::PutTuple { tenant, tuple } => self.either(Touch::Relationship(tenant, tuple.relationship)),
            Effect::DeleteRelationship { tenant, relationship } => {
                self.may_remove.push(Touch::Relationship(tenant, relationship));
            }
            Effect::PutSchema { tenant, .. } => self.either(Touch::Schema(tenant)),
            Effect::PutLock { tenant, lock } => {
                self.may_remove.push(Touch::WholeLock { tenant, id: lock.id, target: lock.target });
            }
            Effect::DeleteLock { tenant, id, .. } => self.may_add.push(Touch::Lock(tenant, id)),
            Effect::PutDeactivation { tenant, deactivation } => {
                self.may_remove.push(Touch::Deactivation(tenant, deactivation.subject));
            }
            Effect::DeleteDeactivation { tenant, subject } => self.may_add.push(Touch::Deactivation(tenant, subject)),
            Effect::PutRoute { tenant, .. } | Effect::DeleteRoute { tenant, .. } => self.either(Touch::Routes(tenant)),
            Effect::PutNotBefore { subject, .. } => {
                self.may_remove.push(Touch::NotBefore(TenantId::system(), subject));
            }
            Effect::PutRisk { tenant, risk } => self.either(Touch::Risk(tenant, risk.subject)),
            Effect::DeleteRisk { tenant, subject } => self.either(Touch::Risk(tenant, subject)),
            // Readers do not know yet that the role's grants are strict, so they would miss that a later entry ends them.
            Effect::Elevation { tenant, put: elevation::Put::Strict(_, role) } => {
                let filter = GrantFilter { role: Some(role), ..<_>::default() };
                self.may_remove.push(Touch::Grants(tenant, filter));
            }
            Effect::Elevation { tenant, put: elevation::Put::External(external) } => {
                self.either(Touch::Deactivation(tenant, external.subject));
            }
            Effect::Elevation { tenant, put: elevation::Put::NoExternal(subject) } => {
                self.may_add.push(Touch::Deactivation(tenant, subject));
            }
            // A shard may withhold a tenant, which only the declaration shows.
            Effect::Shard(put) if !matches!(put, shard::Put::Head { .. }) => return None,
            Effect::EraseSubject { .. }
            | Effect::Import { .. }
            | Effect::Move { .. }
            | Effect::OpenFga { put: openfga::Put::Store(_) | openfga::Put::Model(_), .. } => return None,
            Effect::OpenFga { put: openfga::Put::Assertions(_), .. }
            | Effect::Trust(_)
            | Effect::Idp { .. }
            | Effect::PutQuotas { .. }
            | Effect::Elevation { .. }
            | Effect::Webhook { .. }
            | inert_effect!() => {}
        }
        Some(())
    }
}
