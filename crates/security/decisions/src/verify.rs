//! Verifies the integrity of a decision log.

use std::io::{self, BufRead, Read};

use crate::chain::{self, Chain};
use crate::entry::{Entry, Kind};

/// The maximum line length in bytes, which exceeds the size of any entry: a request has at most 4 MiB, which escapes can multiply by six.
const LINE_BYTES_MAX: u64 = 32 * 1_024 * 1_024;

/// Reads a log segment by segment and reports where it was modified.
#[derive(Debug, Default)]
pub struct Verifier {
    chain: Chain,
    position: Position,
    /// The current line number, starting at 1 in each segment.
    line: u64,
    /// The number of the torn line, if the previous segment ended with one.
    torn: Option<u64>,
    found: Intact,
    /// The first entry that matches its hash but cannot be parsed.
    unsupported: Option<VerifyError>,
}

/// The verifier's position in the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Position {
    /// Nothing has been read. The previous hash in the first entry is trusted.
    #[default]
    Nowhere,
    /// Inside a segment.
    Within,
    /// After a seal.
    Sealed,
}

/// How a log is allowed to end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// Only with a seal.
    Sealed,
    /// Anywhere: the node is still writing, or was killed and has not restarted.
    Open,
}

/// The summary of an intact log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Intact {
    /// The number of the first entry.
    pub from: u64,
    pub entries: u64,
    pub decisions: u64,
    /// The number of dropped decisions.
    pub dropped: u64,
    /// The number of times the node was killed and may have lost its latest decisions.
    pub gaps: u64,
    /// Whether the log ends with a seal.
    pub sealed: bool,
    /// The hash of the last entry, in base64.
    pub hash: String,
}

/// The reason a log failed verification. Line numbers start at 1 in the segment being read.
#[derive(Debug, thiserror::Error)]
pub enum VerifyError {
    #[error("line {line}, which should hold entry {entry}, cannot be read")]
    Unreadable {
        /// The expected entry number.
        entry: u64,
        line: u64,
        source: io::Error,
    },
    #[error("line {line}, which should hold entry {entry}, is not a decision log line: it was modified or truncated")]
    Malformed {
        /// The expected entry number.
        entry: u64,
        line: u64,
    },
    #[error("entry {entry}, on line {line}, matches its hash but has an unknown format: use a newer version")]
    Unsupported { entry: u64, line: u64 },
    /// Entries are missing, repeated or out of order.
    #[error("entry {entry} is missing: line {line} holds entry {found}")]
    Missing {
        /// The expected entry number.
        entry: u64,
        found: u64,
        line: u64,
    },
    #[error("entry {entry}, on line {line}, was changed or belongs to another log: it does not match its hash")]
    Changed { entry: u64, line: u64 },
    /// A segment has no seal, and the next segment does not record a gap.
    #[error("the segment before entry {entry} has no seal: it was truncated")]
    Unsealed {
        /// The first entry of the next segment.
        entry: u64,
    },
    #[error("entry {entry}, on line {line}, is outside any segment")]
    Outside { entry: u64, line: u64 },
    #[error("the log ends before entry {entry}, without a seal: it was truncated, or a node is still writing it")]
    CutOff {
        /// The number of the next expected entry.
        entry: u64,
    },
}

impl VerifyError {
    /// Returns whether the log was changed. Otherwise the verifier cannot tell.
    pub fn shows_change(&self) -> bool {
        use io::ErrorKind::{InvalidData, InvalidInput, UnexpectedEof};
        match self {
            // These come from the decompressor.
            Self::Unreadable { source, .. } => matches!(source.kind(), InvalidData | InvalidInput | UnexpectedEof),
            Self::Unsupported { .. } => false,
            Self::Malformed { .. }
            | Self::Missing { .. }
            | Self::Changed { .. }
            | Self::Unsealed { .. }
            | Self::Outside { .. }
            | Self::CutOff { .. } => true,
        }
    }
}

impl Verifier {
    /// Verifies the next segment, or several concatenated segments.
    pub fn read(&mut self, segment: impl BufRead) -> Result<(), VerifyError> {
        self.entries(segment).try_for_each(|entry| entry.map(|_| ()))
    }

    /// Returns the verified entries of the next segment, or of several concatenated segments. Items after an error are
    /// meaningless.
    pub fn entries(&mut self, mut segment: impl BufRead) -> impl Iterator<Item = Result<Entry, VerifyError>> {
        self.begin_segment();
        let mut line = Vec::new();
        std::iter::from_fn(move || self.next(&mut segment, &mut line).transpose())
    }

    fn next(&mut self, segment: &mut impl BufRead, text: &mut Vec<u8>) -> Result<Option<Entry>, VerifyError> {
        let entry = self.chain.next;
        let line = self.line + 1;
        loop {
            match next_line(segment, text).map_err(|source| VerifyError::Unreadable { entry, line, source })? {
                Line::None => return Ok(None),
                Line::Torn => self.torn = Some(line),
                Line::Whole => return self.take(text).map(Some),
            }
        }
    }

    /// Resets the line counter.
    pub(crate) fn begin_segment(&mut self) {
        self.line = 0;
    }

    /// Verifies the end of the log and returns its summary.
    pub fn finish(self, end: End) -> Result<Intact, VerifyError> {
        let sealed = self.position == Position::Sealed;
        let entry = self.chain.next;
        // A crash can tear the last line of an open log, but not of a sealed one.
        if let Some(line) = self.torn
            && (sealed || end == End::Sealed)
        {
            return Err(VerifyError::Malformed { entry, line });
        }
        if !sealed && end == End::Sealed {
            return Err(VerifyError::CutOff { entry });
        }
        self.unsupported.map_or(Ok(Intact { sealed, hash: self.chain.describe(), ..self.found }), Err)
    }

    /// Returns a line that seals the open segment, if there is one, so that an export has a verifiable end.
    pub(crate) fn seal(&mut self, time: String) -> Vec<u8> {
        let mut line = Vec::new();
        if self.position == Position::Within {
            self.chain.append(time, Kind::Seal {}, &mut line);
            self.position = Position::Sealed;
            self.found.entries += 1;
        }
        line
    }

    /// Verifies the next line, given without its newline.
    pub(crate) fn take(&mut self, text: &[u8]) -> Result<Entry, VerifyError> {
        self.line += 1;
        let expected = self.chain.next;
        let line = self.line;
        let malformed = || VerifyError::Malformed { entry: expected, line };
        let torn = self.torn.take();
        let (bytes, hash) = chain::split(text).ok_or_else(malformed)?;
        let entry = match Entry::parse(bytes) {
            Some(entry) => entry,
            None if self.position == Position::Within && self.chain.behind(bytes).hash == hash => {
                // The rest of the chain still shows whether it was changed.
                self.unsupported.get_or_insert(VerifyError::Unsupported { entry: expected, line });
                Entry { number: expected, time: String::new(), kind: Kind::Dropped { count: 0, since: None } }
            }
            None => return Err(malformed()),
        };
        let number = entry.number;
        // Only a killed node leaves a torn line, and its next segment records the gap.
        if let (Some(line), false) = (torn, matches!(entry.kind, Kind::Begin { missing_since: Some(_), .. })) {
            return Err(VerifyError::Malformed { entry: expected, line });
        }
        if self.position == Position::Nowhere {
            let Kind::Begin { previous, .. } = &entry.kind else {
                return Err(VerifyError::Outside { entry: number, line });
            };
            let hash = chain::parse(previous.as_bytes()).ok_or_else(malformed)?;
            self.chain = Chain { next: number, hash };
            self.found.from = number;
        } else if number != expected {
            return Err(VerifyError::Missing { entry: expected, found: number, line });
        }
        let next_chain = self.chain.behind(bytes);
        if next_chain.hash != hash {
            return Err(VerifyError::Changed { entry: number, line });
        }
        self.found.entries += 1;
        self.position = match (&entry.kind, self.position) {
            (Kind::Begin { missing_since: None, .. }, Position::Within) => {
                return Err(VerifyError::Unsealed { entry: number });
            }
            (Kind::Begin { missing_since, .. }, _) => {
                self.found.gaps += u64::from(missing_since.is_some());
                Position::Within
            }
            (_, Position::Nowhere | Position::Sealed) => return Err(VerifyError::Outside { entry: number, line }),
            (Kind::Decision(_), Position::Within) => {
                self.found.decisions += 1;
                Position::Within
            }
            (Kind::Dropped { count, .. }, Position::Within) => {
                self.found.dropped += count;
                Position::Within
            }
            (Kind::Seal {}, Position::Within) => Position::Sealed,
        };
        self.chain = next_chain;
        Ok(entry)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Line {
    /// A complete line, without its newline.
    Whole,
    /// An incomplete line.
    Torn,
    /// The end of the segment.
    None,
}

pub(crate) fn next_line(segment: &mut impl BufRead, line: &mut Vec<u8>) -> io::Result<Line> {
    line.clear();
    if Read::take(segment, LINE_BYTES_MAX).read_until(b'\n', line)? == 0 {
        return Ok(Line::None);
    }
    Ok(if line.pop_if(|last| *last == b'\n').is_some() { Line::Whole } else { Line::Torn })
}

#[cfg(test)]
mod tests;
