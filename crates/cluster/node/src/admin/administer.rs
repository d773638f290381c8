//! Cluster initialisation and membership changes.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::FutureExt;
use portcullis_consensus::{MembershipError, NodeRole, Peer, Proposed, ReadError, Reply};
use portcullis_fault::Point;
use portcullis_machine::command::{
    AdmitByToken, AdmitNode, CreateGrant, End, Initialise, InstallAuthority, RetireNode,
};
use portcullis_machine::shard::{RegisterNode, Registration};
use portcullis_machine::{Operation, Proposal, Refusal, placeholder};
use portcullis_model::{
    BuiltInRole, CertificateAuthority, ClusterId, Grant, GrantFilter, GrantId, IdempotencyKey, NodeId, Object, Region,
    Right, Subject, TenantId, TrustBundle,
};
use portcullis_storage::codec;
use tokio::time::Instant;

use crate::facets::Admin;
use crate::internal::{Answer, Change, Message};
use crate::read::view::{Freshness, ViewError};
use crate::shards::{self, ShardError};
use crate::write::propose::WriteError;
use crate::write::write_request::WriteRequest;

/// How long a change waits before it looks for a leader again.
pub(crate) const LEADER_PAUSE: Duration = Duration::from_millis(50);

/// How long a join waits for another membership change to finish.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(4);

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AdministerError {
    /// There is no cluster yet. A retry is safe, and helps once there is one.
    #[error("this node belongs to no cluster yet: run `cluster init` on the first node")]
    NotInitialised,
    #[error("the cluster is already initialised")]
    Initialised,
    /// The change is invalid in the current state.
    #[error("{0}")]
    Refused(String),
    #[error("no leader was found before the deadline: the cluster has lost its majority or is electing a leader")]
    NoLeader,
    /// There is no leader because this node belongs to no cluster.
    #[error("{}", WriteError::NoCluster)]
    NoCluster,
    #[error("the outcome is unknown: see `cluster status`; {0}")]
    Unknown(String),
}

/// A node that requests to join the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Newcomer {
    /// Its id, never used before.
    pub id: NodeId,
    /// Its peer and client addresses.
    pub addresses: (String, String),
    pub region: Option<Region>,
    /// The newest command version that it supports.
    pub command_version: u32,
    /// The idempotency key for retries.
    pub key: Option<IdempotencyKey>,
    /// The join token proof, if nodes authenticate each other.
    pub admission: Option<AdmitByToken>,
    /// Whether it becomes a member of the root.
    pub hosts_root: bool,
}

impl Admin<'_> {
    /// Records that this node is to join an existing cluster, so that it refuses to create one.
    pub fn expect_join(self) {
        self.node.must_join.store(true, Ordering::Release);
    }

    /// Creates a single-node cluster with `admin` as its administrator. `founded` supplies the cluster id and the CA
    /// that authenticates nodes. Calling this again adds the administrator if the cluster has none.
    pub async fn initialise(
        self,
        founded: Option<(ClusterId, CertificateAuthority)>,
        admin: Option<Object>,
        deadline: Instant,
    ) -> Result<ClusterId, AdministerError> {
        let (identity, authority) = founded.unzip();
        // A node that crashed between these steps resumes where it stopped.
        let cluster = if let Some(cluster) = self.node.cluster() {
            if self.node.is_outside() {
                return Err(AdministerError::Refused(format!(
                    "this node already belongs to cluster {cluster}, outside its root: to add a missing administrator, run \
                     `cluster init` on a member of the root"
                )));
            }
            // A node that has joined has no members until the leader reaches it, and Raft would let it start a second
            // group under the same cluster id. Only the founder of a secured cluster can prove that it has not joined.
            if identity.is_none() && self.members().await.is_empty() {
                return Err(AdministerError::Refused(format!(
                    "this node already belongs to cluster {cluster}, and has not received its log yet: make sure that the \
                     leader can reach `{}`; to create a new cluster instead, empty the data folder",
                    self.node.process.config.peer
                )));
            }
            cluster
        } else if self.node.must_join.load(Ordering::Acquire) {
            return Err(AdministerError::Refused(
                "this node was started with `--join` and waits to join that cluster: run `cluster init` on a node that was \
                 started without `--join`"
                    .to_owned(),
            ));
        } else {
            let identity = identity.unwrap_or_else(|| ClusterId(self.node.process.entropy.bytes()));
            self.node.process().adopt(identity).map_err(|error| AdministerError::Refused(error.to_string()))?
        };
        let peer = Peer {
            peer: self.node.process.config.peer.clone(),
            client: self.node.process.config.client.clone(),
            region: self.node.process.config.region.clone(),
        };
        match self.node.group.initialise(peer).await {
            Ok(()) | Err(MembershipError::Initialised) => {}
            Err(error) => return Err(AdministerError::Refused(error.to_string())),
        }
        let initialised =
            match self.node.writes().write_internal(Initialise { cluster, node: self.node.id() }, deadline).await {
                Ok(_) => {
                    // There are no other members whose versions need checking.
                    self.node.raise_version(std::iter::empty()).await;
                    Ok(cluster)
                }
                Err(WriteError::Refused { .. }) => Err(AdministerError::Initialised),
                Err(error) => return Err(not_written(error)),
            };
        if let Some(authority) = authority {
            self.install_first(authority, deadline).await?;
        }
        match admin {
            Some(admin) if !self.is_administered(deadline).await? => {
                self.node.writes().write_internal(administrator(admin, None), deadline).await.map_err(not_written)?;
                Ok(cluster)
            }
            Some(_) | None => initialised,
        }
    }

    async fn is_administered(self, deadline: Instant) -> Result<bool, AdministerError> {
        let unknown = |error: ViewError| AdministerError::Unknown(error.to_string());
        let source = self.node.reads().source(Freshness::Linearizable, deadline).await.map_err(unknown)?;
        let filter = GrantFilter {
            subject: None,
            role: Some(BuiltInRole::Admin.id()),
            scope: Some(Right::scope(&TenantId::system())),
        };
        let grants = self.node.reads().grants(&source, &TenantId::system(), &filter, true, None, 1).map_err(unknown)?;
        Ok(!grants.found.items.is_empty())
    }

    /// Installs the cluster's first CA, unless it already has one.
    async fn install_first(self, authority: CertificateAuthority, deadline: Instant) -> Result<(), AdministerError> {
        let trust = self.trust(deadline).await.map_err(|error| AdministerError::Unknown(error.to_string()))?;
        if !trust.authorities.is_empty() {
            return Ok(());
        }
        let write_request = self.node.writes().internal_write_request(InstallAuthority { authority });
        self.node.writes().write(write_request, deadline).await.map(|_| ()).map_err(not_written)
    }

    /// Returns the trusted CAs and join tokens, using a linearizable read.
    pub async fn trust(self, deadline: Instant) -> Result<TrustBundle, ViewError> {
        if self.node.is_outside() {
            self.node.shards().refresh(deadline).await.map_err(|_| ReadError::NoLeader)?;
        } else {
            self.node.prove_fresh(deadline).await?;
        }
        self.trust_here()
    }

    /// Like [`Admin::trust`], but reads the local state.
    pub fn trust_here(self) -> Result<TrustBundle, ViewError> {
        if self.node.is_outside() {
            return Ok(self.node.process.directory().trust.clone());
        }
        self.node.reader.trust().map_err(|error| ViewError::failed(&error))
    }

    /// Adds a joining node as a learner and returns the cluster id. Retries are safe with an idempotency key.
    pub async fn join(self, newcomer: Newcomer, deadline: Instant) -> Result<ClusterId, AdministerError> {
        // Read the id from the state: the first node has it in its own file before the cluster can accept joins.
        let cluster = self.node.reader.cluster().map_err(|error| AdministerError::Unknown(error.to_string()))?;
        let cluster = cluster.ok_or(AdministerError::NotInitialised)?;
        let Newcomer { id, addresses: (peer, client), region, command_version, key, admission, hosts_root } = newcomer;
        let change = match key {
            key if !hosts_root => {
                Change::JoinOutside { id, peer: Peer { peer, client, region }, command_version, key, admission }
            }
            key if let Some(admission) = admission => {
                Change::JoinByToken { id, peer, client, region, command_version, key, admission }
            }
            Some(key) => Change::JoinUnder { id, peer, client, region, command_version, key },
            None => Change::Join { id, peer, client, region, command_version },
        };
        self.administer(change, deadline).await?;
        Ok(cluster)
    }

    /// Adds a node as a learner without a join request from it.
    pub async fn add_node(
        self,
        id: NodeId,
        (peer, client): (String, String),
        region: Option<Region>,
        deadline: Instant,
    ) -> Result<(), AdministerError> {
        self.administer(Change::AddNode { id, peer, client, region }, deadline).await.map(|_| ())
    }

    pub async fn promote(self, id: NodeId, deadline: Instant) -> Result<(), AdministerError> {
        self.administer(Change::Promote { id }, deadline).await.map(|_| ())
    }

    /// Removes a node permanently.
    pub async fn remove(self, id: NodeId, deadline: Instant) -> Result<(), AdministerError> {
        self.administer(Change::Remove { id }, deadline).await.map(|_| ())
    }

    pub(crate) async fn administer(self, change: Change, deadline: Instant) -> Result<NodeId, AdministerError> {
        loop {
            let answer = match self.node.group.leader() {
                None => Answer::NotLeader,
                Some((leader, _)) if leader == self.node.id() => self.administer_as_leader(change.clone()).await,
                Some((leader, peer)) => {
                    let message = codec::encode(&Message::Administer(change.clone()));
                    let timeout = deadline.saturating_duration_since(Instant::now());
                    let answer = self.node.group.call(leader, &peer, message, timeout).await;
                    let answer = answer.map_err(|error| AdministerError::Unknown(error.to_string()))?;
                    codec::decode(&answer).map_err(|error| AdministerError::Unknown(error.to_string()))?
                }
            };
            match answer {
                Answer::Administered(leader) => return Ok(leader),
                Answer::Failed(why) => return Err(AdministerError::Refused(why)),
                Answer::Shard(shards::Reply::Failed(ShardError::Unknown(why))) => {
                    return Err(AdministerError::Unknown(why));
                }
                Answer::ClockDeviates(by_ms) => {
                    return Err(AdministerError::Refused(format!("the leader's clock is off by {by_ms} ms")));
                }
                Answer::Unknown
                | Answer::Wrote(_)
                | Answer::About(_)
                | Answer::MayLead(_)
                | Answer::Reaches(_)
                | Answer::SchemaCompiled
                | Answer::Process(_)
                | Answer::Announced(_)
                | Answer::Shard(_)
                | Answer::Proofs(_)
                | Answer::LowDisk(_)
                | Answer::OverQuota(_)
                | Answer::Crowded(_)
                | Answer::StateHash(_)
                | Answer::Loading(_)
                | Answer::DecisionLog(_)
                | Answer::Undecided
                | Answer::Replication(_)
                | Answer::TooManyPending(_) => {
                    return Err(AdministerError::Unknown("the leader changed during the request".to_owned()));
                }
                Answer::NotLeader if Instant::now() >= deadline => {
                    return Err(self.node.cluster().map_or(AdministerError::NoCluster, |_| AdministerError::NoLeader));
                }
                Answer::NotLeader => tokio::time::sleep(LEADER_PAUSE).await,
            }
        }
    }

    pub(crate) async fn administer_as_leader(self, change: Change) -> Answer {
        // The checks below must know the nodes outside the root, also one that has just joined.
        if self.node.is_root()
            && let Err(error) = self.node.shards().read_directory().boxed().await
        {
            // A restored node that has just been elected is still catching up. The caller retries only if there is no leader yet.
            let is_catching_up = matches!(error, ShardError::Unreachable { .. });
            return if is_catching_up { Answer::NotLeader } else { Answer::Failed(error.to_string()) };
        }
        let done = match change {
            Change::Join { id, peer, client, region, command_version } => {
                let peer = Peer { peer, client, region };
                let write_request = self.node.writes().internal_write_request(AdmitNode { node: id });
                return self.join_as_leader(id, peer, command_version, write_request, true).await;
            }
            Change::JoinUnder { id, peer, client, region, command_version, key } => {
                let peer = Peer { peer, client, region };
                let write_request = self.join_request(AdmitNode { node: id }, Some(key));
                return self.join_as_leader(id, peer, command_version, write_request, true).await;
            }
            Change::JoinByToken { id, peer, client, region, command_version, key, admission } => {
                let peer = Peer { peer, client, region };
                let write_request = self.join_request(admission, key);
                return self.join_as_leader(id, peer, command_version, write_request, true).await;
            }
            Change::JoinOutside { id, peer, command_version, key, admission } => {
                let write_request = match admission {
                    Some(admission) => self.join_request(admission, key),
                    None => self.join_request(AdmitNode { node: id }, key),
                };
                return self.join_as_leader(id, peer, command_version, write_request, false).boxed().await;
            }
            Change::AddToShard { id, peer, is_voter } => {
                return self.add_to_shard_as_leader(id, peer, is_voter).boxed().await;
            }
            Change::AddNode { id, .. } if self.is_registered(id) => {
                return Answer::Failed(format!(
                    "node id {id} belongs to a node outside the root: see `shard list`, and choose a new id"
                ));
            }
            Change::AddNode { id, peer, client, region } => match self.refuse_retired(id) {
                None => self.node.group.add_learner(id, Peer { peer, client, region }).await,
                Some(failed) => return failed,
            },
            Change::Promote { id } if self.is_registered(id) => {
                return Answer::Failed(format!(
                    "node {id} is outside the root, and cannot vote in it: use `shard add-node` for another shard"
                ));
            }
            Change::Promote { id } => return self.promote_as_leader(id).await,
            Change::AutoPromote { id, voters, replace_after } => {
                return self.auto_promote_as_leader(id, voters, replace_after).boxed().await;
            }
            Change::UpdateNode { id, peer } => return self.update_as_leader(id, peer).boxed().await,
            Change::Remove { id } => return self.remove_as_leader(id).await,
            Change::TransferLeader { to } => return self.transfer_as_leader(to).await,
        };
        self.administered(done)
    }

    pub(crate) async fn promote_as_leader(self, id: NodeId) -> Answer {
        let (quorum, promotable) = futures::future::join(self.check_quorum(None), self.check_promotable(id)).await;
        if let Err(why) = quorum {
            return Answer::Failed(why.to_string());
        }
        if let Err(why) = promotable {
            return Answer::Failed(why.to_string());
        }
        let promoted = self.node.group.promote(id).await;
        self.node.process.points.wait(Point::MembershipPromoted).await;
        self.administered(promoted)
    }

    /// Idempotency keys are scoped to the caller. Joins have a fixed one, so that a retry is recognised by the next leader too.
    fn join_request(self, command: impl Operation, idempotency_key: Option<IdempotencyKey>) -> WriteRequest {
        let mut write_request = WriteRequest { idempotency_key, ..self.node.writes().internal_write_request(command) };
        write_request.actor.caller = "node:join".parse().expect("INVARIANT: this is a subject");
        write_request
    }

    /// Reserves the id before adding the member, so that no second node can use it. A retry with the same idempotency
    /// key is treated as the same node.
    #[expect(clippy::wildcard_enum_match_arm, reason = "every other failure is passed on")]
    async fn join_as_leader(
        self,
        id: NodeId,
        peer: Peer,
        version: u32,
        write_request: WriteRequest,
        hosts_root: bool,
    ) -> Answer {
        if let Err(why) = self.node.check_version(id, version) {
            return Answer::Failed(why.to_string());
        }
        if !hosts_root && self.members().await.contains_key(&id) {
            return Answer::Failed(format!(
                "node id {id} belongs to a member of the root: join without `--without-root`, or choose a new id"
            ));
        }
        match self.node.writes().write_as_leader(write_request, None).await {
            Answer::Wrote(proposed) => match proposed.reply.result {
                Ok(_) => {}
                // A repeated request gets the stored refusal, and the node may have been removed since.
                Err(Refusal::NodeAdmitted(_)) if self.node.reader.is_retired(id).is_ok_and(|retired| retired) => {
                    return Answer::Failed(Refusal::NodeRetired(id).to_string());
                }
                // The refusal's own advice is `remove-node`, which only works for members.
                Err(Refusal::NodeAdmitted(_))
                    if !self.node.group.status().nodes.iter().any(|node| node.id == id) && !self.is_registered(id) =>
                {
                    return Answer::Failed(format!(
                        "node id {id} was taken by a join that did not finish: start the node with an empty data folder and \
                         an id that was never used"
                    ));
                }
                Err(refusal) => return Answer::Failed(refusal.to_string()),
            },
            other => return other,
        }
        // A retry gets the original outcome, but the node may have been removed since.
        if let Some(failed) = self.refuse_retired(id) {
            return failed;
        }
        self.node.process.points.wait(Point::MembershipAdmitted).await;
        if !hosts_root {
            return self.register_as_leader(id, peer).await;
        }
        let added = self.add_admitted(id, peer).await;
        self.node.process.points.wait(Point::MembershipAdded).await;
        match added {
            // The node was added before it requested to join.
            Err(MembershipError::Member(_)) => self.administered(Ok(())),
            done => self.administered(done),
        }
    }

    /// Returns whether a node belongs to the cluster without being a member of the root.
    pub(crate) fn is_registered(self, id: NodeId) -> bool {
        self.node.is_root() && self.node.process.directory().outside().any(|(node, _)| node == id)
    }

    pub(crate) async fn register_as_leader(self, node: NodeId, Peer { peer, client, region }: Peer) -> Answer {
        self.change_directory(RegisterNode(Registration { node, peer, client, region })).await
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "every other failure is passed on")]
    async fn change_directory(self, command: impl Operation) -> Answer {
        let writes = self.node.writes();
        match writes.write_as_leader(writes.internal_write_request(command), None).await {
            Answer::Wrote(proposed) => match proposed.reply.result {
                Ok(_) => self.administered(Ok(())),
                Err(refusal) => Answer::Failed(refusal.to_string()),
            },
            other => other,
        }
    }

    pub(crate) fn refuse_retired(self, id: NodeId) -> Option<Answer> {
        match self.node.reader.is_retired(id) {
            Ok(false) => None,
            Ok(true) => Some(Answer::Failed(format!("node id {id} is retired and cannot be reused: choose a new id"))),
            Err(error) => Some(Answer::Failed(error.to_string())),
        }
    }

    /// Nodes that start together join concurrently, but only one membership change can be in progress. This node's id
    /// is already reserved, so it cannot repeat the request and waits here instead.
    pub(crate) async fn add_admitted(self, id: NodeId, peer: Peer) -> Result<(), MembershipError> {
        let deadline = Instant::now() + CHANGE_TIMEOUT;
        loop {
            match self.node.group.add_learner(id, peer.clone()).await {
                Err(MembershipError::InProgress) if Instant::now() < deadline => {
                    tokio::time::sleep(LEADER_PAUSE).await;
                }
                done => return done,
            }
        }
    }

    /// Retires the id before removing the member, so that the node can never rejoin with it.
    #[expect(clippy::wildcard_enum_match_arm, reason = "every other failure is passed on")]
    pub(crate) async fn remove_as_leader(self, id: NodeId) -> Answer {
        let replace = async || self.node.shards().replace_everywhere(id).boxed().await;
        if self.is_registered(id) {
            if let Err(error) = replace().await {
                return error.into_removal_answer(id);
            }
            return self.change_directory(RetireNode { node: id }).boxed().await;
        }
        if !self.node.group.status().nodes.iter().any(|node| node.id == id) {
            return Answer::Failed(MembershipError::NotMember(id).to_string());
        }
        if let Err(why) = self.check_quorum(Some(id)).await {
            return Answer::Failed(why.to_string());
        }
        if id == self.node.id() {
            return self.transfer_before_removal().await;
        }
        if let Err(error) = replace().await {
            return error.into_removal_answer(id);
        }
        match self
            .node
            .writes()
            .write_as_leader(self.node.writes().internal_write_request(RetireNode { node: id }), None)
            .await
        {
            Answer::Wrote(Proposed { reply: Reply { result: Err(Refusal::Shard(refusal)), .. }, .. }) => {
                Answer::Failed(refusal.to_string())
            }
            // An interrupted removal may already have retired the id.
            Answer::Wrote(_) => {
                self.node.process.points.wait(Point::MembershipRetired).await;
                self.wait_for_lease_end(id).await;
                self.node.process.points.wait(Point::MembershipBeforeRemoval).await;
                let _exclusive = self.node.removal.lock().await;
                // A voter may have failed, or been removed, while the lease ran out.
                if let Err(why) = self.check_quorum(Some(id)).await {
                    return Answer::Failed(format!(
                        "{why}; node {id} is already retired, so repeat its removal afterwards"
                    ));
                }
                let removed = self.node.group.remove(id).await;
                self.node.process.points.wait(Point::MembershipRemoved).await;
                self.administered(removed)
            }
            other => other,
        }
    }

    /// Transfers leadership so that the next leader removes this node. If there is no other voter, its id is not
    /// retired.
    async fn transfer_before_removal(self) -> Answer {
        let status = self.node.group.status();
        if !status.leads {
            return Answer::NotLeader;
        }
        if !status.nodes.iter().any(|node| node.role == NodeRole::Follower) {
            return Answer::Failed(MembershipError::OnlyVoter(self.node.id()).to_string());
        }
        let handed = self.transfer_as_leader(None).await;
        if matches!(handed, Answer::Administered(_)) { Answer::NotLeader } else { handed }
    }

    /// Waits for the node's lease to end, because a non-member cannot be asked to release it (R10). Its id is retired,
    /// so it gets no new lease.
    async fn wait_for_lease_end(self, id: NodeId) {
        while self.node.group.status().leads && self.node.group.may_hold_lease(id) {
            tokio::time::sleep(LEADER_PAUSE).await;
        }
    }

    pub(crate) fn administered(self, done: Result<(), MembershipError>) -> Answer {
        match done {
            Ok(()) => Answer::Administered(self.node.id()),
            Err(MembershipError::NotLeader { .. }) => Answer::NotLeader,
            Err(MembershipError::Unknown | MembershipError::Stopped) => Answer::Unknown,
            Err(error) => Answer::Failed(error.to_string()),
        }
    }
}

/// Returns the command that makes `admin` a cluster administrator.
pub(crate) fn administrator(admin: Object, id: Option<GrantId>) -> Proposal<Box<Grant>> {
    let generates_id = id.is_none();
    Box::new(CreateGrant {
        id: id.unwrap_or_else(placeholder),
        subject: Subject::Object(admin),
        role: BuiltInRole::Admin.id(),
        scope: Right::scope(&TenantId::system()),
        start: None,
        end: End::Never,
    })
    .proposal()
    .generating_id(generates_id)
}

#[expect(clippy::wildcard_enum_match_arm, reason = "every other failure is passed on")]
pub(crate) fn not_written(error: WriteError) -> AdministerError {
    match error {
        WriteError::NoLeader => AdministerError::NoLeader,
        WriteError::NoCluster => AdministerError::NoCluster,
        WriteError::Refused { refusal, .. } => AdministerError::Refused(refusal.to_string()),
        error => AdministerError::Unknown(error.to_string()),
    }
}
