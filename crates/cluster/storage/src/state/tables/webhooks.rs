//! Webhooks, their delivery progress and their dead letters.

use portcullis_machine::WebhookEffect;
use portcullis_model::{DeadLetter, EventPlace, Revision, TenantId, Webhook, WebhookId, WebhookProgress};

use crate::resident::Resident;
use crate::state::batch::Batch;
use crate::state::latest::LatestReader;
use crate::state::reads::{StoreError, decode};
use crate::state::source::{Page, Source};
use crate::state::table::{Erase, Kind, Table, key_type, tables};

tables! {
    #[kept(Live)]
    WEBHOOK: Table<TenantId, WebhookId, Webhook> = Table::new(0x70, Kind::Hashed, Erase::Skip).loaded_by(load);
    #[kept(Live)]
    WEBHOOK_PROGRESS: Table<TenantId, WebhookId, WebhookProgress> = Table::new(0x71, Kind::Hashed, Erase::Skip);
    /// Dead-lettered events, by webhook and event position.
    #[kept(Limit("the latest 1,000 of each webhook"))]
    DEAD_LETTER: Table<TenantId, (WebhookId, EventPlace), DeadLetter> = Table::new(0x72, Kind::Hashed, Erase::Skip);
    /// The ranges of revisions whose grant events may have been discarded, by webhook and first revision.
    #[kept(Forever("a discarded grant must never count as confirmed"))]
    DISCARDED: Table<TenantId, (WebhookId, Revision), (Revision, Revision)> = Table::new(0x73, Kind::Hashed, Erase::Skip);
}

key_type!(EventPlace, EventPlace, |key, event| key.number(event.revision.0).number(event.effect.into()));

impl LatestReader {
    pub fn webhook(&self, tenant: &TenantId, id: &WebhookId) -> Result<Option<(Webhook, WebhookProgress)>, StoreError> {
        Ok(self.rows.get(&WEBHOOK, tenant, id)?.zip(self.rows.get(&WEBHOOK_PROGRESS, tenant, id)?))
    }

    /// Returns whether the event of the grant created at a revision may have been discarded, or `None` if the webhook has not
    /// recorded its discarded events.
    pub fn is_discarded(
        &self,
        tenant: &TenantId,
        webhook: &WebhookId,
        created: Revision,
    ) -> Result<Option<bool>, StoreError> {
        let Some((_, unrecorded)) = self.rows.get(&DISCARDED, tenant, (webhook, Revision(0)))? else { return Ok(None) };
        Ok(Some(created <= unrecorded || self.rows.get(&DISCARDED, tenant, (webhook, created))?.is_some()))
    }

    /// Returns a tenant's webhooks, ordered by ID.
    pub fn webhooks(&self, tenant: &TenantId) -> Result<Vec<Webhook>, StoreError> {
        self.rows.all(&WEBHOOK, tenant)
    }

    pub fn all_webhooks(&self) -> Result<Vec<(TenantId, WebhookId)>, StoreError> {
        let mut all = Vec::new();
        for tenant in self.tenants(None, usize::MAX)?.items {
            all.extend(self.webhooks(&tenant.id)?.into_iter().map(|webhook| (tenant.id.clone(), webhook.id)));
        }
        Ok(all)
    }

    /// Lists a webhook's dead-lettered events, in log order.
    pub fn dead_letters(
        &self,
        tenant: &TenantId,
        webhook: &WebhookId,
        after: Option<&[u8]>,
        max: usize,
    ) -> Result<Page<DeadLetter>, StoreError> {
        self.rows.page_under(&DEAD_LETTER, tenant, webhook, after, max)
    }
}

impl Batch<'_> {
    pub(super) fn write_webhook(
        &mut self,
        tenant: &TenantId,
        id: &WebhookId,
        effect: &WebhookEffect,
    ) -> Result<(), StoreError> {
        match effect {
            WebhookEffect::Put(webhook) => self.put(&WEBHOOK, tenant, id, webhook),
            WebhookEffect::Told(progress) => self.put(&WEBHOOK_PROGRESS, tenant, id, progress),
            WebhookEffect::PutLetter(letter) => self.put(&DEAD_LETTER, tenant, (id, letter.place), letter),
            WebhookEffect::DeleteLetter(position) => self.delete(&DEAD_LETTER, tenant, (id, *position)),
            WebhookEffect::Discarded { first, last } => self.put(&DISCARDED, tenant, (id, *first), &(*first, *last)),
            WebhookEffect::Delete => {
                for (first, _) in self.reads.page_under(&DISCARDED, tenant, id, None, usize::MAX)?.items {
                    self.delete(&DISCARDED, tenant, (id, first))?;
                }
                for letter in self.reads.page_under(&DEAD_LETTER, tenant, id, None, usize::MAX)?.items {
                    self.delete(&DEAD_LETTER, tenant, (id, letter.place))?;
                }
                self.delete(&WEBHOOK_PROGRESS, tenant, id)?;
                self.delete(&WEBHOOK, tenant, id)
            }
        }
    }
}

fn load(resident: &mut Resident, tenant: &TenantId, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
    decode(key, value).map(|webhook| resident.put_webhook(tenant, &webhook))
}
