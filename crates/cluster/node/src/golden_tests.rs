//! Golden encoding tests for the messages between nodes above the consensus layer, which different builds must be able
//! to read.

mod shards;

use std::time::Duration;

use portcullis_consensus::{Ack, Acked, Proposed, Reply};
use portcullis_lease::Roster;
use portcullis_machine::command::{
    AdmitByToken, ConfigureLeases, ConfigureTenant, CreateJoinToken, CreateWebhook, DeactivateSubject, DeleteTuples,
    DeleteWebhook, End, EraseSubject, OffboardSubject, ReactivateSubject, RedeliverEvents, RotateSigningKey,
    SetLeaderPreference, SetNotBefore, SetRisk, Update, WitnessHead, WriteRoutes,
};
use portcullis_machine::elevation::{DeleteEntitlement, Elevation};
use portcullis_machine::import;
use portcullis_machine::{Action, Operation, command, idp, shard};
use portcullis_machine::{Outcome, Precondition, Target};
use portcullis_model::{
    Actor, Alert, AlertRule, CertificateAuthority, ClusterId, EventKind, Fingerprint, GrantFilter, GroupId, KeyId,
    NodeId, Quota, Revision, Timestamp, Verified,
};
use portcullis_storage::golden::GoldenFile;

use crate::admin::address::{Announced, Announcement, Verdict};
use crate::admin::recovery::Recovery;
use crate::auth::credential_status::CredentialStatus;
use crate::internal::{About, Answer, Change, Message};
use crate::node::Lease;
use crate::quotas::quota::OverQuota;
use crate::tasks::health::{Alarm, LowDisk};
use crate::write::write_request::WriteRequest;

fn write_request(action: Action) -> WriteRequest {
    WriteRequest {
        tenant: "t".parse().unwrap(),
        actor: Actor {
            caller: "user:a".parse().unwrap(),
            on_behalf_of: Some("user:b".parse().unwrap()),
            verified: Verified::Assumed,
        },
        reason: Some("because".parse().unwrap()),
        idempotency_key: Some("k".parse().unwrap()),
        preconditions: vec![Precondition::At(Target::Role("r".parse().unwrap()), Revision(4))],
        ack: Ack::Quorum,
        metadata: None,
        proposal: action.into(),
    }
}

#[expect(clippy::too_many_lines, reason = "a chain has every variant in it")]
fn action_after(previous: Option<&Action>) -> Option<Action> {
    let (node, tenant) = (NodeId(300), "t".parse().unwrap());
    let id = "r".parse().unwrap();
    let (permissions, inherits) = (["document#*".parse().unwrap()].into(), ["q".parse().unwrap()].into());
    Some(match previous {
        None => Action::Initialise(command::Initialise { cluster: ClusterId([9; 16]), node }),
        Some(Action::Initialise(_)) => Action::AdmitNode(command::AdmitNode { node }),
        Some(Action::AdmitNode(_)) => Action::RetireNode(command::RetireNode { node }),
        Some(Action::RetireNode(_)) => Action::RaiseVersion(command::RaiseVersion { version: 2 }),
        Some(Action::RaiseVersion(_)) => Action::CreateTenant(command::CreateTenant { id: tenant }),
        Some(Action::CreateTenant(_)) => Action::DeleteTenant(command::DeleteTenant { id: tenant }),
        Some(Action::DeleteTenant(_)) => Action::CreateRole(command::CreateRole { id, permissions, inherits }),
        Some(Action::CreateRole(_)) => Action::UpdateRole(command::UpdateRole { id, permissions, inherits }),
        Some(Action::UpdateRole(_)) => Action::DeleteRole(command::DeleteRole { id }),
        Some(Action::DeleteRole(_)) => Action::CreateGrant {
            id: Some("g".parse().unwrap()),
            subject: "user:a".parse().unwrap(),
            role: id,
            scope: "document:a".parse().unwrap(),
            start: Some(Timestamp(1_000)),
            end: End::At(Timestamp(2_000)),
        },
        Some(Action::CreateGrant { .. }) => {
            Action::RevokeGrants(command::RevokeGrants { ids: ["g".parse().unwrap()].into() })
        }
        Some(Action::RevokeGrants(_)) => {
            let (subject, role, scope) = ("user:a".parse().ok(), Some(id), None);
            Action::RevokeByFilter(command::RevokeByFilter { filter: GrantFilter { subject, role, scope } })
        }
        Some(Action::RevokeByFilter(_)) => Action::WriteRelationships(command::WriteRelationships {
            updates: vec![Update::Touch("group:g#member@user:a".parse().unwrap())],
        }),
        Some(Action::WriteRelationships(_)) => {
            Action::DeleteRelationships(command::DeleteRelationships { filter: "group#member".parse().unwrap() })
        }
        Some(Action::DeleteRelationships(_)) => Action::ConfigureLeases(ConfigureLeases {
            length: Some(Duration::from_millis(5_500)),
            renewal: None,
            lag: Some(Duration::from_millis(500)),
            drift_ppm: Some(10_000),
            roster: Some(Roster::Only([1, 300].into())),
        }),
        Some(Action::ConfigureLeases(_)) => Action::SettleLeases(command::SettleLeases { changed_at: 300 }),
        Some(Action::SettleLeases(_)) => {
            Action::WriteSchema(command::WriteSchema { text: "definition user {}".to_owned() })
        }
        Some(Action::WriteSchema(_)) => Action::DeleteTuples(DeleteTuples {
            filter: "group:g…#member@user:…#…".parse().unwrap(),
            max: 300,
            partly: true,
        }),
        Some(Action::Annotated(reserved)) => match *reserved {},
        Some(Action::DeleteTuples(_)) => Action::InstallAuthority(command::InstallAuthority {
            authority: CertificateAuthority {
                fingerprint: Fingerprint([6; 32]),
                certificate: vec![1, 2],
                cross_certificate: vec![4],
                sealed_key: vec![3],
            },
        }),
        Some(Action::InstallAuthority(_)) => {
            Action::DropAuthority(command::DropAuthority { fingerprint: Fingerprint([6; 32]) })
        }
        Some(Action::DropAuthority(_)) => Action::CreateJoinToken(CreateJoinToken {
            id: "t".parse().unwrap(),
            proof: [7; 32],
            expires: Timestamp(2_000),
        }),
        Some(Action::CreateJoinToken(_)) => {
            Action::RevokeJoinToken(command::RevokeJoinToken { id: "t".parse().unwrap() })
        }
        Some(Action::RevokeJoinToken(_)) => {
            Action::AdmitByToken(AdmitByToken { node, token: "t".parse().unwrap(), proof: [7; 32], applicant: [8; 32] })
        }
        Some(Action::AdmitByToken(_)) => {
            Action::ConfigureTenant(ConfigureTenant { id: tenant, quotas: [(Quota::Grants, Some(300))].into() })
        }
        Some(Action::ConfigureTenant(_)) => {
            Action::SetNotBefore(SetNotBefore { subject: "user:a".parse().unwrap(), time: Some(Timestamp(2_000)) })
        }
        Some(Action::SetNotBefore(_)) => {
            let step = Elevation::DeleteEntitlement(DeleteEntitlement { id: "e".parse().unwrap() });
            Action::Elevate { step: Box::new(step), is_named: true }
        }
        Some(Action::Elevate { .. }) => Action::CreateLock {
            id: Some("l".parse().unwrap()),
            target: "user:a".parse().unwrap(),
            end: End::At(Timestamp(2_000)),
        },
        Some(Action::CreateLock { .. }) => Action::DeleteLock(command::DeleteLock { id: "l".parse().unwrap() }),
        Some(Action::DeleteLock(_)) => Action::CreateWebhook(Box::new(CreateWebhook {
            id: "w".parse().unwrap(),
            url: "https://example.org/hook".parse().unwrap(),
            events: [EventKind::GrantCreated].into(),
            confirms: true,
            sealed_secret: vec![1, 2],
        })),
        Some(Action::CreateWebhook(_)) => Action::DeleteWebhook(DeleteWebhook { id: "w".parse().unwrap() }),
        Some(Action::DeleteWebhook(_)) => {
            Action::RedeliverEvents(RedeliverEvents { id: "w".parse().unwrap(), revisions: [Revision(300)].into() })
        }
        Some(Action::RedeliverEvents(_)) => {
            Action::RotateSigningKey(RotateSigningKey { first: [6; 32], public: [7; 32], sealed: vec![1, 2] })
        }
        Some(Action::RotateSigningKey(_)) => Action::EraseSubject(EraseSubject {
            subject: "user:a".parse().unwrap(),
            rows: vec![vec![1, 2]],
            last: true,
        }),
        Some(Action::EraseSubject(_)) => Action::RaiseAlert(command::RaiseAlert {
            alert: Alert {
                rule: AlertRule::SelfExpansion,
                subject: "user:a".parse().unwrap(),
                with: "role:r".parse().ok(),
                times: 300,
            },
        }),
        Some(Action::RaiseAlert(_)) => Action::WitnessHead(WitnessHead {
            log: "a".to_owned(),
            key: [6; 32],
            keys: vec![[6; 32]],
            before: Some((5, [7; 32])),
            size: 300,
            root: [8; 32],
        }),
        Some(Action::WitnessHead(_)) => {
            Action::SetRisk(SetRisk { subject: "user:a".parse().unwrap(), score: 80.try_into().ok() })
        }
        Some(Action::SetRisk(_)) => {
            Action::SetLeaderPreference(SetLeaderPreference { regions: vec!["a".parse().unwrap()] })
        }
        Some(Action::SetLeaderPreference(_)) => Action::ResetTime(command::ResetTime),
        Some(Action::ResetTime(_)) => {
            Action::DeactivateSubject(DeactivateSubject { subject: "user:a".parse().unwrap() })
        }
        Some(Action::DeactivateSubject(_)) => {
            Action::ReactivateSubject(ReactivateSubject { subject: "user:a".parse().unwrap() })
        }
        Some(Action::ReactivateSubject(_)) => {
            Action::OffboardSubject(OffboardSubject { subject: "user:a".parse().unwrap(), max: 300 })
        }
        Some(Action::OffboardSubject(_)) => {
            Action::BeginImport(import::BeginImport { id: "t".parse().unwrap(), content: IMPORTED })
        }
        Some(Action::BeginImport(_)) => {
            Action::ImportRecords(import::ImportRecords { content: IMPORTED, offset: 7, records: Vec::new() })
        }
        Some(Action::ImportRecords(_)) => Action::WriteRoutes(WriteRoutes {
            put: Vec::new(),
            delete: ["s".parse().unwrap()].into(),
            replaces_all: true,
        }),
        Some(Action::WriteRoutes(_)) => {
            Action::Idp(Box::new(idp::IdpCommand::ConfigureScim(idp::ConfigureScim { settings: None })))
        }
        Some(Action::Idp(_)) => {
            let (id, previous_sealed_secret, sealed_secret) = ("w".parse().unwrap(), vec![1, 2], vec![3, 4]);
            Action::RotateWebhookSecret(portcullis_machine::command::RotateWebhookSecret {
                id,
                previous_sealed_secret,
                sealed_secret,
            })
        }
        Some(Action::RotateWebhookSecret(_)) => {
            Action::Shard(Box::new(shard::ShardCommand::StampTime(shard::StampTime)))
        }
        Some(Action::Shard(_)) => Action::ReplaceSubjects(command::ReplaceSubjects {
            resource: "group:g".parse().unwrap(),
            relation: "member".parse().unwrap(),
            kept: command::WriteRelationships { updates: Vec::new() },
        }),
        Some(Action::ReplaceSubjects(_)) => {
            Action::DeleteObject(command::DeleteObject { object: "user:a".parse().unwrap() })
        }
        Some(Action::DeleteObject(_)) => Action::CreateStore(command::CreateStore {
            tenant: command::CreateTenant { id: "t".parse().unwrap() },
            name: "n".to_owned(),
        }),
        Some(Action::CreateStore(_)) => Action::WriteModel(command::WriteModel {
            id: MODEL.parse().unwrap(),
            schema: command::WriteSchema { text: "use openfga".to_owned() },
            definition: "{}".to_owned(),
        }),
        Some(Action::WriteModel(_)) => Action::WriteTuples(command::WriteTuples {
            model: MODEL.parse().ok(),
            write: command::WriteRelationships { updates: Vec::new() },
            ignores_missing: true,
        }),
        Some(Action::WriteTuples(_)) => {
            Action::WriteAssertions(command::WriteAssertions { model: MODEL.parse().unwrap(), assertions: Vec::new() })
        }
        Some(Action::WriteAssertions(_)) => Action::Other {
            command: Box::new(command::Command::ApplyConfiguration(Box::default())),
            generates_id: false,
        },
        Some(Action::Other { .. }) => return None,
    })
}

const MODEL: &str = "01ARZ3NDEKTSV4RRFFQ69G5FAV";
const IMPORTED: import::Content = import::Content { checksum: [6; 32], records: 300 };

fn change_after(previous: Option<&Change>) -> Option<Change> {
    let (id, peer, client) = (NodeId(300), "p:1".to_owned(), "c:2".to_owned());
    let region = "north".parse().ok();
    Some(match previous {
        None => Change::Join { id, peer, client, region, command_version: 2 },
        Some(Change::Join { .. }) => Change::AddNode { id, peer, client, region },
        Some(Change::AddNode { .. }) => Change::Promote { id },
        Some(Change::Promote { .. }) => Change::Remove { id },
        Some(Change::Remove { .. }) => Change::TransferLeader { to: Some(id) },
        Some(Change::TransferLeader { .. }) => {
            Change::JoinUnder { id, peer, client, region, command_version: 2, key: "k".parse().unwrap() }
        }
        Some(Change::JoinUnder { .. }) => Change::JoinByToken {
            id,
            peer,
            client,
            region,
            command_version: 2,
            key: "k".parse().ok(),
            admission: AdmitByToken { node: id, token: "t".parse().unwrap(), proof: [7; 32], applicant: [8; 32] },
        },
        Some(Change::JoinByToken { .. }) => {
            Change::UpdateNode { id, peer: portcullis_consensus::Peer { peer, client, region } }
        }
        Some(Change::UpdateNode { .. }) => Change::AutoPromote { id, voters: 3, replace_after: Duration::from_secs(7) },
        Some(Change::AutoPromote { .. }) => Change::JoinOutside {
            id,
            peer: shards::peer(),
            command_version: 2,
            key: "k".parse().ok(),
            admission: Some(AdmitByToken { node: id, token: "t".parse().unwrap(), proof: [7; 32], applicant: [8; 32] }),
        },
        Some(Change::JoinOutside { .. }) => Change::AddToShard { id, peer: shards::peer(), is_voter: true },
        Some(Change::AddToShard { .. }) => return None,
    })
}

fn message_after(previous: Option<&Message>) -> Option<Message> {
    Some(match previous {
        None => Message::Write(
            Box::new(write_request(Action::RaiseVersion(command::RaiseVersion { version: 2 }))),
            Some([8; 16]),
        ),
        Some(Message::Write(..)) => Message::Administer(Change::Promote { id: NodeId(3) }),
        Some(Message::Administer(_)) => Message::About,
        Some(Message::About) => Message::MayLead,
        Some(Message::MayLead) => Message::Proofs,
        Some(Message::Proofs) => Message::StateHash(Revision(300)),
        Some(Message::StateHash(_)) => Message::Replication,
        Some(Message::Replication) => Message::CallBack,
        Some(Message::CallBack) => Message::CompileSchema("t".parse().unwrap(), 9, "s".to_owned()),
        Some(Message::CompileSchema(..)) => {
            let parent = crate::span::Context { trace: [1; 16], span: [2; 8] };
            Message::TracedWrite(
                Box::new(write_request(Action::RaiseVersion(command::RaiseVersion { version: 2 }))),
                None,
                parent,
            )
        }
        Some(Message::TracedWrite(..)) => Message::Process,
        Some(Message::Process) => {
            Message::Announce(Announcement { address: "p:1".to_owned(), process: 7, is_agreed: true })
        }
        Some(Message::Announce(_)) => Message::ShouldLead,
        Some(Message::ShouldLead) => Message::Shard(GroupId(300), crate::shards::Request::Ping, Duration::from_secs(7)),
        Some(Message::Shard(..)) => Message::Loading,
        Some(Message::Loading) => Message::DecisionLog("{}".to_owned()),
        Some(Message::DecisionLog(_)) => return None,
    })
}

fn replication_report() -> crate::ReplicationReport {
    let peer = portcullis_consensus::PeerProgress {
        id: NodeId(2),
        votes: true,
        round_trip: Some(Duration::from_secs(3)),
        silent_for: None,
        acknowledged: 4,
        behind_bytes: 5,
        snapshot_pieces: 6,
        is_reverted: false,
    };
    let progress =
        portcullis_consensus::Replication { leader: NodeId(1), term: 7, last_log: 9, committed: 8, peers: vec![peer] };
    let alarm = crate::ReplicationAlarm { node: NodeId(2), name: "A".to_owned(), description: "b".to_owned() };
    crate::ReplicationReport { progress, alarms: vec![alarm] }
}

fn about() -> About {
    About {
        cluster: Some(ClusterId([9; 16])),
        last_log: Some(70_000),
        applied: Some(300),
        visible: 299,
        version: "0.1.0".to_owned(),
        command_version: 2,
        wall_ms: -5,
        disk_free_bytes: Some(1 << 40),
        disk_reserve_bytes: 1 << 20,
        alarms: vec![Alarm::ClockUnsynchronised],
        lease: Lease {
            epoch: Some(3),
            left: Duration::from_millis(1_990),
            refusal: Some("why".to_owned()),
            pending: 7,
        },
    }
}

fn alarm_after(previous: Option<&Alarm>) -> Option<Alarm> {
    Some(match previous {
        None => Alarm::DiskReserve { free_bytes: 5, reserve_bytes: 300 },
        Some(Alarm::DiskReserve { .. }) => Alarm::MemoryBudget { used_bytes: 300, budget_bytes: 5 },
        Some(Alarm::MemoryBudget { .. }) => Alarm::ClockDeviates { by_ms: -2_500 },
        Some(Alarm::ClockDeviates { .. }) => Alarm::ClockUnsynchronised,
        Some(Alarm::ClockUnsynchronised) => Alarm::ClockError { error_ms: 300, most_ms: 250 },
        Some(Alarm::ClockError { .. }) => Alarm::TenantsSpilled { tenants: 300 },
        Some(Alarm::TenantsSpilled { .. }) => Alarm::CertificateEnds { hours: -300 },
        Some(Alarm::CertificateEnds { .. }) => Alarm::TimeUnconfirmed { by_ms: 2 },
        Some(Alarm::TimeUnconfirmed { .. }) => Alarm::TimeAhead { by_ms: 2 },
        Some(Alarm::TimeAhead { .. }) => Alarm::JwksStale { issuer: "a".to_owned(), minutes: 300 },
        Some(Alarm::JwksStale { .. }) => Alarm::JwksUnavailable { issuer: "a".to_owned() },
        Some(Alarm::JwksUnavailable { .. }) => Alarm::BackupFailed { cause: "a".to_owned() },
        Some(Alarm::BackupFailed { .. }) => Alarm::AuthorityEnds { days: 2 },
        Some(Alarm::AuthorityEnds { .. }) => Alarm::ServingCertificateEnds { hours: 2 },
        Some(Alarm::ServingCertificateEnds { .. }) => Alarm::ArchiveFailed { cause: "a".to_owned() },
        Some(Alarm::ArchiveFailed { .. }) => Alarm::TargetFailing { failing: 1, overdue: 2 },
        Some(Alarm::TargetFailing { .. }) => Alarm::InvariantBroken { revision: Revision(300) },
        Some(Alarm::InvariantBroken { .. }) => Alarm::ClusterSplit { cause: "a".to_owned() },
        Some(Alarm::ClusterSplit { .. }) => Alarm::SystemCopyStale { seconds: 300 },
        Some(Alarm::SystemCopyStale { .. }) => Alarm::RootReverted,
        Some(Alarm::RootReverted) => return None,
    })
}

fn answer_after(previous: Option<&Answer>) -> Option<Answer> {
    Some(match previous {
        None => {
            let reply = Reply { revision: Revision(9), result: Ok(Outcome::Done) };
            Answer::Wrote(Proposed { reply, acked: Acked::Quorum })
        }
        Some(Answer::Wrote(_)) => Answer::Administered(NodeId(3)),
        Some(Answer::Administered(_)) => Answer::About(about()),
        Some(Answer::About(_)) => Answer::LowDisk(LowDisk { node: NodeId(3), free_bytes: 5, reserve_bytes: 300 }),
        Some(Answer::LowDisk(_)) => Answer::TooManyPending(70_000),
        Some(Answer::TooManyPending(_)) => Answer::ClockDeviates(-2_500),
        Some(Answer::ClockDeviates(_)) => Answer::NotLeader,
        Some(Answer::NotLeader) => Answer::Unknown,
        Some(Answer::Unknown) => Answer::Failed("why".to_owned()),
        Some(Answer::Failed(_)) => Answer::MayLead(true),
        Some(Answer::MayLead(_)) => Answer::Proofs(CredentialStatus {
            certificate_ends: Some(Timestamp(2_000)),
            key_uses: vec![(KeyId::from_bytes([9; 10]), Timestamp(300))],
            recovery: Some(Recovery { admin: "user:a".parse().unwrap(), key: "api_key:k".parse().unwrap() }),
        }),
        Some(Answer::Proofs(_)) => Answer::OverQuota(OverQuota {
            tenant: "t".parse().unwrap(),
            quota: Quota::WritesPerSecond,
            max: 300,
            wait: Some(Duration::from_millis(250)),
        }),
        Some(Answer::OverQuota(_)) => Answer::Crowded("t".parse().unwrap()),
        Some(Answer::Crowded(_)) => Answer::StateHash(Some([4; 32])),
        Some(Answer::StateHash(_)) => Answer::Replication(Some(replication_report())),
        Some(Answer::Replication(_)) => Answer::Reaches(true),
        Some(Answer::Reaches(_)) => Answer::SchemaCompiled,
        Some(Answer::SchemaCompiled) => Answer::Process(7),
        Some(Answer::Process(_)) => Answer::Announced(Announced {
            verdict: Verdict::Occupied("p:1".to_owned()),
            leader: Some(NodeId(2)),
            routes: vec![(NodeId(3), "p:1".to_owned())],
        }),
        Some(Answer::Announced(_)) => Answer::Shard(crate::shards::Reply::Done),
        Some(Answer::Shard(_)) => {
            Answer::Loading(portcullis_storage::state::LoadProgress { tenants: 2, relationships: 300 })
        }
        Some(Answer::Loading(_)) => Answer::Undecided,
        Some(Answer::Undecided) => Answer::DecisionLog("{}".to_owned()),
        Some(Answer::DecisionLog(_)) => return None,
    })
}

#[test]
fn messages_are_frozen() {
    let mut frozen = GoldenFile::new(include_str!("../frozen/internal-v1.txt"));
    frozen.chain("Message", message_after);
    frozen.chain("Change", change_after);
    frozen.chain("Action", action_after);
    let metadata: portcullis_model::Context = r#"{"by":"sync"}"#.parse().unwrap();
    frozen.value(
        "Action::Annotated",
        &portcullis_machine::metadata::WithMetadata(
            Some(metadata),
            command::RaiseVersion { version: 2 }.proposal().untyped(),
        ),
    );
    frozen.chain("Answer", answer_after);
    frozen.chain("Alarm", alarm_after);
    shards::check(&mut frozen);
    frozen.finish();
}

#[test]
fn a_peer_can_forward_only_an_operation() {
    use portcullis_storage::codec::{decode, encode};

    let encoded = |command| encode(&Action::Other { command: Box::new(command), generates_id: true });
    let forward = |command| decode::<portcullis_machine::Proposal>(&encoded(command));
    let operation = forward(command::Command::ApplyConfiguration(Box::default())).unwrap();
    assert_eq!(encode(&operation), encoded(operation.command().clone()));
    assert!(forward(command::Command::ExpireLocks(command::ExpireLocks { due: Vec::new() })).is_err());
}
