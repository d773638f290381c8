//! What each effect means to those who do not store it: watches, webhooks, lookups, the audit log and the rules on rights.

use portcullis_model::{
    AccessRequest, Alert, Deactivation, External, Grant, Lock, LockId, LockTarget, Object, Relationship, Risk, Role,
    RoleId, TenantId, Tuple,
};

use super::{Effect, StoredSchema, WebhookEffect};
use crate::elevation::Put;
use crate::import::Progress;
use crate::shard::moves::{self, Stage};

/// The facts about an effect. The names that it holds are [declared for erasure](crate::erasure::Personal).
#[derive(Clone, Copy, Debug)]
pub struct Description<'a> {
    /// The tenant whose data changes, which need not be the command's. `None` for the cluster's own data.
    pub tenant: Option<&'a TenantId>,
    pub direction: Direction,
    /// What followers of the tenant's changes see. An effect without an item wakes none of them.
    pub item: Option<Item<'a>>,
    /// Whether [`Effect::blank_secrets`] may change it.
    pub has_secrets: bool,
}

/// What an effect does to access. `apply` and the audit log depend on it, so a released effect keeps its direction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// The state machine's own records, which audit leaves omit.
    Bookkeeping,
    /// It changes no decision.
    Neutral,
    /// It adds access. A relationship may still be an exclusion or extend a lock, which only the state shows.
    Adds,
    /// It may remove access, whatever the state.
    MayRemove,
}

/// A changed record. `None` stands for a deletion.
#[derive(Clone, Copy, Debug)]
pub enum Item<'a> {
    Relationship(&'a Relationship, Stored<'a>),
    Grant(&'a Grant),
    Role(&'a RoleId, Option<&'a Role>),
    /// The mark that accompanies each write of an elevated-only role.
    ElevatedOnly,
    Schema(&'a StoredSchema),
    Request(&'a AccessRequest),
    Lock(&'a LockId, &'a LockTarget, Option<&'a Lock>),
    Deactivation(&'a Object, Option<&'a Deactivation>),
    /// The contract of an external subject, at whose end it counts as deactivated.
    Contract(&'a Object, Option<&'a External>),
    Risk(&'a Object, Option<&'a Risk>),
    Alert(&'a Alert),
    Import(&'a Progress),
    TenantDeleted,
    /// This shard has stopped or begun to own the tenant.
    Moved,
}

/// The new state of a relationship.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stored<'a> {
    Deleted,
    Plain,
    /// With a caveat or an expiration.
    Qualified(&'a Tuple),
}

/// The pattern of the effects that no decision, restriction or restore depends on, and that have neither history nor a place in the
/// in-memory index. Matches use it instead of a wildcard, so any other new effect breaks their build.
#[macro_export]
macro_rules! inert_effect {
    () => {
        $crate::Effect::Cluster(_)
            | $crate::Effect::ActiveVersion(_)
            | $crate::Effect::AdmitNode(_)
            | $crate::Effect::RetireNode(_)
            | $crate::Effect::Remember { .. }
            | $crate::Effect::Forget { .. }
            | $crate::Effect::Leases(_)
            | $crate::Effect::HistoryFloor(_)
            | $crate::Effect::SigningKeys(_)
            | $crate::Effect::HistoryRetention { .. }
            | $crate::Effect::LeaderPreference(_)
            | $crate::Effect::PruneChanges { .. }
            | $crate::Effect::PruneAudit { .. }
            | $crate::Effect::WitnessHead(_)
            | $crate::Effect::RightsReduced(_)
            | $crate::Effect::HoldingsReduced(..)
            | $crate::Effect::TokenGroups { .. }
            | $crate::Effect::Alert { .. }
            | $crate::Effect::Shard(_)
    };
}

impl Effect {
    pub fn describe(&self) -> Description<'_> {
        use Direction::{Adds, Bookkeeping, MayRemove, Neutral};
        let cluster = |direction| Description { tenant: None, direction, item: None, has_secrets: false };
        let unwatched = |tenant, direction| Description { tenant: Some(tenant), ..cluster(direction) };
        let watched = |tenant, direction, item| Description { item: Some(item), ..unwatched(tenant, direction) };
        let adds_if = |adds| if adds { Adds } else { MayRemove };
        match self {
            Self::PutTenant(tenant) => unwatched(&tenant.id, Adds),
            Self::DropTenant(tenant) => watched(tenant, MayRemove, Item::TenantDeleted),
            Self::Import { tenant, progress } => watched(tenant, Adds, Item::Import(progress)),
            Self::PutRole { tenant, role } => {
                watched(tenant, adds_if(role.created == role.modified), Item::Role(&role.id, Some(role)))
            }
            Self::DeleteRole { tenant, role } => watched(tenant, MayRemove, Item::Role(role, None)),
            Self::PutGrant { tenant, grant } => watched(tenant, adds_if(grant.state.gives()), Item::Grant(grant)),
            Self::PutRelationship { tenant, relationship } => {
                watched(tenant, Adds, Item::Relationship(relationship, Stored::Plain))
            }
            Self::PutTuple { tenant, tuple } => {
                let item = Item::Relationship(&tuple.relationship, Stored::Qualified(tuple));
                watched(tenant, adds_if(!tuple.qualifier.is_kept()), item)
            }
            Self::DeleteRelationship { tenant, relationship } => {
                watched(tenant, MayRemove, Item::Relationship(relationship, Stored::Deleted))
            }
            Self::PutSchema { tenant, schema } => watched(tenant, MayRemove, Item::Schema(schema)),
            Self::PutLock { tenant, lock } => {
                watched(tenant, MayRemove, Item::Lock(&lock.id, &lock.target, Some(lock)))
            }
            Self::DeleteLock { tenant, id, target } => watched(tenant, Adds, Item::Lock(id, target, None)),
            Self::PutDeactivation { tenant, deactivation } => {
                watched(tenant, MayRemove, Item::Deactivation(&deactivation.subject, Some(deactivation)))
            }
            Self::DeleteDeactivation { tenant, subject } => watched(tenant, Adds, Item::Deactivation(subject, None)),
            // Any change of a score may make a condition false.
            Self::PutRisk { tenant, risk } => watched(tenant, MayRemove, Item::Risk(&risk.subject, Some(risk))),
            Self::DeleteRisk { tenant, subject } => watched(tenant, MayRemove, Item::Risk(subject, None)),
            Self::Elevation { tenant, put: Put::Request(request) } => watched(tenant, Neutral, Item::Request(request)),
            Self::Elevation { tenant, put: Put::ElevatedOnly(_) } => watched(tenant, Neutral, Item::ElevatedOnly),
            Self::Alert { tenant, alert } => watched(tenant, Neutral, Item::Alert(alert)),
            Self::Move { tenant, put: moves::Put::Transit(transit) }
                if matches!(transit.stage, Stage::Fenced { .. }) =>
            {
                watched(tenant, Neutral, Item::Moved)
            }
            Self::Move { tenant, put: moves::Put::Arrival(_) } => watched(tenant, Neutral, Item::Moved),
            Self::Elevation { tenant, put: Put::External(it) } => {
                watched(tenant, MayRemove, Item::Contract(&it.subject, Some(it)))
            }
            Self::Elevation { tenant, put: Put::NoExternal(subject) } => {
                watched(tenant, Neutral, Item::Contract(subject, None))
            }
            // One route rule can hide another.
            Self::PutRoute { tenant, .. } | Self::DeleteRoute { tenant, .. } => unwatched(tenant, MayRemove),
            Self::Elevation { tenant, .. }
            | Self::PutQuotas { tenant, .. }
            | Self::Idp { tenant, .. }
            | Self::OpenFga { tenant, .. }
            | Self::Move { tenant, .. } => unwatched(tenant, Neutral),
            Self::Webhook { tenant, effect, .. } => {
                Description { has_secrets: matches!(effect, WebhookEffect::Put(_)), ..unwatched(tenant, Neutral) }
            }
            Self::Remember { tenant, .. }
            | Self::Forget { tenant, .. }
            | Self::HoldingsReduced(tenant, _)
            | Self::TokenGroups { tenant, .. } => unwatched(tenant, Bookkeeping),
            Self::RightsReduced(_) | Self::Shard(crate::shard::Put::Head { .. } | crate::shard::Put::History(_)) => {
                cluster(Bookkeeping)
            }
            Self::PutNotBefore { .. } => cluster(MayRemove),
            Self::Trust(_) | Self::SigningKeys(_) => Description { has_secrets: true, ..cluster(Neutral) },
            Self::Cluster(_)
            | Self::ActiveVersion(_)
            | Self::AdmitNode(_)
            | Self::RetireNode(_)
            | Self::Leases(_)
            | Self::HistoryFloor(_)
            | Self::HistoryRetention { .. }
            | Self::LeaderPreference(_)
            | Self::PruneChanges { .. }
            | Self::PruneAudit { .. }
            | Self::WitnessHead(_)
            | Self::Shard(_)
            | Self::EraseSubject { .. } => cluster(Neutral),
        }
    }

    /// Returns what followers of changes see, and in which tenant.
    pub fn item(&self) -> Option<(&TenantId, Item<'_>)> {
        let Description { tenant, item, .. } = self.describe();
        tenant.zip(item)
    }

    pub(crate) fn relationship(&self) -> Option<(&TenantId, &Relationship, Stored<'_>)> {
        let (tenant, Item::Relationship(relationship, stored)) = self.item()? else { return None };
        Some((tenant, relationship, stored))
    }

    /// Returns the relationship that the effect writes, with or without a qualifier.
    pub(crate) fn written(&self) -> Option<(&TenantId, &Relationship)> {
        let (tenant, relationship, stored) = self.relationship()?;
        (stored != Stored::Deleted).then_some((tenant, relationship))
    }

    /// Clears encrypted keys and hashes of tokens. Audit leaves hash the result, so it cannot change after a release.
    #[expect(clippy::wildcard_enum_match_arm, reason = "every effect declares its secrets, which is asserted")]
    pub fn blank_secrets(&mut self) {
        match self {
            Self::Trust(trust) => {
                for authority in &mut trust.authorities {
                    authority.sealed_key.clear();
                }
                for token in trust.join_tokens.values_mut() {
                    token.proof = [0; 32];
                }
            }
            Self::SigningKeys(keys) => keys.sealed.clear(),
            Self::Webhook { effect: WebhookEffect::Put(webhook), .. } => webhook.sealed_secret.clear(),
            _ => debug_assert!(!self.describe().has_secrets, "an effect with secrets needs a branch here"),
        }
    }
}
