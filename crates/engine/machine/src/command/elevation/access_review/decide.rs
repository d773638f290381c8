use std::collections::{BTreeMap, BTreeSet};

use portcullis_model::{
    AccessReview, AccessReviewId, Actor, Clock, Grant, GrantId, Object, ReviewDecision, ReviewOutcome, ReviewedGrant,
    Subject, TenantId, limit,
};
use serde::{Deserialize, Serialize};

use super::{Refusal, decided, effect, open, refused};
use crate::command::{Context, Decided, Stop, revoke};
use crate::elevation::rules::check_impersonator;
use crate::elevation::{Memberships, Put, contract_end, locked};
use crate::invariant::administrators::is_key;
use crate::membership::{self, Bound, Graph};
use crate::{Read, State, Touch, WriteSet, old_rules};

/// Certifies or revokes grants in an access review. Revocations take effect in the same commit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DecideReview {
    pub review: AccessReviewId,
    pub grants: BTreeSet<GrantId>,
    /// The outcome for these grants.
    pub fate: ReviewOutcome,
}

struct Party {
    who: Subject,
    /// Its groups, before [`old_rules::MEMBERSHIP_BOUNDS`].
    groups: Option<Memberships>,
}

impl DecideReview {
    pub(in crate::command::elevation) fn write_set(&self, tenant: &TenantId) -> WriteSet {
        match self.fate {
            ReviewOutcome::Keep => WriteSet::default(),
            ReviewOutcome::Revoke => {
                let touch = |id: &GrantId| Touch::Grant(tenant.clone(), id.clone());
                WriteSet { may_add: Vec::new(), may_remove: self.grants.iter().map(touch).collect() }
            }
        }
    }

    pub(in crate::command::elevation) fn decide<S: State>(
        &self,
        context: &Context<'_, S>,
    ) -> Result<Decided<Box<AccessReview>>, Stop> {
        if self.grants.len() > limit::UPDATES_MAX {
            let given = self.grants.len() as u64;
            let max = limit::UPDATES_MAX as u64;
            return Err(crate::Refusal::TooMany { what: "grants to decide on".to_owned(), given, max }.into());
        }
        let mut review = open(context, &self.review)?;
        let sides = Self::sides(context, &review)?;
        let mut effects = Vec::new();
        let mut live = Vec::new();
        for id in &self.grants {
            let (item, grant) = self.undecided(context, id)?;
            for party in &sides {
                if party.may_have(context, &grant)? {
                    return Err(refused(Refusal::OwnGrant { who: party.who.clone(), grant: grant.id }));
                }
            }
            // Only a certified grant can be decided again.
            recount(context.version, &mut review, item.decision.is_some(), self.fate);
            let by = context.actor.clone();
            let at = context.clock.reading;
            let reason = context.reason.cloned();
            let decision = Some(ReviewDecision { fate: self.fate, by, at, reason });
            effects.push(effect(context, Put::ReviewedGrant(Box::new(ReviewedGrant { decision, ..item }))));
            live.push(grant);
        }
        if self.fate == ReviewOutcome::Revoke {
            effects.extend(revoke(context, live).1);
        }
        review.modified = context.revision;
        Ok(decided(context, review, effects))
    }

    /// Returns the parties: the person deciding, who must currently be a reviewer, and any caller acting on their
    /// behalf.
    fn sides<S: State>(context: &Context<'_, S>, review: &AccessReview) -> Result<Vec<Party>, Stop> {
        let Actor { caller, .. } = context.actor;
        let person = Party::of(context, context.actor.person())?;
        locked::check_person(context, &person.who)?;
        check_impersonator(context)?;
        if context.version >= old_rules::UNIFORM_ELEVATION {
            contract_end(context, &person.who)?;
        }
        if !membership::is_among(context, &person.who, &review.reviewers)? {
            return Err(refused(Refusal::NotReviewer { who: person.who, review: review.id.clone() }));
        }
        let calls_for_another = person.who != *caller;
        let caller = calls_for_another.then(|| Party::of(context, caller)).transpose()?;
        Ok(std::iter::once(person).chain(caller).collect())
    }

    /// Returns the review item and its grant, if this decision is still possible for it.
    fn undecided<S: State>(&self, context: &Context<'_, S>, id: &GrantId) -> Result<(ReviewedGrant, Grant), Stop> {
        let Context { state, tenant, clock, .. } = context;
        let missing = || refused(Refusal::NotReviewed { review: self.review.clone(), grant: id.clone() });
        let item = state.reviewed_grant(tenant, &self.review, id)?.ok_or_else(missing)?;
        if let Some(ReviewDecision { fate, by, .. }) = &item.decision {
            let grant = id.clone();
            let by = by.person().clone();
            match (fate, self.fate) {
                (ReviewOutcome::Keep, ReviewOutcome::Revoke) => {}
                (ReviewOutcome::Keep, ReviewOutcome::Keep) => {
                    return Err(refused(Refusal::CertifiedAlready { grant, by }));
                }
                (ReviewOutcome::Revoke, _) => return Err(refused(Refusal::RevokedAlready { grant, by })),
            }
        }
        let grant = state.grant(tenant, id)?.ok_or_else(missing)?;
        let is_over = grant.window.end.is_some_and(|end| clock.latest() >= end);
        if !grant.state.is_live() || is_over {
            return Err(refused(Refusal::GrantOver(id.clone())));
        }
        Ok((item, grant))
    }
}

/// Counts a decision. An import at version 9 may have left counts that are too low, which release builds of that version wrapped.
fn recount(version: u32, review: &mut AccessReview, was_kept: bool, fate: ReviewOutcome) {
    let add =
        if version < old_rules::CONSISTENT_IMPORTS { u32::wrapping_add_signed } else { u32::saturating_add_signed };
    review.kept = add(review.kept, -i32::from(was_kept));
    match fate {
        ReviewOutcome::Keep => review.kept = add(review.kept, 1),
        ReviewOutcome::Revoke => review.revoked = add(review.revoked, 1),
    }
}

impl Party {
    fn of<S: State>(context: &Context<'_, S>, who: &Subject) -> Result<Self, Stop> {
        let Context { state, tenant, clock, .. } = context;
        let groups = match who {
            Subject::Object(object) if context.version < old_rules::MEMBERSHIP_BOUNDS => {
                Some(Memberships::of(*state, tenant, object, *clock)?)
            }
            Subject::Object(_) | Subject::Userset { .. } | Subject::Wildcard(_) => None,
        };
        Ok(Self { who: who.clone(), groups })
    }

    /// Returns whether this party may benefit from the grant. Wildcard grants are exempt, since otherwise no one could
    /// review them.
    fn may_have<S: State>(&self, context: &Context<'_, S>, grant: &Grant) -> Read<bool> {
        let in_token = if self.who == context.actor.caller { context.groups } else { &[] };
        Ok(match (&grant.subject, &self.who) {
            (Subject::Wildcard(_), _) => false,
            (holder, Subject::Object(who))
                if context.version >= old_rules::MEMBERSHIP_BOUNDS || !in_token.is_empty() =>
            {
                is_own_key(context.tenant, grant, who)
                    || Graph::of(context)?.with_token_groups(in_token).is_member(who, holder, Bound::Upper)?
            }
            (holder, who) => holder == who || self.groups.as_ref().is_some_and(|groups| groups.has(holder)),
        })
    }
}

/// Returns, for each grant, whether `who` may benefit from it and therefore cannot decide on it. `groups` are those in its token.
pub fn own_grants<S: State>(
    state: &S,
    tenant: &TenantId,
    clock: Clock,
    (who, groups): (&Object, &[Object]),
    grants: &[Grant],
) -> Read<Vec<bool>> {
    let graph = Graph::new(state, tenant, clock)?.with_token_groups(groups);
    let mut known = BTreeMap::new();
    let mut own = Vec::with_capacity(grants.len());
    for grant in grants {
        let holder = &grant.subject;
        let is_member = match known.get(holder) {
            Some(is_member) => *is_member,
            None => !matches!(holder, Subject::Wildcard(_)) && graph.is_member(who, holder, Bound::Upper)?,
        };
        known.insert(holder, is_member);
        own.push(is_member || is_own_key(tenant, grant, who));
    }
    Ok(own)
}

/// The grant of an API key has the key's owner as its scope.
fn is_own_key(tenant: &TenantId, grant: &Grant, who: &Object) -> bool {
    *tenant == TenantId::system() && is_key(&grant.subject) && grant.scope == *who
}
