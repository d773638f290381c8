//! `portcullis.v1.Audit/PruneAuditLog`.

use portcullis_machine::command::PruneAudit;
use portcullis_model::{Revision, TenantId};
use portcullis_node::{AuditLog, Since};
use portcullis_wire::v1;

use crate::call::{Call, position};
use crate::{Error, Request, Service, error, reason};

impl Service {
    pub async fn prune_audit_log(
        &self,
        request: Request<v1::PruneAuditLogRequest>,
    ) -> Result<v1::PruneAuditLogResponse, Error> {
        let call = Call::new(self, request).await?;
        let v1::PruneAuditLogRequest { before, ref options, .. } = call.message;
        if options.as_ref().is_some_and(|options| !options.idempotency_key.is_empty()) {
            return Err(error::invalid("options.idempotency_key", "each call takes another step: omit the key"));
        }
        let request = call.write_request(TenantId::system(), options.as_ref(), PruneAudit { before }).await?;
        call.whole_source_of_now(None).await?;
        let history = call.node.history();
        let pruned = history.pruned().map_err(|problem| error::view(&problem))?;
        let log = history.evidence()?;
        let first_index = log.floor().index;
        if before > first_index {
            check_covered(&call.message, &log, pruned)?;
        } else if log.floor().sweep.is_none() {
            return Ok(v1::PruneAuditLogResponse { first_index, position: None });
        }
        let written = call.execute(request).await.map_err(|problem| call.record_failure(error::write(&problem)))?;
        Ok(v1::PruneAuditLogResponse { first_index, position: Some(position(&call.node, &written)) })
    }
}

fn check_covered(message: &v1::PruneAuditLogRequest, log: &AuditLog, pruned: Revision) -> Result<(), Error> {
    let v1::PruneAuditLogRequest { before, export_from, export_size, ref export_root, .. } = *message;
    let first = log.floor().index;
    let last = log.first(Since::Revision(Revision(pruned.0 + 1)))?;
    let problem = if export_from > first {
        format!("the export begins at leaf {export_from}, but the log at leaf {first}: export from leaf {first}")
    } else if last <= first {
        format!(
            "the change records of all leaves from {first} on are still kept: prune them first, with the settings \
             `change-retention-s`, `archive-changes` and `backup-to`, and wait until `history-retention-s` has passed"
        )
    } else if log.size_of(None)? < export_size || log.head(export_size)?.root != **export_root {
        "the export is of another log, or this log has changed: run `audit verify` on a new export".to_owned()
    } else if before > last {
        format!(
            "the change records from leaf {last} on are still kept, so {before} is too late: prune before {}, or lower the \
             setting `change-retention-s`",
            last.min(export_size)
        )
    } else if before > export_size {
        format!(
            "the export ends before leaf {export_size}, so {before} is too late: prune before {export_size}, or make a new export"
        )
    } else {
        return Ok(());
    };
    Err(reason::NOT_PRUNABLE.error(problem))
}
