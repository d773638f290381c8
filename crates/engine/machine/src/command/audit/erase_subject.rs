use portcullis_model::{Object, TenantId, limit};
use serde::{Deserialize, Serialize};

use crate::command::{Context, Decided, Stop};
use crate::{Effect, Refusal, State, Touch, WriteSet};

/// Erases a subject from stored history, one batch of rows at a time. Runs in the `system` tenant.
///
/// The proposer finds the rows and checks whether the subject is still in use, because that requires a full scan, which
/// would block other commands. Live data is not changed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EraseSubject {
    pub subject: Object,
    /// The storage keys of the rows that contain the subject's name.
    pub rows: Vec<Vec<u8>>,
    /// Whether this is the last batch, which also deletes the data that identifies the subject in the audit log.
    pub last: bool,
}

impl EraseSubject {
    /// The last batch removes the subject's not-before time, so older credentials may become valid again.
    pub(crate) fn write_set(&self, tenant: &TenantId) -> WriteSet {
        let may_add = self.last.then(|| Touch::Tenant(tenant.clone()));
        WriteSet { may_add: may_add.into_iter().collect(), may_remove: Vec::new() }
    }

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided, Stop> {
        let given = self.rows.len() as u64;
        let max = limit::ERASED_ROWS_MAX as u64;
        if given > max {
            return Err(Refusal::TooMany { what: "rows".to_owned(), given, max }.into());
        }
        // The copy of a moving tenant would keep the name, or bring it back.
        if let Some(transit) = context.state.transits()?.into_iter().find(|transit| !transit.stage.is_finished()) {
            return Err(crate::shard::Refusal::MoveUnfinished(transit.tenant_move.tenant).into());
        }
        let Self { subject, rows, last } = self.clone();
        Ok(((), vec![Effect::EraseSubject { subject, rows, last }]))
    }
}
