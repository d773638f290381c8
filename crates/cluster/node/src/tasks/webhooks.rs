//! Webhook state: the configured webhooks, and the delivery progress that the leader records.
//!
//! The server decides which events are delivered, and how. The change records are the outbox: they are the same on
//! every node and are kept, so a new leader resumes from the last recorded progress and redelivers any later events.

use std::collections::BTreeMap;
use std::sync::Arc;

use portcullis_machine::command::{Deliveries, NoteDeliveries};
use portcullis_machine::event::{About, Event, event, events};
use portcullis_machine::{Change, Command, Effect};
use portcullis_model::{
    DeadLetter, EventKind, EventPlace, Grant, GrantId, GroupId, Revision, TenantId, Webhook, WebhookId,
    WebhookProgress, limit,
};
use portcullis_storage::resident::Webhooks;
use portcullis_storage::state::{HistoryError, LatestReader, Page, StoreError};

use crate::CallScope;
use crate::facets::Events;
use crate::read::list::{Listed, Source};
use crate::read::past::blocking;
use crate::read::view::ViewError;
use crate::tasks::scheduler::{by_tenant, propose};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WebhookStatus {
    pub webhook: Webhook,
    pub progress: WebhookProgress,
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
    /// Returns the status of a grant from before its tenant moved here. `event` is its position if it was taken over.
    fn moved_confirmation(&self, event: Option<EventPlace>, is_discarded: Option<bool>) -> Confirmation {
        match self.letters.iter().find(|letter| Some(letter.place) == event) {
            Some(letter) => Confirmation::Failed(letter.error.clone()),
            None if event.is_some_and(|event| self.progress.upto < event) => Confirmation::Pending,
            None if is_discarded.unwrap_or(self.progress.forgotten > 0) => Confirmation::Unknown,
            None => Confirmation::Confirmed,
        }
    }

    /// Returns the status of the grant whose event is at `event`. `is_discarded` is `None` if discarded events are only counted.
    fn confirmation(&self, event: EventPlace, is_discarded: Option<bool>) -> Confirmation {
        let is_of_it =
            |letter: &&DeadLetter| letter.place.revision == event.revision && letter.kind == EventKind::GrantCreated;
        if let Some(letter) = self.letters.iter().find(is_of_it) {
            return Confirmation::Failed(letter.error.clone());
        }
        if self.progress.upto < event {
            return Confirmation::Pending;
        }
        // The oldest dead letters are discarded first, so an event after a retained one was delivered.
        let is_after_kept = self.letters.first().is_some_and(|first| first.place.revision < event.revision);
        let is_unknown = is_discarded.unwrap_or(self.progress.forgotten > 0 && !is_after_kept);
        if is_unknown { Confirmation::Unknown } else { Confirmation::Confirmed }
    }
}

/// The status of some grants at each webhook that confirms them.
pub type Confirmations = BTreeMap<GrantId, Vec<(WebhookId, Confirmation)>>;

impl Events<'_> {
    /// Returns the webhooks to deliver to, which are none unless this node leads.
    pub fn webhooks_to_deliver(self) -> Arc<Webhooks> {
        if !self.delivers() {
            return Arc::default();
        }
        let mut webhooks = Arc::clone(self.node.reader.view().resident.webhooks());
        if !webhooks.keys().all(|(tenant, _)| self.serves(tenant)) {
            Arc::make_mut(&mut webhooks).retain(|(tenant, _), _| self.serves(tenant));
        }
        webhooks
    }

    /// Returns one of [`Self::webhooks_to_deliver`].
    pub fn webhook_to_deliver(self, tenant: &TenantId, id: &WebhookId) -> Option<Arc<Webhook>> {
        if !self.delivers() || !self.serves(tenant) {
            return None;
        }
        self.node.reader.view().resident.webhooks().get(&(tenant.clone(), id.clone())).cloned()
    }

    /// A stopped replica may still name itself the leader, and its delivery tasks would keep it alive.
    fn delivers(self) -> bool {
        self.node.represents_cluster() && !self.node.is_stopping.load(std::sync::atomic::Ordering::Acquire)
    }

    /// Only a tenant's owner sends its events, and a recovering shard does not know yet which tenants it owns.
    fn serves(self, tenant: &TenantId) -> bool {
        !self.node.reader.view().resident.is_held(tenant)
            && self.node.shards().may_serve(CallScope::Tenant(tenant)).is_ok()
    }

    /// Returns a webhook's latest status; `None` if it does not exist.
    pub async fn webhook_now(self, tenant: &TenantId, webhook: &WebhookId) -> Result<Option<WebhookStatus>, ViewError> {
        let reader = self.node.reader.clone();
        let tenant = tenant.clone();
        let webhook = webhook.clone();
        blocking(move || Ok(read_status(&reader.present()?, &tenant, &webhook)?)).await
    }

    /// Returns the change record at a revision, if it is visible and that entry was a command.
    pub async fn change(self, revision: Revision) -> Result<Option<Change>, ViewError> {
        let reader = self.node.reader.clone();
        blocking(move || if revision > reader.view().revision { Ok(None) } else { Ok(reader.change(revision)?) }).await
    }

    /// Returns the shards and positions at which the events of dead letters happened.
    pub async fn origins(
        self,
        tenant: &TenantId,
        letters: &[DeadLetter],
    ) -> Result<Vec<(GroupId, EventPlace)>, ViewError> {
        let arrived = self.node.reader.view().resident.arrival(tenant).map(|arrival| arrival.revision);
        let takeover = match arrived.filter(|arrived| letters.iter().any(|letter| letter.place.revision == *arrived)) {
            Some(arrived) => self.change(arrived).await?,
            None => None,
        };
        let origin = |&DeadLetter { place, .. }: &DeadLetter| {
            let change = takeover.as_ref().filter(|change| change.revision == place.revision);
            let carried = change.and_then(|change| event(change, place.effect)?.carried);
            carried.map_or((self.node.group_id, place), |carried| (carried.shard, carried.place))
        };
        Ok(letters.iter().map(origin).collect())
    }

    /// Records webhook delivery progress and returns whether that succeeded. Idempotent.
    pub async fn note_deliveries(self, mut webhooks: BTreeMap<(TenantId, WebhookId), Deliveries>) -> bool {
        webhooks.retain(|(tenant, _), _| !self.node.reader.view().resident.is_held(tenant));
        let node = self.node.shared();
        let notes = by_tenant(webhooks, |((tenant, _), _)| tenant).into_iter().map(|webhooks| {
            let webhooks = webhooks.into_iter().collect();
            propose(&node, node.reached_clock(), Command::NoteDeliveries(NoteDeliveries { webhooks }))
        });
        !futures::future::join_all(notes).await.contains(&false)
    }

    /// Returns a webhook and its status. Reads the latest state for a historical `source`.
    pub fn webhook(
        self,
        source: &Source,
        tenant: &TenantId,
        webhook: &WebhookId,
    ) -> Result<Listed<Option<WebhookStatus>>, ViewError> {
        self.as_of_now(source, |present| read_status(present, tenant, webhook))
    }

    /// The webhooks of a tenant, in the order of their ids.
    pub fn webhooks(self, source: &Source, tenant: &TenantId) -> Result<Listed<Vec<WebhookStatus>>, ViewError> {
        self.as_of_now(source, |present| {
            let webhooks = present.webhooks(tenant)?;
            let statuses = webhooks.iter().map(|webhook| read_status(present, tenant, &webhook.id));
            Ok(statuses.collect::<Result<Vec<_>, _>>()?.into_iter().flatten().collect())
        })
    }

    /// Returns the status of grants at the webhooks that confirm grants and were created before them.
    pub fn confirmations(
        self,
        source: &Source,
        tenant: &TenantId,
        grants: &[Grant],
    ) -> Result<Confirmations, ViewError> {
        let read = self.as_of_now(source, |present| {
            let webhooks = present.webhooks(tenant)?;
            let confirming = webhooks.iter().filter(|webhook| webhook.confirms);
            // The webhook of a deleted tenant receives no grants of `system`.
            let is_moved = |webhook: &&Webhook| {
                *tenant == TenantId::system() && webhook.id.as_str().starts_with("deleted-tenant-")
            };
            let mut found = Confirmations::new();
            let arrived = self.node.reader.view().resident.arrival(tenant).map_or_default(|it| it.revision);
            let has_moved = confirming.clone().next().is_some() && grants.iter().any(|grant| grant.created < arrived);
            let taken_over = if has_moved { self.taken_over(tenant, arrived)? } else { BTreeMap::new() };
            for webhook in confirming.filter(|webhook| !is_moved(webhook)) {
                let Some(status) = read_status(present, tenant, &webhook.id)? else { continue };
                for grant in grants.iter().filter(|grant| grant.created > webhook.created) {
                    let is_discarded = present.is_discarded(tenant, &webhook.id, grant.created)?;
                    let confirmation = if grant.created < arrived {
                        let event = taken_over.get(&grant.id).copied();
                        // Events that are discarded here have the revision of the takeover.
                        let later = event.map(|_| present.is_discarded(tenant, &webhook.id, arrived)).transpose()?;
                        status.moved_confirmation(event, is_discarded.max(later.flatten()))
                    } else {
                        status.confirmation(self.event_of(grant, status.progress.upto)?, is_discarded)
                    };
                    found.entry(grant.id.clone()).or_default().push((webhook.id.clone(), confirmation));
                }
            }
            Ok(found)
        });
        read.map(|read| read.found)
    }

    /// Returns the positions of the `grant.created` events that came with a tenant.
    fn taken_over(self, tenant: &TenantId, revision: Revision) -> Result<BTreeMap<GrantId, EventPlace>, StoreError> {
        let Some(change) = self.node.reader.change(revision)? else { return Ok(BTreeMap::new()) };
        let created = events(&change, tenant).filter(|(_, event)| event.kind == EventKind::GrantCreated);
        let place = |(effect, event): (u32, Event<'_>)| {
            let About::Grant(grant) = event.about else { return None };
            Some((grant.id.clone(), EventPlace { revision, effect }))
        };
        Ok(created.filter_map(place).collect())
    }

    /// Returns the position of a grant's creation, as exactly as a comparison with `upto` needs it.
    fn event_of(self, grant: &Grant, upto: EventPlace) -> Result<EventPlace, StoreError> {
        let end = EventPlace::end_of(grant.created);
        if upto.revision != grant.created || upto == end {
            return Ok(end);
        }
        let effects = self.node.reader.change(grant.created)?.map_or_default(|change| change.effects);
        let creates = |effect: &Effect| matches!(effect, Effect::PutGrant { grant: put, .. } if put.id == grant.id);
        let effect = (0..).zip(&effects).find(|(_, effect)| creates(effect)).map(|(effect, _)| effect);
        Ok(effect.map_or(end, |effect| EventPlace { effect, ..end }))
    }

    /// Lists a webhook's dead letters in log order.
    pub fn dead_letters(
        self,
        source: &Source,
        tenant: &TenantId,
        webhook: &WebhookId,
        after: Option<&[u8]>,
        max: usize,
    ) -> Result<Listed<Page<DeadLetter>>, ViewError> {
        self.as_of_now(source, |present| present.dead_letters(tenant, webhook, after, max))
    }

    fn as_of_now<T>(
        self,
        source: &Source,
        read: impl Fn(&LatestReader) -> Result<T, StoreError>,
    ) -> Result<Listed<T>, ViewError> {
        source
            .read(|_| self.node.reader.present().and_then(|present| read(&present)).map_err(HistoryError::from), &read)
    }
}

fn read_status(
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
    use portcullis_model::Timestamp;

    use super::*;

    #[test]
    fn a_grant_is_confirmed_once_its_event_is_delivered() {
        let letter = |revision, kind| DeadLetter {
            place: EventPlace { revision: Revision(revision), effect: 1 },
            kind,
            attempts: 12,
            error: "why".to_owned(),
            at: Timestamp(0),
            is_due: false,
        };
        let status = |forgotten| WebhookStatus {
            webhook: Webhook {
                id: "w".parse().unwrap(),
                url: "https://example.org/hook".parse().unwrap(),
                events: [].into(),
                confirms: true,
                sealed_secret: Vec::new(),
                created: Revision(3),
                redelivered: Revision(0),
            },
            progress: WebhookProgress { upto: EventPlace { revision: Revision(9), effect: 0 }, forgotten },
            letters: vec![letter(5, EventKind::GrantCreated), letter(7, EventKind::GrantRevoked)],
        };
        let event = |revision, effect| EventPlace { revision: Revision(revision), effect };
        for (created, expected) in [
            (event(4, 0), Confirmation::Confirmed),
            (event(5, 1), Confirmation::Failed("why".to_owned())),
            (event(7, 0), Confirmation::Confirmed),
            (event(9, 0), Confirmation::Confirmed),
            (event(9, 1), Confirmation::Pending),
            (event(10, 0), Confirmation::Pending),
        ] {
            assert_eq!(status(0).confirmation(created, None), expected, "{created:?}");
            assert_eq!(status(1).confirmation(created, Some(false)), expected, "{created:?}");
            // An event older than every retained dead letter may have failed and been discarded.
            let expected = if created.revision.0 == 4 { Confirmation::Unknown } else { expected };
            assert_eq!(status(1).confirmation(created, None), expected, "{created:?}, with some forgotten");
        }
        assert_eq!(status(1).confirmation(event(4, 0), Some(true)), Confirmation::Unknown);
    }
}
