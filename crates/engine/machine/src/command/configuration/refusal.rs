//! Refusals of a change of the configuration.

use portcullis_model::{EntitlementId, RoleId, SeparationId};
use serde::{Deserialize, Serialize};

use crate::RefusalKind;
use crate::command::Stop;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refusal {
    #[error("the configuration has changed since this change was planned: compare the files with it again")]
    Changed,
    #[error("the change has {given} roles, entitlements and separations, and the limit is {max}: apply it in parts")]
    TooLarge { given: u64, max: u64 },
    #[error("the change has over {max} different sets of conditions with regular expressions: apply it in parts")]
    TooManyPatterns { max: u64 },
    #[error("cannot delete role `{role}`: {by} names it: declare the role, or remove that too")]
    RoleNamed { role: RoleId, by: Part },
    /// The rules of a single command refuse one item.
    #[error("cannot {verb} {part}: {refusal}")]
    Item { verb: Verb, part: Part, refusal: Box<crate::Refusal> },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, strum::Display)]
#[strum(serialize_all = "lowercase")]
pub enum Verb {
    Create,
    Update,
    Delete,
}

/// An item of a configuration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, strum::Display)]
pub enum Part {
    #[strum(to_string = "role `{0}`")]
    Role(RoleId),
    #[strum(to_string = "entitlement `{0}`")]
    Entitlement(EntitlementId),
    #[strum(to_string = "separation `{0}`")]
    Separation(SeparationId),
}

impl Refusal {
    pub(crate) fn kind(&self) -> RefusalKind {
        match self {
            Self::Changed | Self::RoleNamed { .. } => RefusalKind::FailedPrecondition,
            Self::TooLarge { .. } | Self::TooManyPatterns { .. } => RefusalKind::ResourceExhausted,
            Self::Item { refusal, .. } => refusal.kind(),
        }
    }

    pub(crate) fn reason(&self) -> &'static str {
        match self {
            Self::Changed => "CONFIGURATION_CHANGED",
            Self::TooLarge { .. } | Self::TooManyPatterns { .. } => "TOO_MANY",
            Self::RoleNamed { .. } => "ROLE_IN_USE",
            Self::Item { refusal, .. } => refusal.reason(),
        }
    }
}

impl From<Refusal> for Stop {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(crate::Refusal::Configuration(refusal))
    }
}
