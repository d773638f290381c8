//! Creates the grant for an access request.

use std::num::NonZeroU64;

use portcullis_model::{AccessRequest, Entitlement, GrantConstraints, Renewal, Subject, Timestamp};

use super::rules::{Allowance, Case, Occasion};
use super::{Put, RequestTerms};
use crate::command::{Context, CreateGrant, End, Stop};
use crate::{Effect, State};

/// Creates the grant for a request that has its last approval.
pub(super) fn grant_reviewed<S: State>(
    context: &Context<'_, S>,
    entitlement: &Entitlement,
    request: &AccessRequest,
    kept: &RequestTerms,
) -> Result<Vec<Effect>, Stop> {
    let case = Case::of_request(context, entitlement, request, Occasion::Approval);
    let allowance = case.assess()?.allowed()?;
    let keep_alive_ms = context.state.request_keep_alive_ms(context.tenant, &request.id)?;
    grant(&case, allowance, keep_alive_ms, kept.limit_ms(request))
}

/// Creates the grant for an assessed request. The last approver is recorded as the grantor. `limit_ms` is the reviewers' limit on
/// the total duration.
pub(super) fn grant<S: State>(
    case: &Case<'_, '_, S>,
    allowance: Allowance,
    requested_keep_alive_ms: Option<u64>,
    limit_ms: Option<u64>,
) -> Result<Vec<Effect>, Stop> {
    let Case { context, entitlement, request, .. } = *case;
    let policy = &entitlement.policy;
    let begins = case.period.begins;
    let create = CreateGrant {
        id: request.id.clone(),
        subject: Subject::Object(request.beneficiary.clone()),
        role: request.role.clone(),
        scope: request.scope.clone(),
        start: request.start,
        // A request that is approved after its start keeps its whole duration.
        end: End::At(
            request.start.unwrap_or_default().max(context.clock.earliest()).plus_ms(request.duration_ms.max(1)),
        ),
    };
    let mut grant = create.grant(&Context { reason: request.reason.as_ref(), ..*context })?;
    let agreed = allowance.ends.min(grant.window.end.unwrap_or(Timestamp::MAX));
    let keep_alive_ms = policy.keep_alive_ms.into_iter().chain(requested_keep_alive_ms).min().and_then(NonZeroU64::new);
    grant.window.end = Some(keep_alive_ms.map_or(agreed, |ms| agreed.min(begins.plus_ms(ms.get()))));
    // A renewal is also limited by the entitlement's total, whatever the reviewers allowed.
    let latest = begins.plus_ms(limit_ms.unwrap_or(policy.total_ms));
    let terms = GrantConstraints {
        grant: request.id.clone(),
        entitlement: Some(entitlement.id.clone()),
        session: request.session.clone(),
        tags: std::collections::BTreeSet::new(),
        renewal: Some(Renewal { most_ms: policy.duration.most_ms, latest }),
        agreed_end: keep_alive_ms.map(|_| agreed),
        keep_alive_ms,
        uses_left: allowance.uses_max,
    };
    let tenant = context.tenant.clone();
    Ok(vec![
        Effect::PutGrant { tenant: tenant.clone(), grant },
        Effect::Elevation { tenant, put: Put::Terms(Box::new(terms)) },
    ])
}
