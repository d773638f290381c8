use portcullis_model::TenantId;
use serde::{Deserialize, Serialize};

use crate::RefusalKind;
use crate::command::Stop;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refusal {
    #[error("tenant `{0}` exists and is not empty: import under another name with `--name`, or delete it first")]
    NotEmpty(TenantId),
    #[error("the import of tenant `{0}` is incomplete: repeat `tenant import`, or discard it with `tenant delete {0}`")]
    Incomplete(TenantId),
    #[error(
        "tenant `{0}` holds an incomplete import of other content: repeat that import, or discard it with \
         `tenant delete {0}`"
    )]
    OtherContent(TenantId),
    #[error("the records do not continue an import of tenant `{0}`: repeat `tenant import`")]
    OutOfStep(TenantId),
    #[error("record {number} {defect}")]
    Invalid {
        /// The position of the record, from 1.
        number: u64,
        defect: Defect,
    },
}

/// A rule that no exported tenant breaks, and that has no other refusal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Defect {
    #[error("is out of order: keep the order of the export")]
    OutOfOrder,
    #[error("repeats an earlier record: remove one of them")]
    Repeated,
    #[error("exceeds a limit on its entries, or on the records of its type")]
    TooLarge,
    #[error("is a grant whose state contradicts its window, its constraints or its role")]
    GrantState,
    #[error("is a grant that outlasts the contract of its external subject")]
    OutlastsContract,
    #[error("is an approval rule without reviewers, or with a threshold of 0")]
    ApprovalRule,
    #[error("is part of an access review that does not match its reviewed grants")]
    ReviewMismatch,
    #[error("is an inactive SCIM user or the owner of a deactivation, but its subject is not deactivated")]
    NotDeactivated,
    #[error("is part of a request that contradicts its entitlement or its grant")]
    RequestMismatch,
    #[error("is an open request whose reviews decide it already, repeat a party to it, or fit no approval rule")]
    Reviews,
    #[error("has a keep-alive interval of 0, or is an external subject that sponsors itself")]
    Value,
    #[error("completes a store whose models are not one chain: each `previous` must name the model before it")]
    ModelOrder,
}

impl Refusal {
    pub(crate) fn reason(&self) -> &'static str {
        match self {
            Self::NotEmpty(_) => "TENANT_EXISTS",
            Self::Incomplete(_) | Self::OtherContent(_) => "TENANT_IMPORTING",
            Self::OutOfStep(_) => "IMPORT_OUT_OF_STEP",
            Self::Invalid { .. } => "IMPORT_INVALID",
        }
    }

    pub(crate) fn kind(&self) -> RefusalKind {
        match self {
            Self::NotEmpty(_) => RefusalKind::AlreadyExists,
            Self::Incomplete(_) | Self::OtherContent(_) | Self::OutOfStep(_) => RefusalKind::FailedPrecondition,
            Self::Invalid { .. } => RefusalKind::InvalidArgument,
        }
    }
}

impl From<Refusal> for Stop {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(crate::Refusal::Import(refusal))
    }
}
