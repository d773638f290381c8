//! Delivers webhook events in a cluster with shards, and checks that none is lost by a fault, a move or a deletion.
//!
//! The server's worker needs real sockets, so [`deliver`] stands in for it and sends nothing. It takes the webhooks, their positions
//! and the changes from the node, and stores its progress there, as that worker does.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use portcullis_machine::command::Deliveries;
use portcullis_machine::event::events;
use portcullis_machine::shard::Put;
use portcullis_machine::{Change, Command, Effect, WebhookEffect};
use portcullis_model::{EventPlace, GroupId, Revision, TenantId, WebhookId};
use portcullis_node::Node;

use super::features::TENANT;
use super::model::SYSTEM;
use crate::client::parsed;
use crate::host::Host;
use crate::time::pass;

/// The id and the URL of the webhook whose events are checked. It wants all of them.
pub(super) const WEBHOOK: &str = "checked";
pub(super) const URL: &str = "https://checked.invalid/";
/// The pause between deliveries. It is long, so that moves and deletions meet undelivered events.
const PAUSE: Duration = Duration::from_millis(700);

/// The shard in which an event happened, and its position there.
pub(super) type EventId = (GroupId, EventPlace);

/// The events that the checked webhook has yet to receive.
#[derive(Default)]
pub(super) struct Undelivered {
    is_subscribed: bool,
    of_present: BTreeSet<EventId>,
    /// Those of deleted tenants.
    of_deleted: BTreeSet<EventId>,
}

impl Undelivered {
    pub(super) fn events(&self) -> impl Iterator<Item = &EventId> {
        self.of_present.iter().chain(&self.of_deleted)
    }

    pub(super) fn receive(&mut self, event: &EventId) {
        self.of_present.remove(event);
        self.of_deleted.remove(event);
    }

    pub(super) fn apply(&mut self, group: GroupId, change: &Change) {
        let tenant = parsed(TENANT);
        if self.is_subscribed {
            let new = events(change, &tenant).filter(|(_, event)| event.carried.is_none());
            self.of_present.extend(new.map(|(effect, _)| (group, EventPlace { revision: change.revision, effect })));
        }
        if change.drops(&tenant) {
            self.is_subscribed = false;
            self.of_deleted.append(&mut self.of_present);
        }
        for effect in &change.effects {
            match (&change.command, effect) {
                (Command::CreateWebhook(_), Effect::Webhook { effect: WebhookEffect::Put(webhook), .. }) => {
                    self.is_subscribed |= webhook.url.as_str() == URL;
                }
                (Command::DeleteWebhook(_), Effect::Webhook { tenant, id, .. }) => match (tenant.as_str(), id.as_str())
                {
                    (TENANT, WEBHOOK) => (self.is_subscribed, self.of_present) = (false, BTreeSet::new()),
                    (SYSTEM, _) => self.of_deleted.clear(),
                    _ => {}
                },
                // A shard that does not answer is deleted with its last events.
                (_, Effect::Shard(Put::Shard(shard))) if shard.is_deleted() => self.of_deleted.clear(),
                _ => {}
            }
        }
    }
}

/// Delivers the events of the replicas that a node leads.
pub(super) async fn deliver(host: Arc<Host>, node: Arc<Node>) {
    loop {
        pass(PAUSE).await;
        for replica in node.process().replicas() {
            for key in replica.events().webhooks_to_deliver().keys() {
                if let Ok(Some(deliveries)) = deliver_to(&host, &replica, key).await {
                    replica.events().note_deliveries([(key.clone(), deliveries)].into()).await;
                }
            }
        }
    }
}

/// Returns the progress to store, if there is any.
async fn deliver_to(host: &Host, replica: &Node, (tenant, id): &(TenantId, WebhookId)) -> Result<Option<Deliveries>> {
    let Some(status) = replica.events().webhook_now(tenant, id).await? else { return Ok(None) };
    let (webhook, from) = (status.webhook, status.progress.upto);
    // Deleting a tenant moves its webhooks to `system`, where they get its events up to that revision.
    let creation = if tenant.as_str() == SYSTEM { replica.events().change(webhook.created).await? } else { None };
    let deleted = creation.into_iter().flat_map(|change| change.effects).find_map(|effect| match effect {
        Effect::DropTenant(tenant) => Some(tenant),
        _ => None,
    });
    let last = if deleted.is_some() { webhook.created } else { replica.visible() };
    let (changes, reached) =
        replica.watches().changes(Revision(from.revision.0 - u64::from(from.effect != u32::MAX))).await?;
    let upto = EventPlace::end_of(reached.min(last));
    let mut has_progress = upto > from && (deleted.is_some() || reached < last);
    for change in changes.iter().filter(|change| change.revision <= last) {
        if deleted.is_none() && change.drops(tenant) {
            return Ok(None);
        }
        for (effect, event) in events(change, deleted.as_ref().unwrap_or(tenant)) {
            let place = EventPlace { revision: change.revision, effect };
            has_progress |= place > from;
            if place > from && webhook.url.as_str() == URL {
                let id = event.carried.map_or((replica.group_id(), place), |carried| (carried.shard, carried.place));
                host.port.queues().events.push(id);
            }
        }
    }
    Ok(has_progress.then(|| Deliveries { created: webhook.created, upto, letters: [].into() }))
}
