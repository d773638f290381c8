//! Imports the records of an exported tenant.
//!
//! An import is many small commands, so that it never delays other tenants for long. [`BeginImport`] marks an empty tenant as
//! incomplete, [`ImportRecords`] adds records in order, and the last record completes the tenant.
//!
//! INVARIANT: an incomplete tenant answers no check and accepts no other write. Any part of a tenant may allow more than the
//! whole, because the rest may hold a lock or an exclusion.

mod begin;
mod consistency;
mod idp;
mod openfga;
mod record;
mod records;
mod refusal;
mod validate;

use serde::{Deserialize, Serialize};

pub use begin::BeginImport;
pub use record::{GrantRecord, Record, RecordKind, RequestRecord, WEIGHT_MAX};
pub use records::ImportRecords;
pub use refusal::{Defect, Refusal};

use crate::command::{Context, Stop};
use crate::{Command, State, old_rules};

/// Identifies the content that is imported, so that an interrupted import continues only with the same content.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Content {
    /// The checksum of the export.
    pub checksum: [u8; 32],
    pub records: u64,
}

/// The progress of a tenant's import. It is kept after the import, so that a retry of the last command succeeds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    pub content: Content,
    /// The number of records imported so far.
    pub imported: u64,
    pub last_kind: Option<RecordKind>,
    /// The number of reviewed grants whose access review has not been imported yet.
    pub awaiting_review: u64,
}

impl Progress {
    pub fn is_incomplete(&self) -> bool {
        self.imported < self.content.records
    }
}

/// Refuses every write in an incomplete tenant except its import. A revocation could precede the record that it revokes.
pub(crate) fn check_complete<S: State>(context: &Context<'_, S>, command: &Command) -> Result<(), Stop> {
    let Context { state, tenant, version, .. } = *context;
    if version >= old_rules::TENANT_IMPORT
        && !matches!(command, Command::ImportRecords(_))
        && state.import(tenant)?.is_some_and(|progress| progress.is_incomplete())
    {
        return Err(Refusal::Incomplete(tenant.clone()).into());
    }
    Ok(())
}
