use std::collections::BTreeSet;

use portcullis_model::TenantId;
use serde::{Deserialize, Serialize};

use super::validate::Importer;
use super::{Content, Defect, Record, RecordKind, Refusal, WEIGHT_MAX};
use crate::command::{Context, Decided, Stop};
use crate::outcome::Imported;
use crate::{Effect, State, Touch, WriteSet};

/// Adds the next records of an import. They are of one kind, and do not depend on each other.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportRecords {
    pub content: Content,
    /// The number of records before these.
    pub offset: u64,
    pub records: Vec<Record>,
}

impl ImportRecords {
    pub(crate) fn blank_secrets(&mut self) {
        for record in &mut self.records {
            if let Record::Webhook(create) = record {
                create.sealed_secret.clear();
            }
        }
    }

    /// Declares the schema, which stands for every check of the tenant: the last record makes all its data take effect.
    pub(crate) fn write_set(&self, tenant: &TenantId) -> WriteSet {
        let deactivations = self.records.iter().filter_map(|record| {
            if let Record::Deactivation(record) = record {
                Some(Touch::Deactivation(tenant.clone(), record.subject.clone()))
            } else {
                None
            }
        });
        let may_add = vec![Touch::Tenant(tenant.clone()), Touch::Schema(tenant.clone())];
        WriteSet { may_remove: may_add.iter().cloned().chain(deactivations).collect(), may_add }
    }

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided<Imported>, Stop> {
        let tenant = context.tenant;
        let added = self.records.len() as u64;
        let out_of_step = || Refusal::OutOfStep(tenant.clone());
        let progress = context.state.import(tenant)?.filter(|progress| progress.content == self.content);
        let progress = progress.ok_or_else(out_of_step)?;
        let end = self.offset.saturating_add(added);
        if end <= progress.imported {
            return Ok((Imported { records: progress.imported, added: 0 }, Vec::new()));
        }
        if self.offset != progress.imported || end > self.content.records {
            return Err(out_of_step().into());
        }
        let mut importer = Importer::new(context, progress)?;
        let mut keys = BTreeSet::new();
        let mut weight = 0;
        for (index, record) in self.records.iter().enumerate() {
            let kind = record.kind();
            let earlier = &self.records[..index];
            let is_ordered = importer.progress.last_kind <= Some(kind)
                && record.can_follow(earlier)
                && (kind != RecordKind::Webhook || end == self.content.records);
            weight += record.weight();
            importer.progress.imported += 1;
            importer.progress.last_kind = Some(kind);
            importer.require(is_ordered, Defect::OutOfOrder)?;
            importer.require(weight <= WEIGHT_MAX, Defect::TooLarge)?;
            importer.require(keys.insert(record.key()), Defect::Repeated)?;
            importer.add(record)?;
        }
        let progress = importer.progress;
        importer.require(progress.is_incomplete() || progress.awaiting_review == 0, Defect::ReviewMismatch)?;
        importer.check_model_order()?;
        let mut effects = importer.effects;
        effects.push(Effect::Import { tenant: tenant.clone(), progress: Box::new(progress) });
        Ok((Imported { records: end, added }, effects))
    }
}
