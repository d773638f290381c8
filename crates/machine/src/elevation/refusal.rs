//! Refusals of elevation commands.

use portcullis_model::{
    EntitlementId, GrantId, Label, LockId, LockTarget, Object, RequestId, RoleId, Schedule, SeparationId, Subject,
    Timestamp,
};
use serde::{Deserialize, Serialize};

use super::access_review;
use crate::RefusalKind;

/// Why an elevation command was refused. Only its change record is written.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refusal {
    /// There is no such entitlement.
    #[error("entitlement `{0}` does not exist: see `entitlement list`")]
    EntitlementMissing(EntitlementId),
    /// The id is taken.
    #[error("entitlement `{0}` already exists: update it, or choose another id")]
    EntitlementExists(EntitlementId),
    /// The entitlement was changed or deleted after the request was made.
    #[error("entitlement `{0}` has changed since the request was made: create a new request")]
    EntitlementChanged(EntitlementId),
    /// The entitlement is inconsistent.
    #[error("invalid entitlement: {0}")]
    EntitlementInvalid(String),
    #[error("invalid `{name}` condition: {problem}")]
    ConditionInvalid {
        name: String,
        /// The diagnostic.
        problem: String,
    },
    /// The requester or the beneficiary is not eligible.
    #[error("`{who}` is not eligible for entitlement `{entitlement}`: see `entitlement list --for {who}`")]
    NotEntitled { who: Subject, entitlement: EntitlementId },
    #[error("`{asked}` is outside the entitlement's scope `{entitled}`: request that scope or one of its descendants")]
    ScopeTooWide { asked: Object, entitled: Object },
    /// The duration is too short or too long.
    #[error("duration {} is out of range: use at least {} and at most {}", time(*asked_ms), time(*least_ms), time(*most_ms))]
    DurationOutOfRange {
        /// The requested duration, in milliseconds.
        asked_ms: u64,
        /// The minimum, in milliseconds.
        least_ms: u64,
        /// The maximum, in milliseconds.
        most_ms: u64,
    },
    /// The start is in the past or too far in the future.
    #[error(
        "start time {start} is out of range: use a time after {now} and no later than {latest}, or omit it to \
     start now"
    )]
    StartOutOfRange {
        /// The requested start.
        start: Timestamp,
        /// The leader's time.
        now: Timestamp,
        /// The latest allowed time.
        latest: Timestamp,
    },
    /// The request has no reason.
    #[error("entitlement `{0}` requires a reason: provide one with `--reason`")]
    ReasonRequired(EntitlementId),
    /// The request has no matching ticket.
    #[error(
        "entitlement `{entitlement}` requires a ticket that matches `{}`: provide one with `--ticket`",
        one_line(pattern)
    )]
    TicketRequired { entitlement: EntitlementId, pattern: String },
    /// A condition does not hold.
    #[error("the condition of entitlement `{entitlement}` is not met: {}{}", one_line(condition), because(problem))]
    RequirementNotMet {
        entitlement: EntitlementId,
        condition: String,
        /// Why the result is indeterminate; empty if the condition is false.
        problem: String,
    },
    /// The cool-down period has not ended.
    #[error("`{who}` is in the cool-down period of entitlement `{entitlement}`: request it again after {until}")]
    CoolingDown {
        /// The subject.
        who: Object,
        entitlement: EntitlementId,
        until: Timestamp,
    },
    /// The entitlement has its maximum number of holders.
    #[error("entitlement `{entitlement}` has reached its limit of {max} holders: wait until a grant ends")]
    HoldersFull { entitlement: EntitlementId, max: u64 },
    /// The time is outside the entitlement's schedule.
    #[error(
        "entitlement `{entitlement}` is available only during `{schedule}`, which excludes {at}: request \
         another time"
    )]
    ScheduleClosed { entitlement: EntitlementId, schedule: Schedule, at: Timestamp },
    /// An earlier emergency access must be reviewed first.
    #[error("emergency access `{request}` by `{who}` has not been reviewed yet: have it reviewed first")]
    UseToJudge {
        /// The subject.
        who: Object,
        request: RequestId,
    },
    /// The request needs approval, but there are no reviewers.
    #[error("entitlement `{0}` has no reviewers, and its automatic approval condition is not met")]
    NobodyToAsk(EntitlementId),
    /// The subject is in too many groups.
    #[error("`{who}` is in more than {max} groups: reduce its memberships")]
    TooManyGroups {
        who: Object,
        /// The limit.
        max: u64,
    },
    /// There is no such request.
    #[error("request `{0}` does not exist: see `request list`")]
    RequestMissing(RequestId),
    #[error("a request or grant with id `{0}` already exists: choose another id, or omit it to generate one")]
    RequestExists(RequestId),
    #[error("request `{request}` is already {state}")]
    RequestClosed {
        request: RequestId,
        /// The current state.
        state: String,
    },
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
    /// Each reviewer reviews a request once.
    #[error("`{who}` has already reviewed request `{request}`")]
    ReviewedAlready { who: Subject, request: RequestId },
    /// The caller is not a reviewer of the current step.
    #[error("`{who}` cannot review request `{request}` at its current step, which needs {asked}")]
    NotReviewer {
        who: Subject,
        request: RequestId,
        /// The approval rule of the current step.
        asked: String,
    },
    /// The request belongs to another subject.
    #[error(
        "request `{request}` does not belong to `{who}`: its requester can withdraw it, or an administrator \
         can cancel it"
    )]
    NotRequester { who: Subject, request: RequestId },
    #[error("grant `{0}` has ended and cannot be restored: create a new request")]
    GrantOver(GrantId),
    /// The grant belongs to another subject.
    #[error("grant `{grant}` does not belong to `{who}`: only its holder can do this")]
    NotHolder { who: Subject, grant: GrantId },
    /// The grant has reached its maximum lifetime.
    #[error("grant `{grant}` cannot be renewed beyond {latest}: create a new request")]
    RenewedOut {
        grant: GrantId,
        /// The latest possible end.
        latest: Timestamp,
    },
    /// The grant's constraints do not permit the operation.
    #[error("grant `{grant}` {what}")]
    NoSuchTerm {
        grant: GrantId,
        /// The explanation.
        what: String,
    },
    /// A filter selects everything.
    #[error("the filter selects every grant: specify a subject, role, scope, session or tag")]
    EveryGrant,
    #[error("too many tags: got {given}, the limit is {max} (the first is `{first}`)")]
    TooManyTags {
        /// The number given.
        given: u64,
        max: u64,
        first: Label,
    },
    /// There is no such separation.
    #[error("separation `{0}` does not exist: see `sod list`")]
    SeparationMissing(SeparationId),
    /// The id is taken.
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
    /// A subject would hold too many of the separated roles.
    #[error("`{who}` would hold {}, but separation `{set}` allows only {max} of them: revoke one first", listed(roles))]
    Separated {
        set: SeparationId,
        who: Subject,
        roles: Vec<RoleId>,
        /// The limit.
        max: u64,
    },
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
    /// A lock denies the operation.
    #[error("denied by lock `{lock}` on `{target}`: retry after the lock is removed or expires")]
    Locked { lock: LockId, target: LockTarget },
    /// The role cannot be granted directly.
    #[error(
        "role `{0}` is elevated-only and cannot be granted directly: create an entitlement for it with \
     `entitlement create`"
    )]
    ElevatedOnly(RoleId),
    /// An ordinary role would inherit an elevated-only role.
    #[error("role `{heir}` inherits the elevated-only role `{role}`: mark `{heir}` with `--elevated-only` too")]
    HeirNotElevatedOnly { role: RoleId, heir: RoleId },
    /// The subject is not registered.
    #[error("`{0}` is not registered as external: see `external list`")]
    ExternalMissing(Object),
    /// The subject is already registered.
    #[error("`{0}` is already registered as external: see `external extend`")]
    ExternalExists(Object),
    #[error("invalid sponsorship for `{who}`: {what}")]
    SponsorInvalid {
        /// The subject.
        who: Object,
        /// The explanation.
        what: String,
    },
    /// A contract would have ended already.
    #[error("contract end {until} is not after the cluster's time {now}: use a later end, or revoke the grants")]
    ContractInThePast {
        until: Timestamp,
        /// The leader's time.
        now: Timestamp,
    },
    /// Access cannot be granted beyond the end of a contract.
    #[error(
        "the contract of `{who}` ends at {until}, and no access can be granted beyond that: extend it first \
         with `external extend`"
    )]
    ContractOver {
        /// The subject.
        who: Object,
        until: Timestamp,
    },
    /// A role or a subject has too many grants for one call.
    #[error("`{of}` has more than {max} grants, too many to change at once: revoke some of them first")]
    TooManyGrants {
        of: String,
        /// The limit.
        max: u64,
    },
    /// An access review command was refused.
    #[error(transparent)]
    AccessReview(#[from] access_review::Refusal),
    /// There is no review to retract.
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
}

fn listed(roles: &[RoleId]) -> String {
    roles.iter().map(|role| format!("`{role}`")).collect::<Vec<_>>().join(", ")
}

/// Formats a duration for display.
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
    /// The kind of the refusal, for callers to branch on.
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
            Self::Locked { .. } => "LOCKED",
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
