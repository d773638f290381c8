//! The erasures whose names the segments may still contain.
//!
//! Rewriting a segment would break its hash chain, so a query masks these names instead. The state keeps no trace of them, and this
//! list keeps only digests, for no longer than the segments keep the names.

#![expect(clippy::disallowed_methods, clippy::disallowed_types, reason = "this file does the crate's input and output")]

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::time::Duration;

use portcullis_model::{Revision, Timestamp};
use serde::{Deserialize, Serialize};

const FILE: &str = "erasures";
const REWRITTEN: &str = "erasures.new";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Erasure {
    pub revision: Revision,
    /// The revision of the erasure before it, or 0. A node misses those that it receives in a snapshot, which breaks this chain.
    pub previous: Revision,
    /// The digest of the name.
    pub digest: String,
    pub time: Timestamp,
}

pub(crate) struct Erasures {
    pub(crate) by_revision: BTreeMap<Revision, Erasure>,
    unsaved: Vec<Erasure>,
    /// Whether the file has erasures that have expired.
    is_outdated: bool,
}

impl Erasures {
    /// What cannot be read is missing from the chain, which a query reports.
    pub(crate) fn load(folder: &Path) -> Self {
        let lines = fs::read(folder.join(FILE)).unwrap_or_default();
        let erasures =
            lines.split(|byte| *byte == b'\n').filter_map(|line| serde_json::from_slice::<Erasure>(line).ok());
        Self { by_revision: erasures.map(|it| (it.revision, it)).collect(), unsaved: Vec::new(), is_outdated: false }
    }

    pub(crate) fn add(&mut self, erasures: Vec<Erasure>) {
        self.by_revision.extend(erasures.iter().map(|it| (it.revision, it.clone())));
        self.unsaved.extend(erasures);
    }

    pub(crate) fn expire(&mut self, now: Timestamp, age: Duration) {
        let oldest = now.minus_ms(u64::try_from(age.as_millis()).unwrap_or(u64::MAX));
        let count = self.by_revision.len();
        self.by_revision.retain(|_, it| it.time >= oldest);
        self.is_outdated |= self.by_revision.len() < count;
    }

    pub(crate) fn save(&mut self, folder: &Path) -> io::Result<()> {
        if self.is_outdated {
            crate::folder::remove_if_there(&folder.join(REWRITTEN))?;
            append(&folder.join(REWRITTEN), self.by_revision.values())?;
            fs::rename(folder.join(REWRITTEN), folder.join(FILE))?;
        } else if !self.unsaved.is_empty() {
            append(&folder.join(FILE), self.unsaved.iter())?;
        }
        self.unsaved.clear();
        self.is_outdated = false;
        Ok(())
    }
}

fn append<'a>(path: &Path, erasures: impl Iterator<Item = &'a Erasure>) -> io::Result<()> {
    let mut lines = Vec::new();
    for erasure in erasures {
        // The break comes first, so that a torn line does not spoil the next.
        lines.push(b'\n');
        serde_json::to_writer(&mut lines, erasure)?;
    }
    let mut file = OpenOptions::new().append(true).create(true).mode(0o600).open(path)?;
    file.write_all(&lines)?;
    file.sync_data()
}
