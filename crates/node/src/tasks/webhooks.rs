//! Webhook state: the configured webhooks, and the delivery progress that the leader records.
//!
//! The server decides which events are delivered, and how. The change records are the outbox: they are the same on
//! every node and are kept, so a new leader resumes from the last recorded progress and redelivers any later events.

use std::collections::BTreeMap;
use std::sync::Arc;

use portcullis_machine::command::{Deliveries, NoteDeliveries};
use portcullis_machine::{Change, Command, since};
use portcullis_model::{
    DeadLetter, EventKind, EventPlace, Grant, Revision, TenantId, Webhook, WebhookId, WebhookProgress, limit,
};
use portcullis_storage::resident::Webhooks;
use portcullis_storage::state::{HistoryError, LatestReader, Page, StoreError};

use crate::node::Node;
use crate::read::list::{Listed, Source};
use crate::read::past::blocking;
use crate::read::view::ViewError;
use crate::tasks::scheduler::propose;

/// A webhook and its delivery status.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WebhookStatus {
    /// The webhook.
    pub webhook: Webhook,
    /// Its delivery progress.
    pub progress: WebhookProgress,
    /// Its dead letters.
    pub letters: Vec<DeadLetter>,
}

/// The confirmation status of a grant at a webhook that provisions grants in another system.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Confirmation {
    /// No response has been recorded yet.
    Pending,
    /// The grant is usable in that system.
    Confirmed,
    /// Delivery failed for this reason, and is retried only on request.
    Failed(String),
    /// The event may be among the dead letters that were discarded.
    Unknown,
}

impl WebhookStatus {
    /// Returns a grant's confirmation status; `None` if the webhook does not confirm grants or the grant predates it.
    pub fn confirmation(&self, grant: &Grant) -> Option<Confirmation> {
        if !self.webhook.confirms || grant.created <= self.webhook.created {
            return None;
        }
        // Grants created by one change are not distinguished: if one failed, all are reported as failed.
        let is_of_it =
            |letter: &&DeadLetter| letter.place.revision == grant.created && letter.kind == EventKind::GrantCreated;
        if let Some(letter) = self.letters.iter().find(is_of_it) {
            return Some(Confirmation::Failed(letter.error.clone()));
        }
        if self.progress.upto < EventPlace::end_of(grant.created) {
            return Some(Confirmation::Pending);
        }
        // The oldest dead letters are discarded first, so an event after a retained one was delivered.
        let is_behind_kept = self.letters.first().is_some_and(|first| first.place.revision < grant.created);
        let is_sure = self.progress.forgotten == 0 || is_behind_kept;
        Some(if is_sure { Confirmation::Confirmed } else { Confirmation::Unknown })
    }
}

impl Node {
    /// Returns the webhooks to deliver to, which are none unless this node leads. The leader returns the same `Arc`
    /// until they change.
    pub fn webhooks_to_deliver(&self) -> Arc<Webhooks> {
        let leads = self.represents_cluster();
        let can = self.reader.active_version().is_ok_and(|version| version >= since::WEBHOOKS);
        if leads && can { Arc::clone(self.reader.view().resident.webhooks()) } else { Arc::default() }
    }

    /// Returns a webhook's latest status; `None` if it does not exist.
    pub async fn webhook_now(
        &self,
        tenant: &TenantId,
        webhook: &WebhookId,
    ) -> Result<Option<WebhookStatus>, ViewError> {
        let (reader, tenant, webhook) = (self.reader.clone(), tenant.clone(), webhook.clone());
        blocking(move || Ok(standing(&reader.present()?, &tenant, &webhook)?)).await
    }

    /// Returns the change record at a revision, if it is visible and that entry was a command.
    pub async fn change(&self, revision: Revision) -> Result<Option<Change>, ViewError> {
        let reader = self.reader.clone();
        blocking(move || if revision > reader.view().revision { Ok(None) } else { Ok(reader.change(revision)?) }).await
    }

    /// Records webhook delivery progress and returns whether that succeeded. Idempotent.
    pub async fn note_deliveries(self: &Arc<Self>, webhooks: BTreeMap<(TenantId, WebhookId), Deliveries>) -> bool {
        propose(self, self.reached_clock(), Command::NoteDeliveries(NoteDeliveries { webhooks })).await
    }

    /// Returns a webhook and its status. Reads the latest state for a historical `source`.
    pub fn webhook(
        &self,
        source: &Source,
        tenant: &TenantId,
        webhook: &WebhookId,
    ) -> Result<Listed<Option<WebhookStatus>>, ViewError> {
        self.as_of_now(source, |present| standing(present, tenant, webhook))
    }

    /// The webhooks of a tenant, in the order of their ids.
    pub fn webhooks(&self, source: &Source, tenant: &TenantId) -> Result<Listed<Vec<WebhookStatus>>, ViewError> {
        self.as_of_now(source, |present| {
            let webhooks = present.webhooks(tenant)?;
            let standing = webhooks.iter().map(|webhook| standing(present, tenant, &webhook.id));
            Ok(standing.collect::<Result<Vec<_>, _>>()?.into_iter().flatten().collect())
        })
    }

    /// Lists the webhooks that confirm grants.
    pub fn confirming(&self, source: &Source, tenant: &TenantId) -> Result<Vec<WebhookStatus>, ViewError> {
        let read = self.as_of_now(source, |present| {
            let webhooks = present.webhooks(tenant)?;
            let confirming = webhooks.iter().filter(|webhook| webhook.confirms);
            // The webhook of a deleted tenant receives no grants of `system`.
            let is_moved = |webhook: &&Webhook| {
                *tenant == TenantId::system() && webhook.id.as_str().starts_with("deleted-tenant-")
            };
            let confirming = confirming.filter(|webhook| !is_moved(webhook));
            let standing = confirming.map(|webhook| standing(present, tenant, &webhook.id));
            Ok(standing.collect::<Result<Vec<_>, _>>()?.into_iter().flatten().collect())
        });
        read.map(|read| read.found)
    }

    /// Lists a webhook's dead letters in log order.
    pub fn dead_letters(
        &self,
        source: &Source,
        tenant: &TenantId,
        webhook: &WebhookId,
        after: Option<&[u8]>,
        max: usize,
    ) -> Result<Listed<Page<DeadLetter>>, ViewError> {
        self.as_of_now(source, |present| present.dead_letters(tenant, webhook, after, max))
    }

    fn as_of_now<T>(
        &self,
        source: &Source,
        read: impl Fn(&LatestReader) -> Result<T, StoreError>,
    ) -> Result<Listed<T>, ViewError> {
        source.read(|_| self.reader.present().and_then(|present| read(&present)).map_err(HistoryError::from), &read)
    }
}

fn standing(
    present: &LatestReader,
    tenant: &TenantId,
    webhook: &WebhookId,
) -> Result<Option<WebhookStatus>, StoreError> {
    let Some((webhook, progress)) = present.webhook(tenant, webhook)? else { return Ok(None) };
    let letters = present.dead_letters(tenant, &webhook.id, None, limit::DEAD_LETTERS_MAX)?.items;
    Ok(Some(WebhookStatus { webhook, progress, letters }))
}

#[cfg(test)]
mod tests {
    use portcullis_model::{Actor, GrantState, Timestamp, Verified, Webhook, Window};

    use super::*;

    fn grant(created: u64) -> Grant {
        Grant {
            id: "g".parse().unwrap(),
            subject: "user:a".parse().unwrap(),
            role: "viewer".parse().unwrap(),
            scope: "document:plan".parse().unwrap(),
            window: Window::default(),
            state: GrantState::Active,
            reason: None,
            granted_by: Actor {
                caller: "user:admin".parse().unwrap(),
                on_behalf_of: None,
                verified: Verified::Assumed,
            },
            granted_at: Timestamp(0),
            created: Revision(created),
            modified: Revision(created),
        }
    }

    #[test]
    fn a_grant_is_confirmed_once_its_change_is_delivered_without_dead_letters() {
        let letter = |revision, kind| DeadLetter {
            place: EventPlace { revision: Revision(revision), effect: 1 },
            kind,
            attempts: 12,
            error: "why".to_owned(),
            at: Timestamp(0),
            is_due: false,
        };
        let standing = |confirms, forgotten| WebhookStatus {
            webhook: Webhook {
                id: "w".parse().unwrap(),
                url: "https://example.org/hook".parse().unwrap(),
                events: [].into(),
                confirms,
                sealed_secret: Vec::new(),
                created: Revision(3),
                redelivered: Revision(0),
            },
            progress: WebhookProgress { upto: EventPlace { revision: Revision(9), effect: 0 }, forgotten },
            letters: vec![letter(5, EventKind::GrantCreated), letter(7, EventKind::GrantRevoked)],
        };
        for (created, expected) in [
            (2, None),
            (3, None),
            (4, Some(Confirmation::Confirmed)),
            (5, Some(Confirmation::Failed("why".to_owned()))),
            (7, Some(Confirmation::Confirmed)),
            (8, Some(Confirmation::Confirmed)),
            // Other events of its change may be undelivered, and one of them may be the grant.
            (9, Some(Confirmation::Pending)),
            (10, Some(Confirmation::Pending)),
        ] {
            assert_eq!(standing(true, 0).confirmation(&grant(created)), expected, "{created}");
            assert_eq!(standing(false, 0).confirmation(&grant(created)), None);
            // An event older than every retained dead letter may have failed and been discarded.
            let expected = if created == 4 { Some(Confirmation::Unknown) } else { expected };
            assert_eq!(standing(true, 1).confirmation(&grant(created)), expected, "{created}, with some forgotten");
        }
        let none_kept = WebhookStatus { letters: Vec::new(), ..standing(true, 1) };
        assert_eq!(none_kept.confirmation(&grant(7)), Some(Confirmation::Unknown));
    }
}
