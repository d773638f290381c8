//! The activation and expiry scheduler for grants, relationships, locks and access reviews. The leader reads the due
//! items from the state and proposes them, so no timer can be lost.

use std::sync::Arc;
use std::time::Duration;

use portcullis_consensus::{Ack, ProposeError};
use portcullis_machine::command::{DueRelationship, ExpireGrants, ExpireLocks, ExpireRelationships, StartGrants};
use portcullis_machine::elevation::{Elevation, ExpireRequests};
use portcullis_machine::{Command, Envelope, Stamp};
use portcullis_model::{Actor, Clock, Subject, TenantId, Verified};

use crate::node::Node;

/// How often the leader polls for due items.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// How early an expiry is proposed, in milliseconds, so that it is visible in time.
const LEAD_MS: u64 = 300;
/// The maximum number of activations or expiries per command.
const BATCH_MAX: usize = 1_000;
/// The maximum number of access reviews completed per poll, because each may revoke thousands of grants.
const REVIEWS_MAX: usize = 10;

/// Proposes due items while this node leads. Ends when the node is dropped.
pub(crate) async fn run_scheduler(node: std::sync::Weak<Node>) {
    let mut looks = tokio::time::interval(LOOK_EVERY);
    looks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        looks.tick().await;
        let Some(node) = node.upgrade() else { return };
        if node.leader() == Some(node.id()) {
            propose_due(&node).await;
        }
    }
}

async fn propose_due(node: &Arc<Node>) {
    let clock = node.reached_clock();
    let due = match node.reader.due(clock.earliest(), node.ending_clock().latest().plus_ms(LEAD_MS), BATCH_MAX) {
        Ok(due) => due,
        Err(error) => {
            tracing::error!(%error, "cannot read the due activations and expiries");
            return;
        }
    };
    if !due.ends.is_empty() {
        propose(node, clock, Command::ExpireGrants(ExpireGrants { due: due.ends })).await;
    }
    let due_now: Vec<DueRelationship> = due.relationships.into_iter().filter(|due| !waits(node, due, clock)).collect();
    if !due_now.is_empty() {
        let command = ExpireRelationships { due: due_now };
        propose(node, clock, Command::ExpireRelationships(command)).await;
    }
    if !due.requests.is_empty() {
        let step = Elevation::ExpireRequests(ExpireRequests { due: due.requests });
        propose(node, clock, Command::Elevate(step)).await;
    }
    for review in due.access_reviews.into_iter().take(REVIEWS_MAX) {
        propose(node, clock, Command::Elevate(Elevation::CompleteReview(review))).await;
    }
    if !due.starts.is_empty() {
        propose(node, clock, Command::StartGrants(StartGrants { due: due.starts })).await;
    }
    if !due.locks.is_empty() {
        propose(node, clock, Command::ExpireLocks(ExpireLocks { due: due.locks })).await;
    }
}

/// Returns whether a relationship restricts access and has not certainly expired yet. The state machine would ignore
/// its expiry.
fn waits(node: &Node, due: &DueRelationship, clock: Clock) -> bool {
    let view = node.reader.view();
    let takes_away = view.resident.tenant(&due.tenant).is_some_and(|tenant| tenant.takes_away(&due.relationship));
    takes_away && clock.earliest() < due.expires
}

/// Proposes an internal command and returns whether it was applied.
pub(crate) async fn propose(node: &Arc<Node>, clock: Clock, command: Command) -> bool {
    let Ok(Some(version)) = node.version_to_propose() else { return false };
    let caller: Subject = format!("node:{}", node.id()).parse().expect("INVARIANT: a node id is a subject");
    let envelope = Envelope {
        version,
        tenant: TenantId::system(),
        actor: Actor { caller, on_behalf_of: None, verified: Verified::Internal },
        reason: None,
        idempotency: None,
        preconditions: Vec::new(),
        stamp: Stamp::from(clock),
        salt: node.entropy.bytes(),
        command,
    };
    match node.group.propose(&envelope, Ack::Everywhere, None).await {
        Ok(proposed) => {
            if let Err(refusal) = &proposed.reply.result {
                tracing::error!(%refusal, "the state machine refused an internal command of the leader");
            }
            proposed.reply.result.is_ok()
        }
        // The next leader will find the same items due.
        Err(ProposeError::NotLeader { .. } | ProposeError::Unknown | ProposeError::Stopped) => false,
    }
}
