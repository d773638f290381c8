//! Raises the cluster's version of commands, records and rules once every member supports the newer one.

use std::collections::BTreeSet;
use std::time::Duration;

use portcullis_machine::command::{CreateRole, RaiseVersion};
use portcullis_machine::{Unreadable, VERSION_SUPPORTED, since};
use portcullis_model::{BuiltInRole, NodeId, Permission, PermissionPattern, Right, RoleId, TenantId};
use tokio::time::Instant;

use crate::node::Node;
use crate::write::propose::WriteError;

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

impl Node {
    /// Returns the newest command version that this node supports.
    pub fn command_version(&self) -> u32 {
        VERSION_SUPPORTED
    }

    /// Returns the cluster's active version as known to this node; `None` if its state cannot be read.
    pub fn active_version(&self) -> Option<u32> {
        self.reader.active_version().ok()
    }

    /// Returns the version that this leader stamps on commands; `None` while it is unknown. A new leader's state may
    /// lag far behind its log, especially after a power loss, and a command with an older version is applied under
    /// older rules, possibly without an audit leaf.
    pub(crate) fn version_to_propose(&self) -> Result<Option<u32>, Unreadable> {
        if self.reader.active_version()? == VERSION_SUPPORTED {
            return Ok(Some(VERSION_SUPPORTED));
        }
        let status = self.group_status();
        (status.leads && status.has_applied_term).then(|| self.reader.active_version()).transpose()
    }

    /// Raises the active version to the highest that all members support and the configuration allows. `None` marks a
    /// member that did not respond.
    pub(crate) async fn raise_version(&self, others: impl Iterator<Item = Option<u32>>) {
        let Ok(active) = self.reader.active_version() else { return };
        let own = self.process.config.active_version_max.map_or(VERSION_SUPPORTED, |max| max.min(VERSION_SUPPORTED));
        if let Some(version) = next(active, others.chain([Some(own)])) {
            match self.writes().write_internal(RaiseVersion { version }, Instant::now() + RAISE_TIMEOUT).await {
                Ok(_) => tracing::info!(version, "the active version was raised"),
                Err(error) => tracing::warn!(%error, version, "cannot raise the active version yet"),
            }
        }
        self.make_built_in_roles().await;
        self.make_writer_role().await;
    }

    /// Returns the newest version that each node outside the root supports, if the active one can still rise.
    pub(crate) async fn versions_outside(&self) -> Vec<Option<u32>> {
        if self.active_version() == Some(VERSION_SUPPORTED) {
            return Vec::new();
        }
        let outside = self.shards().outside_nodes();
        let reports = futures::future::join_all(outside.iter().map(|node| self.fetch_status(node))).await;
        reports.into_iter().map(|about| about.map(|about| about.command_version)).collect()
    }

    /// Fails while some node may not know shards.
    pub fn require_shards(&self) -> Result<(), WriteError> {
        let active = self.active_version().unwrap_or_default();
        if active >= since::SHARDS {
            return Ok(());
        }
        Err(WriteError::Failed(format!(
            "shards need version {}, and the active version of the cluster is {active}: upgrade every node",
            since::SHARDS
        )))
    }

    /// Creates any missing built-in roles, if the active version has them.
    async fn make_built_in_roles(&self) {
        if !self.reader.active_version().is_ok_and(|active| active >= since::CALLERS) {
            return;
        }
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
        if self.active_version().is_none_or(|active| active < since::CUSTOM_ROLES) {
            return;
        }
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

/// Returns the newest version that all members support, if it is above the active one.
fn next(active: u32, mut members: impl Iterator<Item = Option<u32>>) -> Option<u32> {
    let common = members.try_fold(u32::MAX, |least, version| Some(least.min(version?)))?;
    (common > active).then_some(common)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_version_rises_once_every_member_supports_it() {
        let next = |active, members: &[Option<u32>]| next(active, members.iter().copied());
        assert_eq!(next(1, &[Some(2), Some(2), Some(2)]), Some(2));
        assert_eq!(next(1, &[Some(4), Some(3), Some(5)]), Some(3));
        assert_eq!(next(1, &[Some(2), Some(1), Some(2)]), None, "one member does not support it");
        assert_eq!(next(1, &[Some(2), None, Some(2)]), None, "one has not answered");
        assert_eq!(next(2, &[Some(2), Some(2)]), None, "it is already active");
        assert_eq!(next(3, &[Some(2), Some(2)]), None, "it never falls");
    }
}
