//! The steps that set up a shard's Raft group and change its members. The root lists a member before it joins and after it has
//! left, and each step may be repeated.

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use portcullis_consensus::{MembershipError, NodeRole, Peer};
use portcullis_machine::Refusal;
use portcullis_machine::command::AdmitNode;
use portcullis_machine::shard::{InitialiseShard, Membership, Phase, Placement, Shard, is_block};
use portcullis_model::{GroupId, Lock, NodeId, Revision, TenantId};
use tokio::time::Instant;

use super::{Request, ShardError};
use crate::admin::administer::AdministerError;
use crate::facets::{Admin, Shards};
use crate::internal::{Answer, Change};
use crate::node::Node;
use crate::read::list::Source;
use crate::read::view::ViewError;
use crate::write::propose::WriteError;

/// How often a shard's leader compares its members' addresses with the directory.
const ADDRESSES_EVERY: Duration = Duration::from_secs(2);
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);
const REPORT_POLL: Duration = Duration::from_millis(1);

/// What only a shard other than the root has.
#[derive(Clone, Debug, Default)]
pub struct CopyStatus {
    /// The root's last revision that its copy of `system` includes.
    pub position: Revision,
    pub blocks: Vec<Lock>,
}

impl<'n> Shards<'n> {
    /// Starts the Raft group of a forming shard, and adds its other members.
    pub fn form(self, shard: &'n Shard, deadline: Instant) -> BoxFuture<'n, Result<(), ShardError>> {
        async move {
            let members: Vec<NodeId> = shard.members.keys().copied().collect();
            self.send_directory(&members, deadline).await.map_err(|error| self.about(shard.id, error))?;
            self.call_node(shard.founder, shard.id, Request::Found, deadline).await?;
            for (id, membership) in &shard.members {
                self.call_node(shard.founder, shard.id, self.addition(*id, *membership)?, deadline).await?;
            }
            Ok(())
        }
        .boxed()
    }

    /// Adds a node that the directory lists as a member to the shard's Raft group.
    pub fn add_member(
        self,
        shard: GroupId,
        id: NodeId,
        membership: Membership,
        deadline: Instant,
    ) -> BoxFuture<'n, Result<(), ShardError>> {
        async move {
            self.send_directory(&[id], deadline).await.map_err(|error| self.about(shard, error))?;
            self.call(shard, self.addition(id, membership)?, deadline).await.map(drop)
        }
        .boxed()
    }

    pub fn remove_member(self, shard: GroupId, id: NodeId, deadline: Instant) -> BoxFuture<'n, Result<(), ShardError>> {
        async move { self.call(shard, Request::RemoveMember(id), deadline).await.map(drop) }.boxed()
    }

    /// Returns where a tenant was placed. In a shard other than the root, it knows only that shard's tenants.
    pub fn placement(self, tenant: &TenantId) -> Result<Option<Placement>, ViewError> {
        self.node.group.reader_of(tenant).placement(tenant).map_err(|error| ViewError::failed(&error))
    }

    /// Returns the number of tenants that this replica stores.
    pub fn tenant_count(self) -> usize {
        self.node.reader.view().resident.tenants().count()
    }

    /// Returns up to `max` of the tenants that this replica stores.
    pub fn stored_tenants(self, max: usize) -> Vec<TenantId> {
        self.node.reader.view().resident.tenants().take(max).cloned().collect()
    }

    pub fn copy_status(self, source: &Source) -> Result<CopyStatus, ViewError> {
        let Some(progress) = self.progress() else { return Ok(CopyStatus::default()) };
        let mut blocks = self.node.reads().locks(source, &TenantId::system(), None, usize::MAX)?.found.items;
        blocks.retain(is_block);
        Ok(CopyStatus { position: progress.position, blocks })
    }

    fn addition(self, id: NodeId, membership: Membership) -> Result<Request, ShardError> {
        let peer = self.node.process.directory().nodes.get(&id).cloned();
        let peer = peer.ok_or_else(|| ShardError::Failed(format!("node {id} has no address: see `shard list`")))?;
        Ok(Request::AddMember(id, peer, membership))
    }

    /// Attributes a node's failure to the shard that needs it.
    fn about(self, shard: GroupId, error: ShardError) -> ShardError {
        if let ShardError::Unreachable { why, .. } = &error { self.unreachable(shard, why) } else { error }
    }

    /// Makes this replica the only member of a new Raft group, unless it has a log already.
    pub(super) async fn found(self, deadline: Instant) -> Result<(), ShardError> {
        let node = self.node;
        let directory = node.process.directory();
        let is_founder = |shard: &&Shard| shard.founder == node.id() && shard.state == Phase::Forming;
        let listed = directory.shards.get(&node.group_id).filter(is_founder).and(directory.nodes.get(&node.id()));
        let (Some(peer), Some(cluster)) = (listed, node.cluster()) else {
            return Err(ShardError::Failed(format!("node {} is not the founder of a forming shard", node.id())));
        };
        match node.group.initialise(peer.clone()).await {
            Ok(()) | Err(MembershipError::Initialised) => {}
            Err(error) => return Err(ShardError::failed(&error)),
        }
        let first = InitialiseShard {
            cluster,
            origin: directory.origin().unwrap_or(cluster),
            shard: node.group_id,
            founder: node.id(),
            version: directory.version,
        };
        match node.writes().write_internal(first, deadline).await {
            Ok(_) | Err(WriteError::Refused { refusal: Refusal::AlreadyInitialised, .. }) => {}
            Err(error) => return Err(self.unreachable(node.group_id, &error)),
        }
        node.admin().configure_wide_area_leases(deadline).await.map_err(|error| self.unreachable(node.group_id, &error))
    }

    pub(super) async fn admit_member(
        self,
        id: NodeId,
        peer: Peer,
        membership: Membership,
        deadline: Instant,
    ) -> Result<(), ShardError> {
        let change = Change::AddToShard { id, peer, is_voter: membership == Membership::Voter };
        self.node.admin().administer(change, deadline).await.map(drop).map_err(|error| self.not_changed(&error))
    }

    pub(super) async fn dismiss_member(self, id: NodeId, deadline: Instant) -> Result<(), ShardError> {
        // A replica that is behind may not know the member yet.
        self.node.prove_fresh(deadline).await.map_err(|error| self.unreachable(self.node.group_id, &error))?;
        if self.node.has_left(id) {
            return Ok(());
        }
        self.node.admin().remove(id, deadline).await.map_err(|error| self.not_changed(&error))
    }

    fn not_changed(self, error: &AdministerError) -> ShardError {
        if let AdministerError::Refused(why) = error {
            ShardError::Failed(why.clone())
        } else {
            self.unreachable(self.node.group_id, error)
        }
    }
}

impl Admin<'_> {
    pub(crate) async fn add_to_shard_as_leader(self, id: NodeId, peer: Peer, is_voter: bool) -> Answer {
        let writes = self.node.writes();
        let role =
            || self.node.group.status().nodes.into_iter().find(|member| member.id == id).map(|member| member.role);
        if !self.node.group.status().leads {
            return Answer::NotLeader;
        }
        if let Some(failed) = self.refuse_retired(id) {
            return failed;
        }
        if role().is_none() {
            // A repetition is refused, which changes nothing.
            let admitted = writes.write_as_leader(writes.internal_write_request(AdmitNode { node: id }), None).await;
            if !matches!(admitted, Answer::Wrote(_)) {
                return admitted;
            }
            if let Err(error) = self.add_admitted(id, peer).await {
                return self.administered(Err(error));
            }
            // Raft replies before it reports the new member, and a promotion depends on that report.
            let deadline = Instant::now() + REPORT_TIMEOUT;
            while role().is_none() && Instant::now() < deadline {
                tokio::time::sleep(REPORT_POLL).await;
            }
        }
        if is_voter && role().is_none_or(|role| role == NodeRole::Learner) {
            self.promote_as_leader(id).await
        } else {
            self.administered(Ok(()))
        }
    }
}

/// While this replica leads a shard, gives its members the addresses that the root has registered. Ends when it is dropped.
pub(crate) async fn follow_addresses(node: Weak<Node>) {
    loop {
        tokio::time::sleep(ADDRESSES_EVERY).await;
        let Some(node): Option<Arc<Node>> = node.upgrade() else { return };
        let status = node.group_status();
        if !status.leads {
            continue;
        }
        let directory = node.process.directory();
        for member in &status.nodes {
            let Some(registered) = directory.nodes.get(&member.id).filter(|peer| **peer != member.peer) else {
                continue;
            };
            if let Answer::Failed(why) = node.admin().update_as_leader(member.id, registered.clone()).await {
                tracing::warn!(why, node = member.id.0, "cannot update the addresses of a shard's member yet");
            }
        }
    }
}
