//! Refusals of the commands about identity providers. They hold no attribute, because an erasure would not find it.

use portcullis_model::{Label, Object, TenantId, Timestamp};
use serde::{Deserialize, Serialize};

use super::Kind;
use crate::RefusalKind;
use crate::command::Stop;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refusal {
    #[error(
        "`system` holds the rights over every tenant, and no identity provider can change it: select another tenant"
    )]
    System,
    #[error("SCIM is not enabled in tenant `{0}`: enable it with `scim enable`")]
    ScimDisabled(TenantId),
    #[error("the {0} `{1}` does not exist: list them to find its id")]
    EntryMissing(Kind, Label),
    /// Another user or group has the name.
    #[error("another {0} has this name, ignoring case: rename or delete that one, or choose another name")]
    NameTaken(Kind),
    #[error("a concurrent request changed what this one depends on: retry the request")]
    Outdated,
    #[error("`{0}` is inactive in the identity provider: reactivate it there, or first run `scim disable`")]
    Inactive(Object),
    #[error("transmitter `{0}` does not exist: see `transmitter list`")]
    TransmitterMissing(Label),
    #[error("the tenant has {max} transmitters, which is the limit: delete one")]
    TransmittersFull { max: u64 },
    #[error("the event was issued at {0}, more than 30 days ago: send a new one")]
    SignalTooOld(Timestamp),
}

impl Refusal {
    pub(crate) fn reason(&self) -> &'static str {
        match self {
            Self::System => "PROVIDER_OF_SYSTEM",
            Self::ScimDisabled(_) => "SCIM_DISABLED",
            Self::EntryMissing(..) => "SCIM_RESOURCE_NOT_FOUND",
            Self::NameTaken(_) => "SCIM_NAME_TAKEN",
            Self::Outdated => "CONCURRENT_CHANGE",
            Self::Inactive(_) => "SCIM_USER_INACTIVE",
            Self::TransmitterMissing(_) => "TRANSMITTER_NOT_FOUND",
            Self::TransmittersFull { .. } => "TOO_MANY",
            Self::SignalTooOld(_) => "SIGNAL_TOO_OLD",
        }
    }

    pub(crate) fn kind(&self) -> RefusalKind {
        match self {
            Self::System | Self::SignalTooOld(_) => RefusalKind::InvalidArgument,
            Self::EntryMissing(..) | Self::TransmitterMissing(_) => RefusalKind::NotFound,
            Self::NameTaken(_) => RefusalKind::AlreadyExists,
            Self::ScimDisabled(_) | Self::Outdated | Self::Inactive(_) => RefusalKind::FailedPrecondition,
            Self::TransmittersFull { .. } => RefusalKind::ResourceExhausted,
        }
    }
}

impl From<Refusal> for crate::Refusal {
    fn from(refusal: Refusal) -> Self {
        Self::Idp(refusal)
    }
}

impl From<Refusal> for Stop {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal.into())
    }
}
