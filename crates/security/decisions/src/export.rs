//! Exports the decision log in formats that other tools read.

mod ocsf;
mod otlp;

use std::io::{self, BufRead, Write};

use portcullis_model::Timestamp;
use serde_json::json;

use crate::chain;
use crate::entry::{Access, Answer, Entry, Kind};
use crate::verify::{End, Intact, Line, Verifier, VerifyError, next_line};

/// The prefix of the `CloudEvents` event type.
const TYPE: &str = "portcullis.decision-log";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// The log's native lines, which a [`Verifier`] reads.
    Lines,
    /// One `CloudEvents` 1.0 JSON event per line.
    CloudEvents,
    /// One OTLP/JSON log export request per line.
    Otlp,
    /// One Open Cybersecurity Schema Framework JSON event per line.
    Ocsf,
}

/// Exports a log segment by segment. Damaged entries are exported too, if the format can represent them.
pub struct Export<W> {
    out: W,
    format: Format,
    verifier: Verifier,
    /// The first verification error.
    flaw: Option<VerifyError>,
    /// The node ID from the most recent segment.
    node: u64,
}

impl<W: Write> Export<W> {
    pub fn new(out: W, format: Format) -> Self {
        Self { out, format, verifier: Verifier::default(), flaw: None, node: 0 }
    }

    /// Exports the next segment. An incomplete last line is skipped.
    pub fn segment(&mut self, mut segment: impl BufRead) -> io::Result<()> {
        self.verifier.begin_segment();
        let mut line = Vec::new();
        while next_line(&mut segment, &mut line)? == Line::Whole {
            if self.flaw.is_none() {
                self.flaw = self.verifier.take(&line).err();
            }
            self.write(&line)?;
        }
        Ok(())
    }

    /// Finishes the export, adding a seal at `time` if the log has none and the format can be verified. Other formats
    /// identify an entry by its number, which the node gives to its next entry. The inner error is the first verification error.
    pub fn finish(mut self, time: String) -> io::Result<(W, Result<Intact, VerifyError>)> {
        if self.flaw.is_none() && self.format == Format::Lines {
            let seal = self.verifier.seal(time);
            if let Some(line) = seal.strip_suffix(b"\n") {
                self.write(line)?;
            }
        }
        let found = self.flaw.map_or_else(|| self.verifier.finish(End::Open), Err);
        Ok((self.out, found))
    }

    fn write(&mut self, line: &[u8]) -> io::Result<()> {
        match self.format {
            Format::Lines => self.out.write_all(line)?,
            Format::CloudEvents | Format::Otlp | Format::Ocsf => {
                let entry = chain::split(line).and_then(|(entry, _)| Entry::parse(entry));
                let Some(entry) = entry else { return Ok(()) };
                if let Kind::Begin { node, .. } = entry.kind {
                    self.node = node;
                }
                let event = match self.format {
                    Format::Otlp => otlp::request(self.node, &entry),
                    Format::Ocsf => ocsf::event(self.node, &entry),
                    Format::Lines | Format::CloudEvents => event(self.node, &entry),
                };
                serde_json::to_writer(&mut self.out, &event)?;
            }
        }
        self.out.write_all(b"\n")
    }
}

/// Returns the event source that identifies a node's log.
fn source(node: u64) -> String {
    format!("/nodes/{node}/decisions")
}

/// Returns the entry's time in milliseconds since the Unix epoch.
fn time_ms(entry: &Entry) -> i64 {
    entry.time.parse().map_or(0, |Timestamp(ms)| ms)
}

/// Returns whether an entry deserves attention: decisions are missing, a lock applied, or emergency access was used.
fn is_notable(entry: &Entry) -> bool {
    match &entry.kind {
        Kind::Begin { missing_since, .. } => missing_since.is_some(),
        Kind::Decision(recorded) => recorded.locked || recorded.access == Some(Access::Emergency),
        Kind::Dropped { .. } => true,
        Kind::Seal {} => false,
    }
}

/// Returns the human-readable message for an entry.
fn words(entry: &Entry) -> String {
    match &entry.kind {
        Kind::Begin { missing_since: None, .. } => "segment start".to_owned(),
        Kind::Begin { missing_since: Some(since), .. } => {
            format!("the node stopped abruptly: decisions since {since} may be missing")
        }
        Kind::Decision(recorded) => {
            let may = match recorded.decision {
                Answer::Allow => "may",
                Answer::Deny => "may not",
                Answer::Conditional => "may conditionally",
            };
            format!("{} {may} {} {}", recorded.subject, recorded.permission, recorded.resource)
        }
        Kind::Dropped { count, .. } => format!("{count} decisions are missing"),
        Kind::Seal {} => "segment end".to_owned(),
    }
}

/// Converts an entry to a `CloudEvents` event. The source and ID identify the entry uniquely and are the same in every
/// export.
fn event(node: u64, entry: &Entry) -> serde_json::Value {
    let (kind, subject) = match &entry.kind {
        Kind::Begin { .. } => ("begin", None),
        Kind::Decision(recorded) => ("decision", Some(&recorded.resource)),
        Kind::Dropped { .. } => ("dropped", None),
        Kind::Seal {} => ("seal", None),
    };
    let mut event = json!({
        "specversion": "1.0",
        "id": entry.number.to_string(),
        "source": source(node),
        "type": format!("{TYPE}.{kind}"),
        "time": entry.time,
        "datacontenttype": "application/json",
        "data": entry,
    });
    if let Some(subject) = subject {
        event["subject"] = subject.as_str().into();
    }
    event
}
