//! Script syntax for webhook commands, queries and effects.

use portcullis_model::{DeadLetter, EventPlace, Revision, TenantId, Timestamp, WebhookId};

use super::{LineError, MISSING, listed, number};
use crate::command::{CreateWebhook, DeleteWebhook, Deliveries, NoteDeliveries, RedeliverEvents, RotateWebhookSecret};
use crate::{Command, State, WebhookEffect};

/// Parses a webhook command.
pub(super) fn command(words: &[&str]) -> Result<Command, LineError> {
    Ok(match words {
        ["create-webhook", id, url, events @ ..] => {
            let events =
                events.iter().map(|kind| kind.parse().map_err(|_| LineError::Unclear)).collect::<Result<_, _>>()?;
            let id = id.parse()?;
            let url = url.parse()?;
            Command::CreateWebhook(Box::new(CreateWebhook { id, url, events, confirms: false, sealed_secret: vec![0] }))
        }
        ["delete-webhook", id] => Command::DeleteWebhook(DeleteWebhook { id: id.parse()? }),
        ["rotate-webhook-secret", id, old, new] => {
            let previous_sealed_secret = vec![number(old)?];
            let sealed_secret = vec![number(new)?];
            Command::RotateWebhookSecret(RotateWebhookSecret { id: id.parse()?, previous_sealed_secret, sealed_secret })
        }
        ["redeliver-events", id, revisions @ ..] => {
            let revisions =
                revisions.iter().map(|revision| number(revision).map(Revision)).collect::<Result<_, _>>()?;
            Command::RedeliverEvents(RedeliverEvents { id: id.parse()?, revisions })
        }
        ["note-deliveries", tenant, id, created, "upto", upto, letters @ ..] => {
            let created = Revision(number(created)?);
            let upto = place(upto)?;
            let mut deliveries = Deliveries { created, upto, letters: [].into() };
            note(&mut deliveries, letters)?;
            Command::NoteDeliveries(NoteDeliveries { webhooks: [((tenant.parse()?, id.parse()?), deliveries)].into() })
        }
        _ => return Err(LineError::Unclear),
    })
}

/// Runs a webhook query.
pub(super) fn ask<S: State>(state: &S, tenant: &TenantId, question: &[&str]) -> Result<String, LineError> {
    match question {
        ["webhook", id] => Ok(render(state, tenant, &id.parse()?)?.unwrap_or_else(|| MISSING.to_owned())),
        ["webhooks"] => Ok(state.webhooks(tenant)?.len().to_string()),
        _ => Err(LineError::Unclear),
    }
}

fn note(deliveries: &mut Deliveries, words: &[&str]) -> Result<(), LineError> {
    let (at, letter, words) = match words {
        [] => return Ok(()),
        ["told", at, words @ ..] => (place(at)?, None, words),
        ["gave-up", at, kind, attempts, words @ ..] => {
            let letter = DeadLetter {
                place: place(at)?,
                kind: kind.parse().map_err(|_| LineError::Unclear)?,
                attempts: number(attempts)?,
                error: "it answered 500".to_owned(),
                at: Timestamp(0),
                is_due: false,
            };
            (letter.place, Some(letter), words)
        }
        _ => return Err(LineError::Unclear),
    };
    deliveries.letters.insert(at, letter);
    note(deliveries, words)
}

/// `7.0`: the first effect of revision 7.
fn place(word: &str) -> Result<EventPlace, LineError> {
    let (revision, effect) = word.split_once('.').ok_or(LineError::Unclear)?;
    Ok(EventPlace { revision: Revision(number(revision)?), effect: number(effect)? })
}

fn written(place: EventPlace) -> String {
    if place.effect == u32::MAX {
        format!("all of {}", place.revision)
    } else {
        format!("{}.{}", place.revision, place.effect)
    }
}

pub(super) fn effect(effect: &WebhookEffect) -> String {
    match effect {
        WebhookEffect::Put(webhook) => {
            format!("put {} {}, told again at {}", webhook.url, listed(&webhook.events, " "), webhook.redelivered)
        }
        WebhookEffect::Discarded { first, last } => format!("discarded the grants of {first} to {last}"),
        WebhookEffect::Delete => "deleted".to_owned(),
        WebhookEffect::Told(progress) => format!("told {}, {} forgotten", written(progress.upto), progress.forgotten),
        WebhookEffect::PutLetter(letter) => format!("keeps {}", self::letter(letter)),
        WebhookEffect::DeleteLetter(place) => format!("lets go of {}", written(*place)),
    }
}

fn letter(letter: &DeadLetter) -> String {
    let due = if letter.is_due { ", due" } else { "" };
    format!("{} {} after {}{due}", letter.kind, written(letter.place), letter.attempts)
}

/// Formats a webhook's state.
fn render<S: State>(state: &S, tenant: &TenantId, id: &WebhookId) -> Result<Option<String>, LineError> {
    let webhook = state.webhook(tenant, id)?;
    let progress = state.webhook_progress(tenant, id)?;
    let letters = state.dead_letters(tenant, id)?;
    assert_eq!(webhook.is_some(), progress.is_some(), "INVARIANT: every webhook has come somewhere");
    let Some((webhook, progress)) = webhook.zip(progress) else {
        assert!(letters.is_empty(), "INVARIANT: what a webhook has given up goes with it");
        return Ok(None);
    };
    let letters = listed(letters.iter().map(letter), ", ");
    let delivered = effect(&WebhookEffect::Told(progress));
    Ok(Some(format!("{} made at {}, {delivered}; gave up {letters}", webhook.url, webhook.created)))
}
