//! Generates the commands about webhooks.

use portcullis_model::{DeadLetter, EventKind, EventPlace, Revision, TenantId, WebhookId};
use proptest::collection::{btree_set, vec};
use proptest::prelude::*;

use super::{START_TIME, named};
use crate::Command;
use crate::command::{CreateWebhook, DeleteWebhook, Deliveries, NoteDeliveries, RedeliverEvents};

/// Generates webhook commands, with few ids so that they collide.
pub(super) fn webhook() -> impl Strategy<Value = Command> {
    let id = || named::<WebhookId>(&["h1", "h2"]);
    let place =
        || (1..90_u64, 0..2_u32).prop_map(|(revision, effect)| EventPlace { revision: Revision(revision), effect });
    let letter = (place(), any::<bool>()).prop_map(|(place, is_given_up)| {
        let kind = EventKind::GrantCreated;
        let error = "it answered 500".to_owned();
        (place, is_given_up.then_some(DeadLetter { place, kind, attempts: 3, error, at: START_TIME, is_due: false }))
    });
    let letters = vec(letter, 0..3).prop_map(|letters| letters.into_iter().collect());
    prop_oneof![
        3 => id().prop_map(|id| {
            let url = "https://example.org/hook".parse().unwrap();
            Command::CreateWebhook(Box::new(CreateWebhook { id, url, events: [].into(), confirms: false, sealed_secret: vec![1] }))
        }),
        1 => id().prop_map(|id| Command::DeleteWebhook(DeleteWebhook { id })),
        2 => (id(), btree_set((1..90_u64).prop_map(Revision), 0..2))
            .prop_map(|(id, revisions)| Command::RedeliverEvents(RedeliverEvents { id, revisions })),
        // The real creation revision is filled in later from the state.
        3 => (id(), 1..90_u64, place(), letters).prop_map(|(id, created, upto, letters)| {
            let deliveries = Deliveries { created: Revision(created), upto, letters };
            Command::NoteDeliveries(NoteDeliveries { webhooks: [((TenantId::default_tenant(), id), deliveries)].into() })
        }),
    ]
}
