//! Samples of the messages between shards.

use portcullis_consensus::Peer;
use portcullis_machine::shard::copy::Row;
use portcullis_machine::shard::moves::{Batch, Cursor, ListedMove, Move, MovePhase, MoveStep, Stage, Transit};
use portcullis_machine::shard::recovery::{Claim, CopyRank, ReclaimShard, Report, RootRecovery, TenantCopy};
use portcullis_machine::shard::{CopiedHistory, HistoryHash, Membership, Phase, Shard};
use portcullis_machine::{Action, Outcome, command};
use portcullis_model::{ClusterId, GroupId, NodeId, Revision, Timestamp, TrustBundle};
use portcullis_storage::golden::GoldenFile;
use portcullis_storage::state::Supply;

use super::write_request;
use crate::ListedStore;
use crate::shards::moves::{Outbox, RowBatch, Since};
use crate::shards::{
    Directory, Location, MoveReply, MoveRequest, MoveStatus, Reply, Request, ShardError, ShardHealth, Suspect,
    Unconfirmed,
};
use crate::tasks::erasure::{Erasing, RenameStep};
use crate::write::propose::InForce;

pub(super) fn check(frozen: &mut GoldenFile) {
    frozen.chain("ShardRequest", request_after);
    frozen.chain("ShardReply", reply_after);
    frozen.chain("ShardError", error_after);
    frozen.chain("MoveRequest", move_request_after);
    frozen.chain("MoveReply", move_reply_after);
}

pub(super) fn peer() -> Peer {
    Peer { peer: "p:1".to_owned(), client: "c:2".to_owned(), region: "north".parse().ok() }
}

/// Some fields are private, so the directory is decoded from a tuple of them, which has the same encoding.
fn directory() -> Box<Directory> {
    let (id, node) = (GroupId(2), NodeId(4));
    let shard = Shard {
        id,
        name: "eu".to_owned(),
        regions: [].into(),
        founder: node,
        members: [(node, Membership::Voter)].into(),
        removed: [].into(),
        state: Phase::Serving,
        replacements: [].into(),
        incarnation: Revision(100),
        former: [NodeId(3)].into(),
    };
    let (nodes, shards, tenants) = (vec![(node, peer())], vec![(id, shard)], vec![("t", id)]);
    let (cluster, root, retired) = (Some(ClusterId([9; 16])), vec![NodeId(1)], vec![NodeId(3)]);
    let fields = (Revision(300), cluster, nodes, root, shards, tenants, retired, TrustBundle::default(), 10_u32);
    let fields =
        (fields, vec![("t", ListedMove { tenant_move: tenant_move(), phase: MovePhase::Copying })], Revision(200));
    let fields = (fields, Revision(150), Some(RootRecovery::default()), vec![ClusterId([8; 16])]);
    portcullis_storage::codec::decode(&portcullis_storage::codec::encode(&fields)).unwrap()
}

fn copied_history() -> CopiedHistory {
    CopiedHistory { last: HistoryHash { position: Revision(300), hash: [7; 32] }, is_serving: true }
}

fn request_after(previous: Option<&Request>) -> Option<Request> {
    Some(match previous {
        None => Request::Adopt(directory()),
        Some(Request::Adopt(_)) => Request::Ping,
        Some(Request::Ping) => Request::Follow(Revision(300)),
        Some(Request::Follow(_)) => Request::Supply {
            shard: GroupId(2),
            incarnation: Revision(100),
            after: Revision(7),
            at_least: Revision(300),
        },
        Some(Request::Supply { .. }) => {
            let write = write_request(Action::RaiseVersion(command::RaiseVersion { version: 2 }));
            Request::Write(Box::new(write), InForce::Here)
        }
        Some(Request::Write(..)) => Request::Head,
        Some(Request::Head) => Request::AwaitCopy(Revision(300)),
        Some(Request::AwaitCopy(_)) => Request::Wake(Revision(300)),
        Some(Request::Wake(_)) => Request::IsSuspended(Box::new(Suspect {
            tenant: "t".parse().unwrap(),
            subject: "user:a".parse().unwrap(),
            groups: vec!["group:g".parse().unwrap()],
            needs: vec!["read".to_owned()],
            is_lockable: true,
            key: "api_key:k".parse().ok(),
            location: Location { epoch: Revision(300), shard: GroupId(2) },
        })),
        Some(Request::IsSuspended(_)) => Request::Found,
        Some(Request::Found) => Request::AddMember(NodeId(300), peer(), Membership::Learner),
        Some(Request::AddMember(..)) => Request::RemoveMember(NodeId(300)),
        Some(Request::RemoveMember(_)) => Request::Health,
        Some(Request::Health) => Request::AwaitAll,
        Some(Request::AwaitAll) => Request::IsRecorded("user:a".parse().unwrap(), "k".parse().unwrap()),
        Some(Request::IsRecorded(..)) => Request::Move(Box::new((tenant_move(), MoveRequest::Status))),
        Some(Request::Move(_)) => Request::Directory,
        Some(Request::Directory) => {
            let (id, name, regions) = (GroupId(2), "eu".to_owned(), [].into());
            Request::Reclaim(ReclaimShard { id, name, regions, node: NodeId(4), incarnation: Revision(300) })
        }
        Some(Request::Reclaim(_)) => Request::Claim { incarnation: Revision(300), restored: [GroupId(2)].into() },
        Some(Request::Claim { .. }) => Request::Rights,
        Some(Request::Rights) => Request::Stores(vec![tenant_move().tenant]),
        Some(Request::Stores(_)) => Request::Rename(Box::new(RenameStep {
            subject: "user:a".parse().unwrap(),
            erasing: Erasing::after_search(),
            began_at: Timestamp(2_000),
        })),
        Some(Request::Rename(_)) => Request::IsErasing("user:a".parse().unwrap()),
        Some(Request::IsErasing(_)) => Request::Draining,
        Some(Request::Draining) => Request::Report(Revision(300)),
        Some(Request::Report(_)) => Request::MayFollow(copied_history()),
        Some(Request::MayFollow(_)) => Request::ConfirmCopy(Revision(300)),
        Some(Request::ConfirmCopy(_)) => return None,
    })
}

fn reply_after(previous: Option<&Reply>) -> Option<Reply> {
    Some(match previous {
        None => Reply::Done,
        Some(Reply::Done) => Reply::IsReady(true),
        Some(Reply::IsReady(_)) => Reply::Directory(Some(directory()), Some(Timestamp(2_000))),
        Some(Reply::Directory(..)) => {
            let rows = vec![Row::Serving];
            Reply::Supply(Some(Supply { position: Revision(300), is_dump: false, reduces_rights: true, rows }))
        }
        Some(Reply::Supply(_)) => Reply::Wrote(Box::new(Ok(Outcome::Done)), Revision(300)),
        Some(Reply::Wrote(..)) => Reply::Head(Revision(300)),
        Some(Reply::Head(_)) => Reply::IsSuspended(true),
        Some(Reply::IsSuspended(_)) => Reply::Failed(ShardError::UnexpectedReply),
        Some(Reply::Failed(_)) => Reply::Health(ShardHealth {
            leader: Some(NodeId(4)),
            unreachable: vec![NodeId(300)],
            alarms: vec![(NodeId(4), "why".to_owned())],
        }),
        Some(Reply::Health(_)) => Reply::IsRecorded(true),
        Some(Reply::IsRecorded(_)) => Reply::Move(Box::new(move_reply_after(None)?)),
        Some(Reply::Move(_)) => {
            let tenants =
                [(tenant_move().tenant, TenantCopy { generation: Revision(7), rank: CopyRank::Since(Revision(200)) })]
                    .into();
            let transits =
                [(tenant_move().tenant, Transit { tenant_move: tenant_move(), stage: Stage::Settled })].into();
            Reply::Claim(Box::new(Claim { position: Revision(300), tenants, transits }))
        }
        Some(Reply::Claim(_)) => Reply::Rights(Revision(300), vec![Row::Serving]),
        Some(Reply::Rights(..)) => Reply::Stores(vec![ListedStore {
            id: tenant_move().tenant,
            name: "n".to_owned(),
            created_at: Timestamp(2_000),
        }]),
        Some(Reply::Stores(_)) => Reply::Renamed(Some(Erasing::after_search())),
        Some(Reply::Renamed(_)) => Reply::IsErasing(true),
        Some(Reply::IsErasing(_)) => Reply::Draining(2),
        Some(Reply::Draining(_)) => Reply::Report(Box::new(Report {
            claim: Claim::default(),
            revision: Revision(300),
            is_serving: true,
            recoveries: <_>::default(),
        })),
        Some(Reply::Report(_)) => Reply::MayFollow(true),
        Some(Reply::MayFollow(_)) => Reply::Copied(Some(copied_history())),
        Some(Reply::Copied(_)) => return None,
    })
}

fn error_after(previous: Option<&ShardError>) -> Option<ShardError> {
    let (shard, why) = ("eu".to_owned(), "why".to_owned());
    Some(match previous {
        None => ShardError::Unreachable { shard, why },
        Some(ShardError::Unreachable { .. }) => ShardError::Failed(why),
        Some(ShardError::Failed(_)) => ShardError::Unknown(why),
        Some(ShardError::Unknown(_)) => {
            ShardError::Unconfirmed(Unconfirmed { shards: vec![shard], refusal: Some(why) })
        }
        Some(ShardError::Unconfirmed(_)) => ShardError::UnexpectedReply,
        Some(ShardError::UnexpectedReply) => return None,
    })
}

fn tenant_move() -> Move {
    Move { tenant: "t".parse().unwrap(), id: Revision(200), generation: Revision(7), from: GroupId(1), to: GroupId(2) }
}

fn cursor() -> Cursor {
    Cursor { since: Revision(20), table: None, key: Vec::new(), reached: Revision(300), last_watched: Revision(30) }
}

fn move_request_after(previous: Option<&MoveRequest>) -> Option<MoveRequest> {
    Some(match previous {
        None => MoveRequest::Step(MoveStep::Pause),
        Some(MoveRequest::Step(_)) => MoveRequest::Fence(vec!["user:a".parse().unwrap()]),
        Some(MoveRequest::Fence(_)) => MoveRequest::Rows { cursor: Some(cursor()), at_least: Revision(300) },
        Some(MoveRequest::Rows { .. }) => MoveRequest::Events { after: Revision(7), at_least: Revision(300) },
        Some(MoveRequest::Events { .. }) => MoveRequest::Status,
        Some(MoveRequest::Status) => {
            let kinds = [crate::ChangeKind::Relationship, crate::ChangeKind::RiskScore].into();
            let filter =
                crate::WatchFilter { kinds, types: ["user".parse().unwrap()].into(), relationships: Vec::new() };
            MoveRequest::HasChanged(Since::Time(Timestamp(2_000)), Some(filter))
        }
        Some(MoveRequest::HasChanged(..)) => return None,
    })
}

fn move_reply_after(previous: Option<&MoveReply>) -> Option<MoveReply> {
    Some(match previous {
        None => MoveReply::Status(MoveStatus { stage: Some(Stage::Settled), obstacle: Some("why".to_owned()) }),
        Some(MoveReply::Status(_)) => {
            let batch = Batch { rows: Vec::new(), thresholds: vec![Revision(9)], next: cursor() };
            MoveReply::Rows(RowBatch { batch, upto: Revision(300), position: Revision(7), stage: Stage::Left })
        }
        Some(MoveReply::Rows(_)) => {
            let (webhooks, events) = (Vec::new(), Vec::new());
            MoveReply::Events(Outbox { webhooks, events, reached: Revision(300), is_complete: true, letters_bytes: 9 })
        }
        Some(MoveReply::Events(_)) => MoveReply::HasChanged(true),
        Some(MoveReply::HasChanged(_)) => return None,
    })
}
