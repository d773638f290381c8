//! The rules that every call and every change must follow. To add one, write a function and list it here.

mod admission;
mod decisions;
mod elevation;
mod guards;
mod lifetime;
mod parties;
mod reports;
mod rights;
mod stores;
mod writes;

use anyhow::Result;
use portcullis_machine::Change;

use super::call::{Call, Reply};
use super::ledger::{Ledger, State};
use super::model::Moment;

type CallRule = (&'static str, fn(&Answered<'_>) -> Result<()>);
type ChangeRule = (&'static str, fn(&Applied<'_>) -> Result<()>);

const OF_CALLS: &[CallRule] = &[
    ("no call fails internally", writes::is_not_internal),
    ("decisions and their errors are the model's", decisions::match_the_model),
    ("lists and reports agree with the model", reports::match_the_model),
    ("only valid callers with rights are admitted", admission::admits_rightly),
    ("a lock in `system` stops an API key", admission::locked_key_is_refused),
    ("valid callers with rights are admitted", admission::refuses_rightly),
    ("a guard refuses only what the model does not allow", guards::refuses_rightly),
    ("a write does what it says", writes::does_what_it_says),
    ("a store shows what was written, and only that", stores::shows_the_state),
    ("a retry changes no result", writes::retry_repeats),
    ("a removal is not refused for size or quota", writes::removal_is_not_limited),
    ("a quota refuses only what it counts", rights::quota_counts_additions),
    ("a response holds only what its caller may read", rights::trace_needs_read),
    ("a tenant shows nothing of its predecessor", rights::hides_predecessor),
    ("offboarding leaves no request", elevation::offboarding_leaves_no_request),
    ("a separation does not block narrowing", elevation::narrowing_is_not_separated),
];

const OF_CHANGES: &[ChangeRule] = &[
    ("no command breaks an invariant", writes::keeps_invariants),
    ("no side effect lifts a lock", writes::side_effect_lifts_no_lock),
    ("a tenant's command can be read from its audit record", writes::description_is_readable),
    ("a fencing token writes only its own empty role", writes::fencing_writes_only_its_role),
    ("a guard allows at the revision before its write", guards::holds_at_commit),
    ("a dry run changes nothing", writes::dry_run_is_dry),
    ("a write commits only while its caller is admitted", admission::holds_at_commit),
    ("a suspended caller does nothing to others", rights::suspended_caller_is_inert),
    ("only API keys have their ids, and none is revived", rights::keys_stay_revoked),
    ("a predecessor gives no rights over a tenant", rights::predecessor_gives_no_rights),
    ("a denial never grants", elevation::denial_never_grants),
    ("access is given and renewed within its entitlement", elevation::is_within_entitlement),
    ("narrowing covers every grant", elevation::narrowing_covers_all),
    ("cool-downs and holders count the time of holding", elevation::counts_time_of_holding),
    ("a reviewer's limit stays", elevation::limit_stays),
    ("only a request's own reviewers review it", elevation::is_reviewed_by_reviewers),
    ("an approval covers the role's permissions", elevation::approvals_cover_role),
    ("nobody certifies their own grant", elevation::is_not_self_certified),
    ("nobody lifts or leaves their own restriction", parties::own_restriction_stays),
    ("a locked party cannot act", parties::locked_party_cannot_act),
    ("a locked requester's request is not approved", parties::locked_requester_stops_request),
    ("a locked requester's renewal is not approved", parties::locked_requester_stops_renewal),
    ("a locked author's approval is discarded", parties::locked_approval_is_discarded),
    ("a security event ends what its rule says", lifetime::event_ends_access),
    ("an inactive SCIM user is deactivated", lifetime::inactive_user_is_deactivated),
    ("a renewal obeys `deny_if`", lifetime::renewal_obeys_conditions),
    ("a keep-alive obeys `deny_if`", lifetime::keep_alive_obeys_conditions),
    ("narrowing obeys `deny_if`", lifetime::narrowing_obeys_conditions),
    ("every party can relinquish", lifetime::party_can_relinquish),
    ("an unused booking starts no cool-down", lifetime::unused_booking_starts_no_cool_down),
];

/// A call that has returned.
pub(super) struct Answered<'a> {
    pub(super) call: &'a Call,
    pub(super) reply: &'a Reply,
    /// The reply to the same call, if this one is a retry.
    pub(super) earlier: Option<&'a Reply>,
    pub(super) ledger: &'a Ledger,
    /// The first and last revision at which the call may have taken effect.
    pub(super) revisions: (u64, u64),
    /// The first and last time by which a node may have judged it.
    pub(super) times: (i64, i64),
}

/// A command that was applied.
pub(super) struct Applied<'a> {
    pub(super) change: &'a Change,
    pub(super) before: &'a State,
    pub(super) after: &'a State,
    /// The call that caused it, if that had a reason.
    pub(super) call: Option<&'a Call>,
}

/// Returns the rules that a call breaks, each with the problem.
pub(super) fn of_call(answered: &Answered<'_>) -> Vec<(&'static str, anyhow::Error)> {
    OF_CALLS.iter().filter_map(|(rule, check)| Some((*rule, check(answered).err()?))).collect()
}

/// Returns the rules that a change breaks, each with the problem.
pub(super) fn of_change(applied: &Applied<'_>) -> Vec<(&'static str, anyhow::Error)> {
    OF_CHANGES.iter().filter_map(|(rule, check)| Some((*rule, check(applied).err()?))).collect()
}

impl Answered<'_> {
    /// Returns whether something holds at some moment of the call.
    fn ever(&self, holds: &dyn Fn(Moment<'_>) -> bool) -> bool {
        self.ever_within(self.revisions, self.times, holds)
    }

    fn ever_within(
        &self,
        (first, last): (u64, u64),
        (from, until): (i64, i64),
        holds: &dyn Fn(Moment<'_>) -> bool,
    ) -> bool {
        let states = self.ledger.between(first, last);
        states.iter().any(|(_, state)| holds(state.at(from)))
            || states.iter().any(|(_, state)| {
                let ends = state.facts.tenants.values().flat_map(|tenant| tenant.ends());
                let mut times = ends.filter(|end| (from..=until).contains(end)).chain([from]);
                times.any(|now| holds(state.at(now)) || holds(Moment { ends_late: true, ..state.at(now) }))
            })
    }

    /// Returns `false` if the call is a successful write, and the state right after it lacks a property.
    fn leaves(&self, is_so: &dyn Fn(&State) -> bool) -> bool {
        let is_write = self.call.method.is_write && self.reply.error.is_none() && !writes::is_dry_run(self.call);
        if !is_write {
            return true;
        }
        let Some(revision) = self.reply.revision() else { return true };
        // These may have several commits, and name only the last.
        let (name, is_in_shard) = (self.call.method.name(), self.ledger.latest().progress.is_some());
        let has_steps = name.starts_with("OffboardSubject") || (name == "DeleteTenant" && is_in_shard);
        let first = if has_steps { self.revisions.0.min(revision) } else { revision };
        self.earlier.is_some() || self.ledger.between(first, revision).iter().any(|(_, state)| is_so(state))
    }
}

impl Applied<'_> {
    /// Returns the facts that the command was decided on, including those that had expired but were not yet removed.
    fn facts_before(&self) -> Moment<'_> {
        self.before.at(i64::MIN)
    }

    fn has_effects(&self) -> bool {
        !self.change.effects.iter().all(super::ledger::is_bookkeeping)
    }
}
