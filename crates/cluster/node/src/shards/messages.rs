//! The messages between shards, and their handlers. They travel between the replicas of the root, which every node has.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use portcullis_consensus::Peer;
use portcullis_machine::shard::copy::Row;
use portcullis_machine::shard::moves::Move;
use portcullis_machine::shard::recovery::{Claim, ReclaimShard, Report};
use portcullis_machine::shard::{CopiedHistory, Membership};
use portcullis_machine::{IdempotencyRecordKey, Outcome, Refusal};
use portcullis_model::{GroupId, IdempotencyKey, NodeId, Object, Revision, Subject, TenantId, Timestamp};
use portcullis_storage::state::Supply;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::{CallScope, Directory, Location, MoveReply, MoveRequest, ShardError, ShardHealth};
use crate::facets::Shards;
use crate::node::Node;
use crate::tasks::erasure::{Erasing, RenameStep};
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
        incarnation: Revision,
        after: Revision,
        at_least: Revision,
    },
    /// Asks the root to execute a write that a shard has authorized.
    Write(Box<WriteRequest>, InForce),
    /// Asks the root for the position of its latest change that shards follow.
    Head,
    /// Unused. It keeps the positions of the later variants.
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
    Move(Box<(Move, MoveRequest)>),
    /// Asks any node for the directory that it has.
    Directory,
    /// Asks the root to list a recovered shard.
    Reclaim(ReclaimShard),
    /// Unused. It keeps the positions of the later variants.
    Claim {
        incarnation: Revision,
        restored: BTreeSet<GroupId>,
    },
    /// Asks a shard for its copy of `system`.
    Rights,
    /// Which of these tenants are OpenFGA stores.
    Stores(Vec<TenantId>),
    /// Asks a shard to run a step of an erasure that the root resumes.
    Rename(Box<RenameStep>),
    /// Asks the root whether its erasure of a subject is unfinished.
    IsErasing(Object),
    /// Asks a shard how many webhooks of deleted tenants have undelivered events.
    Draining,
    /// Asks an incarnation of a shard for its evidence in a recovery.
    Report(Revision),
    /// Asks the root whether it continues the history that a shard has copied.
    MayFollow(CopiedHistory),
    /// Asks a shard to reply when a position of the root is visible in it. The reply names the history that the shard has copied.
    ConfirmCopy(Revision),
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
    /// The location by which the question came to its receiver.
    pub(crate) location: Location,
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
    Move(Box<MoveReply>),
    Claim(Box<Claim>),
    /// A copy of `system` and its position.
    Rights(Revision, Vec<Row>),
    Stores(Vec<crate::ListedStore>),
    /// The progress of an erasure, unless nothing is left to rename.
    Renamed(Option<Erasing>),
    IsErasing(bool),
    Draining(u64),
    Report(Box<Report>),
    MayFollow(bool),
    Copied(Option<CopiedHistory>),
}

impl Request {
    /// Returns whether the request or its reply may be so large that lease messages must not wait behind it.
    pub(super) fn may_be_large(&self) -> bool {
        matches!(
            self,
            Self::Adopt(_) | Self::Follow(_) | Self::Supply { .. } | Self::Directory | Self::Report(_) | Self::Rights
        ) || matches!(self, Self::Move(it) if matches!(it.1, MoveRequest::Rows { .. } | MoveRequest::Events { .. }))
    }
}

impl<'n> Shards<'n> {
    /// Handles a request to a shard at this node.
    pub(crate) fn handle(self, group: GroupId, request: Request, deadline: Instant) -> BoxFuture<'n, Reply> {
        async move {
            let replica = match request {
                Request::Adopt(_) | Request::Directory => self.node.process.root(),
                _ if self.node.process.withheld().is_some() => None,
                Request::Ping
                | Request::Follow(_)
                | Request::Supply { .. }
                | Request::Write(..)
                | Request::Head
                | Request::AwaitCopy(_)
                | Request::ConfirmCopy(_)
                | Request::MayFollow(_)
                | Request::Wake(_)
                | Request::IsSuspended(_)
                | Request::Found
                | Request::AddMember(..)
                | Request::RemoveMember(_)
                | Request::Health
                | Request::AwaitAll
                | Request::Reclaim(_)
                | Request::Claim { .. }
                | Request::Report(_)
                | Request::Rights
                | Request::Move(_)
                | Request::Stores(_)
                | Request::Rename(_)
                | Request::IsErasing(_)
                | Request::Draining
                | Request::IsRecorded(..) => self.node.process.replica(group),
            };
            let Some(replica) = replica else {
                return Reply::Failed(self.unreachable(group, &format!("node {} does not serve it", self.node.id())));
            };
            answer(&replica, request, deadline).await.unwrap_or_else(Reply::Failed)
        }
        .boxed()
    }

    /// Returns those of the tenants that are OpenFGA stores in a shard.
    pub async fn stores(
        self,
        shard: GroupId,
        tenants: Vec<TenantId>,
        deadline: Instant,
    ) -> Result<Vec<crate::ListedStore>, ShardError> {
        let Reply::Stores(stores) = self.call(shard, Request::Stores(tenants), deadline).await? else {
            return Err(ShardError::UnexpectedReply);
        };
        Ok(stores)
    }
}

async fn answer(node: &Arc<Node>, request: Request, deadline: Instant) -> Result<Reply, ShardError> {
    let shards = node.shards();
    if node.is_root() && !matches!(request, Request::Ping | Request::Report(_) | Request::Health) {
        shards.may_serve(CallScope::Group)?;
    }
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
        Request::Directory => {
            return Ok(Reply::Directory(Some(Directory::clone(&node.process.directory()).into()), None));
        }
        Request::Reclaim(shard) => shards.reclaim(shard, deadline).await?,
        Request::Report(incarnation) if node.incarnation() != Some(incarnation) => {
            return Err(shards.unreachable(node.group_id, &format!("node {} has another incarnation", node.id())));
        }
        Request::Claim { .. } | Request::AwaitCopy(_) => {
            return Err(ShardError::failed(&"the request is from before the oldest cluster version that is served"));
        }
        Request::Report(_) => {
            return shards.report(deadline).await.map(|it| Reply::Report(it.into()));
        }
        Request::Rights => return shards.own_rights().await,
        Request::Supply { shard, incarnation, after, at_least } => {
            return shards.supply(shard, incarnation, after, at_least, deadline).await.map(Reply::Supply);
        }
        Request::Write(request, in_force) => return shards.write_for_shard(*request, in_force, deadline).await,
        Request::Head => {
            node.reads()
                .prove_applied(portcullis_consensus::Part::Tenant(&portcullis_model::TenantId::system()), deadline)
                .await
                .map_err(|error| shards.unreachable(node.group_id, &error))?;
            let head = node.reader.shard_head().map_err(|error| ShardError::failed(&error))?;
            return Ok(Reply::Head(head.unwrap_or_default()));
        }
        Request::ConfirmCopy(position) => {
            // Every history has position 0, so even a shard that has stopped copying answers.
            if position > Revision(0) {
                shards.await_own_copy(position, deadline).await?;
            }
            return shards.copied_history().map(Reply::Copied);
        }
        Request::MayFollow(copied) => return shards.may_follow(copied, deadline).await.map(Reply::MayFollow),
        Request::Wake(position) => node.copy.want(position),
        Request::IsSuspended(suspect) => {
            let is_suspended = node.auth().is_suspended(&suspect, deadline).await;
            return is_suspended.map(Reply::IsSuspended).map_err(|error| shards.unreachable(node.group_id, &error));
        }
        Request::Move(request) => {
            shards.may_serve(CallScope::Group)?;
            let (tenant_move, request) = *request;
            return shards.answer_move(tenant_move, request, deadline).await.map(|reply| Reply::Move(Box::new(reply)));
        }
        Request::Found => shards.found(deadline).await?,
        Request::AddMember(id, peer, membership) => shards.admit_member(id, peer, membership, deadline).await?,
        Request::RemoveMember(id) => shards.dismiss_member(id, deadline).await?,
        Request::Health => return Ok(Reply::Health(shards.own_health().await)),
        Request::AwaitAll => {
            node.reads()
                .prove_applied(portcullis_consensus::Part::Tenant(&portcullis_model::TenantId::system()), deadline)
                .await
                .map_err(|error| shards.unreachable(node.group_id, &error))?;
            let lost = shards.lost()?;
            shards.await_copies(node.visible(), None, deadline).await?;
            lost.map_or(Ok(()), |lost| Err(ShardError::Unconfirmed(lost)))?;
        }
        Request::Stores(tenants) => {
            let stores = node.reads().stores(tenants, deadline).await;
            return Ok(Reply::Stores(stores.map_err(|error| shards.unreachable(node.group_id, &error))?));
        }
        Request::Rename(step) => {
            let next = Box::pin(node.history().rename(*step, deadline)).await;
            return next.map(Reply::Renamed).map_err(|error| ShardError::failed(&error));
        }
        Request::IsErasing(subject) => {
            let found = node.history().unfinished(&subject).await.map_err(|error| ShardError::failed(&error))?;
            return Ok(Reply::IsErasing(found.is_some()));
        }
        Request::Draining => return shards.draining(deadline).await.map(Reply::Draining),
        Request::IsRecorded(caller, key) => {
            node.prove_fresh(deadline).await.map_err(|error| shards.unreachable(node.group_id, &error))?;
            let record = node.reads().recorded(&IdempotencyRecordKey { tenant: TenantId::system(), caller, key });
            return Ok(Reply::IsRecorded(record.map_err(|error| ShardError::failed(&error))?.is_some()));
        }
    }
    Ok(Reply::Done)
}
