//! A lookup whose candidates have been collected. All of its pages share it.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};

use portcullis_eval::{self as eval, Budget, IdList, Verdict};
use portcullis_model::{Clock, ObjectKey, Timestamp};
use portcullis_storage::state::{Stored, View};

use super::query::{Exclusion, Request};
use super::{Found, Who};
use crate::read::check::CheckError;

/// The maximum number of candidates that one task of the worker pool checks.
pub(super) const CHUNK_CANDIDATES: usize = 4_096;
/// The approximate memory used by an exclusion.
const EXCLUSION_BYTES: usize = 96;

/// A request at one version and time, with its candidates.
pub(super) struct Prepared {
    pub(super) request: Arc<Request>,
    pub(super) view: Arc<View>,
    pub(super) now: Clock,
    /// The time of the version's last change, once a later page has read it.
    pub(super) stamp: OnceLock<Timestamp>,
    pub(super) candidates: Candidates,
    exclusions: Mutex<Exclusions>,
}

#[derive(Default)]
pub(super) struct Candidates {
    /// Their IDs, sorted.
    pub(super) ids: IdList,
    /// One for each ID, or none at all.
    pub(super) hints: Vec<eval::Hint>,
    /// Whether the wildcard is a candidate too.
    pub(super) wildcard: bool,
}

/// The exclusions of the wildcard among the first `checked` candidates.
#[derive(Default)]
struct Exclusions {
    checked: usize,
    found: Vec<Exclusion>,
}

impl Prepared {
    pub(super) fn new(request: Arc<Request>, view: Arc<View>, now: Clock, candidates: Candidates) -> Self {
        Self { request, view, now, stamp: OnceLock::new(), candidates, exclusions: Mutex::default() }
    }

    /// Checks candidates from `first` on, until about `needed` are results or a chunk is done. Returns the results and
    /// the first candidate that was not checked.
    pub(super) fn check(
        &self,
        stored: Stored<'_>,
        first: usize,
        needed: usize,
        budget: &Budget<'_>,
    ) -> Result<(Vec<Found>, usize), CheckError> {
        let mut found = Vec::new();
        let mut next = first;
        let last = self.candidates.ids.len().min(first + CHUNK_CANDIDATES);
        let mut step_max = CHUNK_CANDIDATES;
        while next < last && found.len() < needed {
            // The steps double while results are sparse, so that at most half of the checks are wasted.
            let end = next + (needed - found.len()).max(next - first).min(last - next).min(step_max);
            let ids = self.candidates.ids.slice(next..end);
            let hints = self.candidates.hints.get(next..end).unwrap_or_default();
            let verdicts = match self.request.sought.check((stored, None), &ids, hints, self.now, budget) {
                // The results before a failing candidate may be all that the page needs.
                Err(CheckError::Candidate { .. }) if !found.is_empty() => break,
                Err(CheckError::Candidate { .. }) if ids.len() > 1 => {
                    step_max = ids.len() / 2;
                    continue;
                }
                checked => checked?,
            };
            if self.candidates.wildcard {
                self.lock().record(next, &ids, &verdicts);
            }
            found.reserve(ids.len());
            found.extend(ids.into_iter().zip(verdicts).filter_map(|(id, verdict)| Found::of(Who::One(id), verdict)));
            next = end;
        }
        Ok((found, next))
    }

    /// Like [`Prepared::check`] for a whole chunk, but a candidate whose check fails is marked.
    pub(super) fn check_marking(
        &self,
        stored: Stored<'_>,
        first: usize,
        budget: &Budget<'_>,
    ) -> Result<(Vec<Found>, usize), CheckError> {
        let end = self.candidates.ids.len().min(first + CHUNK_CANDIDATES);
        let ids = self.candidates.ids.slice(first..end);
        let hints = self.candidates.hints.get(first..end).unwrap_or_default();
        let verdicts = self.request.sought.check_marking((stored, None), &ids, hints, self.now, budget)?;
        if self.candidates.wildcard {
            self.lock().record(first, &ids, &verdicts);
        }
        Ok((ids.into_iter().zip(verdicts).filter_map(|(id, verdict)| Found::of(Who::One(id), verdict)).collect(), end))
    }

    /// Returns the exclusions of the wildcard, or else the first candidate that must still be checked for them.
    pub(super) fn exclusions(&self) -> Result<Vec<Exclusion>, usize> {
        let exclusions = self.lock();
        if exclusions.checked < self.candidates.ids.len() {
            Err(exclusions.checked)
        } else {
            Ok(exclusions.found.clone())
        }
    }

    /// Returns the approximate memory used, without the version.
    pub(super) fn bytes(&self) -> usize {
        let Candidates { ids, hints, .. } = &self.candidates;
        let request = 2 * self.request.binding.len();
        let candidates = ids.bytes() + size_of_val(&hints[..]);
        request + candidates + self.lock().found.len() * EXCLUSION_BYTES
    }

    fn lock(&self) -> MutexGuard<'_, Exclusions> {
        self.exclusions.lock().expect("INVARIANT: nothing panics while holding the exclusions")
    }
}

impl Exclusions {
    /// Records the verdicts of the candidates from `first` on, unless that would leave a gap.
    fn record(&mut self, first: usize, ids: &[ObjectKey], verdicts: &[Verdict]) {
        let Some(known) = self.checked.checked_sub(first) else { return };
        for (id, verdict) in ids.iter().zip(verdicts).skip(known) {
            self.checked += 1;
            match verdict {
                Verdict::Yes => {}
                Verdict::Conditional(missing) => self.found.push((id.clone(), missing.clone())),
                Verdict::No => self.found.push((id.clone(), BTreeSet::new())),
            }
        }
    }
}
