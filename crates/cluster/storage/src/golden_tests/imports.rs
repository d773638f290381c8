//! Samples of the commands that import a tenant and that prune change records.

use portcullis_machine::command::{BeginImport, CreateWebhook, ImportRecords, PruneChanges, WriteSchema};
use portcullis_machine::import::{self, Content, Defect, GrantRecord, Progress, Record, RecordKind, RequestRecord};
use portcullis_machine::{Command, Refusal};
use portcullis_model::{AccessReviewState, GrantState, Quota, RequestState, Revision};

use super::{access_reviews, deactivation, effects, elevation, grant, lock, role, tenant, tuple};

const CONTENT: Content = Content { checksum: [6; 32], records: 300 };

pub(super) fn begin() -> Command {
    Command::BeginImport(BeginImport { id: tenant(), content: CONTENT })
}

pub(super) fn records() -> Command {
    let records = std::iter::successors(record_after(None), |previous| record_after(Some(previous.kind())));
    Command::ImportRecords(ImportRecords { content: CONTENT, offset: 7, records: records.collect() })
}

pub(super) fn prune() -> Command {
    Command::PruneChanges(PruneChanges { upto: Revision(300), kept: vec![Revision(7)] })
}

pub(super) fn progress() -> Progress {
    Progress { content: CONTENT, imported: 7, last_kind: Some(RecordKind::Grant), awaiting_review: 3 }
}

pub(super) fn refusal() -> Refusal {
    Refusal::Import(import::Refusal::Invalid { number: 300, defect: Defect::ReviewMismatch })
}

fn record_after(previous: Option<RecordKind>) -> Option<Record> {
    Some(match previous {
        None => Record::Schema(WriteSchema { text: "definition user {}".to_owned() }),
        Some(RecordKind::Schema) => Record::Role(role().into(), true),
        Some(RecordKind::Role) => Record::Separation(elevation::separation().into()),
        Some(RecordKind::Separation) => Record::Entitlement(elevation::entitlement().into(), true),
        Some(RecordKind::Entitlement) => Record::Lock(lock().into()),
        Some(RecordKind::Lock) => Record::Deactivation(deactivation().into()),
        Some(RecordKind::Deactivation) => Record::External(elevation::external().into()),
        Some(RecordKind::External) => Record::Risk(effects::risk().into()),
        Some(RecordKind::Risk) => Record::Relationship(tuple().into()),
        Some(RecordKind::Relationship) => {
            let (grant, terms) = (grant(GrantState::Active), Some(elevation::terms()));
            Record::Grant(GrantRecord { grant, terms, entitlement_deleted: true }.into())
        }
        Some(RecordKind::Grant) => {
            let request = elevation::request(RequestState::Pending);
            Record::Request(RequestRecord { request, strict: None, entitlement_changed: true }.into())
        }
        Some(RecordKind::Request) => Record::ReviewedGrant(access_reviews::reviewed_grant().into()),
        Some(RecordKind::ReviewedGrant) => Record::AccessReview(access_reviews::review(AccessReviewState::Open).into()),
        Some(RecordKind::AccessReview) => Record::Quotas([(Quota::Grants, 300)].into()),
        Some(RecordKind::Quotas) => {
            let (id, url) = ("w".parse().unwrap(), "https://example.org/hook".parse().unwrap());
            Record::Webhook(
                CreateWebhook { id, url, events: [].into(), confirms: true, sealed_secret: vec![1, 2] }.into(),
            )
        }
        // Later kinds have samples of their own.
        Some(
            RecordKind::Webhook
            | RecordKind::Route
            | RecordKind::ScimSettings
            | RecordKind::ScimResource
            | RecordKind::Transmitter
            | RecordKind::RequestTerms
            | RecordKind::RequestGroups
            | RecordKind::ScimAlias
            | RecordKind::DeactivationOwner
            | RecordKind::Store
            | RecordKind::Model
            | RecordKind::Assertions,
        ) => return None,
    })
}
