//! Speculative apply: computes the outcome of entries that may not be applied yet.
//!
//! The outcome of a committed entry depends only on the entries before it, whether or not it is visible. `SpeculativeState`
//! applies entries to a private overlay on top of the replica's rows. Reads may see the overlay only if its entries are visible.
//!
//! INVARIANT: the overlay holds every row that the entries up to `at` change. Any other row is therefore unchanged in
//! the replica, even while the replica applies these same entries, but not once it applies later ones.

use std::sync::Arc;

use portcullis_machine::{Applied, Envelope, Refusal, State};
use portcullis_model::{Revision, TenantId, Timestamp, limit};

use super::batch::Batch;
use super::reader::Reader;
use super::reads::{Reads, StoreError};
use super::source::Source;
use super::store::ApplyError;
use super::sum::Sum;
use super::table::Global;
use super::tables::cluster::{APPLIED, STAMP};
use crate::resident::Usage;

/// The speculative state after some entries.
pub struct SpeculativeState {
    reader: Reader,
    reads: Reads,
    /// The last entry that is included.
    at: u64,
}

impl SpeculativeState {
    /// Starts from the replica's current state.
    pub fn begin(reader: &Reader) -> Result<Self, StoreError> {
        let stored = reader.reads();
        let mut state = Self { reader: reader.clone(), reads: stored.owned(None), at: 0 };
        state.at = state.stored_at()?;
        let view = reader.view();
        state.reads = stored.after((view.revision.0 == state.at).then(|| view.resident.clone()));
        Ok(state)
    }

    /// The last entry that is included.
    pub fn at(&self) -> u64 {
        self.at
    }

    /// Whether the speculative state is ahead of the replica. Once it is not, it is useless and must not apply further
    /// entries.
    pub fn is_ahead(&self) -> Result<bool, StoreError> {
        Ok(Arc::ptr_eq(&self.reads.db, &self.reader.reads().db) && self.stored_at()? < self.at)
    }

    /// Speculatively applies the next entry. Returns `None` if the replica has reached that entry meanwhile, in which
    /// case the replica's outcome is used.
    ///
    /// # Panics
    ///
    /// If the entry is not the next one.
    pub fn decide(&mut self, index: u64, envelope: Envelope) -> Result<Option<Applied>, ApplyError> {
        assert_eq!(index, self.at + 1, "INVARIANT: entries are decided in order");
        let applied = portcullis_machine::apply(&self.reads, Revision(index), envelope)?;
        self.record(index, applied)
    }

    /// Like [`Self::decide`], after entries may have been [skipped](Self::skip_stamped). Also returns `None`, and stays before the
    /// entry, if that has more than `effects_max` effects or may depend on a skipped one.
    pub fn decide_within(
        &mut self,
        index: u64,
        envelope: Envelope,
        effects_max: usize,
    ) -> Result<Option<Applied>, ApplyError> {
        assert_eq!(index, self.at + 1, "INVARIANT: entries are decided in order");
        let applied = portcullis_machine::apply(&self.reads, Revision(index), envelope)?;
        let change = &applied.change;
        // The leader's own commands run in `system`, so a skipped one may have evicted this idempotency record to make room.
        let may_be_evicted = (change.repeats.is_some()
            || matches!(change.result, Err(Refusal::IdempotencyKeyReused(_))))
            && change.tenant == TenantId::system()
            && !self
                .reads
                .idempotency_record_count(&change.tenant)
                .is_ok_and(|count| count < limit::IDEMPOTENCY_KEYS_MAX);
        if may_be_evicted || change.effects.len().max(1) > effects_max {
            return Ok(None);
        }
        self.record(index, applied)
    }

    /// Skips an entry of another tenant, whose rows must not be read from then on. The entry still advances the log's time.
    pub fn skip_stamped(&mut self, index: u64, stamp: Timestamp) -> Result<(), StoreError> {
        self.skip(index);
        if self.reads.get(&STAMP, Global, ())?.unwrap_or_default() < stamp.0 {
            Batch::new(&mut self.reads, Revision(index), Sum::default()).set(&STAMP, &stamp.0)?;
        }
        Ok(())
    }

    /// Returns a reader whose rows include the entries up to [`Self::at`].
    pub fn reader(&self) -> Reader {
        let mut reads = self.reads.owned(None);
        if let (Some(copy), Some(own)) = (&mut reads.ahead, &self.reads.ahead) {
            copy.pending = own.pending.clone();
            copy.earlier.clone_from(&own.earlier);
        }
        Reader { ahead: Some((Revision(self.at), Arc::new(reads))), ..self.reader.clone() }
    }

    /// Returns a tenant's usage, given what it was before the speculative entries.
    pub fn usage(&self, tenant: &TenantId, before: Usage) -> Usage {
        let change = self.reads.ahead.as_ref().and_then(|ahead| ahead.turnovers.get(tenant));
        change.map_or(before, |change| before.plus(change.gained).saturating_minus(change.lost))
    }

    fn record(&mut self, index: u64, applied: Applied) -> Result<Option<Applied>, ApplyError> {
        let mut batch = Batch::new(&mut self.reads, Revision(index), Sum::default());
        batch.change(&applied.change)?;
        batch.finish();
        self.at = index;
        // Check the replica's position last, because only then is it known which state the reads saw.
        Ok((self.stored_at()? < index).then_some(applied))
    }

    /// Skips an entry that has no command.
    pub fn skip(&mut self, index: u64) {
        assert_eq!(index, self.at + 1, "INVARIANT: entries are decided in order");
        self.at = index;
    }

    /// Returns the last entry that the replica has applied or is about to publish.
    fn stored_at(&self) -> Result<u64, StoreError> {
        let stored = Reads::stored(Arc::clone(&self.reads.db), self.reads.keys).get(&APPLIED, Global, ())?;
        Ok(stored.map_or(0, |(_, index)| index))
    }
}
