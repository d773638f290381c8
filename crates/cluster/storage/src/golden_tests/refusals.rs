//! Golden samples of refusals, which are stored in change records and idempotency records.

use std::time::Duration;

use portcullis_lease::ParametersError;
use portcullis_machine::command::{CreateRole, Initialise};
use portcullis_machine::memory::Memory;
use portcullis_machine::{Command, GuardResult, GuardVerdict, Precondition, Refusal, apply, witnessed};
use portcullis_model::{ClusterId, Fingerprint, GrantId, JoinTokenId, NodeId, Revision, RoleId, TenantId, Timestamp};

use super::{GoldenFile, commands, envelope, lock, relationship, role, scope, tenant, tuple};

pub(super) fn check(frozen: &mut GoldenFile) {
    frozen.chain("Refusal", refusal_after);
    frozen.chain("Witnessed/Refusal", witnessed_after);
    frozen.chain("Configuration/Refusal", configuration_after);
    frozen.chain("ParametersError", parameters_after);
    frozen.value("GuardVerdict", &[GuardVerdict::Unevaluated, GuardVerdict::Allowed]);
    frozen.value("GuardResult", &[GuardResult::Denied, GuardResult::Conditional, GuardResult::Failed("R".to_owned())]);
    let mut precondition = commands::precondition_after(None);
    while let Some(one) = precondition {
        precondition = commands::precondition_after(Some(&one));
        let name = match one {
            Precondition::Exists(_) => "Expected::Exists",
            Precondition::Missing(_) => "Expected::Missing",
            Precondition::At(..) => "Expected::At",
            Precondition::Guards(_) => "Expected::Allows",
            // These preconditions fail with their own refusal variants.
            Precondition::OnlyAdds
            | Precondition::RightsSince(_)
            | Precondition::HoldingsSince(..)
            | Precondition::NotSuspended(_)
            | Precondition::Observed(_)
            | Precondition::TokenGroups(_)
            | Precondition::AgentUser(_)
            | Precondition::TenantCreatedBy(_) => continue,
        };
        frozen.value(name, &refused(one));
    }
}

fn configuration_after(
    previous: Option<&portcullis_machine::configuration::Refusal>,
) -> Option<portcullis_machine::configuration::Refusal> {
    use portcullis_machine::configuration::Refusal::{Changed, Item, RoleNamed, TooLarge, TooManyPatterns};
    use portcullis_machine::configuration::{Part, Verb};
    Some(match previous {
        None => Changed,
        Some(Changed) => TooLarge { given: 300, max: 7 },
        Some(TooLarge { .. }) => TooManyPatterns { max: 7 },
        Some(TooManyPatterns { .. }) => {
            RoleNamed { role: "r".parse().unwrap(), by: Part::Separation("s".parse().unwrap()) }
        }
        Some(RoleNamed { .. }) => Item {
            verb: Verb::Delete,
            part: Part::Entitlement("e".parse().unwrap()),
            refusal: Box::new(Refusal::NotInitialised),
        },
        Some(Item { .. }) => return None,
    })
}

/// Returns the refusal of a command that fails `precondition`. The role exists unless the precondition requires it to.
fn refused(precondition: Precondition) -> Refusal {
    let mut state = Memory::default();
    let mut do_next = |revision, command, preconditions| {
        let tenant = TenantId::system();
        let envelope = portcullis_machine::Envelope { tenant, preconditions, ..envelope(command) };
        let applied = apply(&state, Revision(revision), envelope).unwrap();
        state.apply_change(&applied.change);
        applied.result
    };
    let initialise = Command::Initialise(Initialise { cluster: ClusterId([1; 16]), node: NodeId(1) });
    do_next(1, initialise, Vec::new()).unwrap();
    let create = |id: &str| {
        let id = id.parse().unwrap();
        Command::CreateRole(CreateRole { id, permissions: [].into(), inherits: [].into() })
    };
    if !matches!(precondition, Precondition::Exists(_)) {
        do_next(2, create("r"), Vec::new()).unwrap();
    }
    do_next(3, create("other"), vec![precondition]).unwrap_err()
}

#[expect(clippy::too_many_lines, reason = "a chain has every variant in it")]
fn refusal_after(previous: Option<&Refusal>) -> Option<Refusal> {
    let (role, grant): (RoleId, GrantId) = (role().id, "g".parse().unwrap());
    let (tenant, node) = (tenant(), NodeId(300));
    let token: JoinTokenId = "t".parse().unwrap();
    let relationship = Box::new(relationship());
    Some(match previous {
        None => Refusal::TenantMissing(tenant),
        Some(Refusal::TenantMissing(_)) => Refusal::TenantExists(tenant),
        Some(Refusal::TenantExists(_)) => Refusal::TenantBuiltIn(tenant),
        Some(Refusal::TenantBuiltIn(_)) => Refusal::RoleMissing(role),
        Some(Refusal::RoleMissing(_)) => Refusal::RoleExists(role),
        Some(Refusal::RoleExists(_)) => Refusal::RoleGranted { role, grant },
        Some(Refusal::RoleGranted { .. }) => Refusal::RoleInherited { role, heir: "h".parse().unwrap() },
        Some(Refusal::RoleInherited { .. }) => Refusal::InheritanceCycle(vec![role.clone(), role]),
        Some(Refusal::InheritanceCycle(_)) => Refusal::InheritanceTooDeep { role, max: 50 },
        Some(Refusal::InheritanceTooDeep { .. }) => Refusal::GrantMissing(grant),
        Some(Refusal::GrantMissing(_)) => Refusal::GrantExists(grant),
        Some(Refusal::GrantExists(_)) => Refusal::EndsBeforeStart { start: Timestamp(2_000), end: Timestamp(1_000) },
        Some(Refusal::EndsBeforeStart { .. }) => Refusal::EndsInThePast { end: Timestamp(1), now: Timestamp(2) },
        Some(Refusal::EndsInThePast { .. }) => Refusal::UsersetNeedsSchema("group:g#owner".parse().unwrap()),
        Some(Refusal::UsersetNeedsSchema(_)) => Refusal::RelationNeedsSchema("owner".parse().unwrap()),
        Some(Refusal::RelationNeedsSchema(_)) => Refusal::ParentNotObject(relationship),
        Some(Refusal::ParentNotObject(_)) => Refusal::RelationshipExists(relationship),
        Some(Refusal::RelationshipExists(_)) => {
            refused(commands::precondition_after(None).expect("INVARIANT: there is a first one"))
        }
        Some(Refusal::PreconditionFailed { .. }) => {
            Refusal::TooMany { what: "updates".to_owned(), given: 1_001, max: 1_000 }
        }
        Some(Refusal::TooMany { .. }) => Refusal::FilterTooWide { max: 100_000 },
        Some(Refusal::FilterTooWide { .. }) => Refusal::IdempotencyKeyReused("k".parse().unwrap()),
        Some(Refusal::IdempotencyKeyReused(_)) => Refusal::GrantDiffers(grant),
        Some(Refusal::GrantDiffers(_)) => Refusal::AlreadyInitialised,
        Some(Refusal::AlreadyInitialised) => Refusal::NotInitialised,
        Some(Refusal::NotInitialised) => Refusal::VersionNotAbove { asked: 1, active: 2 },
        Some(Refusal::VersionNotAbove { .. }) => Refusal::NodeAdmitted(node),
        Some(Refusal::NodeAdmitted(_)) => Refusal::NodeRetired(node),
        Some(Refusal::NodeRetired(_)) => Refusal::LeaseParameters(parameters_after(None).expect("INVARIANT: one")),
        Some(Refusal::LeaseParameters(_)) => Refusal::RosterEmpty,
        Some(Refusal::RosterEmpty) => Refusal::RosterNodeUnknown(node),
        Some(Refusal::RosterNodeUnknown(_)) => Refusal::RosterNodeRetired(node),
        Some(Refusal::RosterNodeRetired(_)) => Refusal::LeasesChanged { waited_for: 7, changed_at: 300 },
        Some(Refusal::LeasesChanged { .. }) => Refusal::TenantNotSystem(tenant),
        Some(Refusal::TenantNotSystem(_)) => {
            Refusal::HistoryFloorOutOfRange { asked: Revision(7), floor: Revision(300), revision: Revision(301) }
        }
        Some(Refusal::HistoryFloorOutOfRange { .. }) => Refusal::SchemaInvalid("no".to_owned()),
        Some(Refusal::SchemaInvalid(_)) => Refusal::SchemaInUse { in_the_way: vec![tuple()], more: true },
        Some(Refusal::SchemaInUse { .. }) => Refusal::TypeUnknown(scope().object_type),
        Some(Refusal::TypeUnknown(object_type)) => {
            Refusal::RelationUnknown { object_type: object_type.clone(), relation: relationship.relation }
        }
        Some(Refusal::RelationUnknown { object_type, relation }) => {
            Refusal::NotARelation { object_type: object_type.clone(), permission: relation.clone() }
        }
        Some(Refusal::NotARelation { .. }) => {
            Refusal::SubjectNotAllowed { tuple: Box::new(tuple()), allowed: "user".to_owned() }
        }
        Some(Refusal::SubjectNotAllowed { .. }) => {
            Refusal::CaveatContext { relationship, caveat: "c".parse().unwrap(), problem: "no".to_owned() }
        }
        Some(Refusal::CaveatContext { .. }) => Refusal::QualifierNeedsSchema(Box::new(tuple())),
        Some(Refusal::QualifierNeedsSchema(_)) => {
            Refusal::MayTakeAway { object_type: scope().object_type, relation: relationship.relation }
        }
        Some(Refusal::MayTakeAway { .. }) => Refusal::AuthorityExists(Fingerprint([6; 32])),
        Some(Refusal::AuthorityExists(fingerprint)) => Refusal::AuthorityMissing(*fingerprint),
        Some(Refusal::AuthorityMissing(fingerprint)) => Refusal::AuthoritySigns(*fingerprint),
        Some(Refusal::AuthoritySigns(fingerprint)) => Refusal::AuthoritiesFull { oldest: *fingerprint },
        Some(Refusal::AuthoritiesFull { .. }) => Refusal::JoinTokenExists(token),
        Some(Refusal::JoinTokenExists(_)) => Refusal::JoinTokenMissing(token),
        Some(Refusal::JoinTokenMissing(_)) => Refusal::JoinTokenExpired { id: token, expires: Timestamp(2_000) },
        Some(Refusal::JoinTokenExpired { .. }) => Refusal::JoinTokenUsed { id: token, node },
        Some(Refusal::JoinTokenUsed { .. }) => {
            Refusal::JoinTokenExpiry { expires: Timestamp(2_000), now: Timestamp(500), latest: Timestamp(1_000) }
        }
        Some(Refusal::JoinTokenExpiry { .. }) => Refusal::JoinTokensFull { max: 300 },
        Some(Refusal::JoinTokensFull { .. }) => Refusal::JoinTokenRequired(node),
        Some(Refusal::JoinTokenRequired(_)) => Refusal::RightsChanged(Revision(300)),
        Some(Refusal::RightsChanged(_)) => Refusal::LastAdministrator,
        Some(Refusal::LastAdministrator) => Refusal::RoleBuiltIn(role),
        Some(Refusal::RoleBuiltIn(_)) => Refusal::SchemaOfSystem,
        Some(Refusal::SchemaOfSystem) => Refusal::QuotaOfSystem,
        Some(Refusal::QuotaOfSystem) => Refusal::NotBeforeAhead { time: Timestamp(3_000), now: Timestamp(2_000) },
        Some(Refusal::NotBeforeAhead { .. }) => {
            super::elevation::refusal_after(None).expect("INVARIANT: there is a first one").into()
        }
        Some(Refusal::Elevation(_)) => Refusal::LockMissing(lock().id),
        Some(Refusal::LockMissing(id)) => Refusal::LockExists(id.clone()),
        Some(Refusal::LockExists(_)) => Refusal::LocksFull { max: 300 },
        Some(Refusal::LocksFull { .. }) => Refusal::LockEndsInThePast { end: Timestamp(1), now: Timestamp(2) },
        Some(Refusal::LockEndsInThePast { .. }) => Refusal::AdministratorsLocked,
        Some(Refusal::AdministratorsLocked) => Refusal::MayBeLocked(relationship),
        Some(Refusal::MayBeLocked(_)) => Refusal::SchemaLocked { id: lock().id, target: lock().target },
        Some(Refusal::SchemaLocked { .. }) => Refusal::WebhookExists("w".parse().unwrap()),
        Some(Refusal::WebhookExists(_)) => Refusal::WebhookMissing("w".parse().unwrap()),
        Some(Refusal::WebhookMissing(_)) => Refusal::WebhooksFull { max: 300 },
        Some(Refusal::WebhooksFull { .. }) => {
            Refusal::DeadLetterMissing { webhook: "w".parse().unwrap(), revision: Revision(300) }
        }
        Some(Refusal::DeadLetterMissing { .. }) => Refusal::SigningKeysFull { max: 300 },
        Some(Refusal::SigningKeysFull { .. }) => Refusal::Witnessed(witnessed_after(None).unwrap()),
        Some(Refusal::Witnessed(_)) => Refusal::RiskMissing("user:a".parse().unwrap()),
        Some(Refusal::RiskMissing(_)) => Refusal::OwnRestriction {
            who: "user:a".parse().unwrap(),
            restriction: portcullis_machine::Restriction::NotBefore,
        },
        Some(Refusal::OwnRestriction { .. }) => Refusal::LastAdministratorKey,
        Some(Refusal::LastAdministratorKey) => Refusal::DeactivationMissing("user:a".parse().unwrap()),
        Some(Refusal::DeactivationMissing(_)) => Refusal::Deactivated("user:a".parse().unwrap()),
        Some(Refusal::Deactivated(_)) => Refusal::LockOnGrants(lock().target),
        Some(Refusal::LockOnGrants(_)) => super::imports::refusal(),
        Some(Refusal::Import(_)) => Refusal::RouteMissing("r".parse().unwrap()),
        Some(Refusal::RouteMissing(id)) => Refusal::RouteConflict { id: id.clone(), other: "s".parse().unwrap() },
        Some(Refusal::RouteConflict { .. }) => Refusal::RoutesFull { max: 300 },
        Some(Refusal::RoutesFull { .. }) => Refusal::Idp(portcullis_machine::idp::Refusal::System),
        Some(Refusal::Idp(_)) => Refusal::InvariantBroken(portcullis_machine::Invariant::UndeclaredEffect),
        Some(Refusal::InvariantBroken(_)) => Refusal::EntrySkipped(Revision(300)),
        Some(Refusal::EntrySkipped(_)) => Refusal::Shard(portcullis_machine::shard::Refusal::RootOnly),
        Some(Refusal::Shard(_)) => Refusal::OpenFga(portcullis_machine::openfga::Refusal::NoModel),
        Some(Refusal::OpenFga(_)) => Refusal::Configuration(portcullis_machine::configuration::Refusal::Changed),
        Some(Refusal::Configuration(_)) => {
            Refusal::LockPath { id: lock().id, link: Box::new("doc:d#parent@folder:f".parse().unwrap()) }
        }
        Some(Refusal::LockPath { .. }) => Refusal::LockedDefinition {
            id: lock().id,
            object_type: "group".parse().unwrap(),
            name: "member".parse().unwrap(),
        },
        Some(Refusal::LockedDefinition { .. }) => Refusal::NoSafeStep { relation: "member".parse().unwrap(), max: 7 },
        Some(Refusal::NoSafeStep { .. }) => return None,
    })
}

fn parameters_after(previous: Option<&ParametersError>) -> Option<ParametersError> {
    let (length, renewal, lag) = (Duration::from_millis(199), Duration::from_millis(100), Duration::from_nanos(5));
    Some(match previous {
        None => ParametersError::Length { length, renewal },
        Some(ParametersError::Length { .. }) => ParametersError::LengthMax { length },
        Some(ParametersError::LengthMax { .. }) => ParametersError::Renewal { renewal },
        Some(ParametersError::Renewal { .. }) => ParametersError::Lag { lag },
        Some(ParametersError::Lag { .. }) => ParametersError::Drift { ppm: 199 },
        Some(ParametersError::Drift { .. }) => return None,
    })
}

fn witnessed_after(previous: Option<&witnessed::Refusal>) -> Option<witnessed::Refusal> {
    let log = "a".to_owned();
    Some(match previous {
        None => witnessed::Refusal::Forked { log, size: 300 },
        Some(witnessed::Refusal::Forked { .. }) => witnessed::Refusal::Moved { log, size: 300 },
        Some(witnessed::Refusal::Moved { .. }) => witnessed::Refusal::KeyMissing(log),
        Some(witnessed::Refusal::KeyMissing(_)) => witnessed::Refusal::Full { max: 300 },
        Some(witnessed::Refusal::Full { .. }) => return None,
    })
}
