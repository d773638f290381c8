//! Writes updates of relationships, so that no revision on the way allows what neither end state allows.
//! [`portcullis_sync::order`] explains the order.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use portcullis_cli::Global;
use portcullis_client::{Client, Error, Kind, v1};
use portcullis_machine::command::{Update, WriteRelationships};
use portcullis_machine::membership::LockReach;
use portcullis_machine::{Command, Impact};
use portcullis_model::{Relationship, Subject, TenantId, limit};
use portcullis_schema::{Schema, is_container_link};
use portcullis_sync::order::{BATCH, ENVELOPE_BYTES, Limit, by_subject, classify, lacks_room, wire_update};
use portcullis_sync::remote::{self, Remote};
use portcullis_sync::step::{Step, steps};
use portcullis_wire::Message;

use super::tenant_copy::check_quotas;

/// A deletion that is not judged within this time waits for the whole change.
const LOCK_SEARCH_TIMEOUT: Duration = Duration::from_mins(1);

pub(super) struct UpdatePlan<'a> {
    client: &'a Client,
    options: v1::WriteOptions,
    updates: Vec<Update>,
    /// The positions of the updates in each write.
    writes: Vec<Vec<usize>>,
    batch: Limit,
}

impl<'a> UpdatePlan<'a> {
    /// Plans updates of distinct relationships, and fails if they have no safe order. Nothing is written. Every write gets the
    /// `options`, so they must have no idempotency key.
    pub(super) async fn new(
        client: &'a Client,
        updates: Vec<Update>,
        options: v1::WriteOptions,
    ) -> anyhow::Result<Self> {
        let bytes = limit::MESSAGE_BYTES_MAX.saturating_sub(options.encoded_len() + ENVELOPE_BYTES);
        let batch = Limit { updates: limit::UPDATES_MAX, bytes };
        let mut writes = batch.split(&updates, 0..updates.len());
        if writes.len() > 1 {
            let impacts = classify(client, &updates).await?;
            writes = order(&updates, &impacts, Limit { updates: usize::MAX, bytes }, batch)?;
        }
        Ok(Self { client, options, updates, writes, batch })
    }

    /// Fails if a quota has no room for the updates. For dry runs.
    pub(super) async fn check_quotas(self, global: &Global) -> anyhow::Result<()> {
        let count = self.updates.len() as u64;
        let command = Command::WriteRelationships(WriteRelationships { updates: self.updates });
        check_quotas(self.client, global, count, || Ok(command)).await
    }

    /// Makes the writes. Returns the position of the first, and an error that says how far they got.
    pub(super) async fn write(self, global: &Global) -> (Option<v1::Position>, anyhow::Result<()>) {
        let mut first = None;
        let mut done = 0;
        let mut send = async |updates: &[Update]| {
            let request = v1::WriteRelationshipsRequest {
                tenant: String::new(),
                updates: updates.iter().map(wire_update).collect(),
                options: Some(self.options.clone()),
            };
            let position = self.client.write_relationships(request).await?.position;
            first = first.take().or(position);
            done += updates.len();
            anyhow::Ok(())
        };
        let mut result = Ok(());
        for write in &self.writes {
            if result.is_ok() {
                result = send(&select(&self.updates, write)).await;
            }
        }
        if result.as_ref().is_err_and(is_out_of_room) {
            result = write_removals(self.client, global, &self.updates, self.batch, send).await.and(result);
        }
        let total = self.updates.len();
        let is_unknown = |error: &anyhow::Error| {
            error.downcast_ref().is_some_and(|it: &Error| matches!(it.kind(), Kind::Unavailable | Kind::Internal))
        };
        let progress = match (done, result.as_ref().is_err_and(is_unknown)) {
            (0, false) => "nothing was written".to_owned(),
            (0, true) => "the changes may have been written: run it again".to_owned(),
            _ => format!("at least {done} of {total} changes were written: remove the cause, and run it again"),
        };
        (first, result.context(progress))
    }
}

pub(super) fn is_out_of_room(error: &anyhow::Error) -> bool {
    error.downcast_ref().is_some_and(lacks_room)
}

/// Writes those of the updates that are safe without the others, because a lack of room must not keep access in place. `send` makes
/// one write.
pub(super) async fn write_removals(
    client: &Client,
    global: &Global,
    updates: &[Update],
    batch: Limit,
    mut send: impl AsyncFnMut(&[Update]) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    for step in steps_apart(client, updates).await? {
        match step {
            Step::Takes(positions) => {
                for write in batch.split(updates, positions) {
                    send(&select(updates, &write)).await?;
                }
            }
            // These include a store's bans, and the members of groups of which one is banned or locked.
            Step::Middle(writes) => {
                let both = select(updates, &writes.concat());
                if writes.len() == 1 {
                    match send(&both).await {
                        Err(error) if is_out_of_room(&error) => {}
                        result => return result,
                    }
                }
                return write_separable(client, global, both, batch, send).await;
            }
            Step::All(_) | Step::Gives(_) => {}
        }
    }
    Ok(())
}

/// Writes the deletions of a middle step that are safe without the rest of it.
async fn write_separable(
    client: &Client,
    global: &Global,
    both: Vec<Update>,
    batch: Limit,
    mut send: impl AsyncFnMut(&[Update]) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let schemas = super::schema::all_stored(client, global).await?;
    let (unlocked, both) = split_by_locks(client, &schemas, both).await?;
    for write in batch.split(&unlocked, 0..unlocked.len()) {
        send(&select(&unlocked, &write)).await?;
    }
    // Users who only leave groups can get their end state now, if each update concerns only its own subject.
    let is_personal = |link: &Relationship| {
        let is_followed = |schema: &Schema| schema.is_followed(&link.resource.object_type, link.relation.as_str());
        matches!(link.subject, Subject::Object(_))
            && !is_container_link(&schemas, link)
            && !schemas.iter().any(is_followed)
    };
    if both.iter().map(Update::relationship).all(is_personal) {
        let mut leavers = by_subject(both.iter().enumerate());
        leavers.retain(|own| own.iter().all(|at| matches!(both[*at], Update::Delete(_))));
        for write in batch.pack(leavers, |at| both.get(at)) {
            send(&select(&both, &write)).await?;
        }
    }
    Ok(())
}

/// Returns the deletions that lift no ban, and through which no lock passes, and then the other updates. The classifier judges by the
/// kinds of locks alone, so one lock makes it suspect every deletion of that kind.
async fn split_by_locks(
    client: &Client,
    schemas: &[Schema],
    updates: Vec<Update>,
) -> anyhow::Result<(Vec<Update>, Vec<Update>)> {
    let locks = remote::locks(client).await?;
    let schemas = schemas.to_vec();
    let state = Remote::new(client.clone(), schemas.clone(), None, Instant::now() + LOCK_SEARCH_TIMEOUT);
    tokio::task::spawn_blocking(move || {
        let locks = Arc::new(state.without_empty(locks, updates.len())?.into_iter().collect());
        let reach = LockReach::new(&state, &TenantId::default_tenant(), locks, &[])?;
        let is_unlocked = |update: &Update| reach.through(&state, update.relationship()).is_ok_and(|it| it.is_empty());
        Ok(updates.into_iter().partition(|update| lifts_no_ban(&schemas, update) && is_unlocked(update)))
    })
    .await?
}

/// Returns whether an update is a deletion from a relation that no permission subtracts, and that leads no role's holder to a ban.
pub(super) fn lifts_no_ban(schemas: &[Schema], update: &Update) -> bool {
    let Update::Delete(link) = update else { return false };
    let (of, name) = (&link.resource.object_type, link.relation.as_str());
    !schemas.iter().any(|schema| schema.takes_away(of, name) || schema.links_holders_to_bans(of, name))
}

pub(super) fn select(updates: &[Update], positions: &[usize]) -> Vec<Update> {
    positions.iter().map(|at| updates[*at].clone()).collect()
}

/// Returns the steps of the safe order, even if all updates would fit in one write.
pub(super) async fn steps_apart(client: &Client, updates: &[Update]) -> anyhow::Result<Vec<Step>> {
    let impacts = classify(client, updates).await?;
    Ok(steps(updates, &impacts, None, Limit { updates: usize::MAX, ..BATCH }))
}

/// Returns the positions of the updates in each write. A write exceeds `batch` only to be atomic, because it delays others.
fn order(updates: &[Update], impacts: &[Impact], max: Limit, batch: Limit) -> anyhow::Result<Vec<Vec<usize>>> {
    let mut writes = Vec::new();
    for step in steps(updates, impacts, Some(max), max) {
        match step {
            Step::All(write) => writes.push(write),
            Step::Takes(positions) | Step::Gives(positions) => writes.extend(batch.split(updates, positions)),
            Step::Middle(whole) if whole.len() == 1 => writes.extend(whole),
            Step::Middle(parts) => {
                let count: usize = parts.iter().map(Vec::len).sum();
                let fitting = parts[0].len();
                let example = updates[parts[0][0]].relationship();
                bail!(
                    "{count} changes, such as `{example}`, may both give and take access, and only {fitting} fit in one write: \
                     make the change in several runs, each of which ends in a state that you accept"
                );
            }
        }
    }
    Ok(writes)
}

#[cfg(test)]
mod tests;
