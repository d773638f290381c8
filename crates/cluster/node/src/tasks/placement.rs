//! Leader placement and learner promotion checks.
//!
//! The leader preference is a replicated list of regions. A leader outside the best region probes the voters of better
//! regions, and hands over to the best one that has stayed healthy. A handover pauses writes, so it waits longer each
//! time that leadership has come back from the same voter.

mod policy;

use std::sync::Weak;
use std::time::Duration;

use futures::future::join_all;
use portcullis_consensus::{NodeRole, NodeStatus, Timing};
use portcullis_machine::command::ConfigureLeases;
use portcullis_model::{NodeId, Region};
use tokio::time::Instant;

use crate::admin::administer::LEADER_PAUSE;
use crate::facets::Admin;
use crate::internal::Message;
use crate::node::Node;
use crate::read::list::{Listed, Source};
use crate::read::view::ViewError;
use crate::write::propose::WriteError;
pub(crate) use policy::rank;
use policy::{Candidate, Policy};

/// How often the leader probes the voters of better regions.
const PROBE_EVERY: Duration = Duration::from_secs(1);
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(3);
/// How far the clock of a candidate may be from the leader's. A leader whose clock is 2 s off hands over again.
const CLOCK_DIFFERENCE_MS_MAX: u64 = 1_500;
/// How long `promote` waits for a learner that has just joined. A client gives an attempt 2.5 s by default.
const CATCH_UP_TIMEOUT: Duration = Duration::from_millis(1_800);
/// Long enough to bridge an election at wide-area timing.
const WIDE_AREA_LEASE_LENGTH: Duration = Duration::from_secs(5);
const WIDE_AREA_LEASE_RENEWAL: Duration = Duration::from_millis(250);

#[derive(Debug, thiserror::Error)]
pub(crate) enum PromotionError {
    #[error(
        "node {id} has less free disk space than its reserve, so as a voter it would block all grants: \
         free some space before promoting it"
    )]
    LowDisk { id: NodeId },
    #[error("node {id} is behind the leader (missing entries: {behind}): promote it once it has caught up")]
    Lagging { id: NodeId, behind: u64 },
    #[error("node {id} is unreachable at {address}: start it, or check its address, before promoting it")]
    Unreachable { id: NodeId, address: String },
}

impl Admin<'_> {
    /// Returns the regions in which the leader should be, best first.
    pub fn leader_preference(self, source: &Source) -> Result<Listed<Vec<Region>>, ViewError> {
        let regions = self.node.group.reader_of(&portcullis_model::TenantId::system()).leader_preference();
        Ok(source.listed(regions.map_err(|error| ViewError::failed(&error))?))
    }

    /// Gives a new wide-area cluster its recommended lease settings. Does nothing at other timings, or once leases were configured.
    pub async fn configure_wide_area_leases(self, deadline: Instant) -> Result<(), WriteError> {
        let leases = self.node.reader.leases().map_err(|error| WriteError::Failed(error.to_string()))?;
        if self.node.process.config.timing.heartbeat <= Timing::LAN.heartbeat || leases.changed_at() != 0 {
            return Ok(());
        }
        let length = Some(WIDE_AREA_LEASE_LENGTH);
        let renewal = Some(WIDE_AREA_LEASE_RENEWAL);
        let change = ConfigureLeases { length, renewal, ..ConfigureLeases::default() };
        self.node.writes().write_internal(change, deadline).await.map(|_| ())
    }

    /// Waits briefly for a learner to respond and catch up, and otherwise returns why it must not vote: commits would
    /// wait for it. A node that is not a learner of this leader passes, and is left to the membership change.
    pub(crate) async fn check_promotable(self, id: NodeId) -> Result<(), PromotionError> {
        let deadline = Instant::now() + CATCH_UP_TIMEOUT;
        let needed = self.node.group.status().last_log;
        let mut has_answered = false;
        loop {
            let status = self.node.group.status();
            let learner = status.nodes.iter().find(|node| node.id == id && node.role == NodeRole::Learner);
            if !status.leads {
                return Ok(());
            }
            let Some(learner) = learner else { return Ok(()) };
            let about = self.node.fetch_status(learner).await;
            if about
                .as_ref()
                .is_some_and(|about| about.disk_free_bytes.is_some_and(|free| free < about.disk_reserve_bytes))
            {
                return Err(PromotionError::LowDisk { id });
            }
            let answers = about.is_some();
            has_answered |= answers;
            if answers && learner.matched >= needed {
                return Ok(());
            }
            if Instant::now() >= deadline {
                let behind = needed.unwrap_or(0).saturating_sub(learner.matched.unwrap_or(0));
                return Err(if has_answered && behind > 0 {
                    PromotionError::Lagging { id, behind }
                } else {
                    PromotionError::Unreachable { id, address: learner.peer.peer.clone() }
                });
            }
            tokio::time::sleep(LEADER_PAUSE).await;
        }
    }

    /// Whether a voter could lead now: it has the log up to `needed`, takes part in elections, has not just stalled as
    /// the leader, and its clock agrees.
    async fn is_fit_to_lead(self, voter: &NodeStatus, needed: Option<u64>) -> bool {
        if voter.matched < needed || !self.node.reader.is_retired(voter.id).is_ok_and(|retired| !retired) {
            return false;
        }
        let Some(about) = self.node.fetch_status(voter).await else { return false };
        about.wall_ms.abs_diff(self.node.wall().reading.0) <= CLOCK_DIFFERENCE_MS_MAX
            && self.ask_voter(voter, &Message::ShouldLead).await
    }
}

/// Moves leadership to the best healthy region. Ends when the node is dropped.
pub(crate) async fn follow_leader_preference(node: Weak<Node>) {
    let mut probes = tokio::time::interval(PROBE_EVERY);
    probes.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut policy = Policy::default();
    let mut previous_last_log = None;
    loop {
        probes.tick().await;
        let Some(node) = node.upgrade() else { return };
        let status = node.group.status();
        // An unreadable state stops the node elsewhere.
        let Ok(preference) = node.reader.leader_preference() else { continue };
        let needed = std::mem::replace(&mut previous_last_log, status.last_log);
        let rank_of = |member: &NodeStatus| rank(&preference, member.peer.region.as_ref());
        let own_rank = status.nodes.iter().find(|member| status.leads && member.id == node.id()).map_or(0, rank_of);
        let better =
            status.nodes.iter().filter(|member| member.role == NodeRole::Follower && rank_of(member) < own_rank);
        let better: Vec<&NodeStatus> = better.collect();
        let fit = join_all(better.iter().map(|voter| node.admin().is_fit_to_lead(voter, needed))).await;
        let healthy = better.iter().zip(fit).filter(|(_, fit)| *fit);
        let healthy: Vec<Candidate> =
            healthy.map(|(voter, _)| Candidate { rank: rank_of(voter), id: voter.id }).collect();
        let Some(to) = policy.observe(Instant::now(), &preference, &healthy) else { continue };
        if node.leader() != Some(node.id()) {
            continue;
        }
        match node.admin().transfer_leader(Some(to), Instant::now() + TRANSFER_TIMEOUT).await {
            Ok(_) => tracing::info!(to = to.0, "leadership moved to a preferred region"),
            Err(error) => tracing::warn!(%error, to = to.0, "leadership did not move to a preferred region"),
        }
    }
}
