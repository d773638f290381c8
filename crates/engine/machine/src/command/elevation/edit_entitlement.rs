use std::collections::BTreeSet;

use portcullis_model::{
    Entitlement, EntitlementId, Justification, NarrowingPolicy, Object, Policy, RoleId, Schedule, Step, Subject,
    TenantId,
};
use serde::{Deserialize, Serialize};

use super::entitle::any_grant;
use super::{PutEntitlement, Refusal};
use crate::command::{Context, Decided, Stop};
use crate::{State, WriteSet};

/// Changes some fields of an entitlement and keeps the others.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EditEntitlement {
    pub id: EntitlementId,
    pub settings: Vec<Setting>,
}

/// A new value for one field of an entitlement. Durations are in milliseconds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Setting {
    Role(RoleId),
    Scope(Object),
    Who(BTreeSet<Subject>),
    MinDuration(u64),
    DefaultDuration(u64),
    MaxDuration(u64),
    MaxTotal(u64),
    Steps(Vec<Step>),
    Emergency(bool),
    ApproveIf(Option<String>),
    DenyIf(Option<String>),
    Require(Option<String>),
    Justification(Justification),
    RequestTtl(u64),
    MaxHolders(Option<u32>),
    CoolDown(u64),
    MaxUses(Option<u32>),
    KeepAlive(Option<u64>),
    Schedule(Option<Schedule>),
    OnNarrow(NarrowingPolicy),
    Strict(bool),
}

impl EditEntitlement {
    /// Covers all grants, because the stored narrowing policy may revoke or shorten them.
    #[expect(clippy::unused_self, reason = "every step has this method")]
    pub(super) fn write_set(&self, tenant: &TenantId) -> WriteSet {
        WriteSet { may_add: any_grant(tenant), may_remove: any_grant(tenant) }
    }

    pub(super) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided<Box<Entitlement>>, Stop> {
        let old = context.state.entitlement(context.tenant, &self.id)?;
        let policy = old.ok_or_else(|| Refusal::EntitlementMissing(self.id.clone()))?.policy;
        let (put, strict) = self.applied(policy);
        put.write(context, strict)
    }

    /// Returns the equivalent update, and whether it is strict if the edit sets that.
    pub(crate) fn applied(&self, mut policy: Policy) -> (PutEntitlement, Option<bool>) {
        self.adjust_durations(&mut policy);
        let mut strict = None;
        for setting in self.settings.iter().cloned() {
            match setting {
                Setting::Role(role) => policy.role = role,
                Setting::Scope(scope) => policy.scope = scope,
                Setting::Who(who) => policy.who = who,
                Setting::MinDuration(ms) => policy.duration.least_ms = ms,
                Setting::DefaultDuration(ms) => policy.duration.usual_ms = ms,
                Setting::MaxDuration(ms) => policy.duration.most_ms = ms,
                Setting::MaxTotal(ms) => policy.total_ms = ms,
                Setting::Steps(steps) => policy.steps = steps,
                Setting::Emergency(emergency) => policy.emergency = emergency,
                Setting::ApproveIf(condition) => policy.approve_if = condition,
                Setting::DenyIf(condition) => policy.deny_if = condition,
                Setting::Require(condition) => policy.require = condition,
                Setting::Justification(justification) => policy.justification = justification,
                Setting::RequestTtl(ms) => policy.request_ttl_ms = ms,
                Setting::MaxHolders(count) => policy.holders_max = count,
                Setting::CoolDown(ms) => policy.cool_down_ms = ms,
                Setting::MaxUses(count) => policy.uses_max = count,
                Setting::KeepAlive(ms) => policy.keep_alive_ms = ms,
                Setting::Schedule(schedule) => policy.schedule = schedule,
                Setting::OnNarrow(narrowed) => policy.narrowed = narrowed,
                Setting::Strict(is_strict) => strict = Some(is_strict),
            }
        }
        (PutEntitlement { id: self.id.clone(), policy, replaces: true }, strict)
    }

    /// Moves the durations that depend on an edited one, as their defaults do at creation. Explicit values are applied afterwards.
    fn adjust_durations(&self, policy: &mut Policy) {
        let span = &mut policy.duration;
        let has_separate_total = policy.total_ms != span.most_ms;
        for setting in &self.settings {
            if let Setting::MaxDuration(ms) = setting
                && !has_separate_total
            {
                policy.total_ms = *ms;
            }
            if let Setting::MaxDuration(ms) | Setting::DefaultDuration(ms) = setting {
                span.usual_ms = span.usual_ms.min(*ms);
                span.least_ms = span.least_ms.min(*ms);
            }
        }
    }
}
