//! Golden samples of commands and the types that accompany them.

use std::num::NonZeroU64;
use std::time::Duration;

use portcullis_lease::Roster;
use portcullis_machine::command::{
    AdmitByToken, AdmitNode, CompactHistory, ConfigureLeases, ConfigureTenant, CreateGrant, CreateJoinToken,
    CreateLock, CreateRole, CreateTenant, CreateWebhook, DeactivateSubject, DeleteLock, DeleteObject,
    DeleteRelationships, DeleteRole, DeleteTenant, DeleteTuples, DeleteWebhook, Deliveries, DropAuthority, DueEnd,
    DueLock, DueRelationship, DueStart, End, EraseSubject, ExpireGrants, ExpireLocks, ExpireRelationships, Initialise,
    InstallAuthority, NoteDeliveries, OffboardKeepingLinks, OffboardSubject, RaiseAlert, RaiseVersion,
    ReactivateSubject, RedeliverEvents, ReplaceSubjects, ResetTime, RestoreCluster, RetireNode, RevokeByFilter,
    RevokeGrants, RevokeJoinToken, RotateSigningKey, SetLeaderPreference, SetNotBefore, SetRisk, SettleLeases,
    StartGrants, Succession, Update, UpdateRole, WitnessHead, WriteRelationships, WriteSchema,
};
use portcullis_machine::{
    Command, Fact, FailedGuard, GuardResult, GuardVerdict, Guards, Idempotency, Observed, Precondition, Target,
};
use portcullis_model::{ClusterId, EventKind, GrantFilter, NodeId, Quota, Revision, Timestamp};

use super::{GoldenFile, lock, relationship, role, scope, subject, tenant, tuple};

pub(super) fn check(frozen: &mut GoldenFile) {
    frozen.chain("Command", after);
    frozen.chain("End", end_after);
    frozen.chain("Update", update_after);
    frozen.chain("Target", target_after);
    frozen.chain("Precondition", precondition_after);
    frozen.chain("Fact", fact_after);
    frozen.value("Idempotency", &Idempotency { key: "k".parse().unwrap(), digest: [5; 32] });
}

/// Returns the sample command after `previous`, or the first one for `None`.
#[expect(clippy::too_many_lines, reason = "a chain has every variant in it")]
pub(super) fn after(previous: Option<&Command>) -> Option<Command> {
    let node = NodeId(300);
    let (id, tenant) = (role().id, tenant());
    Some(match previous {
        None => Command::Initialise(Initialise { cluster: ClusterId([9; 16]), node }),
        Some(Command::Initialise(_)) => Command::RaiseVersion(RaiseVersion { version: 2 }),
        Some(Command::RaiseVersion(_)) => Command::AdmitNode(AdmitNode { node }),
        Some(Command::AdmitNode(_)) => Command::RetireNode(RetireNode { node }),
        Some(Command::RetireNode(_)) => Command::CreateTenant(CreateTenant { id: tenant }),
        Some(Command::CreateTenant(_)) => Command::DeleteTenant(DeleteTenant { id: tenant }),
        Some(Command::DeleteTenant(_)) => {
            Command::CreateRole(CreateRole { id, permissions: role().permissions, inherits: role().inherits })
        }
        Some(Command::CreateRole(_)) => {
            Command::UpdateRole(UpdateRole { id, permissions: role().permissions, inherits: role().inherits })
        }
        Some(Command::UpdateRole(_)) => Command::DeleteRole(DeleteRole { id }),
        Some(Command::DeleteRole(_)) => Command::CreateGrant(Box::new(CreateGrant {
            id: "g".parse().unwrap(),
            subject: subject(),
            role: id,
            scope: scope(),
            start: Some(Timestamp(1_000)),
            end: End::At(Timestamp(2_000)),
        })),
        Some(Command::CreateGrant(_)) => Command::RevokeGrants(RevokeGrants { ids: ["g".parse().unwrap()].into() }),
        Some(Command::RevokeGrants(_)) => {
            let filter = GrantFilter { subject: Some(subject()), role: Some(id), scope: None };
            Command::RevokeByFilter(RevokeByFilter { filter })
        }
        Some(Command::RevokeByFilter(_)) => Command::StartGrants(StartGrants {
            due: vec![DueStart {
                tenant,
                id: "g".parse().unwrap(),
                version: Revision(7),
                subject: subject(),
                role: id,
                scope: scope(),
            }],
        }),
        Some(Command::StartGrants(_)) => Command::ExpireGrants(ExpireGrants {
            due: vec![DueEnd { tenant, id: "g".parse().unwrap(), version: Revision(7) }],
        }),
        Some(Command::ExpireGrants(_)) => {
            Command::WriteRelationships(WriteRelationships { updates: vec![Update::Touch(relationship())] })
        }
        Some(Command::WriteRelationships(_)) => {
            let filter = "group:g#member@user:a".parse().unwrap();
            Command::DeleteRelationships(DeleteRelationships { filter })
        }
        Some(Command::DeleteRelationships(_)) => Command::ConfigureLeases(ConfigureLeases {
            length: Some(Duration::from_millis(5_500)),
            renewal: Some(Duration::from_millis(250)),
            lag: None,
            drift_ppm: Some(10_000),
            roster: Some(Roster::Only([1, 300].into())),
        }),
        Some(Command::ConfigureLeases(_)) => Command::SettleLeases(SettleLeases { changed_at: 300 }),
        Some(Command::SettleLeases(_)) => Command::CompactHistory(CompactHistory { floor: Revision(300) }),
        Some(Command::CompactHistory(_)) => Command::WriteSchema(WriteSchema { text: "definition user {}".to_owned() }),
        Some(Command::WriteSchema(_)) => Command::ExpireRelationships(ExpireRelationships {
            due: vec![DueRelationship { tenant, relationship: relationship(), expires: Timestamp(2_000) }],
        }),
        Some(Command::ExpireRelationships(_)) => Command::DeleteTuples(tuples()),
        Some(Command::Annotated(reserved)) => match *reserved {},
        Some(Command::DeleteTuples(_)) => {
            Command::InstallAuthority(InstallAuthority { authority: super::effects::authority() })
        }
        Some(Command::InstallAuthority(_)) => {
            Command::DropAuthority(DropAuthority { fingerprint: super::effects::authority().fingerprint })
        }
        Some(Command::DropAuthority(_)) => Command::CreateJoinToken(CreateJoinToken {
            id: "t".parse().unwrap(),
            proof: [7; 32],
            expires: Timestamp(2_000),
        }),
        Some(Command::CreateJoinToken(_)) => Command::RevokeJoinToken(RevokeJoinToken { id: "t".parse().unwrap() }),
        Some(Command::RevokeJoinToken(_)) => Command::AdmitByToken(AdmitByToken {
            node: NodeId(300),
            token: "t".parse().unwrap(),
            proof: [7; 32],
            applicant: [8; 32],
        }),
        Some(Command::AdmitByToken(_)) => Command::ConfigureTenant(ConfigureTenant {
            id: tenant,
            quotas: Quota::ALL.into_iter().map(|quota| (quota, Some(300))).chain([(Quota::Watchers, None)]).collect(),
        }),
        Some(Command::ConfigureTenant(_)) => {
            Command::SetNotBefore(SetNotBefore { subject: scope(), time: Some(Timestamp(2_000)) })
        }
        Some(Command::SetNotBefore(_)) => {
            Command::Elevate(super::elevation::after(None).expect("INVARIANT: there is a first one"))
        }
        Some(Command::Elevate(_)) => {
            Command::CreateLock(CreateLock { id: lock().id, target: lock().target, end: End::At(Timestamp(2_000)) })
        }
        Some(Command::CreateLock(_)) => Command::DeleteLock(DeleteLock { id: lock().id }),
        Some(Command::DeleteLock(_)) => {
            Command::ExpireLocks(ExpireLocks { due: vec![DueLock { tenant, id: lock().id, version: Revision(7) }] })
        }
        Some(Command::ExpireLocks(_)) => Command::CreateWebhook(Box::new(CreateWebhook {
            id: "w".parse().unwrap(),
            url: "https://example.org/hook".parse().unwrap(),
            events: [EventKind::GrantCreated].into(),
            confirms: true,
            sealed_secret: vec![1, 2],
        })),
        Some(Command::CreateWebhook(_)) => Command::DeleteWebhook(DeleteWebhook { id: "w".parse().unwrap() }),
        Some(Command::DeleteWebhook(_)) => {
            Command::RedeliverEvents(RedeliverEvents { id: "w".parse().unwrap(), revisions: [Revision(300)].into() })
        }
        Some(Command::RedeliverEvents(_)) => {
            let letter = super::effects::dead_letter();
            let letters = [(letter.place, Some(letter.clone()))].into();
            let deliveries = Deliveries { created: Revision(3), upto: letter.place, letters };
            let webhooks = [((tenant, "w".parse().unwrap()), deliveries)].into();
            Command::NoteDeliveries(NoteDeliveries { webhooks })
        }
        Some(Command::NoteDeliveries(_)) => {
            Command::RotateSigningKey(RotateSigningKey { first: [6; 32], public: [7; 32], sealed: vec![1, 2] })
        }
        Some(Command::RotateSigningKey(_)) => {
            Command::EraseSubject(EraseSubject { subject: scope(), rows: vec![vec![1, 2]], last: true })
        }
        Some(Command::EraseSubject(_)) => Command::RaiseAlert(RaiseAlert { alert: super::effects::alert() }),
        Some(Command::RaiseAlert(_)) => Command::WitnessHead(WitnessHead {
            log: "a".to_owned(),
            key: [6; 32],
            keys: vec![[6; 32]],
            before: Some((5, [7; 32])),
            size: 300,
            root: [8; 32],
        }),
        Some(Command::WitnessHead(_)) => {
            Command::SetRisk(SetRisk { subject: "user:a".parse().unwrap(), score: 80.try_into().ok() })
        }
        Some(Command::SetRisk(_)) => {
            Command::SetLeaderPreference(SetLeaderPreference { regions: vec!["a".parse().unwrap()] })
        }
        Some(Command::SetLeaderPreference(_)) => Command::ResetTime(ResetTime),
        Some(Command::ResetTime(_)) => {
            Command::DeactivateSubject(DeactivateSubject { subject: "user:a".parse().unwrap() })
        }
        Some(Command::DeactivateSubject(_)) => {
            Command::ReactivateSubject(ReactivateSubject { subject: "user:a".parse().unwrap() })
        }
        Some(Command::ReactivateSubject(_)) => {
            Command::OffboardSubject(OffboardSubject { subject: "user:a".parse().unwrap(), max: 300 })
        }
        Some(Command::OffboardSubject(_)) => restore(),
        Some(Command::RestoreCluster(_)) => super::imports::begin(),
        Some(Command::BeginImport(_)) => super::imports::records(),
        Some(Command::ImportRecords(_)) => super::imports::prune(),
        Some(Command::PruneChanges(_)) => super::routes::write(),
        Some(Command::WriteRoutes(_)) => super::idp::command(),
        Some(Command::Idp(_)) => Command::SkipEntry(Box::new(portcullis_machine::command::SkipEntry {
            tenant,
            caller: super::subject(),
            command: "DeleteRole".to_owned(),
            idempotency: None,
            digest: [6; 32],
        })),
        Some(Command::SkipEntry(_)) => {
            Command::SetHistoryRetention(portcullis_machine::command::SetHistoryRetention { seconds: 300 })
        }
        Some(Command::SetHistoryRetention(_)) => {
            let (id, previous_sealed_secret, sealed_secret) = ("w".parse().unwrap(), vec![1, 2], vec![3, 4]);
            Command::RotateWebhookSecret(portcullis_machine::command::RotateWebhookSecret {
                id,
                previous_sealed_secret,
                sealed_secret,
            })
        }
        Some(Command::RotateWebhookSecret(_)) => super::shards::command(),
        Some(Command::Shard(_)) => replacement(),
        Some(Command::ReplaceSubjects(_)) => Command::DeleteObject(DeleteObject { object: "user:a".parse().unwrap() }),
        Some(Command::DeleteObject(_)) => super::openfga::create_store(),
        Some(Command::CreateStore(_)) => super::openfga::write_model(),
        Some(Command::WriteModel(_)) => super::openfga::write_tuples(),
        Some(Command::WriteTuples(_)) => Command::WriteAssertions(super::openfga::assertions()),
        Some(Command::WriteAssertions(_)) => super::elevation::configuration(),
        Some(Command::ApplyConfiguration(_)) => Command::OffboardKeepingLinks(OffboardKeepingLinks {
            offboarding: OffboardSubject { subject: "user:a".parse().unwrap(), max: 300 },
        }),
        Some(Command::OffboardKeepingLinks(_)) => {
            Command::PruneAudit(portcullis_machine::command::PruneAudit { before: 300 })
        }
        Some(Command::PruneAudit(_)) => return None,
    })
}

fn replacement() -> Command {
    let kept = WriteRelationships { updates: vec![Update::Touch("group:g#member@user:a".parse().unwrap())] };
    Command::ReplaceSubjects(ReplaceSubjects {
        resource: "group:g".parse().unwrap(),
        relation: "member".parse().unwrap(),
        kept,
    })
}

fn restore() -> Command {
    let (committed, last, first) = (Revision(5), Revision(6), Revision(300));
    let succession = Succession { previous: ClusterId([8; 16]), committed, last, first };
    let restore = RestoreCluster { cluster: ClusterId([9; 16]), node: NodeId(7), succession, authorities: Vec::new() };
    Command::RestoreCluster(Box::new(restore))
}

pub(super) fn tuples() -> DeleteTuples {
    DeleteTuples { filter: "group:g…#member@group:*".parse().unwrap(), max: 300, partly: true }
}

fn end_after(previous: Option<&End>) -> Option<End> {
    match previous {
        None => Some(End::Never),
        Some(End::Never) => Some(End::At(Timestamp(2_000))),
        Some(End::At(_)) => NonZeroU64::new(3_000).map(End::After),
        Some(End::After(_)) => None,
    }
}

fn update_after(previous: Option<&Update>) -> Option<Update> {
    match previous {
        None => Some(Update::Create(relationship())),
        Some(Update::Create(_)) => Some(Update::Touch(relationship())),
        Some(Update::Touch(_)) => Some(Update::Delete(relationship())),
        Some(Update::Delete(_)) => Some(Update::CreateQualified(Box::new(tuple()))),
        Some(Update::CreateQualified(_)) => Some(Update::TouchQualified(Box::new(tuple()))),
        Some(Update::TouchQualified(_)) => Some(Update::CreateIfAbsent(Box::new(tuple()))),
        Some(Update::CreateIfAbsent(_)) => None,
    }
}

fn target_after(previous: Option<&Target>) -> Option<Target> {
    match previous {
        None => Some(Target::Role(role().id)),
        Some(Target::Role(_)) => Some(Target::Grant("g".parse().unwrap())),
        Some(Target::Grant(_)) => Some(Target::Relationship("group#member".parse().unwrap())),
        Some(Target::Relationship(_)) => Some(Target::Tuples("group:g…@user:…#…".parse().unwrap())),
        Some(Target::Tuples(_)) => None,
    }
}

/// Returns the sample precondition after `previous`. Preconditions that have a target use a role.
pub(super) fn precondition_after(previous: Option<&Precondition>) -> Option<Precondition> {
    let target = Target::Role(role().id);
    match previous {
        None => Some(Precondition::Exists(target)),
        Some(Precondition::Exists(_)) => Some(Precondition::Missing(target)),
        Some(Precondition::Missing(_)) => Some(Precondition::At(target, Revision(4))),
        Some(Precondition::At(..)) => Some(Precondition::OnlyAdds),
        Some(Precondition::OnlyAdds) => Some(Precondition::RightsSince(Revision(300))),
        Some(Precondition::RightsSince(_)) => Some(Precondition::HoldingsSince(tenant(), Revision(300))),
        Some(Precondition::HoldingsSince(..)) => Some(Precondition::NotSuspended(portcullis_machine::NotSuspended {
            tenant: tenant(),
            subject: "user:a".parse().unwrap(),
            since: Revision(300),
            is_exempt: true,
        })),
        Some(Precondition::NotSuspended(_)) => {
            let fact = Fact::NoAdministrator("user:a".parse().unwrap());
            Some(Precondition::Observed(Box::new(Observed { tenant: tenant(), fact })))
        }
        Some(Precondition::Observed(_)) => Some(Precondition::TenantCreatedBy(Revision(300))),
        Some(Precondition::TenantCreatedBy(_)) => Some(Precondition::TokenGroups(vec!["group:g".parse().unwrap()])),
        Some(Precondition::TokenGroups(_)) => Some(Precondition::AgentUser(Box::new(portcullis_machine::Party {
            subject: "user:a".parse().unwrap(),
            groups: vec!["group:g".parse().unwrap()],
        }))),
        Some(Precondition::AgentUser(_)) => {
            let checks = vec![r#"user:a view document:d {"n":1}"#.parse().unwrap()];
            let failed = FailedGuard { position: 0, result: GuardResult::Denied };
            Some(Precondition::Guards(Box::new(Guards { checks, verdict: GuardVerdict::Refused(failed) })))
        }
        Some(Precondition::Guards(_)) => None,
    }
}

fn fact_after(previous: Option<&Fact>) -> Option<Fact> {
    match previous {
        None => Some(Fact::Grant("g".parse().unwrap(), Some(Revision(300)))),
        Some(Fact::Grant(..)) => Some(Fact::ScimSettings(None)),
        Some(Fact::ScimSettings(_)) => Some(Fact::Risk("user:a".parse().unwrap(), None)),
        Some(Fact::Risk(..)) => Some(Fact::NoAdministrator("user:a".parse().unwrap())),
        Some(Fact::NoAdministrator(_)) => Some(Fact::NoLock("l".parse().unwrap())),
        Some(Fact::NoLock(_)) => Some(Fact::ActiveUser("u".parse().unwrap(), ["user:a".parse().unwrap()].into())),
        Some(Fact::ActiveUser(..)) => {
            Some(Fact::Permissions("r".parse().unwrap(), ["doc#view".parse().unwrap()].into()))
        }
        Some(Fact::Permissions(..)) => Some(Fact::CustomRoles(["r".parse().unwrap()].into())),
        Some(Fact::CustomRoles(_)) => None,
    }
}
