//! Reads a whole tenant at one revision.

use portcullis_machine::import::Record;
use portcullis_model::{Revision, TenantId};
use portcullis_storage::state::{ExportCursor, LatestReader, OpenDump};
use tokio::time::Instant;

use crate::facets::Reads;
use crate::read::check::CheckError;
use crate::read::decide::DecideError;
use crate::read::past::blocking;
use crate::read::view::ViewError;
use crate::type_erased::TypeErased;

/// An export in progress. It holds a database snapshot, so it is independent of the history retention.
pub struct TenantExport {
    rows: TypeErased<LatestReader>,
    tenant: TenantId,
    cursor: ExportCursor,
    // Field order matters: the snapshot must be released before erased rows are purged.
    _open: TypeErased<OpenDump>,
}

impl Reads<'_> {
    /// Begins an export that includes every write acknowledged before the call.
    pub async fn export_tenant(self, tenant: TenantId, deadline: Instant) -> Result<TenantExport, DecideError> {
        self.node.reads().prove_applied(portcullis_consensus::Part::Tenant(&tenant), deadline).await?;
        let failed = |error| ViewError::failed(&error);
        let open = self.node.reader.postpone_purge();
        let rows = self.node.reader.present().map_err(failed)?;
        if rows.tenant(&tenant).map_err(failed)?.is_none() {
            return Err(CheckError::TenantMissing(tenant).into());
        }
        if rows.is_importing(&tenant).map_err(failed)? {
            return Err(CheckError::TenantImporting(tenant).into());
        }
        Ok(TenantExport { rows: rows.into(), tenant, cursor: ExportCursor::default(), _open: open.into() })
    }
}

impl TenantExport {
    pub fn revision(&self) -> Revision {
        self.rows.revision()
    }

    /// Returns the next records, or none at the end.
    pub async fn read(mut self) -> Result<(Self, Vec<Record>), ViewError> {
        blocking(move || {
            let records = self.rows.export(&self.tenant, &mut self.cursor)?;
            Ok((self, records))
        })
        .await
    }
}
