//! External subjects: each has a sponsor, and a contract whose end caps all its grants.
//!
//! INVARIANT: no live grant to an external subject outlasts its contract. From its end on, checks treat the subject as
//! deactivated, which also ends its access through groups.

use portcullis_model::{External, Grant, GrantFilter, Object, Subject, TenantId, Timestamp, Window, limit};
use serde::{Deserialize, Serialize};

use super::{Put, Refusal};
use crate::command::{Context, Decided, Stop, revoke};
use crate::old_rules::wording;
use crate::outcome::WrittenExternal;
use crate::{Effect, State, Touch, WriteSet};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegisterExternal {
    pub subject: Object,
    /// The sponsor, who is responsible for the subject.
    pub sponsor: Object,
    /// The end of the contract.
    pub until: Timestamp,
}

/// Changes the contract end or the sponsor of an external subject.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeContract {
    pub subject: Object,
    pub sponsor: Option<Object>,
    /// The new contract end, if it changes.
    pub until: Option<Timestamp>,
}

/// Unregisters an external subject, so that its contract's end no longer denies it. Its grants are unchanged.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemoveExternal {
    pub subject: Object,
}

/// Selects the subject's direct grants. Which of them are shortened is known only at apply time.
fn of(subject: &Object) -> GrantFilter {
    GrantFilter { subject: Some(Subject::Object(subject.clone())), ..GrantFilter::default() }
}

fn write_set(tenant: &TenantId, subject: &Object) -> WriteSet {
    let touch = vec![Touch::Grants(tenant.clone(), of(subject)), Touch::Deactivation(tenant.clone(), subject.clone())];
    WriteSet { may_add: touch.clone(), may_remove: touch }
}

impl RegisterExternal {
    pub(super) fn write_set(&self, tenant: &TenantId) -> WriteSet {
        write_set(tenant, &self.subject)
    }

    pub(super) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided<WrittenExternal>, Stop> {
        let Context { state, tenant, .. } = context;
        let Self { subject, sponsor, until } = self;
        if state.external(tenant, subject)?.is_some() {
            return Err(Refusal::ExternalExists(subject.clone()).into());
        }
        if state.is_sponsor(tenant, subject)? {
            let what = wording::IS_SPONSOR.text(context.version);
            return Err(Refusal::SponsorInvalid { who: subject.clone(), what }.into());
        }
        check_sponsor(context, subject, sponsor)?;
        let external = External {
            subject: subject.clone(),
            sponsor: sponsor.clone(),
            until: *until,
            reason: context.reason.cloned(),
            registered_by: context.actor.clone(),
            registered_at: context.clock.reading,
            created: context.revision,
            modified: context.revision,
        };
        capped(context, external)
    }
}

impl ChangeContract {
    pub(super) fn write_set(&self, tenant: &TenantId) -> WriteSet {
        write_set(tenant, &self.subject)
    }

    pub(super) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided<WrittenExternal>, Stop> {
        let mut external = known(context, &self.subject)?;
        if let Some(sponsor) = &self.sponsor {
            check_sponsor(context, &self.subject, sponsor)?;
            external.sponsor = sponsor.clone();
        }
        external.until = self.until.unwrap_or(external.until);
        external.modified = context.revision;
        capped(context, external)
    }
}

impl RemoveExternal {
    pub(super) fn write_set(&self, tenant: &TenantId) -> WriteSet {
        WriteSet { may_add: vec![Touch::Deactivation(tenant.clone(), self.subject.clone())], may_remove: Vec::new() }
    }

    pub(super) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided, Stop> {
        known(context, &self.subject)?;
        let put = Put::NoExternal(self.subject.clone());
        Ok(((), vec![Effect::Elevation { tenant: context.tenant.clone(), put }]))
    }
}

fn known<S: State>(context: &Context<'_, S>, subject: &Object) -> Result<External, Stop> {
    let known = context.state.external(context.tenant, subject)?;
    Ok(known.ok_or_else(|| Refusal::ExternalMissing(subject.clone()))?)
}

fn check_sponsor<S: State>(context: &Context<'_, S>, subject: &Object, sponsor: &Object) -> Result<(), Stop> {
    let what = if sponsor == subject {
        wording::OWN_SPONSOR
    } else if context.state.external(context.tenant, sponsor)?.is_some() {
        wording::EXTERNAL_SPONSOR
    } else {
        return Ok(());
    };
    Err(Refusal::SponsorInvalid { who: sponsor.clone(), what: what.text(context.version) }.into())
}

/// Stores the contract, and caps the subject's live grants at its end.
fn capped<S: State>(context: &Context<'_, S>, external: External) -> Result<Decided<WrittenExternal>, Stop> {
    let tenant = context.tenant;
    let until = external.until;
    let now = context.clock.reading;
    if until <= now {
        return Err(Refusal::ContractInThePast { until, now }.into());
    }
    let max = limit::ENDED_BY_FILTER_MAX;
    let live = context.state.live_grants(tenant, &of(&external.subject), max + 1)?;
    if live.len() > max {
        return Err(Refusal::TooManyGrants { of: external.subject.to_string(), max: max as u64 }.into());
    }
    let (after, during): (Vec<Grant>, Vec<Grant>) =
        live.into_iter().partition(|grant| grant.window.start.is_some_and(|start| start >= until));
    let mut count = after.len() as u64;
    let mut effects = revoke(context, after).1;
    for mut grant in during {
        if grant.window.end.is_some_and(|end| end <= until) && !may_last(context, &grant, until)? {
            continue;
        }
        count += 1;
        if let Some(mut terms) = context.state.terms(tenant, &grant.id)? {
            terms.agreed_end = terms.agreed_end.map(|agreed| agreed.min(until));
            effects.push(Effect::Elevation { tenant: tenant.clone(), put: Put::Terms(Box::new(terms)) });
        }
        grant.window.end = Some(grant.window.end.map_or(until, |end| end.min(until)));
        grant.modified = context.revision;
        effects.push(Effect::PutGrant { tenant: tenant.clone(), grant: Box::new(grant) });
    }
    let put = Put::External(Box::new(external.clone()));
    effects.push(Effect::Elevation { tenant: tenant.clone(), put });
    Ok((WrittenExternal { external: Box::new(external), capped: count }, effects))
}

/// Returns whether heartbeats could extend a grant beyond `until`.
fn may_last<S: State>(context: &Context<'_, S>, grant: &Grant, until: Timestamp) -> Result<bool, Stop> {
    let terms = context.state.terms(context.tenant, &grant.id)?;
    Ok(terms.and_then(|terms| terms.agreed_end).is_some_and(|agreed| agreed > until))
}

/// Returns the end of the subject's contract, if it is external. Refuses the command if the contract may have ended.
pub(crate) fn contract_end<S: State>(context: &Context<'_, S>, who: &Subject) -> Result<Option<Timestamp>, Stop> {
    let Subject::Object(who) = who else { return Ok(None) };
    let Some(External { until, .. }) = context.state.external(context.tenant, who)? else { return Ok(None) };
    if context.clock.latest() >= until {
        return Err(Refusal::ContractOver { who: who.clone(), until }.into());
    }
    Ok(Some(until))
}

/// Caps a window at the end of the grantee's contract.
pub(crate) fn within_contract<S: State>(
    context: &Context<'_, S>,
    who: &Subject,
    window: Window,
) -> Result<Window, Stop> {
    let Some(until) = contract_end(context, who)? else { return Ok(window) };
    if let (Some(start), Subject::Object(who)) = (window.start, who)
        && start >= until
    {
        return Err(Refusal::ContractOver { who: who.clone(), until }.into());
    }
    Ok(Window { end: Some(window.end.map_or(until, |end| end.min(until))), ..window })
}

/// Caps a duration, in milliseconds from `begins`, at the end of the beneficiary's contract.
pub(super) fn remaining_ms<S: State>(
    context: &Context<'_, S>,
    who: &Object,
    begins: Timestamp,
    duration_ms: u64,
) -> Result<u64, Stop> {
    let Some(until) = contract_end(context, &Subject::Object(who.clone()))? else { return Ok(duration_ms) };
    match u64::try_from(until.0.saturating_sub(begins.0)) {
        Ok(left @ 1..) => Ok(duration_ms.min(left)),
        Ok(0) | Err(_) => Err(Refusal::ContractOver { who: who.clone(), until }.into()),
    }
}
