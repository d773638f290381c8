//! The vote, the leader and the members as this node sees them. They are hints, never proof of leadership.

use openraft::async_runtime::watch::WatchReceiver;
use openraft::metrics::RaftServerMetrics;
use tokio::sync::watch;

use crate::state_machine::Raft;
use crate::types::Types;

/// A channel that closes when consensus ends.
pub(crate) type Leadership = watch::Receiver<RaftServerMetrics<Types>>;

/// Returns openraft's server metrics without the time of the last contact, which would wake every waiter with each append.
pub(crate) fn follow(raft: &Raft) -> Leadership {
    let mut metrics = raft.server_metrics();
    let (sender, leadership) = watch::channel(metrics.borrow_watched().clone());
    tokio::spawn(async move {
        while metrics.changed().await.is_ok() {
            let mut new = metrics.borrow_watched().clone();
            new.last_leader_contact = None;
            if *sender.borrow() != new {
                sender.send_replace(new);
            }
        }
    });
    leadership
}
