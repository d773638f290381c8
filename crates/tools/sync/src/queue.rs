//! The entries of the queue: reading a batch of them, and recording what became of each.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use portcullis_model::{CaveatUse, Qualifier, Relationship, Timestamp};
use serde::Deserialize;

use crate::database::literal;
use crate::relations::OwnedRelation;
use crate::step::{Change, Unread};

const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(10);
const FIRST_ID: i64 = -i64::MAX;

/// When held entries are tried next, and after which id.
pub(crate) struct Retry {
    at: Instant,
    delay: Duration,
    after: i64,
}

/// The result of `portcullis.read_batch`.
#[derive(Deserialize)]
pub(crate) struct Batch {
    pub(crate) entries: Vec<Entry>,
    pub(crate) unread: Option<Unread>,
    more_refused: bool,
    pub(crate) needs_repair: bool,
    pub(crate) may_split: bool,
}

#[derive(Deserialize)]
pub(crate) struct Entry {
    queue: String,
    id: i64,
    resource: String,
    relation: String,
    subject: String,
    pub(crate) row: Option<Row>,
    /// Whether an `UPDATE` has moved a suppressed row away from this key.
    pub(crate) moves_suppression: bool,
}

#[derive(Deserialize)]
pub(crate) struct Row {
    caveat: Option<String>,
    context: Option<String>,
    expires_ms: Option<i64>,
    /// Whether it counts as absent.
    pub(crate) is_suppressed: bool,
}

/// Returns the statement that deletes the entries of each written key, and sorts the others.
pub(crate) fn settle_sql(settled: &[(&[Entry], &Change)]) -> String {
    let mut groups: BTreeMap<_, Vec<i64>> = BTreeMap::new();
    for &(entries, change) in settled {
        for entry in entries {
            groups.entry((entry.queue.as_str(), change.queue(), &change.refusal)).or_default().push(entry.id);
        }
    }
    let groups = groups.into_iter().map(
        |((source, target, why), ids)| serde_json::json!({ "source": source, "ids": ids, "target": target, "why": why }),
    );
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

    /// Returns the id after which held entries are to be read, if that is due.
    pub(crate) fn due(&self) -> Option<i64> {
        (self.at <= Instant::now()).then_some(self.after)
    }

    /// Returns the schedule after a retry that found nothing.
    pub(crate) fn idle() -> Self {
        Self { at: Instant::now() + RETRY_MIN, ..Self::new() }
    }

    pub(crate) fn schedule(&mut self, batch: &Batch, has_progressed: bool) {
        let retried = batch.entries.iter().filter(|entry| entry.queue == "refused").map(|entry| entry.id);
        let has_more = batch.more_refused;
        self.after = retried.max().filter(|_| has_more).unwrap_or(FIRST_ID);
        self.delay = if has_progressed { RETRY_MIN } else { (self.delay * 2).min(RETRY_MAX) };
        self.at = Instant::now() + if has_progressed && has_more { Duration::ZERO } else { self.delay };
    }
}

impl Entry {
    pub(crate) fn key(&self) -> [&str; 3] {
        [&self.resource, &self.relation, &self.subject]
    }

    /// Returns its relation even if an id is invalid, because such a row may still be meant as a ban.
    pub(crate) fn owned(&self) -> Option<OwnedRelation> {
        format!("{}#{}", self.resource.split_once(':')?.0, self.relation).parse().ok()
    }

    /// Parses each column by itself, so that none can supply a part of another.
    pub(crate) fn relationship(&self) -> anyhow::Result<Relationship> {
        Ok(Relationship {
            resource: self.resource.parse()?,
            relation: self.relation.parse()?,
            subject: self.subject.parse()?,
        })
    }
}

impl Row {
    pub(crate) fn qualifier(&self) -> anyhow::Result<Qualifier> {
        let caveat = match &self.caveat {
            Some(name) => {
                Some(CaveatUse { name: name.parse()?, context: self.context.as_deref().unwrap_or("{}").parse()? })
            }
            None => None,
        };
        Ok(Qualifier { caveat, expires: self.expires_ms.map(Timestamp) })
    }
}
