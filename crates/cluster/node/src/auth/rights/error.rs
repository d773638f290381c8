//! The reasons for which a caller is not admitted.

use portcullis_model::{KeyId, Object, Right, TenantId};

use crate::read::check::CheckError;
use crate::read::decide::DecideError;
use crate::read::view::ViewError;
use crate::write::propose::WriteError;

#[derive(Debug, thiserror::Error)]
pub enum RightsError {
    #[error(
        "the API key `{0}` is unknown to this cluster, was revoked, or has expired: create another with `key \
     create`"
    )]
    KeyUnknown(KeyId),
    #[error("the credential for `{0}` was issued before the subject's not-before time: sign in again")]
    Outdated(Object),
    #[error("the credential for `{0}` has expired: sign in again")]
    Expired(Object),
    #[error("{who} may not `{}` in tenant `{tenant}`: grant it a role that names `tenant#{}` on `tenant:{tenant}` in tenant `system`", .right.as_str(), .right.as_str())]
    Missing {
        /// The subject that lacks it.
        who: Object,
        right: Right,
        tenant: TenantId,
    },
    #[error("the API key `{id}` may not be used to `{}`: use a key whose scope includes that right", .right.as_str())]
    KeyNarrow { id: KeyId, right: Right },
    #[error("a token that a user delegated to an agent may not be used to `{}`: use a credential of your own", .0.as_str())]
    Delegated(Right),
    #[error(
        "{0} may not call: a lock in tenant `system` applies to it, one of its groups, or `tenant:{1}`, or it is \
         deactivated there, its contract has ended, or it is blocked in this shard; see `lock list`, `deactivation list` and \
         `external list` with `--tenant system`, and `shard status`"
    )]
    Locked(Object, TenantId),
    /// A lock in the tenant suspends the caller's administrative rights over it.
    #[error(
        "the rights of `{0}` over tenant `{1}` are suspended by a lock or a deactivation there: ask another \
         administrator to remove it, or to extend the subject's contract if that has ended"
    )]
    Suspended(Object, TenantId),
    #[error(transparent)]
    Undecided(#[from] DecideError),
    /// The tenant's shard did not say whether a lock there suspends the caller.
    #[error(transparent)]
    Shard(#[from] crate::ShardError),
}

impl RightsError {
    /// Returns whether a valid credential lacks a right.
    pub fn is_denial(&self) -> bool {
        match self {
            Self::Missing { .. }
            | Self::KeyNarrow { .. }
            | Self::Delegated(_)
            | Self::Locked(..)
            | Self::Suspended(..) => true,
            Self::KeyUnknown(_) | Self::Outdated(_) | Self::Expired(_) | Self::Undecided(_) | Self::Shard(_) => false,
        }
    }
}

impl From<RightsError> for WriteError {
    fn from(error: RightsError) -> Self {
        match error {
            RightsError::Undecided(error) => error.into(),
            RightsError::Shard(error) => Self::Unreachable(error),
            RightsError::KeyUnknown(_)
            | RightsError::Outdated(_)
            | RightsError::Expired(_)
            | RightsError::Missing { .. }
            | RightsError::KeyNarrow { .. }
            | RightsError::Delegated(_)
            | RightsError::Locked(..)
            | RightsError::Suspended(..) => Self::RightLost(error.to_string()),
        }
    }
}

impl From<DecideError> for WriteError {
    fn from(error: DecideError) -> Self {
        match error {
            DecideError::View(error) => error.into(),
            DecideError::OverQuota(over) => over.into(),
            DecideError::Crowded(crowded) => crowded.into(),
            DecideError::Check(CheckError::TenantMoving(tenant)) => ViewError::Moving(tenant).into(),
            DecideError::Check(CheckError::Undecided | CheckError::Overtaken) => Self::RightsChanging,
            DecideError::Check(error) => Self::Failed(error.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use portcullis_consensus::ReadError;

    use super::*;

    #[test]
    fn a_stale_node_and_a_handover_are_not_failures_of_the_node() {
        let tenant = TenantId::default_tenant();
        let stale = ViewError::from(ReadError::NoLeader);
        for (undecided, expected) in [
            (DecideError::from(stale.clone()), stale),
            (CheckError::TenantMoving(tenant.clone()).into(), ViewError::Moving(tenant)),
        ] {
            assert_eq!(WriteError::from(RightsError::Undecided(undecided)), WriteError::Unproven(expected.into()));
        }
    }
}
