//! The activation and expiry scheduler for grants, relationships, locks and access reviews. The leader reads the due
//! items from the state and proposes them, so no timer can be lost.

mod failing;

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use portcullis_consensus::{Ack, ProposeError};
use portcullis_machine::command::{
    DueEnd, DueRelationship, DueStart, ExpireGrants, ExpireLocks, ExpireRelationships, StartGrants,
};
use portcullis_machine::elevation::{Elevation, ExpireRequests};
use portcullis_machine::{Command, Envelope, Refusal, Stamp, shard};
use portcullis_model::{Actor, Clock, Grant, GrantConstraints, Revision, Subject, TenantId, Timestamp, Verified};
use tokio::time::Instant;

use crate::node::Node;
use failing::{Failing, Proposal};

/// How often the leader polls for due items.
const POLL_EVERY: Duration = Duration::from_millis(100);
/// How early an expiry is proposed at most, in milliseconds. Safety does not depend on it: a check of a grant that may have ended
/// waits until the expiry is visible. The lead avoids that wait.
const LEAD_MS: u64 = 300;
/// The divisor that limits the lead to a share of a short grant's lifetime.
const LEAD_SHARE: u64 = 20;
/// The shortest time between two polls, which batches the expiries of grants that end close together.
const POLL_GAP_MIN: Duration = Duration::from_millis(10);
/// The maximum number of activations or expiries per command.
const BATCH_MAX: usize = 1_000;
/// The maximum number of access reviews completed per poll, because each may revoke thousands of grants.
const REVIEWS_MAX: usize = 10;

/// Proposes due items while this node leads. Ends when the node is dropped.
pub(crate) async fn run_scheduler(node: std::sync::Weak<Node>) {
    let mut failing = Failing::default();
    loop {
        let begun = Instant::now();
        let Some(node) = node.upgrade() else { return };
        let wait = if node.leader() == Some(node.id()) { propose_due(&node, &mut failing).await } else { POLL_EVERY };
        drop(node);
        tokio::time::sleep_until(begun + wait).await;
    }
}

impl Node {
    /// Estimates for how many milliseconds from now checks will allow a grant. Returns `None` if it has no end.
    pub fn usable_ms(&self, grant: &Grant, terms: Option<&GrantConstraints>) -> Option<u64> {
        Some(usable_ms(grant, expires_at(grant, terms)?, self.wall()))
    }
}

fn usable_ms(grant: &Grant, expires: Timestamp, clock: Clock) -> u64 {
    // A grant starts when even the earliest possible time has reached its start, and ends when the latest reaches its end.
    let first = grant.window.start.map_or(clock.reading, |start| start.plus_ms(clock.error_ms).max(clock.reading));
    u64::try_from(expires.minus_ms(clock.error_ms).0 - first.0).unwrap_or(0)
}

/// Returns the time from which the expiry of a grant is proposed.
fn expires_at(grant: &Grant, terms: Option<&GrantConstraints>) -> Option<Timestamp> {
    let end = grant.window.end?;
    let begins = grant.window.start.unwrap_or(grant.granted_at).max(grant.granted_at);
    let lifetime_ms = u64::try_from(end.0 - begins.0).unwrap_or(0);
    let keep_alive_ms = terms.and_then(|terms| terms.keep_alive_ms).map_or(u64::MAX, std::num::NonZeroU64::get);
    Some(end.minus_ms(LEAD_MS.min(lifetime_ms.min(keep_alive_ms) / LEAD_SHARE)))
}

/// Removes the grants whose lead is shorter than their remaining time, and returns when to poll again. A grant that cannot be read
/// expires now.
fn defer_short_grants(node: &Node, ends: &mut Vec<DueEnd>, latest: Timestamp) -> Duration {
    let mut wait = POLL_EVERY;
    if ends.is_empty() {
        return wait;
    }
    let Ok(present) = node.reader.present() else { return wait };
    ends.retain(|due| {
        let grant = present.grant(&due.tenant, &due.id).ok().flatten();
        let terms = present.terms(&due.tenant, &due.id).ok().flatten();
        let Some(at) = grant.and_then(|grant| expires_at(&grant, terms.as_ref())).filter(|at| *at > latest) else {
            return true;
        };
        wait = wait.min(Duration::from_millis(at.0.abs_diff(latest.0)));
        false
    });
    wait.max(POLL_GAP_MIN)
}

/// Proposes the due items, and returns the time from the start of this poll to the next.
async fn propose_due(node: &Arc<Node>, failing: &mut Failing) -> Duration {
    let clock = node.reached_clock();
    let latest = node.ending_clock().latest();
    let mut due = match node.reader.due(clock.earliest(), latest.plus_ms(LEAD_MS), BATCH_MAX + failing.count()) {
        Ok(due) => due,
        Err(error) => {
            tracing::error!(%error, "cannot read the due activations and expiries");
            return POLL_EVERY;
        }
    };
    let wait = defer_short_grants(node, &mut due.ends, latest);
    let send = |command| try_propose(node, clock, command).boxed();
    failing
        .propose(by_tenant(due.ends, |due| &due.tenant), |due| send(Command::ExpireGrants(ExpireGrants { due })))
        .await;
    due.relationships.retain(|due| !waits(node, due, clock));
    failing
        .propose(by_tenant(due.relationships, |due| &due.tenant), |due| {
            send(Command::ExpireRelationships(ExpireRelationships { due }))
        })
        .await;
    failing
        .propose(by_tenant(due.requests, |due| &due.tenant), |due| {
            send(Command::Elevate(Elevation::ExpireRequests(ExpireRequests { due })))
        })
        .await;
    failing.leave_out(&mut due.access_reviews);
    for review in due.access_reviews.into_iter().take(REVIEWS_MAX) {
        failing
            .propose(vec![vec![&review]], |_| send(Command::Elevate(Elevation::CompleteReview(review.clone()))))
            .await;
    }
    if !node.is_root() {
        leave_out_copied(node, &mut due.starts, clock);
    }
    failing
        .propose(by_tenant(due.starts, |due| &due.tenant), |due| send(Command::StartGrants(StartGrants { due })))
        .await;
    failing
        .propose(by_tenant(due.locks, |due| &due.tenant), |due| send(Command::ExpireLocks(ExpireLocks { due })))
        .await;
    match node.reader.has_stale_dues() {
        // One slice for each poll leaves most of the time to other commands. A failed one is repeated.
        Ok(true) => {
            send(Command::ExpireRelationships(ExpireRelationships { due: Vec::new() })).await;
        }
        Ok(false) => {}
        Err(error) => tracing::error!(%error, "cannot read the expirations of deleted tenants"),
    }
    wait
}

/// Splits items by their tenant. A command that mixed tenants would make each of them wait for the slow commands of the others.
pub(crate) fn by_tenant<T>(items: impl IntoIterator<Item = T>, tenant: impl Fn(&T) -> &TenantId) -> Vec<Vec<T>> {
    let mut batches = std::collections::BTreeMap::<TenantId, Vec<T>>::new();
    for item in items {
        batches.entry(tenant(&item).clone()).or_default().push(item);
    }
    batches.into_values().collect()
}

/// Only the root starts the grants of `system`, because it may have revoked one that this copy still holds. While the root is
/// unreachable they stay due, and must not crowd out the starts in tenants.
fn leave_out_copied(node: &Node, starts: &mut Vec<DueStart>, clock: Clock) {
    let mut max = BATCH_MAX;
    loop {
        let is_all = starts.len() < max;
        starts.retain(|due| due.tenant != TenantId::system());
        if is_all || !starts.is_empty() {
            return starts.truncate(BATCH_MAX);
        }
        max *= 2;
        *starts = node.reader.due(clock.earliest(), Timestamp(0), max).map_or_default(|due| due.starts);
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
    try_propose(node, clock, command).await == Proposal::Applied
}

/// Proposes an internal command in a tenant, and returns its revision if it was applied.
pub(crate) async fn propose_in(node: &Node, tenant: TenantId, command: Command) -> Option<Revision> {
    submit(node, node.reached_clock(), tenant, command).await.ok()
}

async fn try_propose(node: &Node, clock: Clock, command: Command) -> Proposal {
    submit(node, clock, TenantId::system(), command).await.map_or_else(|failure| failure, |_| Proposal::Applied)
}

async fn submit(node: &Node, clock: Clock, tenant: TenantId, command: Command) -> Result<Revision, Proposal> {
    let Ok(Some(version)) = node.version_to_propose(&command) else { return Err(Proposal::Interrupted) };
    let caller: Subject = format!("node:{}", node.id()).parse().expect("INVARIANT: a node id is a subject");
    let envelope = Envelope {
        version,
        tenant,
        actor: Actor { caller, on_behalf_of: None, verified: Verified::Internal },
        reason: None,
        idempotency: None,
        preconditions: Vec::new(),
        stamp: Stamp::from(clock),
        salt: node.process.entropy.bytes(),
        metadata: None,
        command,
    };
    match node.group.propose(&envelope, Ack::Everywhere, None).await {
        Ok(proposed) => match &proposed.reply.result {
            Ok(_) => Ok(proposed.reply.revision),
            // A fence came first. The next proposal leaves that tenant out.
            Err(Refusal::Shard(shard::Refusal::Moving(_))) => Err(Proposal::Interrupted),
            // Another leader has continued the copy, or a move has ended.
            Err(Refusal::Shard(shard::Refusal::CopyOutOfStep) | Refusal::TenantMissing(_)) => Err(Proposal::Refused),
            Err(refusal) => {
                tracing::error!(%refusal, "the state machine refused an internal command of the leader");
                Err(Proposal::Refused)
            }
        },
        Err(
            ProposeError::NotLeader { .. } | ProposeError::Unknown | ProposeError::Stopped | ProposeError::Outdated,
        ) => Err(Proposal::Interrupted),
    }
}

#[cfg(test)]
mod tests {
    use portcullis_model::{GrantState, Revision, Window};

    use super::*;

    #[test]
    fn the_usable_window_loses_twice_the_clock_error_and_a_share_of_the_lifetime() {
        for (error_ms, start, duration_ms, expected) in [
            (250, None, 500, 0),
            (250, None, 1_000, 463),
            (10, None, 500, 456),
            (250, None, 60_000, 59_200),
            (250, Some(Timestamp(5_000)), 1_000, 450),
        ] {
            let clock = Clock { reading: Timestamp(0), error_ms };
            let subject: Subject = "user:a".parse().unwrap();
            let grant = Grant {
                id: "g".parse().unwrap(),
                subject: subject.clone(),
                role: "r".parse().unwrap(),
                scope: "doc:a".parse().unwrap(),
                window: Window { start, end: Some(start.unwrap_or(clock.earliest()).plus_ms(duration_ms)) },
                reason: None,
                granted_by: Actor { caller: subject, on_behalf_of: None, verified: Verified::Assumed },
                granted_at: clock.reading,
                created: Revision(1),
                modified: Revision(1),
                state: GrantState::Active,
            };
            assert_eq!(usable_ms(&grant, expires_at(&grant, None).unwrap(), clock), expected, "{duration_ms} ms");
        }
    }
}
