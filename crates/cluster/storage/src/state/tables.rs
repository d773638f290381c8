//! The tables of the state, one file per feature.
//!
//! A feature's file declares its [tables](super::table), its row writes and its reads. This file holds what lists all
//! features: the registry of tags, the references that block an erasure, and the dispatch of effects.

pub(super) mod access_reviews;
pub(super) mod audit;
pub(super) mod cluster;
pub(super) mod constraints;
pub(super) mod deactivations;
pub(super) mod entitlements;
pub(super) mod externals;
pub(super) mod grant_lists;
pub(super) mod grants;
pub(super) mod idempotency;
pub(super) mod idp;
pub(super) mod imports;
pub(super) mod locks;
pub(super) mod moves;
pub(super) mod openfga;
pub(super) mod relationships;
pub(super) mod requests;
pub(super) mod risk;
pub(super) mod roles;
pub(super) mod routes;
pub(super) mod shards;
pub(super) mod strict;
pub(super) mod targets;
pub(super) mod tenants;
pub(super) mod webhooks;

use portcullis_machine::elevation::Put;
use portcullis_machine::{Effect, IdempotencyRecordKey, WebhookEffect, inert_effect};
use portcullis_model::{
    AccessReviewId, EntitlementId, GrantId, LockId, Object, Relationship, RequestId, TenantId, Timestamp,
};

use super::batch::Batch;
use super::keys::{self, Key, Keys};
use super::reads::StoreError;
use super::table::{Global, TableInfo};
use crate::resident::Resident;

static FEATURES: &[&[&TableInfo]] = &[
    access_reviews::TABLES,
    audit::TABLES,
    cluster::TABLES,
    constraints::TABLES,
    deactivations::TABLES,
    entitlements::TABLES,
    externals::TABLES,
    grant_lists::TABLES,
    grants::TABLES,
    idempotency::TABLES,
    idp::TABLES,
    imports::TABLES,
    locks::TABLES,
    moves::TABLES,
    openfga::TABLES,
    relationships::TABLES,
    requests::TABLES,
    risk::TABLES,
    roles::TABLES,
    routes::TABLES,
    shards::TABLES,
    strict::TABLES,
    targets::TABLES,
    tenants::TABLES,
    webhooks::TABLES,
];

/// The tables by tag. A tag that is used twice is a compile error.
static BY_TAG: [Option<&TableInfo>; 256] = {
    let mut by_tag: [Option<&TableInfo>; 256] = [None; 256];
    let mut features = FEATURES;
    while let [feature, other_features @ ..] = features {
        let mut tables = *feature;
        while let [table, other_tables @ ..] = tables {
            assert!(by_tag[table.tag as usize].is_none(), "two tables have the same tag");
            by_tag[table.tag as usize] = Some(*table);
            tables = other_tables;
        }
        features = other_features;
    }
    by_tag
};

pub(super) fn all() -> impl Iterator<Item = &'static TableInfo> {
    FEATURES.iter().copied().flatten().copied()
}

/// Returns the table of a full key, or `None` if this build does not know it.
pub(super) fn of(key: &[u8]) -> Option<&'static TableInfo> {
    BY_TAG[usize::from(keys::tag(key)?)]
}

/// A live reference to the subject, which must end before the subject can be erased.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InUse {
    /// A grant to or on the subject. An API key is also a grant.
    #[error("grant `{1}` of tenant `{0}` is live: revoke it, and the API key if it is one")]
    Grant(TenantId, GrantId),
    #[error("relationship `{1}` of tenant `{0}` is stored: delete it")]
    Relationship(TenantId, Box<Relationship>),
    #[error("lock `{1}` of tenant `{0}` targets the subject: delete the lock once it has no access left to deny")]
    Lock(TenantId, LockId),
    #[error("tenant `{0}` has a risk score for the subject: remove the score")]
    Risk(TenantId),
    #[error("entitlement `{1}` of tenant `{0}` names the subject: update the entitlement")]
    Entitlement(TenantId, EntitlementId),
    #[error("access request `{1}` of tenant `{0}` is open: decide or cancel it, and review any emergency use")]
    Request(TenantId, RequestId),
    #[error("access review `{1}` of tenant `{0}` is open: complete or cancel it")]
    AccessReview(TenantId, AccessReviewId),
    #[error(
        "external subject `{1}` of tenant `{0}` is the subject or is sponsored by it: delete or update the \
     external subject"
    )]
    External(TenantId, Object),
    #[error("the subject is an alias of the SCIM user `{2}` of tenant `{0}`: erase or delete that user first")]
    Alias(TenantId, Box<portcullis_machine::idp::Alias>, Object),
    /// The subject has a not-before time that invalidates its earlier credentials.
    #[error(
        "the subject's credentials issued before {0} are invalidated and would become valid again: wait until \
         those certificates and tokens have expired, then confirm that they have"
    )]
    NotBefore(Timestamp),
    #[error("the subject is SCIM {1} `{2}` of tenant `{0}`: deactivate or delete it in the identity provider")]
    Provisioned(TenantId, portcullis_machine::idp::Kind, portcullis_model::Label),
}

impl Batch<'_> {
    pub(super) fn effect(&mut self, effect: &Effect) -> Result<(), StoreError> {
        match effect {
            Effect::Cluster(id) => self.set(&cluster::ID, id),
            Effect::ActiveVersion(version) => self.put_version(*version),
            Effect::Leases(leases) => self.set(&cluster::LEASES, leases),
            Effect::Trust(trust) => self.set(&cluster::TRUST, trust),
            Effect::LeaderPreference(regions) => self.set(&cluster::LEADER_PREFERENCE, regions),
            Effect::HistoryRetention { seconds } => self.set(&cluster::HISTORY_RETENTION_S, seconds),
            Effect::RightsReduced(revision) => self.set(&cluster::RIGHTS_REDUCED, revision),
            Effect::HoldingsReduced(tenant, revision) => self.put(&cluster::HOLDINGS_REDUCED, tenant, (), revision),
            Effect::PutNotBefore { subject, time } => self.put(&cluster::NOT_BEFORE, Global, subject, time),
            Effect::AdmitNode(node) => self.put(&cluster::ADMITTED_NODE, Global, *node, &()),
            Effect::RetireNode(node) => self.put(&cluster::RETIRED_NODE, Global, *node, &()),
            Effect::HistoryFloor(floor) => self.compact_history(*floor),
            Effect::PruneChanges { upto, kept } => self.prune_changes(*upto, kept),
            Effect::PruneAudit { before } => self.prune_audit(*before),
            Effect::Import { tenant, progress } => self.put(&imports::IMPORT, tenant, (), progress),
            Effect::SigningKeys(keys) => self.set(&audit::SIGNING_KEYS, keys),
            Effect::WitnessHead(head) => self.put(&audit::WITNESSED_HEAD, Global, &head.log, head),
            Effect::EraseSubject { subject, rows, last } => self.erase(subject, rows, *last),
            Effect::PutTenant(tenant) => self.put_tenant(tenant),
            Effect::DropTenant(tenant) => self.drop_tenant(tenant),
            Effect::PutQuotas { tenant, quotas } => self.put(&tenants::QUOTAS, tenant, (), quotas),
            Effect::PutRole { tenant, role } => self.write_role(tenant, &role.id, Some(role)),
            Effect::DeleteRole { tenant, role } => self.write_role(tenant, role, None),
            Effect::PutRoute { tenant, route } => self.put(&routes::ROUTE, tenant, route.id(), route),
            Effect::DeleteRoute { tenant, id } => self.delete(&routes::ROUTE, tenant, id),
            Effect::PutGrant { tenant, grant } => self.put_grant(tenant, grant),
            Effect::PutRelationship { tenant, relationship } => self.put_relationship(tenant, relationship),
            Effect::PutTuple { tenant, tuple } => self.put_tuple(tenant, tuple),
            Effect::DeleteRelationship { tenant, relationship } => self.write_tuple(tenant, relationship, None),
            Effect::PutSchema { tenant, schema } => self.put(&relationships::SCHEMA, tenant, (), schema),
            Effect::PutLock { tenant, lock } => self.put_lock(tenant, lock),
            Effect::DeleteLock { tenant, id, .. } => self.delete_lock(tenant, id),
            Effect::PutDeactivation { tenant, deactivation } => {
                self.write_deactivation(tenant, &deactivation.subject, Some(deactivation))
            }
            Effect::DeleteDeactivation { tenant, subject } => self.write_deactivation(tenant, subject, None),
            Effect::PutRisk { tenant, risk } => self.put(&risk::RISK, tenant, &risk.subject, risk),
            Effect::DeleteRisk { tenant, subject } => self.delete(&risk::RISK, tenant, subject),
            Effect::Idp { tenant, put } => self.write_idp(tenant, put),
            Effect::OpenFga { tenant, put } => self.write_openfga(tenant, put),
            Effect::Shard(put) => self.write_shards(put),
            Effect::Move { tenant, put } => self.write_move(tenant, put),
            Effect::Elevation { tenant, put } => self.elevation(tenant, put),
            Effect::Webhook { tenant, id, effect } => self.write_webhook(tenant, id, effect),
            // An alert is stored only in the change record and the audit leaf.
            Effect::Alert { .. } | Effect::TokenGroups { .. } => Ok(()),
            Effect::Remember { tenant, caller, key, idempotency_record } => {
                let record = IdempotencyRecordKey { tenant: tenant.clone(), caller: caller.clone(), key: key.clone() };
                self.remember(&record, idempotency_record)
            }
            Effect::Forget { tenant, caller, key, revision } => {
                let record = IdempotencyRecordKey { tenant: tenant.clone(), caller: caller.clone(), key: key.clone() };
                self.forget(&record, *revision)
            }
        }
    }

    fn elevation(&mut self, tenant: &TenantId, put: &Put) -> Result<(), StoreError> {
        match put {
            Put::Entitlement(entitlement) => self.write_entitlement(tenant, &entitlement.id, Some(entitlement)),
            Put::NoEntitlement(id) => self.write_entitlement(tenant, id, None),
            Put::Request(request) => self.put_request(tenant, request),
            Put::Terms(terms) => self.put_terms(tenant, terms),
            Put::Separation(set) => self.put(&constraints::SEPARATION, tenant, &set.id, set),
            Put::NoSeparation(id) => self.delete(&constraints::SEPARATION, tenant, id),
            Put::ElevatedOnly(role) => self.put(&constraints::ELEVATED_ONLY, tenant, role, &()),
            Put::NotElevatedOnly(role) => self.delete(&constraints::ELEVATED_ONLY, tenant, role),
            Put::External(external) => self.write_external(tenant, &external.subject, Some(external)),
            Put::NoExternal(subject) => self.write_external(tenant, subject, None),
            Put::Strict(id, role) => self.put(&strict::STRICT, tenant, id, &(id.clone(), role.clone())),
            Put::NotStrict(id) => self.delete(&strict::STRICT, tenant, id),
            Put::Target(target) => self.put(&targets::TARGET, tenant, &target.id, target),
            Put::NoTarget(id) => self.delete(&targets::TARGET, tenant, id),
            Put::Mirror(mirror) => self.put(&targets::MIRROR, tenant, (&mirror.target, &mirror.grant), mirror),
            Put::NoMirror(target, grant) => self.delete(&targets::MIRROR, tenant, (target, grant)),
            Put::RequestKeepAlive(id, ms) => self.put(&requests::REQUEST_KEEP_ALIVE, tenant, id, ms),
            Put::RequestGroups(row) => self.put(&requests::REQUEST_GROUPS, tenant, &row.request, row),
            Put::RequestTerms(terms) => self.put_request_terms(tenant, terms),
            Put::StrictRequest(state) => self.put(&strict::STRICT_REQUEST, tenant, &state.request, state),
            Put::AccessReview(review) => self.put_access_review(tenant, review),
            Put::ReviewedGrant(item) => {
                self.put(&access_reviews::REVIEWED_GRANT, tenant, (&item.review, &item.grant), item)
            }
        }
    }
}

/// Returns the key of the row that an effect replaces, if that row can have earlier versions. Dropping a tenant deletes
/// its history with it.
pub(super) fn replaced(keys: Keys, effect: &Effect) -> Option<Key> {
    Some(match effect {
        Effect::PutRole { tenant, role } if role.created < role.modified => roles::ROLE.key(keys, tenant, &role.id),
        Effect::DeleteRole { tenant, role } => roles::ROLE.key(keys, tenant, role),
        Effect::PutGrant { tenant, grant } if grant.created < grant.modified => {
            grants::GRANT.key(keys, tenant, &grant.id)
        }
        Effect::PutRelationship { tenant, relationship } | Effect::DeleteRelationship { tenant, relationship } => {
            relationships::TUPLE.key(keys, tenant, relationship)
        }
        Effect::PutTuple { tenant, tuple } => relationships::TUPLE.key(keys, tenant, &tuple.relationship),
        Effect::PutSchema { tenant, .. } => relationships::SCHEMA.key(keys, tenant, ()),
        Effect::PutRoute { tenant, route } => routes::ROUTE.key(keys, tenant, route.id()),
        Effect::DeleteRoute { tenant, id } => routes::ROUTE.key(keys, tenant, id),
        Effect::Import { tenant, .. } => imports::IMPORT.key(keys, tenant, ()),
        Effect::DeleteLock { tenant, id, .. } => locks::LOCK.key(keys, tenant, id),
        Effect::PutDeactivation { tenant, deactivation } => {
            deactivations::DEACTIVATION.key(keys, tenant, &deactivation.subject)
        }
        Effect::DeleteDeactivation { tenant, subject } => deactivations::DEACTIVATION.key(keys, tenant, subject),
        Effect::PutRisk { tenant, risk } => risk::RISK.key(keys, tenant, &risk.subject),
        Effect::DeleteRisk { tenant, subject } => risk::RISK.key(keys, tenant, subject),
        Effect::Elevation { tenant, put } => elevation_key(keys, tenant, put),
        Effect::OpenFga { tenant, put } => openfga::key(keys, tenant, put),
        Effect::PutRole { .. }
        | Effect::PutGrant { .. }
        // A new lock never replaces an existing row.
        | Effect::PutLock { .. }
        | Effect::EraseSubject { .. }
        | Effect::Trust(_)
        | Effect::Idp { .. }
        | Effect::PutTenant(_)
        | Effect::DropTenant(_)
        | Effect::PutQuotas { .. }
        | Effect::PutNotBefore { .. }
        | Effect::Move { .. }
        | Effect::Webhook { .. } | inert_effect!() => return None,
    })
}

fn elevation_key(keys: Keys, tenant: &TenantId, put: &Put) -> Key {
    match put {
        Put::Entitlement(entitlement) => entitlements::ENTITLEMENT.key(keys, tenant, &entitlement.id),
        Put::NoEntitlement(id) => entitlements::ENTITLEMENT.key(keys, tenant, id),
        Put::Request(request) => requests::ACCESS_REQUEST.key(keys, tenant, &request.id),
        Put::Terms(terms) => constraints::TERMS.key(keys, tenant, &terms.grant),
        Put::Separation(set) => constraints::SEPARATION.key(keys, tenant, &set.id),
        Put::NoSeparation(id) => constraints::SEPARATION.key(keys, tenant, id),
        Put::ElevatedOnly(role) | Put::NotElevatedOnly(role) => constraints::ELEVATED_ONLY.key(keys, tenant, role),
        Put::External(external) => externals::EXTERNAL.key(keys, tenant, &external.subject),
        Put::NoExternal(subject) => externals::EXTERNAL.key(keys, tenant, subject),
        Put::Strict(id, _) | Put::NotStrict(id) => strict::STRICT.key(keys, tenant, id),
        Put::Target(target) => targets::TARGET.key(keys, tenant, &target.id),
        Put::NoTarget(id) => targets::TARGET.key(keys, tenant, id),
        Put::Mirror(mirror) => targets::MIRROR.key(keys, tenant, (&mirror.target, &mirror.grant)),
        Put::NoMirror(target, grant) => targets::MIRROR.key(keys, tenant, (target, grant)),
        Put::RequestKeepAlive(id, _) => requests::REQUEST_KEEP_ALIVE.key(keys, tenant, id),
        Put::RequestGroups(row) => requests::REQUEST_GROUPS.key(keys, tenant, &row.request),
        Put::RequestTerms(terms) => requests::REQUEST_TERMS.key(keys, tenant, &terms.request),
        Put::StrictRequest(state) => strict::STRICT_REQUEST.key(keys, tenant, &state.request),
        Put::AccessReview(review) => access_reviews::ACCESS_REVIEW.key(keys, tenant, &review.id),
        Put::ReviewedGrant(item) => access_reviews::REVIEWED_GRANT.key(keys, tenant, (&item.review, &item.grant)),
    }
}

/// Applies effects to the in-memory index.
pub(super) fn update_all<'a>(resident: &mut Resident, effects: impl IntoIterator<Item = &'a Effect>) {
    let mut effects = effects.into_iter().peekable();
    while let Some(effect) = effects.next() {
        let Effect::PutRole { tenant, role } = effect else {
            update(resident, effect);
            continue;
        };
        let mut roles = vec![role];
        let is_role = |next: &&Effect| matches!(next, Effect::PutRole { tenant: of, .. } if of == tenant);
        while let Some(Effect::PutRole { role, .. }) = effects.next_if(is_role) {
            roles.push(role);
        }
        resident.put_roles(tenant, &roles);
    }
}

fn update(resident: &mut Resident, effect: &Effect) {
    if let Effect::ActiveVersion(version) = effect {
        resident.put_version(*version);
    }
    match effect {
        Effect::Elevation { tenant, put: Put::External(external) } => externals::index(resident, tenant, external),
        Effect::Elevation { tenant, put: Put::NoExternal(subject) } => {
            resident.change(tenant, |index| _ = index.contracts.remove(subject));
        }
        Effect::PutTenant(tenant) => resident.create_tenant(tenant),
        Effect::DropTenant(tenant) => resident.drop_tenant(tenant),
        Effect::Move { tenant, put } => moves::update(resident, tenant, put),
        Effect::Shard(put) => shards::update(resident, put),
        Effect::OpenFga { tenant, put } => openfga::update(resident, tenant, put),
        Effect::PutRole { tenant, role } => resident.put_role(tenant, role),
        Effect::DeleteRole { tenant, role } => resident.delete_role(tenant, role),
        Effect::PutRoute { tenant, route } => {
            resident.change(tenant, |index| index.routes_mut().put((**route).clone()));
        }
        Effect::DeleteRoute { tenant, id } => resident.change(tenant, |index| index.routes_mut().delete(id)),
        Effect::PutGrant { tenant, grant } => resident.put_grant(tenant, grant),
        Effect::PutRelationship { tenant, relationship } => resident.put_tuple(tenant, &relationship.clone().into()),
        Effect::PutTuple { tenant, tuple } => resident.put_tuple(tenant, tuple),
        Effect::PutSchema { tenant, schema } => resident.put_schema(tenant, &relationships::compiled(schema)),
        Effect::DeleteRelationship { tenant, relationship } => resident.delete_relationship(tenant, relationship),
        Effect::PutLock { tenant, lock } => resident.put_lock(tenant, lock),
        Effect::DeleteLock { tenant, id, .. } => resident.delete_lock(tenant, id),
        Effect::PutDeactivation { tenant, deactivation } => {
            resident.change(tenant, |index| index.deactivations.insert(&deactivation.subject));
        }
        Effect::DeleteDeactivation { tenant, subject } => {
            resident.change(tenant, |index| index.deactivations.remove(subject));
        }
        Effect::PutRisk { tenant, risk } => resident.change(tenant, |index| index.put_risk(risk)),
        Effect::DeleteRisk { tenant, subject } => resident.change(tenant, |index| index.delete_risk(subject)),
        Effect::Elevation { tenant, put: Put::Terms(terms) } => resident.put_terms(tenant, terms),
        Effect::Elevation { tenant, put: Put::Strict(id, role) } => {
            resident.change(tenant, |index| index.strict.put(id, role));
        }
        Effect::Elevation { tenant, put: Put::NotStrict(id) } => {
            resident.change(tenant, |index| index.strict.delete(id));
        }
        Effect::Import { tenant, progress } => {
            resident.change(tenant, |index| index.is_importing = progress.is_incomplete());
        }
        Effect::PutQuotas { tenant, quotas } => resident.put_quotas(tenant, quotas),
        Effect::PutNotBefore { subject, time } => resident.put_not_before(subject, *time),
        Effect::EraseSubject { subject, last: true, .. } => resident.remove_not_before(subject),
        Effect::Webhook { tenant, id, effect } => match effect {
            WebhookEffect::Put(webhook) => resident.put_webhook(tenant, webhook),
            WebhookEffect::Delete => resident.delete_webhook(tenant, id),
            WebhookEffect::Told(_)
            | WebhookEffect::PutLetter(_)
            | WebhookEffect::DeleteLetter(_)
            | WebhookEffect::Discarded { .. } => {}
        },
        Effect::EraseSubject { last: false, .. }
        | Effect::Trust(_)
        | Effect::Idp { .. }
        | Effect::Elevation { .. }
        | inert_effect!() => {}
    }
}
