//! The state at every revision, rebuilt from the effects in the change records.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use portcullis_machine::elevation::Put;
use portcullis_machine::shard::{self, Progress, moves};
use portcullis_machine::{Change, Effect, idp, openfga};
use portcullis_model::{
    AccessRequest, Entitlement, Grant, GrantConstraints, GrantState, GroupId, Qualifier, Relationship, RequestState,
    TenantId,
};

use super::model::{self, Edge, Facts, Moment, SYSTEM};

/// The state at one revision.
#[derive(Clone, Default)]
pub(super) struct State {
    pub(super) facts: Facts,
    /// The number of steps of erasures so far.
    pub(super) erasures: u64,
    /// The lease length, if it was ever changed.
    pub(super) lease_length: Option<Duration>,
    /// In a shard, how far it has copied the root.
    pub(super) progress: Option<Progress>,
    /// In the root, the other shards that are not deleted.
    pub(super) shards: BTreeSet<GroupId>,
    /// In the root, the shard to which the directory routes each tenant that is placed.
    pub(super) placements: BTreeMap<String, GroupId>,
    records: BTreeMap<String, Arc<Records>>,
    /// The facts of the tenants that are arriving or fenced.
    pub(super) held: BTreeMap<String, Arc<model::Tenant>>,
}

/// What a tenant stores besides the facts that decisions depend on.
#[derive(Clone, Default)]
pub(super) struct Records {
    pub(super) entitlements: BTreeMap<String, Arc<Entitlement>>,
    pub(super) requests: BTreeMap<String, Request>,
    pub(super) terms: BTreeMap<String, Arc<GrantConstraints>>,
    /// Every grant, also if it has ended.
    pub(super) issued: BTreeMap<String, Arc<Grant>>,
    /// The strict entitlements.
    pub(super) strict: BTreeSet<String>,
    /// For each request to renew a grant, that grant.
    pub(super) renews: BTreeMap<String, String>,
    pub(super) has_scim: bool,
    /// Whether the tenant came from another shard, whose revisions its records may still have.
    pub(super) has_moved: bool,
    /// The ids of the users and groups that SCIM has provisioned.
    pub(super) scim: BTreeSet<(idp::Kind, String)>,
    pub(super) transmitters: BTreeMap<String, Arc<idp::Transmitter>>,
    /// The access reviews, and whether each is open.
    pub(super) reviews: BTreeMap<String, bool>,
    /// Each access review with each of its grants.
    pub(super) reviewed: BTreeSet<(String, String)>,
}

#[derive(Clone)]
pub(super) struct Request {
    pub(super) record: Arc<AccessRequest>,
    /// The entitlement when the request was made, unless the request was imported.
    pub(super) made_under: Option<Arc<Entitlement>>,
    /// Whether a reviewer has ever shortened the duration.
    pub(super) was_shortened: bool,
    /// For each review, the role's permissions when it first appeared.
    pub(super) reviewed_for: Vec<Arc<BTreeSet<String>>>,
}

/// The states so far, each with the revision at which it began.
pub(super) struct Ledger {
    states: Vec<(u64, Arc<State>)>,
    /// The last revision that is included.
    pub(super) revision: u64,
}

impl Ledger {
    pub(super) fn new() -> Self {
        Self { states: vec![(0, Arc::default())], revision: 0 }
    }

    pub(super) fn latest(&self) -> &Arc<State> {
        &self.states.last().expect("INVARIANT: the first state is never removed").1
    }

    /// Returns the states from revision `first` to `last`.
    pub(super) fn between(&self, first: u64, last: u64) -> &[(u64, Arc<State>)] {
        let after = |revision| self.states.partition_point(|(began, _)| *began <= revision);
        &self.states[after(first) - 1..after(last.max(first))]
    }

    pub(super) fn apply(&mut self, change: &Change) {
        self.revision = change.revision.0;
        if !change.effects.iter().all(is_bookkeeping) {
            let mut state = State::clone(self.latest());
            change.effects.iter().for_each(|effect| state.apply(effect));
            self.states.push((self.revision, Arc::new(state)));
        }
    }
}

impl State {
    pub(super) fn at(&self, now: i64) -> Moment<'_> {
        Moment { facts: &self.facts, now, ends_late: false }
    }

    /// Returns a tenant's facts, which are empty if it does not exist.
    pub(super) fn tenant(&self, tenant: &str) -> Arc<model::Tenant> {
        self.facts.tenants.get(tenant).cloned().unwrap_or_default()
    }

    /// Returns a tenant's records, which are empty if it does not exist.
    pub(super) fn records(&self, tenant: &str) -> Arc<Records> {
        self.records.get(tenant).cloned().unwrap_or_default()
    }

    /// Adds the tenants of a shard to the root's.
    pub(super) fn add_tenants_of(&mut self, shard: &Self) {
        let is_own = |id: &String| id != SYSTEM && !shard.held.contains_key(id);
        self.facts.tenants.extend(shard.facts.tenants.clone().into_iter().filter(|(id, _)| is_own(id)));
        self.records.extend(shard.records.clone().into_iter().filter(|(id, _)| is_own(id)));
    }

    fn apply(&mut self, effect: &Effect) {
        match effect {
            Effect::PutTenant(tenant) => {
                let empty = model::Tenant { created: tenant.created.0, ..model::Tenant::default() };
                self.facts.tenants.entry(tenant.id.to_string()).or_insert_with(|| Arc::new(empty));
            }
            Effect::Move { tenant, put: moves::Put::Transit(transit) } => self.hold(tenant, transit.stage.is_held()),
            Effect::Move { tenant, put: moves::Put::Arrival(_) } => self.edit_records(tenant).has_moved = true,
            Effect::Move { tenant, put: moves::Put::Copy { rows } } => {
                self.hold(tenant, false);
                for row in rows {
                    self.apply(row);
                }
                // As after an import, the entitlement may have changed since a request was made.
                if let Some(records) = self.records.get_mut(tenant.as_str()) {
                    Arc::make_mut(records).requests.values_mut().for_each(|request| request.made_under = None);
                }
            }
            Effect::DropTenant(tenant) => {
                self.facts.tenants.remove(tenant.as_str());
                self.records.remove(tenant.as_str());
            }
            Effect::Import { tenant, progress } => {
                self.edit(tenant).is_importing = progress.imported < progress.content.records;
            }
            Effect::Leases(leases) => self.lease_length = Some(leases.parameters().length()),
            Effect::Shard(shard::Put::Progress(progress)) => self.progress = Some(*progress),
            Effect::Shard(shard::Put::Shard(shard)) if shard.is_deleted() => _ = self.shards.remove(&shard.id),
            Effect::Shard(shard::Put::Shard(shard)) => _ = self.shards.insert(shard.id),
            Effect::Shard(shard::Put::Placement(it)) => _ = self.placements.insert(it.tenant.to_string(), it.shard),
            Effect::Shard(shard::Put::NoPlacement(tenant)) => _ = self.placements.remove(tenant.as_str()),
            Effect::PutSchema { tenant, schema } => self.edit(tenant).schema = Some(schema.text.as_str().into()),
            Effect::OpenFga { tenant, put: openfga::Put::Store(_) } => self.edit(tenant).is_store = true,
            Effect::OpenFga { tenant, put: openfga::Put::Model(model) } => {
                self.edit(tenant).models.insert(model.id.to_string(), model.schema.as_str().into());
            }
            Effect::PutRole { tenant, role } => {
                let permissions = role.permissions.iter().map(ToString::to_string).collect();
                let inherits = role.inherits.iter().map(ToString::to_string).collect();
                self.edit(tenant).roles.insert(role.id.to_string(), Arc::new(model::Role { permissions, inherits }));
            }
            Effect::DeleteRole { tenant, role } => drop(self.edit(tenant).roles.remove(role.as_str())),
            Effect::PutGrant { tenant, grant } => self.put_grant(tenant, grant),
            Effect::PutRelationship { tenant, relationship } => {
                self.put_edge(tenant, relationship, &Qualifier::default());
            }
            Effect::PutTuple { tenant, tuple } => self.put_edge(tenant, &tuple.relationship, &tuple.qualifier),
            Effect::DeleteRelationship { tenant, relationship } => {
                Arc::make_mut(&mut self.edit(tenant).relationships).remove(relationship.to_string().as_str());
            }
            Effect::PutLock { tenant, lock } => {
                let (target, end) = (lock.target.to_string(), lock.end.map(|end| end.0));
                let by = [lock.locked_by.caller.to_string(), lock.locked_by.person().to_string()];
                self.edit(tenant).locks.insert(lock.id.to_string(), model::Lock { target, end, by });
            }
            Effect::DeleteLock { tenant, id, .. } => drop(self.edit(tenant).locks.remove(id.as_str())),
            Effect::PutRisk { tenant, risk } => {
                _ = self.edit(tenant).risks.insert(risk.subject.to_string(), risk.score.into());
            }
            Effect::DeleteRisk { tenant, subject } => _ = self.edit(tenant).risks.remove(&subject.to_string()),
            Effect::PutDeactivation { tenant, deactivation } => {
                self.edit(tenant).deactivated.insert(deactivation.subject.to_string());
            }
            Effect::DeleteDeactivation { tenant, subject } => {
                self.edit(tenant).deactivated.remove(&subject.to_string());
            }
            Effect::PutNotBefore { subject, time } => _ = self.facts.not_before.insert(subject.to_string(), time.0),
            Effect::EraseSubject { subject, last, .. } => {
                self.erasures += 1;
                self.facts.not_before.retain(|who, _| !last || *who != subject.to_string());
            }
            Effect::Elevation { tenant, put } => {
                if let Put::External(it) = put {
                    self.edit(tenant).contracts.insert(it.subject.to_string(), it.until.0);
                } else if let Put::NoExternal(subject) = put {
                    self.edit(tenant).contracts.remove(&subject.to_string());
                }
                let facts = self.tenant(tenant.as_str());
                self.edit_records(tenant).apply(put, &facts);
            }
            Effect::Idp { tenant, put } => self.edit_records(tenant).apply_idp(put),
            // If decisions depend on a new effect, they differ from the model's until it is added here.
            _ => {}
        }
    }

    fn hold(&mut self, tenant: &TenantId, is_held: bool) {
        let (owned, held) = (&mut self.facts.tenants, &mut self.held);
        let (from, to) = if is_held { (owned, held) } else { (held, owned) };
        to.extend(from.remove_entry(tenant.as_str()));
    }

    fn edit(&mut self, tenant: &TenantId) -> &mut model::Tenant {
        Arc::make_mut(
            self.facts.tenants.get_mut(tenant.as_str()).expect("INVARIANT: effects are for tenants that exist"),
        )
    }

    fn edit_records(&mut self, tenant: &TenantId) -> &mut Records {
        Arc::make_mut(self.records.entry(tenant.to_string()).or_default())
    }

    fn put_grant(&mut self, tenant: &TenantId, grant: &Grant) {
        self.edit_records(tenant).issued.insert(grant.id.to_string(), Arc::new(grant.clone()));
        let grants = &mut self.edit(tenant).grants;
        if !matches!(grant.state, GrantState::Scheduled | GrantState::Active | GrantState::Dormant) {
            grants.remove(grant.id.as_str());
            return;
        }
        let fact = model::Grant {
            subject: grant.subject.to_string(),
            role: grant.role.to_string(),
            scope: grant.scope.to_string(),
            is_active: grant.state == GrantState::Active,
            start: grant.window.start.unwrap_or(grant.granted_at).0,
            end: grant.window.end.map(|end| end.0),
        };
        grants.insert(grant.id.to_string(), Arc::new(fact));
    }

    fn put_edge(&mut self, tenant: &TenantId, relationship: &Relationship, qualifier: &Qualifier) {
        let (is_kept, qualifier) = (qualifier.is_kept(), qualifier.unmarked());
        let open = qualifier.caveat.as_ref().and_then(|caveat| parameter(&caveat.context.to_string()));
        let edge =
            Edge { is_kept, has_caveat: qualifier.caveat.is_some(), open, end: qualifier.expires.map(|end| end.0) };
        Arc::make_mut(&mut self.edit(tenant).relationships).insert(relationship.to_string().into(), edge);
    }
}

impl Records {
    /// Returns whether a request or an access review is open.
    pub(super) fn has_open(&self) -> bool {
        self.requests.values().any(|request| request.record.is_open()) || self.reviews.values().any(|is_open| *is_open)
    }

    /// Returns whether a request is pending that was made for a subject, or by it under either name.
    pub(super) fn has_pending_of(&self, who: &str) -> bool {
        self.requests.values().any(|Request { record, .. }| {
            let by = &record.requested_by;
            let involved = [record.beneficiary.to_string(), by.caller.to_string(), by.person().to_string()];
            record.state == RequestState::Pending && involved.iter().any(|name| name == who)
        })
    }

    fn apply_idp(&mut self, put: &idp::Put) {
        match put {
            idp::Put::ScimSettings(_) => self.has_scim = true,
            idp::Put::NoScimSettings => self.has_scim = false,
            idp::Put::ScimResource(entry) => _ = self.scim.insert((entry.kind(), entry.id.to_string())),
            idp::Put::NoScimResource { kind, id } => _ = self.scim.remove(&(*kind, id.to_string())),
            idp::Put::Transmitter(new) => drop(self.transmitters.insert(new.id.to_string(), Arc::from(new.clone()))),
            idp::Put::NoTransmitter(id) => drop(self.transmitters.remove(id.as_str())),
            _ => {}
        }
    }

    fn apply(&mut self, put: &Put, facts: &model::Tenant) {
        match put {
            Put::Entitlement(new) => drop(self.entitlements.insert(new.id.to_string(), Arc::from(new.clone()))),
            Put::NoEntitlement(id) => drop(self.entitlements.remove(id.as_str())),
            Put::Strict(id, _) => _ = self.strict.insert(id.to_string()),
            Put::NotStrict(id) => _ = self.strict.remove(id.as_str()),
            Put::StrictRequest(row) => {
                self.renews.extend(row.renews.iter().map(|it| (row.request.to_string(), it.to_string())));
            }
            Put::Terms(terms) => drop(self.terms.insert(terms.grant.to_string(), Arc::from(terms.clone()))),
            Put::AccessReview(review) => _ = self.reviews.insert(review.id.to_string(), review.is_open()),
            Put::ReviewedGrant(item) => _ = self.reviewed.insert((item.review.to_string(), item.grant.to_string())),
            Put::Request(request) => {
                let old = self.requests.get(request.id.as_str());
                let was_shortened =
                    old.is_some_and(|old| old.was_shortened || request.duration_ms < old.record.duration_ms);
                let made_under = match old {
                    Some(old) => old.made_under.clone(),
                    None if facts.is_importing => None,
                    None => self.entitlements.get(request.entitlement.as_str()).cloned(),
                };
                let permissions = |review| {
                    let known =
                        old.and_then(|old| old.record.reviews.iter().zip(&old.reviewed_for).find(|it| it.0 == review));
                    known.map_or_else(|| Arc::new(facts.permissions_of(request.role.as_str())), |it| Arc::clone(it.1))
                };
                let reviewed_for = request.reviews.iter().map(permissions).collect();
                self.requests.insert(
                    request.id.to_string(),
                    Request { record: Arc::from(request.clone()), made_under, was_shortened, reviewed_for },
                );
            }
            _ => {}
        }
    }
}

/// Returns whether an effect only concerns idempotency records.
pub(super) fn is_bookkeeping(effect: &Effect) -> bool {
    matches!(effect, Effect::Remember { .. } | Effect::Forget { .. })
}

/// Returns the value of the caveat's parameter in a JSON context.
pub(super) fn parameter(context: &str) -> Option<bool> {
    serde_json::from_str::<serde_json::Value>(context).ok()?["open"].as_bool()
}
