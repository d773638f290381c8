//! Erasures that have begun and are not complete.

use portcullis_machine::erasure::Erasure;
use portcullis_machine::{Change, Effect};
use portcullis_model::{Object, Revision, Timestamp};

use super::reader::Reader;
use super::reads::StoreError;
use super::row;
use super::source::Source;
use super::table::Global;
use super::tables::audit::NAMED;
use super::tables::cluster::{ERASURES_BEGUN, NOT_BEFORE};

#[derive(Clone, Debug)]
pub struct UnfinishedErasure {
    erasure: Erasure,
    began: Revision,
    pub began_at: Timestamp,
    /// Whether the subject has a not-before time from before the erasure, which began only with the consent to drop it.
    pub forgets_not_before: bool,
}

impl UnfinishedErasure {
    pub fn subject(&self) -> &Object {
        self.erasure.subject()
    }

    /// Returns a record as the erasures will leave it, or `None` if it is unchanged. Later changes are about a subject that is in
    /// use again, and keep its name so that their readers can enforce them. The exception is an erasure's own reactivation.
    pub fn mask(erasures: &[Self], change: &Change) -> Option<Change> {
        erasures.iter().fold(None, |masked, it| {
            let reactivates =
                |effect: &Effect| matches!(effect, Effect::DeleteDeactivation { subject, .. } if subject == it.subject());
            if change.revision < it.began || change.effects.iter().any(reactivates) {
                it.erasure.of(masked.as_ref().unwrap_or(change)).or(masked)
            } else {
                masked
            }
        })
    }
}

impl Reader {
    /// Returns the erasures that this replica has seen begin and not end.
    pub fn unfinished_erasures(&self) -> Result<Vec<UnfinishedErasure>, StoreError> {
        let reads = self.reads();
        let mut unfinished = Vec::new();
        for (pseudonym, (began, began_at)) in reads.get(&ERASURES_BEGUN, Global, ())?.unwrap_or_default() {
            // The name is missing if the erasure has ended since the first read.
            let name = reads.get(&NAMED, Global, &pseudonym.to_string())?;
            let Some(subject) = name.and_then(|name| name.parse::<Object>().ok()) else { continue };
            let key = NOT_BEFORE.key(reads.keys, Global, &subject);
            let written = reads.raw(&key)?.map(|value| row::revision(&value)).transpose();
            let written = written.map_err(|source| StoreError::damaged(&key, source))?;
            unfinished.push(UnfinishedErasure {
                erasure: reads.erasure_with(&subject, pseudonym)?,
                began,
                began_at,
                forgets_not_before: written.is_some_and(|written| written < began),
            });
        }
        Ok(unfinished)
    }
}
