//! Draws the commands about webhooks.

use portcullis_model::{DeadLetter, EventKind, EventPlace, WebhookId};

use super::Commands;
use crate::Command;
use crate::command::{CreateWebhook, DeleteWebhook, Deliveries, NoteDeliveries, RedeliverEvents};

impl Commands {
    pub(super) fn webhook(&mut self) -> Command {
        let id: WebhookId = self.name(&["h", "h1"]);
        match self.rng.below(9) {
            0..3 => {
                let url = "https://example.org/hook".parse().unwrap();
                let webhook = CreateWebhook { id, url, events: [].into(), confirms: false, sealed_secret: vec![1] };
                Command::CreateWebhook(Box::new(webhook))
            }
            3 => Command::DeleteWebhook(DeleteWebhook { id }),
            4 | 5 => {
                let revisions = (0..self.rng.below(2)).map(|_| self.revision()).collect();
                Command::RedeliverEvents(RedeliverEvents { id, revisions })
            }
            _ => {
                let letters = (0..self.rng.below(3)).map(|_| self.letter()).collect();
                // Only the state knows when the webhook was created. A caller that wants the deliveries to count corrects it.
                let deliveries = Deliveries { created: self.revision(), upto: self.place(), letters };
                Command::NoteDeliveries(NoteDeliveries { webhooks: [((self.tenant(), id), deliveries)].into() })
            }
        }
    }

    /// Returns the place of an event, with its dead letter if it was given up.
    fn letter(&mut self) -> (EventPlace, Option<DeadLetter>) {
        let (place, kind, error) = (self.place(), EventKind::GrantCreated, "it answered 500".to_owned());
        let letter = DeadLetter { place, kind, attempts: 3, error, at: self.now, is_due: false };
        (place, self.rng.one_of(&[None, Some(letter)]))
    }

    fn place(&mut self) -> EventPlace {
        EventPlace { revision: self.revision(), effect: self.rng.one_of(&[0, 1]) }
    }
}
