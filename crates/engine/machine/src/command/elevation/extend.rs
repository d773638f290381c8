use portcullis_model::{
    AccessRequest, Context as Identity, Grant, GrantConstraints, GrantId, Subject, TenantId, Timestamp,
};
use serde::{Deserialize, Serialize};

use super::eligibility::is_under;
use super::end::{live, may};
use super::period::Period;
use super::rules::{Allowance, Case, Occasion, request_of};
use super::{Put, Refusal, Sight, locked};
use crate::command::{Context, Decided, Stop};
use crate::old_rules::wording;
use crate::outcome::GrantOrRequest;
use crate::{Effect, State, WriteSet, old_rules};

/// Extends a grant that came from an access request. Never shortens it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExtendGrant {
    pub grant: GrantId,
    /// The grant's subject, role and scope.
    pub sight: Sight,
    pub how: Extension,
    /// The caller's verified claims.
    pub identity: Identity,
    /// Whether the caller may do this for other subjects.
    pub by_right: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Extension {
    /// Renews it for this many milliseconds from now; `None` means the maximum for one renewal.
    Renew(Option<u64>),
    /// A heartbeat from the holder.
    KeepAlive,
}

impl ExtendGrant {
    pub(super) fn write_set(&self, tenant: &TenantId) -> WriteSet {
        WriteSet { may_add: vec![self.sight.touch(tenant, &self.grant)], may_remove: Vec::new() }
    }

    pub(super) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided<GrantOrRequest>, Stop> {
        self.extend(context, None)
    }

    /// Extends the grant, or requests the approval that this needs. `approved` is the request that has just received it.
    pub(super) fn extend<S: State>(
        &self,
        context: &Context<'_, S>,
        approved: Option<&AccessRequest>,
    ) -> Result<Decided<GrantOrRequest>, Stop> {
        let (mut grant, terms) = live(context, &self.grant)?;
        may(context, &grant, self.by_right)?;
        let Grant { subject, role, scope, .. } = &grant;
        if (subject, role, scope) != (&self.sight.subject, &self.sight.role, &self.sight.scope) {
            return Err(crate::Refusal::GrantDiffers(grant.id).into());
        }
        locked::check_holder_and_scope(context, subject, scope)?;
        let Some(mut terms) = terms else { return Err(lacks(context.version, &grant, wording::NOT_RENEWABLE)) };
        let mut recorded = Vec::new();
        if let Extension::Renew(requested_ms) = self.how {
            let allowance = self.renewed(context, &grant, &terms, requested_ms, approved)?;
            let agreed = allowance.ends;
            if approved.is_none()
                && let Some((request, effects)) =
                    super::renewal::request_if_needed(context, self, &grant, &terms, agreed)?
            {
                if request.is_open() {
                    return Ok((GrantOrRequest::Request(request), effects));
                }
                recorded = effects;
            }
            if context.version >= old_rules::UNIFORM_ELEVATION {
                let ends = Period::of(&grant, Some(&terms), context.clock).ends;
                if agreed > ends {
                    allowance.constrain(&mut terms, ends);
                }
            }
            if terms.keep_alive_ms.is_some() {
                terms.agreed_end = terms.agreed_end.max(Some(agreed));
            } else {
                grant.window.end = grant.window.end.max(Some(agreed));
            }
        }
        if let Some(ms) = terms.keep_alive_ms {
            if self.how == Extension::KeepAlive && context.version >= old_rules::GRANT_FACTS {
                check_keep_alive(context, &grant, &terms)?;
            }
            let alive = context.clock.earliest().plus_ms(ms.get());
            let agreed = terms.agreed_end.unwrap_or(Timestamp::MAX);
            grant.window.end = grant.window.end.max(Some(alive.min(agreed)));
        } else if self.how == Extension::KeepAlive {
            return Err(lacks(context.version, &grant, wording::NO_KEEP_ALIVE));
        }
        grant.modified = context.revision;
        super::check_grant(context, &grant)?;
        let tenant = context.tenant.clone();
        let grant = Box::new(grant);
        let mut effects = vec![
            Effect::PutGrant { tenant: tenant.clone(), grant: grant.clone() },
            Effect::Elevation { tenant, put: Put::Terms(Box::new(terms)) },
        ];
        effects.extend(recorded);
        Ok((GrantOrRequest::Grant(grant), effects))
    }

    /// Returns what the renewal may have, within the limits of the grant and its entitlement.
    fn renewed<S: State>(
        &self,
        context: &Context<'_, S>,
        grant: &Grant,
        terms: &GrantConstraints,
        requested_ms: Option<u64>,
        approved: Option<&AccessRequest>,
    ) -> Result<Allowance, Stop> {
        let (Some(renewal), Some(entitlement)) = (terms.renewal, &terms.entitlement) else {
            return Err(lacks(context.version, grant, wording::NOT_RENEWABLE));
        };
        let Context { state, tenant, clock, .. } = context;
        let found = state.entitlement(tenant, entitlement)?;
        let found = found.ok_or_else(|| Refusal::EntitlementMissing(entitlement.clone()))?;
        let is_v9 = context.version < old_rules::UNIFORM_ELEVATION;
        let first = if is_v9 { state.access_request(tenant, &grant.id)? } else { request_of(context, grant)? };
        let mut request = first.ok_or_else(|| Refusal::RequestMissing(grant.id.clone()))?;
        request.identity = self.identity.clone();
        request.requested_at = approved.map_or(clock.reading, |renewal| renewal.requested_at);
        let mut period = Period::of(grant, Some(terms), *clock);
        if is_v9 {
            request.start = None;
            period.begins = clock.reading;
        } else {
            request.reason = request.reason.or(approved.map_or(context.reason, |one| one.reason.as_ref()).cloned());
        }
        let most_ms = renewal.most_ms.min(found.policy.duration.most_ms);
        let requested_end = clock.earliest().plus_ms(requested_ms.unwrap_or(most_ms).min(most_ms)).min(renewal.latest);
        period.ends = if is_v9 { requested_end } else { requested_end.max(period.ends) };
        let case = Case { context, entitlement: &found, request: &request, period, occasion: Occasion::Renewal(grant) };
        let allowance = case.assess()?.allowed()?;
        let begins = grant.window.start.unwrap_or(grant.granted_at).max(grant.granted_at);
        let contract = super::contract_end(context, &grant.subject)?.unwrap_or(Timestamp::MAX);
        let latest = renewal.latest.min(begins.plus_ms(found.policy.total_ms)).min(contract);
        if terms.agreed_end.or(grant.window.end) >= Some(latest) {
            return Err(Refusal::RenewedOut { grant: grant.id.clone(), latest }.into());
        }
        Ok(Allowance { ends: allowance.ends.min(latest), ..allowance })
    }
}

/// Refuses a keep-alive that the grant's entitlement denies now. The grant of a deleted entitlement has no condition.
fn check_keep_alive<S: State>(context: &Context<'_, S>, grant: &Grant, terms: &GrantConstraints) -> Result<(), Stop> {
    let Some(id) = &terms.entitlement else { return Ok(()) };
    let found = context.state.entitlement(context.tenant, id)?;
    let Some(entitlement) = found.filter(|found| found.policy.deny_if.is_some() && is_under(grant, found)) else {
        return Ok(());
    };
    let mut request = request_of(context, grant)?.ok_or_else(|| Refusal::RequestMissing(grant.id.clone()))?;
    // The claims are those of the request. Only its sign-in must not become too old while the grant is kept alive.
    if entitlement.policy.deny_if.as_ref().is_some_and(|condition| !condition.contains("auth_time")) {
        request.requested_at = context.clock.reading;
    }
    let period = Period::of(grant, Some(terms), context.clock);
    Case { context, entitlement: &entitlement, request: &request, period, occasion: Occasion::Renewal(grant) }
        .check_keep_alive()
}

fn lacks(version: u32, grant: &Grant, what: wording::Phrase) -> Stop {
    Refusal::NoSuchTerm { grant: grant.id.clone(), what: what.text(version) }.into()
}

pub(super) fn is_holder(grant: &Grant, who: &Subject) -> bool {
    grant.subject == *who
}
