//! The messages between shards, and their handlers. They travel between the replicas of the root, which every node has.

use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use portcullis_consensus::Peer;
use portcullis_machine::shard::Membership;
use portcullis_machine::{IdempotencyRecordKey, Outcome, Refusal};
use portcullis_model::{GroupId, IdempotencyKey, NodeId, Object, Revision, Subject, TenantId, Timestamp};
use portcullis_storage::state::Supply;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::{Directory, ShardError, ShardHealth};
use crate::facets::Shards;
use crate::node::Node;
use crate::write::propose::InForce;
use crate::write::write_request::WriteRequest;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Request {
    /// Gives the receiving node a directory.
    Adopt(Box<Directory>),
    /// Asks whether the receiver hosts the shard, and is in contact with its leader.
    Ping,
    /// Asks the root for the directory, if it is newer than a revision.
    Follow(Revision),
    /// Asks the root for what a copy lacks, once it has applied `at_least`.
    Supply {
        shard: GroupId,
        after: Revision,
        at_least: Revision,
    },
    /// Asks the root to execute a write that a shard has authorized.
    Write(Box<WriteRequest>, InForce),
    /// Asks the root for the position of its latest change that shards follow.
    Head,
    /// Asks a shard to reply when a position of the root is visible in it.
    AwaitCopy(Revision),
    /// Tells a shard's leader that the root has reached a position.
    Wake(Revision),
    /// Asks a shard whether a lock or a deactivation in one of its tenants suspends a caller's rights.
    IsSuspended(Box<Suspect>),
    /// Asks the founder of a forming shard to start its Raft group.
    Found,
    AddMember(NodeId, Peer, Membership),
    RemoveMember(NodeId),
    Health,
    /// Asks the root to reply when its changes so far are visible in every shard.
    AwaitAll,
    /// Asks the root whether it has the result of a caller's write to `system` under an idempotency key.
    IsRecorded(Subject, IdempotencyKey),
}

/// A subject that uses rights over a tenant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Suspect {
    pub(crate) tenant: TenantId,
    pub(crate) subject: Object,
    pub(crate) groups: Vec<Object>,
    /// The names of the rights.
    pub(crate) needs: Vec<String>,
    pub(crate) is_lockable: bool,
    /// The API key of the call.
    pub(crate) key: Option<Object>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Reply {
    Done,
    IsReady(bool),
    /// A newer directory, and the root's confirmed time.
    Directory(Option<Box<Directory>>, Option<Timestamp>),
    Supply(Option<Supply>),
    /// The result of a write, and the position of the root that includes it.
    Wrote(Box<Result<Outcome, Refusal>>, Revision),
    Head(Revision),
    IsSuspended(bool),
    Failed(ShardError),
    Health(ShardHealth),
    IsRecorded(bool),
}

impl Request {
    /// Returns whether the request or its reply may be so large that lease messages must not wait behind it.
    pub(super) fn may_be_large(&self) -> bool {
        matches!(self, Self::Adopt(_) | Self::Follow(_) | Self::Supply { .. })
    }
}

impl<'n> Shards<'n> {
    /// Handles a request to a shard at this node.
    pub(crate) fn handle(self, group: GroupId, request: Request, deadline: Instant) -> BoxFuture<'n, Reply> {
        async move {
            let replica = match request {
                Request::Adopt(_) => self.node.process.root(),
                _ if self.node.process.withheld().is_some() => None,
                Request::Ping
                | Request::Follow(_)
                | Request::Supply { .. }
                | Request::Write(..)
                | Request::Head
                | Request::AwaitCopy(_)
                | Request::Wake(_)
                | Request::IsSuspended(_)
                | Request::Found
                | Request::AddMember(..)
                | Request::RemoveMember(_)
                | Request::Health
                | Request::AwaitAll
                | Request::IsRecorded(..) => self.node.process.replica(group),
            };
            let Some(replica) = replica else {
                return Reply::Failed(self.unreachable(group, &format!("node {} does not serve it", self.node.id())));
            };
            answer(&replica, request, deadline).await.unwrap_or_else(Reply::Failed)
        }
        .boxed()
    }
}

async fn answer(node: &Arc<Node>, request: Request, deadline: Instant) -> Result<Reply, ShardError> {
    let shards = node.shards();
    match request {
        Request::Adopt(directory) => {
            shards.adopt(*directory).await.map_err(|error| ShardError::failed(&error))?;
            shards.reconcile().await.map_err(|error| ShardError::failed(&error))?;
        }
        Request::Ping => return Ok(Reply::IsReady(shards.is_ready())),
        Request::Follow(known) => {
            shards.refresh(deadline).await?;
            let directory = node.process.directory();
            let newer = (directory.revision > known).then(|| Box::new(Directory::clone(&directory)));
            return Ok(Reply::Directory(newer, node.confirmed_clock().map(|clock| clock.reading)));
        }
        Request::Supply { shard, after, at_least } => {
            return shards.supply(shard, after, at_least, deadline).await.map(Reply::Supply);
        }
        Request::Write(request, in_force) => return shards.write_for_shard(*request, in_force, deadline).await,
        Request::Head => {
            node.prove_fresh(deadline).await.map_err(|error| shards.unreachable(node.group_id, &error))?;
            let head = node.reader.shard_head().map_err(|error| ShardError::failed(&error))?;
            return Ok(Reply::Head(head.unwrap_or_default()));
        }
        Request::AwaitCopy(position) => shards.await_own_copy(position, deadline).await?,
        Request::Wake(position) => node.copy.want(position),
        Request::IsSuspended(suspect) => {
            let is_suspended = node.auth().is_suspended(&suspect, deadline).await;
            return is_suspended.map(Reply::IsSuspended).map_err(|error| shards.unreachable(node.group_id, &error));
        }
        Request::Found => shards.found(deadline).await?,
        Request::AddMember(id, peer, membership) => shards.admit_member(id, peer, membership, deadline).await?,
        Request::RemoveMember(id) => shards.dismiss_member(id, deadline).await?,
        Request::Health => return Ok(Reply::Health(shards.own_health().await)),
        Request::AwaitAll => {
            node.prove_fresh(deadline).await.map_err(|error| shards.unreachable(node.group_id, &error))?;
            shards.await_copies(node.visible(), None, deadline).await?;
        }
        Request::IsRecorded(caller, key) => {
            node.prove_fresh(deadline).await.map_err(|error| shards.unreachable(node.group_id, &error))?;
            let record = node.reads().recorded(&IdempotencyRecordKey { tenant: TenantId::system(), caller, key });
            return Ok(Reply::IsRecorded(record.map_err(|error| ShardError::failed(&error))?.is_some()));
        }
    }
    Ok(Reply::Done)
}
