//! Keeps every node's directory current.
//!
//! A member of the root reads it from its own replica. The root's leader sends it to the other nodes when it changes, which
//! also tells a new node where the root is, and again to a node that has lost it. They ask for it besides, and so learn that they
//! were removed.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::{Duration, SystemTime};

use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use portcullis_consensus::{NodeRole, NodeStatus, Part, decode_members};
use portcullis_model::{NodeId, Revision};
use portcullis_storage::ROOT_GROUP;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::{CallScope, Directory, Reply, Request, ShardError};
use crate::facets::Shards;
use crate::node::Node;

const CHECK_EVERY: Duration = Duration::from_millis(500);
const ASK_EVERY: Duration = Duration::from_secs(5);
/// How many nodes a node calls each time that it does not reach the root.
const PINGED_MAX: usize = 5;
const SEND_TIMEOUT: Duration = Duration::from_secs(10);
/// The difference from the root's time up to which a node's own clock is good enough to issue its certificates.
const CLOCK_DIFFERENCE_MS_MAX: u64 = 60_000;

/// The leader's last attempt to send the directory to a node.
struct Delivery {
    revision: Revision,
    begun: Instant,
    /// `None` once the node has taken it.
    attempt: Option<JoinHandle<bool>>,
}

/// Runs on the replica of the root until it is dropped.
pub(crate) async fn follow_directory(node: Weak<Node>) {
    let mut deliveries = BTreeMap::new();
    let mut ask_at = Instant::now();
    let mut turns = 0..;
    loop {
        let Some(node) = node.upgrade() else { return };
        let shards = node.shards();
        if let Err(error) = shards.read_directory().await
            && !matches!(error, ShardError::Unreachable { .. })
        {
            tracing::warn!(%error, "cannot read the directory of shards");
        }
        if node.process.directory().revision > Revision::default()
            && let Err(error) = shards.reconcile().await
            && error.is_panic()
        {
            std::panic::resume_unwind(error.into_panic());
        }
        if node.is_outside() && Instant::now() >= ask_at {
            ask_at = Instant::now() + ASK_EVERY;
            let node = Arc::clone(&node);
            let turn = turns.next().unwrap_or_default();
            tokio::spawn(async move {
                let shards = node.shards();
                if shards.refresh(Instant::now() + ASK_EVERY / 5).await.is_err() {
                    futures::join!(shards.ping_others(turn, ask_at), shards.refresh(ask_at).map(drop));
                }
            });
        }
        if node.process.is_sharded() && !node.is_outside() && !shards.is_ready() && Instant::now() >= ask_at {
            ask_at = Instant::now() + ASK_EVERY;
            let node = Arc::clone(&node);
            let turn = turns.next().unwrap_or_default();
            tokio::spawn(async move { node.shards().ping_others(turn, ask_at).await });
        }
        // A recovered root still needs the directories that the other nodes have.
        if node.process.is_sharded() && node.leader() == Some(node.id()) && shards.may_serve(CallScope::Group).is_ok() {
            deliver(&node, &mut deliveries);
        } else {
            deliveries.clear();
        }
        drop(node);
        tokio::time::sleep(CHECK_EVERY).await;
    }
}

fn deliver(node: &Arc<Node>, deliveries: &mut BTreeMap<NodeId, Delivery>) {
    let directory = node.process.directory();
    deliveries.retain(|id, _| directory.nodes.contains_key(id));
    for (id, _) in directory.outside() {
        let mut was_taken = false;
        if let Some(delivery) = deliveries.get_mut(&id) {
            let has_arrived = match delivery.attempt.take_if(|attempt| attempt.is_finished()) {
                Some(attempt) => matches!(attempt.now_or_never(), Some(Ok(true))),
                None if delivery.attempt.is_some() => continue,
                None => true,
            };
            was_taken = has_arrived && delivery.revision == directory.revision;
            if was_taken && delivery.begun.elapsed() < ASK_EVERY {
                continue;
            }
        }
        let node = Arc::clone(node);
        let begun = Instant::now();
        let attempt = tokio::spawn(async move {
            let shards = node.shards();
            let deadline = begun + SEND_TIMEOUT;
            // A node outside the root answers for the root only if it has lost its directory. It then knows nobody to ask.
            if was_taken && shards.call_node(id, ROOT_GROUP, Request::Ping, deadline).await.is_err() {
                return true;
            }
            shards.send_directory(&[id], deadline).await.is_ok()
        });
        deliveries.insert(id, Delivery { revision: directory.revision, begun, attempt: Some(attempt) });
    }
}

impl<'n> Shards<'n> {
    /// Makes the directory include every change that was acknowledged before the call.
    pub fn refresh(self, deadline: Instant) -> BoxFuture<'n, Result<(), ShardError>> {
        async move {
            let root = self.root()?;
            if !root.is_outside() {
                let fresh = root.reads().prove_applied(Part::Directory, deadline).await;
                fresh.map_err(|error| root.shards().unreachable(ROOT_GROUP, &error))?;
                return root.shards().read_directory().await;
            }
            let known = root.process.directory().revision;
            let Reply::Directory(directory, time) = self.call(ROOT_GROUP, Request::Follow(known), deadline).await?
            else {
                return Err(ShardError::UnexpectedReply);
            };
            let own = root.process.clock.wall();
            let agrees = time.is_some_and(|time| time.0.abs_diff(own.0) <= CLOCK_DIFFERENCE_MS_MAX);
            root.process.shards.agrees_with_root.store(agrees, Ordering::Release);
            match directory {
                Some(directory) => self.adopt(*directory).await.map_err(|error| ShardError::failed(&error)),
                None => Ok(()),
            }
        }
        .boxed()
    }

    /// Reads the directory from this replica of the root, if it may have changed. Succeeds only if the directory has everything in
    /// this replica's state.
    ///
    /// INVARIANT: the members and the revision come from one snapshot. Other nodes ask only for higher revisions, so they would keep a
    /// directory whose members are older than its revision.
    pub(crate) async fn read_directory(self) -> Result<(), ShardError> {
        let node = self.node;
        let read_at = || node.process.shards.read_at.lock().expect("INVARIANT: nothing panics while holding it");
        let Some(head) = node.reader.shard_head().map_err(|error| ShardError::failed(&error))? else { return Ok(()) };
        let present = node.reader.present().map_err(|error| ShardError::failed(&error))?;
        let membership = present.membership().map_err(|error| ShardError::failed(&error))?;
        let members = decode_members(membership.as_deref()).map_err(|error| ShardError::failed(&error))?;
        let source = Some((head, membership));
        if *read_at() == source || present.revision() < node.process.directory().revision {
            return Ok(());
        }
        // Most changes of `system` concern only its callers. A new revision would make the root send all tenants to every node.
        let last = read_at().clone().filter(|(_, last)| source.as_ref().is_some_and(|(_, now)| last == now));
        if let Some((since, _)) = last
            && present.has_same_listing(since).map_err(|error| ShardError::failed(&error))?
        {
            *read_at() = source;
            return Ok(());
        }
        let listing = present.listing().map_err(|error| ShardError::failed(&error))?;
        // A new member replays entries from before it joined, and would take itself for a node outside the root. A restored member
        // has no address until it has elected itself.
        if members.get(&node.id()).is_none_or(|own| own.peer.is_empty()) && !listing.retired.contains(&node.id()) {
            return Err(self.unreachable(ROOT_GROUP, &format!("node {} is still catching up", node.id())));
        }
        let directory = Directory::new(node.cluster(), present.revision(), listing, members);
        self.adopt(directory).await.map_err(|error| ShardError::failed(&error))?;
        *read_at() = source;
        Ok(())
    }

    /// Calls a few nodes outside the root. A former member of a recovered group may know only former members of the root, and any
    /// other node tells it to stop.
    async fn ping_others(self, turn: usize, deadline: Instant) {
        let directory = self.node.process.directory();
        let others: Vec<NodeId> = directory.outside().map(|(id, _)| id).filter(|id| *id != self.node.id()).collect();
        let chosen =
            others.iter().cycle().skip(turn * PINGED_MAX % others.len().max(1)).take(PINGED_MAX.min(others.len()));
        join_all(chosen.map(|id| self.call_node(*id, ROOT_GROUP, Request::Ping, deadline))).await;
    }

    /// Gives nodes this node's directory, and returns when they have started the replicas that it assigns to them.
    pub fn send_directory(self, nodes: &[NodeId], deadline: Instant) -> BoxFuture<'n, Result<(), ShardError>> {
        let directory = self.node.process.directory();
        let send = |id: &NodeId| {
            self.call_node(*id, ROOT_GROUP, Request::Adopt(Directory::clone(&directory).into()), deadline)
        };
        join_all(nodes.iter().map(send))
            .map(|replies| replies.into_iter().try_for_each(|reply| reply.map(drop)))
            .boxed()
    }

    /// Returns the nodes outside the root, as the root would see them if they were its learners.
    pub(crate) fn outside_nodes(self) -> Vec<NodeStatus> {
        let directory = self.node.process.directory();
        let status = |(id, peer): (NodeId, &_)| NodeStatus {
            id,
            peer: Clone::clone(peer),
            role: NodeRole::Learner,
            matched: None,
        };
        directory.outside().map(status).collect()
    }

    /// Returns a time that is confirmed for a node outside the root: by one of its shards, or else by the root.
    pub(crate) fn time_outside(self) -> Option<SystemTime> {
        let process = &self.node.process;
        process.replicas().iter().find_map(|replica| replica.confirmed_time()).or_else(|| {
            let since_epoch = Duration::from_millis(u64::try_from(process.clock.wall().0).ok()?);
            process.shards.agrees_with_root.load(Ordering::Acquire).then(|| SystemTime::UNIX_EPOCH + since_epoch)
        })
    }
}
