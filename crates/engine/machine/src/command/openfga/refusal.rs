//! Refusals of the commands about stores.

use portcullis_model::{Relationship, TenantId, Ulid};
use serde::{Deserialize, Serialize};

use crate::RefusalKind;
use crate::command::Stop;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refusal {
    #[error("tenant `{0}` is not an OpenFGA store: create a store through OpenFGA's API, and write models there")]
    NotAStore(TenantId),
    #[error("tenant `{0}` is an OpenFGA store, whose schema is its newest model: write a model through OpenFGA's API")]
    SchemaOfStore(TenantId),
    #[error("the store has no authorization model: write one first")]
    NoModel,
    #[error("the store has no authorization model `{0}`: list its models, or omit the ID to use the newest")]
    ModelMissing(Ulid),
    #[error("the authorization model `{0}` exists, and cannot change: write a new one")]
    ModelExists(Ulid),
    #[error("cannot delete a tuple which does not exist: `{0}`; set `on_missing` to `ignore` if that is expected")]
    TupleMissing(Box<Relationship>),
    #[error("the tuple `{0}` exists with another condition: delete it first")]
    ConditionDiffers(Box<Relationship>),
}

impl Refusal {
    pub(crate) fn reason(&self) -> &'static str {
        match self {
            Self::NotAStore(_) => "STORE_NOT_FOUND",
            Self::SchemaOfStore(_) => "SCHEMA_OF_STORE",
            Self::NoModel | Self::ModelMissing(_) => "MODEL_NOT_FOUND",
            Self::ModelExists(_) => "MODEL_EXISTS",
            Self::TupleMissing(_) => "TUPLE_NOT_FOUND",
            Self::ConditionDiffers(_) => "CONDITION_DIFFERS",
        }
    }

    pub(crate) fn kind(&self) -> RefusalKind {
        match self {
            Self::NotAStore(_) | Self::SchemaOfStore(_) | Self::ConditionDiffers(_) => RefusalKind::FailedPrecondition,
            Self::NoModel | Self::ModelMissing(_) | Self::TupleMissing(_) => RefusalKind::NotFound,
            Self::ModelExists(_) => RefusalKind::AlreadyExists,
        }
    }
}

impl From<Refusal> for crate::Refusal {
    fn from(refusal: Refusal) -> Self {
        Self::OpenFga(refusal)
    }
}

impl From<Refusal> for Stop {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal.into())
    }
}
