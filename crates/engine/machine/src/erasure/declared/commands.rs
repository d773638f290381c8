//! The personal data in commands.

use crate::elevation::{self, access_review};
use crate::shard::moves;
use crate::{command, configuration, idp, import, shard};

structs! {
    access_review::CompleteReview { tenant, id, version, filter }
    access_review::CreateReview { id, filter, reviewers, due, unanswered }
    configuration::ApplyConfiguration {
        expected as digest, schema, roles, entitlements, separations, deleted_separations, routes
    }
    configuration::EntitlementSpec { policy, strict }
    command::CreateGrant { id, subject, role, scope, start, end }
    command::CreateLock { id, target, end }
    command::DeactivateSubject { subject }
    command::DeleteObject { object }
    command::DeleteRelationships { filter }
    command::DeleteTuples { filter, max, partly }
    command::DueRelationship { tenant, relationship, expires }
    command::DueStart { tenant, id, version, subject, role, scope }
    command::EraseSubject { subject, rows as kept, last }
    command::ExpireRelationships { due }
    command::OffboardKeepingLinks { offboarding }
    command::OffboardSubject { subject, max }
    command::RaiseAlert { alert }
    command::ReactivateSubject { subject }
    command::ReplaceSubjects { resource, relation, kept }
    command::WriteAssertions { model, assertions }
    command::WriteTuples { model, write, ignores_missing }
    command::RevokeByFilter { filter }
    command::SetNotBefore { subject, time }
    command::SetRisk { subject, score }
    command::SkipEntry { tenant, caller, command as kept, idempotency, digest as digest }
    command::StartGrants { due }
    command::WriteRelationships { updates }
    crate::Idempotency { key, digest as digest }
    crate::openfga::Assertion { check, is_allowed, contextual, context as claims }
    elevation::ChangeContract { subject, sponsor, until }
    elevation::EditEntitlement { id, settings }
    elevation::ExtendGrant { grant, sight, how, identity as claims, by_right }
    elevation::GrantLabelled { grant, session, tags }
    elevation::PutEntitlement { id, policy, replaces }
    elevation::RegisterExternal { subject, sponsor, until }
    elevation::RemoveExternal { subject }
    elevation::ReportTarget { id, selectors, error as quoted, grants }
    elevation::RequestAccess {
        id, entitlement, beneficiary, role, scope, duration_ms, start, ticket, identity as claims, session
    }
    elevation::RequestWithKeepAlive { request, keep_alive_ms }
    elevation::ReviewRenewal { review, grant }
    elevation::ReviewRequest { request, beneficiary, role, scope, verdict, shorter_ms }
    elevation::RevokeLabelled { filter, session, tag }
    elevation::Sight { subject, role, scope }
    elevation::WriteEntitlement { put, strict }
    idp::AdvanceNotBefore { subject, time }
    idp::DeactivateAlias { subject, owner }
    idp::Deprovision { id, object, relation, max }
    idp::Member { id, subject }
    idp::Provision { id, object, relation, expected, profile, is_active, add, remove, only_restricts }
    idp::ProvisionWithAliases { user, aliases }
    idp::ReceiveDatedSignal { signal, happened }
    idp::ReceiveSignal { transmitter, version, received, subject, reaction }
    import::GrantRecord { grant, terms, entitlement_deleted }
    import::ImportRecords { content, offset, records }
    import::RequestRecord { request, strict, entitlement_changed }
    shard::BlockCaller { caller, is_blocked }
    shard::CopySystem { continues, position, reduces_rights, rows }
}

enums! {
    shard::copy::Row {
        Version(a), Serving, Tenant(a, b), Role(a, b), Grant(a, b), Terms(a), Relationship(a, b), Lock(a, b),
        Deactivation(a, b), NotBefore(a, b), Owner(a, b), Recoveries(a), History(a), Contract(a, b)
    }
    shard::recovery::Reconcile {
        Directory { shards, nodes, retired, version }, Authorities(a), Rights { head, position, rows },
        Owners(a), Serve(a), Decision(a)
    }
    crate::openfga::Put { Store(a), Model(a), Assertions(a) }
    command::Update { Create(a), Touch(a), Delete(a), CreateQualified(a), TouchQualified(a), CreateIfAbsent(a) }
    import::Record {
        Schema(a), Role(a, b), Separation(a), Entitlement(a, b), Lock(a), Deactivation(a), External(a), Risk(a),
        Relationship(a), Grant(a), Request(a), ReviewedGrant(a), AccessReview(a), Quotas(a), Webhook(a), Route(a),
        ScimSettings(a), ScimResource(a), Transmitter(a), RequestTerms(a), ScimAlias(a), DeactivationOwner(a), Store(a), Model(a),
        Assertions(a), RequestGroups(a)
    }
    elevation::Setting {
        Role(a), Scope(a), Who(a), MinDuration(a), DefaultDuration(a), MaxDuration(a), MaxTotal(a), Steps(a),
        Emergency(a), ApproveIf(a as quoted), DenyIf(a as quoted), Require(a as quoted), Justification(a),
        RequestTtl(a), MaxHolders(a), CoolDown(a), MaxUses(a), KeepAlive(a), Schedule(a), OnNarrow(a), Strict(a)
    }
}

structs! {
    shard::recovery::Decision { head, known, adopted, rows, owners, dropped, created, recoveries, serving }
}

// Moves. A cursor's key is that of a row in the same record.
structs! {
    moves::Batch { rows, thresholds, next }
    moves::Cursor { since, table, key as digest, reached, last_watched }
    moves::ReceiveRows { id, continues, batch }
    moves::StepMove { tenant_move, step }
    moves::TakeOver { id, fence, webhooks, events }
    moves::Transfer { base, thresholds, cursor, batches, rows }
    moves::Transit { tenant_move, stage }
    crate::event::PendingEvent { shard, place, kind, at, actor, reason, effects }
}

enums! {
    moves::MoveStep { Leave, Pause, Fence(a), Cancel, Release(a), Arrive, Discard, Settle(a), Resume(a) }
    moves::Put { Transit(a), Copy { rows }, Arrival(a), Event(a) }
    moves::Stage { Leaving { since, paused }, Fenced { since, fence }, Left, Arriving(a), Arrived, Settled, Cancelled }
}
