//! The personal data in refusals.

use crate::elevation::{self, access_review};
use crate::idp;

enums! {
    crate::Refusal {
        TenantMissing(a), TenantExists(a), TenantBuiltIn(a), RoleMissing(a), RoleExists(a), RoleGranted { role, grant },
        RoleInherited { role, heir }, InheritanceCycle(a), InheritanceTooDeep { role, max }, GrantMissing(a),
        GrantExists(a), EndsBeforeStart { start, end }, EndsInThePast { end, now }, UsersetNeedsSchema(a),
        RelationNeedsSchema(a), ParentNotObject(a), RelationshipExists(a),
        PreconditionFailed { what as quoted, expected }, TooMany { what as quoted, given, max }, FilterTooWide { max },
        IdempotencyKeyReused(a), GrantDiffers(a), AlreadyInitialised, NotInitialised, VersionNotAbove { asked, active },
        NodeAdmitted(a), NodeRetired(a), LeaseParameters(a), RosterEmpty, RosterNodeUnknown(a), RosterNodeRetired(a),
        LeasesChanged { waited_for, changed_at }, TenantNotSystem(a), HistoryFloorOutOfRange { asked, floor, revision },
        SchemaInvalid(a as quoted), SchemaInUse { in_the_way, more }, TypeUnknown(a),
        RelationUnknown { object_type, relation }, NotARelation { object_type, permission },
        SubjectNotAllowed { tuple, allowed as quoted }, CaveatContext { relationship, caveat, problem as quoted },
        QualifierNeedsSchema(a), MayTakeAway { object_type, relation }, AuthorityExists(a), AuthorityMissing(a),
        AuthoritySigns(a), AuthoritiesFull { oldest }, JoinTokenExists(a), JoinTokenMissing(a),
        JoinTokenExpired { id, expires }, JoinTokenUsed { id, node }, JoinTokenExpiry { expires, now, latest },
        JoinTokensFull { max }, JoinTokenRequired(a), RightsChanged(a), LastAdministrator, RoleBuiltIn(a),
        SchemaOfSystem, QuotaOfSystem, NotBeforeAhead { time, now }, Elevation(a), LockMissing(a), LockExists(a),
        LocksFull { max }, LockEndsInThePast { end, now }, AdministratorsLocked, MayBeLocked(a),
        SchemaLocked { id, target }, WebhookExists(a), WebhookMissing(a), WebhooksFull { max },
        DeadLetterMissing { webhook, revision }, SigningKeysFull { max }, Witnessed(a), RiskMissing(a),
        OwnRestriction { who, restriction }, LastAdministratorKey, DeactivationMissing(a), Deactivated(a),
        LockOnGrants(a), Import(a), RouteMissing(a), RouteConflict { id, other }, RoutesFull { max }, Idp(a),
        InvariantBroken(a), EntrySkipped(a), Shard(a), OpenFga(a), Configuration(a), LockPath { id, link },
        LockedDefinition { id, object_type, name }, NoSafeStep { relation, max }
    }
    crate::configuration::Refusal {
        Changed, TooLarge { given, max }, TooManyPatterns { max }, RoleNamed { role, by }, Item { verb, part, refusal }
    }
    crate::openfga::Refusal {
        NotAStore(a), SchemaOfStore(a), NoModel, ModelMissing(a), ModelExists(a), TupleMissing(a), ConditionDiffers(a)
    }
    elevation::Refusal {
        EntitlementMissing(a), EntitlementExists(a), EntitlementChanged(a), EntitlementInvalid(a as quoted),
        ConditionInvalid { name as quoted, problem as quoted }, NotEntitled { who, entitlement },
        ScopeTooWide { asked, entitled }, DurationOutOfRange { asked_ms, least_ms, most_ms },
        StartOutOfRange { start, now, latest }, ReasonRequired(a), TicketRequired { entitlement, pattern as quoted },
        RequirementNotMet { entitlement, condition as quoted, problem as quoted },
        CoolingDown { who, entitlement, until }, HoldersFull { entitlement, max },
        ScheduleClosed { entitlement, schedule, at }, UseToJudge { who, request }, NobodyToAsk(a),
        TooManyGroups { who, max }, RequestMissing(a), RequestExists(a), RequestClosed { request, state as quoted },
        RequestExpired { request, expires }, RequestDiffers(a), OwnRequest { who, request },
        ReviewedAlready { who, request }, NotReviewer { who, request, asked as quoted }, NotRequester { who, request },
        GrantOver(a), NotHolder { who, grant }, RenewedOut { grant, latest }, NoSuchTerm { grant, what as quoted },
        EveryGrant, TooManyTags { given, max, first }, SeparationMissing(a), SeparationExists(a),
        SeparationInvalid { roles, max }, Separated { set, who, roles, max }, SeparatedFromGroups { set, role, who },
        SeparatedRoleHeld { set, role, grant }, Locked { lock, target }, ElevatedOnly(a),
        HeirNotElevatedOnly { role, heir }, ExternalMissing(a), ExternalExists(a),
        SponsorInvalid { who, what as quoted }, ContractInThePast { until, now }, ContractOver { who, until },
        TooManyGrants { of as quoted, max }, AccessReview(a), NotReviewed { who, request },
        CallerApproved { who, request }, RenewalPending { grant, request }, NotInRole { role, entry as quoted },
        CallerLocked { who, tenant }, PartyLocked(a)
    }
    idp::Refusal {
        System, ScimDisabled(a), EntryMissing(a, b), NameTaken(a), Outdated, Inactive(a), TransmitterMissing(a),
        TransmittersFull { max }, SignalTooOld(a)
    }
    access_review::Refusal {
        Missing(a), Exists(a), ReviewersInvalid(a as quoted), DueOutOfRange { due, now, latest }, NothingToReview,
        Full { max }, Over { review, state as quoted }, PastDue { review, due }, NotReviewer { who, review },
        OwnGrant { who, grant }, NotReviewed { review, grant }, CertifiedAlready { grant, by },
        RevokedAlready { grant, by }, GrantOver(a)
    }
}
