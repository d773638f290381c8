//! Speculative apply: computes the outcome of entries that are appended but not yet visible, for writes that are
//! acknowledged early.
//!
//! The log fixes which entries precede an entry, so its outcome is known as soon as it is appended. That outcome takes
//! effect only if the entry commits, which the node that acknowledges the write must establish. Until then another
//! leader may truncate the entry, so speculative results are valid only while the log still contains the last entry
//! that was speculatively applied.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};

use portcullis_fault::Point;
use portcullis_lease::Position;
use portcullis_storage::state::{ApplyError, Reader, SpeculativeState};

use crate::leases::Leases;
use crate::snapshot::block_in_place;
use crate::state_machine::with_envelope;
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
    speculation: Mutex<Option<Speculation>>,
}

/// The speculative results, in log order.
struct Speculation {
    speculative: SpeculativeState,
    replies: BTreeMap<u64, Reply>,
    /// The last entry that was speculatively applied, if any.
    last: Option<Position>,
    retained: usize,
}

impl Speculator {
    pub(crate) fn new(leases: Arc<Leases>, reader: Reader) -> Self {
        Self { leases, reader, speculation: Mutex::default() }
    }

    /// Returns the outcome that a not yet visible entry will have if it commits. Returns `None` if the entry is already
    /// visible or nearly so, if too many entries precede it, if it was truncated, or if the state cannot be read. The
    /// regular apply then reports the outcome.
    pub(crate) fn foresee(&self, entry: Position) -> Option<Reply> {
        self.leases.points.pass(Point::ForesightBeforeDecide);
        let mut kept = self.lock();
        for _ in 0..TRIES {
            // A failure leaves the speculative state unusable, so it is put back only on success.
            match self.go_on(kept.take(), entry) {
                Ok(Some(speculation)) => {
                    let reply = speculation.replies.get(&entry.index).cloned();
                    *kept = Some(speculation);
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

    /// Drops the speculative state if the replica has caught up with it, or if a write failed.
    pub(crate) fn forget(&self, is_valid: bool) {
        let mut kept = self.lock();
        *kept = kept.take().filter(|speculation| is_valid && speculation.speculative.is_ahead().unwrap_or(false));
    }

    /// The lock's holder may be applying a long command, and the other tasks of this thread must not wait for that.
    fn lock(&self) -> MutexGuard<'_, Option<Speculation>> {
        let locked = self.speculation.try_lock().ok().or_else(|| block_in_place(|| self.speculation.lock().ok()));
        locked.expect("INVARIANT: nothing panics while holding the speculation lock")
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
            let decided = with_envelope(&command, |envelope| speculation.speculative.decide(index, envelope))?;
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
