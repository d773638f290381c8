//! An in-memory [`State`](crate::State) built on ordered maps. Tests and simulations run on it, and it is the reference
//! for other implementations.

mod due;
mod idp;
mod reads;
mod shards;

use std::collections::{BTreeMap, BTreeSet};

use portcullis_lease::Configuration;
use portcullis_model::{
    AccessRequest, AccessReview, AccessReviewId, ClusterId, Deactivation, DeadLetter, Entitlement, EntitlementId,
    EventPlace, External, Grant, GrantConstraints, GrantId, Label, Lock, LockId, NodeId, Object, Qualifier, Quotas,
    Relationship, RequestId, ReviewedGrant, Revision, Risk, Role, RoleId, Route, RouteId, Separation, SeparationId,
    SigningKeys, Tenant, TenantId, Timestamp, TrustBundle, Tuple, Webhook, WebhookId, WebhookProgress, WitnessedHead,
};
use portcullis_schema::{Schema, compile};

use crate::elevation::{Mirror, Put, RequestGroups, RequestTerms, StrictRequest, Target};
use crate::openfga::{self, Model, Store};
use crate::{Change, Effect, IdempotencyRecord, IdempotencyRecordKey, StoredSchema, WebhookEffect};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Memory {
    active_version: Option<u32>,
    last_stamp: Timestamp,
    cluster: Option<ClusterId>,
    leases: Configuration,
    trust: TrustBundle,
    signing_keys: SigningKeys,
    witnessed_heads: BTreeMap<String, WitnessedHead>,
    rights_reduced: Revision,
    not_before: BTreeMap<Object, Timestamp>,
    history_floor: Revision,
    admitted: BTreeSet<NodeId>,
    retired: BTreeSet<NodeId>,
    shards: shards::Shards,
    tenants: BTreeMap<TenantId, Contents>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Contents {
    tenant: Tenant,
    roles: BTreeMap<RoleId, Role>,
    grants: BTreeMap<GrantId, Grant>,
    locks: BTreeMap<LockId, Lock>,
    deactivations: BTreeMap<Object, Deactivation>,
    risks: BTreeMap<Object, Risk>,
    routes: BTreeMap<RouteId, Route>,
    relationships: BTreeMap<Relationship, Qualifier>,
    schema: Option<(StoredSchema, Schema)>,
    quotas: Quotas,
    import: Option<crate::import::Progress>,
    arrival: Option<crate::shard::moves::Arrival>,
    holdings_reduced: Revision,
    idp: idp::Idp,
    store: Option<Store>,
    models: BTreeMap<portcullis_model::Ulid, Model>,
    entitlements: BTreeMap<EntitlementId, Entitlement>,
    requests: BTreeMap<RequestId, AccessRequest>,
    terms: BTreeMap<GrantId, GrantConstraints>,
    separations: BTreeMap<SeparationId, Separation>,
    elevated_only: BTreeSet<RoleId>,
    strict: BTreeSet<EntitlementId>,
    strict_requests: BTreeMap<RequestId, StrictRequest>,
    request_terms: BTreeMap<RequestId, RequestTerms>,
    request_groups: BTreeMap<RequestId, RequestGroups>,
    request_keep_alives: BTreeMap<RequestId, u64>,
    targets: BTreeMap<Label, Target>,
    mirrors: BTreeMap<(Label, GrantId), Mirror>,
    externals: BTreeMap<Object, External>,
    access_reviews: BTreeMap<AccessReviewId, AccessReview>,
    reviewed_grants: BTreeMap<(AccessReviewId, GrantId), ReviewedGrant>,
    webhooks: BTreeMap<WebhookId, Webhook>,
    progress: BTreeMap<WebhookId, WebhookProgress>,
    dead_letters: BTreeMap<(WebhookId, EventPlace), DeadLetter>,
    discarding: BTreeSet<WebhookId>,
    idempotency_record: BTreeMap<IdempotencyRecordKey, IdempotencyRecord>,
    idempotency_records_by_age: BTreeSet<(Revision, IdempotencyRecordKey)>,
}

impl Memory {
    pub fn apply_change(&mut self, change: &Change) {
        self.last_stamp = change.at;
        for effect in &change.effects {
            self.apply_effect(effect);
        }
    }

    fn apply_effect(&mut self, effect: &Effect) {
        match effect {
            Effect::Cluster(cluster) => self.cluster = Some(*cluster),
            Effect::Shard(put) => self.shards.apply(put),
            Effect::Move { tenant, put } => self.apply_move(tenant, put),
            Effect::ActiveVersion(version) => self.active_version = Some(*version),
            Effect::Leases(leases) => self.leases = (**leases).clone(),
            Effect::Trust(trust) => self.trust = (**trust).clone(),
            Effect::SigningKeys(keys) => self.signing_keys = (**keys).clone(),
            Effect::WitnessHead(head) => drop(self.witnessed_heads.insert(head.log.clone(), (**head).clone())),
            Effect::RightsReduced(revision) => self.rights_reduced = *revision,
            Effect::HoldingsReduced(tenant, revision) => self.contents_mut(tenant).holdings_reduced = *revision,
            // No command reads the data that these change.
            Effect::Alert { .. }
            | Effect::EraseSubject { last: false, .. }
            | Effect::HistoryRetention { .. }
            | Effect::LeaderPreference(_)
            | Effect::PruneAudit { .. }
            | Effect::TokenGroups { .. }
            | Effect::PruneChanges { .. } => {}
            Effect::Import { tenant, progress } => self.contents_mut(tenant).import = Some(**progress),
            Effect::PutNotBefore { subject, time } => drop(self.not_before.insert(subject.clone(), *time)),
            Effect::HistoryFloor(floor) => self.history_floor = *floor,
            Effect::EraseSubject { subject, last: true, .. } => drop(self.not_before.remove(subject)),
            Effect::AdmitNode(node) => {
                self.admitted.insert(*node);
            }
            Effect::RetireNode(node) => {
                self.retired.insert(*node);
            }
            Effect::PutTenant(tenant) => {
                let contents = self.tenants.entry(tenant.id.clone()).or_insert_with(|| Contents::new(tenant.clone()));
                contents.tenant = tenant.clone();
            }
            Effect::DropTenant(tenant) => drop(self.tenants.remove(tenant)),
            Effect::PutRole { tenant, role } => {
                self.contents_mut(tenant).roles.insert(role.id.clone(), role.clone());
            }
            Effect::DeleteRole { tenant, role } => drop(self.contents_mut(tenant).roles.remove(role)),
            Effect::PutGrant { tenant, grant } => {
                self.contents_mut(tenant).grants.insert(grant.id.clone(), (**grant).clone());
            }
            Effect::PutRelationship { tenant, relationship } => {
                self.contents_mut(tenant).relationships.insert(relationship.clone(), Qualifier::default());
            }
            Effect::DeleteRelationship { tenant, relationship } => {
                self.contents_mut(tenant).relationships.remove(relationship);
            }
            Effect::PutTuple { tenant, tuple } => {
                let Tuple { relationship, qualifier } = (**tuple).clone();
                self.contents_mut(tenant).relationships.insert(relationship, qualifier);
            }
            Effect::PutSchema { tenant, schema } => {
                let compiled = compile(&schema.text).expect("INVARIANT: a schema is stored only if it is sound");
                self.contents_mut(tenant).schema = Some(((**schema).clone(), compiled));
            }
            Effect::PutLock { tenant, lock } => {
                self.contents_mut(tenant).locks.insert(lock.id.clone(), (**lock).clone());
            }
            Effect::DeleteLock { tenant, id, .. } => drop(self.contents_mut(tenant).locks.remove(id)),
            Effect::PutDeactivation { tenant, deactivation } => self.contents_mut(tenant).deactivate(deactivation),
            Effect::DeleteDeactivation { tenant, subject } => self.contents_mut(tenant).reactivate(subject),
            Effect::PutRisk { tenant, risk } => {
                self.contents_mut(tenant).risks.insert(risk.subject.clone(), (**risk).clone());
            }
            Effect::DeleteRisk { tenant, subject } => drop(self.contents_mut(tenant).risks.remove(subject)),
            Effect::PutRoute { tenant, route } => {
                self.contents_mut(tenant).routes.insert(route.id().clone(), (**route).clone());
            }
            Effect::DeleteRoute { tenant, id } => drop(self.contents_mut(tenant).routes.remove(id)),
            Effect::PutQuotas { tenant, quotas } => self.contents_mut(tenant).quotas.clone_from(quotas),
            Effect::Idp { tenant, put } => self.contents_mut(tenant).idp.put(put),
            Effect::OpenFga { tenant, put } => match put {
                openfga::Put::Store(store) => self.contents_mut(tenant).store = Some(Store::clone(store)),
                openfga::Put::Model(model) => {
                    self.contents_mut(tenant).models.insert(model.id.clone(), Model::clone(model));
                }
                // No command reads them.
                openfga::Put::Assertions(_) => {}
            },
            Effect::Elevation { tenant, put } => self.contents_mut(tenant).put(put),
            Effect::Webhook { tenant, id, effect } => self.contents_mut(tenant).change_webhook(id, effect),
            Effect::Remember { tenant, caller, key, idempotency_record } => {
                let key = IdempotencyRecordKey { tenant: tenant.clone(), caller: caller.clone(), key: key.clone() };
                self.contents_mut(tenant).remember(key, (**idempotency_record).clone());
            }
            Effect::Forget { tenant, caller, key, .. } => {
                let key = IdempotencyRecordKey { tenant: tenant.clone(), caller: caller.clone(), key: key.clone() };
                let contents = self.contents_mut(tenant);
                if let Some(record) = contents.idempotency_record.remove(&key) {
                    contents.idempotency_records_by_age.remove(&(record.revision, key));
                }
            }
        }
    }

    pub fn roles(&self, tenant: &TenantId) -> Vec<Role> {
        self.contents(tenant).into_iter().flat_map(|contents| contents.roles.values().cloned()).collect()
    }

    fn contents(&self, tenant: &TenantId) -> Option<&Contents> {
        self.tenants.get(tenant)
    }

    fn contents_mut(&mut self, tenant: &TenantId) -> &mut Contents {
        self.tenants.get_mut(tenant).expect("INVARIANT: effects are for tenants that exist")
    }
}

impl Contents {
    fn new(tenant: Tenant) -> Self {
        Self {
            tenant,
            roles: BTreeMap::new(),
            grants: BTreeMap::new(),
            locks: BTreeMap::new(),
            deactivations: BTreeMap::new(),
            risks: BTreeMap::new(),
            routes: BTreeMap::new(),
            relationships: BTreeMap::new(),
            schema: None,
            quotas: Quotas::new(),
            import: None,
            arrival: None,
            holdings_reduced: Revision::default(),
            idp: idp::Idp::default(),
            store: None,
            models: BTreeMap::new(),
            entitlements: BTreeMap::new(),
            requests: BTreeMap::new(),
            terms: BTreeMap::new(),
            separations: BTreeMap::new(),
            elevated_only: BTreeSet::new(),
            strict: BTreeSet::new(),
            strict_requests: BTreeMap::new(),
            request_terms: BTreeMap::new(),
            request_groups: BTreeMap::new(),
            request_keep_alives: BTreeMap::new(),
            targets: BTreeMap::new(),
            mirrors: BTreeMap::new(),
            externals: BTreeMap::new(),
            access_reviews: BTreeMap::new(),
            reviewed_grants: BTreeMap::new(),
            webhooks: BTreeMap::new(),
            progress: BTreeMap::new(),
            dead_letters: BTreeMap::new(),
            discarding: BTreeSet::new(),
            idempotency_record: BTreeMap::new(),
            idempotency_records_by_age: BTreeSet::new(),
        }
    }

    fn deactivate(&mut self, deactivation: &Deactivation) {
        self.idp.owners.remove(&deactivation.subject);
        self.deactivations.insert(deactivation.subject.clone(), deactivation.clone());
    }

    fn reactivate(&mut self, subject: &Object) {
        self.idp.owners.remove(subject);
        self.deactivations.remove(subject);
    }

    fn put(&mut self, put: &Put) {
        match put {
            Put::Entitlement(entitlement) => {
                self.entitlements.insert(entitlement.id.clone(), (**entitlement).clone());
            }
            Put::NoEntitlement(id) => {
                self.entitlements.remove(id);
            }
            Put::Request(request) => {
                if !request.is_open() {
                    self.request_groups.remove(&request.id);
                }
                self.requests.insert(request.id.clone(), (**request).clone());
            }
            Put::Terms(terms) => {
                self.terms.insert(terms.grant.clone(), (**terms).clone());
            }
            Put::Separation(set) => {
                self.separations.insert(set.id.clone(), (**set).clone());
            }
            Put::NoSeparation(id) => {
                self.separations.remove(id);
            }
            Put::ElevatedOnly(role) => {
                self.elevated_only.insert(role.clone());
            }
            Put::External(external) => {
                self.externals.insert(external.subject.clone(), (**external).clone());
            }
            Put::NoExternal(subject) => {
                self.externals.remove(subject);
            }
            Put::NotElevatedOnly(role) => {
                self.elevated_only.remove(role);
            }
            Put::Strict(id, _) => drop(self.strict.insert(id.clone())),
            Put::NotStrict(id) => drop(self.strict.remove(id)),
            Put::RequestKeepAlive(id, ms) => _ = self.request_keep_alives.insert(id.clone(), *ms),
            Put::RequestGroups(row) => drop(self.request_groups.insert(row.request.clone(), (**row).clone())),
            Put::RequestTerms(terms) => drop(self.request_terms.insert(terms.request.clone(), (**terms).clone())),
            Put::Target(target) => drop(self.targets.insert(target.id.clone(), (**target).clone())),
            Put::NoTarget(id) => drop(self.targets.remove(id)),
            Put::Mirror(row) => drop(self.mirrors.insert((row.target.clone(), row.grant.clone()), (**row).clone())),
            Put::NoMirror(target, grant) => drop(self.mirrors.remove(&(target.clone(), grant.clone()))),
            Put::StrictRequest(state) => drop(self.strict_requests.insert(state.request.clone(), (**state).clone())),
            Put::AccessReview(review) => drop(self.access_reviews.insert(review.id.clone(), (**review).clone())),
            Put::ReviewedGrant(item) => {
                self.reviewed_grants.insert((item.review.clone(), item.grant.clone()), (**item).clone());
            }
        }
    }

    fn change_webhook(&mut self, id: &WebhookId, effect: &WebhookEffect) {
        match effect {
            WebhookEffect::Put(webhook) => drop(self.webhooks.insert(id.clone(), (**webhook).clone())),
            WebhookEffect::Delete => {
                self.webhooks.remove(id);
                self.progress.remove(id);
                self.discarding.remove(id);
                self.dead_letters.retain(|(webhook, _), _| webhook != id);
            }
            WebhookEffect::Discarded { .. } => drop(self.discarding.insert(id.clone())),
            WebhookEffect::Told(progress) => drop(self.progress.insert(id.clone(), *progress)),
            WebhookEffect::PutLetter(letter) => {
                self.dead_letters.insert((id.clone(), letter.place), (**letter).clone());
            }
            WebhookEffect::DeleteLetter(place) => drop(self.dead_letters.remove(&(id.clone(), *place))),
        }
    }

    fn remember(&mut self, key: IdempotencyRecordKey, idempotency_record: IdempotencyRecord) {
        let revision = idempotency_record.revision;
        if let Some(old) = self.idempotency_record.insert(key.clone(), idempotency_record) {
            self.idempotency_records_by_age.remove(&(old.revision, key.clone()));
        }
        self.idempotency_records_by_age.insert((revision, key));
    }
}
