//! What a query needs to know about a segment without reading it.
//!
//! A summary is only a cache, in a file beside its segment. It is outside the hash chain, and is computed again if it is missing.

#![expect(clippy::disallowed_methods, clippy::disallowed_types, reason = "this file does the crate's input and output")]

use std::collections::BTreeSet;
use std::fs::OpenOptions;
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt;

use portcullis_model::Timestamp;
use serde::{Deserialize, Serialize};

use crate::chain;
use crate::entry::{Access, Entry, Kind, Setup};
use crate::folder::SegmentPath;
use crate::query::Period;
use crate::verify::{Line, next_line};

/// The most elevated grants that a summary lists.
const GRANTS_MAX: usize = 4_096;
/// The most periods of dropped decisions. Later ones extend the last.
const DROPS_MAX: usize = 64;
/// The distance below which two such periods are joined, in milliseconds.
const DROPS_APART_MS: u64 = 1_000;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Summary {
    pub(crate) begun: Timestamp,
    pub(crate) missing_since: Option<Timestamp>,
    /// `None` in the older format, of which only the first entry is summarized.
    pub(crate) setup: Option<Setup>,
    /// The earliest and the latest entry, which need not be the first and the last: the clock may step back.
    pub(crate) period: Period,
    /// The time of the last entry.
    pub(crate) ended: Timestamp,
    /// When decisions were dropped, and how many.
    pub(crate) drops: Vec<(Period, u64)>,
    /// Includes every elevated grant of a decision, of any tenant. `None` if there are too many.
    pub(crate) elevated: Option<BTreeSet<String>>,
}

impl Summary {
    /// Returns a segment's summary, and saves it unless the segment may still grow.
    pub(crate) fn of(segment: &SegmentPath, is_final: bool) -> io::Result<Self> {
        if let Some(saved) = std::fs::read(segment.summary()).ok().and_then(|json| serde_json::from_slice(&json).ok()) {
            return Ok(saved);
        }
        let mut lines = segment.open()?;
        let mut line = Vec::new();
        let mut summary: Option<Self> = None;
        while next_line(&mut lines, &mut line)? == Line::Whole {
            let (time, entry) = parse(&line)?;
            let summary = summary.get_or_insert_default();
            summary.add(time, &entry.kind);
            if summary.setup.is_none() {
                return Ok(summary.clone());
            }
        }
        let summary = summary.ok_or(io::ErrorKind::UnexpectedEof)?;
        if is_final {
            summary.save(segment);
        }
        Ok(summary)
    }

    pub(crate) fn add(&mut self, time: Timestamp, kind: &Kind) {
        let parsed = |text: &Option<String>| text.as_deref().and_then(|text| text.parse::<Timestamp>().ok());
        match kind {
            Kind::Begin { missing_since, setup, .. } => {
                self.begun = time;
                self.missing_since = parsed(missing_since);
                self.elevated = setup.as_ref().map(|_| BTreeSet::new());
                self.setup.clone_from(setup);
                self.period = Period::at(time);
            }
            Kind::Decision(recorded) if recorded.access != Some(Access::Standing) => {
                if let Some(known) = &mut self.elevated {
                    known.extend(recorded.all_grants().iter().cloned());
                }
                self.elevated.take_if(|known| known.len() > GRANTS_MAX);
            }
            Kind::Dropped { count, since } => {
                let period = Period::at(time).with(parsed(since).unwrap_or(self.begun));
                let is_full = self.drops.len() == DROPS_MAX;
                match self.drops.last_mut() {
                    Some((last, total)) if is_full || period.since <= last.until.plus_ms(DROPS_APART_MS) => {
                        *last = last.with(period.since).with(period.until);
                        *total += count;
                    }
                    Some(_) | None => self.drops.push((period, *count)),
                }
            }
            Kind::Decision(_) | Kind::Seal {} => {}
        }
        self.period = self.period.with(time);
        self.ended = time;
    }

    /// A file that is missing or torn only makes a query slower, so errors are ignored.
    pub(crate) fn save(&self, segment: &SegmentPath) {
        let file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(segment.summary());
        let _ = file.and_then(|mut file| file.write_all(&serde_json::to_vec(self)?));
    }
}

/// Parses a line without verifying its hash.
pub(crate) fn parse(line: &[u8]) -> io::Result<(Timestamp, Entry)> {
    let entry = chain::split(line).and_then(|(entry, _)| Entry::parse(entry)).ok_or(io::ErrorKind::InvalidData)?;
    Ok((entry.time.parse().or(Err(io::ErrorKind::InvalidData))?, entry))
}
