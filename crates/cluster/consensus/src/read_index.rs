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
use crate::error::{ReadError, WAITING_MAX};
use crate::peer::{ReadIndexAnswer, Request, Response};
use crate::types::Peer;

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

/// Returns the presumed leader and its address. This is a hint, not proof of leadership.
pub(crate) fn leader(confirmer: &Confirmer) -> Option<(u64, Peer)> {
    let metrics = confirmer.leadership.borrow();
    let leader = metrics.current_leader?;
    let peer = metrics.membership_config.get_node(&leader)?.clone();
    Some((leader, peer))
}
