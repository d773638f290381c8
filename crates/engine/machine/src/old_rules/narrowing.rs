//! Narrowing by entries up to cluster version 9, which test only the role, the holder, the scope and the total duration. It must
//! not change.

use portcullis_model::{Grant, NarrowingPolicy, Policy, Subject};

use crate::command::{Context, Stop, revoke};
use crate::elevation::Put;
use crate::elevation::membership::{Memberships, lies_within};
use crate::elevation::period::Period;
use crate::{Effect, State};

pub(crate) fn narrow<S: State>(
    context: &Context<'_, S>,
    policy: &Policy,
    grants: Vec<Grant>,
) -> Result<Vec<Effect>, Stop> {
    let mut over = Vec::new();
    let mut effects = Vec::new();
    for mut grant in grants {
        let latest = Period::of(&grant, None, context.clock).begins.plus_ms(policy.total_ms);
        let is_too_long = grant.window.end.is_none_or(|end| end > latest);
        if !is_covered(context, policy, &grant)? || is_too_long && policy.narrowed == NarrowingPolicy::Revoke {
            over.push(grant);
        } else if is_too_long {
            let tenant = context.tenant.clone();
            if let Some(mut terms) = context.state.terms(&tenant, &grant.id)? {
                terms.agreed_end = terms.agreed_end.map(|agreed| agreed.min(latest));
                effects.push(Effect::Elevation { tenant: tenant.clone(), put: Put::Terms(Box::new(terms)) });
            }
            grant.window.end = Some(latest);
            grant.modified = context.revision;
            effects.push(Effect::PutGrant { tenant, grant: Box::new(grant) });
        }
    }
    effects.extend(revoke(context, over).1);
    Ok(effects)
}

fn is_covered<S: State>(context: &Context<'_, S>, policy: &Policy, grant: &Grant) -> Result<bool, Stop> {
    let Context { state, tenant, clock, .. } = context;
    let Subject::Object(holder) = &grant.subject else { return Ok(false) };
    Ok(grant.role == policy.role
        && Memberships::of(*state, tenant, holder, *clock)?.is_among(&policy.who)
        && lies_within(*state, tenant, &grant.scope, &policy.scope, *clock)?)
}
