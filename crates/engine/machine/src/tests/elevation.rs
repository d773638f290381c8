//! Checks random elevation histories against a simple model of approvals: no subject gets more than was approved, and
//! nothing that has ended starts again.

use std::collections::{BTreeMap, BTreeSet};

use portcullis_model::{
    AccessRequest, AccessReviewState, Actor, Close, ClusterId, DurationLimits, EntitlementId, Grant, GrantFilter,
    GrantId, Justification, NarrowingPolicy, NodeId, Policy, RequestState, Review, ReviewOutcome, Revision, Step,
    Subject, TenantId, Timestamp, Verdict, Verified,
};
use proptest::collection::vec;
use proptest::prelude::*;

use super::coverage::Coverage;
use super::histories::runner;
use crate::command::{CreateRole, DueEnd, ExpireGrants, Initialise, RevokeGrants, Update, WriteRelationships};
use crate::elevation::access_review::{CompleteReview, CreateReview, DecideReview, Due};
use crate::elevation::{
    CloseRequest, Elevation, EndGrant, Ending, ExtendGrant, Extension, Put, PutEntitlement, RequestAccess,
    ReviewRequest, Sight,
};
use crate::memory::Memory;
use crate::script::Machine;
use crate::{Command, Effect, Envelope, Stamp, State, VERSION_SUPPORTED};

const CASES: u32 = 10_000;
const MINUTE_MS: u64 = 60_000;
const START_TIME: i64 = 1_800_000_000_000;
const PEOPLE: [&str; 6] = ["user:a", "user:b", "user:c", "user:l", "user:m", "user:n"];
const ENTITLEMENTS: [&str; 3] = ["e0", "e1", "e2"];
const REVIEWS: [&str; 2] = ["v0", "v1"];
const SCOPES: [&str; 4] = ["cluster:prod", "server:s0", "server:s1", "server:elsewhere"];
const STEPS: [&[&str]; 5] = [
    &[],
    &["1 of group:leads#member"],
    &["2 of group:leads#member"],
    &["1 of group:leads#member deny 2", "1 of user:n or 2 of group:leads#member"],
    &["1 of group:oncall#member"],
];

#[derive(Clone, Debug)]
enum Act {
    Entitle { id: usize, steps: usize, max: u64, total: u64, holders: Option<u32>, emergency: bool },
    Request { id: usize, entitlement: usize, beneficiary: usize, scope: usize, minutes: u64 },
    Review { id: usize, verdict: Verdict, shorter: Option<u64> },
    Close(usize, Close),
    Renew(usize),
    End(usize, Ending),
    Revoke(usize),
    Expire(usize),
    Join(bool, usize),
    Leave(bool, usize),
    ReviewAll { id: usize, unanswered: ReviewOutcome, minutes: u64 },
    Decide { id: usize, grant: usize, fate: ReviewOutcome },
    Complete(usize),
}

#[derive(Clone, Debug)]
struct Moment {
    act: Act,
    who: usize,
    later_ms: i64,
}

fn act() -> impl Strategy<Value = Act> {
    let request = || 0..5_usize;
    let holders = prop::option::weighted(0.3, 1..3_u32);
    prop_oneof![
        2 => (0..3_usize, 0..STEPS.len(), 1..9_u64, 0..9_u64, holders, prop::bool::weighted(0.2)).prop_map(
            |(id, steps, max, more, holders, emergency)| {
                Act::Entitle { id, steps, max, total: max + more, holders, emergency }
            }
        ),
        8 => (request(), 0..3_usize, likely(0..2), prop_oneof![9 => 0..3_usize, 1 => Just(3)], 1..6_u64).prop_map(
            |(id, entitlement, beneficiary, scope, minutes)| {
                Act::Request { id, entitlement, beneficiary, scope, minutes }
            }
        ),
        12 => (request(), prop::bool::weighted(0.8), prop::option::weighted(0.2, 1..5_u64)).prop_map(
            |(id, agrees, shorter)| {
                let verdict = if agrees { Verdict::Approve } else { Verdict::Deny };
                Act::Review { id, verdict, shorter }
            }
        ),
        1 => (request(), prop::bool::ANY)
            .prop_map(|(id, own)| Act::Close(id, if own { Close::Withdraw } else { Close::Cancel })),
        3 => request().prop_map(Act::Renew),
        1 => (request(), prop::bool::ANY)
            .prop_map(|(id, gives)| Act::End(id, if gives { Ending::Relinquish } else { Ending::Consume })),
        1 => request().prop_map(Act::Revoke),
        1 => request().prop_map(Act::Expire),
        2 => (prop::bool::ANY, 0..PEOPLE.len()).prop_map(|(leads, who)| Act::Join(leads, who)),
        1 => (prop::bool::ANY, 0..PEOPLE.len()).prop_map(|(leads, who)| Act::Leave(leads, who)),
        2 => (0..2_usize, fate(), 1..9_u64)
            .prop_map(|(id, unanswered, minutes)| Act::ReviewAll { id, unanswered, minutes }),
        4 => (0..2_usize, request(), fate()).prop_map(|(id, grant, fate)| Act::Decide { id, grant, fate }),
        1 => (0..2_usize).prop_map(Act::Complete),
    ]
}

fn fate() -> impl Strategy<Value = ReviewOutcome> {
    prop_oneof![Just(ReviewOutcome::Keep), Just(ReviewOutcome::Revoke)]
}

/// Picks a person, usually an initial member of the relevant group.
fn likely(members: std::ops::Range<usize>) -> impl Strategy<Value = usize> {
    prop_oneof![3 => members, 1 => 0..PEOPLE.len()]
}

fn history() -> impl Strategy<Value = Vec<Moment>> {
    let moment = (act(), likely(3..5), 0..MINUTE_MS.cast_signed());
    vec(moment.prop_map(|(act, who, later_ms)| Moment { act, who, later_ms }), 20..50)
}

fn request_id(nth: usize) -> GrantId {
    format!("r{nth}").parse().unwrap()
}

fn member(leads: bool, who: usize) -> String {
    format!("group:{}#member@{}", if leads { "leads" } else { "oncall" }, PEOPLE[who])
}

fn policy(steps: usize, max: u64, total: u64, holders: Option<u32>, emergency: bool) -> Policy {
    Policy {
        role: "operator".parse().unwrap(),
        scope: "cluster:prod".parse().unwrap(),
        who: ["group:oncall#member".parse().unwrap()].into(),
        duration: DurationLimits { least_ms: 1, usual_ms: MINUTE_MS, most_ms: max * MINUTE_MS },
        total_ms: total * MINUTE_MS,
        steps: STEPS[steps].iter().map(|step| step.parse().unwrap()).collect(),
        emergency,
        approve_if: None,
        deny_if: None,
        require: None,
        justification: if emergency { Justification::Text } else { Justification::None },
        request_ttl_ms: 10 * MINUTE_MS,
        holders_max: holders,
        cool_down_ms: 0,
        uses_max: Some(2),
        keep_alive_ms: None,
        schedule: None,
        narrowed: NarrowingPolicy::Keep,
    }
}

impl Moment {
    /// Returns the caller. Most requests are made by their beneficiary.
    fn actor(&self) -> &'static str {
        match self.act {
            Act::Request { beneficiary, .. } if self.later_ms % 10 != 0 => PEOPLE[beneficiary],
            _ => PEOPLE[self.who],
        }
    }
}

impl Act {
    fn command(&self, state: &Memory) -> Command {
        let tenant = TenantId::default_tenant();
        let elevate = |step| Command::Elevate(step);
        let asked = |id: usize| state.access_request(&tenant, &request_id(id)).unwrap();
        match self {
            Self::Entitle { id, steps, max, total, holders, emergency } => {
                let id = ENTITLEMENTS[*id].parse().unwrap();
                let replaces = state.entitlement(&tenant, &id).unwrap().is_some();
                let policy = policy(*steps, *max, *total, *holders, *emergency);
                elevate(Elevation::PutEntitlement(Box::new(PutEntitlement { id, policy, replaces })))
            }
            Self::Request { id, entitlement, beneficiary, scope, minutes } => {
                elevate(Elevation::Request(Box::new(RequestAccess {
                    id: request_id(*id),
                    entitlement: ENTITLEMENTS[*entitlement].parse().unwrap(),
                    beneficiary: PEOPLE[*beneficiary].parse().unwrap(),
                    role: "operator".parse().unwrap(),
                    scope: SCOPES[*scope].parse().unwrap(),
                    duration_ms: Some(minutes * MINUTE_MS),
                    start: None,
                    ticket: None,
                    identity: portcullis_model::Context::default(),
                    session: None,
                })))
            }
            Self::Review { id, verdict, shorter } => {
                let known = asked(*id);
                elevate(Elevation::Review(ReviewRequest {
                    request: request_id(*id),
                    beneficiary: known.as_ref().map_or("user:a".parse().unwrap(), |known| known.beneficiary.clone()),
                    role: "operator".parse().unwrap(),
                    scope: known.map_or(SCOPES[0].parse().unwrap(), |known| known.scope),
                    verdict: *verdict,
                    shorter_ms: shorter.map(|minutes| minutes * MINUTE_MS),
                }))
            }
            Self::Close(id, how) => elevate(Elevation::Close(CloseRequest { request: request_id(*id), how: *how })),
            Self::Renew(id) => {
                let known = state.grant(&tenant, &request_id(*id)).unwrap();
                let sight = known.map_or_else(
                    || Sight {
                        subject: "user:a".parse().unwrap(),
                        role: "operator".parse().unwrap(),
                        scope: SCOPES[0].parse().unwrap(),
                    },
                    |grant| Sight { subject: grant.subject, role: grant.role, scope: grant.scope },
                );
                let (how, identity) = (Extension::Renew(None), portcullis_model::Context::default());
                let grant = request_id(*id);
                elevate(Elevation::Extend(Box::new(ExtendGrant { grant, sight, how, identity, by_right: true })))
            }
            Self::End(id, how) => {
                elevate(Elevation::End(EndGrant { grant: request_id(*id), how: *how, by_right: true }))
            }
            Self::Revoke(id) => Command::RevokeGrants(RevokeGrants { ids: [request_id(*id)].into() }),
            Self::Expire(id) => {
                let version =
                    state.grant(&tenant, &request_id(*id)).unwrap().map_or(Revision(0), |grant| grant.modified);
                Command::ExpireGrants(ExpireGrants { due: vec![DueEnd { tenant, id: request_id(*id), version }] })
            }
            Self::ReviewAll { .. } | Self::Decide { .. } | Self::Complete(_) => {
                Command::Elevate(self.about_access_review(state))
            }
            Self::Join(leads, who) => relate(Update::Touch(member(*leads, *who).parse().unwrap())),
            Self::Leave(leads, who) => relate(Update::Delete(member(*leads, *who).parse().unwrap())),
        }
    }

    fn about_access_review(&self, state: &Memory) -> Elevation {
        let tenant = TenantId::default_tenant();
        match self {
            Self::ReviewAll { id, unanswered, minutes } => Elevation::CreateReview(Box::new(CreateReview {
                id: REVIEWS[*id].parse().unwrap(),
                filter: GrantFilter::default(),
                reviewers: ["group:leads#member".parse().unwrap(), "user:a".parse().unwrap()].into(),
                due: Due::After(minutes * MINUTE_MS),
                unanswered: *unanswered,
            })),
            Self::Decide { id, grant, fate } => {
                let review = REVIEWS[*id].parse().unwrap();
                let items = state.reviewed_grants(&tenant, &review).unwrap();
                let item = items.get(grant % items.len().max(1));
                let grants = [item.map_or(request_id(*grant), |item| item.grant.clone())].into();
                Elevation::DecideReview(DecideReview { review, grants, fate: *fate })
            }
            Self::Complete(id) => {
                let (id, filter) = (REVIEWS[*id].parse().unwrap(), GrantFilter::default());
                let version = state.access_review(&tenant, &id).unwrap().map_or(Revision(0), |review| review.modified);
                Elevation::CompleteReview(CompleteReview { tenant, id, version, filter })
            }
            _ => unreachable!("INVARIANT: the others are no access reviews"),
        }
    }
}

fn relate(update: Update) -> Command {
    Command::WriteRelationships(WriteRelationships { updates: vec![update] })
}

fn envelope(command: Command, who: &str, now: i64) -> Envelope {
    let of_system = matches!(
        command,
        Command::Initialise(_) | Command::ExpireGrants(_) | Command::Elevate(Elevation::CompleteReview(_))
    );
    Envelope {
        version: VERSION_SUPPORTED,
        tenant: if of_system { TenantId::system() } else { TenantId::default_tenant() },
        actor: Actor { caller: who.parse().unwrap(), on_behalf_of: None, verified: Verified::Assumed },
        reason: Some("because".parse().unwrap()),
        idempotency: None,
        preconditions: Vec::new(),
        stamp: Stamp { reading_ms: now, error_ms: 50 },
        salt: [7; 16],
        metadata: None,
        command,
    }
}

/// An independent model of memberships and approvals.
#[derive(Default)]
struct Model {
    members: BTreeSet<String>,
    /// The reviewers of each request, with the step and the approval rules that each matches.
    agreed: BTreeMap<GrantId, Vec<(Subject, u32, BTreeSet<usize>)>>,
    over: BTreeMap<GrantId, Grant>,
    /// The entitlement of each request.
    asked: BTreeMap<GrantId, EntitlementId>,
}

impl Model {
    fn is_in(&self, who: &Subject, group: &Subject) -> bool {
        who == group || self.members.contains(&format!("{group}@{who}"))
    }

    fn note(&mut self, act: &Act) {
        match act {
            Act::Join(leads, who) => drop(self.members.insert(member(*leads, *who))),
            Act::Leave(leads, who) => drop(self.members.remove(&member(*leads, *who))),
            _ => {}
        }
    }

    /// Records the latest review, using the model's own group memberships.
    fn hear(&mut self, request: &AccessRequest, steps: &[Step]) -> Result<(), TestCaseError> {
        let Some(review) = request.reviews.last() else { return Ok(()) };
        let who = review.by.person().clone();
        prop_assert!(who != *request.requester() && who != Subject::Object(request.beneficiary.clone()));
        let heard = self.agreed.get(&request.id).map_or(0, Vec::len);
        if heard == request.reviews.len() {
            return Ok(());
        }
        let alternatives = steps.get(review.step as usize).map_or(&[][..], |step| &step.alternatives);
        let counts = alternatives.iter().enumerate();
        let counts = counts.filter(|(_, one)| one.reviewers.iter().any(|group| self.is_in(&who, group)));
        let counts = counts.map(|(nth, _)| nth).collect();
        let agreed = self.agreed.entry(request.id.clone()).or_default();
        prop_assert!(agreed.iter().all(|(other, ..)| *other != who), "{who} has spoken twice");
        agreed.push((who, review.step, counts));
        Ok(())
    }

    /// Returns whether every step has enough approvals.
    fn has_agreed(&self, request: &AccessRequest, steps: &[Step]) -> bool {
        let approvals = self.agreed.get(&request.id).cloned().unwrap_or_default();
        let approved = |nth: usize, alternative: usize| {
            let agrees = |(review, (_, step, counts)): &(&Review, &(Subject, u32, BTreeSet<usize>))| {
                review.verdict == Verdict::Approve && *step as usize == nth && counts.contains(&alternative)
            };
            request.reviews.iter().zip(&approvals).filter(agrees).count()
        };
        steps.iter().enumerate().all(|(nth, step)| {
            let mut alternatives = step.alternatives.iter().enumerate();
            alternatives.any(|(place, one)| approved(nth, place) >= one.approvals as usize)
        })
    }
}

#[test]
fn no_subject_gets_more_than_was_approved() {
    let coverage = Coverage::default();
    let tested = runner(CASES).run(&history(), |history| play(&history, &coverage));
    tested.unwrap();
    for what in ["reviewed", "certified", "revoked by review"] {
        assert!(coverage.of(what) >= CASES / 200, "{what}: only {}", coverage.of(what));
    }
    for what in ["given at once", "given after reviews", "given in an emergency", "renewed", "denied", "over"] {
        assert!(coverage.of(what) >= CASES / 20, "{what}: only {}", coverage.of(what));
    }
}

fn play(history: &[Moment], coverage: &Coverage) -> Result<(), TestCaseError> {
    let (mut state, mut account, mut now) = (Memory::default(), Model::default(), START_TIME);
    let role = CreateRole { id: "operator".parse().unwrap(), permissions: [].into(), inherits: [].into() };
    let below =
        ["s0", "s1"].map(|server| Update::Touch(format!("server:{server}#parent@cluster:prod").parse().unwrap()));
    let first = [
        Command::Initialise(Initialise { cluster: ClusterId([1; 16]), node: NodeId(1) }),
        Command::CreateRole(role),
        Command::WriteRelationships(WriteRelationships { updates: below.into() }),
    ];
    let mut revision = Revision(0);
    let mut apply = |state: &mut Memory, command, who: &str, now| {
        revision = Revision(revision.0 + 1);
        Machine::apply(state, revision, envelope(command, who, now)).unwrap()
    };
    for command in first {
        apply(&mut state, command, "user:root", now).result.unwrap();
    }
    let joins = [(false, 0), (false, 1), (true, 3), (true, 4)].map(|(leads, who)| Act::Join(leads, who));
    let entitled = [(0, 2), (1, 0), (2, 1)].map(|(id, steps)| Act::Entitle {
        id,
        steps,
        max: 5,
        total: 8,
        holders: None,
        emergency: false,
    });
    let begun = joins.into_iter().chain(entitled).map(|act| Moment { act, who: 0, later_ms: 0 });
    for moment in begun.chain(history.iter().cloned()) {
        now += moment.later_ms;
        let command = moment.act.command(&state);
        let before = state.clone();
        let applied = apply(&mut state, command, moment.actor(), now);
        if applied.result.is_ok() {
            account.note(&moment.act);
        }
        for effect in &applied.change.effects {
            check(effect, &before, &mut account, now, coverage)?;
        }
        for (id, grant) in &account.over {
            let now = state.grant(&TenantId::default_tenant(), id).unwrap();
            prop_assert_eq!(now.as_ref(), Some(grant));
        }
    }
    Ok(())
}

fn check(
    effect: &Effect,
    before: &Memory,
    account: &mut Model,
    now: i64,
    coverage: &Coverage,
) -> Result<(), TestCaseError> {
    let tenant = TenantId::default_tenant();
    match effect {
        Effect::Elevation { put: Put::Request(request), .. } => {
            let old = before.access_request(&tenant, &request.id).unwrap();
            let entitlement = before.entitlement(&tenant, &request.entitlement).unwrap();
            let steps = entitlement.as_ref().map_or(&[][..], |entitlement| &entitlement.policy.steps);
            account.asked.insert(request.id.clone(), request.entitlement.clone());
            prop_assert!(old.as_ref().is_none_or(AccessRequest::is_open), "a state that never leaves: {old:?}");
            account.hear(request, steps)?;
            let was_pending = old.is_none_or(|old| old.state == RequestState::Pending);
            match &request.state {
                RequestState::Approved { use_found: None, .. } if was_pending => {
                    prop_assert!(account.has_agreed(request, steps), "{request:?}");
                    coverage.count(if steps.is_empty() { "given at once" } else { "given after reviews" });
                }
                RequestState::Approved { use_found: Some(None), .. } if was_pending => {
                    prop_assert!(entitlement.is_some_and(|entitlement| entitlement.policy.emergency));
                    coverage.count("given in an emergency");
                }
                RequestState::Denied { .. } => coverage.count("denied"),
                _ => {}
            }
        }
        Effect::Elevation { put: Put::AccessReview(review), .. } => {
            let old = before.access_review(&tenant, &review.id).unwrap();
            prop_assert!(old.is_none_or(|old| old.is_open()), "a state that never leaves: {review:?}");
            if matches!(review.state, AccessReviewState::Completed { .. }) {
                prop_assert!(now >= review.due.0, "completed too early: {review:?}");
                coverage.count("reviewed");
            }
        }
        Effect::Elevation { put: Put::ReviewedGrant(item), .. } => {
            let Some(decision) = &item.decision else { return Ok(()) };
            let (who, grant) = (decision.by.person(), before.grant(&tenant, &item.grant).unwrap().unwrap());
            let review = before.access_review(&tenant, &item.review).unwrap().unwrap();
            prop_assert!(now < review.due.0 && grant.state.is_live() && grant.subject != *who, "{item:?}");
            prop_assert!(review.reviewers.iter().any(|asked| account.is_in(who, asked)), "{item:?}");
            let old = before.reviewed_grant(&tenant, &item.review, &item.grant).unwrap().unwrap().decision;
            prop_assert!(
                old.is_none_or(|old| (old.fate, decision.fate) == (ReviewOutcome::Keep, ReviewOutcome::Revoke))
            );
            coverage.count(if decision.fate == ReviewOutcome::Keep { "certified" } else { "revoked by review" });
        }
        Effect::PutGrant { grant, .. } if !grant.state.is_live() => {
            prop_assert!(!account.over.contains_key(&grant.id), "it ended twice: {grant:?}");
            account.over.insert(grant.id.clone(), (**grant).clone());
            coverage.count("over");
        }
        Effect::PutGrant { grant, .. } => check_live(grant, before, account, now, coverage)?,
        _ => {}
    }
    Ok(())
}

fn check_live(
    grant: &Grant,
    before: &Memory,
    account: &Model,
    now: i64,
    coverage: &Coverage,
) -> Result<(), TestCaseError> {
    let tenant = TenantId::default_tenant();
    // A reviewer's duration shortens emergency access, whatever has become of its entitlement and its holder.
    if let Some(old) = before.grant(&tenant, &grant.id).unwrap()
        && grant.window.end <= old.window.end
    {
        prop_assert!(old.state.is_live(), "{old:?}");
        return Ok(());
    }
    let entitlement = before.entitlement(&tenant, &account.asked[&grant.id]).unwrap().unwrap();
    let policy = &entitlement.policy;
    let end = grant.window.end.unwrap().0;
    let lasts = u64::try_from(end - grant.granted_at.0).unwrap();
    prop_assert!(lasts <= policy.total_ms.max(policy.duration.most_ms), "{grant:?} by {policy:?}");
    prop_assert!(grant.scope.to_string() != "server:elsewhere" && grant.role == policy.role);
    prop_assert!(account.is_in(&grant.subject, &"group:oncall#member".parse().unwrap()), "{grant:?}");
    if let Some(old) = before.grant(&tenant, &grant.id).unwrap() {
        prop_assert!(old.state.is_live() && old.window.end.unwrap() > Timestamp(now), "{old:?}");
        coverage.count("renewed");
    }
    let group = crate::elevation::Group::Entitlement(entitlement.id.clone());
    let others = before.grouped(&tenant, &group, usize::MAX).unwrap().into_iter();
    let others = others.map(|id| before.grant(&tenant, &id).unwrap().unwrap());
    let holders: BTreeSet<Subject> =
        others.filter(|other| other.window.end > Some(Timestamp(now))).map(|other| other.subject).collect();
    let is_new = !holders.contains(&grant.subject);
    prop_assert!(!is_new || policy.holders_max.is_none_or(|max| holders.len() < max as usize));
    Ok(())
}
