//! Reads one batch from the queue, writes what may be written, and sorts the rest.
//!
//! A backlog needs no long snapshot. Each batch writes what only takes access, and sorts its other entries into the queues `middle`
//! and `gives`. The first batch that reaches the end of the unsorted entries also has all of `middle`, with the rows of its own
//! snapshot, so whatever it leaves out only gives access. A key that changes again has a new, unsorted entry.

use std::collections::{BTreeMap, HashSet};
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use portcullis_client::{Kind, v1};
use portcullis_fault::Fault;
use portcullis_machine::Impact;
use portcullis_machine::command::{Update, allows_subject, check_tuple};
use portcullis_model::{CaveatUse, Qualifier, Relationship, Timestamp, Tuple};
use serde::Deserialize;

use crate::database::{literal, nullable};
use crate::deactivation::OFFBOARDED;
use crate::history::Announcement;
use crate::order::{BATCH, Limit, classify, lacks_room, wire_update, with_impact};
use crate::relations::OwnedRelation;
use crate::session::Session;

/// The entries that are read from a group of queues, in steps.
const PAGE_STEPS: usize = 10;
/// Room for the fencing token, the reason and the announcement.
const OPTIONS_BYTES: usize = 512;
const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(10);
const FIRST_ID: i64 = -i64::MAX;
const TOO_LARGE: &str = "the changes that may both give and take access do not fit in one write: undo some of them, \
    or run `portcullis sync repair --allow-split`";

/// When held entries are tried next, and after which id.
pub(crate) struct Retry {
    at: Instant,
    delay: Duration,
    after: i64,
}

#[derive(Deserialize)]
struct Batch {
    entries: Vec<Entry>,
    unread: Option<Unread>,
    more_refused: bool,
    needs_repair: bool,
    may_split: bool,
}

/// What the snapshot had beyond a batch, apart from entries that are known only to give access.
#[derive(Clone, Copy, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "snake_case")]
enum Unread {
    Anything,
    Middle,
    /// New rows of relations that only gave access when they were last classified.
    Insertions,
}

#[derive(Deserialize)]
struct Entry {
    queue: String,
    id: i64,
    resource: String,
    relation: String,
    subject: String,
    row: Option<Row>,
}

#[derive(Deserialize)]
struct Row {
    caveat: Option<String>,
    context: Option<String>,
    expires_ms: Option<i64>,
    /// Why it counts as absent, if it does.
    suppressed: Option<String>,
}

/// What becomes of the entries of a key.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Outcome {
    /// Whether the tenant lacks a change that may take access.
    may_take: bool,
    /// Whether it lacks one that only gives access.
    gives: bool,
    refusal: Option<String>,
}

#[derive(Default)]
struct Plan {
    /// One for each key.
    outcomes: Vec<Outcome>,
    updates: Vec<Update>,
    /// The position of each update's outcome.
    keys: Vec<usize>,
    impacts: Vec<Impact>,
    updates_max: usize,
    /// The revision of the last write.
    written: u64,
    was_refused: bool,
}

impl Session<'_> {
    /// Returns whether there was anything to do.
    pub(crate) async fn write_batch(&mut self) -> anyhow::Result<bool> {
        let is_retry = self.retry.at <= Instant::now();
        let page = self.step().updates * PAGE_STEPS;
        let read = format!(
            "SELECT portcullis.read_batch({}, {}, {}, {page})",
            self.relations.taking(),
            self.relations.array(|impact| impact == Impact::Gives),
            if is_retry { self.retry.after.to_string() } else { "NULL".to_owned() },
        );
        let Some(mut batch) = self.database.query::<Option<Batch>>(&read).await? else {
            if is_retry {
                self.retry = Retry { at: Instant::now() + RETRY_MIN, ..Retry::new() };
            }
            return Ok(false);
        };
        self.history.affected = Some(HashSet::new());
        batch.entries.sort_by(|one, other| one.key().cmp(&other.key()));
        let keys: Vec<&[Entry]> = batch.entries.chunk_by(|one, other| one.key() == other.key()).collect();
        let mut plan = self.plan(&keys).await?;
        let relies_on_schema = batch.unread == Some(Unread::Insertions)
            || plan.updates.len() < keys.len()
            || plan.outcomes.iter().any(|outcome| outcome.refusal.is_some());
        if relies_on_schema && self.refresh_relations().await? {
            return Ok(true);
        }
        let sync = self.sync;
        let (classified, announced) = tokio::join!(classify(&sync.client, &plan.updates), self.announce());
        announced?;
        (plan.impacts, plan.updates_max) = classified?;
        for (key, impact) in plan.keys.iter().zip(&plan.impacts) {
            plan.outcomes[*key].may_take = matches!(impact, Impact::Takes | Impact::Both);
            plan.outcomes[*key].gives = *impact == Impact::Gives;
        }
        // What has happened since the read, such as an offboarding, must not be overwritten.
        self.suppress_deactivated(&plan).await?;
        self.follow().await?;
        if self.history.affected.is_none() {
            return Ok(true);
        }
        if batch.entries.iter().any(|entry| self.history.is_affected(entry.key())) {
            batch.unread = Some(Unread::Anything);
            // An update that would have narrowed a relationship recreates it, if another writer has deleted it.
            for (at, update) in plan.updates.iter().enumerate() {
                if !matches!(update, Update::Delete(_)) && self.history.is_affected(keys[plan.keys[at]][0].key()) {
                    plan.impacts[at] = Impact::Both;
                }
            }
        }
        let blocked = self.write_in_order(&batch, &keys, &mut plan).await?;
        if plan.was_refused {
            // The client may have made an earlier attempt, which could still be applied.
            self.acquire_fence().await?;
        }
        // A deactivation that preceded the writes must find their entries in the queue.
        self.follow_until(plan.written).await?;
        // The outcome of a key that has drifted meanwhile is unknown, so its entries stay for the next batch.
        let mut settled: Vec<_> = keys.iter().copied().zip(&plan.outcomes).collect();
        settled.retain(|(entries, _)| !self.history.is_affected(entries[0].key()));
        let is_partial = blocked.is_none() && (!batch.is_complete() || settled.len() < keys.len());
        let sql = format!(
            "{} UPDATE portcullis.sync_state \
             SET blocked = {}, is_partial = {is_partial}, may_split = may_split AND {is_partial}, {}",
            settle_sql(&settled),
            nullable(blocked.as_deref()),
            self.watched_sql()
        );
        self.commit_lazily(&sql).await?;
        if is_retry {
            self.retry.schedule(&batch, plan.written > 0 && !plan.was_refused);
        }
        Ok(true)
    }

    async fn plan(&self, keys: &[&[Entry]]) -> anyhow::Result<Plan> {
        let mut plan = Plan::default();
        for (at, entries) in keys.iter().enumerate() {
            let entry = &entries[0];
            let mut outcome = Outcome::default();
            let may_ban = || entry.owned().and_then(|owned| self.relations.impacts.get(&owned)) != Some(&Impact::Gives);
            // Writing a suppressed row may revive access, and omitting it may lift a ban. If both apply, the operator decides.
            let is_undecided = |why: &str| may_ban() && !self.is_offboarded(entry, why);
            let row = entry.row.as_ref().filter(|row| row.suppressed.as_deref().is_none_or(is_undecided));
            let touch = row.map(|row| -> anyhow::Result<Update> {
                if let Some(why) = &row.suppressed {
                    anyhow::bail!(
                        "the row may be a ban, and is suppressed because {why}: delete it, write its relationship directly, \
                         or run `portcullis sync repair --revive` if its subject is active"
                    );
                }
                let tuple = Tuple { relationship: entry.relationship()?, qualifier: row.qualifier()? };
                check_tuple(&self.relations.schema, &tuple)?;
                Ok(Update::touch(tuple))
            });
            let update = match touch {
                Some(Ok(update)) => Some(update),
                Some(Err(error)) => {
                    outcome.refusal = Some(format!("{error:#}"));
                    // The row may have been meant to narrow its earlier version, which therefore goes, unless it may be a ban.
                    outcome.may_take = may_ban();
                    if outcome.may_take { None } else { self.deletion(entry).await? }
                }
                None => self.deletion(entry).await?,
            };
            plan.outcomes.push(outcome);
            if let Some(update) = update {
                plan.updates.push(update);
                plan.keys.push(at);
            }
        }
        Ok(plan)
    }

    /// Returns whether another writer deleted a row that affects only its deactivated subject. That is routine, and holding it would
    /// stop other users' removals from groups after each offboarding.
    fn is_offboarded(&self, entry: &Entry, why: &str) -> bool {
        why == OFFBOARDED
            && self.history.deactivated.contains(&entry.subject)
            && entry.relationship().is_ok_and(|key| !self.relations.is_followed(&key))
    }

    /// Returns `None` if the tenant cannot have the relationship, and would refuse its deletion.
    async fn deletion(&self, entry: &Entry) -> anyhow::Result<Option<Update>> {
        let Ok(relationship) = entry.relationship() else { return Ok(None) };
        let mut is_possible = allows_subject(&self.relations.schema, &relationship);
        let update = Update::Delete(relationship);
        if !is_possible && self.relations.schema.is_model() {
            // Only the cluster knows a store's older models.
            is_possible = match classify(&self.sync.client, std::slice::from_ref(&update)).await {
                Err(error) if is_about_rows(&error) => false,
                result => result.map(|_| true)?,
            };
        }
        Ok(is_possible.then_some(update))
    }

    async fn announce(&mut self) -> anyhow::Result<()> {
        self.commit("UPDATE portcullis.sync_state SET writer = holder, writer_step = step").await?;
        self.state.writer = Some(self.state.holder.clone());
        self.state.writer_step = self.state.step;
        Ok(())
    }

    /// Suppresses the rows that would give a deactivated subject access.
    async fn suppress_deactivated(&mut self, plan: &Plan) -> anyhow::Result<()> {
        let mut rows: BTreeMap<String, Vec<Relationship>> = BTreeMap::new();
        for (update, impact) in plan.updates.iter().zip(&plan.impacts) {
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
    async fn write_in_order(
        &self,
        batch: &Batch,
        keys: &[&[Entry]],
        plan: &mut Plan,
    ) -> anyhow::Result<Option<String>> {
        let whole = Limit { updates: plan.updates_max, ..self.step() };
        let [takes, both, gives] = [Impact::Takes, Impact::Both, Impact::Gives]
            .map(|impact| with_impact(&plan.updates, &plan.impacts, impact));
        if batch.is_complete() && !batch.needs_repair && plan.blocker(keys).is_none() {
            let mut all = [&takes[..], &both[..], &gives[..]].concat();
            if self.sync.faults.has(Fault::SyncUnordered) {
                all.sort_unstable();
                self.write_each(plan, all).await?;
                return Ok(plan.blocker(keys));
            }
            let atomic = if self.sync.step.is_some() { self.step() } else { whole };
            if atomic.split(&plan.updates, all.clone()).len() == 1 && self.write(plan, &all).await?.is_none() {
                return Ok(None);
            }
        }
        self.write_each(plan, takes).await?;
        if batch.needs_repair || batch.unread == Some(Unread::Anything) {
            return Ok(None);
        }
        if plan.blocker(keys).is_some() {
            return Ok(plan.blocker(keys));
        }
        let middle = whole.split(&plan.updates, both);
        if (middle.len() > 1 || !batch.is_complete()) && !batch.may_split {
            return Ok(Some(TOO_LARGE.to_owned()));
        }
        for write in middle {
            if let Some(error) = self.write(plan, &write).await? {
                plan.refuse(&write, &error);
                return Ok(plan.blocker(keys));
            }
        }
        if batch.is_complete() {
            self.write_each(plan, gives).await?;
        }
        Ok(None)
    }

    /// Writes updates whose order does not matter, and finds the refused ones by bisection.
    async fn write_each(&self, plan: &mut Plan, positions: Vec<usize>) -> anyhow::Result<()> {
        let mut writes = self.step().split(&plan.updates, positions);
        writes.reverse();
        while let Some(mut write) = writes.pop() {
            let Some(error) = self.write(plan, &write).await? else { continue };
            if write.len() > 1 {
                writes.push(write.split_off(write.len() / 2));
                writes.push(write);
                continue;
            }
            if lacks_room(&error) && plan.impacts[write[0]] == Impact::Gives {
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
        let updates = positions.iter().map(|at| wire_update(&plan.updates[*at])).collect();
        let request = v1::WriteRelationshipsRequest { tenant: String::new(), updates, options: Some(options) };
        match self.sync.client.write_relationships(request).await {
            Err(error) if lacks_room(&error) || is_about_rows(&error) => {
                plan.was_refused = true;
                return Ok(Some(error));
            }
            written => plan.written = written?.position.unwrap_or_default().revision,
        }
        for at in positions {
            let outcome = &mut plan.outcomes[plan.keys[*at]];
            outcome.may_take = false;
            outcome.gives = false;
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

fn settle_sql(settled: &[(&[Entry], &Outcome)]) -> String {
    let mut groups: BTreeMap<(&str, &Outcome), Vec<i64>> = BTreeMap::new();
    for &(entries, outcome) in settled {
        for entry in entries {
            groups.entry((entry.queue.as_str(), outcome)).or_default().push(entry.id);
        }
    }
    let groups = groups.into_iter().map(|((source, outcome), ids)| {
        serde_json::json!({ "source": source, "ids": ids, "target": outcome.queue(), "why": outcome.refusal })
    });
    format!(
        "SELECT count(portcullis.settle(source, ids, target, why)) \
         FROM json_to_recordset({}) AS (source text, ids bigint[], target text, why text);",
        literal(&groups.collect::<serde_json::Value>().to_string())
    )
}

impl Retry {
    pub(crate) fn new() -> Self {
        Self { at: Instant::now(), delay: RETRY_MIN, after: FIRST_ID }
    }

    fn schedule(&mut self, batch: &Batch, has_progressed: bool) {
        let retried = batch.entries.iter().filter(|entry| entry.queue == "refused").map(|entry| entry.id);
        let has_more = batch.more_refused;
        self.after = retried.max().filter(|_| has_more).unwrap_or(FIRST_ID);
        self.delay = if has_progressed { RETRY_MIN } else { (self.delay * 2).min(RETRY_MAX) };
        self.at = Instant::now() + if has_progressed && has_more { Duration::ZERO } else { self.delay };
    }
}

impl Batch {
    /// Returns whether it has every change of its snapshot that may take access.
    fn is_complete(&self) -> bool {
        matches!(self.unread, None | Some(Unread::Insertions))
    }
}

impl Entry {
    fn key(&self) -> [&str; 3] {
        [&self.resource, &self.relation, &self.subject]
    }

    /// Returns its relation even if an id is invalid, because such a row may still be meant as a ban.
    fn owned(&self) -> Option<OwnedRelation> {
        format!("{}#{}", self.resource.split_once(':')?.0, self.relation).parse().ok()
    }

    /// Parses each column by itself, so that none can supply a part of another.
    fn relationship(&self) -> anyhow::Result<Relationship> {
        Ok(Relationship {
            resource: self.resource.parse()?,
            relation: self.relation.parse()?,
            subject: self.subject.parse()?,
        })
    }
}

impl Row {
    fn qualifier(&self) -> anyhow::Result<Qualifier> {
        let caveat = match &self.caveat {
            Some(name) => {
                Some(CaveatUse { name: name.parse()?, context: self.context.as_deref().unwrap_or("{}").parse()? })
            }
            None => None,
        };
        Ok(Qualifier { caveat, expires: self.expires_ms.map(Timestamp) })
    }
}

impl Outcome {
    fn queue(&self) -> Option<&'static str> {
        if self.may_take {
            Some("middle")
        } else if self.refusal.is_some() {
            Some("refused")
        } else {
            self.gives.then_some("gives")
        }
    }
}

impl Plan {
    fn refuse(&mut self, positions: &[usize], error: &portcullis_client::Error) {
        for at in positions {
            self.outcomes[self.keys[*at]].refusal = Some(error.to_string());
        }
    }

    fn blocker(&self, keys: &[&[Entry]]) -> Option<String> {
        self.outcomes.iter().zip(keys).find_map(|(outcome, entries)| {
            let why = outcome.refusal.as_ref().filter(|_| outcome.may_take)?;
            let [resource, relation, subject] = entries[0].key();
            Some(format!("`{resource}#{relation}@{subject}` may take access, and must be corrected first: {why}"))
        })
    }
}
