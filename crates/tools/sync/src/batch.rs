//! Reads one batch from the queue, writes what may be written, and sorts the rest.
//!
//! A backlog needs no long snapshot. Each batch writes what only takes access, and sorts its other entries into the queues `middle`
//! and `gives`. The first batch that reaches the end of the unsorted entries also has all of `middle`, with the rows of its own
//! snapshot, so whatever it leaves out only gives access. A key that changes again has a new, unsorted entry.

use std::collections::{BTreeMap, HashSet};
use std::sync::atomic::Ordering::Relaxed;

use portcullis_client::{Kind, v1};
use portcullis_fault::Fault;
use portcullis_machine::Impact;
use portcullis_machine::command::{Update, allows_subject, check_tuple};
use portcullis_model::{Relationship, Tuple};

use crate::database::nullable;
use crate::history::Announcement;
use crate::links::{Entering, Narrowed};
use crate::order::{BATCH, Limit, classify, lacks_room, wire_update};
use crate::queue::{Batch, Entry, Retry, settle_sql};
use crate::session::Session;
use crate::step::{Change, Next, Situation, Step, Unread, next_step, singly};

/// The entries that are read from a group of queues, in steps.
const PAGE_STEPS: usize = 10;
/// Room for the fencing token, the reason and the announcement.
const OPTIONS_BYTES: usize = 512;

#[derive(Default)]
struct Plan {
    /// One for each key.
    changes: Vec<Change>,
    /// The revision of the last write.
    written: u64,
    was_refused: bool,
}

impl Session<'_> {
    /// Returns whether there was anything to do.
    pub(crate) async fn write_batch(&mut self) -> anyhow::Result<bool> {
        let retry_after = self.retry.due();
        let Some(mut batch) = self.read_batch(retry_after).await? else {
            if retry_after.is_some() {
                self.retry = Retry::idle();
            }
            return Ok(false);
        };
        if batch.entries.iter().any(|entry| entry.moves_suppression) {
            self.commit(&format!("SELECT portcullis.follow_moves({})", self.relations.banning())).await?;
            return Ok(true);
        }
        self.history.affected = Some(HashSet::new());
        batch.entries.sort_by(|one, other| one.key().cmp(&other.key()));
        let keys: Vec<&[Entry]> = batch.entries.chunk_by(|one, other| one.key() == other.key()).collect();
        let mut plan = Plan::default();
        for entries in &keys {
            plan.changes.push(self.change(&entries[0]).await?);
        }
        let relies_on_schema = batch.unread == Some(Unread::Insertions)
            || plan.changes.iter().any(|change| change.update.is_none() || change.refusal.is_some());
        if relies_on_schema && self.refresh_relations().await? {
            return Ok(true);
        }
        self.classify_and_announce(&mut plan.changes).await?;
        let narrowed = self.narrow_links(&mut plan.changes).await?;
        if narrowed == Narrowed::Outdated {
            return Ok(true);
        }
        // What has happened since the read, such as an offboarding, must not be overwritten.
        self.suppress_deactivated(&plan.changes).await?;
        self.follow().await?;
        if self.history.affected.is_none() {
            return Ok(true);
        }
        let mut unread = if narrowed == Narrowed::All { batch.unread } else { Some(Unread::Anything) };
        for (entries, change) in keys.iter().zip(&mut plan.changes) {
            if self.history.is_affected(entries[0].key()) {
                unread = Some(Unread::Anything);
                // An update that would have narrowed a relationship recreates it, if another writer has deleted it.
                change.update.take_if(|update| !matches!(update, Update::Delete(_)));
            }
        }
        let middle = Limit { updates: usize::MAX, ..self.step() };
        let all_at_once = Some(if self.sync.step.is_some() { self.step() } else { middle });
        let situation =
            Situation { unread, needs_repair: batch.needs_repair, may_split: batch.may_split, all_at_once, middle };
        let blocked = self.write_steps(&mut plan, situation).await?;
        if plan.was_refused {
            // The client may have made an earlier attempt, which could still be applied.
            self.acquire_fence().await?;
        }
        // A deactivation that preceded the writes must find their entries in the queue.
        self.follow_until(plan.written).await?;
        // The outcome of a key that has drifted meanwhile is unknown, so its entries stay for the next batch.
        let mut settled: Vec<_> = keys.iter().copied().zip(&plan.changes).collect();
        settled.retain(|(entries, _)| !self.history.is_affected(entries[0].key()));
        let is_partial = blocked.is_none() && (!Unread::is_complete(unread) || settled.len() < keys.len());
        if !is_partial && blocked.is_none() && !batch.needs_repair {
            self.entering = Entering::default();
        }
        let state = self.update_sql(&format!(
            "blocked = {}, is_partial = {is_partial}, may_split = may_split AND {is_partial}, {}",
            nullable(blocked.as_deref()),
            self.watched_sql()
        ));
        self.commit_lazily(&format!("{} {state}", settle_sql(&settled))).await?;
        if retry_after.is_some() {
            self.retry.schedule(&batch, plan.written > 0 && !plan.was_refused);
        }
        Ok(true)
    }

    async fn read_batch(&self, retry_after: Option<i64>) -> anyhow::Result<Option<Batch>> {
        let read = format!(
            "SELECT portcullis.read_batch({}, {}, {}, {})",
            self.relations.taking(),
            self.relations.array(|impact| impact == Impact::Gives),
            retry_after.map_or("NULL".to_owned(), |id| id.to_string()),
            self.step().updates * PAGE_STEPS,
        );
        self.database.query(&read).await
    }

    /// Returns the change that makes the tenant match a key's row. Its update is not classified yet.
    async fn change(&self, entry: &Entry) -> anyhow::Result<Change> {
        let [resource, relation, subject] = entry.key();
        let key = format!("{resource}#{relation}@{subject}");
        let mut change = Change { key, update: None, impact: Impact::None, is_personal: false, refusal: None };
        let touch = entry.row.as_ref().filter(|row| !row.is_suppressed).map(|row| -> anyhow::Result<Update> {
            let tuple = Tuple { relationship: entry.relationship()?, qualifier: row.qualifier()? };
            check_tuple(self.relations.schema(), &tuple)?;
            Ok(Update::touch(tuple))
        });
        match touch {
            Some(Ok(update)) => change.update = Some(update),
            Some(Err(error)) => {
                change.refusal = Some(format!("{error:#}"));
                // The row may have been meant to narrow its earlier version, which therefore goes, unless it may be a ban.
                if entry.owned().and_then(|owned| self.relations.impacts.get(&owned)) == Some(&Impact::Gives) {
                    change.update = self.deletion(entry).await?;
                } else {
                    change.impact = Impact::Both;
                }
            }
            None => change.update = self.deletion(entry).await?,
        }
        change.is_personal = change.update.as_ref().is_some_and(|it| self.relations.is_personal(it.relationship()));
        Ok(change)
    }

    /// Returns `None` if the tenant cannot have the relationship, and would refuse its deletion.
    async fn deletion(&self, entry: &Entry) -> anyhow::Result<Option<Update>> {
        let Ok(relationship) = entry.relationship() else { return Ok(None) };
        let mut is_possible = allows_subject(self.relations.schema(), &relationship);
        let update = Update::Delete(relationship);
        if !is_possible && self.relations.schema().is_model() {
            // Only the cluster knows a store's older models.
            is_possible = match classify(&self.sync.client, std::slice::from_ref(&update)).await {
                Err(error) if is_about_rows(&error) => false,
                result => result.map(|_| true)?,
            };
        }
        Ok(is_possible.then_some(update))
    }

    async fn classify_and_announce(&mut self, changes: &mut [Change]) -> anyhow::Result<()> {
        let updates: Vec<Update> = changes.iter().filter_map(|change| change.update.clone()).collect();
        let sync = self.sync;
        let announcement = self.update_sql("writer = holder, writer_step = step");
        let (classified, announced) = tokio::join!(classify(&sync.client, &updates), self.commit(&announcement));
        announced?;
        self.state.writer = Some(self.state.holder.clone());
        self.state.writer_step = self.state.step;
        for (change, impact) in changes.iter_mut().filter(|change| change.update.is_some()).zip(classified?) {
            change.impact = impact;
        }
        Ok(())
    }

    /// Suppresses the rows that would give a deactivated subject access.
    async fn suppress_deactivated(&mut self, changes: &[Change]) -> anyhow::Result<()> {
        let mut rows: BTreeMap<String, Vec<Relationship>> = BTreeMap::new();
        for Change { update, impact, .. } in changes {
            let Some(update) = update else { continue };
            let subject = update.relationship().subject.to_string();
            let may_give = !matches!(update, Update::Delete(_)) && matches!(impact, Impact::Gives | Impact::Both);
            if may_give && self.history.deactivated.contains(&subject) {
                rows.entry(subject).or_default().push(update.relationship().clone());
            }
        }
        if rows.is_empty() {
            return Ok(());
        }
        // A subject may have been reactivated just before its row was written.
        let position = self.sync.position().await?;
        self.follow_until(position.revision).await?;
        for (subject, rows) in rows {
            if self.history.deactivated.contains(&subject) {
                self.suppress(&subject, &rows, &position.token).await?;
            }
        }
        Ok(())
    }

    /// Returns why a change that may take access cannot be written, if there is one.
    async fn write_steps(&self, plan: &mut Plan, mut situation: Situation) -> anyhow::Result<Option<String>> {
        if self.sync.faults.has(Fault::SyncUnordered)
            && Unread::is_complete(situation.unread)
            && !situation.needs_repair
        {
            let all = (0..plan.changes.len()).filter(|at| plan.changes[*at].update.is_some()).collect();
            self.write_each(plan, all).await?;
        }
        loop {
            match next_step(&plan.changes, &situation) {
                Next::Write(Step::All(write)) => _ = self.write(plan, &write).await?,
                Next::Write(Step::Takes(positions) | Step::Gives(positions)) => {
                    self.write_each(plan, positions).await?;
                }
                Next::Write(Step::Middle(writes)) => {
                    for write in writes {
                        if let Some(error) = self.write(plan, &write).await? {
                            plan.refuse(&write, &error);
                            break;
                        }
                    }
                }
                Next::Hold(reason) => return Ok(Some(reason)),
                Next::Done => return Ok(None),
            }
            situation.all_at_once = None;
        }
    }

    /// Writes updates whose order does not matter, and finds the refused ones by bisection.
    async fn write_each(&self, plan: &mut Plan, positions: Vec<usize>) -> anyhow::Result<()> {
        let mut writes = self.step().pack(singly(&positions), |at| plan.changes[at].update.as_ref());
        writes.reverse();
        while let Some(mut write) = writes.pop() {
            let Some(error) = self.write(plan, &write).await? else { continue };
            if write.len() > 1 {
                writes.push(write.split_off(write.len() / 2));
                writes.push(write);
                continue;
            }
            if lacks_room(&error) && plan.changes[write[0]].impact == Impact::Gives {
                write.extend(writes.drain(..).flatten());
            }
            plan.refuse(&write, &error);
        }
        Ok(())
    }

    /// Makes one write, and returns its refusal. Any other failure ends the session.
    async fn write(&self, plan: &mut Plan, positions: &[usize]) -> anyhow::Result<Option<portcullis_client::Error>> {
        let announcement = Announcement { portcullis_sync: self.state.holder.clone(), step: self.state.writer_step };
        let options = v1::WriteOptions {
            reason: "portcullis sync".to_owned(),
            metadata: serde_json::to_string(&announcement)?,
            preconditions: if self.sync.faults.has(Fault::SyncNoFence) { Vec::new() } else { vec![self.fence.clone()] },
            ..Default::default()
        };
        let updates = positions.iter().filter_map(|at| plan.changes[*at].update.as_ref()).map(wire_update).collect();
        let request = v1::WriteRelationshipsRequest { tenant: String::new(), updates, options: Some(options) };
        match self.sync.client.write_relationships(request).await {
            Err(error) if lacks_room(&error) || is_about_rows(&error) => {
                plan.was_refused = true;
                return Ok(Some(error));
            }
            written => plan.written = written?.position.unwrap_or_default().revision,
        }
        for at in positions {
            plan.changes[*at].update = None;
            plan.changes[*at].impact = Impact::None;
        }
        self.sync.activity.updates.fetch_add(positions.len() as u64, Relaxed);
        Ok(None)
    }

    fn step(&self) -> Limit {
        Limit { updates: self.sync.step.unwrap_or(BATCH.updates), bytes: BATCH.bytes - OPTIONS_BYTES }
    }
}

/// Returns whether other updates might have been accepted.
pub(crate) fn is_about_rows(error: &portcullis_client::Error) -> bool {
    const ABOUT_THE_CALL: [&str; 8] = [
        "PRECONDITION_FAILED",
        "UNAUTHENTICATED",
        "PERMISSION_DENIED",
        "RIGHTS_CHANGED",
        "CLUSTER_MISMATCH",
        "SHARD_RECOVERING",
        "TENANT_IMPORTING",
        "TENANT_NOT_FOUND",
    ];
    matches!(error.kind(), Kind::Invalid | Kind::Refused | Kind::NotFound) && !ABOUT_THE_CALL.contains(&error.reason())
}

impl Plan {
    fn refuse(&mut self, positions: &[usize], error: &portcullis_client::Error) {
        for at in positions {
            self.changes[*at].update = None;
            self.changes[*at].refusal = Some(error.to_string());
        }
    }
}
