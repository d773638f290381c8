//! The personal data in stored records, effects and outcomes.

use portcullis_model as model;

use crate::{command, elevation, idp};

structs! {
    command::Offboarded { deactivation, requests, approvals, grants, relationships, more }
    crate::IdempotencyRecord { digest as digest, revision, at, result }
    elevation::ApprovalRules { steps, is_strict }
    elevation::Mirror { target, grant, progress }
    elevation::RequestGroups { request, callers }
    elevation::RequestTerms { request, total_ms, approval }
    elevation::Target { id, selectors, error as quoted, changed_at }
    idp::Ownership { subject, owner }
    idp::Alias { object, user }
    idp::Entry { id, object, relation, profile, is_active, created_at, modified_at, modified }
    model::AccessRequest {
        id, entitlement, entitlement_version, beneficiary, role, scope, duration_ms, start, reason, ticket,
        identity as claims, session, requested_by, requested_at, expires, reviews, state, created, modified
    }
    model::AccessReview {
        id, filter, reviewers, due, unanswered, reason, created_by, created_at, grants, kept, revoked, state, created,
        modified
    }
    model::Actor { caller, on_behalf_of, verified }
    model::Alert { rule, subject, with, times }
    model::ApprovalRule { approvals, denials, reviewers }
    crate::Change {
        revision, tenant, actor, reason, at, salt as digest, metadata as claims, command, result, repeats, effects
    }
    model::Deactivation { subject, reason, deactivated_by, deactivated_at, created }
    model::Entitlement { id, policy, created, modified }
    model::External { subject, sponsor, until, reason, registered_by, registered_at, created, modified }
    model::Grant { id, subject, role, scope, window, reason, granted_by, granted_at, created, modified, state }
    model::GrantFilter { subject, role, scope }
    model::Lock { id, target, end, reason, locked_by, locked_at, created }
    model::Policy {
        role, scope, who, duration, total_ms, steps, emergency, approve_if as quoted, deny_if as quoted,
        require as quoted, justification, request_ttl_ms, holders_max, cool_down_ms, uses_max, keep_alive_ms, schedule,
        narrowed
    }
    model::Relationship { resource, relation, subject }
    model::Review { by, at, verdict, reason, step, counts_for, shortened }
    model::ReviewDecision { fate, by, at, reason }
    model::ReviewedGrant { review, grant, decision }
    model::Risk { subject, score, scored_at }
    model::Step { alternatives }
    model::Tuple { relationship, qualifier }
}

enums! {
    crate::Effect {
        Cluster(a), ActiveVersion(a), AdmitNode(a), RetireNode(a), PutTenant(a), DropTenant(a),
        PutRole { tenant, role }, DeleteRole { tenant, role }, PutGrant { tenant, grant },
        PutRelationship { tenant, relationship }, DeleteRelationship { tenant, relationship },
        Remember { tenant, caller, key, idempotency_record }, Forget { tenant, caller as incidental, key, revision },
        Leases(a), HistoryFloor(a), PutTuple { tenant, tuple }, PutSchema { tenant, schema }, Trust(a),
        RightsReduced(a), PutQuotas { tenant, quotas }, PutNotBefore { subject, time }, Elevation { tenant, put },
        PutLock { tenant, lock }, DeleteLock { tenant, id, target }, Webhook { tenant, id, effect }, SigningKeys(a),
        EraseSubject { subject, rows as kept, last }, Alert { tenant, alert }, WitnessHead(a), PutRisk { tenant, risk },
        DeleteRisk { tenant, subject }, HoldingsReduced(a, b), LeaderPreference(a),
        PutDeactivation { tenant, deactivation }, DeleteDeactivation { tenant, subject }, Import { tenant, progress },
        PruneChanges { upto, kept }, PutRoute { tenant, route }, DeleteRoute { tenant, id }, Idp { tenant, put },
        HistoryRetention { seconds }, Shard(a), Move { tenant, put }, OpenFga { tenant, put }, PruneAudit { before },
        TokenGroups { tenant, authors }
    }
    crate::Outcome {
        Done, Tenant(a), Role(a), Grant(a), Grants(a), Relationships { created, deleted }, Leases(a),
        Deleted { deleted, more }, Request(a), Entitlement(a), Lock(a), Redelivered { events },
        ElevatedRole { role, dormant }, External { external, capped }, AccessReview(a), Deactivation(a), Offboarded(a),
        OffboardedKeeping { ended, kept },
        Imported { records, added }, DeletedObject { deleted, revoked }
    }
    elevation::Put {
        Entitlement(a), NoEntitlement(a), Request(a), Terms(a), Separation(a), NoSeparation(a), ElevatedOnly(a),
        NotElevatedOnly(a), External(a), NoExternal(a), AccessReview(a), ReviewedGrant(a), Strict(a, b), NotStrict(a),
        StrictRequest(a), Target(a), NoTarget(a), Mirror(a), NoMirror(a, b), RequestKeepAlive(a, b), RequestTerms(a),
        RequestGroups(a)
    }
    crate::WebhookEffect { Put(a), Delete, Told(a), PutLetter(a), DeleteLetter(a), Discarded { first, last } }
    idp::Put {
        ScimSettings(a), NoScimSettings, ScimResource(a), NoScimResource { kind, id }, Transmitter(a), NoTransmitter(a),
        Signal(a), NoSignal(a), ScimAlias(a), NoScimAlias(a), DeactivationOwner(a)
    }
    model::GrantState {
        Scheduled, Active, Ended { at }, Revoked { at, by, reason }, Relinquished { at }, Lapsed { at },
        Consumed { at }, Dormant
    }
    model::RequestState {
        Pending, Approved { at, use_found }, Denied { at }, Expired { at }, Withdrawn { at },
        Cancelled { at, by, reason }
    }
    model::AccessReviewState { Open, Completed { at, by }, Cancelled { at, by } }
    elevation::Progress { Adding, Added, Failed(a as quoted) }
}
