//! Raises the cluster's version of commands, records and rules.
//!
//! A version above [`VERSION_MIN`] needs every member, because the previous release must be able to stay in the cluster. Below the
//! minimum a node serves nothing, so the raise to it needs only a majority: one dead node must not keep the cluster down. No
//! running member may be too old for it, because the raise would stop that member.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Weak;
use std::time::Duration;

use futures::future::join_all;
use portcullis_consensus::Peer;
use portcullis_fault::Fault;
use portcullis_machine::command::{CreateRole, RaiseVersion};
use portcullis_machine::shard::ShardCommand;
use portcullis_machine::shard::moves::MoveStep;
use portcullis_machine::{Command, Unreadable, VERSION_MIN, VERSION_SUPPORTED, version_to_stamp};
use portcullis_model::{BuiltInRole, NodeId, Permission, PermissionPattern, Right, RoleId, TenantId};
use portcullis_storage::codec;
use tokio::time::Instant;

use crate::admin::quorum::is_quorum;
use crate::internal::{About, Answer, Message};
use crate::node::Node;

/// How often a node below the minimum asks the others for their versions.
const ASK_EVERY: Duration = Duration::from_millis(100);

/// Timeout for a version raise, which is retried at the next health check.
const RAISE_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug, thiserror::Error)]
pub(crate) enum VersionError {
    #[error(
        "node {id} supports commands up to version {command_version}, and the cluster is at version \
         {active}: upgrade the node's binary"
    )]
    TooOld { id: NodeId, command_version: u32, active: u32 },
    #[error(transparent)]
    Unreadable(#[from] Unreadable),
}

/// Runs on the replica of the root until the minimum is active. Stops the node if another one is too old for it.
pub(crate) async fn reach_minimum_version(node: Weak<Node>) {
    while let Some(node) = node.upgrade().filter(|node| node.is_below_minimum()) {
        let others = node.ask_all_nodes().await;
        let answers = others.iter().filter_map(|(id, about)| Some((*id, about.as_ref()?)));
        if let Some((id, about)) = answers.clone().find(|(_, about)| about.command_version < VERSION_MIN) {
            return node.fail_permanently(format!(
                "node {id} runs release {}, which is too old to share a cluster with this one: stop all nodes and then start them \
                 with this release, or first upgrade each to the release with cluster version {VERSION_MIN}",
                about.version
            ));
        }
        let answered = answers.map(|(id, _)| id).chain([node.id()]).collect();
        if node.group_status().leads && is_quorum(&node.group.voters().await, &answered) {
            let supported = |about: &Option<About>| about.as_ref().map_or(VERSION_MIN, |about| about.command_version);
            node.raise_version(others.values().map(supported).map(Some)).await;
        }
        drop(node);
        tokio::time::sleep(ASK_EVERY).await;
    }
}

impl Node {
    /// Returns the newest command version that this node supports.
    pub fn command_version(&self) -> u32 {
        if self.process.faults.has(Fault::OldRelease) { VERSION_MIN - 1 } else { VERSION_SUPPORTED }
    }

    /// Returns the cluster's active version as known to this node; `None` if its state cannot be read.
    pub fn active_version(&self) -> Option<u32> {
        self.reader.active_version().ok()
    }

    /// Returns the version that this leader stamps on a command, or `None` if it must not propose the command yet. A new leader's
    /// state may lag far behind its log, especially after a power loss, so it waits until it knows the active version.
    pub(crate) fn version_to_propose(&self, command: &Command) -> Result<Option<u32>, Unreadable> {
        if self.reader.active_version()? == VERSION_SUPPORTED {
            return Ok(Some(VERSION_SUPPORTED));
        }
        let status = self.group_status();
        if !(status.leads && status.has_applied_term) {
            return Ok(None);
        }
        let active = self.reader.active_version()?;
        Ok((active >= VERSION_MIN || leads_to_minimum(command)).then(|| version_to_stamp(active)))
    }

    /// Raises the active version to the highest that all members support and the configuration allows. `None` marks a
    /// member that did not respond.
    pub(crate) async fn raise_version(&self, others: impl Iterator<Item = Option<u32>>) {
        // A second raise to the same version would be refused, and leave a record.
        let _exclusive = self.raising.lock().await;
        let (Ok(Some(_)), Ok(active)) = (self.reader.cluster(), self.reader.active_version()) else { return };
        let own = self.process.config.active_version_max.map_or(VERSION_SUPPORTED, |max| max.min(VERSION_SUPPORTED));
        if let Some(version) = next(active, others.chain([Some(own)])) {
            match self.writes().write_internal(RaiseVersion { version }, Instant::now() + RAISE_TIMEOUT).await {
                Ok(_) => tracing::info!(version, "the active version was raised"),
                Err(error) => tracing::warn!(%error, version, "cannot raise the active version yet"),
            }
        }
        if !self.is_below_minimum() {
            self.make_built_in_roles().await;
            self.make_writer_role().await;
        }
    }

    /// A node outside the root has the root's version in its directory.
    fn is_below_minimum(&self) -> bool {
        let active = if self.is_outside() { Some(self.process.directory().version) } else { self.active_version() };
        active < Some(VERSION_MIN)
    }

    /// Asks the other nodes of all shards for their status. It uses probes, which a node sends before it takes part in elections.
    async fn ask_all_nodes(&self) -> BTreeMap<NodeId, Option<About>> {
        let mut nodes = self.process.directory().nodes.clone();
        nodes.extend(self.admin().members().await);
        nodes.remove(&self.id());
        join_all(nodes.iter().map(async |(id, peer)| (*id, self.probe_status(*id, peer).await)))
            .await
            .into_iter()
            .collect()
    }

    async fn probe_status(&self, id: NodeId, peer: &Peer) -> Option<About> {
        let timeout = self.process.config.timing.query_timeout();
        let answer = self.group.probe(id, &self.group.route(id, peer), codec::encode(&Message::About), timeout).await;
        let Ok(Answer::About(about)) = codec::decode(&answer.ok()?) else { return None };
        Some(about)
    }

    /// Returns the newest version that each node outside the root supports, if the active one can still rise.
    pub(crate) async fn versions_outside(&self) -> Vec<Option<u32>> {
        if self.active_version() == Some(VERSION_SUPPORTED) {
            return Vec::new();
        }
        let outside = self.shards().outside_nodes();
        let reports = join_all(outside.iter().map(|node| self.fetch_status(node))).await;
        reports.into_iter().map(|about| about.map(|about| about.command_version)).collect()
    }

    /// Creates any missing built-in roles.
    async fn make_built_in_roles(&self) {
        let Ok(present) = self.reader.present() else { return };
        for role in BuiltInRole::ALL {
            if !present.role(&TenantId::system(), &role.id()).is_ok_and(|found| found.is_none()) {
                continue;
            }
            let made = CreateRole { id: role.id(), permissions: role.permissions(), inherits: BTreeSet::new() };
            if let Err(error) = self.writes().write_internal(made, Instant::now() + RAISE_TIMEOUT).await {
                tracing::warn!(%error, role = %role.id(), "cannot create a built-in role yet");
                return;
            }
        }
    }

    /// Creates the role `writer` if it is missing. It is an ordinary role, because an older cluster may have its own of that name.
    async fn make_writer_role(&self) {
        let id = RoleId::new("writer").expect("INVARIANT: the name matches the grammar");
        let system = TenantId::system();
        // An entitlement outlives its role, and must not begin to give rights that its author did not choose.
        let is_unused = self.reader.present().is_ok_and(|present| {
            present.role(&system, &id).is_ok_and(|found| found.is_none())
                && present
                    .entitlements(&system, None, usize::MAX)
                    .is_ok_and(|all| all.items.iter().all(|entitlement| entitlement.policy.role != id))
        });
        if !is_unused {
            return;
        }
        let permissions = [Right::Check, Right::Read, Right::Write].map(|right| {
            PermissionPattern::One(Permission { object_type: Right::object_type(), name: right.permission() })
        });
        let role = CreateRole { id, permissions: permissions.into(), inherits: BTreeSet::new() };
        if let Err(error) = self.writes().write_internal(role, Instant::now() + RAISE_TIMEOUT).await {
            tracing::warn!(%error, "cannot create the role `writer` yet");
        }
    }

    /// Checks that a joining node supports the active version.
    pub(crate) fn check_version(&self, id: NodeId, command_version: u32) -> Result<(), VersionError> {
        let active = self.reader.active_version()?;
        if command_version >= active { Ok(()) } else { Err(VersionError::TooOld { id, command_version, active }) }
    }
}

/// Returns whether a Raft group may need a command in order to reach the minimum.
fn leads_to_minimum(command: &Command) -> bool {
    let Command::Shard(step) = command else {
        return matches!(command, Command::Initialise(_) | Command::RaiseVersion(_));
    };
    // A shard copies its version from the root, and a recovering root supplies no copy before a discard.
    matches!(&**step, ShardCommand::InitialiseShard(_) | ShardCommand::CopySystem(_))
        || matches!(&**step, ShardCommand::StepMove(it) if it.step == MoveStep::Discard)
}

/// Returns the newest version that all members support, if it is above the active one and not below the minimum.
fn next(active: u32, mut members: impl Iterator<Item = Option<u32>>) -> Option<u32> {
    let common = members.try_fold(u32::MAX, |least, version| Some(least.min(version?)))?;
    (common > active && common >= VERSION_MIN).then_some(common)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_version_rises_once_every_member_supports_it() {
        let (min, newer) = (VERSION_MIN, VERSION_MIN + 1);
        let next = |active, members: &[Option<u32>]| next(active, members.iter().copied());
        assert_eq!(next(min, &[Some(newer), Some(newer), Some(newer)]), Some(newer));
        assert_eq!(next(1, &[Some(newer), Some(min), Some(newer)]), Some(min));
        assert_eq!(next(1, &[Some(newer), Some(min - 1)]), None, "no node serves at that version");
        assert_eq!(next(min, &[Some(newer), Some(min), Some(newer)]), None, "one member does not support it");
        assert_eq!(next(min, &[Some(newer), None, Some(newer)]), None, "one has not answered");
        assert_eq!(next(newer, &[Some(newer), Some(newer)]), None, "it is already active");
        assert_eq!(next(newer, &[Some(min), Some(min)]), None, "it never falls");
    }
}
