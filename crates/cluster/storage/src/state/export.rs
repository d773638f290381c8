//! Reads everything that belongs to a tenant as the records of an export.

use std::collections::BTreeSet;

use portcullis_machine::command::{CreateWebhook, WriteSchema};
use portcullis_machine::import::{GrantRecord, Record, RequestRecord};
use portcullis_model::{Grant, Role, RoleId, TenantId, TupleFilter, Webhook};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::keys::Key;
use super::latest::LatestReader;
use super::reads::{Reads, StoreError};
use super::source::{Page, Source};
use super::table::{KeyType, Table, TableInfo};
use super::tables::access_reviews::{ACCESS_REVIEW, REVIEWED_GRANT};
use super::tables::constraints::{ELEVATED_ONLY, SEPARATION, TERMS};
use super::tables::deactivations::{DEACTIVATION, DEACTIVATION_OWNER};
use super::tables::entitlements::ENTITLEMENT;
use super::tables::externals::EXTERNAL;
use super::tables::grants::GRANT;
use super::tables::idp::{SCIM_ALIAS, SCIM_ENTRY, SCIM_SETTINGS, TRANSMITTER};
use super::tables::locks::LOCK;
use super::tables::openfga::{ASSERTIONS, MODEL, STORE};
use super::tables::relationships::{SCHEMA, TUPLE};
use super::tables::requests::{ACCESS_REQUEST, REQUEST_GROUPS, REQUEST_TERMS};
use super::tables::risk::RISK;
use super::tables::roles::ROLE;
use super::tables::routes::ROUTE;
use super::tables::strict::{STRICT, STRICT_REQUEST};
use super::tables::tenants::QUOTAS;
use super::tables::webhooks::WEBHOOK;

/// The number of rows read at a time.
const PAGE_ROWS: usize = 500;

/// The tables whose rows are exported.
static EXPORTED: &[&TableInfo] = &[
    &SCHEMA.info,
    &ROLE.info,
    &ELEVATED_ONLY.info,
    &SEPARATION.info,
    &ENTITLEMENT.info,
    &STRICT.info,
    &LOCK.info,
    &DEACTIVATION.info,
    &EXTERNAL.info,
    &RISK.info,
    &TUPLE.info,
    &GRANT.info,
    &TERMS.info,
    &ACCESS_REQUEST.info,
    &STRICT_REQUEST.info,
    &REQUEST_TERMS.info,
    &REQUEST_GROUPS.info,
    &REVIEWED_GRANT.info,
    &ACCESS_REVIEW.info,
    &ROUTE.info,
    &STORE.info,
    &MODEL.info,
    &ASSERTIONS.info,
    &SCIM_SETTINGS.info,
    &SCIM_ENTRY.info,
    &SCIM_ALIAS.info,
    &DEACTIVATION_OWNER.info,
    &TRANSMITTER.info,
    &QUOTAS.info,
    &WEBHOOK.info,
];

type ReadPage = fn(&Rows<'_>) -> Result<Page<Record>, StoreError>;

/// The readers of each kind of record, in the order of the kinds.
static KINDS: &[ReadPage] = &[
    |rows| rows.page(&STORE, &|store| Ok(Record::Store(store.into()))),
    |rows| rows.page(&SCHEMA, &|schema| Ok(Record::Schema(WriteSchema { text: schema.text }))),
    |rows| rows.roles(),
    |rows| rows.page(&SEPARATION, &|separation| Ok(Record::Separation(separation.into()))),
    |rows| {
        rows.page(&ENTITLEMENT, &|entitlement| {
            let is_strict = rows.reader.is_strict(rows.tenant, &entitlement.id)?;
            Ok(Record::Entitlement(entitlement.into(), is_strict))
        })
    },
    |rows| rows.page(&LOCK, &|lock| Ok(Record::Lock(lock.into()))),
    |rows| rows.page(&DEACTIVATION, &|deactivation| Ok(Record::Deactivation(deactivation.into()))),
    |rows| rows.page(&EXTERNAL, &|external| Ok(Record::External(external.into()))),
    |rows| rows.page(&RISK, &|risk| Ok(Record::Risk(risk.into()))),
    |rows| {
        let Page { items, next } =
            rows.reader.relationships(rows.tenant, &TupleFilter::default(), rows.after, PAGE_ROWS)?;
        Ok(Page { items: items.into_iter().map(|tuple| Record::Relationship(tuple.into())).collect(), next })
    },
    |rows| rows.page(&GRANT, &|grant| rows.grant(grant)),
    |rows| {
        rows.page(&ACCESS_REQUEST, &|request| {
            let strict = rows.reader.strict_request(rows.tenant, &request.id)?;
            let entitlement = rows.reader.entitlement(rows.tenant, &request.entitlement)?;
            let entitlement_changed = entitlement.is_none_or(|current| current.modified != request.entitlement_version);
            Ok(Record::Request(Box::new(RequestRecord { request, strict, entitlement_changed })))
        })
    },
    |rows| rows.page(&REVIEWED_GRANT, &|item| Ok(Record::ReviewedGrant(item.into()))),
    |rows| rows.page(&ACCESS_REVIEW, &|review| Ok(Record::AccessReview(review.into()))),
    |rows| rows.page(&ROUTE, &|route| Ok(Record::Route(route.into()))),
    |rows| rows.page(&SCIM_SETTINGS, &|settings| Ok(Record::ScimSettings(settings.into()))),
    |rows| rows.page(&SCIM_ENTRY, &|entry| Ok(Record::ScimResource(entry.into()))),
    |rows| rows.page(&TRANSMITTER, &|transmitter| Ok(Record::Transmitter(transmitter.into()))),
    |rows| rows.page(&REQUEST_TERMS, &|terms| Ok(Record::RequestTerms(terms.into()))),
    |rows| rows.page(&SCIM_ALIAS, &|alias| Ok(Record::ScimAlias(alias.into()))),
    |rows| rows.page(&DEACTIVATION_OWNER, &|row| Ok(Record::DeactivationOwner(row))),
    |rows| rows.page(&MODEL, &|model| Ok(Record::Model(model.into()))),
    |rows| rows.page(&ASSERTIONS, &|assertions| Ok(Record::Assertions(assertions.into()))),
    |rows| rows.page(&REQUEST_GROUPS, &|row| Ok(Record::RequestGroups(row.into()))),
    |rows| {
        let quotas = rows.reader.rows.get(&QUOTAS, rows.tenant, ())?.filter(|quotas| !quotas.is_empty());
        Ok(Page { items: quotas.into_iter().map(Record::Quotas).collect(), next: None })
    },
    |rows| {
        rows.page(&WEBHOOK, &|Webhook { id, url, events, confirms, .. }| {
            Ok(Record::Webhook(Box::new(CreateWebhook { id, url, events, confirms, sealed_secret: Vec::new() })))
        })
    },
];

/// The position of an export. The default is its start.
#[derive(Debug, Default)]
pub struct ExportCursor {
    kind: usize,
    after: Option<Vec<u8>>,
}

impl LatestReader {
    /// Returns the next records of a tenant and advances the cursor. Returns none at the end.
    pub fn export(&self, tenant: &TenantId, cursor: &mut ExportCursor) -> Result<Vec<Record>, StoreError> {
        while let Some(read) = KINDS.get(cursor.kind) {
            let page = read(&Rows { reader: self, tenant, after: cursor.after.as_deref() })?;
            cursor.kind += usize::from(page.next.is_none());
            cursor.after = page.next;
            if !page.items.is_empty() {
                return Ok(page.items);
            }
        }
        Ok(Vec::new())
    }
}

impl Reads {
    /// Returns whether a tenant has any exported row other than its quotas.
    pub(super) fn has_exported_rows(&self, tenant: &TenantId) -> Result<bool, StoreError> {
        for table in EXPORTED.iter().filter(|table| table.tag != QUOTAS.info.tag) {
            if self.rows(&Key::new(self.keys.group, Some(tenant), table.tag)).next().transpose()?.is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Puts each role after those that it inherits. Returns `None` if one of those is missing.
pub(super) fn in_order_of_inheritance(mut waiting: Vec<Role>) -> Option<Vec<Role>> {
    let mut ordered = Vec::new();
    let mut done = BTreeSet::<RoleId>::new();
    while !waiting.is_empty() {
        let ready: Vec<Role> = waiting.extract_if(.., |role| role.inherits.is_subset(&done)).collect();
        if ready.is_empty() {
            return None;
        }
        done.extend(ready.iter().map(|role| role.id.clone()));
        ordered.extend(ready);
    }
    Some(ordered)
}

/// A tenant's rows after a cursor.
struct Rows<'a> {
    reader: &'a LatestReader,
    tenant: &'a TenantId,
    after: Option<&'a [u8]>,
}

impl Rows<'_> {
    fn page<K: KeyType, V: Serialize + DeserializeOwned>(
        &self,
        table: &Table<TenantId, K, V>,
        record: &dyn Fn(V) -> Result<Record, StoreError>,
    ) -> Result<Page<Record>, StoreError> {
        let Page { items, next } = self.reader.rows.page(table, self.tenant, self.after, PAGE_ROWS)?;
        Ok(Page { items: items.into_iter().map(record).collect::<Result<_, _>>()?, next })
    }

    /// Returns all roles, each after those that it inherits. A node holds every role in memory anyway.
    fn roles(&self) -> Result<Page<Record>, StoreError> {
        let malformed = || StoreError::malformed(ROLE.prefix(self.reader.rows.keys(), self.tenant).as_bytes());
        let roles = in_order_of_inheritance(self.reader.rows.all(&ROLE, self.tenant)?).ok_or_else(malformed)?;
        let record = |role: Role| {
            let elevated_only = self.reader.is_elevated_only(self.tenant, &role.id)?;
            Ok(Record::Role(role.into(), elevated_only))
        };
        Ok(Page { items: roles.into_iter().map(record).collect::<Result<_, StoreError>>()?, next: None })
    }

    fn grant(&self, grant: Grant) -> Result<Record, StoreError> {
        let terms = self.reader.rows.get(&TERMS, self.tenant, &grant.id)?;
        let entitlement_deleted = match terms.as_ref().and_then(|terms| terms.entitlement.as_ref()) {
            Some(id) => {
                self.reader.entitlement(self.tenant, id)?.is_none_or(|current| grant.created <= current.created)
            }
            None => false,
        };
        Ok(Record::Grant(Box::new(GrantRecord { grant, terms, entitlement_deleted })))
    }
}

#[cfg(test)]
mod tests {
    use super::EXPORTED;
    use crate::state::tables::{self, idempotency, idp, imports, webhooks};

    /// A new table needs a record or a field in the export, or an entry here and in `docs/operate/tenants.md`.
    #[test]
    fn every_table_of_a_tenant_is_exported_or_deliberately_left_out() {
        let left_out = [
            &idempotency::IDEMPOTENCY_RECORDS.info,
            &webhooks::WEBHOOK_PROGRESS.info,
            &webhooks::DEAD_LETTER.info,
            &webhooks::DISCARDED.info,
            &imports::IMPORT.info,
            &tables::moves::ARRIVAL.info,
            &tables::openfga::STORE_CHANGE.info,
            &idp::SCIM_ORDER.info,
            &idp::SCIM_POSITION.info,
            &idp::SCIM_COUNT.info,
            &idp::SCIM_ALIAS_BY_USER.info,
            &idp::RECEIVED.info,
            &idp::RECEIVED_BY_AGE.info,
            &tables::targets::TARGET.info,
            &tables::targets::MIRROR.info,
            &tables::requests::REQUEST_KEEP_ALIVE.info,
        ];
        for table in tables::all().filter(|table| table.is_per_tenant && table.is_hashed()) {
            let listed = EXPORTED.iter().chain(&left_out).filter(|listed| listed.tag == table.tag).count();
            assert_eq!(listed, 1, "table {:#04x}", table.tag);
        }
    }
}
