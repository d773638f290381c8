use portcullis_model::{NodeId, TenantId};
use serde::{Deserialize, Serialize};

use super::block::ID_PREFIX;
use crate::RefusalKind;
use crate::command::Stop;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refusal {
    #[error("shard `{0}` does not exist: see `shard list`")]
    Missing(String),
    #[error("shard `{0}` already exists with other nodes or regions: choose another name, or delete it first")]
    Exists(String),
    #[error(
        "`{0}` is not a valid shard name: use up to 63 lower-case letters, digits and hyphens, a letter first, other than \
         `root`"
    )]
    NameInvalid(String),
    #[error("the cluster has {max} shards, which is the limit: delete one")]
    TooMany { max: u64 },
    #[error("a shard needs at least one voter: name its nodes, or add another node first")]
    NoVoter,
    #[error("node {0} does not belong to this cluster: see `shard list`")]
    NodeUnknown(NodeId),
    #[error("node {node} was removed from shard `{shard}` and has lost its votes there: add another node")]
    NodeRemoved { node: NodeId, shard: String },
    #[error("node {node} hosts shard `{shard}`: first run `shard remove-node {shard} {node}`")]
    NodeInUse { node: NodeId, shard: String },
    #[error("shard `{0}` is still forming: start its nodes and repeat `shard create`, or delete it")]
    Forming(String),
    #[error("shard `{shard}` has tenants, such as `{tenant}`: move or delete them first")]
    NotEmpty { shard: String, tenant: TenantId },
    #[error("only the root shard applies this command: send it without a shard")]
    RootOnly,
    #[error("the root shard has no blocks: lock or deactivate the subject in tenant `system`, or revoke the key")]
    NotInRoot,
    #[error("the copy has changed since this batch was read: read it again")]
    CopyOutOfStep,
    #[error(
        "the cluster has the shard `{0}`: name each shard with `--running-shards` or `--lost-shards`, as the guide to \
         recovering shards describes"
    )]
    NotConfirmed(String),
    #[error("in tenant `system`, lock ids that begin with `{ID_PREFIX}` are reserved for blocks: choose another id")]
    LockIdReserved,
    #[error("tenant `{0}` is being handed over to another shard: retry the request, and see `tenant get {0}`")]
    Moving(TenantId),
    #[error("tenant `{0}` is being moved: wait until that has finished, or run `tenant move {0} --cancel`")]
    MoveUnfinished(TenantId),
    #[error("tenant `{0}` always stays in the root shard: move another tenant")]
    Immovable(TenantId),
    #[error(
        "the source blocks a caller that the destination does not: run `shard block` there, or revoke the caller and run \
         `shard unblock` in the source"
    )]
    BlocksDiffer,
    #[error("shard `{0}` is being recovered: restore it if that is still to do, and see `shard list`")]
    Recovering(String),
    #[error(
        "the root was recovered, and has yet to hear from these shards: {}; start their nodes, or restore them; a lost one must be \
         in the `--lost-shards` of the root's restore",
        .0.join(", ")
    )]
    AwaitsShards(Vec<String>),
    #[error(
        "tenant `{0}` waits for a recovery, because a shard that does not answer may have newer data of it: start, restore or \
         give up the shards that `shard list` does not show as healthy"
    )]
    Disputed(TenantId),
}

impl Refusal {
    pub(crate) fn reason(&self) -> &'static str {
        match self {
            Self::Missing(_) => "SHARD_NOT_FOUND",
            Self::Exists(_) => "SHARD_EXISTS",
            Self::NameInvalid(_)
            | Self::NoVoter
            | Self::NotInRoot
            | Self::RootOnly
            | Self::LockIdReserved
            | Self::Immovable(_) => "SHARD_INVALID",
            Self::TooMany { .. } => "TOO_MANY",
            Self::NodeUnknown(_) | Self::NodeRemoved { .. } | Self::NodeInUse { .. } => "SHARD_MEMBERSHIP",
            Self::Forming(_) => "SHARD_FORMING",
            Self::NotEmpty { .. } => "SHARD_NOT_EMPTY",
            Self::Moving(_) => "TENANT_MOVING",
            Self::MoveUnfinished(_) | Self::BlocksDiffer => "MOVE_UNFINISHED",
            Self::CopyOutOfStep => "CONCURRENT_CHANGE",
            Self::NotConfirmed(_) | Self::Recovering(_) | Self::AwaitsShards(_) | Self::Disputed(_) => {
                "SHARD_RECOVERING"
            }
        }
    }

    pub(crate) fn kind(&self) -> RefusalKind {
        match self {
            Self::Missing(_) => RefusalKind::NotFound,
            Self::Exists(_) => RefusalKind::AlreadyExists,
            Self::NameInvalid(_)
            | Self::NoVoter
            | Self::NotInRoot
            | Self::RootOnly
            | Self::LockIdReserved
            | Self::Immovable(_) => RefusalKind::InvalidArgument,
            Self::TooMany { .. } => RefusalKind::ResourceExhausted,
            Self::NodeUnknown(_)
            | Self::NodeRemoved { .. }
            | Self::NodeInUse { .. }
            | Self::Forming(_)
            | Self::NotEmpty { .. }
            | Self::CopyOutOfStep
            | Self::Moving(_)
            | Self::MoveUnfinished(_)
            | Self::BlocksDiffer
            | Self::NotConfirmed(_)
            | Self::Recovering(_)
            | Self::Disputed(_)
            | Self::AwaitsShards(_) => RefusalKind::FailedPrecondition,
        }
    }
}

impl crate::Refusal {
    /// Returns whether the node repeats the request, after it has authorized or routed it again.
    pub(crate) fn is_retried(&self) -> bool {
        matches!(self, Self::RightsChanged(_) | Self::Shard(Refusal::Moving(_)))
    }
}

impl From<Refusal> for crate::Refusal {
    fn from(refusal: Refusal) -> Self {
        Self::Shard(refusal)
    }
}

impl From<Refusal> for Stop {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal.into())
    }
}
