//! Validates imported records and turns them into effects.
//!
//! A record must satisfy every invariant that commands maintain, but not every rule for creating it: an entitlement may name a role
//! that has since been deleted, and a lock may have expired since the export.

use std::collections::BTreeSet;

use portcullis_model::{
    AccessRequest, AccessReview, Deactivation, Entitlement, External, Grant, GrantState, Lock, ReviewOutcome,
    ReviewedGrant, Revision, Role, Route, RouteId, Separation, Subject, Tuple, Window, limit,
};
use portcullis_schema::Schema;

use super::{Defect, GrantRecord, Progress, Record, Refusal, RequestRecord};
use crate::command::relationships::typed;
use crate::command::{Context, CreateRole, Stop, check_subject};
use crate::elevation::{self, Put};
use crate::{Effect, State};

/// Collects the effects of one command's records.
pub(super) struct Importer<'a, S> {
    pub(super) context: &'a Context<'a, S>,
    schema: Option<Schema>,
    /// The number of the tenant's locks, once a lock has been imported.
    locks: Option<usize>,
    /// The IDs of the tenant's route rules, once a rule has been imported.
    routes: BTreeSet<RouteId>,
    /// The live grants of this command, which the state does not hold yet.
    grants: Vec<Grant>,
    pub(super) progress: Progress,
    pub(super) effects: Vec<Effect>,
}

impl<'a, S: State> Importer<'a, S> {
    pub(super) fn new(context: &'a Context<'a, S>, progress: Progress) -> Result<Self, Stop> {
        let schema = context.state.schema(context.tenant)?;
        Ok(Self {
            context,
            schema,
            locks: None,
            routes: BTreeSet::new(),
            grants: Vec::new(),
            progress,
            effects: Vec::new(),
        })
    }

    /// Refuses the current record unless `holds`.
    pub(super) fn require(&self, holds: bool, defect: Defect) -> Result<(), Stop> {
        if holds { Ok(()) } else { Err(Refusal::Invalid { number: self.progress.imported, defect }.into()) }
    }

    pub(super) fn add(&mut self, record: &Record) -> Result<(), Stop> {
        let Context { state, tenant, revision, .. } = *self.context;
        match record {
            Record::Schema(schema) => {
                self.require(self.schema.is_none(), Defect::Repeated)?;
                self.schema(schema)?;
            }
            Record::Store(store) => self.store(store)?,
            Record::Model(model) => self.model(model)?,
            Record::Assertions(assertions) => self.effects.extend(assertions.decide(self.context)?.1),
            Record::Role(role, elevated_only) => self.role(role, *elevated_only)?,
            Record::Separation(separation) => self.separation(separation)?,
            Record::Entitlement(entitlement, is_strict) => self.entitlement(entitlement, *is_strict)?,
            Record::Lock(lock) => self.lock(lock)?,
            Record::Route(route) => self.route(route)?,
            Record::Deactivation(record) => {
                self.require(state.deactivation(tenant, &record.subject)?.is_none(), Defect::Repeated)?;
                let deactivation = Box::new(Deactivation { created: revision, ..(**record).clone() });
                self.effects.push(Effect::PutDeactivation { tenant: tenant.clone(), deactivation });
            }
            Record::External(record) => {
                self.require(state.external(tenant, &record.subject)?.is_none(), Defect::Repeated)?;
                self.require_consistent(record.sponsor != record.subject, Defect::Value)?;
                self.put(Put::External(Box::new(External {
                    created: revision,
                    modified: revision,
                    ..(**record).clone()
                })));
            }
            Record::Risk(risk) => {
                self.require(state.risk(tenant, &risk.subject)?.is_none(), Defect::Repeated)?;
                self.effects.push(Effect::PutRisk { tenant: tenant.clone(), risk: risk.clone() });
            }
            Record::ScimSettings(settings) => self.scim_settings(settings)?,
            Record::ScimResource(entry) => self.scim_resource(entry)?,
            Record::DeactivationOwner(ownership) => self.deactivation_owner(ownership)?,
            Record::ScimAlias(alias) => self.scim_alias(alias)?,
            Record::Transmitter(transmitter) => self.transmitter(transmitter)?,
            Record::Relationship(tuple) => self.relationship(tuple)?,
            Record::Grant(record) => self.grant(record)?,
            Record::Request(record) => self.request(record)?,
            Record::RequestGroups(row) => self.request_groups(row)?,
            Record::RequestTerms(terms) => self.request_terms(terms)?,
            Record::ReviewedGrant(item) => self.reviewed_grant(item)?,
            Record::AccessReview(review) => self.access_review(review)?,
            Record::Quotas(quotas) => {
                self.effects.push(Effect::PutQuotas { tenant: tenant.clone(), quotas: quotas.clone() });
            }
            Record::Webhook(webhook) => {
                let effects = webhook.decide(self.context)?.1;
                self.require(self.effects.len() / effects.len().max(1) < limit::WEBHOOKS_MAX, Defect::TooLarge)?;
                self.effects.extend(effects);
            }
        }
        Ok(())
    }

    pub(super) fn put(&mut self, put: Put) {
        self.effects.push(Effect::Elevation { tenant: self.context.tenant.clone(), put });
    }

    fn role(&mut self, role: &Role, elevated_only: bool) -> Result<(), Stop> {
        let Role { id, permissions, inherits, .. } = role.clone();
        elevation::check_inheritance(self.context, &id, &inherits, elevated_only)?;
        self.effects.extend(CreateRole { id, permissions, inherits }.make(self.context)?.1);
        if elevated_only {
            self.put(Put::ElevatedOnly(role.id.clone()));
        }
        Ok(())
    }

    /// Equally specific rules are accepted, as after a restore: they deny the requests that they share.
    fn route(&mut self, route: &Route) -> Result<(), Stop> {
        let Context { state, tenant, .. } = *self.context;
        if self.routes.is_empty() {
            self.routes = state.routes(tenant)?.iter().map(|route| route.id().clone()).collect();
        }
        let is_new = self.routes.insert(route.id().clone());
        self.require(is_new, Defect::Repeated)?;
        self.require(self.routes.len() <= limit::ROUTES_MAX, Defect::TooLarge)?;
        self.effects.push(Effect::PutRoute { tenant: tenant.clone(), route: Box::new(route.clone()) });
        Ok(())
    }

    fn separation(&mut self, separation: &Separation) -> Result<(), Stop> {
        let Separation { id, roles, most, .. } = separation;
        let known = self.context.state.separations(self.context.tenant)?;
        self.require(known.iter().all(|other| other.id != *id), Defect::Repeated)?;
        self.require(known.len() < limit::SEPARATIONS_MAX, Defect::TooLarge)?;
        if roles.len() > limit::SEPARATED_ROLES_MAX || *most == 0 || roles.len() <= *most as usize {
            return Err(elevation::Refusal::SeparationInvalid { roles: roles.len() as u64, max: (*most).into() }.into());
        }
        self.put(Put::Separation(Box::new(Separation { created: self.context.revision, ..separation.clone() })));
        Ok(())
    }

    fn entitlement(&mut self, entitlement: &Entitlement, is_strict: bool) -> Result<(), Stop> {
        let Context { state, tenant, revision, .. } = *self.context;
        let Entitlement { id, policy, .. } = entitlement;
        self.require(state.entitlement(tenant, id)?.is_none(), Defect::Repeated)?;
        elevation::check_policy(self.context.version, policy, None)?;
        self.check_steps(&policy.steps)?;
        self.require_consistent(policy.keep_alive_ms != Some(0), Defect::Value)?;
        self.put(Put::Entitlement(Box::new(Entitlement {
            created: revision,
            modified: revision,
            ..entitlement.clone()
        })));
        if is_strict {
            self.put(Put::Strict(id.clone(), policy.role.clone()));
        }
        Ok(())
    }

    fn lock(&mut self, lock: &Lock) -> Result<(), Stop> {
        let Context { state, tenant, revision, .. } = *self.context;
        // An older model of a store may define the target.
        if self.context.version < crate::old_rules::OLDER_MODELS
            || !self.schema.as_ref().is_some_and(portcullis_schema::Schema::is_model)
        {
            check_subject(self.context, lock.target.as_subject())?;
        }
        if let Some(schema) = &self.schema {
            typed::check_lock_ignores_grants(schema, &lock.target)?;
        }
        let locks = self.locks.map_or_else(|| state.locks(tenant).map(|locks| locks.len()), Ok)?;
        // The locks of security events have a limit of their own.
        let of_events = if self.context.version >= crate::old_rules::SIGNAL_LOCKS { limit::LOCKS_MAX } else { 0 };
        self.require(locks < crate::lock_set::locks_max(self.context.version, tenant) + of_events, Defect::TooLarge)?;
        self.require(state.lock(tenant, &lock.id)?.is_none(), Defect::Repeated)?;
        self.locks = Some(locks + 1);
        let lock = Box::new(Lock { created: revision, ..lock.clone() });
        self.effects.push(Effect::PutLock { tenant: tenant.clone(), lock });
        Ok(())
    }

    fn relationship(&mut self, tuple: &Tuple) -> Result<(), Stop> {
        let Context { state, tenant, .. } = *self.context;
        typed::check_restorable(self.context.edition(), self.schema.as_ref(), tuple)?;
        self.require(!state.has_relationship(tenant, &tuple.relationship)?, Defect::Repeated)?;
        self.effects.push(Effect::put(tenant.clone(), tuple.clone()));
        Ok(())
    }

    fn grant(&mut self, GrantRecord { grant, terms, entitlement_deleted }: &GrantRecord) -> Result<(), Stop> {
        let Context { state, tenant, revision, clock, .. } = *self.context;
        self.require(state.grant(tenant, &grant.id)?.is_none(), Defect::Repeated)?;
        let entitlement = terms.as_ref().and_then(|terms| terms.entitlement.as_ref());
        if let Some(terms) = terms {
            let is_extensible = terms.renewal.is_some() || terms.keep_alive_ms.is_some();
            self.require(terms.grant == grant.id && (entitlement.is_some() || !is_extensible), Defect::GrantState)?;
            self.require(terms.tags.len() <= limit::TAGS_MAX, Defect::TooLarge)?;
        }
        self.check_constraints(grant, terms.as_ref())?;
        let is_under_entitlement = entitlement.is_some();
        let entitlement = entitlement.map(|id| state.entitlement(tenant, id)).transpose()?.flatten();
        // A grant belongs to an entitlement only if it was created after it.
        let created = if *entitlement_deleted && let Some(newer) = &entitlement { newer.created } else { revision };
        let mut grant = Grant { created, modified: revision, ..grant.clone() };
        if grant.state.is_live() {
            self.check_live(&grant, is_under_entitlement)?;
            if grant.state.gives() && grant.window.start.is_some_and(|start| clock.earliest() < start) {
                grant.state = GrantState::Scheduled;
            }
            self.grants.push(grant.clone());
        }
        // The membership on which the grant depends may have expired since the export.
        let ended = match &entitlement {
            Some(entitlement) => elevation::end_if_ineligible(self.context, entitlement, &grant)?,
            None => Vec::new(),
        };
        self.effects.push(Effect::PutGrant { tenant: tenant.clone(), grant: Box::new(grant) });
        if let Some(terms) = terms {
            self.put(Put::Terms(Box::new(terms.clone())));
        }
        self.effects.extend(ended);
        Ok(())
    }

    fn check_live(&self, grant: &Grant, is_under_entitlement: bool) -> Result<(), Stop> {
        let Context { state, tenant, .. } = *self.context;
        if !state.has_role(tenant, &grant.role)? {
            return Err(crate::Refusal::RoleMissing(grant.role.clone()).into());
        }
        let Window { start, end } = grant.window;
        let is_dormant = !is_under_entitlement && state.is_elevated_only(tenant, &grant.role)?;
        self.require(is_dormant == (grant.state == GrantState::Dormant), Defect::GrantState)?;
        self.require(grant.state != GrantState::Scheduled || start.is_some(), Defect::GrantState)?;
        if let Subject::Object(holder) = &grant.subject
            && let Some(external) = state.external(tenant, holder)?
        {
            self.require(end.is_some_and(|end| end <= external.until), Defect::OutlastsContract)?;
        }
        elevation::check_grant_beside(self.context, grant, &self.grants)
    }

    fn request(&mut self, RequestRecord { request, strict, entitlement_changed }: &RequestRecord) -> Result<(), Stop> {
        let Context { state, tenant, revision, .. } = *self.context;
        self.require(state.access_request(tenant, &request.id)?.is_none(), Defect::Repeated)?;
        self.require(request.duration_ms <= limit::ELEVATION_MS_MAX || !request.is_open(), Defect::TooLarge)?;
        let current = state.entitlement(tenant, &request.entitlement)?;
        let entitlement = if *entitlement_changed { None } else { current };
        self.check_request(request, entitlement.as_ref(), strict.as_ref().and_then(|strict| strict.renews.as_ref()))?;
        let entitlement_version = entitlement.map_or(Revision(0), |entitlement| entitlement.modified);
        let request = AccessRequest { entitlement_version, created: revision, modified: revision, ..request.clone() };
        let strict = strict.clone().map(|strict| elevation::StrictRequest { request: request.id.clone(), ..strict });
        self.put(Put::Request(Box::new(request)));
        if let Some(strict) = strict {
            self.put(Put::StrictRequest(Box::new(strict)));
        }
        Ok(())
    }

    fn reviewed_grant(&mut self, item: &ReviewedGrant) -> Result<(), Stop> {
        let Context { state, tenant, .. } = *self.context;
        self.require(state.reviewed_grant(tenant, &item.review, &item.grant)?.is_none(), Defect::Repeated)?;
        let grant = state.grant(tenant, &item.grant)?;
        self.require(grant.is_some(), Defect::ReviewMismatch)?;
        let is_revoked = item.decision.as_ref().is_some_and(|decision| decision.fate == ReviewOutcome::Revoke);
        self.require_consistent(!is_revoked || grant.is_some_and(|one| !one.state.is_live()), Defect::ReviewMismatch)?;
        self.progress.awaiting_review += 1;
        self.put(Put::ReviewedGrant(Box::new(item.clone())));
        Ok(())
    }

    fn access_review(&mut self, review: &AccessReview) -> Result<(), Stop> {
        let Context { state, tenant, revision, .. } = *self.context;
        self.require(state.access_review(tenant, &review.id)?.is_none(), Defect::Repeated)?;
        self.require(review.grants as usize <= limit::REVIEWED_GRANTS_MAX, Defect::TooLarge)?;
        let items = state.reviewed_grants(tenant, &review.id)?;
        let decided = items.iter().filter(|item| item.decision.is_some()).count() as u64;
        let is_counted =
            items.len() == review.grants as usize && decided == u64::from(review.kept) + u64::from(review.revoked);
        self.require(is_counted, Defect::ReviewMismatch)?;
        self.check_access_review(review, &items)?;
        if review.is_open() {
            self.require(state.open_access_reviews(tenant)? < limit::OPEN_ACCESS_REVIEWS_MAX, Defect::TooLarge)?;
            // Completing the review declares only the grants that match its filter.
            for item in &items {
                let grant = state.grant(tenant, &item.grant)?;
                self.require(grant.is_some_and(|grant| review.filter.matches(&grant)), Defect::ReviewMismatch)?;
            }
        }
        self.progress.awaiting_review = self.progress.awaiting_review.saturating_sub(items.len() as u64);
        self.put(Put::AccessReview(Box::new(AccessReview { created: revision, modified: revision, ..review.clone() })));
        Ok(())
    }
}
