//! How a cluster moves to a newer version of commands, records and rules: once every member can carry them out.

use std::collections::BTreeSet;
use std::time::Duration;

use portcullis_machine::{Unreadable, VERSION_SUPPORTED, since};
use portcullis_model::{BuiltInRole, NodeId, TenantId};
use tokio::time::Instant;

use crate::draft::Action;
use crate::node::Node;

/// How long a raise may take before it is tried at the next look.
const RAISE_TIMEOUT: Duration = Duration::from_secs(1);

impl Node {
    /// The newest version of commands that this node carries out.
    pub fn command_version(&self) -> u32 {
        VERSION_SUPPORTED
    }

    /// The version of commands that the cluster is at, as far as this node has heard; `None` if its state cannot be read.
    pub fn active_version(&self) -> Option<u32> {
        self.reader.active_version().ok()
    }

    /// The version that this leader gives to commands; `None` while it cannot know. The state of a new leader may be far behind its log,
    /// after a power loss most of all, and a command of an older version is carried out by older rules: it may leave no leaf.
    pub(crate) fn version_to_propose(&self) -> Result<Option<u32>, Unreadable> {
        if self.reader.active_version()? == VERSION_SUPPORTED {
            return Ok(Some(VERSION_SUPPORTED));
        }
        let status = self.group_status();
        (status.leads && status.has_applied_term).then(|| self.reader.active_version()).transpose()
    }

    /// Raises the active version as far as this leader and all other members can follow, and as it is allowed to; `None` is a
    /// member that has not answered.
    pub(crate) async fn raise_version(&self, others: impl Iterator<Item = Option<u32>>) {
        let Ok(active) = self.reader.active_version() else { return };
        let own = self.config.active_version_max.map_or(VERSION_SUPPORTED, |most| most.min(VERSION_SUPPORTED));
        if let Some(version) = next(active, others.chain([Some(own)])) {
            match self.write(self.own_draft(Action::RaiseVersion(version)), Instant::now() + RAISE_TIMEOUT).await {
                Ok(_) => tracing::info!(version, "the active version was raised"),
                Err(error) => tracing::warn!(%error, version, "the active version was not raised yet"),
            }
        }
        self.make_built_in_roles().await;
    }

    /// Makes the roles that every cluster has from a version on, as far as they are missing.
    async fn make_built_in_roles(&self) {
        if !self.reader.active_version().is_ok_and(|active| active >= since::CALLERS) {
            return;
        }
        let Ok(present) = self.reader.present() else { return };
        for role in BuiltInRole::ALL {
            if !present.role(&TenantId::system(), &role.id()).is_ok_and(|found| found.is_none()) {
                continue;
            }
            let (id, permissions) = (role.id(), role.permissions());
            let made = Action::CreateRole { id, permissions, inherits: BTreeSet::new() };
            if let Err(error) = self.write(self.own_draft(made), Instant::now() + RAISE_TIMEOUT).await {
                tracing::warn!(%error, role = %role.id(), "a built-in role was not made yet");
                return;
            }
        }
    }

    /// Whether a node may join that carries out commands up to a version; if not, why.
    pub(crate) fn check_version(&self, id: NodeId, command_version: u32) -> Result<(), String> {
        match self.reader.active_version() {
            Ok(active) if command_version >= active => Ok(()),
            Ok(active) => Err(format!(
                "node {id} carries out commands up to version {command_version}, and the cluster is at version {active}: \
                 upgrade the node's binary"
            )),
            Err(error) => Err(error.to_string()),
        }
    }
}

/// The newest version that all members carry out, if it is above the active one.
fn next(active: u32, mut members: impl Iterator<Item = Option<u32>>) -> Option<u32> {
    let common = members.try_fold(u32::MAX, |least, version| Some(least.min(version?)))?;
    (common > active).then_some(common)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_version_rises_once_every_member_can_follow() {
        let next = |active, members: &[Option<u32>]| next(active, members.iter().copied());
        assert_eq!(next(1, &[Some(2), Some(2), Some(2)]), Some(2));
        assert_eq!(next(1, &[Some(4), Some(3), Some(5)]), Some(3));
        assert_eq!(next(1, &[Some(2), Some(1), Some(2)]), None, "one cannot follow");
        assert_eq!(next(1, &[Some(2), None, Some(2)]), None, "one has not answered");
        assert_eq!(next(2, &[Some(2), Some(2)]), None, "it is there already");
        assert_eq!(next(3, &[Some(2), Some(2)]), None, "it never falls");
    }
}
