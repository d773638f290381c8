//! The read index: the index at which a linearizable read may be served.
//!
//! All reads waiting on one node share one request in flight. A read that arrives during a request waits for the next
//! one, because the current result may have been determined before the read arrived. On the leader, the request is a
//! Confirm round ([`crate::confirm`]); on other nodes it is a call to the leader.

use std::sync::Arc;
use std::time::Duration;

use portcullis_fault::Point;
use portcullis_model::NodeId;
use portcullis_storage::codec;
use tokio::sync::{mpsc, oneshot};

use crate::confirm::Confirmer;
use crate::peer::{ReadIndexAnswer, Request, Response};
use crate::types::{Peer, Raft};

/// The maximum number of reads waiting on one node.
const WAITING_MAX: usize = 65_536;

/// An error from obtaining a read index. Retrying is safe and may help.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    #[error("no leader is known: the cluster has lost its majority or an election is in progress")]
    NoLeader,
    /// This node has neither been initialised nor joined a cluster.
    #[error(
        "it belongs to no cluster yet: check that its data folder is the right one, start it with `--join`, or run `cluster \
         init` to create a cluster"
    )]
    NoCluster,
    #[error("the contacted node is not the leader")]
    NotLeader,
    /// The leader has not yet committed an entry in its own term.
    #[error("the leader has just been elected and has not committed yet")]
    LeaderTooNew,
    /// The leader did not reach a majority.
    #[error("the leader reached only {reached} voters, itself included")]
    NoQuorum {
        /// The number of voters that confirmed.
        reached: usize,
    },
    /// The leader has fallen silent so that another can be elected.
    #[error("the leader has not reached a majority of the voters, and is giving way to another")]
    GivingWay,
    /// The leader did not reply with an index.
    #[error("the leader did not confirm the read: {0}")]
    Unproven(String),
    /// The entry is not yet visible on this node, or does not exist.
    #[error("entry {index} was not visible here by the deadline; this node is at entry {shown}")]
    NotReached {
        /// The awaited index.
        index: u64,
        shown: u64,
    },
    /// This node has been out of contact for longer than a lease.
    #[error("it has not reached a leader with a majority for {silent_ms} ms: try another node")]
    CutOff {
        /// The time since the last contact.
        silent_ms: u128,
    },
    /// Too many reads are already waiting.
    #[error("{WAITING_MAX} reads are already waiting on this node")]
    Overloaded,
    #[error("the node is stopping")]
    Stopped,
    /// The caller's deadline expired.
    #[error("the deadline expired before a leader could be confirmed; last error: {0}")]
    DeadlineExceeded(Box<ReadError>),
}

type Waiter = oneshot::Sender<Result<u64, ReadError>>;

/// The queue of reads that wait for a read index on this node.
pub(crate) struct ReadIndex {
    waiting: mpsc::Sender<Waiter>,
}

impl ReadIndex {
    /// Starts the task that requests read indexes. It ends when the returned value is dropped.
    pub(crate) fn start(confirmer: Arc<Confirmer>, timeout: Duration) -> Self {
        let (waiting, mut arrivals) = mpsc::channel::<Waiter>(WAITING_MAX);
        tokio::spawn(async move {
            let mut waiters = Vec::new();
            while arrivals.recv_many(&mut waiters, WAITING_MAX).await > 0 {
                // Let reads that have arrived but are not yet queued join this batch instead of waiting for the next.
                tokio::task::yield_now().await;
                while waiters.len() < WAITING_MAX
                    && let Ok(waiter) = arrivals.try_recv()
                {
                    waiters.push(waiter);
                }
                let answer = ask(&confirmer, timeout).await;
                if answer.is_ok() {
                    confirmer.leases.contact.record();
                }
                for waiter in waiters.drain(..) {
                    // The read may have stopped waiting.
                    let _ = waiter.send(answer.clone());
                }
            }
        });
        Self { waiting }
    }

    /// Waits for the result of the next read index request.
    pub(crate) async fn get(&self) -> Result<u64, ReadError> {
        let (waiter, answer) = oneshot::channel();
        self.waiting.try_send(waiter).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => ReadError::Overloaded,
            mpsc::error::TrySendError::Closed(_) => ReadError::Stopped,
        })?;
        answer.await.map_err(|_| ReadError::Stopped)?
    }
}

async fn ask(confirmer: &Confirmer, timeout: Duration) -> Result<u64, ReadError> {
    let (leader, peer) = leader(confirmer).ok_or(ReadError::NoLeader)?;
    if leader == confirmer.me {
        return confirmer.read_index(timeout).await;
    }
    let message = codec::encode(&Request::ReadIndex);
    confirmer.leases.points.pass(Point::TransportReadIndexBeforeSend);
    let answer = confirmer.transport.call(NodeId(leader), &peer.peer, message, timeout).await;
    let answer = answer.map_err(|error| ReadError::Unproven(error.to_string()))?;
    match codec::decode(&answer) {
        Ok(Response::ReadIndex(ReadIndexAnswer::Index(index))) => Ok(index),
        Ok(Response::ReadIndex(ReadIndexAnswer::Unproven(why))) => Err(ReadError::Unproven(why)),
        Ok(_) => Err(ReadError::Unproven("unexpected reply type".to_owned())),
        Err(error) => Err(ReadError::Unproven(error.to_string())),
    }
}

/// Waits until the presumed leader is a node other than `than`, or consensus has stopped.
pub(crate) async fn until_other_leader(raft: Raft, than: u64) {
    use openraft::async_runtime::watch::WatchReceiver;
    let mut metrics = raft.server_metrics();
    loop {
        let leader = metrics.borrow_watched().current_leader;
        if leader.is_some_and(|leader| leader != than) || metrics.changed().await.is_err() {
            return;
        }
    }
}

/// Returns the presumed leader and its address. This is a hint, not proof of leadership.
pub(crate) fn leader(confirmer: &Confirmer) -> Option<(u64, Peer)> {
    let metrics = confirmer.raft.server_metrics();
    let metrics = openraft::async_runtime::watch::WatchReceiver::borrow_watched(&metrics).clone();
    let leader = metrics.current_leader?;
    let peer = metrics.membership_config.get_node(&leader)?.clone();
    Some((leader, peer))
}
