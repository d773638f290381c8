//! Background tasks that renew leases, confirm leadership, and recheck commits that wait for a lease to expire. Timers
//! only trigger a check; its result always depends on the clocks as read at that moment.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use openraft::ServerState;
use portcullis_model::NodeId;

use super::{Leases, Members, commit};
use crate::confirm::Confirmer;
use crate::leadership::Leadership;
use crate::types::Peer;

/// How often the leader checks whether the sessions that block a commit have expired.
const POLL_EVERY: Duration = Duration::from_millis(5);
/// How often the clocks are compared with each other.
const COMPARE_CLOCKS_EVERY: Duration = Duration::from_millis(100);
/// How often missing connections to other members are opened.
const CONNECT_EVERY: Duration = Duration::from_secs(2);
/// How often a waiting task checks that the group still exists.
const ALIVE_EVERY: Duration = Duration::from_secs(1);

/// Starts the background tasks. They end with the group.
pub(crate) fn start(leases: &Arc<Leases>, confirmer: &Arc<Confirmer>, round_timeout: Duration) {
    let leadership = confirmer.leadership.clone();
    tokio::spawn(commit::forward(leases.inferred_commit.subscribe(), leadership.clone(), Arc::downgrade(confirmer)));
    tokio::spawn(follow_leadership(Arc::downgrade(leases), leadership, Arc::downgrade(confirmer), round_timeout));
    tokio::spawn(renew(Arc::downgrade(leases)));
    tokio::spawn(prove(Arc::downgrade(leases), Arc::downgrade(confirmer), round_timeout));
    tokio::spawn(declare_late(Arc::downgrade(leases)));
    tokio::spawn(watch_clocks(Arc::downgrade(leases)));
    tokio::spawn(stay_connected(Arc::downgrade(leases)));
}

/// Tracks changes of leadership and membership.
async fn follow_leadership(
    leases: Weak<Leases>,
    mut leadership: Leadership,
    confirmer: Weak<Confirmer>,
    round_timeout: Duration,
) {
    loop {
        // Cloned so that the channel's lock is released at once.
        let seen = leadership.borrow().clone();
        // The strong reference ends before the wait below, or this task would keep the leases alive.
        {
            let Some(leases) = leases.upgrade() else { return };
            let membership = seen.membership_config.membership();
            let peers: BTreeMap<u64, Peer> = membership.nodes().map(|(id, peer)| (*id, peer.clone())).collect();
            // Must precede `lead`, whose fence takes the possible lease holders from these members (R8).
            leases.met(Members { leader: seen.current_leader, peers });
            let voters: Vec<BTreeSet<u64>> = membership.get_joint_config().clone();
            let leads = seen.state == ServerState::Leader && seen.current_leader == Some(leases.me);
            if leads && leases.lead(seen.vote.leader_id.term, &voters) {
                // No lease can be granted until a round completes (R2), so the first does not wait for the timer.
                spawn_round(&confirmer, round_timeout);
            }
            if !leads {
                leases.step_down();
            }
        }
        if leadership.changed().await.is_err() {
            return;
        }
    }
}

/// Requests a lease periodically, often enough to tolerate a lost request.
async fn renew(leases: Weak<Leases>) {
    loop {
        let Some(strong) = leases.upgrade() else { return };
        strong.ask();
        let every = strong.core().configuration.parameters().renewal();
        // Two tasks that held the leases while they wait would keep each other alive for ever.
        let ask_now = Arc::clone(&strong.ask_now);
        drop(strong);
        let _ = tokio::time::timeout(every, ask_now.notified()).await;
    }
}

/// Periodically checks that this node's clocks agree.
async fn watch_clocks(leases: Weak<Leases>) {
    while let Some(leases) = leases.upgrade() {
        leases.check_clocks();
        drop(leases);
        tokio::time::sleep(COMPARE_CLOCKS_EVERY).await;
    }
}

/// Keeps connections to all members open. On a long link, the handshakes alone would take a vote past its deadline.
async fn stay_connected(leases: Weak<Leases>) {
    while let Some(leases) = leases.upgrade() {
        for (id, peer) in leases.members.load().peers.iter().filter(|(id, _)| **id != leases.me) {
            leases.transport.connect(NodeId(*id), &peer.peer);
        }
        drop(leases);
        tokio::time::sleep(CONNECT_EVERY).await;
    }
}

/// Periodically confirms leadership while this node is the leader.
async fn prove(leases: Weak<Leases>, confirmer: Weak<Confirmer>, round_timeout: Duration) {
    loop {
        let every = {
            let Some(leases) = leases.upgrade() else { return };
            let core = leases.core();
            if core.leader.is_some() {
                // A round may take longer than the interval between rounds.
                spawn_round(&confirmer, round_timeout);
            }
            core.configuration.parameters().renewal()
        };
        tokio::time::sleep(every).await;
    }
}

fn spawn_round(confirmer: &Weak<Confirmer>, timeout: Duration) {
    let Some(confirmer) = confirmer.upgrade() else { return };
    tokio::spawn(async move {
        if let Err(error) = confirmer.prove(timeout).await {
            tracing::debug!(%error, "a leadership confirmation round failed");
        }
    });
}

/// Retries declaring committed entries visible until it succeeds, and logs the holders that block them.
async fn declare_late(leases: Weak<Leases>) {
    let mut answer = None;
    loop {
        let Some(stalled) = leases.upgrade().map(|leases| Arc::clone(&leases.stalled)) else { return };
        if tokio::time::timeout(ALIVE_EVERY, stalled.notified()).await.is_err() {
            continue;
        }
        // `declare` notifies again while it is blocked, so without this pause the loop would spin.
        tokio::time::sleep(POLL_EVERY).await;
        let Some(leases) = leases.upgrade() else { return };
        answer = leases.declare_or_log(answer);
    }
}
