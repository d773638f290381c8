//! Refusals of elevation commands.

use portcullis_model::{
    EntitlementId, GrantId, Label, LockId, LockTarget, Object, RequestId, RoleId, Schedule, SeparationId, Subject,
    TenantId, Timestamp,
};
use serde::{Deserialize, Serialize};

use super::access_review;
use crate::RefusalKind;

/// Why an elevation command was refused. Only its change record is written.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refusal {
    #[error("entitlement `{0}` does not exist: see `entitlement list`")]
    EntitlementMissing(EntitlementId),
    #[error("entitlement `{0}` already exists: update it, or choose another id")]
    EntitlementExists(EntitlementId),
    #[error("entitlement `{0}` has changed since the request was made: create a new request")]
    EntitlementChanged(EntitlementId),
    #[error("invalid entitlement: {0}")]
    EntitlementInvalid(String),
    #[error("invalid `{name}` condition: {problem}")]
    ConditionInvalid { name: String, problem: String },
    #[error("`{who}` is not eligible for entitlement `{entitlement}`: see `entitlement list --for {who}`")]
    NotEntitled { who: Subject, entitlement: EntitlementId },
    #[error("`{asked}` is outside the entitlement's scope `{entitled}`: request that scope or one of its descendants")]
    ScopeTooWide { asked: Object, entitled: Object },
    #[error("duration {} is out of range: use at least {} and at most {}", time(*asked_ms), time(*least_ms), time(*most_ms))]
    DurationOutOfRange { asked_ms: u64, least_ms: u64, most_ms: u64 },
    #[error(
        "start time {start} is out of range: use a time after {now} and no later than {latest}, or omit it to \
     start now"
    )]
    StartOutOfRange { start: Timestamp, now: Timestamp, latest: Timestamp },
    #[error("entitlement `{0}` requires a reason: provide one with `--reason`")]
    ReasonRequired(EntitlementId),
    #[error(
        "entitlement `{entitlement}` requires a ticket that matches `{}`: provide one with `--ticket`",
        one_line(pattern)
    )]
    TicketRequired { entitlement: EntitlementId, pattern: String },
    #[error("the condition of entitlement `{entitlement}` is not met: {}{}", one_line(condition), because(problem))]
    RequirementNotMet {
        entitlement: EntitlementId,
        condition: String,
        /// Why the result is indeterminate; empty if the condition is false.
        problem: String,
    },
    #[error("`{who}` is in the cool-down period of entitlement `{entitlement}`: request it again after {until}")]
    CoolingDown { who: Object, entitlement: EntitlementId, until: Timestamp },
    #[error("entitlement `{entitlement}` has reached its limit of {max} holders: wait until a grant ends")]
    HoldersFull { entitlement: EntitlementId, max: u64 },
    #[error(
        "entitlement `{entitlement}` is available only during `{schedule}`, which excludes {at}: request \
         another time"
    )]
    ScheduleClosed { entitlement: EntitlementId, schedule: Schedule, at: Timestamp },
    /// An earlier emergency access must be reviewed first.
    #[error("emergency access `{request}` by `{who}` has not been reviewed yet: have it reviewed first")]
    UseToJudge { who: Object, request: RequestId },
    #[error("entitlement `{0}` has no reviewers, and its automatic approval condition is not met")]
    NobodyToAsk(EntitlementId),
    #[error("`{who}` is in more than {max} groups: reduce its memberships")]
    TooManyGroups { who: Object, max: u64 },
    #[error("request `{0}` does not exist: see `request list`")]
    RequestMissing(RequestId),
    #[error("a request or grant with id `{0}` already exists: choose another id, or omit it to generate one")]
    RequestExists(RequestId),
    #[error("request `{request}` is already {state}")]
    RequestClosed { request: RequestId, state: String },
    #[error("request `{request}` expired at {expires}: create a new request")]
    RequestExpired { request: RequestId, expires: Timestamp },
    /// The command's copy of the request differs from the stored one.
    #[error("request `{0}` does not match the command: the command is out of date")]
    RequestDiffers(RequestId),
    /// Self-review is not allowed.
    #[error(
        "`{who}` is the requester or beneficiary of request `{request}` and cannot review it: ask another \
     reviewer"
    )]
    OwnRequest { who: Subject, request: RequestId },
    #[error("`{who}` has already reviewed request `{request}`")]
    ReviewedAlready { who: Subject, request: RequestId },
    #[error("`{who}` cannot review request `{request}` at its current step, which needs {asked}")]
    NotReviewer {
        who: Subject,
        request: RequestId,
        /// The approval rule of the current step.
        asked: String,
    },
    #[error(
        "request `{request}` does not belong to `{who}`: its requester can withdraw it, or an administrator \
         can cancel it"
    )]
    NotRequester { who: Subject, request: RequestId },
    #[error("grant `{0}` has ended and cannot be restored: create a new request")]
    GrantOver(GrantId),
    #[error("grant `{grant}` does not belong to `{who}`: only its holder can do this")]
    NotHolder { who: Subject, grant: GrantId },
    #[error("grant `{grant}` cannot be renewed beyond {latest}: create a new request")]
    RenewedOut { grant: GrantId, latest: Timestamp },
    /// The grant's constraints do not permit the operation.
    #[error("grant `{grant}` {what}")]
    NoSuchTerm { grant: GrantId, what: String },
    #[error("the filter selects every grant: specify a subject, role, scope, session or tag")]
    EveryGrant,
    #[error("too many tags: got {given}, the limit is {max} (the first is `{first}`)")]
    TooManyTags { given: u64, max: u64, first: Label },
    #[error("separation `{0}` does not exist: see `sod list`")]
    SeparationMissing(SeparationId),
    #[error("separation `{0}` already exists: delete it first, or choose another id")]
    SeparationExists(SeparationId),
    /// The separation's limit or number of roles is out of range.
    #[error(
        "invalid separation of {max} out of {roles} roles: use 2 to 100 roles, and a limit of at least 1 and \
         below the number of roles"
    )]
    SeparationInvalid {
        roles: u64,
        /// The number of them that one subject may hold.
        max: u64,
    },
    #[error("`{who}` would hold {}, but separation `{set}` allows only {max} of them: revoke one first", listed(roles))]
    Separated { set: SeparationId, who: Subject, roles: Vec<RoleId>, max: u64 },
    /// Separated roles cannot be granted to groups, because membership changes without a grant.
    #[error(
        "role `{role}` is subject to separation `{set}` and cannot be granted to `{who}`: grant it to individual \
     subjects"
    )]
    SeparatedFromGroups { set: SeparationId, role: RoleId, who: Subject },
    /// A role with live grants would inherit a separated role.
    #[error(
        "role `{role}` would inherit a role in separation `{set}` while grant `{grant}` uses it: revoke its \
         grants first"
    )]
    SeparatedRoleHeld { set: SeparationId, role: RoleId, grant: GrantId },
    #[error("denied by lock `{lock}` on `{target}`: retry after the lock is removed or expires")]
    Locked { lock: LockId, target: LockTarget },
    #[error(
        "role `{0}` is elevated-only and cannot be granted directly: create an entitlement for it with \
     `entitlement create`"
    )]
    ElevatedOnly(RoleId),
    #[error("role `{heir}` inherits the elevated-only role `{role}`: mark `{heir}` with `--elevated-only` too")]
    HeirNotElevatedOnly { role: RoleId, heir: RoleId },
    #[error("`{0}` is not registered as external: see `external list`")]
    ExternalMissing(Object),
    #[error("`{0}` is already registered as external: see `external extend`")]
    ExternalExists(Object),
    #[error("invalid sponsorship for `{who}`: {what}")]
    SponsorInvalid { who: Object, what: String },
    #[error("contract end {until} is not after the cluster's time {now}: use a later end, or revoke the grants")]
    ContractInThePast { until: Timestamp, now: Timestamp },
    #[error(
        "the contract of `{who}` ends at {until}, and no access can be granted beyond that: extend it first \
         with `external extend`"
    )]
    ContractOver { who: Object, until: Timestamp },
    #[error("`{of}` has more than {max} grants, too many to change at once: revoke some of them first")]
    TooManyGrants { of: String, max: u64 },
    #[error(transparent)]
    AccessReview(#[from] access_review::Refusal),
    #[error("`{who}` has no review of request `{request}` to retract: see `request get {request}`")]
    NotReviewed { who: Subject, request: RequestId },
    /// Under a strict entitlement, each caller gives one approval.
    #[error(
        "`{who}` has already approved request `{request}`, and a strict entitlement counts each caller once: have \
         another caller approve, or name `{who}` as a relay"
    )]
    CallerApproved { who: Subject, request: RequestId },
    /// A grant has one pending renewal at a time.
    #[error("the renewal of grant `{grant}` is awaiting review as request `{request}`: wait for it, or withdraw it")]
    RenewalPending {
        grant: GrantId,
        /// The request to renew it.
        request: RequestId,
    },
    /// An edit removes something that the role does not list.
    #[error("role `{role}` does not list `{entry}` directly, so it cannot be removed: see `role get {role}`")]
    NotInRole {
        role: RoleId,
        /// The permission or inherited role.
        entry: String,
    },
    /// The caller, its key, a group in its token, or the subject that it acts for.
    #[error("`{who}` is locked or deactivated in tenant `{tenant}`: ask an administrator to lift that")]
    CallerLocked { who: Object, tenant: TenantId },
    #[error("the party `{0}` is locked or deactivated, in this tenant or in `system`: retry once that is lifted")]
    PartyLocked(Object),
}

fn listed(roles: &[RoleId]) -> String {
    roles.iter().map(|role| format!("`{role}`")).collect::<Vec<_>>().join(", ")
}

fn time(ms: u64) -> String {
    humantime::format_duration(std::time::Duration::from_millis(ms)).to_string()
}

/// Keeps stored text from beginning a line of its own in a message.
fn one_line(text: &str) -> String {
    text.replace(char::is_control, " ")
}

fn because(problem: &str) -> String {
    if problem.is_empty() { String::new() } else { format!("; {problem}") }
}

impl Refusal {
    pub(crate) fn kind(&self) -> RefusalKind {
        match self {
            Self::EntitlementMissing(_)
            | Self::RequestMissing(_)
            | Self::SeparationMissing(_)
            | Self::ExternalMissing(_) => RefusalKind::NotFound,
            Self::EntitlementExists(_)
            | Self::RequestExists(_)
            | Self::SeparationExists(_)
            | Self::ExternalExists(_) => RefusalKind::AlreadyExists,
            Self::EntitlementInvalid(_)
            | Self::ConditionInvalid { .. }
            | Self::ScopeTooWide { .. }
            | Self::DurationOutOfRange { .. }
            | Self::StartOutOfRange { .. }
            | Self::ReasonRequired(_)
            | Self::TicketRequired { .. }
            | Self::EveryGrant
            | Self::SeparationInvalid { .. }
            | Self::SeparatedFromGroups { .. }
            | Self::SponsorInvalid { .. }
            | Self::ContractInThePast { .. } => RefusalKind::InvalidArgument,
            Self::NotEntitled { .. }
            | Self::OwnRequest { .. }
            | Self::NotReviewer { .. }
            | Self::NotRequester { .. }
            | Self::CallerLocked { .. }
            | Self::NotHolder { .. } => RefusalKind::NotAllowed,
            Self::EntitlementChanged(_)
            | Self::RequirementNotMet { .. }
            | Self::CoolingDown { .. }
            | Self::ScheduleClosed { .. }
            | Self::UseToJudge { .. }
            | Self::NobodyToAsk(_)
            | Self::RequestClosed { .. }
            | Self::RequestExpired { .. }
            | Self::RequestDiffers(_)
            | Self::ReviewedAlready { .. }
            | Self::GrantOver(_)
            | Self::RenewedOut { .. }
            | Self::NoSuchTerm { .. }
            | Self::Separated { .. }
            | Self::SeparatedRoleHeld { .. }
            | Self::Locked { .. }
            | Self::PartyLocked(_)
            | Self::ElevatedOnly(_)
            | Self::HeirNotElevatedOnly { .. }
            | Self::NotReviewed { .. }
            | Self::CallerApproved { .. }
            | Self::RenewalPending { .. }
            | Self::NotInRole { .. }
            | Self::ContractOver { .. } => RefusalKind::FailedPrecondition,
            Self::HoldersFull { .. }
            | Self::TooManyGroups { .. }
            | Self::TooManyTags { .. }
            | Self::TooManyGrants { .. } => RefusalKind::ResourceExhausted,
            Self::AccessReview(refusal) => refusal.kind(),
        }
    }

    /// Returns the machine-readable reason, documented in `docs/reference/errors.md`.
    pub(crate) fn reason(&self) -> &'static str {
        match self {
            Self::EntitlementMissing(_) => "ENTITLEMENT_NOT_FOUND",
            Self::EntitlementExists(_) => "ENTITLEMENT_EXISTS",
            Self::EntitlementChanged(_) => "ENTITLEMENT_CHANGED",
            Self::EntitlementInvalid(_) => "ENTITLEMENT_INVALID",
            Self::ConditionInvalid { .. } => "CONDITION_INVALID",
            Self::NotEntitled { .. } => "NOT_ENTITLED",
            Self::ScopeTooWide { .. } => "SCOPE_TOO_WIDE",
            Self::DurationOutOfRange { .. } => "DURATION_OUT_OF_RANGE",
            Self::StartOutOfRange { .. } => "START_OUT_OF_RANGE",
            Self::ReasonRequired(_) => "REASON_REQUIRED",
            Self::TicketRequired { .. } => "TICKET_REQUIRED",
            Self::RequirementNotMet { .. } => "REQUIREMENT_NOT_MET",
            Self::CoolingDown { .. } => "COOLING_DOWN",
            Self::HoldersFull { .. } => "HOLDERS_FULL",
            Self::ScheduleClosed { .. } => "SCHEDULE_CLOSED",
            Self::UseToJudge { .. } => "USE_NOT_REVIEWED",
            Self::NobodyToAsk(_) => "NO_REVIEWERS",
            Self::TooManyGroups { .. } => "TOO_MANY_GROUPS",
            Self::RequestMissing(_) => "REQUEST_NOT_FOUND",
            Self::RequestExists(_) => "REQUEST_EXISTS",
            Self::RequestClosed { .. } => "REQUEST_CLOSED",
            Self::RequestExpired { .. } => "REQUEST_EXPIRED",
            Self::RequestDiffers(_) => "REQUEST_DIFFERS",
            Self::OwnRequest { .. } => "OWN_REQUEST",
            Self::ReviewedAlready { .. } | Self::CallerApproved { .. } => "REVIEWED_ALREADY",
            Self::NotReviewed { .. } => "NOT_REVIEWED",
            Self::RenewalPending { .. } => "RENEWAL_PENDING",
            Self::NotInRole { .. } => "NOT_IN_ROLE",
            Self::NotReviewer { .. } => "NOT_REVIEWER",
            Self::NotRequester { .. } => "NOT_REQUESTER",
            Self::GrantOver(_) => "GRANT_ENDED",
            Self::NotHolder { .. } => "NOT_HOLDER",
            Self::RenewedOut { .. } => "RENEWED_OUT",
            Self::NoSuchTerm { .. } => "NO_SUCH_TERM",
            Self::EveryGrant => "INVALID_FIELD",
            Self::TooManyTags { .. } | Self::TooManyGrants { .. } => "TOO_MANY",
            Self::SeparationMissing(_) => "SEPARATION_NOT_FOUND",
            Self::SeparationExists(_) => "SEPARATION_EXISTS",
            Self::SeparationInvalid { .. } => "SEPARATION_INVALID",
            Self::Separated { .. } | Self::SeparatedRoleHeld { .. } => "ROLES_SEPARATED",
            Self::SeparatedFromGroups { .. } => "NOT_FOR_GROUPS",
            Self::Locked { .. } | Self::PartyLocked(_) => "LOCKED",
            Self::CallerLocked { .. } => "PERMISSION_DENIED",
            Self::ExternalMissing(_) => "EXTERNAL_NOT_FOUND",
            Self::ExternalExists(_) => "EXTERNAL_EXISTS",
            Self::SponsorInvalid { .. } => "SPONSOR_INVALID",
            Self::ContractInThePast { .. } => "ENDS_IN_THE_PAST",
            Self::ContractOver { .. } => "CONTRACT_ENDED",
            Self::ElevatedOnly(_) | Self::HeirNotElevatedOnly { .. } => "ROLE_ELEVATED_ONLY",
            Self::AccessReview(refusal) => refusal.reason(),
        }
    }
}
