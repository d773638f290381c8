//! Speculative apply: computes the outcome of entries that are appended but not yet visible, for writes that are
//! acknowledged early.
//!
//! The log fixes which entries precede an entry, so its outcome is known as soon as it is appended. That outcome takes
//! effect only if the entry commits, which the node that acknowledges the write must establish. Until then another
//! leader may truncate the entry, so speculative results are valid only while the log still contains the last entry
//! that was speculatively applied.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use portcullis_fault::Point;
use portcullis_lease::Position;
use portcullis_storage::state::{ApplyError, Reader, SpeculativeState};
use tokio::sync::{Mutex, OwnedMutexGuard};

use crate::leases::Leases;
use crate::state_machine::envelope;
use crate::types::Reply;

/// The maximum number of attempts when the replica overtakes the speculation.
const TRIES: usize = 3;
/// The maximum number of entries speculatively applied at a time. With a longer backlog, a write waits until it is
/// visible.
const ENTRIES_MAX: u64 = 1_000;
/// Speculation restarts after this many entries, which bounds its memory if the replica never catches up.
const RETAINED_MAX: usize = 4_096;

/// Speculatively applies entries ahead of the replica. Uses memory only while writes are being acknowledged early.
pub(crate) struct Speculator {
    leases: Arc<Leases>,
    reader: Reader,
    speculation: Arc<Mutex<Option<Speculation>>>,
}

/// Exclusive use of the speculator.
pub(crate) struct Turn {
    speculator: Arc<Speculator>,
    kept: OwnedMutexGuard<Option<Speculation>>,
}

/// The speculative results, in log order.
struct Speculation {
    speculative: SpeculativeState,
    replies: BTreeMap<u64, Reply>,
    /// The last entry that was speculatively applied, if any.
    last: Option<Position>,
    retained: usize,
}

impl Turn {
    /// Returns the outcome that a not yet visible entry will have if it commits. Returns `None` if the entry is already
    /// visible or nearly so, if too many entries precede it, if it was truncated, or if the state cannot be read. The
    /// regular apply then reports the outcome.
    pub(crate) fn foresee(&mut self, entry: Position) -> Option<Reply> {
        self.speculator.leases.points.pass(Point::ForesightBeforeDecide);
        for _ in 0..TRIES {
            // A failure leaves the speculative state unusable, so it is put back only on success.
            match self.speculator.go_on(self.kept.take(), entry) {
                Ok(Some(speculation)) => {
                    let reply = speculation.replies.get(&entry.index).cloned();
                    *self.kept = Some(speculation);
                    return reply;
                }
                // The replica applied an entry before the speculation reached it, or a speculated entry was truncated.
                Ok(None) => {}
                Err(error) => {
                    tracing::debug!(%error, %entry, "speculative apply of a write failed");
                    return None;
                }
            }
        }
        None
    }
}

impl Speculator {
    pub(crate) fn new(leases: Arc<Leases>, reader: Reader) -> Self {
        Self { leases, reader, speculation: Arc::default() }
    }

    pub(crate) async fn turn(self: &Arc<Self>) -> Turn {
        Turn { kept: Arc::clone(&self.speculation).lock_owned().await, speculator: Arc::clone(self) }
    }

    /// Drops the speculative state if the replica has caught up with it, or if a write failed. The caller does not wait, because the
    /// speculator may be applying a long command.
    pub(crate) fn forget(self: &Arc<Self>, is_valid: bool) {
        let speculator = Arc::clone(self);
        tokio::spawn(async move {
            let mut kept = speculator.speculation.lock().await;
            *kept = kept.take().filter(|speculation| is_valid && speculation.speculative.is_ahead().unwrap_or(false));
        });
    }

    fn go_on(&self, kept: Option<Speculation>, entry: Position) -> io::Result<Option<Speculation>> {
        let is_of_use =
            |kept: &Speculation| kept.retained < RETAINED_MAX && kept.speculative.is_ahead().unwrap_or(false);
        let mut speculation = match kept.filter(is_of_use) {
            Some(kept) => kept,
            None => Speculation::begin(&self.reader)?,
        };
        let first = speculation.speculative.at() + 1;
        if entry.index + 1 > first + ENTRIES_MAX {
            return Err(io::Error::other("too many entries precede the write"));
        }
        let Some(entries) = self.leases.registered(speculation.last, first, entry) else { return Ok(None) };
        for (position, command) in entries {
            let index = position.index;
            speculation.last = Some(position);
            let Some(command) = command else {
                speculation.speculative.skip(index);
                continue;
            };
            let decided = speculation.speculative.decide(index, envelope(&command)?);
            let Some(applied) = decided.map_err(|error: ApplyError| io::Error::other(error))? else { return Ok(None) };
            speculation.replies.insert(index, Reply { revision: applied.revision, result: applied.result });
            speculation.retained += 1;
        }
        Ok(Some(speculation))
    }
}

impl Speculation {
    fn begin(reader: &Reader) -> io::Result<Self> {
        let speculative = SpeculativeState::begin(reader).map_err(io::Error::other)?;
        Ok(Self { speculative, replies: BTreeMap::new(), last: None, retained: 0 })
    }
}
