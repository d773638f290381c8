//! The rules of entries up to cluster version 9, where each occasion had a list of its own. They must not change.

use crate::command::Stop;
use crate::elevation::condition::{self, Answer};
use crate::elevation::rules::{Assessment, Case, Occasion, Route, Rule};
use crate::elevation::{Group, Refusal};
use crate::{Read, State};

impl<'a, 'b, S: State> Case<'a, 'b, S> {
    const WHEN_REQUESTED: [Rule<'a, 'b, S>; 12] = [
        Self::are_entitled,
        Self::are_parties_unlocked,
        Self::is_narrow,
        Self::has_valid_duration,
        Self::starts_soon,
        Self::is_justified,
        Self::meets_requirement,
        Self::has_cooled_down_v9,
        Self::has_no_unreviewed_emergency,
        Self::is_in_time,
        Self::is_not_denied,
        Self::can_be_approved,
    ];

    const WHEN_GRANTED: [Rule<'a, 'b, S>; 6] = [
        Self::are_entitled,
        Self::are_parties_unlocked,
        Self::is_narrow,
        Self::has_cooled_down_v9,
        Self::has_room_v9,
        Self::is_in_time,
    ];

    const WHEN_RENEWED: [Rule<'a, 'b, S>; 5] =
        [Self::are_entitled, Self::is_narrow, Self::meets_requirement, Self::is_in_time, Self::is_not_denied_v9];

    pub(crate) fn assess_v9(&self) -> Read<Assessment> {
        let objections = match self.occasion {
            Occasion::Request(Route::Immediate) => {
                self.objections(&[Self::WHEN_REQUESTED.as_slice(), &[Self::has_room_v9]].concat())?
            }
            Occasion::Request(Route::Denied | Route::Reviewed) => self.objections(&Self::WHEN_REQUESTED)?,
            Occasion::Approval => self.objections(&Self::WHEN_GRANTED)?,
            // These entries narrow by [`super::narrowing`].
            Occasion::Renewal(_) | Occasion::Narrowing { .. } => self.objections(&Self::WHEN_RENEWED)?,
        };
        let ends = self.closes().map_or(self.period.ends, |closes| closes.min(self.period.ends));
        Ok(Assessment { objections, allowance: self.allowance(ends) })
    }

    fn is_not_denied_v9(&self) -> Result<(), Stop> {
        match &self.entitlement.policy.deny_if {
            Some(condition) if condition::ask(self.context, condition, self.request, None)? != Answer::Fails => {
                Err(self.not_met(format!("not ({condition})"), String::new()))
            }
            Some(_) | None => Ok(()),
        }
    }

    fn has_cooled_down_v9(&self) -> Result<(), Stop> {
        let who = &self.request.beneficiary;
        let entitlement = &self.entitlement.id;
        let cool_down_ms = self.entitlement.policy.cool_down_ms;
        if cool_down_ms == 0 {
            return Ok(());
        }
        let last = self.context.state.last_grant_end(self.context.tenant, entitlement, who)?;
        match last.map(|last| last.plus_ms(cool_down_ms)) {
            Some(until) if self.context.clock.reading < until => {
                Err(Refusal::CoolingDown { who: who.clone(), entitlement: entitlement.clone(), until }.into())
            }
            Some(_) | None => Ok(()),
        }
    }

    fn has_room_v9(&self) -> Result<(), Stop> {
        let Some(max) = self.entitlement.policy.holders_max else { return Ok(()) };
        let max = max as usize;
        let group = Group::Entitlement(self.entitlement.id.clone());
        let holders = self.context.state.grouped(self.context.tenant, &group, max)?;
        if holders.len() < max {
            return Ok(());
        }
        Err(Refusal::HoldersFull { entitlement: self.entitlement.id.clone(), max: max as u64 }.into())
    }
}
