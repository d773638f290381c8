//! Searches of the audit log, and reads of whole records.

use std::ops::Range;

use portcullis_audit::{Leaf, commitments};
use portcullis_model::{Revision, Subject, TenantId};
use portcullis_storage::state::{AuditRecord, Evidence, StoreError};

use crate::read::audit_log::{AuditLog, AuditLogError, Since};
use crate::read::past::blocking;
use crate::read::view::ViewError;

/// The maximum number of leaves examined in one step.
const STEP_LEAVES: u64 = 500;
/// The size of its results at which a step ends early.
const STEP_BYTES: usize = 1_024 * 1_024;

/// Selects audit records. The default selects all.
#[derive(Clone, Debug, Default)]
pub struct RecordFilter {
    /// The tenant. Changes of other tenants are also left out of the selected records.
    pub tenant: Option<TenantId>,
    /// The first revision.
    pub floor: Revision,
    /// The caller, or the subject that it acted for.
    pub actor: Option<Subject>,
    /// A subject or object that the record names.
    pub subject: Option<Subject>,
    pub command: Option<&'static str>,
}

#[derive(Clone, Debug)]
pub struct SelectedRecord {
    /// The leaf, with its commitments opened.
    pub leaf: Leaf,
    /// The record as JSON and its evidence, if whole records were requested.
    pub whole: Option<(String, Evidence)>,
}

impl AuditLog {
    /// Returns the first selected records of `range`, and the index at which to continue.
    pub async fn select(
        &self,
        filter: &RecordFilter,
        range: Range<u64>,
        is_whole: bool,
    ) -> Result<(Vec<SelectedRecord>, u64), AuditLogError> {
        let log = self.clone();
        let filter = filter.clone();
        blocking(move || Ok(log.step(&filter, range, is_whole))).await?
    }

    /// Returns the index of the first of the last `count` selected records of `range`.
    pub async fn start_of_last(
        &self,
        filter: &RecordFilter,
        range: Range<u64>,
        mut count: usize,
    ) -> Result<u64, AuditLogError> {
        let mut end = range.end;
        while end > range.start {
            let start = end.saturating_sub(STEP_LEAVES.min(4 * count as u64 + 16)).max(range.start);
            let mut found = Vec::new();
            let mut next = start;
            while next < end {
                let (selected, reached) = self.select(filter, next..end, false).await?;
                found.extend(selected.into_iter().map(|selected| selected.leaf.index));
                next = reached;
            }
            if let Some(first) = found.len().checked_sub(count) {
                return Ok(found.get(first).copied().unwrap_or(end));
            }
            count -= found.len();
            end = start;
        }
        Ok(range.start)
    }

    fn step(
        &self,
        filter: &RecordFilter,
        range: Range<u64>,
        is_whole: bool,
    ) -> Result<(Vec<SelectedRecord>, u64), AuditLogError> {
        let count = usize::try_from((range.end - range.start).min(STEP_LEAVES)).unwrap_or_default();
        let mut found = Vec::new();
        let mut bytes = 0;
        let mut next = range.start;
        for stored in self.leaves(range.start, count)? {
            next += 1;
            let Some(selected) = self.examine(filter, &stored, is_whole)? else { continue };
            bytes += selected.whole.as_ref().map_or(0, |(json, _)| json.len());
            found.push(selected);
            if bytes > STEP_BYTES {
                break;
            }
        }
        Ok((found, next))
    }

    fn examine(
        &self,
        filter: &RecordFilter,
        stored: &[u8],
        is_whole: bool,
    ) -> Result<Option<SelectedRecord>, AuditLogError> {
        let leaf = Leaf::from_bytes(stored).map_err(|error| ViewError::failed(&error))?;
        let tenant = filter.tenant.as_ref();
        // Only commands of `system` change other tenants.
        let foreign = tenant.filter(|tenant| tenant.as_str() != leaf.tenant);
        if leaf.revision < filter.floor.0
            || filter.command.is_some_and(|command| command != leaf.command)
            || (foreign.is_some() && leaf.tenant != TenantId::system().as_str())
        {
            return Ok(None);
        }
        let mut leaf = self.opened(&leaf, stored)?;
        let acted = |actor: String| leaf.caller == actor || leaf.on_behalf_of.as_ref() == Some(&actor);
        if !filter.actor.as_ref().map(ToString::to_string).is_none_or(acted) {
            return Ok(None);
        }
        if !is_whole && foreign.is_none() && filter.subject.is_none() {
            return Ok(Some(SelectedRecord { leaf, whole: None }));
        }
        let (record, evidence): (AuditRecord, Evidence) = match self.rows.audit_record(&leaf) {
            Err(StoreError::Pruned { upto }) => {
                return Err(AuditLogError::Pruned { first: self.first(Since::Revision(Revision(upto.0 + 1)))? });
            }
            read => read?,
        };
        if let Some(tenant) = foreign {
            let positions = record.positions_in(tenant);
            if positions.is_empty() {
                return Ok(None);
            }
            leaf.changes = positions.iter().map_while(|position| leaf.changes.get(*position).cloned()).collect();
            leaf.changed = positions.len() as u64;
        }
        if filter.subject.as_ref().is_some_and(|subject| !record.mentions(subject, tenant)) {
            return Ok(None);
        }
        let whole = is_whole.then(|| (record.to_json(leaf.index, tenant), evidence));
        Ok(Some(SelectedRecord { leaf, whole }))
    }

    fn opened(&self, leaf: &Leaf, stored: &[u8]) -> Result<Leaf, AuditLogError> {
        let mut openings = Vec::new();
        for (_, commitment) in commitments(&String::from_utf8_lossy(stored)) {
            openings.extend(self.rows.opening(leaf.index, commitment)?);
        }
        let openings = &openings;
        Ok(leaf.reveal(|commitment| {
            openings.iter().find(|opening| opening.stands == commitment).map(|opening| &*opening.value)
        }))
    }
}
