//! Golden samples of elevation records, commands and refusals.

use std::num::NonZeroU64;

use portcullis_machine::command::{CreateGrant, CreateRole, End, UpdateRole};
use portcullis_machine::elevation::{
    ApprovalRules, CallerGroups, ChangeContract, CloseRequest, CreateSeparation, DeleteEntitlement, DeleteSeparation,
    DeleteTarget, DueRequest, EditEntitlement, EditRole, Elevation, EndGrant, Ending, ExpireRequests, ExtendGrant,
    Extension, GrantLabelled, Mirror, Progress, Put, PutEntitlement, Refusal, RegisterExternal, RemoveExternal,
    ReportTarget, RequestAccess, RequestGroups, RequestTerms, RequestWithKeepAlive, RetractReview, ReviewRenewal,
    ReviewRequest, RevokeLabelled, RoleContents, SetEdit, Setting, Sight, StrictRequest, Target, WriteEntitlement,
    WriteRole,
};
use portcullis_model::{
    AccessRequest, AccessReviewState, Close, Context, DurationLimits, Entitlement, EntitlementId, External,
    GrantConstraints, GrantFilter, GrantId, Justification, Label, NarrowingPolicy, Policy, Renewal, RequestState,
    Review, Revision, Role, Separation, SeparationKind, Timestamp, Verdict,
};

use super::{GoldenFile, access_reviews, actor, lock, reason, role, scope, subject, tenant};

pub(super) fn check(frozen: &mut GoldenFile) {
    frozen.chain("Elevation", after);
    frozen.chain("Put", put_after);
    frozen.chain("RoleContents", contents_after);
    frozen.chain("RequestState", state_after);
    frozen.chain("Elevation/Refusal", refusal_after);
    frozen.chain("AccessReviewState", access_reviews::state_after);
    frozen.chain("AccessReview/Refusal", access_reviews::refusal_after);
}

fn id() -> EntitlementId {
    "e".parse().unwrap()
}

fn grant() -> GrantId {
    "g".parse().unwrap()
}

fn label() -> Label {
    "build:7".parse().unwrap()
}

fn identity() -> Context {
    r#"{"acr":"aal2"}"#.parse().unwrap()
}

/// A policy with every field populated.
fn policy() -> Policy {
    Policy {
        role: role().id,
        scope: scope(),
        who: [subject(), "group:g#member".parse().unwrap()].into(),
        duration: DurationLimits { least_ms: 1, usual_ms: 300, most_ms: 70_000 },
        total_ms: 80_000,
        steps: vec!["2 of group:g#member deny 3 or 1 of user:b".parse().unwrap()],
        emergency: true,
        approve_if: Some("true".to_owned()),
        deny_if: Some("false".to_owned()),
        require: Some("acr != ''".to_owned()),
        justification: Justification::Ticket("OPS-[0-9]+".to_owned()),
        request_ttl_ms: 90_000,
        holders_max: Some(5),
        cool_down_ms: 600,
        uses_max: Some(7),
        keep_alive_ms: Some(8_000),
        schedule: Some("0 9 * * MON-FRI/8h".parse().unwrap()),
        narrowed: NarrowingPolicy::Clamp,
    }
}

pub(crate) fn entitlement() -> Entitlement {
    Entitlement { id: id(), policy: policy(), created: Revision(3), modified: Revision(300) }
}

pub(crate) fn request(state: RequestState) -> AccessRequest {
    AccessRequest {
        id: grant(),
        entitlement: id(),
        entitlement_version: Revision(3),
        beneficiary: "user:a".parse().unwrap(),
        role: role().id,
        scope: scope(),
        duration_ms: 300,
        start: Some(Timestamp(1_000)),
        reason: Some(reason()),
        ticket: Some(reason()),
        identity: identity(),
        session: Some(label()),
        requested_by: actor(),
        requested_at: Timestamp(500),
        expires: Timestamp(90_500),
        reviews: vec![Review {
            by: actor(),
            at: Timestamp(600),
            verdict: Verdict::Deny,
            reason: None,
            step: 1,
            counts_for: vec![0, 2],
            shortened: true,
        }],
        state,
        created: Revision(4),
        modified: Revision(300),
    }
}

fn state_after(previous: Option<&RequestState>) -> Option<RequestState> {
    let at = Timestamp(700);
    Some(match previous {
        None => RequestState::Pending,
        Some(RequestState::Pending) => RequestState::Approved { at, use_found: Some(Some(Verdict::Approve)) },
        Some(RequestState::Approved { .. }) => RequestState::Denied { at },
        Some(RequestState::Denied { .. }) => RequestState::Expired { at },
        Some(RequestState::Expired { .. }) => RequestState::Withdrawn { at },
        Some(RequestState::Withdrawn { .. }) => RequestState::Cancelled { at, by: actor(), reason: Some(reason()) },
        Some(RequestState::Cancelled { .. }) => return None,
    })
}

pub(crate) fn terms() -> GrantConstraints {
    GrantConstraints {
        grant: grant(),
        entitlement: Some(id()),
        session: Some(label()),
        tags: [label()].into(),
        renewal: Some(Renewal { most_ms: 300, latest: Timestamp(70_000) }),
        agreed_end: Some(Timestamp(60_000)),
        keep_alive_ms: NonZeroU64::new(8_000),
        uses_left: Some(7),
    }
}

pub(super) fn request_terms() -> RequestTerms {
    let approval = Some(ApprovalRules { steps: entitlement().policy.steps, is_strict: true });
    RequestTerms { request: grant(), total_ms: Some(300), approval }
}

pub(super) fn request_groups() -> RequestGroups {
    let caller = CallerGroups { caller: "user:a".parse().unwrap(), groups: ["group:g".parse().unwrap()].into() };
    RequestGroups { request: grant(), callers: vec![caller] }
}

pub(super) fn configuration() -> portcullis_machine::Command {
    use portcullis_machine::configuration::{ApplyConfiguration, EntitlementSpec, RoleSpec, SeparationSpec};
    let (Role { id: role_id, permissions, inherits, .. }, set) = (role(), separation());
    portcullis_machine::Command::ApplyConfiguration(Box::new(ApplyConfiguration {
        expected: vec![7; 32],
        schema: Some(portcullis_machine::command::WriteSchema { text: "definition user {}".to_owned() }),
        roles: [(role_id, Some(RoleSpec { permissions, inherits, elevated_only: true }))].into(),
        entitlements: [(id(), Some(EntitlementSpec { policy: entitlement().policy, strict: true }))].into(),
        separations: [(set.id.clone(), SeparationSpec { roles: set.roles, max: 1, kind: set.kind })].into(),
        deleted_separations: [set.id].into(),
        ..ApplyConfiguration::default()
    }))
}

pub(super) fn separation() -> Separation {
    Separation {
        id: "s".parse().unwrap(),
        roles: [role().id].into(),
        most: 300,
        kind: SeparationKind::Dynamic,
        created: Revision(300),
    }
}

pub(super) fn put_after(previous: Option<&Put>) -> Option<Put> {
    Some(match previous {
        None => Put::Entitlement(Box::new(entitlement())),
        Some(Put::Entitlement(_)) => Put::NoEntitlement(id()),
        Some(Put::NoEntitlement(_)) => Put::Request(Box::new(request(RequestState::Pending))),
        Some(Put::Request(_)) => Put::Terms(Box::new(terms())),
        Some(Put::Terms(_)) => Put::Separation(Box::new(separation())),
        Some(Put::Separation(_)) => Put::NoSeparation(separation().id),
        Some(Put::NoSeparation(_)) => Put::ElevatedOnly(role().id),
        Some(Put::ElevatedOnly(_)) => Put::NotElevatedOnly(role().id),
        Some(Put::NotElevatedOnly(_)) => Put::External(Box::new(external())),
        Some(Put::External(_)) => Put::NoExternal(external().subject),
        Some(Put::NoExternal(_)) => Put::AccessReview(Box::new(access_reviews::review(AccessReviewState::Open))),
        Some(Put::AccessReview(_)) => Put::ReviewedGrant(Box::new(access_reviews::reviewed_grant())),
        Some(Put::ReviewedGrant(_)) => Put::Strict(id(), role().id),
        Some(Put::Strict(..)) => Put::NotStrict(id()),
        Some(Put::NotStrict(_)) => Put::StrictRequest(Box::new(StrictRequest {
            request: grant(),
            permissions: role().permissions,
            renews: Some(grant()),
            renewal: None,
        })),
        Some(Put::StrictRequest(_)) => {
            let ReportTarget { id, selectors, error, .. } = report_target();
            Put::Target(Box::new(Target { id, selectors, error, changed_at: Timestamp(1_000) }))
        }
        Some(Put::Target(_)) => Put::NoTarget(label()),
        Some(Put::NoTarget(_)) => {
            Put::Mirror(Box::new(Mirror { target: label(), grant: grant(), progress: Progress::Added }))
        }
        Some(Put::Mirror(_)) => Put::NoMirror(label(), grant()),
        Some(Put::NoMirror(..)) => Put::RequestKeepAlive(grant(), 300),
        Some(Put::RequestKeepAlive(..)) => Put::RequestTerms(Box::new(request_terms())),
        Some(Put::RequestTerms(_)) => Put::RequestGroups(Box::new(request_groups())),
        Some(Put::RequestGroups(_)) => return None,
    })
}

fn request_access() -> RequestAccess {
    RequestAccess {
        id: grant(),
        entitlement: id(),
        beneficiary: "user:a".parse().unwrap(),
        role: role().id,
        scope: scope(),
        duration_ms: Some(300),
        start: Some(Timestamp(1_000)),
        ticket: Some(reason()),
        identity: identity(),
        session: Some(label()),
    }
}

/// Returns the sample command after `previous`, or the first one for `None`.
pub(super) fn after(previous: Option<&Elevation>) -> Option<Elevation> {
    let (role, grant) = (role().id, grant());
    Some(match previous {
        None => Elevation::PutEntitlement(Box::new(PutEntitlement { id: id(), policy: policy(), replaces: true })),
        Some(Elevation::PutEntitlement(_)) => Elevation::DeleteEntitlement(DeleteEntitlement { id: id() }),
        Some(Elevation::DeleteEntitlement(_)) => Elevation::Request(Box::new(request_access())),
        Some(Elevation::Request(_)) => Elevation::Review(review_request()),
        Some(Elevation::Review(_)) => Elevation::Close(CloseRequest { request: grant, how: Close::Cancel }),
        Some(Elevation::Close(_)) => {
            let due = vec![DueRequest { tenant: tenant(), id: grant, version: Revision(300) }];
            Elevation::ExpireRequests(ExpireRequests { due })
        }
        Some(Elevation::ExpireRequests(_)) => Elevation::Extend(Box::new(ExtendGrant {
            grant,
            sight: Sight { subject: subject(), role, scope: scope() },
            how: Extension::Renew(Some(300)),
            identity: identity(),
            by_right: true,
        })),
        Some(Elevation::Extend(_)) => Elevation::End(EndGrant { grant, how: Ending::Consume, by_right: true }),
        Some(Elevation::End(_)) => {
            let (subject, scope, end) = (subject(), scope(), End::Never);
            let grant = CreateGrant { id: grant, subject, role, scope, start: None, end };
            Elevation::Grant(Box::new(GrantLabelled { grant, session: Some(label()), tags: [label()].into() }))
        }
        Some(Elevation::Grant(_)) => {
            let filter = GrantFilter { subject: Some(subject()), role: None, scope: None };
            Elevation::Revoke(RevokeLabelled { filter, session: Some(label()), tag: Some(label()) })
        }
        Some(Elevation::Revoke(_)) => {
            let Separation { id, roles, most: max, kind, .. } = separation();
            Elevation::Separate(CreateSeparation { id, roles, max, kind })
        }
        Some(Elevation::Separate(_)) => Elevation::Join(DeleteSeparation { id: separation().id }),
        Some(Elevation::Join(_)) => {
            let role = contents_after(None).expect("INVARIANT: there is a first sample");
            Elevation::WriteRole(WriteRole { role, elevated_only: true })
        }
        Some(Elevation::WriteRole(_)) => {
            let External { subject, sponsor, until, .. } = external();
            Elevation::RegisterExternal(RegisterExternal { subject, sponsor, until })
        }
        Some(Elevation::RegisterExternal(_)) => {
            let External { subject, sponsor, until, .. } = external();
            let (sponsor, until) = (Some(sponsor), Some(until));
            Elevation::ChangeContract(ChangeContract { subject, sponsor, until })
        }
        Some(Elevation::ChangeContract(_)) => Elevation::RemoveExternal(RemoveExternal { subject: external().subject }),
        Some(Elevation::RemoveExternal(_)) => access_reviews::create(),
        Some(Elevation::CreateReview(_)) => access_reviews::decide(),
        Some(Elevation::DecideReview(_)) => access_reviews::end(),
        Some(Elevation::EndReview(_)) => access_reviews::complete(),
        Some(Elevation::CompleteReview(_)) => write_entitlement(),
        Some(Elevation::WriteEntitlement(_)) => edit_entitlement(),
        Some(Elevation::EditEntitlement(_)) => edit_role(),
        Some(Elevation::EditRole(_)) => {
            Elevation::ReviewRenewal(Box::new(ReviewRenewal { review: review_request(), grant }))
        }
        Some(Elevation::ReviewRenewal(_)) => Elevation::RetractReview(RetractReview { request: grant }),
        Some(Elevation::RetractReview(_)) => Elevation::ReportTarget(Box::new(report_target())),
        Some(Elevation::ReportTarget(_)) => Elevation::DeleteTarget(DeleteTarget { id: label() }),
        Some(Elevation::DeleteTarget(_)) => {
            let (request, keep_alive_ms) = (request_access(), 300.try_into().unwrap());
            Elevation::RequestWithKeepAlive(Box::new(RequestWithKeepAlive { request, keep_alive_ms }))
        }
        Some(Elevation::RequestWithKeepAlive(_)) => return None,
    })
}

fn report_target() -> ReportTarget {
    let progress = [None, Some(Progress::Adding), Some(Progress::Added), Some(Progress::Failed("e".to_owned()))];
    let grants = ["a", "b", "c", "d"].into_iter().map(|id| id.parse().unwrap()).zip(progress).collect();
    ReportTarget { id: label(), selectors: [(role().id, scope())].into(), error: Some("e".to_owned()), grants }
}

fn review_request() -> ReviewRequest {
    let (beneficiary, role) = ("user:a".parse().unwrap(), role().id);
    ReviewRequest { request: grant(), beneficiary, role, scope: scope(), verdict: Verdict::Deny, shorter_ms: Some(300) }
}

fn write_entitlement() -> Elevation {
    let put = PutEntitlement { id: id(), policy: policy(), replaces: true };
    Elevation::WriteEntitlement(Box::new(WriteEntitlement { put, strict: true }))
}

fn edit_entitlement() -> Elevation {
    let policy = policy();
    let settings = vec![
        Setting::Role(policy.role),
        Setting::Scope(policy.scope),
        Setting::Who(policy.who),
        Setting::MinDuration(1),
        Setting::DefaultDuration(2),
        Setting::MaxDuration(3),
        Setting::MaxTotal(4),
        Setting::Steps(policy.steps),
        Setting::Emergency(true),
        Setting::ApproveIf(policy.approve_if),
        Setting::DenyIf(policy.deny_if),
        Setting::Require(policy.require),
        Setting::Justification(policy.justification),
        Setting::RequestTtl(5),
        Setting::MaxHolders(policy.holders_max),
        Setting::CoolDown(6),
        Setting::MaxUses(policy.uses_max),
        Setting::KeepAlive(policy.keep_alive_ms),
        Setting::Schedule(policy.schedule),
        Setting::OnNarrow(policy.narrowed),
        Setting::Strict(false),
    ];
    Elevation::EditEntitlement(EditEntitlement { id: id(), settings })
}

fn edit_role() -> Elevation {
    let Role { id, permissions, inherits, .. } = role();
    let inherits = SetEdit::Change { add: inherits, remove: [id.clone()].into() };
    Elevation::EditRole(Box::new(EditRole {
        id,
        permissions: SetEdit::Replace(permissions),
        inherits,
        elevated_only: Some(true),
    }))
}

pub(crate) fn external() -> External {
    External {
        subject: "user:x".parse().unwrap(),
        sponsor: "user:a".parse().unwrap(),
        until: Timestamp(2_000_000_000_000),
        reason: Some(reason()),
        registered_by: actor(),
        registered_at: Timestamp(-1),
        created: Revision(7),
        modified: Revision(300),
    }
}

fn contents_after(previous: Option<&RoleContents>) -> Option<RoleContents> {
    let Role { id, permissions, inherits, .. } = role();
    Some(match previous {
        None => RoleContents::New(CreateRole { id, permissions, inherits }),
        Some(RoleContents::New(_)) => RoleContents::Changed(UpdateRole { id, permissions, inherits }),
        Some(RoleContents::Changed(_)) => return None,
    })
}

pub(super) fn refusal_after(previous: Option<&Refusal>) -> Option<Refusal> {
    let (entitlement, request, who) = (id(), grant(), subject());
    let (text, at) = ("x".to_owned(), Timestamp(2_000));
    let holder = || "user:a".parse().unwrap();
    let separation = separation().id;
    Some(match previous {
        None => Refusal::EntitlementMissing(entitlement),
        Some(Refusal::EntitlementMissing(_)) => Refusal::EntitlementExists(entitlement),
        Some(Refusal::EntitlementExists(_)) => Refusal::EntitlementChanged(entitlement),
        Some(Refusal::EntitlementChanged(_)) => Refusal::EntitlementInvalid(text),
        Some(Refusal::EntitlementInvalid(_)) => Refusal::ConditionInvalid { name: text.clone(), problem: text },
        Some(Refusal::ConditionInvalid { .. }) => Refusal::NotEntitled { who, entitlement },
        Some(Refusal::NotEntitled { .. }) => Refusal::ScopeTooWide { asked: scope(), entitled: scope() },
        Some(Refusal::ScopeTooWide { .. }) => {
            Refusal::DurationOutOfRange { asked_ms: 70_000, least_ms: 1, most_ms: 300 }
        }
        Some(Refusal::DurationOutOfRange { .. }) => Refusal::StartOutOfRange { start: at, now: at, latest: at },
        Some(Refusal::StartOutOfRange { .. }) => Refusal::ReasonRequired(entitlement),
        Some(Refusal::ReasonRequired(_)) => Refusal::TicketRequired { entitlement, pattern: text },
        Some(Refusal::TicketRequired { .. }) => {
            Refusal::RequirementNotMet { entitlement, condition: text.clone(), problem: text }
        }
        Some(Refusal::RequirementNotMet { .. }) => Refusal::CoolingDown { who: holder(), entitlement, until: at },
        Some(Refusal::CoolingDown { .. }) => Refusal::HoldersFull { entitlement, max: 300 },
        Some(Refusal::HoldersFull { .. }) => {
            Refusal::ScheduleClosed { entitlement, schedule: "0 9 * * */8h".parse().unwrap(), at }
        }
        Some(Refusal::ScheduleClosed { .. }) => Refusal::UseToJudge { who: holder(), request },
        Some(Refusal::UseToJudge { .. }) => Refusal::NobodyToAsk(entitlement),
        Some(Refusal::NobodyToAsk(_)) => Refusal::TooManyGroups { who: holder(), max: 300 },
        Some(Refusal::TooManyGroups { .. }) => Refusal::RequestMissing(request),
        Some(Refusal::RequestMissing(_)) => Refusal::RequestExists(request),
        Some(Refusal::RequestExists(_)) => Refusal::RequestClosed { request, state: text },
        Some(Refusal::RequestClosed { .. }) => Refusal::RequestExpired { request, expires: at },
        Some(Refusal::RequestExpired { .. }) => Refusal::RequestDiffers(request),
        Some(Refusal::RequestDiffers(_)) => Refusal::OwnRequest { who, request },
        Some(Refusal::OwnRequest { .. }) => Refusal::ReviewedAlready { who, request },
        Some(Refusal::ReviewedAlready { .. }) => Refusal::NotReviewer { who, request, asked: text },
        Some(Refusal::NotReviewer { .. }) => Refusal::NotRequester { who, request },
        Some(Refusal::NotRequester { .. }) => Refusal::GrantOver(request),
        Some(Refusal::GrantOver(_)) => Refusal::NotHolder { who, grant: request },
        Some(Refusal::NotHolder { .. }) => Refusal::RenewedOut { grant: request, latest: at },
        Some(Refusal::RenewedOut { .. }) => Refusal::NoSuchTerm { grant: request, what: text },
        Some(Refusal::NoSuchTerm { .. }) => Refusal::EveryGrant,
        Some(Refusal::EveryGrant) => Refusal::TooManyTags { given: 300, max: 20, first: label() },
        Some(Refusal::TooManyTags { .. }) => Refusal::SeparationMissing(separation),
        Some(Refusal::SeparationMissing(_)) => Refusal::SeparationExists(separation),
        Some(Refusal::SeparationExists(_)) => Refusal::SeparationInvalid { roles: 300, max: 1 },
        Some(Refusal::SeparationInvalid { .. }) => {
            Refusal::Separated { set: separation, who, roles: vec![role().id], max: 300 }
        }
        Some(Refusal::Separated { .. }) => Refusal::SeparatedFromGroups { set: separation, role: role().id, who },
        Some(Refusal::SeparatedFromGroups { .. }) => {
            Refusal::SeparatedRoleHeld { set: separation, role: role().id, grant: request }
        }
        Some(Refusal::SeparatedRoleHeld { .. }) => Refusal::Locked { lock: lock().id, target: lock().target },
        Some(Refusal::Locked { .. }) => Refusal::ElevatedOnly(role().id),
        Some(Refusal::ElevatedOnly(_)) => Refusal::HeirNotElevatedOnly { role: role().id, heir: role().id },
        Some(Refusal::HeirNotElevatedOnly { .. }) => Refusal::ExternalMissing(holder()),
        Some(Refusal::ExternalMissing(_)) => Refusal::ExternalExists(holder()),
        Some(Refusal::ExternalExists(_)) => Refusal::SponsorInvalid { who: holder(), what: text },
        Some(Refusal::SponsorInvalid { .. }) => Refusal::ContractInThePast { until: at, now: at },
        Some(Refusal::ContractInThePast { .. }) => Refusal::ContractOver { who: holder(), until: at },
        Some(Refusal::ContractOver { .. }) => Refusal::TooManyGrants { of: text, max: 300 },
        Some(Refusal::TooManyGrants { .. }) => {
            Refusal::AccessReview(access_reviews::refusal_after(None).expect("INVARIANT: there is a first one"))
        }
        Some(Refusal::AccessReview(_)) => Refusal::NotReviewed { who, request },
        Some(Refusal::NotReviewed { .. }) => Refusal::CallerApproved { who, request },
        Some(Refusal::CallerApproved { .. }) => Refusal::RenewalPending { grant: grant(), request },
        Some(Refusal::RenewalPending { .. }) => Refusal::NotInRole { role: role().id, entry: text },
        Some(Refusal::NotInRole { .. }) => {
            Refusal::CallerLocked { who: "user:a".parse().unwrap(), tenant: "t".parse().unwrap() }
        }
        Some(Refusal::CallerLocked { .. }) => Refusal::PartyLocked("user:a".parse().unwrap()),
        Some(Refusal::PartyLocked(_)) => return None,
    })
}
