//! Finds a node that serves a shard, and calls it.

use std::fmt::Display;
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use portcullis_consensus::Traffic;
use portcullis_model::{GroupId, NodeId};
use portcullis_storage::{ROOT_GROUP, codec};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::{CallScope, Reply, Request};
use crate::facets::Shards;
use crate::internal::{Answer, Message};
use crate::node::Node;

/// How long a node is used without asking it again whether it serves its shard.
const REACHED_FOR: Duration = Duration::from_secs(1);
/// How long it is used while that question is open. A distant shard would otherwise pause every second.
const REACHED_FOR_MAX: Duration = Duration::from_secs(2);
const MISSED_PINGS_MAX: u32 = 2;
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// The most time that the receiver of a request leaves for its reply to travel.
const REPLY_TIME_MAX: Duration = Duration::from_millis(300);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum ShardError {
    /// A retry is safe. A change of members may have taken effect.
    #[error("shard `{shard}` cannot be reached ({why}): check its nodes and the links to them")]
    Unreachable { shard: String, why: String },
    /// The request had no effect.
    #[error("{0}")]
    Failed(String),
    /// A write was applied, or may have been.
    #[error("{0}")]
    Unknown(String),
    /// A write in the root was applied, and some shards have not confirmed it.
    #[error("{0}")]
    Unconfirmed(Unconfirmed),
    #[error("another node sent an unexpected reply")]
    UnexpectedReply,
}

/// The shards that may lack a change of `system`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unconfirmed {
    pub shards: Vec<String>,
    /// Why the write itself changed nothing, if so. An earlier attempt may have made its change.
    pub refusal: Option<String>,
}

impl Display for Unconfirmed {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.refusal {
            None => write!(f, "the change is committed, but is")?,
            Some(refusal) => write!(f, "this call changed nothing ({refusal}), and earlier changes are")?,
        }
        write!(
            f,
            " not yet in force in these shards, which have an alarm or cannot be reached: {}; repeat the call to wait \
             for them. If it revokes a caller, `shard block` stops that caller there now",
            self.shards.join(", ")
        )
    }
}

impl ShardError {
    pub(super) fn failed(error: &impl Display) -> Self {
        Self::Failed(error.to_string())
    }

    pub(super) fn unknown(error: &impl Display) -> Self {
        Self::Unknown(error.to_string())
    }
}

impl<'n> Shards<'n> {
    /// Returns a node that hosts a shard, if possible the nearest one that can serve it. It may be this node.
    pub fn find_host(self, group: GroupId, deadline: Instant) -> BoxFuture<'n, Result<NodeId, ShardError>> {
        async move {
            if self.node.process.replica(group).is_some_and(|replica| replica.shards().is_ready()) {
                return Ok(self.node.id());
            }
            let known = self.reached().get(&group).copied();
            match known {
                Some((host, at)) if at.elapsed() < REACHED_FOR => return Ok(host),
                Some((host, at)) if at.elapsed() < REACHED_FOR_MAX => {
                    self.reached().insert(group, (host, Instant::now()));
                    let node = self.node.shared();
                    tokio::spawn(async move { node.shards().ping(group).await });
                    return Ok(host);
                }
                Some(_) | None => {}
            }
            loop {
                let why = match tokio::time::timeout_at(deadline, self.ping(group)).await {
                    Ok(Ok(host)) => return Ok(host),
                    Ok(Err(error)) => error,
                    Err(_) => self.unreachable(group, &"none of its nodes answers"),
                };
                if Instant::now() + RETRY_PAUSE >= deadline {
                    return Err(why);
                }
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        }
        .boxed()
    }

    /// Returns the first of this node's shards that can probably authorize a caller by itself, or else the root.
    pub fn nearest(self) -> GroupId {
        let serves = |shards: Shards<'_>| {
            shards.is_ready() && shards.may_serve(CallScope::Group).is_ok() && !shards.may_be_deleted()
        };
        let found = self.node.process.replicas().into_iter().find(|replica| serves(replica.shards()));
        found.map_or(ROOT_GROUP, |replica| replica.group_id)
    }

    /// Returns when a host has stopped answering. A connection notices that only after several seconds.
    pub fn until_silent(self, group: GroupId, host: NodeId) -> BoxFuture<'n, ()> {
        async move {
            let timeout = self.node.process.config.timing.query_timeout();
            let mut missed = 0;
            while missed < MISSED_PINGS_MAX {
                if missed == 0 {
                    tokio::time::sleep(timeout).await;
                }
                let reply = self.send(host, group, Request::Ping, Instant::now() + timeout).await;
                missed = if reply.is_ok() { 0 } else { missed + 1 };
            }
        }
        .boxed()
    }

    /// Makes the next call look for another host.
    pub fn forget_host(self, group: GroupId) {
        self.reached().remove(&group);
    }

    /// Asks all hosts at once. Without one that is ready, any that answers can still serve stale reads and say what is wrong.
    pub(super) async fn ping(self, group: GroupId) -> Result<NodeId, ShardError> {
        let deadline = Instant::now() + self.node.process.config.timing.query_timeout();
        let hosts = self.node.process.directory().hosts(group).into_iter();
        let mut pings: FuturesUnordered<_> =
            hosts.map(|id| self.call_node(id, group, Request::Ping, deadline).map(move |reply| (id, reply))).collect();
        let mut found = Err(self.unreachable(group, &"none of its nodes answers"));
        while let Some((id, reply)) = pings.next().await {
            match reply {
                Ok(Reply::IsReady(true)) => {
                    self.reached().insert(group, (id, Instant::now()));
                    return Ok(id);
                }
                Ok(_) => found = found.or(Ok(id)),
                Err(_) => {}
            }
        }
        self.forget_host(group);
        found
    }

    /// Sends a request that may be repeated to any host of a shard, until one answers.
    pub(crate) fn call(
        self,
        group: GroupId,
        request: Request,
        deadline: Instant,
    ) -> BoxFuture<'n, Result<Reply, ShardError>> {
        async move {
            loop {
                let host = self.find_host(group, deadline).await?;
                match self.call_host(host, group, request.clone(), deadline).await {
                    Err(ShardError::Unreachable { .. }) if Instant::now() + RETRY_PAUSE < deadline => {
                        self.forget_host(group);
                        tokio::time::sleep(RETRY_PAUSE).await;
                    }
                    reply => return reply,
                }
            }
        }
        .boxed()
    }

    /// Like [`Self::call_node`], but gives up on a host that has fallen silent, while there is time to ask another.
    pub(super) async fn call_host(
        self,
        host: NodeId,
        group: GroupId,
        request: Request,
        deadline: Instant,
    ) -> Result<Reply, ShardError> {
        let called = self.call_node(host, group, request, deadline);
        if host == self.node.id() {
            return called.await;
        }
        tokio::select! {
            biased;
            reply = called => reply,
            () = self.until_silent(group, host) => Err(self.unreachable(group, &format!("node {host} has stopped answering"))),
        }
    }

    pub(super) fn call_node(
        self,
        to: NodeId,
        group: GroupId,
        request: Request,
        deadline: Instant,
    ) -> BoxFuture<'n, Result<Reply, ShardError>> {
        async move {
            let reply = if to == self.node.id() {
                self.handle(group, request, deadline).await
            } else {
                self.send(to, group, request, deadline).await?
            };
            if let Reply::Failed(error) = reply { Err(error) } else { Ok(reply) }
        }
        .boxed()
    }

    async fn send(self, to: NodeId, group: GroupId, request: Request, deadline: Instant) -> Result<Reply, ShardError> {
        let root = self.root()?;
        let directory = self.node.process.directory();
        let peer = directory.nodes.get(&to).ok_or_else(|| self.unreachable(group, &format!("node {to} is unknown")))?;
        let timeout = deadline.saturating_duration_since(Instant::now());
        let may_be_large = request.may_be_large();
        let working_time = timeout.saturating_sub((timeout / 10).min(REPLY_TIME_MAX));
        let message = codec::encode(&Message::Shard(group, request, working_time));
        let called = if may_be_large {
            root.group.enqueue(to, peer, Traffic::LargeWrites, message, timeout)
        } else {
            root.group.call(to, peer, message, timeout)
        };
        let answer = called.await.map_err(|error| self.unreachable(group, &error))?;
        if let Ok(Answer::Shard(reply)) = codec::decode(&answer) { Ok(reply) } else { Err(ShardError::UnexpectedReply) }
    }

    /// Returns whether this replica can probably serve a linearizable call.
    pub fn is_ready(self) -> bool {
        let node = self.node;
        (node.holds_lease() || (node.leader().is_some() && node.admin().is_in_contact())) && node.has_shard_state()
    }

    pub fn unreachable(self, group: GroupId, why: &impl Display) -> ShardError {
        let shard = self.node.process.directory().name_of(group).to_owned();
        ShardError::Unreachable { shard, why: why.to_string() }
    }

    pub(super) fn root(self) -> Result<Arc<Node>, ShardError> {
        self.node.process.root().ok_or_else(|| ShardError::failed(&"this node is stopping: try another node"))
    }

    fn reached(self) -> MutexGuard<'n, std::collections::BTreeMap<GroupId, (NodeId, Instant)>> {
        self.node.process.shards.reached.lock().expect("INVARIANT: nothing panics while holding it")
    }
}
