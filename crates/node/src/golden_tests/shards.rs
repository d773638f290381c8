//! Samples of the messages between shards.

use portcullis_consensus::Peer;
use portcullis_machine::shard::copy::Row;
use portcullis_machine::shard::{Membership, Phase, Shard};
use portcullis_machine::{Action, Outcome, command};
use portcullis_model::{ClusterId, GroupId, NodeId, Revision, Timestamp, Trust};
use portcullis_storage::golden::GoldenFile;
use portcullis_storage::state::Supply;

use super::write_request;
use crate::shards::{Directory, Reply, Request, ShardError, ShardHealth, Suspect, Unconfirmed};
use crate::write::propose::InForce;

pub(super) fn check(frozen: &mut GoldenFile) {
    frozen.chain("ShardRequest", request_after);
    frozen.chain("ShardReply", reply_after);
    frozen.chain("ShardError", error_after);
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
    };
    let (nodes, shards, tenants) = (vec![(node, peer())], vec![(id, shard)], vec![("t", id)]);
    let (cluster, root, retired) = (Some(ClusterId([9; 16])), vec![NodeId(1)], vec![NodeId(3)]);
    let fields = (Revision(300), cluster, nodes, root, shards, tenants, retired, Trust::default(), 10_u32);
    portcullis_storage::codec::decode(&portcullis_storage::codec::encode(&fields)).unwrap()
}

fn request_after(previous: Option<&Request>) -> Option<Request> {
    Some(match previous {
        None => Request::Adopt(directory()),
        Some(Request::Adopt(_)) => Request::Ping,
        Some(Request::Ping) => Request::Follow(Revision(300)),
        Some(Request::Follow(_)) => Request::Supply { shard: GroupId(2), after: Revision(7), at_least: Revision(300) },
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
        })),
        Some(Request::IsSuspended(_)) => Request::Found,
        Some(Request::Found) => Request::AddMember(NodeId(300), peer(), Membership::Learner),
        Some(Request::AddMember(..)) => Request::RemoveMember(NodeId(300)),
        Some(Request::RemoveMember(_)) => Request::Health,
        Some(Request::Health) => Request::AwaitAll,
        Some(Request::AwaitAll) => Request::IsRecorded("user:a".parse().unwrap(), "k".parse().unwrap()),
        Some(Request::IsRecorded(..)) => return None,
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
        Some(Reply::IsRecorded(_)) => return None,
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
