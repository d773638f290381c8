//! Webhooks as the node knows them: whom to tell, how far each has come, and the notes that whoever leads takes of it.
//!
//! What is told, and how, is the affair of whoever serves the node. The change records are the outbox: they are the same at every
//! node and stay, so a new leader goes on from the last note, and what was told since then is told once more.

use std::collections::BTreeMap;
use std::sync::Arc;

use portcullis_machine::command::{Deliveries, NoteDeliveries};
use portcullis_machine::{Change, Command, since};
use portcullis_model::{
    DeadLetter, EventKind, EventPlace, Grant, Revision, TenantId, Webhook, WebhookId, WebhookProgress, limit,
};
use portcullis_storage::resident::Webhooks;
use portcullis_storage::state::{Page, PastError, Present, StoreError};

use crate::list::{Listed, Source};
use crate::node::Node;
use crate::past::blocking;
use crate::timekeeper::propose;
use crate::view::ViewError;

/// A webhook, and where it stands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Standing {
    /// The webhook.
    pub webhook: Webhook,
    /// How far it has come.
    pub progress: WebhookProgress,
    /// The events that it has given up.
    pub letters: Vec<DeadLetter>,
}

/// What a webhook that makes grants usable elsewhere has said of one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Confirmation {
    /// Nothing yet, as far as that was noted.
    Pending,
    /// It is usable there.
    Confirmed,
    /// It is not, for this reason, and it is tried again only when somebody asks for that.
    Failed(String),
    /// Nobody can tell: it may be among the events that were given up and are kept no more.
    Unknown,
}

impl Standing {
    /// What it has said of a grant; `None` if it says nothing of any, or if the grant is older.
    pub fn confirmation(&self, grant: &Grant) -> Option<Confirmation> {
        if !self.webhook.confirms || grant.created <= self.webhook.created {
            return None;
        }
        // Grants that were made by one change are not told apart: if one of them failed, none is sure.
        let is_of_it =
            |letter: &&DeadLetter| letter.place.revision == grant.created && letter.kind == EventKind::GrantCreated;
        if let Some(letter) = self.letters.iter().find(is_of_it) {
            return Some(Confirmation::Failed(letter.error.clone()));
        }
        if self.progress.upto < EventPlace::end_of(grant.created) {
            return Some(Confirmation::Pending);
        }
        // The oldest are forgotten first, so what is behind one that is kept was taken.
        let is_behind_kept = self.letters.first().is_some_and(|first| first.place.revision < grant.created);
        let is_sure = self.progress.forgotten == 0 || is_behind_kept;
        Some(if is_sure { Confirmation::Confirmed } else { Confirmation::Unknown })
    }
}

impl Node {
    /// Whom to tell what changes, while this node leads: the same value until that is another.
    pub fn webhooks_to_tell(&self) -> Arc<Webhooks> {
        let leads = self.leader() == Some(self.id());
        let can = self.reader.active_version().is_ok_and(|version| version >= since::WEBHOOKS);
        if leads && can { Arc::clone(self.reader.view().resident.webhooks()) } else { Arc::default() }
    }

    /// Where a webhook stands, as of now; `None` if it does not exist.
    pub async fn webhook_now(&self, tenant: &TenantId, webhook: &WebhookId) -> Result<Option<Standing>, ViewError> {
        let (reader, tenant, webhook) = (self.reader.clone(), tenant.clone(), webhook.clone());
        blocking(move || Ok(standing(&reader.present()?, &tenant, &webhook)?)).await
    }

    /// A change record that is visible, if there was a command at that revision.
    pub async fn change(&self, revision: Revision) -> Result<Option<Change>, ViewError> {
        let reader = self.reader.clone();
        blocking(move || if revision > reader.view().revision { Ok(None) } else { Ok(reader.change(revision)?) }).await
    }

    /// Has the cluster note how far webhooks have come; returns whether it has. It does no harm to say it again.
    pub async fn note_deliveries(self: &Arc<Self>, webhooks: BTreeMap<(TenantId, WebhookId), Deliveries>) -> bool {
        propose(self, self.reached_clock(), Command::NoteDeliveries(NoteDeliveries { webhooks })).await
    }

    /// A webhook, and where it stands. As of now, whatever was asked for.
    pub fn webhook(
        &self,
        source: &Source,
        tenant: &TenantId,
        webhook: &WebhookId,
    ) -> Result<Listed<Option<Standing>>, ViewError> {
        self.as_of_now(source, |present| standing(present, tenant, webhook))
    }

    /// The webhooks of a tenant, in the order of their ids.
    pub fn webhooks(&self, source: &Source, tenant: &TenantId) -> Result<Listed<Vec<Standing>>, ViewError> {
        self.as_of_now(source, |present| {
            let webhooks = present.webhooks(tenant)?;
            let standing = webhooks.iter().map(|webhook| standing(present, tenant, &webhook.id));
            Ok(standing.collect::<Result<Vec<_>, _>>()?.into_iter().flatten().collect())
        })
    }

    /// The webhooks that make grants usable elsewhere.
    pub fn confirming(&self, source: &Source, tenant: &TenantId) -> Result<Vec<Standing>, ViewError> {
        let read = self.as_of_now(source, |present| {
            let webhooks = present.webhooks(tenant)?;
            let confirming = webhooks.iter().filter(|webhook| webhook.confirms);
            let standing = confirming.map(|webhook| standing(present, tenant, &webhook.id));
            Ok(standing.collect::<Result<Vec<_>, _>>()?.into_iter().flatten().collect())
        });
        read.map(|read| read.found)
    }

    /// The events that a webhook has given up, in the order of the log.
    pub fn dead_letters(
        &self,
        source: &Source,
        tenant: &TenantId,
        webhook: &WebhookId,
        after: Option<&[u8]>,
        most: usize,
    ) -> Result<Listed<Page<DeadLetter>>, ViewError> {
        self.as_of_now(source, |present| present.dead_letters(tenant, webhook, after, most))
    }

    fn as_of_now<T>(
        &self,
        source: &Source,
        read: impl Fn(&Present) -> Result<T, StoreError>,
    ) -> Result<Listed<T>, ViewError> {
        source.read(|_| self.reader.present().and_then(|present| read(&present)).map_err(PastError::from), &read)
    }
}

fn standing(present: &Present, tenant: &TenantId, webhook: &WebhookId) -> Result<Option<Standing>, StoreError> {
    let Some((webhook, progress)) = present.webhook(tenant, webhook)? else { return Ok(None) };
    let letters = present.dead_letters(tenant, &webhook.id, None, limit::DEAD_LETTERS_MAX)?.items;
    Ok(Some(Standing { webhook, progress, letters }))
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
    fn a_grant_is_confirmed_once_all_of_its_change_was_told_and_nothing_of_it_given_up() {
        let letter = |revision, kind| DeadLetter {
            place: EventPlace { revision: Revision(revision), effect: 1 },
            kind,
            attempts: 12,
            error: "why".to_owned(),
            at: Timestamp(0),
            is_due: false,
        };
        let standing = |confirms, forgotten| Standing {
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
            // Other events of its change may be left to tell, and one of them may be the grant.
            (9, Some(Confirmation::Pending)),
            (10, Some(Confirmation::Pending)),
        ] {
            assert_eq!(standing(true, 0).confirmation(&grant(created)), expected, "{created}");
            assert_eq!(standing(false, 0).confirmation(&grant(created)), None);
            // What is older than any event that is kept may have been given up and forgotten.
            let expected = if created == 4 { Some(Confirmation::Unknown) } else { expected };
            assert_eq!(standing(true, 1).confirmation(&grant(created)), expected, "{created}, with some forgotten");
        }
        let none_kept = Standing { letters: Vec::new(), ..standing(true, 1) };
        assert_eq!(none_kept.confirmation(&grant(7)), Some(Confirmation::Unknown));
    }
}
