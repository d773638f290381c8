//! The node itself.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use arc_swap::ArcSwap;
use futures::FutureExt;
use futures::future::{join, join_all};
use portcullis_consensus::clock::Reading;
use portcullis_consensus::{AnswerError, CallError, Group, LeaseStatus, NodeRole, NodeStatus, Status, TransportError};
use portcullis_model::{ClusterId, GroupId, NodeId, Timestamp};
use portcullis_storage::codec;
use portcullis_storage::state::{Reader, Sum};
use portcullis_storage::stats::{LogStats, Stats};
use serde::{Deserialize, Serialize};
use tokio::sync::{SetOnce, watch};

use crate::admin::silence::Silences;
use crate::auth::refused_calls::RefusedCalls;
use crate::internal::{About, Answer, Message};
use crate::process::Process;
use crate::quotas::accounts::Accounts;
use crate::read::lookup::LookupCache;
use crate::read::past::HistoricalViewCache;
use crate::shards::{CopyState, Obstacles};
use crate::tasks::health::{Alarm, Health};
use crate::tasks::replication::RaisedAlarms;
use crate::time::Time;
use crate::watch::Watchers;
use crate::write::bulk_removals::BulkRemovals;
use crate::write::fair_queue::FairQueue;
use crate::write::permits::Backlogs;
use crate::write::write_budget::WriteBudget;

/// The longest that a node works on a request from another shard.
const SHARD_TIMEOUT_MAX: Duration = Duration::from_mins(10);

/// A process's replica of one Raft group. Its operations are grouped into [facets](crate::facets).
///
/// Its caches are keyed by its own revisions, and a majority of its own group confirms its time, so neither is shared.
pub struct Node {
    pub(crate) process: Arc<Process>,
    pub(crate) group_id: GroupId,
    pub(crate) this: Weak<Self>,
    /// The runtime that it was started in.
    pub(crate) runtime: tokio::runtime::Handle,
    pub(crate) lineage: std::sync::OnceLock<portcullis_storage::state::Lineage>,
    pub(crate) group: Arc<Group>,
    pub(crate) reader: Reader,
    pub(crate) log_stats: LogStats,
    /// When the replica was last known to have published every acknowledged write.
    pub(crate) last_fresh: watch::Sender<Reading>,
    pub(crate) health: Health,
    pub(crate) time: Time,
    pub(crate) historical_views: HistoricalViewCache,
    /// The lookups that may get another page.
    pub(crate) lookups: LookupCache,
    pub(crate) watchers: Watchers,
    /// The calls that were recently refused for lack of rights.
    pub(crate) refused: RefusedCalls,
    /// Per-tenant usage counters.
    pub(crate) accounts: Accounts,
    /// The fair queue for write proposals, while this node leads.
    pub(crate) writers: Arc<FairQueue>,
    /// The fair queue for testing whether a waiting write only narrows access.
    pub(crate) probes: Arc<FairQueue>,
    pub(crate) bulk_removals: BulkRemovals,
    /// Bounds the bytes of writes that are not yet visible, while this node leads.
    pub(crate) write_budget: Arc<WriteBudget>,
    /// Bounds each tenant's writes that are visible and wait for `apply`.
    pub(crate) backlogs: Backlogs,
    /// The replication alarms, while this node leads.
    pub(crate) replication_alarms: RaisedAlarms,
    /// The fatal error, set if the replica has diverged or the node was removed.
    pub(crate) fatal_error: SetOnce<String>,
    /// Whether it was started to join an existing cluster, and so must not create one.
    pub(crate) must_join: AtomicBool,
    /// How long members that are being moved or replaced have been silent.
    pub(crate) silences: Silences,
    /// Held while the active version is raised.
    pub(crate) raising: tokio::sync::Mutex<()>,
    /// Held during an automatic promotion.
    pub(crate) promotion: tokio::sync::Mutex<()>,
    /// Held from the quorum check of a removal until its end, so that two removals do not count on each other's voters.
    pub(crate) removal: tokio::sync::Mutex<()>,
    /// In the root's replica, the process's replicas of other shards.
    pub(crate) hosted: ArcSwap<BTreeMap<GroupId, Arc<Node>>>,
    pub(crate) copy: CopyState,
    pub(crate) obstacles: Obstacles,
    pub(crate) incarnation: std::sync::OnceLock<portcullis_model::Revision>,
    /// Whether the group has a later incarnation.
    pub(crate) is_superseded: AtomicBool,
    /// The revision of the newest backup as far as this node has led, or the highest without a schedule.
    pub(crate) backed_up: std::sync::atomic::AtomicU64,
    /// The revision up to which the detection rules no longer need the history, or the highest without rules.
    pub(crate) judged: std::sync::atomic::AtomicU64,
    /// Whether its state was empty when it started.
    pub(crate) started_empty: bool,
    pub(crate) decision_log: std::sync::OnceLock<crate::DecisionLogReader>,
    /// Whether it was told to stop, so that the end of its tasks is no failure.
    pub(crate) is_stopping: AtomicBool,
}

/// A member and its self-reported status.
#[derive(Clone, Debug)]
pub struct MemberStatus {
    /// This node's view of the member.
    pub node: NodeStatus,
    /// The last entry of its log, as far as is known.
    pub last_log: Option<u64>,
    /// The last entry that it applied.
    pub applied: Option<u64>,
    /// The last entry that its readers see.
    pub visible: Option<u64>,
    /// The version of its binary; `None` if it did not answer.
    pub version: Option<String>,
    /// Its free disk space, in bytes.
    pub disk_free_bytes: Option<u64>,
    /// Its active alarms.
    pub alarms: Vec<Alarm>,
    /// Its read lease; `None` if it did not answer.
    pub lease: Option<Lease>,
    pub certificate_ends: Option<Timestamp>,
    /// Why the process at its address refused the query, such as that it belongs to another cluster.
    pub refusal: Option<String>,
}

/// A node's self-reported read lease.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lease {
    /// The epoch of a lease that can be used now.
    pub epoch: Option<u64>,
    /// The remaining lease time.
    pub left: Duration,
    /// Why the last request was refused, if none was granted since.
    pub refusal: Option<String>,
    /// Entries of its log that are not visible at this node yet.
    pub pending: u64,
}

impl Node {
    pub fn process(&self) -> &Arc<Process> {
        &self.process
    }

    /// Returns a handle for work that outlives the call.
    pub(crate) fn shared(&self) -> Arc<Self> {
        self.this.upgrade().expect("INVARIANT: a node exists only inside its `Arc`")
    }

    pub fn id(&self) -> NodeId {
        self.process.config.id
    }

    pub fn group_id(&self) -> GroupId {
        self.group_id
    }

    pub fn cluster(&self) -> Option<ClusterId> {
        self.process.identity.cluster()
    }

    pub fn is_retired(&self, node: NodeId) -> portcullis_machine::Read<bool> {
        self.reader.is_retired(node)
    }

    /// Returns whether a node is cut off: its id is retired and it is not a voter. A node whose removal was interrupted
    /// still votes, and may be the only electable one.
    pub fn is_excluded(&self, node: NodeId) -> portcullis_machine::Read<bool> {
        let votes = |member: &NodeStatus| member.id == node && member.role != NodeRole::Learner;
        if self.is_outside() {
            let directory = self.process.directory();
            return Ok(directory.retired.contains(&node) && !directory.nodes.contains_key(&node));
        }
        Ok(self.is_retired(node)? && !self.group.status().nodes.iter().any(votes))
    }

    /// Returns whether a node's removal from the group is committed.
    pub fn has_left(&self, node: NodeId) -> bool {
        self.group.has_left(node)
    }

    /// Stops serving permanently. [`Self::failed`] returns the reason, and the process should exit.
    pub fn fail_permanently(&self, why: String) {
        self.group.release_lease();
        // Keep the first reason.
        if self.fatal_error.set(why).is_ok() {
            tracing::error!(why = self.fatal_error.get(), "this node has stopped serving");
        }
    }

    /// Returns the leader's client address, as known to this node.
    pub fn leader_address(&self) -> Option<String> {
        self.group.leader().map(|(_, peer)| peer.client)
    }

    /// Returns the leader, as known to this node.
    pub fn leader(&self) -> Option<NodeId> {
        self.group.leader().map(|(leader, _)| leader)
    }

    /// Returns whether this node acts for the cluster towards webhook receivers and the backup location.
    pub fn represents_cluster(&self) -> bool {
        // A replica that has stopped still names itself as the leader.
        self.leader() == Some(self.id())
            && self.process().withheld().is_none()
            && !self.is_stopping.load(Ordering::Acquire)
    }

    /// The group as this node sees it. Not linearizable.
    pub fn group_status(&self) -> Status {
        self.group.status()
    }

    /// The hash of its state at a revision; `None` when that is not kept, or not reached.
    pub fn state_hash(&self, revision: portcullis_model::Revision) -> Option<Sum> {
        self.reader.state_hash(revision)
    }

    /// The leases of this node, in full.
    pub fn lease_status(&self) -> LeaseStatus {
        self.group.lease_status()
    }

    /// Returns how many writes this node has answered as the leader while a long command delayed them.
    pub fn early_answers(&self) -> u64 {
        self.group.early_answers()
    }

    pub fn lease(&self) -> Lease {
        let LeaseStatus { epoch, left, refusal, visible, registered, .. } = self.lease_status();
        Lease { epoch, left, refusal, pending: registered.saturating_sub(visible) }
    }

    /// The last revision that its readers see.
    pub fn visible(&self) -> portcullis_model::Revision {
        self.reader.view().revision
    }

    /// Returns the oldest readable revision, or 0 if it cannot be determined.
    pub fn history_floor(&self) -> portcullis_model::Revision {
        self.reader.history_floor().unwrap_or_default()
    }

    /// Returns RocksDB's statistics, by the name of the database. It may wait for a lock of RocksDB.
    pub fn database_stats(&self) -> [(&'static str, Stats); 2] {
        [("log", self.log_stats.read()), ("state", self.reader.stats())]
    }

    /// Returns this node's view of the group and each member's self-reported status. Not linearizable.
    pub async fn status(&self) -> (Status, Vec<MemberStatus>) {
        let status = self.group.status();
        let members = status.nodes.iter().map(async |node| {
            let (member, certificate_ends) =
                join(self.member_status(node.clone()), self.certificate_ends_of(node)).await;
            MemberStatus { certificate_ends, ..member }
        });
        let members = join_all(members).await;
        (status, members)
    }

    /// Returns when a member's certificate expires, if nodes use certificates.
    async fn certificate_ends_of(&self, node: &NodeStatus) -> Option<Timestamp> {
        let own = self.process().certificate_ends()?;
        if node.id == self.id() { Some(own) } else { self.auth().fetch_credential_status(node).await?.certificate_ends }
    }

    async fn member_status(&self, node: NodeStatus) -> MemberStatus {
        let about = if node.id == self.id() { Ok(self.about()) } else { self.query_about(&node).await };
        match about {
            Ok(about) => MemberStatus {
                node,
                last_log: about.last_log,
                applied: about.applied,
                visible: Some(about.visible),
                version: Some(about.version),
                disk_free_bytes: about.disk_free_bytes,
                alarms: about.alarms,
                lease: Some(about.lease),
                certificate_ends: None,
                refusal: None,
            },
            Err(error) => MemberStatus {
                last_log: node.matched,
                node,
                applied: None,
                visible: None,
                version: None,
                disk_free_bytes: None,
                alarms: Vec::new(),
                lease: None,
                certificate_ends: None,
                refusal: match error {
                    CallError::Transport(TransportError::Refused { why, .. }) => Some(why),
                    CallError::Transport(_) | CallError::Confused(_) => None,
                },
            },
        }
    }

    pub(crate) async fn fetch_status(&self, node: &NodeStatus) -> Option<About> {
        self.query_about(node).await.ok()
    }

    async fn query_about(&self, node: &NodeStatus) -> Result<About, CallError> {
        let message = codec::encode(&Message::About);
        let answer = self.group.call(node.id, &node.peer, message, self.process.config.timing.query_timeout()).await?;
        match codec::decode(&answer) {
            Ok(Answer::About(about)) => Ok(about),
            _ => Err(CallError::Confused("the response is not a status".to_owned())),
        }
    }

    fn about(&self) -> About {
        let status = self.group.status();
        About {
            cluster: self.cluster(),
            last_log: status.last_log,
            applied: status.applied,
            visible: self.visible().0,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            command_version: self.command_version(),
            wall_ms: self.process.clock.wall().0,
            disk_free_bytes: self.monitor().disk_free_bytes(),
            disk_reserve_bytes: self.process.config.disk_reserve_bytes,
            alarms: self.monitor().alarms(),
            lease: self.lease(),
        }
    }

    /// Answers a message from another node of the cluster.
    pub async fn answer(self: &Arc<Self>, from: NodeId, message: &[u8]) -> Result<Vec<u8>, AnswerError> {
        if from != self.id() {
            self.replication_alarms.links.record_call(from);
        }
        let node = Arc::clone(self);
        let application: portcullis_consensus::Application = Arc::new(move |from, body| {
            let node = Arc::clone(&node);
            async move { codec::encode(&node.handle_message(from, &body).await) }.boxed()
        });
        self.group.answer(from, message, &application).await
    }

    /// Handles a one-way message from another node of the cluster.
    pub fn receive(&self, from: NodeId, note: &[u8]) -> Result<(), AnswerError> {
        self.replication_alarms.links.record_call(from);
        self.group.receive(from, note)
    }

    async fn handle_message(&self, from: NodeId, body: &[u8]) -> Answer {
        match codec::decode(body) {
            Ok(Message::Write(write_request, ticket)) => {
                self.writes().write_as_leader(*write_request, ticket.map(|ticket| (from, ticket))).await
            }
            Ok(Message::TracedWrite(write_request, ticket, parent)) => {
                self.writes().write_in_trace(from, *write_request, ticket, parent).boxed().await
            }
            Ok(Message::Administer(change)) => self.admin().administer_as_leader(change).await,
            Ok(Message::About) => Answer::About(self.about()),
            Ok(Message::MayLead) => Answer::MayLead(self.group.may_lead()),
            Ok(Message::ShouldLead) => Answer::MayLead(self.group.may_lead() && !self.group.has_stalled()),
            Ok(Message::Proofs) => Answer::Proofs(self.auth().proofs()),
            Ok(Message::StateHash(revision)) => Answer::StateHash(self.state_hash(revision).map(Sum::to_bytes)),
            Ok(Message::CompileSchema(tenant, version, text)) => {
                self.process.precompiler.compile(&tenant, version, &text).await;
                Answer::SchemaCompiled
            }
            Ok(Message::Process) => Answer::Process(self.process.instance),
            Ok(Message::Announce(announcement)) => self.admin().answer_announcement(from, announcement).boxed().await,
            Ok(Message::CallBack) => self.monitor().reaches(from).await,
            Ok(Message::Replication) => Answer::Replication(self.monitor().own_replication()),
            Ok(Message::Loading) => Answer::Loading(self.reader.load_progress()),
            Ok(Message::DecisionLog(request)) => self.history().answer_from_decision_log(request).await,
            Ok(Message::Shard(group, request, timeout)) => {
                let deadline = tokio::time::Instant::now() + timeout.min(SHARD_TIMEOUT_MAX);
                Answer::Shard(self.shards().handle(group, request, deadline).await)
            }
            Err(error) => Answer::Failed(error.to_string()),
        }
    }

    /// Waits for a fatal error and returns its reason. The process should then exit.
    pub async fn failed(&self) -> String {
        tokio::select! {
            why = self.group.failed() => why,
            why = self.fatal_error.wait() => why.clone(),
        }
    }
}
